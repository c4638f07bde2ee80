//! The `history`, `keys` and `compacted` scenarios: one member is filled, killed, restarted and read.

use crate::dataset::Dataset;
use crate::progress::Progress;
use crate::report::Measurements;
use crate::server::{Server, wait_until_serving};
use crate::{cold_reads, data_dir, memory};
use std::time::Instant;

pub(crate) async fn run(server: &Server, dataset: &Dataset, measurements: &mut Measurements) {
    let mut cluster = server.start_cluster(1);
    let member = &cluster.members[0];
    let fill = async {
        wait_until_serving(member).await;
        let empty_bytes = member.anonymous_bytes();
        let started = Instant::now();
        dataset.write(member, 0).await;
        let write_time = started.elapsed();
        memory::settle().await;
        (empty_bytes, write_time, wait_until_serving(member).await)
    };
    let ((empty_bytes, write_time, revision), peak_bytes) = memory::peak_during(&cluster.members, fill).await;
    let per_key = |bytes: u64| bytes.saturating_sub(empty_bytes) / dataset.keys.count();
    measurements.seconds("time to write", write_time);
    let settled_bytes = member.anonymous_bytes();
    measurements.megabytes("anonymous memory after the writes", settled_bytes);
    measurements.count("memory per key after the writes, B", per_key(settled_bytes));
    measurements.megabytes("peak anonymous memory during the writes", peak_bytes);

    let progress = Progress::wait("restarting");
    cluster.members[0].kill();
    let started = Instant::now();
    cluster.members[0].start_program(&server.program);
    let member = &cluster.members[0];
    let restart = async {
        assert_eq!(wait_until_serving(member).await, revision, "the restart changed the revision");
        let restart_time = started.elapsed();
        drop(progress);
        memory::settle().await;
        restart_time
    };
    let (restart_time, peak_bytes) = memory::peak_during(&cluster.members, restart).await;
    measurements.seconds("restart after SIGKILL", restart_time);
    let settled_bytes = member.anonymous_bytes();
    measurements.megabytes("anonymous memory after the restart", settled_bytes);
    measurements.count("memory per key after the restart, B", per_key(settled_bytes));
    measurements.megabytes("peak anonymous memory during the restart", peak_bytes);
    measurements.megabytes("disk use", data_dir::allocated_bytes(&member.data_dir));

    cold_reads::measure(member, dataset, measurements).await;
}
