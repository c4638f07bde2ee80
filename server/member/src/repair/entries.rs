//! Exchanges WAL entries at startup. A member that cannot start offers its intact entries while it requests
//! those that it lacks, so members can repair each other even if all their WALs are corrupt.

use super::Peers;
use crate::observation::diagnostics::UNKNOWN_CALLER;
use crate::peer::pb::fetch_request::Wanted;
use crate::peer::pb::{FetchRequest, FetchResponse, Placement, WantedEntries};
use crate::peer::{Donor, Fetched, Identities};
use detcd_engine::ids::{ClusterId, Incarnation, MemberId};
use detcd_engine::membership::Member;
use detcd_engine::probe;
use detcd_engine::raft::HardState;
use detcd_engine::wal::repair::{Fragments, LinkedEntry, LogPosition, Suffix, decode_linked, encode_linked};
use futures_util::stream::{self, StreamExt};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

/// The target size of a response. The last entry may take it over this size.
const RESPONSE_BYTES: usize = 256 * 1024;

/// The intact entries of a member that has not started. They are served until this is dropped.
#[derive(Debug)]
pub(crate) struct Offer {
    cluster: ClusterId,
    member: MemberId,
    callers: BTreeMap<MemberId, Incarnation>,
    identities: Identities,
    /// The entries, sorted by index.
    entries: Vec<LinkedEntry>,
}

impl Donor for Offer {
    fn identities(&self) -> Identities {
        self.identities.clone()
    }

    fn serve(self: Arc<Self>, request: FetchRequest) -> Fetched {
        let is_known = request.cluster == self.cluster.0
            && self.callers.get(&MemberId(request.from)) == Some(&Incarnation(request.incarnation));
        let error = match request.wanted {
            Some(Wanted::Entries(wanted)) if is_known => {
                probe!("entries_served_before_start");
                return stream::iter(responses(self.entries.clone(), wanted).map(Ok)).boxed();
            }
            // Do not authenticate this request: a restored disk image may not list the caller, and IDs are
            // public.
            Some(Wanted::Status(_)) if request.cluster == self.cluster.0 => {
                let placement = Some(Placement { member: self.member.0, ..Placement::default() });
                let response = FetchResponse { placement, ..FetchResponse::default() };
                return stream::iter([Ok(response)]).boxed();
            }
            Some(Wanted::Entries(_)) => UNKNOWN_CALLER,
            _ => "it has corrupt files too",
        };
        stream::iter([Err(io::Error::other(error))]).boxed()
    }
}

/// Encodes the entries in the `wanted` range as responses.
pub(super) fn responses(
    entries: Vec<LinkedEntry>,
    wanted: WantedEntries,
) -> impl Iterator<Item = FetchResponse> {
    let indexes = wanted.first_index..=wanted.last_index;
    let mut entries = entries.into_iter().filter(move |linked| indexes.contains(&linked.entry.index));
    std::iter::from_fn(move || {
        let (mut batch, mut size_bytes) = (Vec::new(), 0);
        while size_bytes < RESPONSE_BYTES
            && let Some(linked) = entries.next()
        {
            size_bytes += size_of::<LinkedEntry>() + linked.entry.data.len();
            batch.push(linked);
        }
        (size_bytes > 0)
            .then(|| FetchResponse { piece: encode_linked(&batch).into(), ..FetchResponse::default() })
    })
}

/// Returns the last position and the hard state of a log. A repair changes neither, because it only fills
/// gaps in the log.
fn end_of(log: &Suffix) -> (LogPosition, HardState) {
    (log.entries.last().map_or(log.base, |entry| (entry.index, entry.term)), log.hard_state)
}

impl Peers {
    /// Offers the entries to the members whose incarnation is known. A witness neither sends nor receives
    /// entries (I26).
    pub(crate) fn offer(&self, members: &[Member], log: &Fragments) -> Arc<Offer> {
        let identities = Identities::of(members);
        let members = members.iter().filter(|member| !member.id.is_witness() && !self.me.member.is_witness());
        let callers = members.filter_map(|member| Some((member.id, member.incarnation?))).collect();
        let entries = log.entries().cloned().collect();
        let offer = Arc::new(Offer {
            cluster: self.me.cluster,
            member: self.me.member,
            callers,
            identities,
            entries,
        });
        self.transport.offer(Arc::<Offer>::downgrade(&offer));
        offer
    }

    /// Requests the missing entries from all members concurrently, and returns the log as soon as it is
    /// complete.
    pub(crate) async fn complete(&self, members: &[Member], log: &mut Fragments) -> Option<Suffix> {
        let first_index = log.covered_index().saturating_add(1);
        let (last_index, end) = log.suffix().map(|own| (own.base.0, end_of(&own)))?;
        let wanted = WantedEntries { first_index, last_index };
        // Ignore errors, because the status request that follows reports why a peer fails.
        let from = |peer| {
            let next = |mut responses: Fetched| async move {
                let response = self.next(&mut responses, self.response_timeout_ms()).await.ok()??;
                Some((decode_linked(response.piece).ok()?, responses))
            };
            stream::unfold(self.fetch(peer, Wanted::Entries(wanted)), next).boxed()
        };
        let mut batches = stream::select_all(members.iter().map(from));
        while let Some(batch) = batches.next().await {
            batch.into_iter().for_each(|linked| log.add(linked));
            if let Some(whole) = log.whole_log() {
                probe!("wal_completed_by_peers");
                assert_eq!(
                    end_of(&whole),
                    end,
                    "the peers' entries changed this member's last entry or vote"
                );
                return Some(whole);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use detcd_engine::raft::{EntryKind, LogEntry};

    #[tokio::test]
    async fn offer_serves_entries_only_to_known_incarnations() {
        let entry = |index| LogEntry { index, term: 1, kind: EntryKind::Commands, data: "data".into() };
        let entries: Vec<_> =
            (1..9).map(|index| LinkedEntry { entry: entry(index), previous_term: None }).collect();
        let callers = [(MemberId(2), Incarnation(3))].into();
        let offer = Arc::new(Offer {
            cluster: ClusterId(1),
            member: MemberId(1),
            callers,
            identities: Identities::default(),
            entries,
        });
        let call = async |(cluster, from, incarnation)| {
            let wanted = Some(Wanted::Entries(WantedEntries { first_index: 3, last_index: 5 }));
            Arc::clone(&offer)
                .serve(FetchRequest { cluster, from, incarnation, wanted })
                .next()
                .await
                .unwrap()
        };
        assert_eq!(decode_linked(call((1, 2, 3)).await.unwrap().piece).unwrap(), offer.entries[2..5]);
        for caller in [(9, 2, 3), (1, 9, 3), (1, 2, 9), (1, 9, 0)] {
            assert_eq!(call(caller).await.unwrap_err().to_string(), UNKNOWN_CALLER);
        }
    }
}
