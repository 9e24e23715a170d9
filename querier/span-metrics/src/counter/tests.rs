//! Tests for counting spans and service graph edges.

use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue, any_value};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::{Span as OtlpSpan, Status, span::Link};
use prost::Message;
use tricord_model::protobuf::put;
use tricord_model::{ReceiptWriter, SpanRecord, TraceId, encode_spans_with_note};

use super::super::edges::remove_scopes;
use super::super::labels::key_values;
use super::super::span::kind::{CLIENT, CONSUMER, INTERNAL, PRODUCER, SERVER};
use super::*;

fn attributes(pairs: &[(&str, &str)]) -> Vec<KeyValue> {
    let pair = |(key, value): &(&str, &str)| KeyValue {
        key: (*key).to_owned(),
        value: Some(AnyValue { value: Some(any_value::Value::StringValue((*value).to_owned())) }),
        ..KeyValue::default()
    };
    pairs.iter().map(pair).collect()
}

/// Creates a span that lasts `id` milliseconds. The attributes `state`, `error` and `link` also set its trace
/// state, status and links.
fn span(service: &str, kind: u8, id: u8, parent: u8, attrs: &[(&str, &str)]) -> SpanRecord {
    let otlp = OtlpSpan {
        name: format!("work {kind}"),
        trace_state: attrs.iter().filter(|(key, _)| *key == "state").map(|(_, state)| *state).collect(),
        kind: i32::from(kind),
        parent_span_id: if parent == 0 { Vec::new() } else { vec![parent; 8] },
        attributes: attributes(attrs),
        status: attrs.iter().any(|(key, _)| *key == "error").then(|| Status { code: 2, ..Status::default() }),
        links: attrs
            .iter()
            .filter(|(key, _)| *key == "link")
            .map(|(_, id)| Link {
                trace_id: vec![7; 16],
                span_id: vec![id.parse().unwrap(); 8],
                ..Link::default()
            })
            .collect(),
        ..OtlpSpan::default()
    };
    let resource = Resource { attributes: attributes(&[("service.name", service)]), ..Resource::default() };
    SpanRecord {
        trace_id: TraceId([7; 16]),
        span_id: [id; 8],
        start_ns: 1_000_000_000,
        end_ns: 1_000_000_000 + u64::from(id) * 1_000_000,
        resource: resource.encode_to_vec().into(),
        span: otlp.encode_to_vec().into(),
        ..SpanRecord::default()
    }
}

/// A counter, its tenant, the late periods of its period ends, and the directory of its node.
struct TestShard(SpanCounter, Tenant, u8, ServiceDirectory);

impl TestShard {
    fn new(config: &SpanMetricsConfig) -> Self {
        Self(
            SpanCounter::new(Arc::new(CounterConfig::new(config))),
            Tenant::default(),
            0,
            ServiceDirectory::default(),
        )
    }

    /// Returns an empty shard on the same node.
    fn into_neighbor(self) -> Self {
        Self(SpanCounter::new(self.0.config), self.1, self.2, self.3)
    }

    fn add(&mut self, spans: &[SpanRecord]) {
        self.0.add(&self.1, &encode_spans_with_note(spans, b"x")).unwrap();
    }

    /// Adds the receipts that the WAL holds for consumer spans in other traces.
    fn add_receipts(&mut self, spans: &[SpanRecord]) {
        let mut receipts = ReceiptWriter::default();
        spans.iter().flat_map(SpanLinkReceipt::from_span).for_each(|receipt| receipts.push(&receipt));
        // In a real entry, the receipts follow the entry's hash.
        let note = [&[1; 9], receipts.bytes()].concat();
        self.0.add(&self.1, &encode_spans_with_note(&[], &note)).unwrap();
    }

    fn end_period(&mut self) -> PeriodCounts {
        self.0.end_period(self.2, &mut self.3).pop().map(|(_, counts)| counts).unwrap_or_default()
    }

    /// Ends a period and returns its edges with their request and failure counts.
    fn edges(&mut self) -> Vec<(String, u64, u64)> {
        let text = |key: &LabelKey| key_values(key).collect::<Vec<_>>().join(" ");
        let edges = self.end_period().edges;
        let mut rows: Vec<_> = edges.iter().map(|(key, edge)| (text(key), edge.count, edge.failed)).collect();
        rows.sort();
        rows
    }

    /// Ends periods until no span waits, and returns the sorted edges and unpaired spans of all of them.
    fn drain(&mut self) -> Vec<String> {
        let text = |key: &LabelKey| key_values(key).collect::<Vec<_>>().join(">");
        let mut rows = Vec::new();
        for _ in 0..3 + self.2 {
            let PeriodCounts { edges, unpaired, .. } = self.end_period();
            rows.extend(
                edges.iter().map(|(key, edge)| format!("{} {}/{}", text(key), edge.failed, edge.count)),
            );
            rows.extend(unpaired.iter().map(|(key, count)| format!("unpaired {} {count}", text(key))));
        }
        rows.sort();
        rows
    }
}

fn edge(text: &str, count: u64, failed: u64) -> (String, u64, u64) {
    (text.to_owned(), count, failed)
}

#[test]
fn skips_resources_that_opt_out() {
    let root_span = |service: &str, id: u8, value: &str| {
        let attributes = attributes(&[("service.name", service), (SPAN_METRICS_ATTRIBUTE, value)]);
        let resource = Resource { attributes, ..Resource::default() }.encode_to_vec().into();
        SpanRecord { resource, ..span(service, SERVER, id, 0, &[]) }
    };
    let mut shard = TestShard::new(&SpanMetricsConfig::default());
    shard.add(&[root_span("skipped", 1, "false"), root_span("counted", 2, "true")]);
    let counts = shard.end_period();
    let services: Vec<_> = counts.calls.keys().filter_map(|key| key_values(key).next()).collect();
    assert_eq!((services, counts.edges.len()), (vec!["counted"], 1));
}

#[test]
fn counts_spans_by_labels_and_skips_duplicates() {
    let config =
        SpanMetricsConfig { dimensions: vec!["http.route".to_owned()], ..SpanMetricsConfig::default() };
    let mut shard = TestShard::new(&config);
    let spans = [
        span("shop", INTERNAL, 1, 0, &[]),
        span("shop", INTERNAL, 2, 0, &[]),
        span("shop", INTERNAL, 3, 0, &[("http.route", "/a")]),
        span("shop", INTERNAL, 4, 0, &[("error", "")]),
    ];
    shard.add(&spans);
    shard.add(&spans[1..]);
    let first = shard.end_period();
    let mut counts: Vec<_> =
        first.calls.values().map(|calls| (calls.durations.count, calls.durations.sum())).collect();
    counts.sort_by(|a, b| a.partial_cmp(b).unwrap());
    assert_eq!(counts, [(1, 0.003), (1, 0.004), (2, 0.003)]);
    let key = first.calls.keys().find(|key| key_values(key).any(|value| value == "/a")).unwrap();
    assert_eq!(key_values(key).collect::<Vec<_>>(), ["shop", "work 1", "\u{1}\0", "/a"]);
    shard.add(&spans);
    assert!(shard.end_period().calls.is_empty(), "duplicates from the previous period must be skipped");
}

#[test]
fn pairs_client_and_server_in_any_order() {
    let mut shard = TestShard::new(&SpanMetricsConfig::default());
    let (client, server) = (span("web", CLIENT, 2, 1, &[]), span("shop", SERVER, 3, 2, &[("error", "")]));
    for pair in [[client.clone(), server.clone()], [server.clone(), client.clone()]] {
        shard.add(&pair);
        assert_eq!(shard.edges(), [edge("web shop ", 1, 1)]);
        // Expire the deduplication state before the spans are added again.
        (0..2).for_each(|_| drop(shard.end_period()));
        // If the second span arrives in the next period, the edge is counted in that period.
        shard.add(&pair[..1]);
        assert_eq!(shard.edges(), []);
        shard.add(&pair[1..]);
        assert_eq!(shard.edges(), [edge("web shop ", 1, 1)]);
        assert_eq!(shard.edges(), []);
        (0..2).for_each(|_| drop(shard.end_period()));
    }
}

#[test]
fn graph_includes_databases_queues_and_virtual_nodes() {
    let mut shard = TestShard::new(&SpanMetricsConfig::default());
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
    let immediate = [
        edge("shop audit messaging_system", 1, 0),
        edge("shop cache database", 1, 0),
        edge("shop mail messaging_system", 1, 0),
        edge("shop orders database", 1, 0),
        edge("user shop virtual_node", 1, 0),
    ];
    assert_eq!(shard.edges(), immediate);
    assert_eq!(
        shard.edges(),
        [edge("shop bank virtual_node", 1, 1)],
        "an unpaired call expires after one more period"
    );
    assert!(shard.0.end_period(0, &mut shard.3).is_empty() && shard.0.tenants.is_empty());
}

#[test]
fn finds_peers_if_fields_are_in_reverse_order() {
    let field = |number: u32, bytes: &[u8]| {
        let mut out = Vec::new();
        put::bytes(number, bytes, &mut out);
        out
    };
    let client = span("shop", CLIENT, 2, 1, &[]);
    let attribute = [field(2, &field(1, b"redis")), field(1, b"db.system")].concat();
    let encoded = [field(9, &attribute), client.span.to_vec()].concat();

    let mut shard = TestShard::new(&SpanMetricsConfig::default());
    shard.add(&[SpanRecord { span: encoded.into(), ..client }]);
    assert_eq!(shard.edges(), [edge("shop redis database", 1, 0)]);
}

#[test]
fn peers_are_named_by_current_and_older_attributes() {
    let check = |attrs: &[(&str, &str)], expected: &str| {
        let mut shard = TestShard::new(&SpanMetricsConfig::default());
        shard.add(&[span("shop", CLIENT, 2, 1, attrs)]);
        assert_eq!([shard.edges(), shard.edges()].concat(), [edge(expected, 1, 0)], "{attrs:?}");
    };
    let host = ("net.peer.name", "host");
    check(&[("service.peer.name", "bank"), host], "shop bank virtual_node");
    check(&[("server.address", "api.example"), ("server.port", "443")], "shop api.example virtual_node");
    check(&[host], "shop host virtual_node");
    check(&[("db.system", "redis"), host], "shop host database");
    check(&[("db.system", "redis"), ("db.name", "0"), host], "shop host database");
    check(&[("db.system", "mysql"), ("db.name", "orders"), host], "shop host database");
    check(&[("db.system", "mysql"), ("network.peer.address", "192.0.2.1"), host], "shop host database");
    check(&[("db.system", "redis")], "shop redis database");
}

#[test]
fn lost_server_span_does_not_create_a_node_for_the_address() {
    let call = |id, port| span("web", CLIENT, id, 1, &[("server.address", "host"), ("server.port", port)]);
    let mut shard = TestShard::new(&SpanMetricsConfig::default());
    shard.add(&[call(2, "80"), call(3, "80"), call(4, "81"), span("shop", SERVER, 5, 3, &[])]);
    assert_eq!(shard.edges(), [edge("web shop ", 1, 0)]);
    let expected = [edge("web host virtual_node", 1, 0), edge("web shop ", 1, 0)];
    assert_eq!(shard.edges(), expected, "only the call to the other port goes to the address");
}

#[test]
fn calls_to_a_service_that_is_down_count_for_its_edge() {
    let call = |id| span("web", CLIENT, id, 1, &[("server.address", "host"), ("error", "")]);
    let mut shard = TestShard::new(&SpanMetricsConfig::default());
    shard.add(&[call(2), span("pay", SERVER, 3, 2, &[])]);
    assert_eq!(shard.drain(), ["web>pay> 1/1"]);

    shard.add(&[call(4), call(5)]);
    assert_eq!(shard.drain(), ["web>pay> 2/2"]);
    shard.add(&[span("pay", SERVER, 6, 4, &[])]);
    assert_eq!(shard.drain(), ["unpaired >pay> 1"], "the call was already counted");

    // An address with several services does not identify the callee.
    shard.add(&[call(7), span("shop", SERVER, 8, 7, &[]), call(9), span("web", CLIENT, 10, 1, &[])]);
    assert_eq!(shard.drain(), ["unpaired web>> 1", "web>host>virtual_node 1/1", "web>shop> 1/1"]);
}

#[test]
fn a_new_primary_counts_calls_for_the_recorded_callees() {
    for peer in [("server.address", "host"), ("peer.service", "pay")] {
        let call = |id| span("web", CLIENT, id, 1, &[peer, ("error", "")]);
        let mut old = TestShard::new(&SpanMetricsConfig::default());
        old.add(&[call(2), span("pay", SERVER, 3, 2, &[])]);
        old.drain();
        old.add(&[call(4), call(5), span("web", CLIENT, 6, 1, &[("peer.service", "bank")])]);
        old.end_period();

        let mut new = TestShard::new(&SpanMetricsConfig::default());
        new.3.merge(ServiceDirectory::decode(&old.0.encode_callees(&mut old.3)));
        new.add(&[call(4), call(5)]);
        assert_eq!(new.drain(), ["web>pay> 2/2"], "{peer:?}");
    }
}

#[test]
fn calls_count_for_a_service_that_only_another_shard_has_seen() {
    let check = |peer: (&str, &str), servers: &[(&str, &str)], expected: &str| {
        let call = || span("web", CLIENT, 2, 1, &[peer, ("error", "")]);
        let mut shard = TestShard::new(&SpanMetricsConfig::default());
        for scope in servers {
            let attributes = attributes(&[("service.name", "pay"), *scope]);
            let resource = Resource { attributes, ..Resource::default() }.encode_to_vec().into();
            shard.add(&[call(), SpanRecord { resource, ..span("pay", SERVER, 3, 2, &[]) }]);
            shard.drain();
            shard = shard.into_neighbor();
        }

        shard.add(&[call()]);
        assert_eq!(shard.drain(), [expected], "{peer:?} {servers:?}");
    };
    let (address, name) = (("server.address", "host"), ("peer.service", "pay"));
    let (eu, us) = (("service.namespace", "eu"), ("service.namespace", "us"));
    check(address, &[eu], "web>pay>>>>eu> 1/1");
    check(address, &[eu, us], "web>host>virtual_node 1/1");
    check(name, &[eu], "web>pay>>>>eu> 1/1");
    check(name, &[eu, us], "web>pay>virtual_node 1/1");
    check(name, &[("deployment.environment", "test")], "web>pay>virtual_node 1/1");
    check(("peer.service", "pa"), &[eu], "web>pa>virtual_node 1/1");
}

#[test]
fn directory_is_per_tenant_and_forgets_idle_services() {
    let check = |tenant: Tenant, idle_intervals: u32, expected: &str| {
        let mut shard = TestShard::new(&SpanMetricsConfig::default());
        shard.add(&[span("pay", SERVER, 1, 0, &[])]);
        shard.drain();
        (0..idle_intervals).for_each(|_| shard.3.end_interval());

        shard.1 = tenant;
        shard.add(&[span("web", CLIENT, 2, 1, &[("peer.service", "pay")])]);
        assert_eq!(shard.drain(), [expected]);
    };
    check(Tenant::default(), 240, "web>pay> 0/1");
    check(Tenant::default(), 241, "web>pay>virtual_node 0/1");
    check(Tenant::new("other").unwrap(), 0, "web>pay>virtual_node 0/1");
}

#[test]
fn late_consumers_are_paired_until_their_producer_expires() {
    let check = |lag_periods: u8, expected: &[&str]| {
        let mut shard = TestShard::new(&SpanMetricsConfig::default());
        shard.2 = 3;
        shard.add(&[span("shop", PRODUCER, 2, 1, &[])]);
        let unpaired: u64 = (0..lag_periods).flat_map(|_| shard.end_period().unpaired.into_values()).sum();
        assert_eq!(unpaired, u64::from(lag_periods > 4));

        shard.add(&[span("mail", CONSUMER, 3, 2, &[("error", "")])]);
        assert_eq!(shard.drain(), expected);
        assert!(shard.0.tenants.is_empty());
    };
    check(4, &["shop>mail>messaging_system 1/1"]);
    check(5, &["unpaired >mail>messaging_system 1"]);
}

#[test]
fn resent_receipt_counts_once_while_its_producer_waits() {
    let mut shard = TestShard::new(&SpanMetricsConfig::default());
    shard.2 = 3;
    let consumed =
        [SpanRecord { trace_id: TraceId([9; 16]), ..span("mail", CONSUMER, 3, 0, &[("link", "2")]) }];
    shard.add_receipts(&consumed);
    assert_eq!(shard.edges(), []);
    shard.add(&[span("shop", PRODUCER, 2, 1, &[])]);
    assert_eq!(shard.edges(), [edge("shop mail messaging_system", 1, 0)]);

    (0..3).for_each(|_| drop(shard.end_period()));
    shard.add_receipts(&consumed);
    assert!(shard.drain().is_empty());
}

#[test]
fn chain_with_shared_ids_has_its_edges_in_any_order() {
    let check = |attrs: &[(&str, &str)], first_period_len: usize| {
        let chain = [
            span("web", CLIENT, 1, 0, attrs),
            span("pay", SERVER, 1, 0, attrs),
            span("pay", CLIENT, 2, 1, attrs),
            span("bank", SERVER, 2, 1, attrs),
        ];
        for permutation in 0..24 {
            let mut remaining = chain.to_vec();
            let order = [permutation % 4, permutation / 4 % 3, permutation / 12, 0];
            let spans = order.map(|index| remaining.remove(index));

            let mut shard = TestShard::new(&SpanMetricsConfig::default());
            shard.add(&spans[..first_period_len]);
            let mut edges = shard.edges();
            shard.add(&spans[first_period_len..]);
            (0..2).for_each(|_| edges.extend(shard.edges()));
            edges.sort();
            assert_eq!(edges, [edge("pay bank ", 1, 0), edge("web pay ", 1, 0)], "{order:?}");
        }
    };
    check(&[], 4);
    (1..=4).for_each(|first_period_len| check(&[("network.local.address", "192.0.2.1")], first_period_len));
}

/// Returns the spans of a trace in which `web` calls `shop`, which uses a database and sends a message, and
/// the span that consumes the message in another trace. Span IDs start after `base`.
fn purchase(base: u8, scope: &[(&str, &str)]) -> (Vec<SpanRecord>, SpanRecord) {
    let scoped = |service: &str, kind: u8, id: u8, parent: u8, attrs: &[(&str, &str)]| {
        let attributes = attributes(&[&[("service.name", service)][..], scope].concat());
        let resource = Resource { attributes, ..Resource::default() }.encode_to_vec().into();
        SpanRecord { resource, ..span(service, kind, base + id, parent, attrs) }
    };
    let spans = vec![
        scoped("web", CLIENT, 1, 0, &[]),
        scoped("shop", SERVER, 2, base + 1, &[]),
        scoped("shop", CLIENT, 3, base + 2, &[("db.name", "orders")]),
        scoped("shop", PRODUCER, 4, base + 2, &[]),
    ];
    let consumer = scoped("mail", CONSUMER, 5, 0, &[("link", (base + 4).to_string().as_str())]);
    (spans, SpanRecord { trace_id: TraceId([9; 16]), ..consumer })
}

fn shard_with_purchases(scopes: [&[(&str, &str)]; 2]) -> TestShard {
    let mut shard = TestShard::new(&SpanMetricsConfig::default());
    for (base, scope) in [10, 20].into_iter().zip(scopes) {
        let (spans, consumer) = purchase(base, scope);
        shard.add(&spans);
        shard.add_receipts(&[consumer]);
    }
    shard
}

const SCOPES: [&[(&str, &str)]; 2] = [
    &[("service.namespace", "eu"), ("deployment.environment.name", "live")],
    &[("deployment.environment", "test")],
];

#[test]
fn edges_are_separated_by_namespace_and_environment() {
    let expected = [
        "shop mail messaging_system  test  test",
        "shop mail messaging_system eu live eu live",
        "shop orders database  test  test",
        "shop orders database eu live  live",
        "web shop   test  test",
        "web shop  eu live eu live",
    ];
    assert_eq!(shard_with_purchases(SCOPES).edges(), expected.map(|text| edge(text, 1, 0)));
}

#[test]
fn removing_scopes_gives_the_edges_of_older_versions() {
    let scoped = shard_with_purchases(SCOPES).end_period().edges;
    assert_eq!(remove_scopes(scoped), shard_with_purchases([&[], &[]]).end_period().edges);
}

#[test]
fn pairs_consumers_in_other_traces() {
    let mut shard = TestShard::new(&SpanMetricsConfig::default());
    let produced = [span("shop", PRODUCER, 6, 1, &[]), span("shop", PRODUCER, 7, 1, &[])];
    let consumer_in_other_trace = |id: u8, attrs: &[(&str, &str)]| {
        let consumer = span("mail", CONSUMER, id, 0, attrs);
        SpanRecord { trace_id: TraceId([9; 16]), ..consumer }
    };
    let consumed = [
        consumer_in_other_trace(8, &[("link", "6"), ("link", "7")]),
        consumer_in_other_trace(9, &[("link", "6"), ("error", "")]),
    ];
    for receipts_arrive_first in [true, false] {
        if receipts_arrive_first {
            shard.add_receipts(&consumed);
        }
        shard.add(&produced);
        // Clients retry unacknowledged writes.
        (0..2).for_each(|_| shard.add_receipts(&consumed));
        assert_eq!(shard.edges(), [edge("shop mail messaging_system", 3, 1)]);
        (0..2).for_each(|_| drop(shard.end_period()));
    }
    assert!(shard.0.tenants.is_empty());
}

#[test]
fn counts_each_message_in_any_order() {
    let mut shard = TestShard::new(&SpanMetricsConfig::default());
    let produced = [span("shop", PRODUCER, 6, 1, &[]), span("shop", PRODUCER, 7, 1, &[])];
    let consumed = [
        // A span that fetches messages from a queue is not their producer.
        span("mail", CLIENT, 8, 1, &[]),
        span("mail", CONSUMER, 9, 8, &[("link", "6"), ("link", "7"), ("link", "6")]),
    ];
    for order in [[&produced, &consumed], [&consumed, &produced]] {
        order.into_iter().for_each(|spans| shard.add(spans));
        assert_eq!(shard.edges(), [edge("shop mail messaging_system", 2, 0)]);
        (0..2).for_each(|_| drop(shard.end_period()));
    }
}

#[test]
fn counts_the_spans_whose_weight_is_ignored() {
    for (state, expected) in [
        ("ot=th:ffffff8", 1),
        ("ot=th:ffffff", 0),
        ("ot=th:0", 0),
        ("a=b, ot=rv:1;th:C", 1),
        ("ot=th:", 1),
        ("ot=th:00,a=width:9", 0),
    ] {
        let mut shard = TestShard::new(&SpanMetricsConfig::default());
        shard.add(&[span("web", INTERNAL, 2, 1, &[("state", state)])]);
        assert_eq!(shard.end_period().root_sampled, expected, "{state}");
    }
}

#[test]
fn counts_the_roots_whose_jaeger_rate_is_invalid() {
    for (kind, sampler, rate, expected) in [
        (SERVER, "probabilistic", "1e-9", 1),
        (INTERNAL, "probabilistic", "half", 1),
        (SERVER, "probabilistic", "1.0", 0),
        (SERVER, "const", "true", 0),
    ] {
        let mut shard = TestShard::new(&SpanMetricsConfig::default());
        shard.add(&[span("web", kind, 1, 0, &[("sampler.type", sampler), ("sampler.param", rate)])]);
        assert_eq!(shard.end_period().root_sampled, expected, "{rate}");
    }
}

#[test]
fn weights_head_sampled_spans() {
    let mut shard = TestShard::new(&SpanMetricsConfig::default());
    // The trace's randomness value is high enough that weights are not rounded up.
    let (quarter, eighth) = (("state", "ot=th:c;rv:ffffffffffffff"), ("state", "ot=th:e;rv:ffffffffffffff"));
    let consumed = span("mail", CONSUMER, 5, 0, &[("link", "4"), quarter]);
    shard.add(&[
        span("web", CLIENT, 2, 1, &[quarter]),
        span("shop", SERVER, 3, 2, &[eighth, ("error", "")]),
        span("shop", PRODUCER, 4, 3, &[eighth]),
    ]);
    shard.add_receipts(&[SpanRecord { trace_id: TraceId([9; 16]), ..consumed }]);
    let counts = shard.end_period();
    let mut calls: Vec<_> =
        counts.calls.values().map(|stats| (stats.durations.count, stats.durations.sum())).collect();
    calls.sort_by(|a, b| a.partial_cmp(b).unwrap());
    assert_eq!(calls, [(4, 0.008), (8, 0.024), (8, 0.032)]);
    let edges: Vec<_> = counts.edges.values().map(|edge| (edge.count, edge.failed)).collect();
    // Both spans of a call are sampled by one randomness value. The spans of a message in two traces are
    // sampled independently.
    assert!(edges.len() == 2 && edges.contains(&(8, 8)) && edges.contains(&(32, 0)), "{edges:?}");
    for edge in counts.edges.values() {
        assert_eq!((edge.client.count, edge.server.count), (edge.count, edge.count));
    }
}

#[test]
fn labels_calls_by_trace_root() {
    let config = SpanMetricsConfig { by_trace_root: true, ..SpanMetricsConfig::default() };
    let mut shard = TestShard::new(&config);
    shard.add(&[span("shop", SERVER, 3, 2, &[])]);
    assert!(shard.end_period().calls.is_empty(), "the root span may still arrive");
    shard.add(&[span("web", SERVER, 1, 0, &[])]);
    let text = |counts: &PeriodCounts| {
        counts.calls.keys().map(|key| key_values(key).collect::<Vec<_>>().join(" ")).collect::<Vec<_>>()
    };
    assert_eq!(text(&shard.end_period()), ["shop work 2 \u{2}\0 web work 2"]);
    assert_eq!(text(&shard.end_period()), ["web work 2 \u{2}\0 web work 2"]);
    assert!(shard.0.tenants.is_empty() || shard.end_period().calls.is_empty());
}

/// A new primary starts counting two periods earlier and must get the same result.
#[test]
fn counts_depend_only_on_last_three_periods() {
    let periods: Vec<Vec<SpanRecord>> = (0..12u8)
        .map(|period| {
            let span_id = |step: u8| period * 3 + step + 1;
            vec![
                span("a", CLIENT, span_id(0), 100, &[("peer.service", "b")]),
                span(
                    "b",
                    SERVER,
                    span_id(1),
                    if period % 3 == 0 { span_id(0) } else { span_id(0).saturating_sub(3) },
                    &[],
                ),
                span("c", if period % 4 == 0 { SERVER } else { INTERNAL }, span_id(2), span_id(3), &[]),
            ]
        })
        .collect();
    let config = SpanMetricsConfig::default();
    let count = |from: usize, to: usize| {
        let mut shard = TestShard::new(&config);
        let mut last = PeriodCounts::default();
        for spans in &periods[from..=to] {
            shard.add(spans);
            last = shard.end_period();
        }
        last
    };
    for to in 2..periods.len() {
        let (from_start, after_failover) = (count(0, to), count(to - 2, to));
        assert_eq!(from_start.calls, after_failover.calls, "period {to}");
        assert_eq!(from_start.edges, after_failover.edges, "period {to}");
    }
}
