//! Targets for the ingest protocols of metrics, traces and logs.

use bytes::Bytes;
use tricord_ingester::decode::logs::{Recorder, Records, bulk, journald, otlp as otlp_logs, push, syslog};
use tricord_ingester::decode::otlp::{Signal, decode_traces, to_protobuf, with_valid_text};
use tricord_ingester::decode::{Allowance, Decoded, remote_write, remote_write_v2, text, zipkin};
use tricord_ingester::translate::{Translation, translate};
use tricord_ingester::{Error, split_messages};
use tricord_model::{Batch, FloatHistogram, Labels, LogRow, LogsChunk, LogsWriter, Points, Sample, Value};
use tricord_testkit::{RemoteSeries, prompb, remote_write_v2_body};

use crate::target::{Target, as_text, recorded, texts};

pub(crate) const TARGETS: &[Target] = &[
    Target::new("otlp-metrics", || in_protobuf(Signal::Metrics), metrics),
    Target::new("otlp-metrics-json", || in_json(Signal::Metrics), |input| json(Signal::Metrics, input)),
    Target::new("otlp-traces", || in_protobuf(Signal::Traces), traces),
    Target::new("otlp-traces-json", || in_json(Signal::Traces), |input| json(Signal::Traces, input)),
    Target::new("otlp-logs", || in_protobuf(Signal::Logs), logs),
    Target::new("otlp-logs-json", || in_json(Signal::Logs), |input| json(Signal::Logs, input)),
    Target::new("remote-write", remote_write_seeds, |input| {
        series(|allowance, sink| remote_write::decode(input, allowance, sink));
    }),
    Target::new("remote-write-2", remote_write_v2_seeds, |input| {
        series(|allowance, sink| remote_write_v2::decode(input, allowance, sink));
    }),
    Target::new("prometheus-text", || texts(&[EXPOSITION, OPENMETRICS]), exposition),
    Target::new(
        "loki-push",
        || vec![push_request()],
        |input| {
            records(|out| push::decode_protobuf(input, out).map(drop));
        },
    ),
    Target::new(
        "loki-push-json",
        || texts(&[PUSH]),
        |input| {
            as_text(input, |text| records(|out| push::decode_json(text, out).map(drop)));
        },
    ),
    Target::new(
        "elasticsearch-bulk",
        || texts(&[BULK]),
        |input| {
            let (names, mut items) = (bulk::Names::default(), bulk::Items::default());
            as_text(input, |text| records(|out| bulk::decode(text, &names, out, &mut items)));
            let answer = items.answer(None);
            assert!(serde_json::from_str::<serde_json::Value>(&answer).is_ok(), "{answer}");
        },
    ),
    Target::new("journald", || vec![journal()], export),
    Target::new("syslog", || texts(&SYSLOG), messages),
    Target::new(
        "zipkin",
        || vec![zipkin_spans()],
        |input| {
            decoded(zipkin::decode_protobuf(input, NOW_NS.unsigned_abs(), &mut allowance()));
        },
    ),
    Target::new(
        "zipkin-json",
        || texts(&[ZIPKIN]),
        |input| {
            as_text(input, |text| {
                decoded(zipkin::decode_json(text, NOW_NS.unsigned_abs(), &mut allowance()))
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

const EXPOSITION: &str = "# HELP http_requests_total All requests.\n# TYPE http_requests_total counter\n\
    http_requests_total{code=\"200\",path=\"/a\\\"b\\n\"} 1027 1700000000000\nhttp_requests_total{code=\"500\"} 3\n\
    # TYPE took histogram\ntook_bucket{le=\"0.5\"} 1\ntook_bucket{le=\"+Inf\"} 2\ntook_sum 1.5e0\ntook_count 2\n\
    {\"my.metric\",host=\"a\"} -Inf\nnothing NaN\n";

const OPENMETRICS: &str = "# TYPE foo_seconds summary\n# UNIT foo_seconds seconds\nfoo_seconds{quantile=\"0.9\"} 0.2 1700000000.5\n\
    foo_seconds_count 17\nfoo_seconds_created 1600000000\n# TYPE a counter\na_total 5 # {trace_id=\"0102\"} 0.5 1700000000.1\n# EOF\n";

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

fn example(signal: Signal) -> &'static str {
    match signal {
        Signal::Metrics => METRICS,
        Signal::Traces => TRACES,
        Signal::Logs => LOGS,
    }
}

fn in_json(signal: Signal) -> Vec<Vec<u8>> {
    let file = match signal {
        Signal::Metrics => "otlp-examples/metrics.json",
        Signal::Traces => "otlp-examples/trace.json",
        Signal::Logs => "otlp-examples/logs.json",
    };
    [texts(&[example(signal)]), recorded(&[file])].concat()
}

fn in_protobuf(signal: Signal) -> Vec<Vec<u8>> {
    in_json(signal).iter().map(|json| to_protobuf(signal, json).unwrap()).collect()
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

fn unsnapped(body: &[u8]) -> Vec<u8> {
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
    let floats =
        RemoteSeries::new("up", &labels()).at(1_700_000_000_000, 1.0).at(1_700_000_015_000, f64::NAN);
    let plain = tricord_testkit::remote_write_body(&[floats]).unwrap();
    vec![unsnapped(&prompb::WriteRequest { timeseries: vec![series] }.body().unwrap()), unsnapped(&plain)]
}

fn remote_write_v2_seeds() -> Vec<Vec<u8>> {
    let named = |name| Labels::from_pairs([("__name__", name)].into_iter().chain(labels()));
    let floats: Points = [Sample::float(1_700_000_000_000, 1.0)].into_iter().collect();
    let value = Value::Histogram(std::sync::Arc::new(FloatHistogram {
        count: 4.0,
        sum: 2.0,
        zero_count: 4.0,
        ..FloatHistogram::default()
    }));
    let histograms: Points =
        [Sample { value, ..Sample::float(1_700_000_000_000, 0.0) }].into_iter().collect();
    vec![unsnapped(&remote_write_v2_body(&[(named("up"), floats), (named("took"), histograms)]).unwrap())]
}

/// Encodes a length-delimited protobuf field. `content` must be shorter than 128 bytes.
fn field(number: u8, content: &[u8]) -> Vec<u8> {
    [&[number << 3 | 2, content.len() as u8], content].concat()
}

/// Encodes a varint protobuf field. `value` must be less than 128.
fn small(number: u8, value: u8) -> Vec<u8> {
    vec![number << 3, value]
}

fn push_request() -> Vec<u8> {
    // 1700000000 seconds.
    let time = [&[1 << 3][..], &[0x80, 0xe2, 0xcf, 0xaa, 0x06], &small(2, 7)].concat();
    let metadata = [field(1, b"user"), field(2, b"7")].concat();
    let entry = [field(1, &time), field(2, b"level=warn paid"), field(3, &metadata)].concat();
    field(1, &[field(1, br#"{app="shop", env="a\"b"}"#), field(2, &entry), field(2, &entry)].concat())
}

fn zipkin_spans() -> Vec<u8> {
    let endpoint = [field(1, b"shop"), field(2, &[10, 0, 0, 1]), small(4, 80)].concat();
    let time = [&[6 << 3 | 1][..], &1_700_000_000_000_000_u64.to_le_bytes()].concat();
    let tag = [field(1, b"error"), field(2, b"true")].concat();
    let span =
        [field(1, &[7; 16]), field(3, &[9; 8]), small(4, 2), field(5, b"pay"), time, small(7, 99)].concat();
    field(1, &[span, field(8, &endpoint), field(11, &tag)].concat())
}

fn journal() -> Vec<u8> {
    let text = b"__REALTIME_TIMESTAMP=1700000000000000\n_HOSTNAME=web\n_SYSTEMD_UNIT=shop.service\nPRIORITY=3\nMESSAGE=paid\n\n";
    let binary = [b"MESSAGE\n", &5_u64.to_le_bytes()[..], b"a\nb\xff!\nSYSLOG_IDENTIFIER=x\n\n"].concat();
    [&text[..], &binary].concat()
}

fn allowance() -> Allowance {
    Allowance::new(64 << 20)
}

/// Checks that a data node can decode every accepted batch.
fn decoded(decoded: Result<Decoded, Error>) {
    let Ok(Decoded { batch, .. }) = decoded else { return };
    let sent = batch.encode();
    let read = Batch::decode(&sent).expect("a data node reads what is taken");
    assert!(read.encode() == sent, "a data node reads something else: {batch:?}");
}

fn series(read: impl FnOnce(&mut Allowance, &mut Decoded) -> Result<(), Error>) {
    let mut sink = Decoded::default();
    decoded(read(&mut allowance(), &mut sink).map(|()| sink));
}

/// Collects log records in the encoding that is sent to data nodes.
#[derive(Default)]
struct Chunk(LogsWriter);

impl Records for Chunk {
    fn record(&mut self, stream: &[(&str, &str)], row: &LogRow<'_>) -> bool {
        self.0.push(stream, row);
        true
    }
}

fn records(read: impl FnOnce(&mut Recorder<'_>) -> Result<(), Error>) {
    let mut chunk = Chunk::default();
    let _ = read(&mut Recorder::new(&mut chunk, &mut allowance(), NOW_NS));
    let rows = chunk.0.rows();
    if rows > 0 {
        let sent = LogsChunk::read(Bytes::from(chunk.0.finish())).expect("a data node reads what is taken");
        assert_eq!(sent.open().expect("and its texts").len(), rows);
    }
}

fn metrics(input: &[u8]) {
    for translation in [
        Translation::default(),
        Translation { promote_all_resource_attributes: true, ..Translation::default() },
    ] {
        series(|allowance, sink| translate(input, &translation, allowance, &mut |_| Ok(()), sink));
    }
    let _ = with_valid_text(Signal::Metrics, input);
}

fn traces(input: &[u8]) {
    decoded(decode_traces(&Bytes::copy_from_slice(input), &mut allowance()));
    if let Some(repaired) = with_valid_text(Signal::Traces, input) {
        decoded(decode_traces(&Bytes::from(repaired), &mut allowance()));
    }
}

fn logs(input: &[u8]) {
    records(|out| otlp_logs::decode(input, out));
    let _ = with_valid_text(Signal::Logs, input);
}

fn json(signal: Signal, input: &[u8]) {
    let Ok(protobuf) = to_protobuf(signal, input) else { return };
    match signal {
        Signal::Metrics => metrics(&protobuf),
        Signal::Traces => traces(&protobuf),
        Signal::Logs => logs(&protobuf),
    }
}

fn exposition(input: &[u8]) {
    let options = text::Options { now_ms: NOW_NS / 1_000_000, ..text::Options::default() };
    decoded(text::decode(input, &options, &mut allowance()));
}

/// Checks that the result of a journald upload does not depend on how the upload is split.
fn export(input: &[u8]) {
    let read = |part: usize| {
        let mut reader = journald::Reader::default();
        input.chunks(part).try_for_each(|part| reader.feed(part)).and_then(|()| reader.finish()).ok()?;
        Some(reader.take())
    };
    let whole = read(usize::MAX);
    assert!(read(7) == whole, "it is read differently in parts");
    if let Some(entries) = whole {
        records(|out| journald::decode(&entries, out));
    }
}

fn messages(input: &[u8]) {
    let all = split_messages(input, usize::MAX);
    assert!(split_messages(input, 5) == all, "it is read differently in parts");
    let mut decoder = syslog::Decoder::default();
    let origin = syslog::Origin { address: "10.0.0.1", offset_seconds: 3600, is_truncated: false };
    records(|out| {
        all.iter().try_for_each(|message| decoder.decode(&String::from_utf8_lossy(message), origin, out))
    });
}
