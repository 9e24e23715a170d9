//! Tests that queries give the same results on columns as on the decoded spans of each trace.

use opentelemetry_proto::tonic::common::v1::InstrumentationScope;
use tricord_fragment::trace::{TraceqlSearch, TraceqlSeries};
use tricord_series::StepGrid;
use tricord_storage::traces::sort_spans;
use tricord_traceql::ast::{Body, Series};
use tricord_traceql::metric::{SpanAggregator, finish};

use super::super::records::RecordSpans;
use super::super::traceql::TraceqlMatcher;
use super::rollup::{FullScanReader, T0, TestShard, run_metric};
use super::*;

const SECOND_NS: u64 = 1_000_000_000;

const FILTERS: [&str; 42] = [
    "{}",
    "{ span.size > 2 }",
    "{ 2 >= span.size }",
    r#"{ span.size = "3" || span.size = 1.5 }"#,
    r#"{ span.none != 1 || event.none !~ "a" || span.size = 1 }"#,
    "{ span.size = nil && kind != server }",
    "{ span.size + 1 = event.n }",
    "{ span.size > resource.replicas }",
    "{ span.size != .replicas }",
    r#"{ .zone = "eu" }"#,
    r#"{ .zone != "eu" && .zone !~ "u.*" }"#,
    r#"{ span.tags = "b" }"#,
    r#"{ span.tags != "b" }"#,
    "{ span.retried }",
    "{ !span.retried && status != error }",
    r#"{ statusMessage = "" && name =~ "op-[12]" }"#,
    r#"{ resource.service.name = "" }"#,
    r#"{ resource.service.name = "pay" && duration >= 3ms }"#,
    "{ duration * 2 < 3ms }",
    r#"{ instrumentation:name = "http" && instrumentation.level > 0 }"#,
    r#"{ event:name = "retry" && event.n = 1 }"#,
    r#"{ some(event, event:name = "retry" && event.n = 1) }"#,
    "{ event.n = nil }",
    r#"{ event:name != "retry" }"#,
    "{ event:timeSinceStart > 1ms }",
    r#"{ link:spanID = "0101010101010101" || link:traceID = "2020202020202020202020202020202" }"#,
    r#"{ span:parentID = "0202020202020202" || span:id = "0505050505050505" }"#,
    r#"{ trace:id = "7070707070707070707070707070707" }"#,
    "{ trace:duration > 8ms }",
    r#"{ rootName = "op-1" && rootServiceName != "pay" && span.size = 1 }"#,
    r#"{ rootName = "" }"#,
    "{ nestedSetParent < 0 }",
    "{ span:childCount > 1 }",
    "{ parent.size = 1 }",
    "{ kind = server } > { span.size > 1 }",
    "{ kind = server } &< { span.size > 1 }",
    "{ status = error } ~ { span.retried }",
    "{ status = error } !>> { span.retried }",
    "({ status = error } && { span.size = 2 }) || ({ .zone = \"us\" } << { kind = client })",
    "{ span.size != nil } | count() > 3",
    "{} | by(resource.service.name) | max(duration) < 2ms",
    "{ status = ok } | avg(duration) >= 3ms",
];

const FUNCTIONS: [&str; 9] = [
    "count_over_time() by(.zone, kind)",
    "count_over_time() by(span.tags, event:name)",
    "rate() by(rootServiceName)",
    "max_over_time(trace:duration) by(rootName, link.zone)",
    "sum_over_time(span.size) by(name)",
    "max_over_time(event.n) by(status)",
    "histogram_over_time(duration) by(span.retried)",
    "quantile_over_time(span.size, .5) by(trace:id)",
    "compare({ status = error })",
];

fn random_attributes(random: &mut TestShard) -> Vec<KeyValue> {
    let list = |items: &[&str]| {
        let values = items.iter().map(|item| AnyValue { value: Some(text(item)) }).collect();
        Value::ArrayValue(ArrayValue { values })
    };
    let choices = [
        ("size", Value::IntValue(random.random_below(5) as i64)),
        ("size", Value::IntValue(1)),
        ("size", Value::DoubleValue(1.5)),
        ("size", text("3")),
        ("zone", text("us")),
        ("zone", text("asia")),
        ("zone", Value::BytesValue(vec![1])),
        ("retried", Value::BoolValue(random.random_below(2) == 0)),
        ("error", text("true")),
        ("tags", list(&["a", "b"])),
        ("tags", list(&["c"])),
    ];
    choices
        .into_iter()
        .filter(|_| random.random_below(4) == 0)
        .map(|(key, value)| attribute(key, value))
        .collect()
}

/// Generates a span that may have a missing parent, repeated keys, events, links or a negative duration.
fn random_span(random: &mut TestShard, trace: u8, id: u8) -> SpanRecord {
    let parent = if random.random_below(10) == 0 { 9 } else { random.random_below(id.into()) as u8 };
    let start_ns = (T0 + 1 + u64::from(trace)) * SECOND_NS + random.random_below(6) * 1_000_000;
    let mut span = span(trace, id, parent, start_ns);

    span.end_time_unix_nano = start_ns - 1_000_000 + random.random_below(7) * 1_000_000;
    span.kind = random.random_below(4) as i32;
    span.status =
        Some(Status { code: random.random_below(3) as i32, message: "x".repeat(usize::from(id % 2)) });
    span.trace_state = if trace.is_multiple_of(7) { "ot=th:8".to_owned() } else { String::new() };
    span.attributes = random_attributes(random);
    for _ in 1..random.random_below(4) {
        span.events.push(Event {
            name: ["retry", "exception"][random.random_below(2) as usize].to_owned(),
            time_unix_nano: start_ns + random.random_below(3) * 1_000_000,
            attributes: vec![attribute("n", Value::IntValue(1)); random.random_below(2) as usize],
            ..Event::default()
        });
    }
    for index in 1..random.random_below(4) as u8 {
        let (trace_id, span_id) = (vec![index; 16], vec![index; 8]);
        span.links.push(Link { trace_id, span_id, attributes: random_attributes(random), ..Link::default() });
    }

    let service = [text("shop"), text("pay"), Value::IntValue(5)][random.random_below(3) as usize].clone();
    let attributes = [
        attribute("service.name", service),
        attribute("replicas", Value::IntValue(2)),
        attribute("zone", text("eu")),
    ];
    let resource =
        Resource { attributes: attributes[..=usize::from(id % 3)].to_vec(), ..Resource::default() };
    let scope = InstrumentationScope {
        name: ["http", "db"][usize::from(id % 2)].to_owned(),
        attributes: vec![attribute("level", Value::IntValue((id % 3).into()))],
        ..InstrumentationScope::default()
    };
    record(&resource, scope.encode_to_vec(), &span)
}

/// Calls `check` with a store and its sorted spans, before and after a flush.
fn with_stored_spans(check: impl Fn(&dyn SpanReader, &[SpanRecord])) {
    let mut node = TestShard::new();
    let ids = (1..=60u8).flat_map(|trace| (1..=1 + trace % 7).map(move |id| (trace, id)));
    let mut spans = Vec::from_iter(ids.map(|(trace, id)| random_span(&mut node, trace, id)));
    node.write(&spans);
    sort_spans(&mut spans);

    check(&node.reader(), &spans);
    node.store().flush().unwrap();
    check(&node.reader(), &spans);
}

fn traces(spans: &[SpanRecord]) -> impl DoubleEndedIterator<Item = &[SpanRecord]> {
    spans.chunk_by(|a, b| a.trace_id == b.trace_id)
}

#[test]
fn searches_match_the_decoded_traces() {
    with_stored_spans(|reader, spans| {
        for filter in FILTERS {
            let query = format!("{filter} | select(.size, event.n, link:spanID)");
            let query = TraceqlSearch { query, start_ns: 0, end_ns: 0, limit: 100, spans_per_set: 10 };
            let matcher = TraceqlMatcher::new(&query).unwrap();

            let evaluate = |trace: &[SpanRecord]| {
                matcher.evaluate(&trace[0].trace_id, &RecordSpans(trace), Default::default())
            };
            let expected = Vec::from_iter(traces(spans).rev().filter_map(evaluate));
            assert!(!expected.is_empty(), "{filter} finds nothing");
            assert_eq!(run_search(reader, matcher).items, expected, "{filter}");
        }
    });
}

#[test]
fn metrics_match_the_decoded_traces() {
    let (first_ns, step_ns) = (((T0 + 20) * SECOND_NS) as i64, 20 * SECOND_NS as i64);
    let grid = StepGrid::with_points(first_ns, step_ns, 2);

    with_stored_spans(|reader, spans| {
        for query in
            FILTERS.iter().flat_map(|filter| FUNCTIONS.map(|function| format!("{filter} | {function}")))
        {
            let Body::Series(Series::Of(metric)) = tricord_traceql::parse(&query).unwrap().body else {
                panic!()
            };
            let mut aggregators = [0, 1].map(|_| SpanAggregator::new(&metric, grid, 4));
            for (index, trace) in traces(spans).enumerate() {
                aggregators[index % 2].add_trace(&RecordSpans(trace));
            }

            let request = TraceqlSeries { query: query.clone(), first_ns, step_ns, points: 2, exemplars: 4 };
            let [found, expected] = [
                run_metric(&FullScanReader(reader), &request).0,
                SpanAggregator::finish_all(aggregators.into()),
            ]
            .map(|series| format!("{:?}", finish(&metric, &grid, series, 4)));
            assert_eq!(found, expected, "{query}");
        }
    });
}

#[test]
fn lists_match_the_decoded_spans() {
    let attributes = [
        "",
        "span.size",
        ".zone",
        "span.tags",
        "resource.service.name",
        "status",
        "event:name",
        "link.zone",
        "rootName",
    ];

    with_stored_spans(|reader, spans| {
        let decoded = InMemorySpans(spans.to_vec());
        for (filter, attribute) in
            FILTERS.iter().flat_map(|filter| attributes.map(|attribute| (filter, attribute)))
        {
            assert_eq!(
                list(reader, attribute, filter),
                list(&decoded, attribute, filter),
                "{attribute} {filter}"
            );
        }
    });
}

#[test]
fn tag_searches_match_the_decoded_spans() {
    let tags = [
        ("size", "1"),
        ("size", "3"),
        ("zone", "asia"),
        ("zone", "eu"),
        ("tags", "b"),
        ("tags", r#"["a","b"]"#),
        ("n", "1"),
        ("level", "2"),
        ("error", "true"),
        ("error", "false"),
        ("span.kind", "server"),
    ];

    with_stored_spans(|reader, spans| {
        for (key, value) in tags {
            let (field, value) =
                (SpanField::Anywhere(key.to_owned()), ConditionValue::Text(value.to_owned()));
            let query =
                SearchQuery { limit: 100, ..query(vec![condition(field, ComparisonOp::Equal, value)]) };

            let expected = find(&InMemorySpans(spans.to_vec()), &query);
            assert!(!expected.is_empty(), "{query:?} finds nothing");
            assert_eq!(find(reader, &query), expected, "{query:?}");
        }
    });
}
