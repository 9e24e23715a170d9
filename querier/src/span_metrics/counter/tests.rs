//! Tests for counting spans and service graph edges.

use bytes::Bytes;
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue, any_value};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::{Span as Sent, Status, span::Link};
use prost::Message;
use tricord_model::{ReceiptsWriter, SpanRecord, TraceId, encode_spans_with_note};

use super::super::labels::values;
use super::super::span::kind::{CLIENT, CONSUMER, INTERNAL, PRODUCER, SERVER};
use super::*;

fn attributes(all: &[(&str, &str)]) -> Vec<KeyValue> {
    let pair = |(key, value): &(&str, &str)| KeyValue {
        key: (*key).to_owned(),
        value: Some(AnyValue { value: Some(any_value::Value::StringValue((*value).to_owned())) }),
        ..KeyValue::default()
    };
    all.iter().map(pair).collect()
}

/// Creates a span that lasts `id` milliseconds.
fn span(service: &str, kind: u8, id: u8, parent: u8, of: &[(&str, &str)]) -> SpanRecord {
    let sent = Sent {
        name: format!("work {kind}"),
        trace_state: of.iter().filter(|(key, _)| *key == "state").map(|(_, state)| *state).collect(),
        kind: i32::from(kind),
        parent_span_id: if parent == 0 { Vec::new() } else { vec![parent; 8] },
        attributes: attributes(of),
        status: of.iter().any(|(key, _)| *key == "error").then(|| Status { code: 2, ..Status::default() }),
        links: of
            .iter()
            .filter(|(key, _)| *key == "link")
            .map(|(_, id)| Link {
                trace_id: vec![7; 16],
                span_id: vec![id.parse().unwrap(); 8],
                ..Link::default()
            })
            .collect(),
        ..Sent::default()
    };
    let resource = Resource { attributes: attributes(&[("service.name", service)]), ..Resource::default() };
    SpanRecord {
        trace_id: TraceId([7; 16]),
        span_id: [id; 8],
        start_ns: 1_000_000_000,
        end_ns: 1_000_000_000 + u64::from(id) * 1_000_000,
        resource: resource.encode_to_vec().into(),
        resource_schema_url: String::new(),
        scope: Bytes::new(),
        scope_schema_url: String::new(),
        span: sent.encode_to_vec().into(),
    }
}

struct Shard(Counter, Tenant);

impl Shard {
    fn new(config: &SpanMetricsConfig) -> Self {
        Self(Counter::new(Arc::new(Rules::new(config))), Tenant::default())
    }

    fn add(&mut self, spans: &[SpanRecord]) {
        self.0.add(&self.1, &encode_spans_with_note(spans, b"x")).unwrap();
    }

    /// Adds the receipts that the WAL holds for consumer spans in other traces.
    fn add_receipts(&mut self, spans: &[SpanRecord]) {
        let mut receipts = ReceiptsWriter::default();
        spans.iter().flat_map(Receipt::of).for_each(|receipt| receipts.push(&receipt));
        // In a real entry, the receipts follow the entry's hash.
        let note = [&[1; 9], receipts.bytes()].concat();
        self.0.add(&self.1, &encode_spans_with_note(&[], &note)).unwrap();
    }

    fn end(&mut self) -> Counted {
        self.0.end().pop().map(|(_, counted)| counted).unwrap_or_default()
    }

    /// Ends a period and returns its edges with their request and failure counts.
    fn edges(&mut self) -> Vec<(String, u64, u64)> {
        let text = |key: &Key| values(key).collect::<Vec<_>>().join(" ");
        let edges = self.end().edges;
        let mut all: Vec<_> = edges.iter().map(|(key, of)| (text(key), of.count, of.failed)).collect();
        all.sort();
        all
    }
}

fn edge(text: &str, count: u64, failed: u64) -> (String, u64, u64) {
    (text.to_owned(), count, failed)
}

#[test]
fn spans_count_by_labels_and_once() {
    let config =
        SpanMetricsConfig { dimensions: vec!["http.route".to_owned()], ..SpanMetricsConfig::default() };
    let mut shard = Shard::new(&config);
    let all = [
        span("shop", INTERNAL, 1, 0, &[]),
        span("shop", INTERNAL, 2, 0, &[]),
        span("shop", INTERNAL, 3, 0, &[("http.route", "/a")]),
        span("shop", INTERNAL, 4, 0, &[("error", "")]),
    ];
    shard.add(&all);
    shard.add(&all[1..]);
    let first = shard.end();
    let mut counts: Vec<_> =
        first.calls.values().map(|calls| (calls.durations.count, calls.durations.sum())).collect();
    counts.sort_by(|a, b| a.partial_cmp(b).unwrap());
    assert_eq!(counts, [(1, 0.003), (1, 0.004), (2, 0.003)]);
    let key = first.calls.keys().find(|key| values(key).any(|value| value == "/a")).unwrap();
    assert_eq!(values(key).collect::<Vec<_>>(), ["shop", "work 1", "\u{1}\0", "/a"]);
    shard.add(&all);
    assert!(shard.end().calls.is_empty(), "they came in the period before");
}

#[test]
fn halves_find_each_other_in_any_order() {
    let mut shard = Shard::new(&SpanMetricsConfig::default());
    let (client, server) = (span("web", CLIENT, 2, 1, &[]), span("shop", SERVER, 3, 2, &[("error", "")]));
    for pair in [[client.clone(), server.clone()], [server.clone(), client.clone()]] {
        shard.add(&pair);
        assert_eq!(shard.edges(), [edge("web shop ", 1, 1)]);
        // Expire the deduplication state before the spans are added again.
        (0..2).for_each(|_| drop(shard.end()));
        // If the second span arrives in the next period, the edge is counted in that period.
        shard.add(&pair[..1]);
        assert_eq!(shard.edges(), []);
        shard.add(&pair[1..]);
        assert_eq!(shard.edges(), [edge("web shop ", 1, 1)]);
        assert_eq!(shard.edges(), []);
        (0..2).for_each(|_| drop(shard.end()));
    }
}

#[test]
fn databases_queues_and_those_without_spans_are_in_the_graph() {
    let mut shard = Shard::new(&SpanMetricsConfig::default());
    shard.add(&[
        span("shop", SERVER, 1, 0, &[]),
        span("shop", CLIENT, 2, 1, &[("db.system", "postgresql"), ("db.name", "orders")]),
        span("shop", CLIENT, 3, 1, &[("db.system.name", "redis"), ("server.address", "cache")]),
        span("shop", CLIENT, 4, 1, &[("peer.service", "bank"), ("error", "")]),
        span("shop", CLIENT, 5, 1, &[]),
        span("shop", PRODUCER, 6, 1, &[]),
        span("mail", CONSUMER, 7, 6, &[]),
        span("audit", CONSUMER, 8, 0, &[("link", "6")]),
    ]);
    let at_once = [
        edge("shop audit messaging_system", 1, 0),
        edge("shop cache database", 1, 0),
        edge("shop mail messaging_system", 1, 0),
        edge("shop orders database", 1, 0),
        edge("user shop virtual_node", 1, 0),
    ];
    assert_eq!(shard.edges(), at_once);
    assert_eq!(shard.edges(), [edge("shop bank virtual_node", 1, 1)], "nobody has answered for long enough");
    assert!(shard.0.end().is_empty() && shard.0.tenants.is_empty());
}

#[test]
fn messages_are_taken_in_other_traces_too() {
    let mut shard = Shard::new(&SpanMetricsConfig::default());
    let sent = [span("shop", PRODUCER, 6, 1, &[]), span("shop", PRODUCER, 7, 1, &[])];
    let elsewhere = |id: u8, of: &[(&str, &str)]| {
        let spans = span("mail", CONSUMER, id, 0, of);
        SpanRecord { trace_id: TraceId([9; 16]), ..spans }
    };
    let taken =
        [elsewhere(8, &[("link", "6"), ("link", "7")]), elsewhere(9, &[("link", "6"), ("error", "")])];
    for is_first in [true, false] {
        if is_first {
            shard.add_receipts(&taken);
        }
        shard.add(&sent);
        // Clients retry unacknowledged writes.
        (0..2).for_each(|_| shard.add_receipts(&taken));
        assert_eq!(shard.edges(), [edge("shop mail messaging_system", 3, 1)]);
        (0..2).for_each(|_| drop(shard.end()));
    }
    assert!(shard.0.tenants.is_empty());
}

#[test]
fn each_message_counts_whoever_comes_first() {
    let mut shard = Shard::new(&SpanMetricsConfig::default());
    let sent = [span("shop", PRODUCER, 6, 1, &[]), span("shop", PRODUCER, 7, 1, &[])];
    let taken = [
        // A span that fetches messages from a queue is not their producer.
        span("mail", CLIENT, 8, 1, &[]),
        span("mail", CONSUMER, 9, 8, &[("link", "6"), ("link", "7"), ("link", "6")]),
    ];
    for order in [[&sent, &taken], [&taken, &sent]] {
        order.into_iter().for_each(|spans| shard.add(spans));
        assert_eq!(shard.edges(), [edge("shop mail messaging_system", 2, 0)]);
        (0..2).for_each(|_| drop(shard.end()));
    }
}

#[test]
fn spans_count_for_those_that_samplers_left_out() {
    let mut shard = Shard::new(&SpanMetricsConfig::default());
    // The trace's randomness value is high enough that weights are not rounded up.
    let (quarter, eighth) = (("state", "ot=th:c;rv:ffffffffffffff"), ("state", "ot=th:e;rv:ffffffffffffff"));
    let taken = span("mail", CONSUMER, 5, 0, &[("link", "4"), quarter]);
    shard.add(&[
        span("web", CLIENT, 2, 1, &[quarter]),
        span("shop", SERVER, 3, 2, &[eighth, ("error", "")]),
        span("shop", PRODUCER, 4, 3, &[eighth]),
    ]);
    shard.add_receipts(&[SpanRecord { trace_id: TraceId([9; 16]), ..taken }]);
    let counted = shard.end();
    let mut calls: Vec<_> =
        counted.calls.values().map(|of| (of.durations.count, of.durations.sum())).collect();
    calls.sort_by(|a, b| a.partial_cmp(b).unwrap());
    assert_eq!(calls, [(4, 0.008), (8, 0.024), (8, 0.032)]);
    let edges: Vec<_> = counted.edges.values().map(|of| (of.count, of.failed)).collect();
    // Both spans of a call are sampled by one randomness value. The spans of a message in two traces are
    // sampled independently.
    assert!(edges.len() == 2 && edges.contains(&(8, 8)) && edges.contains(&(32, 0)), "{edges:?}");
    for edge in counted.edges.values() {
        assert_eq!((edge.client.count, edge.server.count), (edge.count, edge.count));
    }
}

#[test]
fn calls_are_told_apart_by_the_entry_point_of_their_trace() {
    let config = SpanMetricsConfig { by_trace_root: true, ..SpanMetricsConfig::default() };
    let mut shard = Shard::new(&config);
    shard.add(&[span("shop", SERVER, 3, 2, &[])]);
    assert!(shard.end().calls.is_empty(), "its root may still come");
    shard.add(&[span("web", SERVER, 1, 0, &[])]);
    let text = |counted: &Counted| {
        counted.calls.keys().map(|key| values(key).collect::<Vec<_>>().join(" ")).collect::<Vec<_>>()
    };
    assert_eq!(text(&shard.end()), ["shop work 2 \u{2}\0 web work 2"]);
    assert_eq!(text(&shard.end()), ["web work 2 \u{2}\0 web work 2"]);
    assert!(shard.0.tenants.is_empty() || shard.end().calls.is_empty());
}

/// A new primary starts counting two periods earlier and must get the same result.
#[test]
fn a_period_is_a_function_of_its_entries_and_of_those_of_two_before() {
    let periods: Vec<Vec<SpanRecord>> = (0..12u8)
        .map(|period| {
            let at = |step: u8| period * 3 + step + 1;
            vec![
                span("a", CLIENT, at(0), 100, &[("peer.service", "b")]),
                span("b", SERVER, at(1), if period % 3 == 0 { at(0) } else { at(0).saturating_sub(3) }, &[]),
                span("c", if period % 4 == 0 { SERVER } else { INTERNAL }, at(2), at(3), &[]),
            ]
        })
        .collect();
    let config = SpanMetricsConfig::default();
    let count = |from: usize, to: usize| {
        let mut shard = Shard::new(&config);
        let mut last = Counted::default();
        for spans in &periods[from..=to] {
            shard.add(spans);
            last = shard.end();
        }
        last
    };
    for to in 2..periods.len() {
        let (whole, late) = (count(0, to), count(to - 2, to));
        assert_eq!(whole.calls, late.calls, "period {to}");
        assert_eq!(whole.edges, late.edges, "period {to}");
    }
}
