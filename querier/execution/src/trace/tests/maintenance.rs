//! Tests that the points at which a store seals, merges, flushes, restarts and compacts never change a response.

use std::sync::Arc;

use tricord_fragment::trace::{TraceById, TraceqlSearch, TraceqlSeries, TraceqlValues};
use tricord_fragment::{Fragment, FragmentBody, PartialBody};
use tricord_model::Tenant;
use tricord_runtime::MemoryBudget;
use tricord_storage::traces::sort_spans;

use super::rollup::{SHARD, T0, TestShard, WINDOW_S};
use super::*;
use crate::task::FragmentTask;

const SECOND_NS: u64 = 1_000_000_000;
/// The window boundary around which all spans start.
const BOUNDARY_NS: u64 = (T0 + WINDOW_S) * SECOND_NS;
const BOUNDARY_MS: i64 = (BOUNDARY_NS / 1_000_000) as i64;
const WRITES: u64 = 32;
/// The ID, parent and service of each span of a trace.
const TRACE_TREE: [(u8, u8, &str); 5] =
    [(1, 0, "shop"), (2, 1, "pay"), (3, 1, "mail"), (4, 2, "pay"), (5, 3, "shop")];

/// Generates the spans of one trace. Their start times are unrelated to their depth-first order.
fn generate_trace(random: &mut TestShard, trace: u8) -> [SpanRecord; 5] {
    let start_ns = BOUNDARY_NS - 20 * SECOND_NS + random.random_below(30) * SECOND_NS;

    TRACE_TREE.map(|(id, parent, service)| {
        let mut span = span(trace, id, parent, start_ns + random.random_below(6) * SECOND_NS / 2);
        span.end_time_unix_nano = span.start_time_unix_nano + 5_000_000 + u64::from(trace);
        span.attributes = vec![attribute("route", text(&format!("/{}", random.random_below(4))))];
        if random.random_below(10) == 0 {
            span.status = Some(Status { code: 2, message: "failed".to_owned() });
            span.events = vec![Event { name: "exception".to_owned(), ..Event::default() }];
        }

        let mut record = with_service(service, &span);
        match random.random_below(30) {
            0 => record.resource = Vec::new().into(),
            // An unknown field.
            1 => record.span = [&record.span[..], &[0xa0, 6, 1]].concat().into(),
            _ => {}
        }
        record
    })
}

/// Generates writes in which some spans arrive apart from their trace, and some arrive twice.
fn generate_writes(random: &mut TestShard) -> Vec<Vec<SpanRecord>> {
    let mut writes = vec![Vec::new(); WRITES as usize];
    for trace in 1..=250u8 {
        let usual_write = usize::from(trace) % writes.len();
        for span in generate_trace(random, trace) {
            let other_write = random.random_below(WRITES) as usize;
            let targets = match random.random_below(20) {
                0 => vec![other_write],
                1 => vec![usual_write, other_write],
                _ => vec![usual_write],
            };
            targets.into_iter().for_each(|target| writes[target].push(span.clone()));
        }
    }
    writes
}

fn metric(query: &str) -> FragmentBody {
    FragmentBody::TraceqlSeries(TraceqlSeries {
        query: query.to_owned(),
        first_ns: BOUNDARY_NS as i64,
        step_ns: 60 * SECOND_NS as i64,
        points: 2,
        exemplars: 0,
    })
}

fn searches_and_metrics() -> Vec<FragmentBody> {
    let equals = |field: SpanField, value: &str| {
        let conditions = vec![condition(field, ComparisonOp::Equal, ConditionValue::Text(value.to_owned()))];
        FragmentBody::TraceSearch(SearchQuery { spans_per_trace: 1, ..query(conditions) })
    };
    let traceql = |query: &str| {
        let query = query.to_owned();
        FragmentBody::Traceql(TraceqlSearch { query, start_ns: 0, end_ns: 0, limit: 30, spans_per_set: 2 })
    };

    vec![
        equals(SpanField::Resource("service.name".to_owned()), "pay"),
        equals(SpanField::Anywhere("error".to_owned()), "true"),
        traceql("{}"),
        traceql(r#"{ event:name = "exception" } | select(span.route)"#),
        traceql(r#"{ resource.service.name = "shop" } >> { status = error }"#),
        metric("{} | rate() by(resource.service.name, name)"),
        metric(r#"{ resource.service.name = "pay" } | histogram_over_time(duration)"#),
        metric(r#"{ resource.service.name = "mail" } | max_over_time(duration) by(span.route)"#),
        metric("{ status = error } > {} | count_over_time() by(rootServiceName)"),
    ]
}

fn list_queries() -> Vec<FragmentBody> {
    let start_ns = T0 * SECOND_NS;
    let end_ns = BOUNDARY_NS + WINDOW_S * SECOND_NS;
    let values = |attribute: &str, query: &str| {
        let attribute = attribute.to_owned();
        FragmentBody::TraceqlValues(TraceqlValues {
            attribute,
            query: query.to_owned(),
            start_ns,
            end_ns,
            limit: 0,
        })
    };

    vec![
        FragmentBody::Operations { service: String::new(), start_ns, end_ns },
        FragmentBody::Operations { service: "pay".to_owned(), start_ns, end_ns },
        values("", "{}"),
        values("resource.service.name", "{}"),
        values("span.route", r#"{ resource.service.name = "mail" && status = error }"#),
    ]
}

/// The body of a partial in a form that can be compared.
#[derive(Debug, PartialEq)]
enum Response {
    Spans(Vec<SpanRecord>),
    Series(tricord_traceql::metric::PartialSeries),
    Other(String),
}

fn run(node: &TestShard, body: FragmentBody, horizon_ms: i64) -> Response {
    let limits = QueryLimits::default();
    let fragment = Fragment { now_ms: BOUNDARY_MS + 60_000, horizon_ms, expired_logs: vec![], limits, body };
    let store = Arc::clone(node.store());
    let memory = MemoryBudget::new(1 << 30);
    let task =
        FragmentTask::new(store, Tenant::default(), vec![SHARD], fragment, &memory, Arc::default()).unwrap();

    task.work(&|_| {}).unwrap();
    match task.finish().unwrap().body {
        PartialBody::Spans(spans) => Response::Spans(spans),
        PartialBody::SpanSeries(series) => Response::Series(series),
        other => Response::Other(format!("{other:?}")),
    }
}

/// Compares counts and lookups by ID with the sorted, distinct spans that are within retention.
fn check_against_input(node: &TestShard, spans: &[SpanRecord], horizon_ms: i64) {
    let pay_resource = with_service("pay", &span(1, 1, 0, 0)).resource;
    let pay_count = spans.iter().filter(|span| span.resource == pay_resource).count();
    let error_count =
        spans.iter().filter(|span| Span::decode(&span.span[..]).unwrap().status.is_some()).count();

    for (filter, expected) in [
        (r#"{ resource.service.name = "pay" }"#, pay_count),
        ("{ status = error }", error_count),
        ("{}", spans.len()),
    ] {
        // Roll-ups cannot serve the second query.
        for grouping in ["", "by(span.route)"] {
            let query = format!("{filter} | count_over_time() {grouping}");
            let Response::Series(series) = run(node, metric(&query), horizon_ms) else {
                panic!("expected series")
            };
            assert_eq!(series.span_count(), expected as u64, "{query}");
        }
    }

    for trace in spans.chunk_by(|a, b| a.trace_id == b.trace_id).step_by(10) {
        let body =
            FragmentBody::TraceById(TraceById { trace_id: trace[0].trace_id.0, start_ns: 0, end_ns: 0 });
        assert_eq!(run(node, body, horizon_ms), Response::Spans(trace.to_vec()));
    }
}

fn maintain_randomly(random: &mut TestShard, node: &mut TestShard) {
    match random.random_below(12) {
        // The first call starts the age of the buffers, and the second seals and merges them.
        0..=4 => {
            [0, 60_000].into_iter().for_each(|now_ms| node.store().maintain_segments(now_ms, 1).unwrap())
        }
        5 | 6 => {
            node.store().flush().unwrap();
        }
        7 => {
            node.store().compact(i64::MAX / 2, true, &|_| true).unwrap();
        }
        8 => node.reopen(),
        _ => {}
    }
}

#[test]
fn maintenance_never_changes_a_response() {
    let mut reference = TestShard::new();
    let mut nodes = [TestShard::new(), TestShard::new(), TestShard::new()];
    let writes = generate_writes(&mut reference);
    let mut written: Vec<SpanRecord> = Vec::new();

    for (round, horizon_ms) in writes.chunks(writes.len() / 4).zip([0, 0, BOUNDARY_MS - 10_250, 0]) {
        for spans in round {
            written.extend_from_slice(spans);
            reference.write(spans);
            for node in &mut nodes {
                node.write(spans);
                maintain_randomly(&mut reference, node);
            }
        }

        let mut retained = written.clone();
        retained.retain(|span| span.start_ms() >= horizon_ms);
        sort_spans(&mut retained);
        nodes.iter().for_each(|node| check_against_input(node, &retained, horizon_ms));

        for body in searches_and_metrics().into_iter().chain(list_queries()) {
            let expected = run(&reference, body.clone(), horizon_ms);
            for node in &nodes {
                assert_eq!(
                    run(node, body.clone(), horizon_ms),
                    expected,
                    "{body:?} after {} spans",
                    written.len()
                );
            }
        }
    }
}
