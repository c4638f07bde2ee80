//! A last phase: a bare quorum commits some writes, one of its members forgets them, and the rest of it reboots. That member's vote
//! would now elect a leader without them.

use super::Run;
use super::corruption::{KEYS, key, value};
use crate::check::Promise;
use crate::clock::simulated_now;
use crate::disk::DiskImage;
use crate::workload::client::put;
use detcd_engine::probe;
use detcd_engine::request::Request;
use madsim::time::sleep;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(10);

impl Run {
    pub(super) async fn forgetful_member_does_not_vote(&self) -> Result<(), String> {
        let mut stream = self.swarm.seed.stream("forgetting");
        let (cluster, size, (leader, _)) = (&self.cluster, self.cluster.size(), self.make_steady().await?);
        let mut others = Vec::from_iter((0..size).filter(|place| *place != leader));
        let forgetful = others.remove(stream.index(others.len()));
        let lagging = Vec::from_iter((0..(size - 1) / 2).map(|_| others.remove(stream.index(others.len()))));
        let image = cluster.machine(forgetful).image();
        // The image then has an older boot count than the cluster has seen.
        for _ in 0..stream.pick(&[0, 1, 5]) {
            self.restart(forgetful);
            self.must_write(forgetful.min(cluster.data_members() - 1), KEYS).await?;
        }
        lagging.iter().for_each(|place| _ = cluster.abort(*place));
        for number in 0..KEYS {
            self.must_write(leader, number).await?;
        }
        if stream.happens(500_000) {
            self.roll_back(forgetful, image).await?;
        } else {
            cluster.stop(forgetful);
            self.until(Promise::Progress, || {
                cluster.node(forgetful).map(|_| format!("member {forgetful} did not stop"))
            })
            .await?;
            cluster.machine(forgetful).overwrite_wal_tail(stream.pick(&[100, 4096]), stream.pick(&[0, 0xa5]));
            probe!("wal_tail_lost_after_clean_stop");
        }
        (0..size).for_each(|place| _ = cluster.kill(place));
        lagging.iter().chain([&forgetful]).for_each(|place| cluster.start(*place));
        sleep(self.swarm.knobs.election_timeout() * 5).await;
        (0..size).for_each(|place| cluster.start(place));
        self.make_steady().await?;
        for place in 0..cluster.data_members() {
            for number in 0..KEYS {
                self.must_read(place, number).await?;
            }
        }
        if forgetful < cluster.data_members() { self.must_write(forgetful, KEYS).await } else { Ok(()) }
    }

    /// Starts the member from the image, and waits until it has heard a leader. Before that, no protocol could notice the loss.
    async fn roll_back(&self, place: usize, image: DiskImage) -> Result<(), String> {
        let cluster = &self.cluster;
        let committed = cluster.agreement().newest();
        cluster.abort(place);
        cluster.machine(place).roll_back(image);
        cluster.agreement().raft().rolled_back(cluster.id(place));
        cluster.start(place);
        let boots = cluster.boots(place);
        let has_noticed = || cluster.node(place).is_none() || cluster.boots(place) > boots;
        // A leader of a later term assumes nothing, and sends the entries again.
        let has_caught_up =
            || cluster.handle(place).is_some_and(|member| member.status().applied >= committed);
        self.until(Promise::Progress, || {
            (!has_noticed() && !has_caught_up()).then(|| format!("member {place} runs on an old image"))
        })
        .await?;
        probe!("old_image_noticed", has_noticed());
        Ok(())
    }

    async fn must_write(&self, place: usize, number: usize) -> Result<(), String> {
        let deadline = simulated_now() + self.recovery();
        loop {
            match self.must_serve(place, Request::Put(put(&key(number), value(number)))).await {
                Err(_) if simulated_now() < deadline => sleep(POLL_INTERVAL).await,
                written => return written.map(drop),
            }
        }
    }
}
