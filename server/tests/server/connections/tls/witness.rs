//! The witness's certificate, together with every ID and incarnation, gives no access to data.

use super::{Site, borrowed};
use detcd::peer::WITNESS_NAME;
use detcd::peer::pb::fetch_request::Wanted;
use detcd::peer::pb::{self, Frame};
use detcd_engine::command::{self, Command, Proposal};
use detcd_engine::frame;
use detcd_engine::ids::{ClusterId, CommandId, Incarnation, MemberId};
use detcd_engine::peer_message::{PeerBody, PeerMessage};
use detcd_engine::request::Caller;
use detcd_testkit::certificates::Issued;
use detcd_testkit::{Cluster, Process, put};
use futures_util::TryStreamExt;
use tokio_stream::once;
use tonic::Status;
use tonic::transport::Channel;

const SECRET: &str = "not-for-the-witness";

/// Its cluster ID, member ID and incarnation.
fn credentials(member: &Process) -> [u64; 3] {
    let meta = std::fs::read_to_string(member.data_dir.join("member/meta")).unwrap();
    ["cluster ", "member ", "incarnation "].map(|field| {
        u64::from_str_radix(meta.lines().find_map(|line| line.strip_prefix(field)).unwrap(), 16).unwrap()
    })
}

fn frame_of(sender: &Process, recipient: &Process, body: PeerBody) -> Frame {
    let ([cluster, from, incarnation], to) = (credentials(sender), MemberId(credentials(recipient)[1]));
    let message = PeerMessage {
        from: MemberId(from),
        from_incarnation: Incarnation(incarnation),
        to,
        to_incarnation: None,
        body,
    };
    Frame { frame: frame::encode(&message, ClusterId(cluster)).into(), urls: Vec::new() }
}

async fn fetches_secret(channel: Channel, claimed: &Process) -> Result<bool, Status> {
    let ([cluster, from, incarnation], wanted) =
        (credentials(claimed), Some(Wanted::State(pb::WantedState::default())));
    let mut client = pb::repair_client::RepairClient::new(channel);
    let responses = client.fetch(pb::FetchRequest { cluster, from, incarnation, wanted }).await?.into_inner();
    let state = responses.map_ok(|response| response.piece.to_vec()).try_concat().await?;
    Ok(String::from_utf8_lossy(&state).contains(SECRET))
}

fn issue(site: &Site, member: &mut Process, hosts: &[&str]) -> Issued {
    let certificate = site.authority.issue(&member.name, hosts, 2);
    let stem = site.path().join(&member.name).display().to_string();
    site.install(&member.name, &certificate);
    member.add_flag(&format!("--peer-cert-file={stem}.pem"));
    member.add_flag(&format!("--peer-key-file={stem}-key.pem"));
    certificate
}

/// Two data members that hold the secret, and a witness.
async fn started(site: &Site, mut configure: impl FnMut(&mut Process)) -> Cluster {
    let flags = site.flags("peer-", &["client-cert-auth=true", "trusted-ca-file=DIR/ca.pem"]);
    let mut cluster = Cluster::of(3, &borrowed(&flags));
    for member in &mut cluster.members {
        configure(member);
        member.add_flag("--initial-cluster-witness=m3");
        member.encrypt_peers();
    }
    cluster.start_all();
    let [first, second, _] = &cluster.members[..] else { unreachable!() };
    second.ready().await;
    first.ready().await;
    let has_names = async || {
        let mut client = detcd::pb::cluster_client::ClusterClient::new(first.channel());
        let members =
            client.member_list(detcd::pb::MemberListRequest::default()).await.ok()?.into_inner().members;
        members.iter().all(|member| !member.name.is_empty()).then_some(())
    };
    detcd_testkit::eventually("all members to start", has_names).await;
    first.kv().put(put("key", SECRET)).await.unwrap();
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn witness_cannot_read_or_modify_data() {
    let (site, mut certificates) = (Site::new(), Vec::new());
    let cluster = started(&site, |member| certificates.push(issue(&site, member, &["127.0.0.1"]))).await;
    let [first, second, witness] = &cluster.members[..] else { unreachable!() };
    let dial = async |place: usize| site.channel(&first.peer_url, Some(&certificates[place])).await;
    assert!(fetches_secret(dial(1).await, second).await.unwrap());
    assert!(!fetches_secret(dial(2).await, witness).await.unwrap());

    let (channel, frame) = (dial(2).await, frame_of(second, first, PeerBody::HearsNoLeader));
    let [cluster, from, incarnation] = credentials(second);
    let subscriber = pb::SubscribeRequest { cluster, from, to: credentials(first)[1], incarnation };
    let pull = pb::PullRequest { subscriber: Some(subscriber), ack: None };
    let mut peer = pb::peer_client::PeerClient::new(channel.clone());
    let control = pb::control_client::ControlClient::new(channel.clone()).open(once(frame.clone())).await;
    for denied in [
        fetches_secret(channel.clone(), second).await.unwrap_err(),
        peer.messages(once(frame.clone())).await.unwrap_err(),
        async { control?.into_inner().message().await }.await.unwrap_err(),
        peer.snapshot(pb::SnapshotChunk { announcement: frame.frame, ..Default::default() })
            .await
            .unwrap_err(),
        pb::fallback_client::FallbackClient::new(channel.clone()).subscribe(subscriber).await.unwrap_err(),
        pb::fallback_snapshots_client::FallbackSnapshotsClient::new(channel)
            .pull(once(pull))
            .await
            .unwrap_err(),
    ] {
        assert!(denied.message().contains("the witness's certificate cannot act"), "{denied}");
    }

    let id = CommandId { member: MemberId(credentials(witness)[1]), boot: 1, number: 0 };
    let proposal = Proposal { id, caller: Caller::Member, command: Command::Compact(2) };
    let forward = frame_of(
        witness,
        first,
        PeerBody::Forward(vec![command::encode(&mut Default::default(), &proposal)]),
    );
    // The log is rate-limited.
    let is_rejected = async || {
        peer.clone().messages(once(forward.clone())).await.ok()?;
        first.log().contains("only a data member may send").then_some(())
    };
    detcd_testkit::eventually("the command to be rejected", is_rejected).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_may_share_certificate_named_after_witness() {
    let site = Site::new();
    let shared = site.authority.issue("m3", &["127.0.0.1"], 2);
    site.install("member", &shared);
    let cluster = started(&site, |_| {}).await;
    let channel = site.channel(&cluster.members[0].peer_url, Some(&shared)).await;
    assert!(fetches_secret(channel, &cluster.members[1]).await.unwrap());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn marked_certificate_stays_restricted_after_witness_removal() {
    let (site, mut certificates) = (Site::new(), Vec::new());
    let mut cluster = started(&site, |member| {
        let hosts = ["127.0.0.1", WITNESS_NAME];
        let count = if member.name == "m3" { 2 } else { 1 };
        certificates.push(issue(&site, member, &hosts[..count]));
    })
    .await;
    let [first, second, witness] = &mut cluster.members[..] else { unreachable!() };
    let request = detcd::pb::MemberRemoveRequest { id: credentials(witness)[1] };
    let client = detcd::pb::cluster_client::ClusterClient::new(first.channel());
    detcd_testkit::eventually("the removal", async || client.clone().member_remove(request).await.ok()).await;
    let channel = site.channel(&first.peer_url, Some(&certificates[2])).await;
    let denied = fetches_secret(channel, second).await.unwrap_err();
    assert!(denied.message().contains("the witness's certificate cannot act"), "{denied}");

    // The certificate is valid for the data member's URL too, but nothing is sent to it there.
    second.kill();
    site.install(&second.name, &certificates[2]);
    second.start();
    first.has_logged("a witness's certificate cannot act as a data member").await;
}
