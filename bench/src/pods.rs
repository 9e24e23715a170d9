//! A simulated Kubernetes cluster whose pods are replaced periodically. Replacement pods have new names and
//! addresses, so all of their series are new. The samples are deterministic.

use anyhow::Result;
use prost::Message;
use tricord_testkit::prompb::{self, Label, TimeSeries};

use crate::load::append_series;
use crate::request::{EncodedRequest, SAMPLES_PER_REQUEST};

pub(crate) const SERIES_PER_POD: usize = 25;

/// Number of workloads. Each pod belongs to one workload, and each workload to one namespace.
pub(crate) const WORKLOADS: usize = 100;
const NAMESPACES: usize = 20;
/// Number of nodes that the pods run on.
const NODES: usize = 300;

const SINGLE_SERIES_METRICS: [&str; 10] = [
    "container_cpu_usage_seconds_total",
    "container_fs_reads_bytes_total",
    "container_fs_writes_bytes_total",
    "container_memory_rss",
    "container_memory_working_set_bytes",
    "container_network_receive_bytes_total",
    "container_network_transmit_bytes_total",
    "container_start_time_seconds",
    "process_open_fds",
    "up",
];
const STATUS_CODES: [&str; 5] = ["200", "304", "404", "500", "503"];
const BUCKET_BOUNDS: [&str; 8] = ["0.01", "0.05", "0.1", "0.25", "0.5", "1", "5", "+Inf"];

/// A set of pods that are all replaced at the same time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ChurningPods {
    /// Number of active series at any time.
    pub(crate) series: usize,
    /// Number of scrapes between replacements.
    pub(crate) lifetime_scrapes: i64,
    /// Number of scrapes before the first replacement.
    pub(crate) first_replacement: i64,
}

/// The identity and target labels of one pod.
struct SimulatedPod {
    name: String,
    labels: Vec<(&'static str, String)>,
    number: usize,
}

impl ChurningPods {
    /// Returns the number of replacements up to scrape `tick`.
    fn generation(&self, tick: i64) -> usize {
        ((tick - self.first_replacement).div_euclid(self.lifetime_scrapes) + 1).max(0) as usize
    }

    /// Returns the number of distinct series in the first `ticks` scrapes.
    pub(crate) fn distinct_series(&self, ticks: i64) -> usize {
        (self.generation(ticks - 1) - self.generation(0) + 1) * self.series
    }

    /// Scrapes all pods once, and returns a list of requests for each connection.
    ///
    /// # Errors
    /// Fails if a request cannot be compressed.
    pub(crate) fn scrape(
        &self,
        tick: i64,
        t_ms: i64,
        connections: usize,
    ) -> Result<Vec<Vec<EncodedRequest>>> {
        let pods = self.series.div_ceil(SERIES_PER_POD);
        let first_pod = self.generation(tick) * pods;
        let mut batch = Vec::with_capacity(connections);
        for connection in 0..connections {
            let (mut requests, mut body, mut samples) = (Vec::new(), Vec::new(), 0);
            for index in (connection..pods).step_by(connections) {
                let pod = SimulatedPod::new(first_pod + index);
                let series = (self.series - index * SERIES_PER_POD).min(SERIES_PER_POD);
                pod.scrape(series, tick, &mut |labels, value| append_series(&mut body, labels, t_ms, value));
                samples += series;
                if samples >= SAMPLES_PER_REQUEST {
                    requests.push(EncodedRequest {
                        body: prompb::snappy_compress(&body)?,
                        samples: samples as u64,
                    });
                    body.clear();
                    samples = 0;
                }
            }
            if samples > 0 {
                requests
                    .push(EncodedRequest { body: prompb::snappy_compress(&body)?, samples: samples as u64 });
            }
            batch.push(requests);
        }
        Ok(batch)
    }
}

/// Returns the name of the workload that pod `number` belongs to.
pub(crate) fn workload_name(number: usize) -> String {
    format!("service-{:03}", number % WORKLOADS)
}

/// Returns the namespace of pod `number`.
pub(crate) fn namespace_name(number: usize) -> String {
    format!("team-{:02}", number % WORKLOADS % NAMESPACES)
}

/// Returns the name of pod `number`. Pod numbers are unique across replacements.
pub(crate) fn pod_name(number: usize) -> String {
    // Multiplying by an odd number permutes the `u32` values, so the names are unique but not ordered.
    let suffix = (number as u32).wrapping_mul(0x9e37_79b1);
    format!("{}-{suffix:08x}", workload_name(number))
}

impl SimulatedPod {
    fn new(number: usize) -> Self {
        let address = format!("10.{}.{}.{}:8080", number >> 16 & 0xff, number >> 8 & 0xff, number & 0xff);
        let name = pod_name(number);
        let labels = vec![
            ("instance", address),
            ("job", workload_name(number)),
            ("namespace", namespace_name(number)),
            ("node", format!("node-{:03}", number % NODES)),
            ("pod", name.clone()),
        ];
        Self { name, labels, number }
    }

    /// Calls `visit` with the encoded remote write labels and the value of each of the first `series` series.
    fn scrape(&self, series: usize, tick: i64, visit: &mut dyn FnMut(&[u8], f64)) {
        let plain = SINGLE_SERIES_METRICS.iter().map(|name| (*name, None));
        let codes = STATUS_CODES.iter().map(|code| ("http_requests_total", Some(("code", *code))));
        let bounds =
            BUCKET_BOUNDS.iter().map(|le| ("http_request_duration_seconds_bucket", Some(("le", *le))));
        let sum_and_count = ["http_request_duration_seconds_sum", "http_request_duration_seconds_count"]
            .map(|name| (name, None));
        for (index, (name, extra_label)) in
            plain.chain(codes).chain(bounds).chain(sum_and_count).take(series).enumerate()
        {
            let mut labels: Vec<Label> = vec![Label::new("__name__", name)];
            labels.extend(self.labels.iter().map(|(name, value)| Label::new(name, value)));
            labels.extend(extra_label.map(|(name, value)| Label::new(name, value)));
            labels.sort_by(|a, b| a.name.cmp(&b.name));
            let encoded = TimeSeries { labels, ..TimeSeries::default() }.encode_to_vec();
            let increase = (self.name.len() + self.number % 97 + index * 13) as i64;
            visit(&encoded, if name == "up" { 1.0 } else { (increase * (tick + 1)) as f64 });
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn each_generation_has_new_series() {
        let pods = ChurningPods { series: 110, lifetime_scrapes: 3, first_replacement: 1 };
        let labels = |number: usize| {
            let mut label_sets = BTreeSet::new();
            SimulatedPod::new(number).scrape(SERIES_PER_POD, 0, &mut |labels, _| {
                label_sets.insert(labels.to_vec());
            });
            label_sets
        };
        assert_eq!(labels(7).len(), SERIES_PER_POD);
        assert!(labels(7).is_disjoint(&labels(7 + 110_usize.div_ceil(SERIES_PER_POD))));
        let generations: Vec<usize> = (0..8).map(|tick| pods.generation(tick)).collect();
        assert_eq!(generations, [0, 1, 1, 1, 2, 2, 2, 3]);
        assert_eq!(pods.distinct_series(8), 440);
    }

    #[test]
    fn scrape_has_one_sample_per_series() {
        let pods = ChurningPods { series: 110, lifetime_scrapes: 3, first_replacement: 1 };
        for connections in [1, 3] {
            let batch = pods.scrape(0, 0, connections).unwrap();
            assert_eq!(batch.iter().flatten().map(|request| request.samples).sum::<u64>(), 110);
        }
    }
}
