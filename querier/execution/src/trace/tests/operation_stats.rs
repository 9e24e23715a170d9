//! Tests the statistics of requests and calls.

use tricord_fragment::operation_stats::{OperationField, OperationStats, OperationStatsQuery};

use super::super::OperationScan;
use super::rollup::{T0, TestShard};
use super::*;

const MS: u64 = 1_000_000;
const START_NS: u64 = T0 * 1_000 * MS;
const INTERNAL: i32 = 1;
const SERVER: i32 = 2;
const CLIENT: i32 = 3;
const PRODUCER: i32 = 4;
const CONSUMER: i32 = 5;

/// Creates a span from its ID and parent, its kind and its start and end in milliseconds. A name of the form
/// `name@host` adds an address, an uppercase name is also a statement, and a trailing `!` makes the span fail with an exception.
fn timed_span(
    service: &str,
    name: &str,
    [id, parent]: [u8; 2],
    kind: i32,
    [start, end]: [u64; 2],
) -> SpanRecord {
    let mut span =
        Span { kind, end_time_unix_nano: START_NS + end * MS, ..span(1, id, parent, START_NS + start * MS) };
    if name.ends_with('!') {
        span.status = Some(Status { code: 2, ..Status::default() });
        let attributes = vec![attribute("exception.type", text(&format!("Error{id}")))];
        span.events = vec![Event { attributes, ..Event::default() }];
    }

    let name = name.trim_end_matches('!');
    let (name, host) = name.split_once('@').unwrap_or((name, ""));
    span.name = name.to_owned();
    span.attributes = vec![attribute("url.full", text(&format!("http://{host}/{id}")))];
    if name.starts_with(char::is_uppercase) {
        span.attributes.push(attribute("db.query.text", text(name)));
    }
    with_service(service, &span)
}

fn scan(source: &dyn SpanReader) -> OperationStats {
    let query = OperationStatsQuery {
        start_ns: START_NS,
        step_ns: 1_000 * MS,
        steps: 2,
        attributes: vec![
            (OperationField::Address, "url.full".to_owned()),
            (OperationField::Statement, "db.query.text".to_owned()),
        ],
        buckets_self_time: true,
        ..OperationStatsQuery::default()
    };
    let scan = OperationScan::new(&query, QueryLimits::default());
    scan.scan(source, &AtomicBool::new(false)).unwrap();
    scan.finish()
}

#[track_caller]
fn check(spans: &[SpanRecord], expected: &[&str]) {
    let stats = scan(&InMemorySpans(spans.to_vec()));
    let lines = stats.operations.iter().map(|(key, operation)| {
        let callee = key.callee.as_ref().map(|callee| &*callee.endpoint);
        let self_ms = operation.cells.iter().map(|cell| cell.self_ns / MS).sum::<u64>();
        let service = key.resource.get("service.name").unwrap();
        let target = callee.unwrap_or(key.text(OperationField::Address));
        format!(
            "{service} {:?} {}>{target} {self_ms}ms {:?} {}",
            key.role, key.endpoint, key.outcome, key.exception
        )
    });
    assert_eq!(lines.map(|line| line.trim_end().to_owned()).collect::<Vec<_>>(), expected);

    let repeated: Vec<SpanRecord> = spans.iter().rev().chain(spans).cloned().collect();
    let node = TestShard::new();
    let reader = || node.reader();
    node.write(&repeated);
    assert_eq!(scan(&reader()), stats, "buffered");

    node.store().flush().unwrap();
    assert_eq!(scan(&reader()), stats, "flushed");
}

#[test]
fn parallel_calls_count_once_and_internal_spans_are_transparent() {
    let spans = [
        timed_span("a", "get!", [1, 0], SERVER, [1, 101]),
        timed_span("a", "handler", [2, 1], INTERNAL, [2, 100]),
        timed_span("a", "call@b!", [3, 2], CLIENT, [11, 71]),
        timed_span("a", "dns", [4, 3], CLIENT, [11, 12]),
        timed_span("a", "orm@db", [5, 2], CLIENT, [21, 91]),
        timed_span("a", "driver@db", [6, 5], CLIENT, [21, 81]),
        // The clock of this service is ahead.
        timed_span("b", "list!", [7, 3], SERVER, [500, 550]),
    ];
    let expected = [
        "a Serve get> 30ms InheritedFailure Error1",
        "a Call get>list 10ms InheritedFailure Error3",
        "a Call get>db 60ms Success",
        "b Serve list> 50ms OwnFailure Error7",
    ];
    check(&spans, &expected);
}

#[test]
fn a_handshake_inside_a_statement_does_not_replace_it() {
    let spans = [
        timed_span("a", "get!", [1, 0], SERVER, [1, 101]),
        timed_span("a", "INCR@cache!", [2, 1], CLIENT, [2, 92]),
        timed_span("a", "HELLO@cache!", [3, 2], CLIENT, [3, 4]),
    ];
    check(&spans, &["a Serve get> 10ms InheritedFailure Error1", "a Call get>cache 90ms OwnFailure Error2"]);
}

#[test]
fn a_producer_does_not_wait_for_its_consumer() {
    let spans = [
        timed_span("a", "send", [1, 0], PRODUCER, [1, 3]),
        timed_span("b", "process!", [2, 1], CONSUMER, [2, 52]),
    ];
    check(&spans, &["a Produce >process 2ms Success", "b Consume process> 50ms OwnFailure Error2"]);
}

#[test]
fn calls_without_client_spans_or_with_shared_ids_are_found() {
    let expected = ["a Serve get> 10ms Success", "a Call get>list 0ms Success", "b Serve list> 20ms Success"];
    let root = timed_span("a", "get", [1, 0], SERVER, [1, 31]);
    let callee = timed_span("b", "list", [2, 1], SERVER, [5, 25]);
    check(&[root.clone(), callee.clone()], &expected);
    check(&[root, timed_span("a", "call", [2, 1], CLIENT, [5, 25]), callee], &expected);
}

#[test]
fn spans_in_a_cycle_or_outside_the_steps_are_omitted() {
    let spans = [
        timed_span("a", "first", [1, 2], SERVER, [1, 2]),
        timed_span("b", "second", [2, 1], SERVER, [1, 2]),
        timed_span("c", "late", [3, 0], SERVER, [2_001, 2_002]),
    ];
    check(&spans, &[]);
}
