//! Checks that a member catches up from the WAL after an absence, even if the others restarted and wrote
//! checkpoints meanwhile, or the leader's reads hang.

use super::Run;
use super::lasting_fault::HUNG;
use crate::check::Promise;
use crate::clock::simulated_now;
use crate::disk::{Machine, OperationKind};
use detcd_engine::simulation::{Tunable, retune};
use std::time::Duration;

const RUNS_PER_MILLION: u32 = 250_000;
const WRITES_FOR: Duration = Duration::from_secs(3);

impl Run {
    pub(super) async fn absent_member_needs_no_snapshot(&self) -> Result<(), String> {
        let mut stream = self.swarm.seed.stream("absence");
        if !stream.happens(RUNS_PER_MILLION) || self.swarm.limits_catch_up() || !self.can_lose_a_member() {
            return Ok(());
        }
        retune(Tunable::RetainedWalBytes, None);
        let (cluster, (leader, _)) = (&self.cluster, self.make_steady().await?);
        let (sent, absent) = (cluster.agreement().snapshots_sent(), stream.index(cluster.data_members()));
        let writer = (absent + 1) % cluster.data_members();
        cluster.hold(absent);
        self.outage(writer, simulated_now(), simulated_now() + WRITES_FOR).await;
        if stream.happens(500_000) {
            cluster.abort(leader);
            cluster.start(leader);
        }
        self.outage(writer, simulated_now(), simulated_now() + WRITES_FOR).await;
        // Hang the leader's WAL reads only if another data member can supply the entries.
        let hung = cluster
            .leader()
            .filter(|_| stream.happens(300_000) && cluster.data_members() > 2)
            .map(|(place, _)| cluster.machine(place));
        hung.iter().for_each(|machine| machine.delay("wal", OperationKind::Read, HUNG));
        cluster.release(absent);
        cluster.start(absent);
        self.until(Promise::Converges, || self.diverging()).await?;
        hung.iter().for_each(Machine::end_faults);
        if cluster.agreement().snapshots_sent() > sent {
            return Err(
                Promise::Converges.broken(format!("member {absent} needed a snapshot after a short absence"))
            );
        }
        Ok(())
    }
}
