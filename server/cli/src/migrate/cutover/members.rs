//! Connections to every member of a cluster.

use crate::migrate::gate;
use crate::remote::cluster::{Cluster, Endpoints};
use crate::remote::error::{At, Error, SOURCE};
use detcd_engine::ids::MemberId;
use detcd_member::pb;
use detcd_member::pb::detcdpb::{HoldAddressesRequest, HoldAddressesResponse};
use futures_util::future::try_join_all;
use std::collections::BTreeMap;
use tonic::Streaming;

/// A connection to one member.
pub(super) struct Member {
    pub(super) cluster: Cluster,
    pub(super) listed: pb::Member,
}

/// Every data member of a cluster.
pub(super) struct Members {
    pub(super) cluster_id: u64,
    pub(super) all: Vec<Member>,
}

impl Members {
    /// Fails unless the endpoints lead to all of them.
    pub(super) async fn connect(endpoints: &Endpoints) -> Result<Members, Error> {
        let identify = async |url| {
            let cluster = endpoints.connect_to(url).await?;
            let list = cluster.members().await?;
            Ok::<_, Error>((cluster, list))
        };
        let responses = try_join_all(endpoints.urls().iter().map(identify)).await?;
        let (name, list) = (responses[0].0.name, responses[0].1.clone());
        let (cluster_id, flag) =
            (list.header.unwrap_or_default().cluster_id, if name == SOURCE { "--from" } else { "--to" });
        let mut reached = BTreeMap::new();
        for (cluster, list) in responses {
            let header = list.header.unwrap_or_default();
            if header.cluster_id != cluster_id {
                return Err(Error::Fatal(format!(
                    "the URLs of {flag} lead to different clusters; check {}",
                    cluster.url
                )));
            }
            reached.insert(header.member_id, cluster);
        }
        let member = |listed: pb::Member| match reached.remove(&listed.id) {
            Some(cluster) => Ok(Member { cluster, listed }),
            None if listed.is_learner => {
                Err(Error::Fatal(format!("{name} has the learner {:x}; promote or remove it", listed.id)))
            }
            None => Err(Error::Fatal(format!(
                "member {} ({:x}) of {name} is missing; {flag} must name every member, and all must be running",
                listed.name, listed.id
            ))),
        };
        let data_members = list.members.into_iter().filter(|listed| !MemberId(listed.id).is_witness());
        Ok(Members { cluster_id, all: data_members.map(member).collect::<Result<_, _>>()? })
    }

    pub(super) fn any(&self) -> &Cluster {
        &self.all[0].cluster
    }
}

/// Asks a member of a shadow to bind its addresses, until the stream is dropped.
pub(super) async fn hold(member: &Cluster, attempt: u32) -> Result<Streaming<HoldAddressesResponse>, Error> {
    member.operations().hold_addresses(HoldAddressesRequest { attempt }).await.at(member.name)
}

/// The error of the member's next attempt to bind, which is empty if it has succeeded.
pub(super) async fn next_result(
    stream: &mut Streaming<HoldAddressesResponse>,
    member: &Cluster,
) -> Result<String, Error> {
    let response = stream.message().await.map_err(|status| Error::of(member.name, &status))?;
    response.map(|response| response.error).ok_or_else(gate::superseded)
}
