//! Changes of members, as etcdctl asks for them. A cluster that has just changed may not be well enough for the next one:
//! it is asked again.

use detcd::pb;
use detcd::pb::cluster_client::ClusterClient;
use detcd_testkit::{Process, eventually};
use std::cell::Cell;
use std::future::Future;
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

/// Quick to notice that a member is gone.
pub(crate) const QUICK: [&str; 2] = ["--heartbeat-interval=20", "--election-timeout=200"];
/// Members change before all have been connected for five seconds.
pub(crate) const AT_ONCE: &str = "--strict-reconfig-check=false";

/// `is_there` is the refusal of a change that was made before, of which the answer was lost with a leader.
async fn change<T, F: Future<Output = Result<Response<T>, Status>>>(
    ask: impl Fn(ClusterClient<Channel>) -> F,
    is_there: &str,
    through: &Process,
) {
    let was_asked = Cell::new(false);
    eventually("a change of the members", || async {
        match ask(ClusterClient::new(through.channel())).await {
            Ok(_) => Some(()),
            Err(refusal) if refusal.code() == Code::Unavailable => {
                was_asked.set(true);
                None
            }
            Err(refusal) if was_asked.get() && refusal.message() == is_there => Some(()),
            Err(refusal) => panic!("{refusal}"),
        }
    })
    .await;
}

/// `new` is a member that has yet to start.
pub(crate) async fn add(through: &Process, new: &Process) {
    let asked = || pb::MemberAddRequest { peer_ur_ls: vec![new.peer_url.clone()], is_learner: false };
    let ask = async |mut cluster: ClusterClient<Channel>| cluster.member_add(asked()).await;
    change(ask, "etcdserver: Peer URLs already exists", through).await;
}

pub(crate) async fn remove(through: &Process, id: u64) {
    let asked = pb::MemberRemoveRequest { id };
    let ask = async |mut cluster: ClusterClient<Channel>| cluster.member_remove(asked).await;
    change(ask, "etcdserver: member not found", through).await;
}

pub(crate) async fn move_to(through: &Process, id: u64, url: &str) {
    let asked = || pb::MemberUpdateRequest { id, peer_ur_ls: vec![url.to_owned()] };
    let ask = async |mut cluster: ClusterClient<Channel>| cluster.member_update(asked()).await;
    change(ask, "", through).await;
}

/// The id of a member, as another one knows it.
pub(crate) async fn id_of(member: &Process, through: &Process) -> u64 {
    let mut cluster = ClusterClient::new(through.channel());
    let members = cluster
        .member_list(pb::MemberListRequest { linearizable: false })
        .await
        .unwrap()
        .into_inner()
        .members;
    members.iter().find(|listed| listed.peer_ur_ls == [member.peer_url.clone()]).expect("it is a member").id
}
