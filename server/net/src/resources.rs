//! Limits that the host imposes: file descriptors and memory.
//!
//! A member that cannot open its next WAL segment must exit, so connections never get the last descriptors.

use rustix::process::{Resource, getrlimit};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use tracing::{info, warn};

/// For storage, outgoing peer connections, DNS, logs and TLS reloads.
const RESERVED_DESCRIPTORS: usize = 64;
/// Each member opens two, and as many may be dead but not yet detected.
const PEER_CONNECTIONS_MAX: usize = 128;
const MONITORING_CONNECTIONS_MAX: usize = 1024;
/// Has one entry for each open descriptor.
const DESCRIPTORS_DIR: &str = if cfg!(target_os = "linux") { "/proc/self/fd" } else { "/dev/fd" };

/// Raises the soft descriptor limit to the hard limit, as the Go runtime does.
pub fn raise_descriptor_limit() {
    #[cfg(not(target_os = "macos"))]
    let raised = {
        let maximum = getrlimit(Resource::Nofile).maximum;
        rustix::process::setrlimit(Resource::Nofile, rustix::process::Rlimit { current: maximum, maximum })
    };
    // macOS reports no hard limit, but enforces `kern.maxfilesperproc`.
    #[cfg(target_os = "macos")]
    let raised = rlimit::increase_nofile_limit(u64::MAX);
    if let Err(error) = raised {
        warn!(%error, "failed to raise the file descriptor limit");
    }
}

fn descriptor_limit() -> usize {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX).min(1 << 24) as usize
}

/// The number of cores that threads are planned for: `DETCD_CORES`, or those that the process may use.
pub fn cores() -> usize {
    static CORES: LazyLock<usize> = LazyLock::new(|| {
        let configured = std::env::var_os("DETCD_CORES").and_then(|value| {
            let cores =
                value.to_str().and_then(|text| text.parse().ok()).filter(|cores| (1..=1024).contains(cores));
            if cores.is_none() {
                tracing::warn!(?value, "ignoring DETCD_CORES; set it to a number from 1 to 1024");
            }
            cores
        });
        configured.unwrap_or_else(|| std::thread::available_parallelism().map_or(1, usize::from))
    });
    *CORES
}

/// The threads for the WAL task and the peer connections. `None` if they share one with the main loop, because on few
/// cores the wake-ups between threads cost more than they gain.
pub fn replication_threads() -> Option<usize> {
    (cores() >= 4).then(|| (cores() / 4).min(4))
}

/// Each worker's runtime holds four descriptors. On a host with many cores they get at most an eighth of the limit.
pub fn workers_max() -> usize {
    descriptor_limit().div_ceil(32)
}

/// Concurrent connections by kind of port. They are separate so that clients cannot lock out peers or probes.
#[derive(Debug)]
pub struct ConnectionLimits {
    pub clients: usize,
    pub peers: usize,
    pub monitoring: usize,
}

impl ConnectionLimits {
    /// Divides the descriptors that are still free. Call it after starting the threads and binding the listeners.
    pub fn of_process() -> ConnectionLimits {
        let limit = descriptor_limit();
        let open = std::fs::read_dir(DESCRIPTORS_DIR).map_or(RESERVED_DESCRIPTORS, Iterator::count);
        let available = limit.saturating_sub(open + RESERVED_DESCRIPTORS);
        let peers = (available / 5).clamp(8, PEER_CONNECTIONS_MAX);
        let monitoring = (available / 10).clamp(2, MONITORING_CONNECTIONS_MAX);
        let clients = available.saturating_sub(peers + monitoring).max(4);
        info!(file_descriptor_limit = limit, clients, peers, monitoring, "set connection limits");
        if clients + peers + monitoring > available {
            warn!(limit, "the file descriptor limit is too low to protect storage; raise it with ulimit -n");
        }
        ConnectionLimits { clients, peers, monitoring }
    }
}

/// Files in /proc report no size, so `fs::read_to_string` would read them in many small pieces.
fn read(path: &str) -> String {
    let mut text = String::with_capacity(4096);
    _ = std::fs::File::open(path).and_then(|mut file| file.read_to_string(&mut text));
    text
}

/// The cgroup files that may limit this process's memory.
#[doc(hidden)]
pub fn memory_limit_files() -> Vec<PathBuf> {
    limit_files(&read("/proc/self/cgroup"), Path::new("/sys/fs/cgroup"))
}

/// The lower of the cgroup's memory limit and the host's memory.
pub fn available_memory_bytes() -> Option<u64> {
    let limit_bytes = memory_limit_bytes(&memory_limit_files());
    #[cfg(not(target_os = "macos"))]
    let host_bytes = host_memory_bytes(&read("/proc/meminfo"));
    #[cfg(target_os = "macos")]
    let host_bytes = sysinfo::System::new().ok().and_then(|mut system| {
        system.refresh_memory();
        Some(system.total_memory()).filter(|bytes| *bytes > 0)
    });
    limit_bytes.into_iter().chain(host_bytes).min()
}

#[cfg(any(test, not(target_os = "macos")))]
fn host_memory_bytes(meminfo: &str) -> Option<u64> {
    let total = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:")?.strip_suffix("kB"))?;
    total.trim().parse::<u64>().ok()?.checked_mul(1024)
}

/// The files of the process's cgroup and its ancestors, in cgroup v2 or v1.
fn limit_files(groups: &str, mount: &Path) -> Vec<PathBuf> {
    let paths = groups.lines().filter_map(|line| {
        let (controller, group) = line.split_once(':')?.1.split_once(":/")?;
        // Above memory.high the kernel throttles the process until it nearly stops.
        let files: &[&str] = match controller {
            "" => &["memory.max", "memory.high"],
            _ if controller.split(',').any(|name| name == "memory") => &["memory.limit_in_bytes"],
            _ => &[],
        };
        let paths = Path::new(group).ancestors().flat_map(move |group| {
            files.iter().map(move |file| mount.join(controller).join(group).join(file))
        });
        Some(paths)
    });
    paths.flatten().collect()
}

fn memory_limit_bytes(files: &[PathBuf]) -> Option<u64> {
    let limits =
        files.iter().filter_map(|path| std::fs::read_to_string(path).ok()?.trim().parse::<u64>().ok());
    // cgroup v1 reports "unlimited" as a number just below 2^63.
    limits.min().filter(|limit| *limit < 1 << 62)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_memory_is_parsed_as_kibibytes() {
        assert_eq!(host_memory_bytes("MemTotal:       2048 kB\nMemFree: 1 kB\n"), Some(2 << 20));
        assert_eq!(host_memory_bytes(""), None);
    }

    #[test]
    fn available_memory_is_detected() {
        assert!(available_memory_bytes().is_some_and(|bytes| bytes > 0));
    }

    #[test]
    fn lowest_cgroup_memory_limit_applies() {
        let mount = tempfile::tempdir().unwrap();
        for (file, limit) in [
            ("pod/memory.max", "500\n"),
            ("pod/a/memory.max", "max\n"),
            ("pod/a/memory.high", "400\n"),
            ("pod/a/b/memory.max", "900\n"),
            ("memory/memory.limit_in_bytes", "9223372036854771712\n"),
            ("memory/old/memory.limit_in_bytes", "700\n"),
        ] {
            let path = mount.path().join(file);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, limit).unwrap();
        }
        let groups = ["0::/pod/a/b\n", "5:cpu:/pod\n4:memory:/old\n", "4:memory:/\n", "0::/\n"];
        assert_eq!(
            groups.map(|groups| memory_limit_bytes(&limit_files(groups, mount.path()))),
            [Some(400), Some(700), None, None]
        );
    }
}
