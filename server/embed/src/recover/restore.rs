//! Reads the snapshot file for `detcd recover restore`.

use super::{Machine, Outcome, Recovery};
use crate::dependencies::seed;
use crate::founders::first_cluster;
use crate::restore::{Unfinished, file, first_state, read, saved_members};
use detcd_member::config::ServerConfig;
use detcd_member::member::StartError;
use detcd_member::member::recover::{Founding, default_bump};
use detcd_net::discovery;
use std::path::PathBuf;

/// A snapshot file to restore.
pub struct Backup {
    pub file: PathBuf,
    /// How messages name it.
    pub description: String,
    pub skips_hash_check: bool,
    pub bump_revision: Option<u64>,
}

impl Machine<'_> {
    /// Keeps a directory without data from founding a cluster while the backup is read.
    pub fn begin_restore(&self, recovery: &Recovery<'_>) -> Result<Option<Unfinished>, String> {
        let is_needed = matches!(recovery.found(), Err(StartError::NotBegun { .. })) && !recovery.is_dry_run;
        is_needed.then(|| Unfinished::begin(&self.settings.server.data_dir, self.owner)).transpose()
    }

    /// Creates the first member of a new cluster. The caller has checked that the others are stopped.
    pub fn restore<'a>(&'a self, recovery: &'a Recovery<'_>, backup: Backup) -> Outcome<'a> {
        Box::pin(async move {
            let Backup { file: path, description, skips_hash_check, bump_revision } = backup;
            discovery::check(self.settings)?;
            let config =
                ServerConfig { initial_cluster_token: seed().to_string(), ..self.settings.server.clone() };
            let (cluster, me) = first_cluster(&config, self.settings.initial_witness.as_deref())?;
            let mut contents = read(&path, skips_hash_check)?;
            let (value_pass, saved_revision) = (contents.value_pass(), contents.revision());
            let bump = bump_revision.unwrap_or_else(|| default_bump(recovery, saved_revision));
            if bump > 0 {
                contents.bump(bump)?;
            }
            let names = Vec::from_iter(config.initial_cluster.keys().cloned()).join(", ");
            let mut values = value_pass
                .map(|pass| std::iter::once(pass).flat_map(|pass| file::stream_values(&path, pass)));
            let founding = Founding {
                description: format!("{description} as a new cluster of {names}"),
                saved_members: saved_members(&path)?,
                saved_revision,
                state: first_state(&path, contents, &cluster)?,
                values: values.as_mut().map(|values| values as _),
                cluster,
                me,
            };
            recovery.restore(founding).await
        })
    }
}
