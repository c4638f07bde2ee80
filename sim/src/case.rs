//! The settings and faults of one run, as a file.

use crate::swarm::Swarm;
use sim_core::case as full;
use std::path::{Path, PathBuf};

pub use full::{FORMAT, save_new};

subset! {
    #[derive(Clone, Debug, PartialEq, Eq)]
    struct Case {
        format: u64, story: String, broke: Option<String>, bug: Option<String>, reaches: Option<String>, calls_max: Option<u64>,
    }
    nested { swarm: Swarm } omitted {}
}
serde_as_full!(Case);
delegate! { Case:
    fn to_text(&self) -> String;
    fn check(&self) -> Result<(), String>;
    fn save(&self, directory: &Path, name: &str) -> Result<PathBuf, String>;
}

impl Case {
    pub fn standard(seed: u64, ends_ms: u64) -> Case {
        Case::narrow(full::Case::standard(seed, ends_ms))
    }

    pub fn draw(seed: u64) -> Case {
        Case::narrow(full::Case::draw(seed))
    }

    pub fn draw_in(seed: u64, is_served: bool) -> Case {
        Case::narrow(full::Case::draw_in(seed, is_served))
    }

    pub fn parse(text: &str) -> Result<Case, String> {
        Ok(Case::narrow_exactly(&full::Case::parse(text)?)?)
    }

    pub fn load(path: &Path) -> Result<Case, String> {
        Case::narrow_exactly(&full::Case::load(path)?).map_err(|error| format!("{}: {error}", path.display()))
    }
}
