//! Carries out the engine's output. Nothing here waits: work is queued for the log task, the transport,
//! client tasks or background tasks.
//!
//! Errors from `send` are ignored. A client may have disconnected, and a task of the member is gone only when
//! the member is stopping, in which case that task has reported the cause.

use super::MainLoop;
use super::watch_output::{NewRevisions, WatchOutput};
use crate::background::log_task::LogJob;
use crate::failure::MemberError;
use crate::handle::QueuedResponse;
use crate::query::InstallOutcome;
use crate::reads::{LargeEvents, MaybeLoaded, event_count};
use crate::replies::Completion;
use crate::storage::markers::Marker;
use crate::wake_relay;
use detcd_engine::cluster::start::Defect;
use detcd_engine::effects::{CompactionStep, Effects, SnapshotVerdict};
use detcd_engine::engine::Status;
use detcd_engine::ids::RequestId;
use detcd_engine::interface::{Health, Job, Output};
use detcd_engine::request::{Reply, RequestError};
use detcd_engine::storage::CleanupPlan;
use detcd_engine::watch::{EventRange, WatchEffects, WatchResponse};
use std::sync::atomic::Ordering;

impl MainLoop {
    pub(super) fn dispatch(&mut self, mut output: Output) {
        let (now, status) = (self.clock.now(), self.engine.status());
        if let Some(observer) = &self.sinks.observer {
            observer.turn(now, &output.effects, &status);
        }
        self.sinks.logs.note(now, &output, &status, &self.sinks.metrics);
        // Update the tokens before publishing the status, because a waiting client looks up its token as soon
        // as the status shows the entry as applied.
        self.sinks.callers.on_changes(std::mem::take(&mut output.effects.tokens));
        // Publish the health and status before replying, so that a client that has its reply cannot read an
        // older status.
        self.publish_health(output.health);
        self.record_evidence(&output);
        self.publish_gate();
        self.publish(status, output.is_on_standby);
        self.sinks.publisher.set(self.engine.read_state());
        // Start the jobs before the checkpoint, whose task removes the WAL segments that are not retained.
        output.jobs.into_iter().for_each(|job| self.start_job(job));
        self.dispatch_effects(output.effects, output.cleanup);
        if let Some(garbage) = output.garbage {
            self.sinks.readers.run(Box::new(move || drop(garbage)));
        }
    }

    fn publish(&self, status: Status, is_on_standby: bool) {
        // I30: a client that waits for this status may immediately read the state on another thread.
        assert!(!self.sinks.publisher.is_behind(status.applied), "the status is ahead of the read state");
        self.sinks.flags.is_learner.store(status.is_learner, Ordering::Relaxed);
        self.sinks.flags.is_on_standby.store(is_on_standby, Ordering::Relaxed);
        self.sinks.status.send_replace(status);
    }

    fn publish_gate(&mut self) {
        let gate = self.engine.state().gate();
        let before = std::mem::replace(&mut self.dispatched_gate, gate);
        if gate == before {
            return;
        }
        self.sinks.flags.take_over.set_gate(gate);
        let (before, gate) = (before.unwrap_or_default(), gate.unwrap_or_default());
        if gate.phase != before.phase {
            self.sinks.metrics.cutover_phase.set(gate.phase as i64);
            tracing::info!(phase = ?gate.phase, attempt = gate.attempt, "the cutover phase has changed");
        }
        if before.attempt == 0 && gate.attempt > 0 {
            self.sinks.background.record_gate();
        }
    }

    fn publish_health(&mut self, health: Health) {
        let before = std::mem::replace(&mut *self.sinks.flags.health(), health);
        self.sinks.metrics.tasks.set_health(&health);
        if health.has_conflict && !before.has_conflict {
            tracing::error!(
                "the cluster has two histories, so this member serves no requests; see docs/disaster-recovery.md#two-histories"
            );
        }
    }

    fn record_evidence(&mut self, output: &Output) {
        let before = Marker::of(std::mem::replace(&mut self.evidence, output.evidence));
        let changes =
            Vec::from_iter(Marker::of(output.evidence).into_iter().filter(|now| !before.contains(now)));
        let (background, diverged) = (&mut self.sinks.background, output.effects.diverged);
        if !changes.is_empty() || diverged.is_some() {
            background.record(changes, diverged.map(Into::into));
        }
        if output.needs_state {
            let error = crate::failure::unknown_history(&background.snap_dir);
            background.record(vec![(Marker::Defect(Defect::NeedsState), true)], Some(error));
        }
    }

    fn start_job(&mut self, job: Job) {
        let sinks = &mut self.sinks;
        match job {
            Job::Load(missing) => sinks.background.provide(missing),
            Job::Compare(id, evaluation) => sinks.background.compare(id, evaluation),
            Job::ReadLog(read) => sinks.background.read_log(sinks.wal.clone(), read),
            Job::Retain(retention) => drop(sinks.log.send(LogJob::Retain(retention))),
            Job::Collect(unused) => sinks.background.collect(unused),
        }
    }

    fn dispatch_effects(&mut self, effects: Effects, cleanup: Option<CleanupPlan>) {
        let Effects {
            send,
            persist,
            replies,
            reads,
            watch,
            checkpoint,
            send_snapshots,
            received,
            log_lost,
            too_new,
            members,
            is_removed,
            compactions,
            transfer_finished,
            wake_at,
            // `dispatch` has handled these.
            refused: _,
            diverged: _,
            tokens: _,
            installed: _,
            applied: _,
        } = effects;
        // I18: the log task must rename a snapshot's file before it writes the record in `persist`.
        self.settle_snapshots(received);
        if let Some(persist) = persist {
            drop(self.sinks.log.send(LogJob::Persist(persist)));
        }
        send.into_iter().for_each(|message| self.sinks.transport.send(message));
        // Update the members after sending the messages, because the last one may notify a member of its
        // removal.
        if let Some(members) = members {
            self.sinks.addresses.set_members(&members);
            self.sinks.transport.set_members(&members);
        }
        self.assert_published();
        // Wake the tasks in two batches, so that replies do not wait for thousands of watchers.
        wake_relay::batch(|| {
            replies.into_iter().for_each(|(id, reply)| self.reply(id, reply));
            reads.into_iter().for_each(|read| self.replies.answer(read.id, Completion::Read(Box::new(read))));
        });
        wake_relay::batch(|| self.send_to_watchers(watch));
        if let Some(checkpoint) = checkpoint {
            self.sinks.background.write_checkpoint(checkpoint, cleanup);
        }
        for snapshot in send_snapshots {
            self.sinks.background.send_snapshot(snapshot, self.sinks.wal.pending.clone());
        }
        if let Some(lost) = log_lost {
            self.sinks
                .background
                .record(vec![(Marker::Defect(Defect::LostEntries), true)], Some(lost.into()));
        }
        let removed = is_removed.then_some(MemberError::Removed);
        let failures = [too_new.map(Into::into), removed];
        failures.into_iter().flatten().for_each(|failure| drop(self.sinks.failed.send(failure)));
        for step in compactions {
            if let CompactionStep::Begun { revision, before } = step {
                self.sinks.compaction_hashes.remember(revision, before);
            }
        }
        if transfer_finished {
            self.sinks.may_stop.send_replace(true);
        }
        self.set_wake_at(wake_at);
    }

    /// Checks I30: a client can use its response immediately, on another thread. Loop iterations are atomic
    /// in the simulator, so only this assertion can detect a violation.
    fn assert_published(&self) {
        let applied = self.engine.state().applied().0;
        assert!(!self.sinks.publisher.is_behind(applied), "responses leave ahead of the read state");
        assert!(self.sinks.status.borrow().applied == applied, "responses leave ahead of the status");
    }

    fn settle_snapshots(&mut self, verdicts: Vec<SnapshotVerdict>) {
        assert_eq!(verdicts.len(), self.offered.len(), "each offered snapshot has one verdict");
        for (verdict, snapshot) in verdicts.into_iter().zip(self.offered.drain(..)) {
            match verdict {
                SnapshotVerdict::Installed => drop(self.sinks.log.send(LogJob::NameSnapshot(snapshot))),
                SnapshotVerdict::NotNeeded => {
                    drop(snapshot.receiver.send(InstallOutcome::NotNeeded(snapshot.file)))
                }
                SnapshotVerdict::Refused => {
                    drop(snapshot.receiver.send(InstallOutcome::Refused(snapshot.file)))
                }
            }
        }
    }

    /// Sends a reply to a client. The client's task loads any returned values that are not in memory.
    fn reply(&mut self, id: RequestId, reply: Result<Reply, RequestError>) {
        let values = self.engine.state().values();
        let answer = match reply.map(|reply| MaybeLoaded::of_reply(reply, &self.sinks.store, values)) {
            Err(error) => Completion::Done(Err(error)),
            Ok(MaybeLoaded::Loaded(reply)) => Completion::Done(Ok(reply)),
            Ok(MaybeLoaded::Unloaded(mut unloaded)) => {
                unloaded.source = unloaded.source.after_write(true);
                Completion::Unloaded(unloaded)
            }
        };
        self.replies.answer(id, answer);
    }

    fn send_to_watchers(&mut self, effects: WatchEffects) {
        let WatchEffects { batches, mut responses } = effects;
        let earlier =
            std::mem::replace(&mut self.dispatched_revision, self.engine.state().store().revision());
        let mut new_revisions = NewRevisions::after(earlier, &batches);
        let (share_bytes, mut users) =
            (self.sinks.store.share_bytes(self.streams.len()), vec![0; batches.len()]);
        for (_, response) in &responses {
            if let WatchResponse::Events { events, .. } = response {
                users[events.batch] += 1;
            }
        }
        let is_large = |(batch, users)| LargeEvents::is_large(batch, share_bytes, users);
        let are_large: Vec<bool> = batches.iter().zip(users).map(is_large).collect();
        let size_bytes = |response: &WatchResponse<_>| match response {
            // A large batch is measured on a reader thread.
            WatchResponse::Events { events: EventRange { batch, .. }, .. } if are_large[*batch] => 0,
            _ => response.size_bytes(&batches),
        };
        let details: Vec<_> = responses
            .iter_mut()
            .map(|(_, response)| (size_bytes(response), new_revisions.separate(response)))
            .collect();
        let (sinks, values, batches) =
            (&self.sinks, self.engine.state().values(), batches.into_iter().zip(are_large));
        let mut output = WatchOutput::new(
            batches,
            responses.len(),
            sinks.encode_events,
            &sinks.store,
            values,
            &sinks.readers,
        );
        for ((stream, response), (size_bytes, revisions)) in responses.into_iter().zip(details) {
            // The `Close` of a dropped stream is already queued.
            let Some(responses) = self.streams.get(&stream) else { continue };
            let response = response.map_events(|events| output.events(events));
            let events = event_count(&response);
            sinks.metrics.requests.events_queued(events);
            if responses.send(Box::new(QueuedResponse { response, size_bytes, revisions })).is_err() {
                sinks.metrics.requests.events_taken(events, false);
            }
        }
    }
}
