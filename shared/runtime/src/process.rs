//! Process metrics, read on each scrape.

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use rustix::process::{Resource, getrlimit};
use tricord_model::SlowPath;
use tricord_platform as platform;

use crate::clock::since_epoch;
use crate::metrics::Metrics;

#[derive(Debug)]
struct ProcessCollector {
    start_seconds: f64,
}

/// Registers the `process_*` metrics, those of slow paths and the process-wide blocking pool, and the build info. Call
/// it once per registry. `commit` becomes the `revision` label, as in `prometheus_build_info`.
pub fn register_process_metrics(metrics: &Metrics, commit: &str, is_dev_build: bool) {
    let start_seconds = since_epoch().as_secs_f64();
    let mut labels = vec![
        ("version".to_owned(), env!("CARGO_PKG_VERSION").to_owned()),
        ("revision".to_owned(), commit.to_owned()),
    ];
    // Optimized builds omit the label, so that their series keep the released labels.
    if is_dev_build {
        labels.push(("profile".to_owned(), "dev".to_owned()));
    }

    let info = prometheus_client::metrics::info::Info::new(labels);
    crate::pool::register_shared_pool_metrics(metrics);
    let mut registry = metrics.registry();
    registry.register("tricord_build", "Version and Git commit of the running Tricord binary", info);
    registry.register_collector(Box::new(ProcessCollector { start_seconds }));
}

impl Collector for ProcessCollector {
    fn encode(&self, mut encoder: DescriptorEncoder) -> Result<(), fmt::Error> {
        let resident_bytes = platform::resident_bytes().unwrap_or(0);
        let open_files = platform::open_file_count().unwrap_or(0);
        let max_open_files = getrlimit(Resource::Nofile).current.unwrap_or(0);
        let threads = platform::thread_count().unwrap_or(0);

        let gauges = [
            ("process_resident_memory_bytes", "Resident memory size in bytes", resident_bytes as f64),
            ("process_open_fds", "Open file descriptors", open_files as f64),
            ("process_max_fds", "Limit on open file descriptors", max_open_files as f64),
            ("process_threads", "Number of OS threads", threads as f64),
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

        let help = "Spans and series that took a slow path because of how the sender encoded them";
        let mut slow_paths =
            encoder.encode_descriptor("tricord_slow_path", help, None, MetricType::Counter)?;
        for path in SlowPath::ALL {
            ConstCounter::new(path.total()).encode(slow_paths.encode_family(&[("path", path.as_str())])?)?;
        }

        let cpu = ConstCounter::new(platform::process_cpu_time().as_secs_f64());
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
        register_process_metrics(&metrics, "0a1b2c3", false);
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
