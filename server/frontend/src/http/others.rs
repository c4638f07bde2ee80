//! `/console/members`: the status of the other members, so that the console shows the whole cluster. This member
//! queries their peer URLs, because a browser may be able to reach only the member that served the page.

use super::reply;
use bytes::Bytes;
use detcd_engine::membership::Member;
use detcd_member::clock::RealClock;
use detcd_member::handle::MemberHandle;
use detcd_member::peer::grpc::Dial;
use detcd_member::peer::pb::peer_client::PeerClient;
use detcd_member::peer::pb::{InspectRequest, InspectResponse};
use detcd_member::peer::race::first_success;
use detcd_net::dial::DialPeers;
use futures_util::future::join_all;
use http::Response;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Mutex;
use tokio::time::timeout;
use tonic::transport::Channel;

/// For a member's answer. One that takes longer is shown as one that does not answer.
const ANSWER_MAX: Duration = Duration::from_secs(1);
/// However many pages are open, members are asked once in this time.
const KEPT: Duration = Duration::from_secs(1);

/// Asks them.
#[derive(Debug)]
pub struct Others {
    dialer: Arc<DialPeers>,
    known: Mutex<Known>,
}

/// What was asked last.
#[derive(Debug, Default)]
struct Known {
    /// The answer, and when it came.
    told: Option<(Instant, String)>,
    /// By peer URLs. A channel connects when it is used, and again after it was closed.
    channels: BTreeMap<String, Channel>,
}

impl Others {
    pub fn new(dialer: Arc<DialPeers>) -> Others {
        Others { dialer, known: Mutex::default() }
    }

    /// A list of `{"id", "term", "applied"}`, of those that answer.
    pub(super) async fn answer(&self, member: &MemberHandle) -> Response<Bytes> {
        let mut known = self.known.lock().await;
        if let Some((at, told)) = &known.told
            && at.elapsed() < KEPT
        {
            return reply::json(told.clone());
        }
        let members = member.members().await.unwrap_or_default();
        let others: Vec<Member> =
            members.into_values().filter(|other| other.id != member.member_id()).collect();
        let mut channels = std::mem::take(&mut known.channels);
        channels.retain(|url, _| others.iter().any(|other| other.peer_urls.contains(url)));
        for url in others.iter().flat_map(|other| &other.peer_urls) {
            if !channels.contains_key(url)
                && let Some(channel) = self.dialer.dial_lazily(url)
            {
                channels.insert(url.clone(), channel);
            }
        }
        let asked = others.iter().map(|other| {
            let channels = other.peer_urls.iter().filter_map(|url| channels.get(url)).cloned();
            timeout(ANSWER_MAX, inspected(other, channels.collect()))
        });
        let answered = join_all(asked).await.into_iter().filter_map(Result::ok).flatten();
        let told = Value::from_iter(answered.map(|found| {
            // As the JSON gateway writes them: numbers of 64 bits are text.
            json!({
                "id": found.member.to_string(),
                "term": found.term.to_string(),
                "applied": found.applied_index.to_string(),
            })
        }));
        let told = told.to_string();
        *known = Known { told: Some((Instant::now(), told.clone())), channels };
        reply::json(told)
    }
}

/// The response from the first of a member's URLs at which that member responds.
async fn inspected(member: &Member, channels: Vec<Channel>) -> Option<InspectResponse> {
    let inspect = |channel| async move {
        let response = PeerClient::new(channel).inspect(InspectRequest {}).await.map_err(drop)?.into_inner();
        if response.member == member.id.0 { Ok(response) } else { Err(()) }
    };
    first_success(&RealClock::start(), channels.into_iter().map(inspect).collect()).await.ok()
}
