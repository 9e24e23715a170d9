//! Simulated hosts with the metrics of a node exporter and a web service: counters, gauges, constants and
//! classic histograms. Samples are deterministic for each host number.

use prost::Message;
use rand_xoshiro::SplitMix64;
use rand_xoshiro::rand_core::{RngCore, SeedableRng};
use tricord_testkit::prompb::{Label, TimeSeries};

pub(crate) const SERIES_PER_HOST: usize = 200;

const MODES: [&str; 8] = ["user", "nice", "system", "idle", "iowait", "irq", "softirq", "steal"];
const CPUS: usize = 8;
const DISKS: [&str; 4] = ["nvme0n1", "nvme1n1", "sda", "sdb"];
const NETWORK_DEVICES: [&str; 4] = ["eth0", "eth1", "lo", "docker0"];
const MOUNTS: [&str; 6] = ["/", "/boot", "/data", "/home", "/var", "/tmp"];
const BUCKET_BOUNDS: [&str; 12] =
    ["0.005", "0.01", "0.025", "0.05", "0.1", "0.25", "0.5", "1", "2.5", "5", "10", "+Inf"];
const HANDLERS: [&str; 3] = ["/api/items", "/api/orders", "/healthz"];

/// How a series' value changes between scrapes. The number in each variant limits the change per scrape.
#[derive(Clone, Copy, Debug)]
enum SeriesPattern {
    /// Never changes.
    Constant,
    /// Increases in multiples of 0.01.
    Counter(f64),
    /// Increases by an integer.
    IntegerCounter(u64),
    /// Random walk in multiples of 0.01.
    Gauge(f64),
    /// A cumulative histogram bucket. Increases like [`SeriesPattern::IntegerCounter`], plus the increase of
    /// the previous bucket.
    Bucket(u64),
}

/// One series of a host, with its current value.
#[derive(Clone, Debug)]
struct HostSeries {
    labels: Vec<(String, String)>,
    /// The labels, encoded for remote write 1.0.
    encoded: Vec<u8>,
    pattern: SeriesPattern,
    value: f64,
}

/// A host and the values of its latest scrape.
#[derive(Clone, Debug)]
pub(crate) struct SimulatedHost {
    series: Vec<HostSeries>,
    rng: SplitMix64,
    /// Offset of this host's scrapes, as a fraction of the scrape interval.
    scrape_offset: f64,
}

/// Hashes a seed with the SplitMix64 finalizer.
pub(crate) fn mix_bits(seed: u64) -> u64 {
    let seed = (seed ^ (seed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let seed = (seed ^ (seed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    seed ^ (seed >> 31)
}

impl SimulatedHost {
    /// Creates the host with this number, which also seeds its values.
    pub(crate) fn new(number: usize) -> Self {
        let mut host = Self::without_series(number);
        host.series.reserve_exact(SERIES_PER_HOST);
        host.add_cpu_series(number);
        host.add_disk_series(number);
        host.add_network_series(number);
        host.add_filesystem_series(number);
        host.add_system_series(number);
        host.add_service_series(number);
        host.series.truncate(SERIES_PER_HOST);
        host
    }

    /// Creates a host with its seed and scrape offset, but no series.
    fn without_series(number: usize) -> Self {
        let seed = mix_bits(number as u64 + 1);
        Self {
            series: Vec::new(),
            rng: SplitMix64::seed_from_u64(seed),
            scrape_offset: (seed % 1000) as f64 / 1000.0,
        }
    }

    fn initial_value(&mut self, pattern: SeriesPattern) -> f64 {
        match pattern {
            SeriesPattern::Bucket(_) => 0.0,
            _ => (self.rng.next_u64() % 1_000_000) as f64,
        }
    }

    fn add_series(&mut self, name: &str, number: usize, labels: &[(&str, &str)], pattern: SeriesPattern) {
        let mut all_labels = vec![
            ("__name__".to_owned(), name.to_owned()),
            ("instance".to_owned(), instance_label(number)),
            ("job".to_owned(), "node".to_owned()),
        ];
        all_labels.extend(labels.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())));
        all_labels.sort();
        let value = self.initial_value(pattern);
        let labels = all_labels.iter().map(|(name, value)| Label::new(name, value)).collect();
        let encoded = TimeSeries { labels, ..TimeSeries::default() }.encode_to_vec();
        self.series.push(HostSeries { labels: all_labels, encoded, pattern, value });
    }

    fn add_cpu_series(&mut self, number: usize) {
        for cpu in 0..CPUS {
            for mode in MODES {
                let max_step = if mode == "idle" { 14.0 } else { 1.5 };
                let labels = [("cpu", &*cpu.to_string()), ("mode", mode)];
                self.add_series("node_cpu_seconds_total", number, &labels, SeriesPattern::Counter(max_step));
            }
        }
    }

    fn add_disk_series(&mut self, number: usize) {
        for device in DISKS {
            let labels = [("device", device)];
            for name in ["node_disk_read_bytes_total", "node_disk_written_bytes_total"] {
                self.add_series(name, number, &labels, SeriesPattern::IntegerCounter(900_000));
            }
            for name in ["node_disk_reads_completed_total", "node_disk_writes_completed_total"] {
                self.add_series(name, number, &labels, SeriesPattern::IntegerCounter(300));
            }
            self.add_series("node_disk_io_time_seconds_total", number, &labels, SeriesPattern::Counter(3.0));
            self.add_series("node_disk_io_now", number, &labels, SeriesPattern::Gauge(4.0));
        }
    }

    fn add_network_series(&mut self, number: usize) {
        for device in NETWORK_DEVICES {
            let labels = [("device", device)];
            for name in ["node_network_receive_bytes_total", "node_network_transmit_bytes_total"] {
                self.add_series(name, number, &labels, SeriesPattern::IntegerCounter(2_000_000));
            }
            for name in ["node_network_receive_packets_total", "node_network_transmit_packets_total"] {
                self.add_series(name, number, &labels, SeriesPattern::IntegerCounter(2_000));
            }
            for name in ["node_network_receive_errs_total", "node_network_transmit_errs_total"] {
                self.add_series(name, number, &labels, SeriesPattern::Constant);
            }
        }
    }

    fn add_filesystem_series(&mut self, number: usize) {
        for mountpoint in MOUNTS {
            let labels = [("mountpoint", mountpoint), ("fstype", "ext4")];
            self.add_series("node_filesystem_size_bytes", number, &labels, SeriesPattern::Constant);
            self.add_series("node_filesystem_avail_bytes", number, &labels, SeriesPattern::Gauge(4096.0));
            self.add_series("node_filesystem_files_free", number, &labels, SeriesPattern::Gauge(3.0));
        }
    }

    fn add_system_series(&mut self, number: usize) {
        self.add_series("node_memory_MemTotal_bytes", number, &[], SeriesPattern::Constant);
        for name in ["MemAvailable", "MemFree", "Cached", "Buffers", "Active", "Inactive", "Slab", "Dirty"] {
            self.add_series(
                &format!("node_memory_{name}_bytes"),
                number,
                &[],
                SeriesPattern::Gauge(65_536.0),
            );
        }
        for name in ["node_load1", "node_load5", "node_load15"] {
            self.add_series(name, number, &[], SeriesPattern::Gauge(0.2));
        }
        for name in ["node_boot_time_seconds", "node_os_info", "up"] {
            self.add_series(name, number, &[], SeriesPattern::Constant);
        }
        for name in ["node_context_switches_total", "node_intr_total", "node_forks_total"] {
            self.add_series(name, number, &[], SeriesPattern::IntegerCounter(90_000));
        }
        self.add_series("process_cpu_seconds_total", number, &[], SeriesPattern::Counter(0.4));
    }

    fn add_service_series(&mut self, number: usize) {
        for handler in HANDLERS {
            for le in BUCKET_BOUNDS {
                let labels = [("handler", handler), ("le", le)];
                self.add_series(
                    "http_request_duration_seconds_bucket",
                    number,
                    &labels,
                    SeriesPattern::Bucket(40),
                );
            }
            let labels = [("handler", handler)];
            self.add_series(
                "http_request_duration_seconds_sum",
                number,
                &labels,
                SeriesPattern::Counter(5.0),
            );
            self.add_series(
                "http_request_duration_seconds_count",
                number,
                &labels,
                SeriesPattern::IntegerCounter(400),
            );
        }
        let missing = SERIES_PER_HOST.saturating_sub(self.series.len());
        for unit in 0..missing {
            let labels = [("name", &*format!("unit-{unit}.service"))];
            self.add_series("node_systemd_unit_state", number, &labels, SeriesPattern::Constant);
        }
    }

    /// Advances all series by one scrape.
    pub(crate) fn scrape(&mut self) {
        let mut cumulative_increase = 0.0;
        for index in 0..self.series.len() {
            let random = self.rng.next_u64();
            let fraction = (random >> 11) as f64 / (1u64 << 53) as f64;
            let series = &mut self.series[index];
            match series.pattern {
                SeriesPattern::Constant => {}
                SeriesPattern::Counter(max_step) => {
                    series.value = round_to_hundredths(series.value + fraction * max_step)
                }
                SeriesPattern::IntegerCounter(max_step) => series.value += (random % (max_step + 1)) as f64,
                SeriesPattern::Gauge(max_step) => {
                    series.value = round_to_hundredths(series.value + (fraction - 0.5) * max_step)
                }
                SeriesPattern::Bucket(max_step) => {
                    // Buckets are cumulative, so add the observations of all lower buckets.
                    let is_first_bucket =
                        series.labels.iter().any(|(name, value)| name == "le" && value == BUCKET_BOUNDS[0]);
                    cumulative_increase = if is_first_bucket { 0.0 } else { cumulative_increase };
                    cumulative_increase += (random % (max_step + 1)) as f64;
                    series.value += cumulative_increase;
                }
            }
        }
    }

    /// Returns the timestamp of this host's scrape number `tick`.
    pub(crate) fn scrape_time_ms(&self, start_ms: i64, interval_ms: i64, tick: i64) -> i64 {
        start_ms + tick * interval_ms + (self.scrape_offset * interval_ms as f64) as i64
    }

    /// Returns the encoded labels and current value of each series.
    pub(crate) fn encoded_values(&self) -> impl Iterator<Item = (&[u8], f64)> {
        self.series.iter().map(|series| (series.encoded.as_slice(), series.value))
    }

    /// Returns the labels and current value of each series.
    #[cfg(test)]
    fn labeled_values(&self) -> impl Iterator<Item = (&[(String, String)], f64)> {
        self.series.iter().map(|series| (series.labels.as_slice(), series.value))
    }
}

/// Returns the value of a host's `instance` label.
fn instance_label(number: usize) -> String {
    format!("host-{number:05}:9100")
}

fn round_to_hundredths(value: f64) -> f64 {
    (value * 100.0).round() / 100.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_has_distinct_series_and_deterministic_samples() {
        let mut host = SimulatedHost::new(7);
        let labels: std::collections::BTreeSet<_> =
            host.labeled_values().map(|(labels, _)| labels.to_vec()).collect();
        assert_eq!(labels.len(), SERIES_PER_HOST);
        let mut same_host = SimulatedHost::new(7);
        (0..3).for_each(|_| (host.scrape(), same_host.scrape()).0);
        let values = |host: &SimulatedHost| host.labeled_values().map(|(_, value)| value).collect::<Vec<_>>();
        assert_eq!(values(&host), values(&same_host));
        assert_ne!(values(&host), values(&SimulatedHost::new(8)));
    }

    #[test]
    fn counters_are_monotonic_and_buckets_cumulative() {
        let mut host = SimulatedHost::new(1);
        let counters = |host: &SimulatedHost| {
            let series = host.labeled_values();
            series
                .filter(|(labels, _)| labels.iter().any(|(_, value)| value.ends_with("_total")))
                .map(|series| series.1)
                .collect::<Vec<_>>()
        };
        for _ in 0..20 {
            let before = counters(&host);
            host.scrape();
            assert!(before.iter().zip(counters(&host)).all(|(before, now)| *before <= now));
        }
        let bucket = |le: &str| {
            let is_match = |labels: &[(String, String)]| {
                labels.iter().any(|(_, value)| value == le)
                    && labels.iter().any(|(_, value)| value == HANDLERS[0])
            };
            host.labeled_values().find(|(labels, _)| is_match(labels)).map(|series| series.1).unwrap()
        };
        assert!(bucket("0.005") <= bucket("1") && bucket("1") <= bucket("+Inf"));
    }
}
