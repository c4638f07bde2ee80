//! The standard `process_*` metrics. The prometheus crate collects them only on Linux.

use prometheus::proto::MetricFamily;

#[cfg(target_os = "linux")]
pub(super) fn families() -> Vec<MetricFamily> {
    use prometheus::core::Collector;

    prometheus::process_collector::ProcessCollector::for_self().collect()
}

/// The same names as on Linux, so that dashboards and `ctl check datascale` work.
#[cfg(target_os = "macos")]
pub(super) fn families() -> Vec<MetricFamily> {
    use super::family::{family, number};
    use prometheus::proto::MetricType::{COUNTER, GAUGE};
    use rustix::process::{Resource, getrlimit};
    use sysinfo::{Pid, ProcessRefreshKind, ProcessesToUpdate, System};

    let Ok(mut system) = System::new() else { return Vec::new() };
    let pid = Pid::from_u32(std::process::id());
    let refresh = ProcessRefreshKind::nothing().with_cpu().with_memory();
    system.refresh_processes_specifics(ProcessesToUpdate::Some(&[pid]), false, refresh);
    let Some(process) = system.process(pid) else { return Vec::new() };
    let cpu_secs = process.accumulated_cpu_time() as f64 / 1000.0;
    let open_fds = process.open_files().unwrap_or(0) as f64;
    let max_fds = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX) as f64;
    let rows = [
        ("process_cpu_seconds_total", COUNTER, "Total user and system CPU time spent in seconds.", cpu_secs),
        ("process_open_fds", GAUGE, "Number of open file descriptors.", open_fds),
        ("process_max_fds", GAUGE, "Maximum number of open file descriptors.", max_fds),
        (
            "process_virtual_memory_bytes",
            GAUGE,
            "Virtual memory size in bytes.",
            process.virtual_memory() as f64,
        ),
        ("process_resident_memory_bytes", GAUGE, "Resident memory size in bytes.", process.memory() as f64),
        (
            "process_start_time_seconds",
            GAUGE,
            "Start time of the process since unix epoch in seconds.",
            process.start_time() as f64,
        ),
        ("process_threads", GAUGE, "Not available on macOS: always 0.", 0.0),
    ];
    rows.map(|(name, kind, help, value)| family(name, kind, help, vec![number(kind, value)])).into()
}
