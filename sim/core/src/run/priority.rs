//! A final phase: one member gets a higher `--leader-priority`. It must lead while it is healthy, and cause
//! few elections otherwise.

use super::Run;
use crate::check::Promise;
use crate::clock::simulated_now;
use crate::disk::OperationKind;
use crate::random::Stream;
use madsim::time::sleep;
use std::time::Duration;

/// The observation period, in election timeouts. With backoffs of 10, 20 and 40, each other member can hand
/// over twice within it.
const OBSERVED_TIMEOUTS: u32 = 60;

impl Run {
    pub(super) async fn priority_does_not_flap(&self, stream: &mut Stream) -> Result<(), String> {
        let (cluster, election) =
            (&self.cluster, self.swarm.knobs.election_timeout().max(Duration::from_millis(500)));
        (0..cluster.size()).for_each(|place| self.restart(place));
        let (leader, term) = self.make_steady().await?;
        let preferred = (leader + 1) % cluster.data_members();
        cluster.set_priority(preferred, 1);
        self.restart(preferred);
        let leads = || cluster.leader().is_some_and(|(place, _)| place == preferred);
        let failed = |how: String| {
            Err(Promise::Progress
                .broken(format!("member {preferred}, which has the highest priority, {how}")))
        };
        if stream.happens(500_000) {
            let third = (0..cluster.size()).find(|place| ![leader, preferred].contains(place));
            let fault = if let Some(third) = third.filter(|_| stream.happens(400_000)) {
                let mut ends = [preferred, third].map(|place| cluster.id(place));
                stream.shuffle(&mut ends);
                cluster.network().cut(ends[0], ends[1], Duration::MAX);
                "a cut link"
            } else {
                cluster.machine(preferred).delay("wal", OperationKind::Sync, Duration::from_millis(120));
                "a slow disk"
            };
            self.outage(leader, simulated_now(), simulated_now() + election * 15).await;
            return if cluster.leader() == Some((leader, term)) {
                Ok(())
            } else {
                failed(format!("caused an election despite {fault}"))
            };
        }
        let (end, mut crashes) = (simulated_now() + election * OBSERVED_TIMEOUTS, 0);
        while simulated_now() < end {
            sleep(election / 4).await;
            if leads() {
                cluster.abort(preferred);
                self.until(Promise::Progress, || cluster.leader().is_none().then(|| "no leader".to_owned()))
                    .await?;
                cluster.start(preferred);
                crashes += 1;
            }
        }
        if (1..=2 * (cluster.data_members() - 1)).contains(&crashes) {
            Ok(())
        } else {
            failed(format!("took over {crashes} times"))
        }
    }
}
