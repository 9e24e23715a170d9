//! Encodes the log load as Loki push requests. Lines are in time order, except for a few late lines.

use std::collections::BTreeMap;

use anyhow::Result;
use prost::Message;
use tricord_testkit::decoder_fixtures::loki::{PushEntry, PushRequest, PushStream, push_entry};
use tricord_testkit::prompb;

use super::client_seed;
use super::lines::{ActiveRequest, LogLine, SimulatedService};
use crate::random::SeededRng;

/// One in this many lines is late, by up to three hours.
const LATE_LINE_ONE_IN: usize = 100;
/// One in this many lines has the same timestamp as the previous line.
const SAME_TIMESTAMP_ONE_IN: usize = 20;
/// One in this many lines starts a burst, in which all lines belong to one stream.
const BURST_ONE_IN: usize = 5_000;
const LINES_PER_BURST: usize = 200;
const HOUR_NS: i64 = 3_600_000_000_000;

/// The size and time range of a log load.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LogLoadSpec {
    /// Total size of the log lines.
    pub(crate) bytes: usize,
    pub(crate) bytes_per_request: usize,
    pub(crate) streams: usize,
    pub(crate) start_ns: i64,
    pub(crate) end_ns: i64,
    pub(crate) seed: u64,
}

/// An encoded push request, with the number and total size of its lines.
#[derive(Debug)]
pub(crate) struct EncodedPush {
    pub(crate) body: Vec<u8>,
    pub(crate) lines: u64,
    pub(crate) bytes: u64,
}

fn to_entry(time_ns: i64, line: &LogLine) -> PushEntry {
    let mut metadata = vec![("level", line.level)];
    // Structured lines contain the trace ID. Plain-text lines get it as structured metadata.
    if !line.text.contains("trace_id") {
        metadata.push(("trace_id", line.trace_id.as_str()));
    }
    push_entry(time_ns, &line.text, &metadata)
}

/// One client's requests, and the ID of a trace from the middle of its time range.
#[derive(Debug, Default)]
pub(crate) struct ClientLoad {
    pub(crate) requests: Vec<EncodedPush>,
    pub(crate) trace_id: String,
}

/// Returns the labels of a stream. Each stream is one pod of a service.
fn stream_labels(service: &SimulatedService, stream: usize) -> String {
    let name = service.name;
    let pod = SeededRng::new(stream as u64).next_u64() & 0xff_ffff_ffff;
    format!(r#"{{cluster="eu", namespace="shop", service="{name}", pod="{name}-{pod:010x}"}}"#)
}

impl ClientLoad {
    /// Generates the load for one of `clients` clients. Streams are assigned round-robin.
    ///
    /// # Errors
    /// Fails if a request cannot be compressed.
    pub(crate) fn new(spec: LogLoadSpec, (client, clients): (usize, usize)) -> Result<Self> {
        let seed = client_seed(spec.seed, client);
        let mut services = SimulatedService::all(seed);
        let mut rng = SeededRng::new(77 + seed);

        let streams: Vec<usize> = (client..spec.streams.max(clients)).step_by(clients).collect();
        let mut active_requests = vec![ActiveRequest::default(); streams.len()];
        let target_bytes = spec.bytes / clients;
        let (mut load, mut builder, mut generated_bytes) = (Self::default(), PushBuilder::default(), 0);
        // `burst` holds the stream index and the remaining line count of the current burst.
        let (mut time_ns, mut burst) = (spec.start_ns + 1, (0, 0));
        while generated_bytes < target_bytes {
            if burst.1 == 0 && rng.one_in(BURST_ONE_IN) {
                burst = (rng.below(streams.len()), LINES_PER_BURST);
            }
            // Skew the distribution, so that some pods log more than others.
            let random_index = rng.below(streams.len()).min(rng.below(streams.len()));
            let index = if burst.1 > 0 { burst.0 } else { random_index };
            burst.1 = burst.1.saturating_sub(1);
            let offset_ns =
                (spec.end_ns - spec.start_ns) as f64 * (generated_bytes as f64 / target_bytes as f64);
            if !rng.one_in(SAME_TIMESTAMP_ONE_IN) {
                time_ns = (spec.start_ns + offset_ns as i64).max(time_ns) + 1 + rng.below(1_000) as i64;
            }
            let delay_ns =
                if rng.one_in(LATE_LINE_ONE_IN) { (rng.next_u64() % (3 * HOUR_NS) as u64) as i64 } else { 0 };
            let time_ns = if time_ns - delay_ns > spec.start_ns { time_ns - delay_ns } else { time_ns };
            let stream = streams[index];
            let service_count = services.len();
            let service = &mut services[stream % service_count];
            let line = service.next_line(&mut active_requests[index], time_ns);
            // The benchmark searches for the ID in the text, so it must not be only in structured metadata.
            let needs_trace_id = generated_bytes > target_bytes / 2 && load.trace_id.is_empty();
            if needs_trace_id && line.text.contains(line.trace_id.as_str()) {
                load.trace_id.clone_from(&line.trace_id);
            }
            generated_bytes += line.text.len();
            builder.bytes += line.text.len();
            let entries = &mut builder
                .streams
                .entry(stream)
                .or_insert_with(|| (stream_labels(service, stream), vec![]))
                .1;
            entries.push(to_entry(time_ns, &line));
            if builder.bytes >= spec.bytes_per_request {
                load.requests.push(std::mem::take(&mut builder).finish()?);
            }
        }
        load.requests.push(builder.finish()?);
        Ok(load)
    }
}

/// Accumulates the entries of one push request, grouped by stream.
#[derive(Default)]
struct PushBuilder {
    streams: BTreeMap<usize, (String, Vec<PushEntry>)>,
    bytes: usize,
}

impl PushBuilder {
    fn finish(self) -> Result<EncodedPush> {
        let streams =
            self.streams.into_values().map(|(labels, entries)| PushStream { labels, entries, hash: 0 });
        let request = PushRequest { streams: streams.collect() };
        let lines = request.streams.iter().map(|stream| stream.entries.len() as u64).sum();
        let body = prompb::snappy_compress(&request.encode_to_vec())?;
        Ok(EncodedPush { body, lines, bytes: self.bytes as u64 })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generates_requested_number_of_bytes() {
        let spec = LogLoadSpec {
            bytes: 6_000_000,
            bytes_per_request: 1_000_000,
            streams: 50,
            start_ns: HOUR_NS,
            end_ns: 7 * HOUR_NS,
            seed: 0,
        };
        let loads: Vec<ClientLoad> =
            (0..3).map(|client| ClientLoad::new(spec, (client, 3)).unwrap()).collect();
        let requests = loads.iter().flat_map(|load| &load.requests);
        let bytes: u64 = requests.clone().map(|request| request.bytes).sum();
        assert!((6_000_000..6_050_000).contains(&bytes), "{bytes}");
        assert!(requests.map(|request| request.lines).sum::<u64>() > 15_000);
        assert_eq!(loads[0].trace_id.len(), 32);
    }
}
