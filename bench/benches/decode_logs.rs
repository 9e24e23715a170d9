//! Benchmarks decoding of 5,000 log records as OTLP, Loki JSON push and Elasticsearch bulk requests. Neither
//! decompression nor encoding for the data nodes is timed.
//!
//! Run it with `cargo bench --profile release -p tricord-bench --bench decode_logs`. Add `-- --quick` for a
//! minimal number of iterations.

#![expect(missing_docs, reason = "criterion_group generates an undocumented public function")]
#![expect(clippy::expect_used, reason = "a request that does not decode is a bug in the benchmark")]

use std::hint::black_box;

use criterion::{Criterion, Throughput, criterion_group, criterion_main};
use serde_json::json;
use tricord_ingester::decode::DecodeBudget;
use tricord_ingester::decode::logs::{RecordCollector, RecordSink, bulk, otlp, push};
use tricord_ingester::decode::otlp::{OtlpSignal, to_protobuf};
use tricord_model::LogRow;

const RECORD_COUNT: usize = 5_000;
const NOW_NS: i64 = 1_700_000_000_000_000_000;

/// Counts records and their bytes.
#[derive(Default)]
struct RecordCounter(usize, usize);

impl RecordSink for RecordCounter {
    fn push_record(&mut self, stream: &[(&str, &str)], row: &LogRow<'_>) -> bool {
        self.0 += usize::from(!stream.is_empty());
        self.1 += row.line.len() + row.metadata.len();
        true
    }
}

fn line(index: usize) -> String {
    let (status, path) = (200 + index % 5 * 100, index % 97);
    format!(
        "ts={index} level=info method=GET path=/api/orders/{path} status={status} duration={index}us msg=\"served\""
    )
}

fn timestamp(index: usize) -> String {
    (NOW_NS + index as i64 * 1_000_000).to_string()
}

fn otlp_body() -> Vec<u8> {
    let text = |text: &str| json!({ "stringValue": text });
    let record = |index: usize| {
        let attributes = json!([{"key": "http.method", "value": text("GET")}, {"key": "user.id", "value": {"intValue": index}}]);
        json!({"timeUnixNano": timestamp(index), "severityNumber": 9, "body": text(&line(index)), "attributes": attributes,
            "traceId": format!("{index:032x}"), "spanId": format!("{index:016x}")})
    };
    let records: Vec<_> = (1..=RECORD_COUNT).map(record).collect();
    let names = ["service.name", "service.version", "k8s.pod.name", "host.name", "process.pid"];
    let attributes: Vec<_> =
        names.iter().map(|name| json!({"key": name, "value": text("some-value")})).collect();
    let request = json!({"resourceLogs": [{"resource": {"attributes": attributes}, "scopeLogs": [{"logRecords": records}]}]});
    to_protobuf(OtlpSignal::Logs, request.to_string().as_bytes())
        .expect("cannot convert the request to protobuf")
}

fn push_body() -> String {
    let values: Vec<_> = (0..RECORD_COUNT).map(|index| json!([timestamp(index), line(index)])).collect();
    json!({"streams": [{"stream": {"app": "shop", "env": "production"}, "values": values}]}).to_string()
}

fn bulk_body() -> String {
    let document = |index| json!({"@timestamp": timestamp(index), "message": line(index), "host": {"name": "web"}, "app": "shop"});
    (0..RECORD_COUNT).map(|index| format!("{{\"create\":{{}}}}\n{}\n", document(index))).collect()
}

fn bench_decode(c: &mut Criterion) {
    let (otlp_body, push_body, bulk_body) = (otlp_body(), push_body(), bulk_body());
    let field_mapping = bulk::FieldMapping::default();
    let mut group = c.benchmark_group("decode logs");
    let mut measure = |name: &str, size: usize, decode: &dyn Fn(&mut RecordCollector<'_>)| {
        let run = || {
            let (mut counter, mut budget) = (RecordCounter::default(), DecodeBudget::new(64 << 20));
            decode(&mut RecordCollector::new(&mut counter, &mut budget, NOW_NS));
            counter.0
        };
        assert_eq!(run(), RECORD_COUNT, "{name}");
        group.throughput(Throughput::Bytes(size as u64));
        group.bench_function(name, |b| b.iter(run));
    };
    measure("OTLP", otlp_body.len(), &|out| {
        otlp::decode(black_box(&otlp_body), out).expect("cannot decode the request")
    });
    measure("push as JSON", push_body.len(), &|out| {
        push::decode_json(black_box(&push_body), out).expect("cannot decode the request");
    });
    measure("bulk", bulk_body.len(), &|out| {
        bulk::decode(black_box(&bulk_body), &field_mapping, out, &mut bulk::ItemResults::default())
            .expect("cannot decode the request");
    });
}

criterion_group!(benches, bench_decode);
criterion_main!(benches);
