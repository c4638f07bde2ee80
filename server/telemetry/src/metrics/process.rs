//! The standard `process_*` metrics. The prometheus crate collects them only on Linux.

use super::family::number;
use prometheus::proto::MetricFamily;
use prometheus::proto::MetricType::COUNTER;

#[cfg(target_os = "linux")]
pub(super) fn families() -> Vec<MetricFamily> {
    use prometheus::core::Collector;

    let mut families = prometheus::process_collector::ProcessCollector::for_self().collect();
    // The collector rounds down to whole seconds, which makes the rate of a quiet member jump.
    for cpu in families.iter_mut().filter(|family| family.name() == "process_cpu_seconds_total") {
        cpu.set_metric(vec![number(COUNTER, cpu_secs())]);
    }
    families
}

#[cfg(target_os = "linux")]
fn cpu_secs() -> f64 {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}

/// The same names as on Linux, so that dashboards and `ctl check datascale` work.
#[cfg(target_os = "macos")]
pub(super) fn families() -> Vec<MetricFamily> {
    use super::family::family;
    use prometheus::proto::MetricType::GAUGE;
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

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn cpu_time_includes_fractions_of_a_second() {
        let (before, families, after) = (cpu_secs(), families(), cpu_secs());
        let cpu = families.iter().find(|family| family.name() == "process_cpu_seconds_total").unwrap();
        let reported = cpu.get_metric()[0].get_counter().get_value();
        assert!(0.0 < before && (before..=after).contains(&reported), "{before}, {reported}, {after}");
    }
}
