//! The port allocator of the tests, against real child processes.

use detcd_testkit::{detcd, free_port, output};
use std::net::TcpListener;
use std::sync::atomic::{AtomicBool, Ordering};

#[test]
fn free_port_is_bindable_while_processes_spawn() {
    let ends = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !ends.load(Ordering::Relaxed) {
                output(detcd().arg("--version"));
            }
        });
        let taken = (0..500).find_map(|_| TcpListener::bind(("127.0.0.1", free_port())).err());
        ends.store(true, Ordering::Relaxed);
        assert!(taken.is_none(), "{taken:?}");
    });
}
