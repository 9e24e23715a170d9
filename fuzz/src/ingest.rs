//! Targets for the ingest protocols of metrics, traces and logs.

use bytes::Bytes;
use tricord_ingester::decode::logs::{
    RecordCollector, RecordSink, bulk, journald, json_documents, otlp as otlp_logs, push, syslog,
};
use tricord_ingester::decode::otlp::{OtlpSignal, decode_traces, repair_protobuf_utf8, to_protobuf};
use tricord_ingester::decode::{
    DecodeBudget, DecodedRequest, json_lines, remote_write, remote_write_v2, text, zipkin,
};
use tricord_ingester::translate::{TranslationConfig, translate};
use tricord_ingester::{Error, split_messages};
use tricord_model::{
    Batch, FloatHistogram, Labels, LogRow, LogsChunk, LogsWriter, Sample, SampleValue, SeriesPoints,
};
use tricord_testkit::{RemoteSeries, prompb, remote_write_v2_body};

use crate::target::{FuzzTarget, fixture_seeds, text_seeds, with_text};

pub(crate) const TARGETS: &[FuzzTarget] = &[
    FuzzTarget::new("otlp-metrics", || protobuf_seeds(OtlpSignal::Metrics), fuzz_otlp_metrics),
    FuzzTarget::new(
        "otlp-metrics-json",
        || json_seeds(OtlpSignal::Metrics),
        |input| fuzz_otlp_json(OtlpSignal::Metrics, input),
    ),
    FuzzTarget::new("otlp-traces", || protobuf_seeds(OtlpSignal::Traces), fuzz_otlp_traces),
    FuzzTarget::new(
        "otlp-traces-json",
        || json_seeds(OtlpSignal::Traces),
        |input| fuzz_otlp_json(OtlpSignal::Traces, input),
    ),
    FuzzTarget::new("otlp-logs", || protobuf_seeds(OtlpSignal::Logs), fuzz_otlp_logs),
    FuzzTarget::new(
        "otlp-logs-json",
        || json_seeds(OtlpSignal::Logs),
        |input| fuzz_otlp_json(OtlpSignal::Logs, input),
    ),
    FuzzTarget::new("remote-write", remote_write_seeds, |input| {
        check_series(|budget, sink| remote_write::decode(input, budget, sink));
    }),
    FuzzTarget::new("remote-write-2", remote_write_v2_seeds, |input| {
        check_series(|budget, sink| remote_write_v2::decode(input, budget, sink));
    }),
    FuzzTarget::new("prometheus-text", || text_seeds(&[EXPOSITION, OPENMETRICS]), fuzz_exposition),
    FuzzTarget::new(
        "json-lines",
        || text_seeds(&[JSON_LINES]),
        |input| {
            check_batch(json_lines::decode(input, 1, &[], &mut decode_budget()));
        },
    ),
    FuzzTarget::new(
        "loki-push",
        || vec![push_request()],
        |input| {
            check_records(|out| push::decode_protobuf(input, out).map(drop));
        },
    ),
    FuzzTarget::new(
        "loki-push-json",
        || text_seeds(&[PUSH]),
        |input| {
            with_text(input, |text| check_records(|out| push::decode_json(text, out).map(drop)));
        },
    ),
    FuzzTarget::new(
        "elasticsearch-bulk",
        || text_seeds(&[BULK]),
        |input| {
            let (field_mapping, mut items) = (bulk::FieldMapping::default(), bulk::ItemResults::default());
            with_text(input, |text| check_records(|out| bulk::decode(text, &field_mapping, out, &mut items)));
            with_text(input, |text| {
                check_records(|out| json_documents::decode_lines(text, &field_mapping, out))
            });
            let response = items.to_response_body(None);
            assert!(serde_json::from_str::<serde_json::Value>(&response).is_ok(), "{response}");
        },
    ),
    FuzzTarget::new("journald", || vec![journald_upload()], fuzz_journald),
    FuzzTarget::new("syslog", || text_seeds(&SYSLOG), fuzz_syslog),
    FuzzTarget::new(
        "zipkin",
        || vec![zipkin_spans()],
        |input| {
            check_batch(zipkin::decode_protobuf(input, NOW_NS.unsigned_abs(), &mut decode_budget()));
        },
    ),
    FuzzTarget::new(
        "zipkin-json",
        || text_seeds(&[ZIPKIN]),
        |input| {
            with_text(input, |text| {
                check_batch(zipkin::decode_json(text, NOW_NS.unsigned_abs(), &mut decode_budget()))
            });
        },
    ),
];

const NOW_NS: i64 = 1_700_000_000_000_000_000;

const METRICS: &str = r#"{"resourceMetrics":[{"resource":{"attributes":[{"key":"service.name","value":{"stringValue":
"shop"}},{"key":"host.name","value":{"stringValue":"a"}}]},"schemaUrl":"x","scopeMetrics":[{"scope":{"name":"lib","version":"1"},
"metrics":[{"name":"load","unit":"1","gauge":{"dataPoints":[{"timeUnixNano":"1700000000000000000","asDouble":0.5,"attributes":
[{"key":"cpu","value":{"intValue":"3"}}]}]}},{"name":"requests","description":"all","sum":{"aggregationTemporality":1,"isMonotonic":
true,"dataPoints":[{"startTimeUnixNano":"1699999990000000000","timeUnixNano":"1700000000000000000","asInt":"7","exemplars":
[{"timeUnixNano":"1700000000000000000","asDouble":1,"traceId":"0102030405060708090a0b0c0d0e0f10","spanId":"0102030405060708"}]}]}},
{"name":"took","unit":"s","histogram":{"aggregationTemporality":2,"dataPoints":[{"timeUnixNano":"1700000000000000000","count":"6",
"sum":3.5,"min":0.1,"max":2,"bucketCounts":["1","2","3"],"explicitBounds":[0.5,1]}]}},{"name":"size","exponentialHistogram":
{"aggregationTemporality":2,"dataPoints":[{"timeUnixNano":"1700000000000000000","count":"9","sum":40,"scale":2,"zeroCount":"1",
"positive":{"offset":-3,"bucketCounts":["1","0","4"]},"negative":{"offset":1,"bucketCounts":["3"]}}]}},{"name":"old","summary":
{"dataPoints":[{"timeUnixNano":"1700000000000000000","count":"2","sum":3,"quantileValues":[{"quantile":0.5,"value":1}]}]}}]}]}]}"#;

const TRACES: &str = r#"{"resourceSpans":[{"resource":{"attributes":[{"key":"service.name","value":{"stringValue":"shop"}}]},
"scopeSpans":[{"scope":{"name":"lib"},"spans":[{"traceId":"0102030405060708090a0b0c0d0e0f10","spanId":"0102030405060708",
"parentSpanId":"1112131415161718","name":"pay","kind":2,"startTimeUnixNano":"1700000000000000000","endTimeUnixNano":
"1700000000500000000","traceState":"ot=th:8","flags":257,"attributes":[{"key":"http.status_code","value":{"intValue":"500"}},
{"key":"tags","value":{"arrayValue":{"values":[{"boolValue":true},{"doubleValue":1.5},{"kvlistValue":{"values":[{"key":"a","value":
{"bytesValue":"AAEC"}}]}}]}}}],"events":[{"timeUnixNano":"1700000000100000000","name":"exception","attributes":[{"key":"m","value":
{"stringValue":"no"}}]}],"links":[{"traceId":"0102030405060708090a0b0c0d0e0f11","spanId":"0102030405060709"}],"status":{"code":2,
"message":"failed"}}]}]}]}"#;

const LOGS: &str = r#"{"resourceLogs":[{"resource":{"attributes":[{"key":"service.name","value":{"stringValue":"shop"}},{"key":
"k8s.pod.name","value":{"stringValue":"shop-0"}}]},"scopeLogs":[{"logRecords":[{"timeUnixNano":"1700000000000000000",
"severityNumber":17,"severityText":"ERROR","body":{"stringValue":"paid level=info \u00e9"},"attributes":[{"key":"user.id","value":
{"intValue":"7"}}],"traceId":"0102030405060708090a0b0c0d0e0f10","spanId":"0102030405060708"},{"observedTimeUnixNano":
"1700000000000000001","body":{"kvlistValue":{"values":[{"key":"a","value":{"arrayValue":{"values":[{"doubleValue":1e3}]}}}]}}}]}]}]}"#;

pub(crate) const EXPOSITION: &str = "# HELP http_requests_total All requests.\n# TYPE http_requests_total counter\n\
    http_requests_total{code=\"200\",path=\"/a\\\"b\\n\"} 1027 1700000000000\nhttp_requests_total{code=\"500\"} 3\n\
    # TYPE took histogram\ntook_bucket{le=\"0.5\"} 1\ntook_bucket{le=\"+Inf\"} 2\ntook_sum 1.5e0\ntook_count 2\n\
    {\"my.metric\",host=\"a\"} -Inf\nnothing NaN\n";

pub(crate) const OPENMETRICS: &str = "# TYPE foo_seconds summary\n# UNIT foo_seconds seconds\nfoo_seconds{quantile=\"0.9\"} 0.2 1700000000.5\n\
    foo_seconds_count 17\nfoo_seconds_created 1600000000\n# TYPE a counter\na_total 5 # {trace_id=\"0102\"} 0.5 1700000000.1\n# EOF\n";

const JSON_LINES: &str = r#"{"metric":{"__name__":"up","a":"\u00e9"},"values":[1.5,null,"-Infinity",+Inf],"timestamps":[4,3,2,1]}"#;

const PUSH: &str = r#"{"streams":[{"stream":{"app":"shop","env":"pro\u0064"},"values":[["1700000000000000000","level=warn a"],
["1700000000000000001","b \ud83d\ude00",{"user":"7"}]]},{"stream":{},"values":[["1700000000","{\"level\":\"error\"}"]]}]}"#;

const BULK: &str = r#"{"create":{"_index":"logs","_id":"1"}}
{"@timestamp":"2023-11-14T22:13:20.123Z","message":"paid","host":{"name":"web","ip":["::1","10.0.0.1"]},"n":1.5,"ok":true,"z":null}
{"index":{}}
{"@timestamp":1700000000123,"log":"x\ty\u0000","kubernetes":{"labels":{"app":"shop"},"pod_name":"shop-0"}}
{"delete":{"_id":"1"}}
"#;

const ZIPKIN: &str = r#"[{"traceId":"5982fe77008310cc80f1da5e10147517","parentId":"90394f6bcffb5d13","id":"67fae42571535f60","kind":
"SERVER","name":"pay","timestamp":1700000000000000,"duration":26000,"localEndpoint":{"serviceName":"shop","ipv4":"10.0.0.1","port":80},
"remoteEndpoint":{"ipv6":"2001:db8::1"},"annotations":[{"timestamp":1700000000000100,"value":"sent"}],"tags":{"error":"true","n":"7"},
"shared":true}]"#;

const SYSLOG: [&str; 4] = [
    "<165>1 2023-11-14T22:13:20.003+01:00 host app 8710 ID47 [a@1 k=\"v\" q=\"\\\"\\]\"][b x=\"\"] \u{feff}text\n",
    "<13>Nov 14 22:13:20 host cron[77]: session opened\n<14>Nov  4 02:13:20 tag: x\n",
    "32 <14>1 - - - - - - counted, once\n9 <14>again",
    "no priority\n\r\n<999>high <",
];

fn otlp_example(signal: OtlpSignal) -> &'static str {
    match signal {
        OtlpSignal::Metrics => METRICS,
        OtlpSignal::Traces => TRACES,
        OtlpSignal::Logs => LOGS,
    }
}

fn json_seeds(signal: OtlpSignal) -> Vec<Vec<u8>> {
    let file = match signal {
        OtlpSignal::Metrics => "otlp-examples/metrics.json",
        OtlpSignal::Traces => "otlp-examples/trace.json",
        OtlpSignal::Logs => "otlp-examples/logs.json",
    };
    [text_seeds(&[otlp_example(signal)]), fixture_seeds(&[file])].concat()
}

fn protobuf_seeds(signal: OtlpSignal) -> Vec<Vec<u8>> {
    json_seeds(signal).iter().map(|json| to_protobuf(signal, json).unwrap()).collect()
}

fn labels() -> [(&'static str, &'static str); 2] {
    [("code", "200"), ("job", "shop")]
}

/// Returns a native histogram with positive and negative buckets.
fn histogram() -> prompb::Histogram {
    prompb::Histogram {
        count_int: Some(12),
        sum: Some(18.4),
        schema: 1,
        zero_threshold: 0.001,
        zero_count_int: Some(2),
        negative_spans: vec![prompb::Span { offset: 0, length: 2 }],
        negative_deltas: vec![1, 1],
        positive_spans: vec![prompb::Span { offset: 0, length: 2 }, prompb::Span { offset: 3, length: 1 }],
        positive_deltas: vec![1, 1, 2],
        timestamp: 1_700_000_000_000,
        ..prompb::Histogram::default()
    }
}

fn decompress_snappy(body: &[u8]) -> Vec<u8> {
    snap::raw::Decoder::new().decompress_vec(body).unwrap()
}

fn remote_write_seeds() -> Vec<Vec<u8>> {
    let label = |name: &str, value: &str| prompb::Label::new(name, value);
    let exemplar = prompb::Exemplar {
        labels: vec![label("trace_id", "0102")],
        value: 1.5,
        timestamp: 1_700_000_000_000,
    };
    let series = prompb::TimeSeries {
        labels: vec![label("__name__", "took"), label("job", "shop")],
        samples: vec![],
        exemplars: vec![exemplar],
        histograms: vec![histogram()],
    };
    let floats = RemoteSeries::new("up", &labels())
        .with_sample(1_700_000_000_000, 1.0)
        .with_sample(1_700_000_015_000, f64::NAN);
    let plain = tricord_testkit::remote_write_body(&[floats]).unwrap();
    vec![decompress_snappy(&prompb::write_request_body(vec![series]).unwrap()), decompress_snappy(&plain)]
}

fn remote_write_v2_seeds() -> Vec<Vec<u8>> {
    let labels_for = |name| Labels::from_pairs([("__name__", name)].into_iter().chain(labels()));
    let floats: SeriesPoints = [Sample::float(1_700_000_000_000, 1.0)].into_iter().collect();
    let value = SampleValue::Histogram(std::sync::Arc::new(FloatHistogram {
        count: 4.0,
        sum: 2.0,
        zero_count: 4.0,
        ..FloatHistogram::default()
    }));
    let histograms: SeriesPoints =
        [Sample { value, ..Sample::float(1_700_000_000_000, 0.0) }].into_iter().collect();
    vec![decompress_snappy(
        &remote_write_v2_body(&[(labels_for("up"), floats), (labels_for("took"), histograms)]).unwrap(),
    )]
}

/// Encodes a length-delimited protobuf field. `content` must be shorter than 128 bytes.
fn bytes_field(number: u8, content: &[u8]) -> Vec<u8> {
    [&[number << 3 | 2, content.len() as u8], content].concat()
}

/// Encodes a varint protobuf field. `value` must be less than 128.
fn varint_field(number: u8, value: u8) -> Vec<u8> {
    vec![number << 3, value]
}

fn push_request() -> Vec<u8> {
    // 1700000000 seconds.
    let time = [&[1 << 3][..], &[0x80, 0xe2, 0xcf, 0xaa, 0x06], &varint_field(2, 7)].concat();
    let metadata = [bytes_field(1, b"user"), bytes_field(2, b"7")].concat();
    let entry =
        [bytes_field(1, &time), bytes_field(2, b"level=warn paid"), bytes_field(3, &metadata)].concat();
    bytes_field(
        1,
        &[bytes_field(1, br#"{app="shop", env="a\"b"}"#), bytes_field(2, &entry), bytes_field(2, &entry)]
            .concat(),
    )
}

fn zipkin_spans() -> Vec<u8> {
    let endpoint = [bytes_field(1, b"shop"), bytes_field(2, &[10, 0, 0, 1]), varint_field(4, 80)].concat();
    let time = [&[6 << 3 | 1][..], &1_700_000_000_000_000_u64.to_le_bytes()].concat();
    let tag = [bytes_field(1, b"error"), bytes_field(2, b"true")].concat();
    let span = [
        bytes_field(1, &[7; 16]),
        bytes_field(3, &[9; 8]),
        varint_field(4, 2),
        bytes_field(5, b"pay"),
        time,
        varint_field(7, 99),
    ]
    .concat();
    bytes_field(1, &[span, bytes_field(8, &endpoint), bytes_field(11, &tag)].concat())
}

fn journald_upload() -> Vec<u8> {
    let text = b"__REALTIME_TIMESTAMP=1700000000000000\n_HOSTNAME=web\n_SYSTEMD_UNIT=shop.service\nPRIORITY=3\nMESSAGE=paid\n\n";
    let binary = [b"MESSAGE\n", &5_u64.to_le_bytes()[..], b"a\nb\xff!\nSYSLOG_IDENTIFIER=x\n\n"].concat();
    [&text[..], &binary].concat()
}

fn decode_budget() -> DecodeBudget {
    DecodeBudget::new(64 << 20)
}

/// Checks that a data node can decode every accepted batch.
fn check_batch(result: Result<DecodedRequest, Error>) {
    let Ok(DecodedRequest { batch, .. }) = result else { return };
    let encoded = batch.encode();
    let decoded = Batch::decode(&encoded).expect("a data node cannot decode an accepted batch");
    assert!(decoded.encode() == encoded, "the batch changed in an encoding round trip: {batch:?}");
}

fn check_series(decode: impl FnOnce(&mut DecodeBudget, &mut DecodedRequest) -> Result<(), Error>) {
    let mut sink = DecodedRequest::default();
    check_batch(decode(&mut decode_budget(), &mut sink).map(|()| sink));
}

/// Collects log records in the encoding that is sent to data nodes.
#[derive(Default)]
struct ChunkSink(LogsWriter);

impl RecordSink for ChunkSink {
    fn push_record(&mut self, stream: &[(&str, &str)], row: &LogRow<'_>) -> bool {
        self.0.push(stream, row);
        true
    }
}

fn check_records(decode: impl FnOnce(&mut RecordCollector<'_>) -> Result<(), Error>) {
    let mut chunk = ChunkSink::default();
    let _ = decode(&mut RecordCollector::new(&mut chunk, &mut decode_budget(), NOW_NS));
    let rows = chunk.0.rows();
    if rows > 0 {
        let decoded = LogsChunk::read(Bytes::from(chunk.0.finish()))
            .expect("a data node cannot decode an accepted log chunk");
        assert_eq!(
            decoded.decompress().expect("cannot decode the lines of an accepted log chunk").len(),
            rows
        );
    }
}

fn fuzz_otlp_metrics(input: &[u8]) {
    for translation in [
        TranslationConfig::default(),
        TranslationConfig { promote_all_resource_attributes: true, ..TranslationConfig::default() },
    ] {
        check_series(|budget, sink| translate(input, &translation, budget, &mut |_| Ok(()), sink));
    }
    let _ = repair_protobuf_utf8(OtlpSignal::Metrics, input);
}

fn fuzz_otlp_traces(input: &[u8]) {
    check_batch(decode_traces(&Bytes::copy_from_slice(input), &mut decode_budget()));
    if let Some(repaired) = repair_protobuf_utf8(OtlpSignal::Traces, input) {
        check_batch(decode_traces(&Bytes::from(repaired), &mut decode_budget()));
    }
}

fn fuzz_otlp_logs(input: &[u8]) {
    check_records(|out| otlp_logs::decode(input, out));
    let _ = repair_protobuf_utf8(OtlpSignal::Logs, input);
}

fn fuzz_otlp_json(signal: OtlpSignal, input: &[u8]) {
    let Ok(protobuf) = to_protobuf(signal, input) else { return };
    match signal {
        OtlpSignal::Metrics => fuzz_otlp_metrics(&protobuf),
        OtlpSignal::Traces => fuzz_otlp_traces(&protobuf),
        OtlpSignal::Logs => fuzz_otlp_logs(&protobuf),
    }
}

fn fuzz_exposition(input: &[u8]) {
    let options = text::TextOptions { now_ms: NOW_NS / 1_000_000, ..text::TextOptions::default() };
    check_batch(text::decode(input, &options, &mut decode_budget()));
}

/// Checks that the result of a journald upload does not depend on how the upload is split.
fn fuzz_journald(input: &[u8]) {
    let decode = |chunk_bytes: usize| {
        let mut reader = journald::JournalReader::default();
        input
            .chunks(chunk_bytes)
            .try_for_each(|chunk| reader.feed(chunk))
            .and_then(|()| reader.finish())
            .ok()?;
        Some(reader.take_all())
    };
    let unsplit = decode(usize::MAX);
    assert!(decode(7) == unsplit, "the result depends on how the upload is split");
    if let Some(entries) = unsplit {
        check_records(|out| journald::decode(&entries, out));
    }
}

fn fuzz_syslog(input: &[u8]) {
    let messages = split_messages(input, usize::MAX);
    assert!(split_messages(input, 5) == messages, "the result depends on how the stream is split");
    let mut decoder = syslog::SyslogDecoder::default();
    let context = syslog::MessageContext { address: "10.0.0.1", offset_seconds: 3600, is_truncated: false };
    check_records(|out| {
        messages
            .iter()
            .try_for_each(|message| decoder.decode(&String::from_utf8_lossy(message), context, out))
    });
}
