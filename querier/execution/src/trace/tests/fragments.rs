//! Tests that concurrent batches over stored blocks give the same results as one scan of decoded spans.

use std::sync::Arc;

use opentelemetry_proto::tonic::common::v1::InstrumentationScope;
use tricord_fragment::trace::{TraceqlSearch, TraceqlSeries};
use tricord_fragment::{Fragment, FragmentBody, Partial, PartialBody};
use tricord_model::{ShardId, Tenant};
use tricord_runtime::MemoryBudget;

use super::super::traceql::TraceqlMatcher;
use super::rollup::{T0, TestShard, WINDOW_S, run_metric};
use super::*;
use crate::task::FragmentTask;

const SHARDS: [ShardId; 3] = [ShardId(0), ShardId(1), ShardId(2)];
const SECOND_NS: u64 = 1_000_000_000;
/// The data covers three hours, so a search takes several passes.
const END_S: u64 = T0 + 6 * WINDOW_S;

struct Fixture {
    node: TestShard,
    records: InMemorySpans,
}

impl Fixture {
    /// Stores most spans on disk and the others in memory, which splits some traces.
    fn new() -> Self {
        let mut node = TestShard::new();
        SHARDS[1..].iter().for_each(|shard| node.store().create_shard(*shard).unwrap());
        let mut spans = node.generate_traces(150, (T0, END_S));
        spans.insert(1, tagged_span());

        for is_flushed in [true, false] {
            let indexes = (0..spans.len()).filter(|index| index.is_multiple_of(11) != is_flushed);
            let mut by_shard = SHARDS.map(|_| Vec::new());
            for span in indexes.map(|index| spans[index].clone()) {
                by_shard[usize::from(span.trace_id.0[15]) % SHARDS.len()].push(span);
            }

            SHARDS.iter().zip(by_shard).for_each(|(shard, spans)| node.write_to(*shard, &spans));
            if is_flushed {
                node.store().flush().unwrap();
            }
        }
        Self { node, records: InMemorySpans(spans) }
    }

    fn run(&self, body: FragmentBody, limits: QueryLimits) -> Partial {
        let fragment =
            Fragment { now_ms: END_S as i64 * 1000, horizon_ms: 0, expired_logs: vec![], limits, body };
        let store = Arc::clone(self.node.store());
        let memory = MemoryBudget::new(1 << 30);
        let task =
            FragmentTask::new(store, Tenant::default(), SHARDS.to_vec(), fragment, &memory, Arc::default())
                .unwrap();

        std::thread::scope(|scope| {
            scope.spawn(|| task.work(&|_| {}).unwrap());
            task.work(&|_| {}).unwrap();
        });
        task.finish().unwrap()
    }

    fn search(&self, body: FragmentBody) -> Vec<TraceSummary> {
        let PartialBody::Traces(traces) = self.run(body, QueryLimits::default()).body else {
            panic!("expected traces")
        };
        traces
    }
}

/// Returns a span with an attribute of each type and in each scope, and with a repeated key.
fn tagged_span() -> SpanRecord {
    let mut span = Span::decode(rich_span().span).unwrap();
    span.start_time_unix_nano = (T0 + 10) * SECOND_NS;
    span.end_time_unix_nano = (T0 + 11) * SECOND_NS;
    span.trace_state = "ot=th:8".to_owned();
    span.attributes.push(attribute("zone", text("asia")));
    span.links = vec![Link { attributes: vec![attribute("cause", text("retry"))], ..Link::default() }];

    let attributes = vec![attribute("vendor", text("acme"))];
    let scope = InstrumentationScope { name: "lib".to_owned(), attributes, ..Default::default() };
    SpanRecord { scope: scope.encode_to_vec().into(), ..with_service("shop", &span) }
}

fn equals(field: SpanField, value: &str) -> SpanCondition {
    condition(field, ComparisonOp::Equal, ConditionValue::Text(value.to_owned()))
}

#[test]
fn batches_find_the_newest_traces() {
    let fixture = Fixture::new();
    let service = equals(SpanField::Resource("service.name".to_owned()), "shop");
    let slow = condition(SpanField::Duration, ComparisonOp::GreaterOrEqual, ConditionValue::Int(5_000_000));
    let ids = |traces: &[TraceSummary]| {
        traces.iter().map(|trace| (trace.trace_id, trace.start_ns)).collect::<Vec<_>>()
    };

    for limit in [0, 1, 7, 80] {
        let all = SearchQuery { limit: 1000, ..query(vec![service.clone(), slow.clone()]) };
        let expected = &find(&fixture.records, &all)[..limit as usize];
        assert_eq!(fixture.search(FragmentBody::TraceSearch(SearchQuery { limit, ..all.clone() })), expected);

        let ids_only = SearchQuery { limit, spans_per_trace: 0, ids_only: true, ..all };
        assert_eq!(ids(&fixture.search(FragmentBody::TraceSearch(ids_only))), ids(expected));

        for text in ["{}", r#"{ resource.service.name = "pay" } >> { resource.service.name = "shop" }"#] {
            let all = TraceqlSearch {
                query: text.to_owned(),
                start_ns: 0,
                end_ns: 0,
                limit: 1000,
                spans_per_set: 2,
            };
            let expected = run_search(&fixture.records, TraceqlMatcher::new(&all).unwrap()).items;
            let found = fixture.search(FragmentBody::Traceql(TraceqlSearch { limit, ..all }));
            assert_eq!(found, expected[..limit as usize], "{text}");
        }
    }

    // No single shard has enough spans to reach the limit.
    let body = FragmentBody::TraceSearch(SearchQuery { limit: 1000, ..query(vec![]) });
    let partial = fixture.run(body, QueryLimits { max_samples: 250, ..QueryLimits::default() });
    assert!(partial.truncated && partial.stats.spans < 400, "{:?}", partial.stats);
}

#[test]
fn tag_searches_skip_only_blocks_without_a_match() {
    let fixture = Fixture::new();
    fixture.node.store().flush().unwrap();
    let tag_query = |key: &str, value: &str| query(vec![equals(SpanField::Anywhere(key.to_owned()), value)]);

    for (key, value) in [
        ("zone", "asia"),
        ("resource.zone", "eu"),
        ("http.status_code", "503"),
        ("ratio", "5e-1"),
        ("retried", "True"),
        ("tags", "b"),
        ("level", "warn"),
        ("cause", "retry"),
        ("vendor", "acme"),
        ("event", "exception"),
        ("error", "true"),
        ("span.kind", "server"),
        ("scope.name", "lib"),
        ("otel.status_description", "it broke"),
    ] {
        let expected = find(&fixture.records, &tag_query(key, value));
        assert!(!expected.is_empty(), "{key}");
        assert_eq!(fixture.search(FragmentBody::TraceSearch(tag_query(key, value))), expected, "{key}");
    }

    let absent = fixture.run(FragmentBody::TraceSearch(tag_query("zone", "mars")), QueryLimits::default());
    assert_eq!(absent.stats.spans, 0);
}

#[test]
fn metrics_from_columns_match_metrics_from_records() {
    let fixture = Fixture::new();
    let step_ns = 600 * SECOND_NS as i64;

    for text in [
        "{} | count_over_time() by(resource.service.name)",
        "{} | histogram_over_time(duration)",
        r#"{ resource.service.name = "pay" } | quantile_over_time(duration, .9) by(name, status, .zone)"#,
        r#"{ resource.service.name = "pay" || kind = server } | sum_over_time(span.ratio) by(span.tags)"#,
        r#"{ resource.service.name = "shop" } | rate() by(rootServiceName)"#,
        r#"{ resource.service.name = "shop" } | compare({ duration > 5ms })"#,
        r#"{} | compare({ event:name = "exception" })"#,
        "{} > { kind = server } | compare({ traceDuration > 50ms })",
    ] {
        let first_ns = (T0 * SECOND_NS) as i64 + step_ns;
        let request = TraceqlSeries { query: text.to_owned(), first_ns, step_ns, points: 14, exemplars: 20 };
        let (expected, _) = run_metric(&fixture.records, &request);
        assert!(expected.keys().next().is_some(), "{text}");

        let partial = fixture.run(FragmentBody::TraceqlSeries(request), QueryLimits::default());
        let PartialBody::SpanSeries(series) = partial.body else { panic!("expected series") };
        assert_eq!(series, expected, "{text}");
    }
}

#[test]
fn metrics_by_end_count_spans_of_any_duration_once() {
    let fixture = Fixture::new();
    let end_ns = END_S * SECOND_NS;
    let slow_span = |trace: u8, duration_s: u64| {
        let mut span = span(trace, 1, 0, end_ns - duration_s * SECOND_NS);
        span.name = "slow".to_owned();
        span.end_time_unix_nano = end_ns;
        with_service("shop", &span)
    };
    let node = &fixture.node;
    node.write(&[slow_span(251, 12), slow_span(252, 2_400), slow_span(253, 9_000)]);
    node.store().flush().unwrap();
    node.write(&[slow_span(252, 2_400), slow_span(254, 600)]);

    for spans in [
        r#"{ name = "slow" }"#,
        r#"{ name = "slow" && traceDuration > 1s }"#,
        r#"{ name = "slow" } | count() > 0"#,
    ] {
        for (time_ns, expected) in [(end_ns, 4), (end_ns - 10 * SECOND_NS, 0)] {
            let request = TraceqlSeries {
                query: format!("{spans} | count_over_time() with(by_end=true)"),
                first_ns: time_ns as i64,
                step_ns: 5 * SECOND_NS as i64,
                points: 1,
                exemplars: 0,
            };
            let partial = fixture.run(FragmentBody::TraceqlSeries(request), QueryLimits::default());
            let PartialBody::SpanSeries(series) = partial.body else { panic!("expected series") };
            assert_eq!(series.span_count(), expected, "{spans}");
        }
    }
}
