//! Benchmarks decoding of 5,000 log records as OTLP, Loki JSON push and Elasticsearch bulk requests. Neither
//! decompression nor encoding for the data nodes is timed.
//!
//! Run it with `cargo bench --profile release -p tricord-bench --bench decode_logs`. Add `-- --quick` for a
//! minimal number of iterations.

#![expect(missing_docs, reason = "criterion_group makes a public function without documentation")]
#![expect(clippy::expect_used, reason = "a body of this file that does not decode is a mistake in it")]

use std::hint::black_box;

use criterion::{Criterion, Throughput, criterion_group, criterion_main};
use serde_json::json;
use tricord_ingester::decode::Allowance;
use tricord_ingester::decode::logs::{Recorder, Records, bulk, otlp, push};
use tricord_ingester::decode::otlp::{Signal, to_protobuf};
use tricord_model::LogRow;

const RECORDS: usize = 5_000;
const NOW_NS: i64 = 1_700_000_000_000_000_000;

/// Counts records and their bytes.
#[derive(Default)]
struct Count(usize, usize);

impl Records for Count {
    fn record(&mut self, stream: &[(&str, &str)], row: &LogRow<'_>) -> bool {
        self.0 += usize::from(!stream.is_empty());
        self.1 += row.line.len() + row.metadata.len();
        true
    }
}

fn line(at: usize) -> String {
    let (status, path) = (200 + at % 5 * 100, at % 97);
    format!(
        "ts={at} level=info method=GET path=/api/orders/{path} status={status} duration={at}us msg=\"served\""
    )
}

fn time(at: usize) -> String {
    (NOW_NS + at as i64 * 1_000_000).to_string()
}

fn otlp_body() -> Vec<u8> {
    let text = |text: &str| json!({ "stringValue": text });
    let record = |at: usize| {
        let attributes = json!([{"key": "http.method", "value": text("GET")}, {"key": "user.id", "value": {"intValue": at}}]);
        json!({"timeUnixNano": time(at), "severityNumber": 9, "body": text(&line(at)), "attributes": attributes,
            "traceId": format!("{at:032x}"), "spanId": format!("{at:016x}")})
    };
    let records: Vec<_> = (1..=RECORDS).map(record).collect();
    let names = ["service.name", "service.version", "k8s.pod.name", "host.name", "process.pid"];
    let attributes: Vec<_> =
        names.iter().map(|name| json!({"key": name, "value": text("some-value")})).collect();
    let request = json!({"resourceLogs": [{"resource": {"attributes": attributes}, "scopeLogs": [{"logRecords": records}]}]});
    to_protobuf(Signal::Logs, request.to_string().as_bytes()).expect("a sound request")
}

fn push_body() -> String {
    let values: Vec<_> = (0..RECORDS).map(|at| json!([time(at), line(at)])).collect();
    json!({"streams": [{"stream": {"app": "shop", "env": "production"}, "values": values}]}).to_string()
}

fn bulk_body() -> String {
    let document =
        |at| json!({"@timestamp": time(at), "message": line(at), "host": {"name": "web"}, "app": "shop"});
    (0..RECORDS).map(|at| format!("{{\"create\":{{}}}}\n{}\n", document(at))).collect()
}

fn decode(c: &mut Criterion) {
    let (otlp_body, push_body, bulk_body) = (otlp_body(), push_body(), bulk_body());
    let names = bulk::Names::default();
    let mut group = c.benchmark_group("decode logs");
    let mut measure = |name: &str, size: usize, decode: &dyn Fn(&mut Recorder<'_>)| {
        let run = || {
            let (mut count, mut allowance) = (Count::default(), Allowance::new(64 << 20));
            decode(&mut Recorder::new(&mut count, &mut allowance, NOW_NS));
            count.0
        };
        assert_eq!(run(), RECORDS, "{name}");
        group.throughput(Throughput::Bytes(size as u64));
        group.bench_function(name, |b| b.iter(run));
    };
    measure("OTLP", otlp_body.len(), &|out| otlp::decode(black_box(&otlp_body), out).expect("a sound body"));
    measure("push as JSON", push_body.len(), &|out| {
        push::decode_json(black_box(&push_body), out).expect("a sound body");
    });
    measure("bulk", bulk_body.len(), &|out| {
        bulk::decode(black_box(&bulk_body), &names, out, &mut bulk::Items::default()).expect("a sound body");
    });
}

criterion_group!(benches, decode);
criterion_main!(benches);
