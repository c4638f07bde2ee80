//! Runs a case and returns its outcome.

use crate::case::Case;
use crate::run::Report;
use crate::trace::{Event, Trace};
use sim_core::runner as full;
use std::fmt;

pub use full::{Broken, Observed};

subset! {
    #[derive(Clone, Debug)]
    struct Failure { broken: Broken, events: Vec<Event>, otherwise: Option<String>, }
    nested { case: Case } omitted {}
}

impl Failure {
    pub fn study(case: &Case, broken: Broken) -> Box<Failure> {
        Box::new(Failure::narrow(*full::Failure::study(&case.into(), broken)))
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        full::Failure::from(self).fmt(f)
    }
}

pub fn run(seed: u64) -> Result<Report, Box<Failure>> {
    let case = Case::draw(seed);
    run_case(&case, &Trace::default()).map_err(|broken| Failure::study(&case, broken))
}

pub fn run_case(case: &Case, trace: &Trace) -> Result<Report, Broken> {
    full::run_case(&case.into(), trace)
}

pub fn run_observed(case: &Case, trace: &Trace) -> (Result<Report, Broken>, Observed) {
    full::run_observed(&case.into(), trace)
}

pub fn run_twice(case: &Case) -> Result<Report, Broken> {
    full::run_twice(&case.into())
}
