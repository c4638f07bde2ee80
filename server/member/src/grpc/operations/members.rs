//! The Operations service's membership calls: adding a witness, and replacing a member.

use super::Service;
use crate::clock::unix_secs;
use crate::handle::ReplaceError;
use crate::pb::detcdpb::{
    AddWitnessRequest, AddWitnessResponse, ReplaceMemberRequest, ReplaceMemberResponse,
};
use crate::wire::cluster::peer_urls;
use crate::wire::error::status;
use detcd_engine::ids::MemberId;
use detcd_engine::membership::{Member, MembershipChange, added_member_id};
use detcd_engine::replacement::{Replacement, final_urls};
use detcd_engine::request::{Request, RequestError};
use detcd_engine::state::StateView;
use tonic::Status;
use tonic::metadata::MetadataMap;

enum Target<'a> {
    Member(&'a Member),
    Unfinished(Replacement),
}

/// Finds a member or an unfinished replacement by name or hexadecimal ID.
fn find<'a>(state: &'a StateView, name: &str) -> Result<Target<'a>, Status> {
    let is_id = |id: MemberId| u64::from_str_radix(name, 16) == Ok(id.0);
    let is_named = |member: &&Member| !name.is_empty() && member.name == name || is_id(member.id);
    let named: Vec<&Member> = state.members().values().filter(is_named).collect();
    let mut unfinished = state.replacements().unfinished();
    match named[..] {
        [member] => unfinished.retain(|found| [found.old, found.new].contains(&member.id)),
        [] if unfinished.iter().any(|found| is_id(found.old)) => unfinished.retain(|found| is_id(found.old)),
        // During a replacement, no member has the name between the old member's removal and the new member's
        // start.
        [] => unfinished.retain(|found| state.members()[&found.new].name.is_empty()),
        _ => {
            return Err(Status::invalid_argument(format!(
                "several members are named {name:?}; pass an ID from `member list`"
            )));
        }
    }
    match (&named[..], &unfinished[..]) {
        (_, [found]) => Ok(Target::Unfinished(*found)),
        ([member], _) => Ok(Target::Member(member)),
        _ => Err(Status::not_found(format!(
            "no member is named {name:?}; pass a name or an ID from `member list`"
        ))),
    }
}

impl Service {
    pub(super) async fn add_witness_at(
        &self,
        metadata: &MetadataMap,
        request: AddWitnessRequest,
    ) -> Result<AddWitnessResponse, Status> {
        self.administrator(self.call_metadata(metadata)?).await?;
        let (member, mut peer_urls) =
            (self.member_for(metadata)?, peer_urls(&request.peer_urls).map_err(status)?);
        let state = member.current_state().await.map_err(status)?;
        if let Some(witness) = state.members().keys().find(|member| member.is_witness()) {
            return Err(Status::failed_precondition(format!(
                "the cluster already has a witness, {witness}; replace or remove that one"
            )));
        }
        if state.members().values().filter(|member| !member.is_learner).count() < 2 {
            return Err(Status::failed_precondition(
                "a witness needs two voting data members; add the second one first",
            ));
        }
        peer_urls.sort();
        let id = added_member_id(&peer_urls, unix_secs()).to_witness();
        match member
            .request(Request::Membership(MembershipChange::Add { id, peer_urls, is_learner: false }), false)
            .await
        {
            Ok(_) => Ok(AddWitnessResponse { id: id.0 }),
            Err(error @ RequestError::Unhealthy) => Err(Status::unavailable(format!(
                "{error}: a witness can be added only when every member has been running for 5 s, on a release that supports witnesses"
            ))),
            Err(error) => Err(status(error)),
        }
    }

    pub(super) async fn replace(
        &self,
        metadata: &MetadataMap,
        request: ReplaceMemberRequest,
    ) -> Result<ReplaceMemberResponse, Status> {
        self.administrator(self.call_metadata(metadata)?).await?;
        let given_urls = (!request.peer_urls.is_empty())
            .then(|| peer_urls(&request.peer_urls))
            .transpose()
            .map_err(status)?;
        let member = self.member_for(metadata)?;
        let state = member.current_state().await.map_err(status)?;
        let (old, unfinished) = match find(&state, &request.name)? {
            Target::Member(old) => (old, None),
            Target::Unfinished(found) => (&state.members()[&found.new], Some(found)),
        };
        let peer_urls = given_urls.unwrap_or_else(|| final_urls(old));
        let respond = |old_id: MemberId, new_id: MemberId, peer_urls| {
            Ok(ReplaceMemberResponse {
                old_id: old_id.0,
                new_id: new_id.0,
                name: old.name.clone(),
                peer_urls,
                is_promoted: state.replacements().of_new(new_id).is_some_and(|found| found.is_promoted),
                is_resumed: new_id == old.id,
            })
        };
        // A replacement member that started and then became unreachable must itself be replaced.
        let begun = match unfinished {
            Some(found) if old.incarnation.is_none() => {
                return respond(found.old, found.new, final_urls(old));
            }
            _ => member.begin_replacement(&state, old, peer_urls.clone()).await,
        };
        match (begun, unfinished) {
            (Ok(new), _) => respond(old.id, new, peer_urls),
            (Err(ReplaceError::Rejected(_)), Some(found)) => respond(found.old, found.new, final_urls(old)),
            (Err(error @ ReplaceError::Rejected(_)), None) => {
                Err(Status::failed_precondition(error.to_string()))
            }
            (Err(ReplaceError::Request(error)), _) => Err(status(error)),
        }
    }
}
