//! A deterministic simulator of detcd clusters (docs/simulation.md).
//!
//! This is the stable API of [`sim_core`], whose items of the same names have the documentation. Cases, faults and invariants are
//! exhaustive types, so they keep the shape of release 0.1.0-4. The cases that they draw omit later faults and settings; the
//! `detcd-sim` command has all of them. Every invariant is checked either way.
#![cfg(any(madsim, doc))]
#![allow(missing_docs, reason = "sim_core documents the items")]

#[macro_use]
mod adapter;
pub mod case;
pub mod check;
pub mod hunt;
pub mod plan;
pub mod runner;
pub mod swarm;

#[doc(hidden)]
pub use sim_core::cli;
pub use sim_core::{
    bugs, client_transport, clock, disk, history, last_events, network, phase, probes, random, run,
    saved_file, served, timeline, trace, watch_response, workload,
};

pub mod cluster {
    pub use sim_core::cluster::*;

    #[derive(Clone, Debug)]
    pub struct Restoration {
        pub file: crate::saved_file::SavedFile,
        pub bump: u64,
    }

    impl From<Restoration> for sim_core::cluster::Restoration {
        fn from(Restoration { file, bump }: Restoration) -> Self {
            Self { file, bump, machines: usize::MAX, keeps_token: false }
        }
    }
}

pub mod corpus {
    use crate::case::Case;
    pub use sim_core::corpus::directory;

    /// Omits the cases that [`Case`] cannot hold.
    pub fn files() -> Result<Vec<std::path::PathBuf>, String> {
        let mut files = sim_core::corpus::files()?;
        files.retain(|file| Case::load(file).is_ok() || sim_core::case::Case::load(file).is_err());
        Ok(files)
    }

    pub fn check(case: &Case) -> Result<(), String> {
        sim_core::corpus::check(&case.into())
    }
}

pub mod nemesis {
    pub use sim_core::nemesis::end_liveness;

    pub async fn run(cluster: crate::cluster::Cluster, plan: crate::plan::Plan, trace: crate::trace::Trace) {
        sim_core::nemesis::run(cluster, (&plan).into(), trace).await;
    }
}

pub mod shrink {
    use crate::case::Case;
    pub use sim_core::shrink::{Shrinker, Size};

    pub fn shrink(
        case: &Case,
        runs_max: u64,
        breaks: &mut dyn FnMut(&Case) -> bool,
        progress: &mut dyn FnMut(&Size),
    ) -> (Case, Size) {
        let (shrunk, size) = sim_core::shrink::shrink(
            &case.into(),
            runs_max,
            &mut |case| breaks(&Case::narrow(case.clone())),
            progress,
        );
        (Case::narrow(shrunk), size)
    }
}

pub mod summary {
    #[derive(Clone, Copy, Debug)]
    pub struct Summary<'a> {
        pub case: &'a crate::case::Case,
        pub outcome: &'a Result<crate::run::Report, crate::runner::Broken>,
        pub observed: &'a crate::runner::Observed,
        pub events: &'a [crate::trace::Event],
    }

    impl Summary<'_> {
        pub fn text(&self) -> String {
            let Summary { case, outcome, observed, events } = *self;
            sim_core::summary::Summary { case: &case.into(), outcome, observed, events }.text()
        }
    }
}
