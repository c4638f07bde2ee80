//! The gate of a detcd cluster that takes part in a cutover (`detcd_engine::gate`), and the fences that go with it.

use crate::remote::cluster::Cluster;
use crate::remote::error::{At, Error};
use detcd_engine::cutover::Direction;
use detcd_engine::gate::{Gate, Phase};
use detcd_engine::ids::ClusterId;
use detcd_member::pb::alarm_request::AlarmAction;
use detcd_member::pb::detcdpb::{GateRequest, GateResponse, GateValue};
use detcd_member::pb::{AlarmMember, AlarmRequest, AlarmType};
use tonic::Code;

/// A member's response about its gate.
pub(super) struct Report {
    pub(super) gate: Gate,
    pub(super) cluster: ClusterId,
    pub(super) member: GateResponse,
}

impl Report {
    /// Whether the cluster has been a shadow, or is prepared to hand its addresses back.
    pub(super) fn takes_part(&self) -> bool {
        self.gate.attempt > 0 || !self.member.take_over_urls.is_empty()
    }
}

/// `None` for etcd, a proxy or an earlier release.
pub(super) async fn request(cluster: &Cluster, request: GateRequest) -> Result<Option<Report>, Error> {
    let member = match cluster.operations().gate(request).await {
        Err(status) if status.code() == Code::Unimplemented => return Ok(None),
        response => response.at(cluster.name)?,
    };
    let GateValue { phase, attempt } = member.gate.unwrap_or_default();
    let unknown = || {
        Error::Fatal(format!("{} is in the unknown phase {phase}; use its release of detcd", cluster.name))
    };
    let gate = Gate { phase: Phase::of_number(phase).ok_or_else(unknown)?, attempt };
    Ok(Some(Report { gate, cluster: ClusterId(member.cluster_id), member }))
}

pub(super) async fn read(cluster: &Cluster) -> Result<Option<Report>, Error> {
    request(cluster, GateRequest::default()).await
}

/// Like `request`, for a member that must have a gate.
pub(super) async fn require(cluster: &Cluster, wanted: Option<Gate>) -> Result<Report, Error> {
    let wanted = wanted.map(|gate| GateValue { phase: gate.phase as u32, attempt: gate.attempt });
    request(cluster, GateRequest { wanted, ..GateRequest::default() }).await?.ok_or_else(|| {
        Error::Fatal(format!(
            "{} does not support a cutover; connect to a member of detcd 0.1.1 or later",
            cluster.url
        ))
    })
}

/// A run's right to replay, which ends with the next change of the gate.
#[derive(Clone, Copy, Debug)]
pub(super) struct Claim {
    pub(super) direction: Direction,
    pub(super) gate: Gate,
    /// The cluster that has the gate.
    pub(super) cluster: ClusterId,
}

impl Claim {
    /// `None` for a migration that involves no gate.
    pub(super) async fn find(
        source: &Cluster,
        target: &Cluster,
    ) -> Result<Option<(Direction, Report)>, Error> {
        let refusal = |text: &str| Err(Error::Fatal(format!("{text}exchange --from and --to")));
        match tokio::try_join!(read(source), read(target))? {
            (_, Some(report)) if !report.gate.is_open() => Ok(Some((Direction::Forward, report))),
            (Some(report), _) if report.takes_part() && report.gate.phase != Phase::Shadow => {
                Ok(Some((Direction::Back, report)))
            }
            (_, Some(report)) if report.gate.attempt > 0 => {
                refusal("the target has been switched to, and serves the clients; for the way back, ")
            }
            (Some(report), _) if report.takes_part() && share_an_address(source, target).await? => {
                refusal("the source is the shadow of the target, which serves the clients; ")
            }
            _ => Ok(None),
        }
    }

    /// Supersedes any earlier run. `None` as for `find`.
    pub(super) async fn take(source: &Cluster, target: &Cluster) -> Result<Option<Claim>, Error> {
        let Some((direction, report)) = Claim::find(source, target).await? else { return Ok(None) };
        let claim = Claim { direction, gate: report.gate.next(report.gate.phase), cluster: report.cluster };
        // That cutover could not go on, and its clients would stay paused.
        if report.gate.phase == Phase::Closed
            || direction == Direction::Forward && !claim.superseded_fences(source).await?.is_empty()
        {
            return Err(Error::Fatal(
                "a cutover is running or was interrupted; finish it with --cutover, or undo it with --abort"
                    .to_owned(),
            ));
        }
        let found = require(claim.gated(source, target), Some(claim.gate)).await?;
        if found.gate == claim.gate { Ok(Some(claim)) } else { Err(superseded()) }
    }

    fn gated<'a>(self, source: &'a Cluster, target: &'a Cluster) -> &'a Cluster {
        if self.direction == Direction::Forward { target } else { source }
    }

    pub(super) async fn check(self, source: &Cluster, target: &Cluster) -> Result<(), Error> {
        let found = require(self.gated(source, target), None).await?;
        if found.gate == self.gate { Ok(()) } else { Err(superseded()) }
    }

    /// Whether this alarm is a fence of an earlier attempt.
    pub(super) fn supersedes(self, alarm: &AlarmMember) -> bool {
        alarm.alarm() == AlarmType::Corrupt && self.gate.supersedes_fence(self.cluster, alarm.member_id)
    }

    pub(super) async fn superseded_fences(self, fenced: &Cluster) -> Result<Vec<AlarmMember>, Error> {
        Ok(fenced.alarms().await?.into_iter().filter(|alarm| self.supersedes(alarm)).collect())
    }

    pub(super) async fn fence(self, source: &Cluster) -> Result<(), Error> {
        set_alarm(source, AlarmAction::Activate, self.gate.fence(self.cluster)).await
    }

    pub(super) async fn has_fenced(self, source: &Cluster) -> Result<bool, Error> {
        Ok(source.alarms().await?.iter().any(|alarm| alarm.member_id == self.gate.fence(self.cluster)))
    }

    /// Disarms the fences of earlier attempts, and no other alarm.
    pub(super) async fn unfence(self, fenced: &Cluster) -> Result<(), Error> {
        for alarm in self.superseded_fences(fenced).await? {
            set_alarm(fenced, AlarmAction::Deactivate, alarm.member_id).await?;
        }
        Ok(())
    }
}

pub(super) async fn share_an_address(one: &Cluster, other: &Cluster) -> Result<bool, Error> {
    let (one, other) = tokio::try_join!(one.members(), other.members())?;
    let mut urls = one.members.iter().flat_map(|member| &member.client_ur_ls);
    Ok(urls.any(|url| other.members.iter().any(|member| member.client_ur_ls.contains(url))))
}

pub(super) fn superseded() -> Error {
    Error::Fatal("another run of `detcd migrate` has taken over".to_owned())
}

async fn set_alarm(cluster: &Cluster, action: AlarmAction, member_id: u64) -> Result<(), Error> {
    let request = AlarmRequest { action: action.into(), member_id, alarm: AlarmType::Corrupt.into() };
    cluster.maintenance().alarm(request).await.at(cluster.name).map(drop)
}
