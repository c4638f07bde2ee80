//! Searches for seeded bugs.

use crate::bugs::Bug;
use crate::case::Case;
use crate::runner::Broken;
use sim_core::hunt as full;

pub use full::{HEAD, record};

#[derive(Clone, Debug)]
pub struct Hunt {
    pub bug: &'static Bug,
    pub seeds: u64,
    pub simulated: std::time::Duration,
    pub found: Option<(Case, Broken)>,
}

impl From<&Hunt> for full::Hunt {
    fn from(hunt: &Hunt) -> Self {
        let Hunt { bug, seeds, simulated, found } = hunt.clone();
        let found = found.map(|(case, broken)| ((&case).into(), broken));
        Self { bug, seeds, simulated, found, failed_without_bug: vec![] }
    }
}

pub fn hunt(bug: &'static Bug, first: u64, budget: u64) -> Hunt {
    let cases = (first..first + budget).map(|seed| (&Case::draw(seed)).into());
    let full::Hunt { bug, seeds, simulated, found, .. } = full::hunt_among(bug, cases);
    Hunt { bug, seeds, simulated, found: found.map(|(case, broken)| (Case::narrow(case), broken)) }
}

pub fn row(hunt: &Hunt) -> String {
    full::row(&hunt.into())
}
