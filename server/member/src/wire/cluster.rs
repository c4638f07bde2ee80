//! Converts member and membership change messages.

use crate::pb;
use crate::url::Url;
use detcd_engine::ids::MemberId;
use detcd_engine::membership::added_member_id;
use detcd_engine::request::{Member, MembershipChange, RequestError};

/// Converts a request to add a member. The ID is derived from its peer URLs and the Unix time in seconds.
pub fn add_request(request: pb::MemberAddRequest, unix_secs: u64) -> Result<MembershipChange, RequestError> {
    let mut peer_urls = peer_urls(&request.peer_ur_ls)?;
    peer_urls.sort();
    let id = added_member_id(&peer_urls, unix_secs);
    Ok(MembershipChange::Add { id, peer_urls, is_learner: request.is_learner })
}

/// Converts a request to change a member's peer URLs.
pub fn update_request(request: pb::MemberUpdateRequest) -> Result<MembershipChange, RequestError> {
    let peer_urls = peer_urls(&request.peer_ur_ls)?;
    Ok(MembershipChange::Update { id: MemberId(request.id), peer_urls })
}

/// Validates a non-empty list of peer URLs. Unlike in flags, a trailing slash counts as a path and is
/// rejected.
pub(crate) fn peer_urls(texts: &[String]) -> Result<Vec<String>, RequestError> {
    let urls = texts.iter().map(|text| match Url::parse(text.trim()) {
        Ok(url) if url.text == text.trim() => Ok(url.text),
        Ok(_) | Err(_) => Err(RequestError::MemberBadUrls),
    });
    let urls: Vec<String> = urls.collect::<Result<_, _>>()?;
    if urls.is_empty() { Err(RequestError::MemberBadUrls) } else { Ok(urls) }
}

/// Builds the response to `MemberAdd`: all members and, separately, the added one.
pub fn add_response(
    header: Option<pb::ResponseHeader>,
    added: MemberId,
    members: Vec<Member>,
) -> pb::MemberAddResponse {
    let members = listed(members);
    let member = members.iter().find(|member| member.id == added.0).cloned();
    pb::MemberAddResponse { header, member, members }
}

/// Converts a member list to protobuf. The header of a Cluster response carries no revision.
pub fn listed(members: Vec<Member>) -> Vec<pb::Member> {
    let members = members.into_iter().map(|member| pb::Member {
        id: member.id.0,
        name: member.name,
        peer_ur_ls: member.peer_urls,
        client_ur_ls: member.client_urls,
        is_learner: member.is_learner,
    });
    members.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn added(urls: &[&str]) -> Result<Vec<String>, RequestError> {
        let peer_ur_ls = urls.iter().map(|url| url.to_string()).collect();
        match add_request(pb::MemberAddRequest { peer_ur_ls, is_learner: true }, 7)? {
            MembershipChange::Add { id, peer_urls, is_learner: true } => {
                assert_eq!(id, added_member_id(&peer_urls, 7));
                Ok(peer_urls)
            }
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn new_member_urls_are_trimmed_and_sorted() {
        let urls = [" unix:///run/b.sock", "http://b:2380\t", "https://[::1]:2380"];
        let sorted = ["http://b:2380", "https://[::1]:2380", "unix:///run/b.sock"];
        assert_eq!(added(&urls), Ok(sorted.map(str::to_owned).to_vec()));
    }

    #[test]
    fn invalid_peer_urls_are_rejected() {
        for urls in [
            [].as_slice(),
            &[""],
            &["b:2380"],
            &["http://b"],
            &["http://b:2380/"],
            &["http://b:2380/path"],
            &["ftp://b:2380"],
            &["http://b:2380", "http://c"],
        ] {
            assert_eq!(added(urls), Err(RequestError::MemberBadUrls), "{urls:?}");
            let peer_ur_ls = urls.iter().map(|url| url.to_string()).collect();
            let moved = update_request(pb::MemberUpdateRequest { id: 7, peer_ur_ls });
            assert_eq!(moved, Err(RequestError::MemberBadUrls), "{urls:?}");
        }
    }
}
