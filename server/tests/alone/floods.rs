//! Floods of cheap HTTP/2 frames neither stop other clients nor take memory.

use detcd_testkit::Cluster;
use detcd_testkit::load::floods::{self, Flood};
use detcd_testkit::raw::Connection;

const PUTS: usize = 60;
const GROWN_KB_MAX: u64 = 32 * 1024;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(target_os = "linux"), ignore = "reads memory use from /proc")]
async fn small_frame_floods_do_not_block_clients_or_grow_memory() {
    let _machine = crate::MACHINE.write().await;
    let cluster = Cluster::alone(&[]).await;
    let member = &cluster.members[0];
    Connection::to(member).await.still_serves().await;
    for (name, beginning, repeated) in floods::kinds() {
        let before_kb = member.anon_kb();
        let flood = Flood::start(member, &beginning, &repeated);
        let (mut connection, mut puts) = (Connection::to(member).await, 0);
        while puts < PUTS || !flood.is_established() {
            connection.still_serves().await;
            puts += 1;
        }
        let grown_kb = member.anon_kb().saturating_sub(before_kb);
        assert!(grown_kb < GROWN_KB_MAX, "{name}: {grown_kb} kB more");
    }
}
