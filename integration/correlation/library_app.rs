//! A small traced application whose spans look like those of OpenTelemetry's instrumentation libraries.
//!
//! `web` calls `loans`, which queries a database, calls an external API and sends a message to `mailer`.

use anyhow::Result;
use serde_json::{Value, json};
use tricord_testkit::{START_TIMEOUT, TestClient, eventually};

use crate::faults::oracle::now_ms;

pub(super) const SERVER: u8 = 2;
pub(super) const CLIENT: u8 = 3;
const PRODUCER: u8 = 4;
const CONSUMER: u8 = 5;
/// The length of the history before the fault, and of the fault.
pub(super) const BASELINE_S: i64 = 600;
pub(super) const WINDOW_S: i64 = 300;

/// What goes wrong from the start of the window on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LibraryFault {
    None,
    /// The external API rejects every second call.
    RateLimit,
    /// A statement takes two seconds.
    LockedTable,
    /// The new version throws an exception in every second request.
    Exception,
    /// The new version runs its statement 20 times.
    RepeatedQueries,
    /// `mailer` stops.
    StuckConsumer,
}

/// The application, with one request per second.
pub(super) struct LibraryApp {
    pub(super) fault: LibraryFault,
    /// The start of the window, in Unix seconds. Version 2 of `loans` is deployed at the same time.
    pub(super) start_s: i64,
}

pub(super) fn attributes(pairs: &[(&str, Value)]) -> Vec<Value> {
    let encode = |value: &Value| match value {
        Value::Number(number) => json!({ "intValue": number.to_string() }),
        text => json!({ "stringValue": text }),
    };
    pairs.iter().map(|(key, value)| json!({ "key": key, "value": encode(value) })).collect()
}

/// The spans of one request.
pub(super) struct TraceBuilder {
    start_s: i64,
    version: &'static str,
    trace_id: i64,
    pub(super) resources: Vec<Value>,
}

impl TraceBuilder {
    /// Starts one of the traces of a second. `version` is that of `loans`.
    pub(super) fn new(start_s: i64, index: i64, version: &'static str) -> Self {
        Self { start_s, version, trace_id: start_s + (index << 32), resources: Vec::new() }
    }

    /// Adds a span with an ID and a parent, and a start and a duration in milliseconds.
    pub(super) fn add(
        &mut self,
        service: &str,
        [id, parent]: [u64; 2],
        [offset_ms, duration_ms]: [i64; 2],
        mut span: Value,
    ) {
        let start_ms = self.start_s * 1_000 + 1 + offset_ms;
        span["traceId"] = json!(format!("{:032x}", self.trace_id));
        span["spanId"] = json!(format!("{id:016x}"));
        span["parentSpanId"] = json!(if parent == 0 { String::new() } else { format!("{parent:016x}") });
        span["startTimeUnixNano"] = json!(format!("{start_ms}000000"));
        span["endTimeUnixNano"] = json!(format!("{}000000", start_ms + duration_ms));

        let version = if service == "loans" { self.version } else { "1" };
        let resource = attributes(&[
            ("service.name", json!(service)),
            ("service.version", json!(version)),
            ("service.instance.id", json!(format!("{service}-{version}"))),
            ("k8s.pod.name", json!(format!("{service}-7c9f8d6b5d-x2lqz"))),
            ("k8s.node.name", json!("node-1")),
        ]);
        self.resources
            .push(json!({ "resource": { "attributes": resource }, "scopeSpans": [{ "spans": [span] }] }));
    }
}

pub(super) fn span(name: &str, kind: u8, is_failed: bool, pairs: &[(&str, Value)]) -> Value {
    json!({ "name": name, "kind": kind, "status": { "code": if is_failed { 2 } else { 0 } }, "attributes": attributes(pairs) })
}

impl LibraryApp {
    pub(super) fn new(fault: LibraryFault) -> Self {
        Self { fault, start_s: now_ms() / 60_000 * 60 - 2 * WINDOW_S }
    }

    fn request(&self, time_s: i64) -> Vec<Value> {
        let fault = if time_s >= self.start_s { self.fault } else { LibraryFault::None };
        let is_limited = fault == LibraryFault::RateLimit && time_s % 2 == 0;
        let is_thrown = fault == LibraryFault::Exception && time_s % 2 == 0;
        let is_failed = is_limited || is_thrown;
        let version = if time_s >= self.start_s { "2" } else { "1" };
        let mut trace = TraceBuilder::new(time_s, 0, version);

        // This library uses the older attribute names, and does not remove literals.
        let statement = format!("SELECT title FROM books WHERE id = {time_s}");
        let database = [
            ("db.system", json!("postgresql")),
            ("db.statement", json!(statement)),
            ("net.peer.name", json!("db")),
        ];
        let query_ms = if fault == LibraryFault::LockedTable { 2_000 } else { 5 + time_s % 3 };
        let queries = if fault == LibraryFault::RepeatedQueries { 20 } else { 1 };
        for index in 0..queries {
            trace.add(
                "loans",
                [10 + index as u64, 3],
                [3 + index * query_ms, query_ms],
                span("SELECT", CLIENT, false, &database),
            );
        }

        let called_ms = 3 + queries * query_ms;
        let status = json!(if is_limited { 429 } else { 200 });
        let api = [
            ("url.full", json!(format!("https://isbn.example/books/{time_s}"))),
            ("http.response.status_code", status),
        ];
        trace.add("loans", [4, 3], [called_ms, 20], span("GET", CLIENT, is_limited, &api));

        let queue =
            [("messaging.system", json!("rabbitmq")), ("messaging.destination.name", json!("reminders"))];
        if !is_failed {
            trace.add("loans", [5, 3], [called_ms + 20, 1], span("send reminders", PRODUCER, false, &queue));
        }
        if !is_failed && fault != LibraryFault::StuckConsumer {
            trace.add(
                "mailer",
                [6, 5],
                [called_ms + 25, 10],
                span("process reminders", CONSUMER, false, &queue),
            );
        }

        let mut served = span("POST", SERVER, is_failed, &[("http.route", json!("/loans"))]);
        if is_thrown {
            let exception = attributes(&[
                ("exception.type", json!("KeyError")),
                ("exception.message", json!("'due_date'")),
                (
                    "exception.stacktrace",
                    json!("Traceback (most recent call last):\n  File \"/app/loans.py\", line 42, in lend"),
                ),
            ]);
            served["events"] = json!([{ "name": "exception", "attributes": exception }]);
        }
        trace.add("loans", [3, 2], [2, called_ms + 22], served);
        trace.add(
            "web",
            [2, 1],
            [1, called_ms + 24],
            span("POST", CLIENT, is_failed, &[("server.address", json!("10.0.0.7"))]),
        );
        trace.add("web", [1, 0], [0, called_ms + 26], span("POST /borrow", SERVER, is_failed, &[]));
        trace.resources
    }

    /// Writes the baseline and the window.
    pub(super) async fn write(&self, client: &TestClient) -> Result<()> {
        self.write_spans(client, |time_s| self.request(time_s)).await
    }

    /// Writes the resource spans that `spans` returns for each second of the baseline and the window.
    pub(super) async fn write_spans(
        &self,
        client: &TestClient,
        spans: impl Fn(i64) -> Vec<Value>,
    ) -> Result<()> {
        let times = self.start_s - BASELINE_S..self.start_s + WINDOW_S;
        let resources: Vec<Value> = times.flat_map(spans).collect();
        // A new cluster rejects writes until its shards have primaries.
        eventually(START_TIMEOUT, || client.export_traces(&resources)).await
    }

    /// Returns the data of a route for the window.
    pub(super) async fn get(&self, client: &TestClient, path: &str, extra: &[(&str, &str)]) -> Result<Value> {
        let time = (self.start_s + WINDOW_S).to_string();
        client.api(path, &[&[("time", time.as_str()), ("window", "5m")], extra].concat()).await
    }

    /// Writes a sample every 30 seconds. `series` receives the seconds since the start of the baseline and of the
    /// window, the latter at least 0, and returns lines without a timestamp.
    pub(super) async fn write_metrics(
        &self,
        client: &TestClient,
        series: impl Fn(i64, i64) -> Vec<String>,
    ) -> Result<()> {
        let mut text = String::new();
        for offset_s in (-BASELINE_S..=WINDOW_S).step_by(30) {
            for line in series(offset_s + BASELINE_S, offset_s.max(0)) {
                text.push_str(&format!("{line} {}000\n", self.start_s + offset_s));
            }
        }
        eventually(START_TIMEOUT, || client.import(&text)).await
    }
}
