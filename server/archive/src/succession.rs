//! Runs an [`Archiver`] on the [generation](crate::generations) that belongs to the cluster, and begins one after a restore.

use crate::archive::Archive;
use crate::archiver::{Archiver, Settings, Status};
use crate::error::Error;
use crate::format::Segment;
use crate::generations::Generation;
use crate::host::in_time;
use crate::source::{Sample, Source};
use detcd_engine::survivor::revision_jump;
use std::sync::{Arc, Mutex, MutexGuard};

/// Archives a cluster and those that are restored in its place.
pub struct Succession {
    root: Archive,
    source: Arc<dyn Source>,
    settings: Settings,
    /// The running archiver, and whether `stop` was called.
    current: Mutex<(Option<Arc<Archiver>>, bool)>,
}

/// Whether `detcd recover` has created the sampled cluster since this segment was written. It advances the revision to a counter
/// of the time, and compacts there. A cluster that runs beside the archived one is older than the archive's end.
fn was_recovered_after(last: &Segment, sample: &Sample) -> bool {
    let revision_then = revision_jump(0, (last.time_ms / 1000).cast_unsigned()).cast_signed();
    last.time_ms > 0 && sample.compacted_revision >= revision_then.max(last.last_revision() + 1)
}

impl Succession {
    /// Nothing happens before `run`.
    pub fn new(root: Archive, source: Arc<dyn Source>, settings: Settings) -> Succession {
        Succession { root, source, settings, current: Mutex::default() }
    }

    /// Like [`Archiver::run`].
    pub async fn run(&self) -> Result<(), Error> {
        let newest = self.root.generations().await?.pop();
        let mut next = (newest.map_or(self.root.clone(), |newest| newest.archive), self.settings.clone());
        loop {
            let location = next.0.location.clone();
            let archiver = Arc::new(Archiver::new(next.0, Arc::clone(&self.source), next.1));
            match &mut *self.current() {
                (_, true) => return Ok(()),
                (current, false) => *current = Some(Arc::clone(&archiver)),
            }
            next = match archiver.run().await {
                Err(Error::Fatal(text)) => match self.choose().await {
                    Ok(Ok(chosen)) if chosen.0.location != location => chosen,
                    Ok(Err(remedy)) => return Err(Error::Fatal(format!("{text}; {remedy}"))),
                    _ => return Err(Error::Fatal(text)),
                },
                ended => return ended,
            };
        }
    }

    /// The generation for the cluster, or else the remedy.
    async fn choose(&self) -> Result<Result<(Archive, Settings), String>, Error> {
        let clock = &*self.root.clock;
        let connection = in_time(clock, self.source.connect()).await?;
        let mut all = self.root.generations().await?;
        if all.is_empty() {
            all.push(Generation::read(self.root.clone(), 0).await?);
        }
        let sample = in_time(clock, connection.sample(false, 0)).await?;
        let newest = all.last().expect("the location itself is one");
        let is_own = async |it: &Generation| it.tail.identity(&it.archive, &sample, 0).await.is_ok();
        let successor = self.root.generation_after(newest);
        if !is_own(newest).await
            && newest.tail.segment().is_some_and(|last| was_recovered_after(last, &sample))
        {
            if newest.tail.is_encrypted() && self.settings.recipients.is_none() {
                return Ok(Err(
                    "it is encrypted, so name its public keys with --encrypt-to to continue it".to_owned()
                ));
            }
            self.root
                .reporter
                .say(&format!("the cluster was restored; continuing in {}", successor.location));
            let retention = self.settings.retention.continuing(&newest.tail);
            return Ok(Ok((successor, Settings { retention, ..self.settings.clone() })));
        }
        for generation in all.iter().rev() {
            if is_own(generation).await {
                return Ok(Ok((generation.archive.clone(), self.settings.clone())));
            }
        }
        Ok(Err(format!(
            "if it replaces the archived cluster, use {}, where restores find it",
            successor.location
        )))
    }

    /// Makes `run` return after a last cut.
    pub fn stop(&self) {
        let (archiver, is_stopping) = &mut *self.current();
        *is_stopping = true;
        archiver.iter().for_each(|archiver| archiver.stop());
    }

    /// The metrics of the current generation.
    pub fn status(&self) -> Status {
        self.current().0.as_ref().map(|archiver| archiver.status()).unwrap_or_default()
    }

    fn current(&self) -> MutexGuard<'_, (Option<Arc<Archiver>>, bool)> {
        self.current.lock().expect("no panic while it is held")
    }
}
