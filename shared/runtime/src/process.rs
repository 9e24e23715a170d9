//! Process metrics, read from `/proc/self` on each scrape.

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;

use crate::clock::since_epoch;
use crate::metrics::Metrics;

/// Clock ticks per second in `/proc`, fixed by the kernel's user-space ABI.
const TICKS_PER_SECOND: f64 = 100.0;
/// The page size, which is the unit of `/proc/self/statm`, on the supported platforms.
const PAGE_BYTES: u64 = 4096;

#[derive(Debug)]
struct ProcessCollector {
    start_seconds: f64,
}

/// Registers the `process_*` metrics, the metrics of the process-wide blocking pool and the build info. Call
/// it once per registry.
pub fn register_process_metrics(metrics: &Metrics) {
    let start_seconds = since_epoch().as_secs_f64();
    let version = vec![("version".to_owned(), env!("CARGO_PKG_VERSION").to_owned())];
    let info = prometheus_client::metrics::info::Info::new(version);
    crate::pool::register_shared_pool_metrics(metrics);
    let mut registry = metrics.registry();
    registry.register("tricord_build", "Version of the running Tricord binary", info);
    registry.register_collector(Box::new(ProcessCollector { start_seconds }));
}

/// Returns the resident memory of this process in bytes, or 0 if it is unavailable.
#[must_use]
pub fn resident_bytes() -> u64 {
    let statm = std::fs::read_to_string("/proc/self/statm").unwrap_or_default();
    statm.split_whitespace().nth(1).and_then(|pages| pages.parse::<u64>().ok()).unwrap_or(0) * PAGE_BYTES
}

/// Returns the user and system CPU time in seconds. Fields are counted from the end of the parenthesized
/// command name, which may contain spaces.
fn cpu_seconds() -> f64 {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    let after_name = stat.rsplit(')').next().unwrap_or_default();
    let ticks = after_name.split_whitespace().skip(11).take(2).filter_map(|field| field.parse::<f64>().ok());
    ticks.sum::<f64>() / TICKS_PER_SECOND
}

fn thread_count() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("Threads:"));
    line.and_then(|count| count.trim().parse().ok()).unwrap_or(0)
}

fn open_files_limit() -> u64 {
    let limits = std::fs::read_to_string("/proc/self/limits").unwrap_or_default();
    let line = limits.lines().find_map(|line| line.strip_prefix("Max open files"));
    line.and_then(|rest| rest.split_whitespace().next()?.parse().ok()).unwrap_or(0)
}

impl Collector for ProcessCollector {
    fn encode(&self, mut encoder: DescriptorEncoder) -> Result<(), fmt::Error> {
        let open_files = std::fs::read_dir("/proc/self/fd").map_or(0, |entries| entries.count() as u64);
        let gauges = [
            ("process_resident_memory_bytes", "Resident memory size in bytes", resident_bytes() as f64),
            ("process_open_fds", "Open file descriptors", open_files as f64),
            ("process_max_fds", "Limit on open file descriptors", open_files_limit() as f64),
            ("process_threads", "Number of OS threads", thread_count() as f64),
            (
                "process_start_time_seconds",
                "Start time of the process in seconds since the Unix epoch",
                self.start_seconds,
            ),
        ];
        for (name, help, value) in gauges {
            let gauge = ConstGauge::new(value);
            gauge.encode(encoder.encode_descriptor(name, help, None, gauge.metric_type())?)?;
        }
        let cpu = ConstCounter::new(cpu_seconds());
        cpu.encode(encoder.encode_descriptor(
            "process_cpu_seconds",
            "Total user and system CPU time in seconds",
            None,
            cpu.metric_type(),
        )?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exports_process_metrics() {
        let metrics = Metrics::new();
        register_process_metrics(&metrics);
        let text = metrics.encode();
        let value = |name: &str| -> f64 {
            let line = text.lines().find(|line| line.starts_with(name)).unwrap();
            line.split(' ').nth(1).unwrap().parse().unwrap()
        };
        assert!(value("process_resident_memory_bytes ") > 1e5);
        assert!(value("process_open_fds ") >= 3.0);
        assert!(value("process_threads ") >= 1.0);
        assert!(value("process_cpu_seconds_total ") >= 0.0);
        assert!(text.contains("tricord_build_info{version="), "{text}");
    }
}
