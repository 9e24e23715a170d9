//! Tests of the trace analysis on synthetic traces, written as one line per span.

use opentelemetry_proto::tonic::common::v1::any_value::Value as Any;
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::span::{Event, Link};
use opentelemetry_proto::tonic::trace::v1::{Span, Status};
use proptest::prelude::*;
use prost::Message as _;
use serde_json::{Value, json};
use tricord_model::TraceId;
use tricord_traceql::value::Kind;

use super::*;

const EPOCH_NS: u64 = 1_777_629_600_000_000_000;

fn attribute(key: &str, value: &str) -> KeyValue {
    let value = Some(AnyValue { value: Some(Any::StringValue(value.to_owned())) });
    KeyValue { key: key.to_owned(), value, ..KeyValue::default() }
}

fn record(service: &str, span: &Span) -> SpanRecord {
    let (service, node) = service.split_once('@').unwrap_or((service, ""));
    let attributes = vec![attribute("service.name", service), attribute("k8s.node.name", node)];
    let resource = Resource { attributes, ..Resource::default() };
    SpanRecord {
        trace_id: TraceId([7; 16]),
        span_id: span.span_id.as_slice().try_into().unwrap(),
        start_ns: span.start_time_unix_nano,
        end_ns: span.end_time_unix_nano,
        resource: resource.encode_to_vec().into(),
        span: span.encode_to_vec().into(),
        ..SpanRecord::default()
    }
}

/// Parses `id parent service kind name start end`. Times are nanoseconds since `EPOCH_NS`, and `-` means no
/// parent. `error=TEXT`, `exception=TYPE`, `link=ID` and other attributes may follow. Write `service@node` to
/// set the Kubernetes node.
fn parse_span(line: &str) -> SpanRecord {
    let words: Vec<&str> = line.split_whitespace().collect();
    let [span_id, parent, service, kind, name, start, end, options @ ..] = words.as_slice() else {
        panic!("invalid span line {line:?}");
    };
    let id = |text: &str| if text == "-" { vec![] } else { vec![text.as_bytes()[0]; 8] };
    let time = |text: &str| EPOCH_NS.wrapping_add_signed(text.parse().unwrap());
    let mut span = Span {
        trace_id: vec![7; 16],
        span_id: id(span_id),
        parent_span_id: id(parent),
        name: (*name).to_owned(),
        kind: Kind::from_name(kind).unwrap() as i32,
        start_time_unix_nano: time(start),
        end_time_unix_nano: time(end),
        ..Span::default()
    };
    for (key, value) in options.iter().filter_map(|word| word.split_once('=')) {
        match key {
            "error" => span.status = Some(Status { message: value.to_owned(), code: 2 }),
            "exception" => span.events.push(Event {
                name: "exception".to_owned(),
                attributes: vec![attribute("exception.type", value)],
                ..Event::default()
            }),
            "link" => span.links.push(Link {
                trace_id: vec![value.as_bytes()[0]; 16],
                span_id: vec![1; 8],
                ..Link::default()
            }),
            key => span.attributes.push(attribute(key, value)),
        }
    }
    record(service, &span)
}

fn parse_spans(lines: &[&str]) -> Vec<SpanRecord> {
    let mut spans: Vec<SpanRecord> = lines.iter().map(|line| parse_span(line)).collect();
    spans.sort_by_key(|span| (span.start_ns, span.span_id));
    spans
}

fn to_json(report: &impl serde::Serialize) -> Value {
    serde_json::to_value(report).unwrap()
}

fn analyze(lines: &[&str]) -> Value {
    let records = parse_spans(lines);
    let analyzer = TraceAnalyzer::new(&records).unwrap();
    to_json(&summarize_trace(&analyzer, &ListLimit::new(100), &[]).unwrap())
}

/// Returns the letter from which a span ID was generated.
fn id_letter(id: &Value) -> char {
    let id = hex::decode(id.as_str().unwrap()).unwrap();
    char::from(id[0])
}

/// Formats each entry of `list` as its ID letter followed by the value of `field`, such as `a5 b10`.
fn format_field(list: &Value, field: &str) -> String {
    let entry = |entry: &Value| {
        let value = entry.get(field).map(Value::to_string).unwrap_or_default();
        format!("{}{value}", id_letter(&entry["span_id"]))
    };
    list.as_array().unwrap().iter().map(entry).collect::<Vec<_>>().join(" ")
}

#[track_caller]
fn check_path(lines: &[&str], expected: &str) {
    let report = analyze(lines);
    assert_eq!(format_field(&report["critical_path"]["steps"], "self_ns"), expected, "{report:#}");
}

#[test]
fn critical_path_follows_last_finishing_child() {
    check_path(&["a - shop server / 0 100"], "a100");
    // Of two concurrent spans, the one that ends later (`d`) is on the path. So is `b`, which ended before
    // `d` started.
    check_path(
        &[
            "a - shop server / 0 100",
            "b a shop internal one 10 30",
            "c a shop internal two 35 60",
            "d a shop internal three 30 90",
            "e d shop internal four 40 90",
        ],
        "a20 b20 d10 e50",
    );
    // A slight overlap caused by measurement error does not remove a span from the path.
    check_path(
        &["a - shop server / 0 100", "b a shop internal one 0 51", "c a shop internal two 50 100"],
        "a0 b50 c50",
    );
    check_path(
        &["a - shop server / 0 100", "b a shop internal one 0 60", "c a shop internal two 50 100"],
        "a50 c50",
    );
}

#[test]
fn critical_path_excludes_async_spans() {
    let lines = [
        "a - shop server / 0 100",
        "b a shop producer send 10 20 link=x",
        "c b mail consumer receive 15 900",
        "d a shop internal cleaning 50 400",
        "e a shop internal work 60 90",
    ];
    check_path(&lines, "a60 b10 e30");
    let report = analyze(&lines);
    assert_eq!(report["critical_path"]["duration_ns"], 100);
    assert_eq!(report["duration_ns"], 900);
    assert_eq!(format_field(&report["asynchronous"], "why"), "c\"message\" d\"outlives its parent\"");
    assert_eq!(format_field(&report["links"], "linked_trace_id"), format!("b\"{}\"", "78".repeat(16)));
    // The call is reported although the message spent no measurable time in the queue.
    assert_eq!(report["call_gaps"][0]["kind"], "message");
}

#[test]
fn services_on_the_same_node_have_no_clock_shift() {
    let report = analyze(&["a - shop@n1 client call 0 100", "b a cart@n1 server answer 70 150"]);
    assert_eq!(report["clock_shifts"], json!([]));
    assert_eq!(format_field(&report["critical_path"]["steps"], "offset_ns"), "a0 b70");

    // Both services on the second node move together, and only the call between the nodes is reported.
    let report = analyze(&[
        "a - shop@n1 client call 1000 1100",
        "b a cart@n2 server answer 100 160",
        "c b stock@n2 server count 110 150",
    ]);
    assert_eq!(
        report["clock_shifts"],
        json!([{ "from": "shop", "to": "cart", "spans": 1, "shifted_ns": 920 }])
    );
    assert_eq!(format_field(&report["critical_path"]["steps"], "offset_ns"), "a0 b20 c30");
}

#[test]
fn corrects_clock_skew() {
    let report = analyze(&[
        "a - shop client call 1000 1100",
        "b a cart server answer 100 160",
        "c b cart internal work 110 150",
        "d b shop server back 1050 1060",
    ]);
    assert_eq!(format_field(&report["critical_path"]["steps"], "self_ns"), "a40 b20 c40");
    assert_eq!(format_field(&report["critical_path"]["steps"], "offset_ns"), "a0 b20 c30");
    let cart = json!({ "from": "shop", "to": "cart", "spans": 1, "shifted_ns": 920 });
    assert_eq!(report["clock_shifts"], json!([cart]));
    assert_eq!(
        (&report["duration_ns"], &report["start"]),
        (&json!(100), &json!("2026-05-01T10:00:00.000001000Z"))
    );
    let gap = json!({
        "from": "shop", "to": "cart", "kind": "request", "calls": 1, "total_ns": 40,
        "longest": { "span_id": "62".repeat(8), "before_ns": 20, "after_ns": 20 },
    });
    assert_eq!(report["call_gaps"][0], gap);
    // A server span that ends after its client span indicates clock skew, unless the client failed.
    let late = ["a - shop client call 0 100", "b a cart server answer 70 150"];
    assert_eq!(format_field(&analyze(&late)["critical_path"]["steps"], "shifted_ns"), "a b-60");
    let timed_out = ["a - shop client call 0 100 error=timeout", "b a cart server answer 70 150"];
    let report = analyze(&timed_out);
    assert_eq!(format_field(&report["critical_path"]["steps"], "self_ns"), "a70 b30");
    assert_eq!(format_field(&report["asynchronous"], "why"), "b\"outlives its client\"");
}

#[test]
fn reports_lost_span_with_id_and_time_range() {
    let report = analyze(&[
        "a - web server / 0 100",
        "b a web client call 5 95",
        "c a web internal other 2 4",
        "d x shop client one 20 40",
        "e x shop client two 50 80",
        "f e cart server two 55 75 error=full",
    ]);
    assert_eq!(format_field(&report["critical_path"]["steps"], "self_ns"), "a8 c2 b30 x10 d20 e10 f20");
    let lost = json!([{
        "span_id": "78".repeat(8), "service": "shop", "lost": true, "offset_ns": 20, "duration_ns": 60,
        "children": 2, "assumed_parent_id": "62".repeat(8),
    }]);
    assert_eq!(report["lost_spans"], lost);
    assert_eq!((&report["spans"], &report["other_roots"]), (&json!(6), &json!([])));
    // If the root has not arrived yet, the longest lost span becomes the main span.
    let report = analyze(&[
        "b x shop client one 20 40",
        "c x shop client two 50 80",
        "d y cart internal three 55 75",
        "e x shop consumer late 70 700",
    ]);
    assert_eq!(format_field(&report["critical_path"]["steps"], "self_ns"), "x10 b20 c10 y0 d20");
    assert_eq!(
        (&report["root"]["lost"], &report["critical_path"]["duration_ns"]),
        (&json!(true), &json!(60))
    );
}

#[test]
fn attaches_lost_spans_despite_clock_skew() {
    // The clock of `cart` is 1000 ns slow, which its other call reveals.
    let report = analyze(&[
        "a - web server / 0 1000",
        "b a web client one 100 300",
        "c b cart server one -850 -750",
        "d a web client two 400 600",
        "e x cart internal work -550 -450",
    ]);
    let lost = &report["lost_spans"][0];
    assert_eq!((id_letter(&lost["assumed_parent_id"]), &lost["offset_ns"]), ('d', &json!(450)), "{report:#}");
    assert_eq!(report["duration_ns"], 1000);
    // The clock offset is unknown, but a client span without a server span has a similar duration.
    let report = analyze(&[
        "a - web server / 0 1000 error=500",
        "b a web client pay 100 700 error=unavailable",
        "c a web client log 800 850",
        "d x pay internal charge -5000 -4450 error=declined",
    ]);
    assert_eq!(
        format_field(&report["error_chain"], "message"),
        "a\"500\" b\"unavailable\" x d\"declined\"",
        "{report:#}"
    );
    assert_eq!((&report["duration_ns"], &report["lost_spans"][0]["offset_ns"]), (&json!(1000), &json!(125)));
}

#[test]
fn error_chain_ends_at_first_failure() {
    let report = analyze(&[
        "a - web server / 0 100 error=500",
        "b a web client pay 10 90 error=unavailable",
        "c b pay server pay 15 85",
        "d c pay client charge 20 40 error=refused exception=Refused error.type=connect",
        "e c pay client charge 50 80 error=refused",
        "f a web client hint 5 8 error=late",
        "g f hint server hint 6 60 error=broken",
        "h a web internal log 10 95 error=unwritten",
        "i h web consumer later 20 30 error=lost",
    ]);
    // `f` failed first. Its server span `g` failed only later, so it cannot be the cause.
    assert_eq!(format_field(&report["error_chain"], "name"), "a\"/\" f\"hint\"");
    let failed = |index: usize| {
        (
            id_letter(&report["failures"][index]["first"]["span_id"]),
            report["failures"][index]["count"].clone(),
        )
    };
    assert_eq!(
        [0, 1, 2, 3, 4].map(failed),
        [('f', json!(1)), ('i', json!(1)), ('d', json!(2)), ('g', json!(1)), ('h', json!(1))]
    );
    let first = &report["failures"][2]["first"];
    assert_eq!(first["exception"], json!({ "type": "Refused", "message": "" }));
    assert_eq!((&first["message"], &first["error_type"]), (&json!("refused"), &json!("connect")));

    // The chain passes through a span without an error status and through a lost span.
    let report = analyze(&[
        "a - web server / 0 100 error=500",
        "b a web client pay 10 90 error=unavailable",
        "c x pay internal pay 15 85",
        "d c pay client charge 20 40 error=refused",
    ]);
    assert_eq!(format_field(&report["error_chain"], "message"), "a\"500\" b\"unavailable\" x d\"refused\"");
    // If the root did not fail, the chain starts at the failure closest to the root.
    let report = analyze(&[
        "a - web server / 0 100",
        "b a web internal one 1 20",
        "c b web internal cache 2 5 error=miss",
        "d a web client two 30 90 error=full",
    ]);
    assert_eq!(format_field(&report["error_chain"], "message"), "d\"full\"");
    // No span failed.
    let report = analyze(&["a - web server / 0 100"]);
    assert_eq!((&report["error_chain"], &report["failures"]), (&json!([]), &json!([])));
}

#[test]
fn self_time_excludes_time_covered_by_children() {
    let report = analyze(&[
        "a - shop server / 0 100",
        "b a shop internal one 10 40",
        "c a shop internal two 20 50",
        "d a shop client query 60 90 db.system=postgresql",
        "e a shop client call 70 95",
        "f e cart server call 75 90 error=empty",
    ]);
    assert_eq!(format_field(&report["own_time"]["spans"], "own_ns"), "b30 c30 d30 a25 f15");
    let service = |name: &str, spans, errors, own_ns, outside_ns| json!({ "service": name, "spans": spans, "errors": errors, "own_ns": own_ns, "outside_ns": outside_ns });
    assert_eq!(
        report["own_time"]["services"],
        json!([service("shop", 5, 0, 115, 30), service("cart", 1, 1, 15, 0)])
    );
    assert_eq!(report["own_time"]["spans"][2]["peer"], "postgresql");
    assert_eq!(
        report["call_gaps"][0]["longest"],
        json!({ "span_id": "66".repeat(8), "before_ns": 5, "after_ns": 5 })
    );
}

#[test]
fn groups_calls_to_same_operation() {
    let mut lines = vec!["a - web server / 0 1000".to_owned()];
    for (index, id) in ('b'..='k').enumerate() {
        let (start, end) = (index * 50, index * 50 + 40 + index);
        let failed = if index == 3 { "error=full" } else { "" };
        lines.push(format!("{id} a web client GET {start} {end} {failed}"));
        lines.push(format!("{} {id} cart server item {start} {end}", id.to_ascii_uppercase()));
        lines.push(format!(
            "{index} {} cart client SELECT {start} {end} db.name=items",
            id.to_ascii_uppercase()
        ));
    }
    let records = parse_spans(&lines.iter().map(String::as_str).collect::<Vec<_>>());
    let (analyzer, limit) = (TraceAnalyzer::new(&records).unwrap(), ListLimit::new(2));
    let report = to_json(&summarize_calls(&analyzer, &limit));
    let call = |from: Value, to: &str, name: &str, kind: &str, numbers: [i64; 4], longest: &str| {
        let [calls, errors, total_ns, longest_ns] = numbers;
        json!({
            "from": from, "to": to, "name": name, "kind": kind, "calls": calls, "errors": errors,
            "total_ns": total_ns, "longest_ns": longest_ns, "longest_span_id": longest.repeat(8),
        })
    };
    let expected = json!([
        call(Value::Null, "web", "/", "request", [1, 0, 1000, 1000], "61"),
        call(json!("web"), "cart", "item", "request", [10, 1, 445, 49], "4b"),
    ]);
    assert_eq!((&report["calls"], limit.has_truncated()), (&expected, true));
    let limit = ListLimit::new(3);
    let report = to_json(&summarize_calls(&analyzer, &limit));
    let expected = call(json!("cart"), "items", "SELECT", "outside", [10, 0, 445, 49], "39");
    assert_eq!((&report["calls"][2], limit.has_truncated()), (&expected, false));
}

/// Generates `count` spans. `parent` maps a span's index to the index of its parent.
fn generate_spans(count: u64, parent: impl Fn(u64) -> Option<u64>) -> Vec<SpanRecord> {
    let id = |index: u64| (index + 1).to_be_bytes().to_vec();
    let span = |index: u64| Span {
        span_id: id(index),
        parent_span_id: parent(index).map(id).unwrap_or_default(),
        kind: 2 + (index % 2) as i32,
        start_time_unix_nano: EPOCH_NS + index,
        end_time_unix_nano: EPOCH_NS + 2 * count - index,
        ..Span::default()
    };
    (0..count).map(|index| record(if index % 4 < 2 { "shop" } else { "cart" }, &span(index))).collect()
}

#[test]
fn analyzes_huge_traces_of_any_shape() {
    const COUNT: u64 = 100_000;
    let deep = |index: u64| index.checked_sub(1);
    let wide = |index: u64| (index > 0).then_some(0);
    let lost = |index: u64| (index > 0).then_some(index + COUNT);
    let cycle = |index: u64| Some((index + 1) % COUNT);
    let (none, all) = (0, COUNT as usize);
    for (records, lost, steps) in [
        (generate_spans(COUNT, deep), none, all),
        (generate_spans(COUNT, wide), none, 2),
        // Each span is enclosed by the previous span.
        (generate_spans(COUNT, lost), all - 1, 2 * all - 1),
        // Each span outlives its parent.
        (generate_spans(COUNT, cycle), none, 2),
    ] {
        let analyzer = TraceAnalyzer::new(&records).unwrap();
        assert_eq!(analyzer.spans.len(), all + lost);
        assert_eq!(critical_path::find_critical_path(&analyzer).len(), steps);
        let text = to_json(&summarize_trace(&analyzer, &ListLimit::new(100), &[]).unwrap()).to_string();
        assert!(text.len() < 200_000, "{} bytes", text.len());
    }
}

/// Generates malformed traces, with unknown parents, cycles, duplicate IDs and spans that end before they
/// start.
fn arbitrary_spans() -> impl Strategy<Value = Vec<SpanRecord>> {
    let span_strategy = (0..12u8, 0..14u8, 0..3u8, 0..6i32, -50..200i64, -20..100i64, 0..3i32);
    let span_strategy = span_strategy.prop_map(|(id, parent, service, kind, start, length, code)| {
        let time = |ns: i64| EPOCH_NS.wrapping_add_signed(ns);
        let span = Span {
            span_id: vec![id + 1; 8],
            parent_span_id: vec![parent; 8],
            kind,
            start_time_unix_nano: time(start),
            end_time_unix_nano: time(start + length),
            status: Some(Status { code, ..Status::default() }),
            ..Span::default()
        };
        record(&service.to_string(), &span)
    });
    proptest::collection::vec(span_strategy, 1..16)
}

proptest! {
    #[test]
    fn critical_path_duration_equals_main_span_duration(records in arbitrary_spans()) {
        let analyzer = TraceAnalyzer::new(&records).unwrap();
        let mut order = analyzer.tree.order.clone();
        order.sort_unstable();
        prop_assert_eq!(order, (0..analyzer.spans.len() as u32).collect::<Vec<_>>());
        let steps = critical_path::find_critical_path(&analyzer);
        let main = &analyzer.spans[analyzer.tree.roots[0] as usize];
        prop_assert_eq!(steps.iter().map(|step| step.self_ns).sum::<i64>(), main.duration_ns());
        prop_assert!(steps.iter().all(|step| step.self_ns >= 0));
        let is_within_duration = |(self_ns, span): (&i64, &spans::AnalyzedSpan)| *self_ns >= 0 && *self_ns <= span.duration_ns();
        prop_assert!(analyzer.self_times_ns.iter().zip(&analyzer.spans).all(is_within_duration));
        prop_assert!(summarize_trace(&analyzer, &ListLimit::new(5), &[]).is_ok());
        prop_assert!(!to_json(&summarize_calls(&analyzer, &ListLimit::new(5))).is_null());
    }
}
