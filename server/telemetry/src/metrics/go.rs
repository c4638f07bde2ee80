//! The process metrics of Go's Prometheus client, which etcd dashboards expect.
//!
//! Tasks are reported as goroutines, and resident memory as the memory that Go's runtime obtained from the system.
//! Metrics without an equivalent are in `unused`.

use super::family::{family, labelled, number};
use super::process;
use prometheus::proto::{MetricFamily, MetricType};
use prometheus::{PullingGauge, Registry};
use rustix::process::{Resource, getrlimit};
use std::fs::read_to_string;
use std::thread::available_parallelism;
use tokio::runtime::RuntimeMetrics;

use MetricType::{COUNTER, GAUGE};

/// Process metrics that are also exported under a second name: the name, its alias and the alias's help.
const ALSO: &[(&str, &str, &str)] = &[
    ("process_open_fds", "os_fd_used", "Open file descriptors."),
    ("process_max_fds", "os_fd_limit", "File descriptor limit."),
    ("process_threads", "go_threads", "Number of OS threads."),
    (
        "process_resident_memory_bytes",
        "go_memstats_sys_bytes",
        "Resident memory in bytes; equal to process_resident_memory_bytes.",
    ),
];

/// What is looked at.
struct Seen {
    heap_bytes: u64,
    received_bytes: u64,
    sent_bytes: u64,
}

/// Name, type, help, value.
type Row = (&'static str, MetricType, &'static str, fn(&Seen) -> u64);

const HEAP: &str = "Anonymous memory in bytes, from /proc, including free memory that the allocator retains.";

const ROWS: &[Row] = &[
    ("go_memstats_alloc_bytes", GAUGE, HEAP, |seen| seen.heap_bytes),
    ("go_memstats_heap_alloc_bytes", GAUGE, HEAP, |seen| seen.heap_bytes),
    ("go_memstats_heap_inuse_bytes", GAUGE, HEAP, |seen| seen.heap_bytes),
    ("go_memstats_heap_sys_bytes", GAUGE, HEAP, |seen| seen.heap_bytes),
    // 0 would be a limit that is exceeded.
    ("go_gc_gomemlimit_bytes", GAUGE, "Not applicable: always Go's value for no limit.", |_| {
        i64::MAX.unsigned_abs()
    }),
    ("go_sched_gomaxprocs_threads", GAUGE, "Threads that serve clients, one per core.", |_| {
        available_parallelism().map_or(1, usize::from) as u64
    }),
    (
        "process_network_receive_bytes_total",
        COUNTER,
        "IP bytes received in this process's network namespace.",
        |seen| seen.received_bytes,
    ),
    (
        "process_network_transmit_bytes_total",
        COUNTER,
        "IP bytes sent in this process's network namespace.",
        |seen| seen.sent_bytes,
    ),
    // The highest number is the system's word for no limit.
    ("process_virtual_memory_max_bytes", GAUGE, "Address space limit in bytes.", |_| {
        getrlimit(Resource::As).current.unwrap_or(u64::MAX)
    }),
];

/// Gauges of 1 that are there for a version.
const VERSIONS: [(&str, &str); 2] = [("go_info", "version"), ("etcd_server_go_version", "server_go_version")];

/// As `--version` has it.
const GO_VERSION: &str = "none (Rust)";

/// Tells how many tasks these runtimes have.
pub fn tell_tasks(registry: &Registry, runtimes: Vec<RuntimeMetrics>) {
    let alive = move || runtimes.iter().map(RuntimeMetrics::num_alive_tasks).sum::<usize>() as f64;
    let help = "Live async tasks, the equivalent of goroutines.";
    let gauge =
        PullingGauge::new("go_goroutines", help, Box::new(alive)).expect("a name that is well formed");
    registry.register(Box::new(gauge)).expect("no name is registered twice");
}

/// What the process has now.
pub(super) fn families() -> Vec<MetricFamily> {
    let mut families = process::families();
    let also = ALSO.iter().filter_map(|(name, other, help)| {
        let mut family = families.iter().find(|family| family.name() == *name)?.clone();
        family.set_name((*other).to_owned());
        family.set_help((*help).to_owned());
        Some(family)
    });
    let also: Vec<MetricFamily> = also.collect();
    families.extend(also);
    let seen = look();
    families.extend(ROWS.iter().map(|(name, kind, help, value)| {
        family(name, *kind, help, vec![number(*kind, value(&seen) as f64)])
    }));
    families.extend(VERSIONS.iter().map(|(name, label)| {
        family(
            name,
            GAUGE,
            "Go version; not applicable, because detcd is written in Rust.",
            vec![labelled(&[(label, GO_VERSION)])],
        )
    }));
    families
}

/// What the process occupies in memory.
pub fn resident_bytes() -> Option<u64> {
    let process = process::families();
    let resident = process.iter().find(|family| family.name() == "process_resident_memory_bytes")?;
    // A gauge has a fraction, which bytes do not.
    Some(resident.get_metric().first()?.get_gauge().get_value() as u64)
}

/// 0 where a system does not tell.
fn look() -> Seen {
    let read = |path: &str| read_to_string(path).unwrap_or_default();
    let netstat = read("/proc/self/net/netstat");
    Seen {
        heap_bytes: anonymous_bytes(&read("/proc/self/status")).unwrap_or(0),
        received_bytes: ip_count(&netstat, "InOctets").unwrap_or(0),
        sent_bytes: ip_count(&netstat, "OutOctets").unwrap_or(0),
    }
}

fn anonymous_bytes(status: &str) -> Option<u64> {
    let told = status.lines().find_map(|line| line.strip_prefix("RssAnon:"))?;
    let kib: u64 = told.trim().strip_suffix(" kB")?.parse().ok()?;
    Some(kib * 1024)
}

/// One line has the names, the next their numbers.
fn ip_count(netstat: &str, wanted: &str) -> Option<u64> {
    let mut lines = netstat.lines().filter_map(|line| line.strip_prefix("IpExt: "));
    let (names, numbers) = (lines.next()?, lines.next()?);
    let place = names.split(' ').position(|name| name == wanted)?;
    numbers.split(' ').nth(place)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proc_file_fields_are_parsed_by_name() {
        let status = "VmRSS:\t    1624 kB\nRssAnon:\t     112 kB\nThreads:\t1\n";
        assert_eq!((anonymous_bytes(status), anonymous_bytes("VmRSS:\t1 kB\n")), (Some(112 * 1024), None));
        let netstat = "TcpExt: InOctets\nTcpExt: 1\nIpExt: InNoRoutes InOctets OutOctets\nIpExt: 0 44 38\n";
        let counts = ["InOctets", "OutOctets", "InMcastOctets"].map(|name| ip_count(netstat, name));
        assert_eq!(counts, [Some(44), Some(38), None]);
    }
}
