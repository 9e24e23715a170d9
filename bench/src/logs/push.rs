//! Encodes the log load as Loki push requests of about 1 MB each. Lines are in time order, except for a small
//! share of late lines.

use std::collections::BTreeMap;

use anyhow::Result;
use prost::Message;
use tricord_testkit::prompb;

use super::lines::{Line, Served, Service};
use crate::random::Random;

/// Bytes of log lines per request, which is typical of log agents.
const BYTES_PER_REQUEST: usize = 1_000_000;
/// One in this many lines is late, by up to three hours.
const LATE: usize = 100;
/// One in this many lines has the same timestamp as the previous line.
const SAME_TIME: usize = 20;
/// One in this many lines starts a burst, in which all lines belong to one stream.
const BURSTS: usize = 5_000;
const BURST: usize = 200;
const HOUR_NS: i64 = 3_600_000_000_000;

/// The size and time range of a log load.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Load {
    /// Total size of the log lines.
    pub(crate) bytes: usize,
    pub(crate) streams: usize,
    pub(crate) start_ns: i64,
    pub(crate) end_ns: i64,
}

/// An encoded push request, with the number and total size of its lines.
#[derive(Debug)]
pub(crate) struct Request {
    pub(crate) body: Vec<u8>,
    pub(crate) lines: u64,
    pub(crate) bytes: u64,
}

/// Loki's `PushRequest`, with only the fields that clients set.
#[derive(Clone, PartialEq, Message)]
struct PushRequest {
    #[prost(message, repeated, tag = "1")]
    streams: Vec<Stream>,
}

#[derive(Clone, PartialEq, Message)]
struct Stream {
    #[prost(string, tag = "1")]
    labels: String,
    #[prost(message, repeated, tag = "2")]
    entries: Vec<Entry>,
}

#[derive(Clone, PartialEq, Message)]
struct Entry {
    #[prost(message, optional, tag = "1")]
    timestamp: Option<Timestamp>,
    #[prost(string, tag = "2")]
    line: String,
    #[prost(message, repeated, tag = "3")]
    metadata: Vec<Pair>,
}

#[derive(Clone, PartialEq, Message)]
struct Timestamp {
    #[prost(int64, tag = "1")]
    seconds: i64,
    #[prost(int32, tag = "2")]
    nanos: i32,
}

#[derive(Clone, PartialEq, Message)]
struct Pair {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    value: String,
}

impl Entry {
    fn new(time_ns: i64, line: Line) -> Self {
        let pair = |name: &str, value: &str| Pair { name: name.to_owned(), value: value.to_owned() };
        let (seconds, nanos) = (time_ns / 1_000_000_000, (time_ns % 1_000_000_000) as i32);
        // Structured lines contain the trace ID. Plain-text lines get it as structured metadata.
        let trace = (!line.text.contains("trace_id")).then(|| pair("trace_id", &line.trace));
        let metadata = [pair("level", line.level)].into_iter().chain(trace).collect();
        Self { timestamp: Some(Timestamp { seconds, nanos }), line: line.text, metadata }
    }
}

/// One client's requests, and the ID of a trace from the middle of its time range.
#[derive(Debug, Default)]
pub(crate) struct Part {
    pub(crate) requests: Vec<Request>,
    pub(crate) trace: String,
}

/// Returns the labels of a stream. Each stream is one pod of a service.
fn labels(service: &Service, stream: usize) -> String {
    let name = service.name;
    let pod = Random::new(stream as u64).next() & 0xff_ffff_ffff;
    format!(r#"{{cluster="eu", namespace="shop", service="{name}", pod="{name}-{pod:010x}"}}"#)
}

impl Part {
    /// Generates the load for one of `clients` clients. Streams are assigned round-robin.
    ///
    /// # Errors
    /// Fails if a request cannot be compressed.
    pub(crate) fn new(load: Load, (number, of): (usize, usize)) -> Result<Self> {
        let (mut services, mut random) = (Service::all(number), Random::new(77 + number as u64));
        let streams: Vec<usize> = (number..load.streams.max(of)).step_by(of).collect();
        let mut served = vec![Served::default(); streams.len()];
        let target = load.bytes / of;
        let (mut part, mut batch, mut sent) = (Self::default(), Batch::default(), 0);
        let (mut time_ns, mut burst) = (load.start_ns + 1, (0, 0));
        while sent < target {
            if burst.1 == 0 && random.one_in(BURSTS) {
                burst = (random.below(streams.len()), BURST);
            }
            // Skew the distribution, so that some pods log more than others.
            let any = random.below(streams.len()).min(random.below(streams.len()));
            let at = if burst.1 > 0 { burst.0 } else { any };
            burst.1 = burst.1.saturating_sub(1);
            let due = (load.end_ns - load.start_ns) as f64 * (sent as f64 / target as f64);
            if !random.one_in(SAME_TIME) {
                time_ns = (load.start_ns + due as i64).max(time_ns) + 1 + random.below(1_000) as i64;
            }
            let late = if random.one_in(LATE) { (random.next() % (3 * HOUR_NS) as u64) as i64 } else { 0 };
            let time_ns = if time_ns - late > load.start_ns { time_ns - late } else { time_ns };
            let stream = streams[at];
            let kinds = services.len();
            let service = &mut services[stream % kinds];
            let line = service.line(&mut served[at], time_ns);
            if sent > target / 2 && part.trace.is_empty() {
                part.trace.clone_from(&line.trace);
            }
            sent += line.text.len();
            batch.bytes += line.text.len();
            let entries =
                &mut batch.streams.entry(stream).or_insert_with(|| (labels(service, stream), vec![])).1;
            entries.push(Entry::new(time_ns, line));
            if batch.bytes >= BYTES_PER_REQUEST {
                part.requests.push(std::mem::take(&mut batch).request()?);
            }
        }
        part.requests.push(batch.request()?);
        Ok(part)
    }
}

/// Accumulates the entries of one push request, grouped by stream.
#[derive(Default)]
struct Batch {
    streams: BTreeMap<usize, (String, Vec<Entry>)>,
    bytes: usize,
}

impl Batch {
    fn request(self) -> Result<Request> {
        let streams = self.streams.into_values().map(|(labels, entries)| Stream { labels, entries });
        let request = PushRequest { streams: streams.collect() };
        let lines = request.streams.iter().map(|stream| stream.entries.len() as u64).sum();
        let body = prompb::compressed(&request.encode_to_vec())?;
        Ok(Request { body, lines, bytes: self.bytes as u64 })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_have_the_text_that_was_asked_for() {
        let load = Load { bytes: 6_000_000, streams: 50, start_ns: HOUR_NS, end_ns: 7 * HOUR_NS };
        let parts: Vec<Part> = (0..3).map(|number| Part::new(load, (number, 3)).unwrap()).collect();
        let requests = parts.iter().flat_map(|part| &part.requests);
        let bytes: u64 = requests.clone().map(|request| request.bytes).sum();
        assert!((6_000_000..6_050_000).contains(&bytes), "{bytes}");
        assert!(requests.map(|request| request.lines).sum::<u64>() > 15_000);
        assert_eq!(parts[0].trace.len(), 32);
    }
}
