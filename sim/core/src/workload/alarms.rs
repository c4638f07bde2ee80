//! An operator who raises the CORRUPT alarm while faults are injected, and disarms it again.

use super::client::Client;
use detcd_engine::ids::MemberId;
use detcd_engine::request::{Alarm, AlarmKind, AlarmRequest, Request};
use madsim::time::sleep;
use std::time::Duration;

/// The operator's alarm. Its member ID does not exist, so it cannot be mistaken for an alarm that a member
/// has raised.
pub(crate) const ALARM: Alarm = Alarm { kind: AlarmKind::Corrupt, member: MemberId(7) };
/// The maximum number of attempts to disarm the alarm at the end, because the cluster may have lost its
/// quorum.
const LAST_ATTEMPTS_MAX: usize = 20;

pub(crate) async fn run(mut client: Client) {
    while client.goes_on().await {
        if client.phase.has_faults() && client.stream.happens(250_000) {
            client.ask(Request::Alarm(AlarmRequest::Activate(ALARM))).await;
        }
        sleep(Duration::from_millis(client.stream.within(1..1000))).await;
        // Disarm even if no alarm was just raised, because a timed-out request may be applied at any time.
        disarm(&mut client).await;
    }
    for _ in 0..LAST_ATTEMPTS_MAX {
        if disarm(&mut client).await {
            return;
        }
        sleep(client.load.think()).await;
    }
}

async fn disarm(client: &mut Client) -> bool {
    client.done(Request::Alarm(AlarmRequest::Deactivate(ALARM))).await.is_some()
}
