//! Tests for trace search on in-memory spans, including the queries of Jaeger's storage suite.

mod columns;
mod conditions;
mod fragments;
mod indexed_lists;
mod large_traces;
mod maintenance;
mod operation_stats;
mod rollup;
mod sampling;

use std::path::Path;
use std::sync::atomic::AtomicBool;

use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::{AnyValue, ArrayValue, KeyValue, any_value::Value};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::{Span, Status, span::Event, span::Link};
use prost::Message;
use tricord_fragment::QueryLimits;
use tricord_fragment::trace::{
    ComparisonOp, ConditionValue, SearchQuery, SpanCondition, SpanField, TraceSummary, TraceqlValues,
};
use tricord_model::{SpanRecord, TraceId};

use super::batch::ScanBatch;
use super::search::{ConditionMatcher, ScanResult, TraceMatcher, TraceSearch};
use super::span_reader::{BatchVisitor, SpanReader};
use super::{lists, search};
use tricord_storage::{
    self as storage,
    traces::{BlockPredicate, ContextVisitor, LongTraces},
};

struct InMemorySpans(Vec<SpanRecord>);

impl SpanReader for InMemorySpans {
    fn visit_trace(
        &self,
        id: &TraceId,
        (start_ns, end_ns): (u64, u64),
        visit: &mut dyn FnMut(Vec<SpanRecord>) -> Result<(), storage::Error>,
    ) -> Result<(), storage::Error> {
        let range = start_ns..=end_ns;
        let spans = self.0.iter().filter(|span| span.trace_id == *id && range.contains(&span.start_ns));
        visit(spans.cloned().collect())
    }

    fn visit_batches(
        &self,
        _: (u64, u64),
        _: u64,
        _: &BlockPredicate,
        visit: BatchVisitor<'_>,
    ) -> Result<(), storage::Error> {
        const WINDOW_NS: u64 = 1_800_000_000_000;
        let mut spans = self.0.clone();
        spans.sort_by_key(|span| (std::cmp::Reverse(span.start_ns / WINDOW_NS), span.trace_id));
        for window in spans.chunk_by(|a, b| a.start_ns / WINDOW_NS == b.start_ns / WINDOW_NS) {
            let start_ns = window[0].start_ns / WINDOW_NS * WINDOW_NS;
            let total_spans = |id: &TraceId| self.0.iter().filter(|span| span.trace_id == *id).count();
            let is_complete = |id: &TraceId, _| {
                Ok(total_spans(id) == window.iter().filter(|span| span.trace_id == *id).count())
            };
            if visit(ScanBatch::Records(window), start_ns..start_ns + WINDOW_NS, &is_complete)?.is_break() {
                break;
            }
        }
        Ok(())
    }

    fn long_traces(&self, _: (u64, u64)) -> Result<LongTraces, storage::Error> {
        Ok(LongTraces::new())
    }

    fn visit_contexts(&self, range: (u64, u64), visit: ContextVisitor<'_>) -> Result<(), storage::Error> {
        let spans = self.0.iter().filter(|span| (range.0..=range.1).contains(&span.start_ns));
        spans.for_each(|span| visit(span.resource[..].into(), span.scope[..].into()));
        Ok(())
    }
}

fn text(value: &str) -> Value {
    Value::StringValue(value.to_owned())
}

fn attribute(key: &str, value: Value) -> KeyValue {
    KeyValue { key: key.to_owned(), value: Some(AnyValue { value: Some(value) }), ..KeyValue::default() }
}

fn record(resource: &Resource, scope: Vec<u8>, span: &Span) -> SpanRecord {
    SpanRecord {
        trace_id: TraceId(span.trace_id.clone().try_into().unwrap()),
        span_id: span.span_id.clone().try_into().unwrap(),
        start_ns: span.start_time_unix_nano,
        end_ns: span.end_time_unix_nano,
        resource: resource.encode_to_vec().into(),
        scope: scope.into(),
        span: span.encode_to_vec().into(),
        ..SpanRecord::default()
    }
}

/// Creates a span that lasts `100 * trace` nanoseconds. A `parent` of 0 makes it a root.
fn span(trace: u8, id: u8, parent: u8, start_ns: u64) -> Span {
    Span {
        trace_id: vec![trace; 16],
        span_id: vec![id; 8],
        parent_span_id: if parent == 0 { vec![] } else { vec![parent; 8] },
        name: format!("op-{id}"),
        start_time_unix_nano: start_ns,
        end_time_unix_nano: start_ns + 100 * u64::from(trace),
        ..Span::default()
    }
}

fn with_service(service: &str, span: &Span) -> SpanRecord {
    let attributes = vec![attribute("service.name", text(service)), attribute("zone", text("eu"))];
    record(&Resource { attributes, ..Resource::default() }, vec![], span)
}

fn condition(field: SpanField, op: ComparisonOp, value: ConditionValue) -> SpanCondition {
    SpanCondition::new(field, op, value)
}

fn query(conditions: Vec<SpanCondition>) -> SearchQuery {
    SearchQuery {
        conditions,
        start_ns: 0,
        end_ns: 0,
        min_trace_ns: 0,
        max_trace_ns: 0,
        limit: 20,
        spans_per_trace: 3,
        ids_only: false,
    }
}

/// Runs a search in a single pass.
fn run_search(source: &dyn SpanReader, matcher: impl TraceMatcher + 'static) -> ScanResult<TraceSummary> {
    let search = TraceSearch::new(Box::new(matcher), 0, QueryLimits::default(), Default::default());
    search.scan(source, &[], 0).unwrap();
    while let Some(trace) = search.pop_deferred() {
        search.assemble(source, &trace).unwrap();
    }
    search.finish().unwrap()
}

fn find(source: &dyn SpanReader, query: &SearchQuery) -> Vec<TraceSummary> {
    run_search(source, ConditionMatcher::new(query).unwrap()).items
}

/// Lists the values of an attribute, or the attribute names if it is empty.
fn list(source: &dyn SpanReader, attribute: &str, query: &str) -> Vec<String> {
    let (attribute, query) = (attribute.to_owned(), query.to_owned());
    let query = TraceqlValues { attribute, query, start_ns: 0, end_ns: 0, limit: 0 };
    lists::traceql_values(source, &query, &AtomicBool::new(false)).unwrap().items
}

fn rich_span() -> SpanRecord {
    let mut rich = span(1, 1, 7, 1000);
    rich.kind = 2;
    rich.status = Some(Status { message: "it broke".into(), code: 2 });
    rich.attributes = vec![
        attribute("http.status_code", Value::IntValue(503)),
        attribute("zone", text("us")),
        attribute("ratio", Value::DoubleValue(0.5)),
        attribute("retried", Value::BoolValue(true)),
        attribute(
            "tags",
            Value::ArrayValue(ArrayValue {
                values: vec![AnyValue { value: Some(text("a")) }, AnyValue { value: Some(text("b")) }],
            }),
        ),
    ];
    let attributes = vec![attribute("level", text("warn"))];
    rich.events = vec![Event { name: "exception".into(), attributes, ..Event::default() }];
    with_service("shop", &rich)
}

#[test]
fn orders_traces_newest_first_then_by_id() {
    const HOUR: u64 = 3_600_000_000_000;
    let mut spans = Vec::new();
    for trace in 1..=9u8 {
        let start = HOUR * 100 + HOUR * u64::from(trace / 2);
        spans.push(with_service("a", &span(trace, 1, 0, start)));
        spans.push(with_service("b", &span(trace, 2, 1, start + 50)));
    }
    let source = InMemorySpans(spans);
    let mut request =
        query(vec![condition(SpanField::Name, ComparisonOp::Equal, ConditionValue::Text("op-2".into()))]);
    request.limit = 5;
    let found = find(&source, &request);
    let ids: Vec<u8> = found.iter().map(|trace| trace.trace_id[0]).collect();
    assert_eq!(ids, [8, 9, 6, 7, 4]);
    let first = &found[0];
    assert_eq!((first.root_service.as_str(), first.root_name.as_str(), first.spans), ("a", "op-1", 2));
    assert_eq!((first.start_ns, first.duration_ns), (HOUR * 104, 850));
    assert_eq!((first.matched.len(), first.matched_total), (1, 1));
    assert_eq!(first.services, [("a".to_owned(), 1, 0), ("b".to_owned(), 1, 0)]);
    request.max_trace_ns = 550;
    let ids: Vec<u8> = find(&source, &request).iter().map(|trace| trace.trace_id[0]).collect();
    assert_eq!(ids, [4, 5, 2, 3, 1]);
    request.conditions.push(condition(
        SpanField::RootServiceName,
        ComparisonOp::Equal,
        ConditionValue::Text("b".into()),
    ));
    assert_eq!(find(&source, &request), []);
}

#[test]
fn early_termination_finds_newest_traces() {
    const MINUTE: u64 = 60_000_000_000;
    let mut spans = Vec::new();
    for index in 0..40_000u64 {
        let mut root = span(1, 1, 0, MINUTE * 600 + index * MINUTE / 50);
        root.trace_id = [&[1u8; 8], index.to_be_bytes().as_slice()].concat();
        spans.push(with_service("a", &root));
    }
    let total = spans.len();
    let source = InMemorySpans(spans);
    let found = run_search(&source, ConditionMatcher::new(&query(vec![])).unwrap());
    let ids: Vec<u64> =
        found.items.iter().map(|trace| u64::from_be_bytes(trace.trace_id[8..].try_into().unwrap())).collect();
    assert_eq!(ids, (39_980..40_000).rev().collect::<Vec<_>>());
    assert!((found.spans as usize) < total, "the scan did not stop early");
}

#[test]
fn lists_tags_and_values() {
    let source = InMemorySpans(vec![
        rich_span(),
        with_service("pay", &span(2, 2, 0, 5)),
        with_service("pay", &span(3, 2, 0, 6)),
    ]);
    let tags = list(&source, "", "{}");
    for tag in ["resource\0service.name", "span\0http.status_code", "event\0level"] {
        assert!(tags.iter().any(|found| found == tag), "{tag:?} is not in {tags:?}");
    }
    assert_eq!(list(&source, "resource.service.name", "{}"), ["string\0pay", "string\0shop"]);
    assert_eq!(list(&source, "span.http.status_code", "{}"), ["int\u{0}503"]);
    assert_eq!(list(&source, "status", "{}"), ["keyword\0error", "keyword\0unset"]);
    assert_eq!(list(&source, "rootServiceName", "{}"), ["string\0pay"]);
    assert_eq!(list(&source, "name", "{ status = error }"), ["string\0op-1"]);
}

fn load_fixture(path: &Path) -> Vec<SpanRecord> {
    let json = std::fs::read(path).unwrap();
    let request: ExportTraceServiceRequest = serde_json::from_slice(&json).unwrap();
    let mut records = Vec::new();
    for resource_spans in &request.resource_spans {
        let resource = resource_spans.resource.clone().unwrap_or_default();
        for scope_spans in &resource_spans.scope_spans {
            let scope = scope_spans.scope.clone().unwrap_or_default().encode_to_vec();
            records.extend(scope_spans.spans.iter().map(|span| record(&resource, scope.clone(), span)));
        }
    }
    records
}

/// Converts a timestamp such as `2017-01-26T15:46:31.639875Z` to nanoseconds. All fixtures are from January
/// 25 and 26, 2017.
fn fixture_time(text: &str) -> u64 {
    let number = |range: std::ops::Range<usize>| text[range].parse::<u64>().unwrap();
    assert_eq!(&text[..8], "2017-01-");
    let days = 17_167 + number(8..10) - 1;
    let seconds = ((days * 24 + number(11..13)) * 60 + number(14..16)) * 60 + number(17..19);
    seconds * 1_000_000_000 + number(20..26) * 1000
}

/// Runs the queries of Jaeger's storage suite. The fixtures must be located next to the checkout.
#[test]
#[ignore = "needs ../shared/jaeger-fixtures"]
fn passes_jaeger_storage_suite() {
    let dir =
        Path::new(&std::env::var("CARGO_MANIFEST_DIR").unwrap()).join("../../../shared/jaeger-fixtures");
    let mut names = Vec::new();
    let mut spans = Vec::new();
    for entry in std::fs::read_dir(dir.join("traces")).unwrap() {
        let path = entry.unwrap().path();
        let records = load_fixture(&path);
        names.push((path.file_stem().unwrap().to_str().unwrap().to_owned(), records[0].trace_id.0));
        spans.extend(records);
    }
    let source = InMemorySpans(spans);
    let queries: serde_json::Value =
        serde_json::from_slice(&std::fs::read(dir.join("queries.json")).unwrap()).unwrap();
    let cases = queries.as_array().unwrap();
    for case in cases {
        let request = &case["Query"];
        let name = |key: &str| request[key].as_str().unwrap().to_owned();
        let service = SpanField::Resource("service.name".into());
        let mut conditions =
            vec![condition(service, ComparisonOp::Equal, ConditionValue::Text(name("ServiceName")))];
        if !name("OperationName").is_empty() {
            conditions.push(condition(
                SpanField::Name,
                ComparisonOp::Equal,
                ConditionValue::Text(name("OperationName")),
            ));
        }
        for (key, op) in
            [("DurationMin", ComparisonOp::GreaterOrEqual), ("DurationMax", ComparisonOp::LessOrEqual)]
        {
            let bound = request[key].as_i64().unwrap();
            if bound > 0 {
                conditions.push(condition(SpanField::Duration, op, ConditionValue::Int(bound)));
            }
        }
        for (key, value) in request["Tags"].as_object().into_iter().flatten() {
            let value = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            conditions.push(condition(
                SpanField::Anywhere(key.clone()),
                ComparisonOp::Equal,
                ConditionValue::Text(value),
            ));
        }
        let mut search_query = query(conditions);
        search_query.limit = request["NumTraces"].as_u64().unwrap() as u32;
        search_query.start_ns = fixture_time(request["StartTimeMin"].as_str().unwrap());
        search_query.end_ns = fixture_time(request["StartTimeMax"].as_str().unwrap());
        let mut found: Vec<&str> = Vec::new();
        for trace in find(&source, &search_query) {
            found.extend(names.iter().filter(|(_, id)| *id == trace.trace_id).map(|(name, _)| name.as_str()));
        }
        found.sort_unstable();
        let expected: Vec<&str> =
            case["ExpectedFixtures"].as_array().unwrap().iter().map(|name| name.as_str().unwrap()).collect();
        assert_eq!(found, expected, "{}", case["Caption"]);
    }
    assert_eq!(cases.len(), 25);
}
