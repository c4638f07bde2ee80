//! The server side of the Repair service. It uses only this member's own data, and never queries a third
//! member.

use super::{Repairer, VALUES_MAX, entries};
use crate::callers::Proof;
use crate::observation::diagnostics::{UNKNOWN_CALLER, UNKNOWN_REQUEST};
use crate::observation::doctor;
use crate::peer::pb::fetch_request::Wanted;
use crate::peer::pb::fetched_value::Outcome;
use crate::peer::pb::{
    FetchRequest, FetchResponse, FetchedValue, PeerMember, PeerStatus, WantedEntries, WantedValue,
};
use crate::peer::{Donor, Fetched};
use crate::storage::value_store::{Caching, window_len};
use bytes::Bytes;
use detcd_engine::ids::{Incarnation, MemberId};
use detcd_engine::mvcc::RecordRef;
use detcd_engine::request::Request;
use detcd_engine::snapshot::Writer;
use detcd_engine::state::StateView;
use detcd_engine::storage::{kept_put, snapshot_meta};
use futures_util::StreamExt;
use prost::Message;
use std::io;
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

const POLL_MS: u64 = 20;

type Responses = mpsc::Sender<io::Result<FetchResponse>>;

impl Donor for Repairer {
    fn serve(self: Arc<Self>, request: FetchRequest) -> Fetched {
        let ((responses, queue), readers) = (mpsc::channel(1), Arc::clone(&self.member.readers));
        let is_report = matches!(request.wanted, Some(Wanted::ReportIntervalMs(_)));
        let task = Box::pin(async move {
            let served = tokio::select! {
                biased;
                () = responses.closed() => Ok(()),
                () = self.member.stopped() => Err(io::Error::other("the member is stopping")),
                served = self.respond(request, &responses) => served,
            };
            if let Err(error) = served {
                // The caller may have disconnected.
                _ = responses.send(Err(error)).await;
            }
        });
        // Run reports on the main runtime. A report measures its own scheduling delay, so it must not queue
        // behind background work.
        drop(if is_report { tokio::spawn(task) } else { readers.spawn(task) });
        ReceiverStream::new(queue).boxed()
    }
}

impl Repairer {
    async fn respond(&self, request: FetchRequest, responses: &Responses) -> io::Result<()> {
        let (member, from) = (&self.member, MemberId(request.from));
        let mut state = member.state().await.map_err(io::Error::other)?;
        let is_applicant = matches!(request.wanted, Some(Wanted::Place(_)));
        let recorded = state.members().get(&from).and_then(|caller| caller.incarnation);
        // A member that was removed or has not started has no recorded incarnation. It may request the history,
        // because it also receives it in response to its Raft messages.
        let was_added = state.members().contains_key(&from) || state.removed().contains(&from);
        let is_known = recorded == Some(Incarnation(request.incarnation))
            || matches!(request.wanted, Some(Wanted::History(_))) && recorded.is_none() && was_added;
        if !is_applicant && (request.cluster != member.cluster.0 || !is_known) {
            return Err(io::Error::other(UNKNOWN_CALLER));
        }
        let mut response = FetchResponse::default();
        match request.wanted.ok_or_else(|| io::Error::other(UNKNOWN_REQUEST))? {
            Wanted::Status(_) => {
                (response.status, response.history) = (Some(self.status(&state)), history_for(from, &state));
            }
            Wanted::History(_) => response.history = history_for(from, &state),
            Wanted::ApplicantNonce(_) => return Err(io::Error::other("a member is running there")),
            Wanted::Values(_) | Wanted::Entries(_) | Wanted::ReportIntervalMs(_) if from.is_witness() => {
                return Err(io::Error::other("a witness gets no data"));
            }
            Wanted::ReportIntervalMs(interval_ms) => {
                drop(state);
                let report = doctor::report(member, interval_ms.min(*doctor::INTERVALS_MS.end())).await;
                response.piece = report.encode_to_vec().into();
            }
            // I26: a witness has no data, and its empty entries and state must not be served as if they were
            // data.
            _ if member.me.is_witness() => return Err(io::Error::other("it is a witness")),
            _ if member.health().has_conflict => return Err(io::Error::other("it has another history")),
            Wanted::Place(application) => response.placement = Some(self.place(application).await?),
            Wanted::Values(wanted) => response.values = self.values(&state, &wanted.values).await?,
            Wanted::Entries(wanted) => {
                drop(state);
                return self.send_entries(wanted, responses).await;
            }
            Wanted::State(wanted) => {
                if wanted.whole_log {
                    state = self.state_after_whole_log().await?;
                }
                tracing::info!(remote_peer_id = %from, "sending the state to a member that is starting");
                let history = history_for(from, &state);
                let state = if from.is_witness() { state.for_witness() } else { state };
                return self.send_state(state, history, responses).await;
            }
        }
        responses.send(Ok(response)).await.map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    async fn values(&self, state: &StateView, wanted: &[WantedValue]) -> io::Result<Vec<FetchedValue>> {
        let view = state.store();
        let find = |wanted: &WantedValue| {
            let found = kept_put(view, &wanted.key, (wanted.revision, wanted.sub_revision));
            found.filter(|record| record.hash().to_le_bytes() == *wanted.hash)
        };
        let kept: Vec<Option<RecordRef>> = wanted.iter().take(VALUES_MAX).map(find).collect();
        let mut records: Vec<RecordRef> = kept.iter().flatten().cloned().collect();
        if kept.len() < wanted.len() || window_len(records.iter()) < records.len() {
            return Err(io::Error::other("too many values in one request"));
        }
        self.member.store.verify(view.values(), &mut records).await;
        let mut records = records.into_iter();
        let fetched = |(wanted, kept): (&WantedValue, Option<RecordRef>)| {
            let (outcome, value) = match kept.and_then(|_| records.next()) {
                Some(record) if record.is_loaded() => {
                    (Outcome::Found, Bytes::copy_from_slice(record.value()))
                }
                Some(_) => (Outcome::Unreadable, Bytes::new()),
                None if wanted.revision > view.revision() => (Outcome::NotApplied, Bytes::new()),
                None => (Outcome::Compacted, Bytes::new()),
            };
            FetchedValue { outcome: outcome.into(), value }
        };
        Ok(wanted.iter().zip(kept).map(fetched).collect())
    }

    fn status(&self, state: &StateView) -> PeerStatus {
        let members = state.members().values().map(PeerMember::from);
        let status = self.member.status();
        PeerStatus {
            member: self.member.me.0,
            term: status.term,
            is_leader: status.is_leader,
            applied_index: snapshot_meta(state).index,
            members: members.collect(),
        }
    }

    /// I24: returns a state that includes every entry that the caller may have acknowledged and that can
    /// still be committed. Fails unless this member is the leader.
    async fn state_after_whole_log(&self) -> io::Result<StateView> {
        let member = self.member.on_behalf_of(Proof::OfTheProcess);
        let before = member.status();
        // The caller is down, so the quorum that confirms this read excludes it.
        member.request(Request::MemberList { linearizable: true }, true).await.map_err(io::Error::other)?;
        loop {
            let now = member.status();
            if !before.is_leader || !now.is_leader || now.term != before.term {
                return Err(io::Error::other("the member is not the leader"));
            }
            if now.applied >= before.last_index {
                let state = member.state().await.map_err(io::Error::other)?;
                // The main loop publishes a status only after it has applied those entries.
                let (index, last_index) = (snapshot_meta(&state).index, before.last_index);
                assert!(index >= last_index, "the state at {index} lacks the log up to {last_index}");
                return Ok(state);
            }
            member.clock.sleep_until(member.clock.now().plus_ms(POLL_MS)).await;
        }
    }

    async fn send_entries(&self, wanted: WantedEntries, responses: &Responses) -> io::Result<()> {
        let mut spans = std::pin::pin!(self.wal.linked_entries(wanted.first_index, wanted.last_index));
        while let Some(linked) = spans.next().await {
            for response in entries::responses(linked, wanted) {
                responses.send(Ok(response)).await.map_err(|_| io::ErrorKind::BrokenPipe)?;
            }
        }
        Ok(())
    }

    async fn send_state(
        &self,
        state: StateView,
        mut history: Bytes,
        responses: &Responses,
    ) -> io::Result<()> {
        let _held = self.member.metrics.views.hold();
        let loader = self.member.store.loader(state.store().values(), Caching::Bypass);
        let mut writer = Writer::sequential(snapshot_meta(&state), state);
        while let Some(piece) = loader.next_piece(&mut writer).await.map_err(io::Error::other)? {
            let (piece, history) = (piece.into(), std::mem::take(&mut history));
            let response = FetchResponse { piece, history, ..FetchResponse::default() };
            responses.send(Ok(response)).await.map_err(|_| io::ErrorKind::BrokenPipe)?;
        }
        Ok(())
    }
}

fn history_for(caller: MemberId, state: &StateView) -> Bytes {
    if caller.is_witness() { Bytes::new() } else { state.history().encode() }
}
