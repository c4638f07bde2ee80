//! Runs an [`Archiver`] on the [generation](crate::generations) that belongs to the cluster, and begins one after a restore.

use crate::archive::Archive;
use crate::archiver::{Archiver, Settings, Status};
use crate::error::Error;
use crate::generations::Generation;
use crate::host::in_time;
use crate::resume::USE_ANOTHER;
use crate::source::Source;
use std::sync::{Arc, Mutex, MutexGuard};

/// Archives a cluster and those that are restored in its place.
pub struct Succession {
    root: Archive,
    source: Arc<dyn Source>,
    settings: Settings,
    /// The running archiver, and whether `stop` was called.
    current: Mutex<(Option<Arc<Archiver>>, bool)>,
}

impl Succession {
    /// Nothing happens before `run`.
    pub fn new(root: Archive, source: Arc<dyn Source>, settings: Settings) -> Succession {
        Succession { root, source, settings, current: Mutex::default() }
    }

    /// Like [`Archiver::run`].
    pub async fn run(&self) -> Result<(), Error> {
        let mut all = self.root.generations().await?;
        let newest = all.pop();
        if let Some((rival, newest)) =
            all.last().zip(newest.as_ref()).filter(|(rival, newest)| rival.overlaps(newest))
        {
            self.root.reporter.say(&format!(
                "error: {} and {} hold clusters that were archived at the same time, so a restore from {} fails; move the other \
                 cluster's subdirectory away",
                rival.archive.location,
                newest.archive.location,
                self.root.location
            ));
        }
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
                    Ok(Err(remedy)) => return Err(Error::Fatal(text.replace(USE_ANOTHER, &remedy))),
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
        let mut own = None;
        for generation in &all {
            if is_own(generation).await {
                own = Some(generation);
            }
        }
        let successor = self.root.generation_after(newest);
        // A cluster that runs beside the archived one is older than the archive's end, and another site has other URLs.
        let is_recovered = newest.precedes_recovery(sample.compacted_revision)
            && newest.tail.segment().is_some_and(|last| {
                self.settings.endpoints.iter().any(|url| last.endpoints.contains(&last.identity.hash_of(url)))
            });
        match own {
            Some(own) if std::ptr::eq(own, newest) || own.overlaps(newest) => {
                return Ok(Ok((own.archive.clone(), self.settings.clone())));
            }
            // A restore was undone. Appending to the old generation would make it overlap the newer one.
            Some(_) => {}
            None if is_recovered => {}
            None => {
                let location = successor.location;
                return Ok(Err(format!(
                    "if it replaces the archived cluster, use {location}, where restores find it; otherwise use an empty location"
                )));
            }
        }
        let predecessor = own.unwrap_or(newest);
        if predecessor.tail.is_encrypted() && self.settings.recipients.is_none() {
            return Ok(Err(
                "the archive is encrypted, so name its public keys with --encrypt-to to continue it"
                    .to_owned(),
            ));
        }
        self.root.reporter.say(&format!("the cluster was restored; continuing in {}", successor.location));
        let retention = self.settings.retention.continuing(&predecessor.tail);
        Ok(Ok((successor, Settings { retention, ..self.settings.clone() })))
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
