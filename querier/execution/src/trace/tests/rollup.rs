//! Tests that rollups give the same series as a full scan, wherever the spans are stored.

use std::sync::Arc;

use tricord_fragment::trace::TraceqlSeries;
use tricord_model::{Batch, BatchView, ShardId, Tenant};
use tricord_storage::{Store, StoreConfig, StoreReader};
use tricord_traceql::metric::PartialSeries;

use super::super::MetricQuery;
use super::*;
use crate::test_store;

pub(super) const SHARD: ShardId = ShardId(0);
pub(super) const WINDOW_S: u64 = 1800;
/// A time in seconds that is aligned to a window and to a six-hour boundary.
pub(super) const T0: u64 = 21_600 * 80_000;

/// Returns the series of a metrics query and its read cost.
pub(super) fn run_metric(source: &dyn SpanReader, request: &TraceqlSeries) -> (PartialSeries, u64) {
    let query = MetricQuery::new(request, WINDOW_S as i64 * 1000, QueryLimits::default()).unwrap();
    let stats = query.scan(source, &AtomicBool::new(false)).unwrap();
    (query.finish().unwrap(), stats.spans)
}

/// A reader that ignores rollups and scans every span.
pub(super) struct FullScanReader<'a>(pub(super) &'a dyn SpanReader);

impl SpanReader for FullScanReader<'_> {
    fn visit_trace(
        &self,
        id: &TraceId,
        range: (u64, u64),
        visit: &mut dyn FnMut(Vec<SpanRecord>) -> Result<(), storage::Error>,
    ) -> Result<(), storage::Error> {
        self.0.visit_trace(id, range, visit)
    }

    fn visit_batches(
        &self,
        range: (u64, u64),
        reach_ns: u64,
        predicate: &BlockPredicate,
        visit: BatchVisitor<'_>,
    ) -> Result<(), storage::Error> {
        self.0.visit_batches(range, reach_ns, &predicate.clone().with_rollups(None).errors_only(false), visit)
    }

    fn long_traces(&self, range: (u64, u64)) -> Result<LongTraces, storage::Error> {
        self.0.long_traces(range)
    }

    fn visit_contexts(&self, range: (u64, u64), visit: ContextVisitor<'_>) -> Result<(), storage::Error> {
        self.0.visit_contexts(range, visit)
    }
}

pub(super) struct TestShard {
    dir: tempfile::TempDir,
    store: Option<Arc<Store>>,
    rng_state: u64,
}

impl TestShard {
    pub(super) fn new() -> Self {
        let mut shard = Self { dir: tempfile::tempdir().unwrap(), store: None, rng_state: 1 };
        shard.reopen();
        shard.store().create_shard(SHARD).unwrap();
        shard
    }

    pub(super) fn with_seed(seed: u64) -> Self {
        Self { rng_state: seed, ..Self::new() }
    }

    pub(super) fn reopen(&mut self) {
        self.store = None;
        let mut config = StoreConfig::new(self.dir.path().join("store"));
        config.block_cache_bytes = 4 << 20;
        self.store = Some(Store::open(config, &|_| {}).unwrap());
    }

    pub(super) fn store(&self) -> &Arc<Store> {
        self.store.as_ref().unwrap()
    }

    pub(super) fn random_below(&mut self, end: u64) -> u64 {
        self.rng_state =
            self.rng_state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.rng_state >> 33) % end
    }

    /// Generates traces of three spans that start in the given range of seconds. Many spans start exactly on
    /// a second.
    pub(super) fn generate_traces(&mut self, count: u64, (from_s, until_s): (u64, u64)) -> Vec<SpanRecord> {
        let mut spans = Vec::new();
        for _ in 0..count {
            let (id, start_s) =
                (self.random_below(u64::MAX >> 33), from_s + self.random_below(until_s - from_s));
            for span_id in 1..=3u8 {
                let start_ns =
                    start_s * 1_000_000_000 + self.random_below(3) * self.random_below(700_000_000);
                let mut span = span(1, span_id, span_id - 1, start_ns);
                span.trace_id[8..].copy_from_slice(&id.to_be_bytes());
                span.end_time_unix_nano = start_ns + (1 << (3 * self.random_below(3))) * 1_000_000;
                span.kind = 2 + i32::from(span_id) % 2;
                let code = i32::from(self.random_below(12) == 0) * 2;
                span.status = (code > 0).then(|| Status { code, message: String::new() });
                let mut record = with_service(["shop", "pay"][usize::from(span_id) % 2], &span);
                if self.random_below(9) == 0 {
                    // A span without a service name.
                    record.resource = Vec::new().into();
                }
                spans.push(record);
            }
        }
        spans
    }

    pub(super) fn reader(&self) -> StoreReader {
        self.store().reader(&[SHARD], &Tenant::default(), i64::MIN)
    }

    pub(super) fn write(&self, spans: &[SpanRecord]) {
        self.write_to(SHARD, spans);
    }

    pub(super) fn write_to(&self, shard: ShardId, spans: &[SpanRecord]) {
        let batch = Batch { spans: spans.to_vec(), ..Batch::default() }.encode();
        let now_ms = (T0 + 8 * WINDOW_S) as i64 * 1000;
        let batch = BatchView::read(&batch).unwrap();
        let validated = self.store().validate(shard, &Tenant::default(), batch, now_ms).unwrap();
        assert_eq!(validated.counts.rejected_spans, 0);
        test_store::commit(self.store(), shard, validated);
    }

    /// Runs a query with and without rollups, and asserts that the results are equal. Returns the read cost
    /// of each run.
    #[track_caller]
    fn compare_with_full_scan(&self, query: &str, step_s: u64) -> (u64, u64) {
        let reader = self.reader();
        let grid = tricord_series::StepGrid::covering(
            (T0 + 100) as i64 * 1_000_000_000,
            (T0 + 3 * WINDOW_S - 77) as i64 * 1_000_000_000,
            step_s as i64 * 1_000_000_000,
        );
        let request = TraceqlSeries {
            query: query.to_owned(),
            first_ns: grid.start_ns,
            step_ns: grid.step_ns,
            points: grid.points as u32,
            exemplars: 0,
        };
        let run = |source: &dyn SpanReader| run_metric(source, &request);
        let (with_rollups, full_scan) = (run(&reader), run(&FullScanReader(&reader)));
        assert_eq!(with_rollups.0, full_scan.0, "{query} with a step of {step_s} s");
        assert_ne!(full_scan.0, PartialSeries::default(), "{query} finds nothing");
        (with_rollups.1, full_scan.1)
    }

    /// Evaluates a query in one step that covers the first window.
    fn evaluate_first_window(&self, query: &str) -> PartialSeries {
        let reader = self.reader();
        let request = TraceqlSeries {
            query: query.to_owned(),
            first_ns: (T0 + WINDOW_S) as i64 * 1_000_000_000,
            step_ns: WINDOW_S as i64 * 1_000_000_000,
            points: 1,
            exemplars: 0,
        };
        run_metric(&reader, &request).0
    }

    /// Runs typical queries and returns whether rollups reduced the read cost of all of them.
    #[track_caller]
    fn check_common_queries(&self) -> bool {
        let queries = [
            "{nestedSetParent<0 && true} | rate()",
            "{nestedSetParent<0 && true && status=error} | rate() by(resource.service.name)",
            "{nestedSetParent<0 && resource.service.name != nil} | histogram_over_time(duration)",
            "{kind = client || name =~ \"op-.\"} | quantile_over_time(duration, 0.5, 0.9) by(name, kind)",
            "{!(status = error)} | count_over_time() by(status)",
        ];
        let steps = [56, 60];
        let mut reads =
            queries.iter().flat_map(|query| steps.map(|step_s| self.compare_with_full_scan(query, step_s)));
        reads.all(|(with_rollups, full_scan)| with_rollups < full_scan)
    }
}

#[test]
fn rollups_match_full_scan() {
    let mut shard = TestShard::new();
    let spans = shard.generate_traces(3_000, (T0 - 300, T0 + 3 * WINDOW_S));
    shard.write(&spans);
    // Nothing is flushed yet.
    shard.check_common_queries();
    shard.store().flush().unwrap();
    assert!(shard.check_common_queries(), "after a flush");

    // Write duplicates, new spans of existing traces, and late traces. Check them in memory and then on disk.
    let mut late = spans[..700].iter().step_by(5).cloned().collect::<Vec<_>>();
    for span in spans[600..1200].iter().step_by(7) {
        late.push(SpanRecord { span_id: [77; 8], ..span.clone() });
    }
    late.extend(shard.generate_traces(50, (T0, T0 + 2 * WINDOW_S)));
    shard.write(&late);
    assert!(shard.check_common_queries(), "late spans are in memory");
    shard.store().flush().unwrap();
    assert!(shard.check_common_queries(), "late spans are on disk");
    shard.reopen();
    assert!(shard.check_common_queries(), "after reopening the store");

    // Compact, then write more spans into the compacted windows.
    let compact = |shard: &TestShard| shard.store().compact(i64::MAX / 2, true, &|_| true).unwrap().windows;
    assert!(compact(&shard) > 0);
    assert!(shard.check_common_queries(), "after compaction");
    shard.write(&[&late[..], &spans[2000..2100]].concat());
    assert!(shard.check_common_queries(), "after writing duplicates again");
    shard.store().flush().unwrap();
    assert!(compact(&shard) > 0);
    assert!(shard.check_common_queries(), "after the second compaction");
}

#[test]
fn unaligned_steps_read_the_rollups_of_their_whole_windows() {
    let mut shard = TestShard::new();
    let mut spans = shard.generate_traces(2_000, (T0 + WINDOW_S, T0 + 2 * WINDOW_S));
    spans.extend(shard.generate_traces(100, (T0, T0 + 6 * WINDOW_S)));
    shard.write(&spans);
    shard.store().flush().unwrap();
    let reader = shard.reader();

    let step_ns = 2 * WINDOW_S as i64 * 1_000_000_000 + 7;
    for after_ns in [(T0 + 100) as i64 * 1_000_000_000, (T0 + WINDOW_S) as i64 * 1_000_000_000 - 1] {
        let request = |query: &str| TraceqlSeries {
            query: query.to_owned(),
            first_ns: after_ns + step_ns,
            step_ns,
            points: 2,
            exemplars: 0,
        };
        let (series, cost) = run_metric(&reader, &request("{} | rate() by(kind)"));
        let (expected, full_cost) = run_metric(&reader, &request("{duration > 0s} | rate() by(kind)"));

        assert_eq!(series, expected);
        assert!(cost * 2 < full_cost, "read {cost} of {full_cost}");
    }
}

#[test]
fn zero_bucket_counts_spans_without_a_duration() {
    let shard = TestShard::new();
    let start_ns = (T0 + 500) * 1_000_000_000;
    let spans = (0..900u64).map(|number| {
        let mut span = span(1, 1, 0, start_ns);
        span.trace_id[8..].copy_from_slice(&number.to_be_bytes());
        span.end_time_unix_nano = start_ns + number % 3;
        with_service("shop", &span)
    });
    shard.write(&spans.collect::<Vec<_>>());

    let check = || {
        // The filters are evaluated on rollups, on columns and on entire traces.
        for filter in ["{}", "{ duration < 1s }", "{ trace:duration < 1s }"] {
            for (hint, expected) in [("", vec![300]), ("with(zero_bucket=true)", vec![600, 300])] {
                let query = format!("{filter} | histogram_over_time(duration) {hint}");
                let counts = shard.evaluate_first_window(&query).into_counts().map(|(_, count)| count);
                assert_eq!(counts.collect::<Vec<_>>(), expected, "{query}");
            }
        }
    };
    check();
    shard.store().flush().unwrap();
    check();
}

#[test]
fn precise_hint_separates_durations_within_a_doubling() {
    let shard = TestShard::new();
    let start_ns = (T0 + 500) * 1_000_000_000;
    let spans = (0..900u64).map(|number| {
        let mut span = span(1, 1, 0, start_ns);
        span.trace_id[8..].copy_from_slice(&number.to_be_bytes());
        span.end_time_unix_nano = start_ns + if number < 600 { 270_000_000 } else { 530_000_000 };
        with_service("shop", &span)
    });
    shard.write(&spans.collect::<Vec<_>>());

    let check = || {
        for filter in ["{}", "{ duration < 1s }", "{ trace:duration < 1s }"] {
            for (hint, expected) in [("", vec![900]), ("with(precise=true)", vec![600, 300])] {
                let query = format!("{filter} | histogram_over_time(duration) {hint}");
                let counts = shard.evaluate_first_window(&query).into_counts().map(|(_, count)| count);
                assert_eq!(counts.collect::<Vec<_>>(), expected, "{query}");
            }
        }
    };
    check();
    shard.store().flush().unwrap();
    check();
}

#[test]
fn split_comparison_matches_separate_queries() {
    let mut shard = TestShard::new();
    let spans = shard.generate_traces(50, (T0, T0 + 600));
    shard.write(&spans);

    let states = shard.evaluate_first_window("{} | compare({ kind = client })");
    let (selection, baseline) = states.split_comparison();

    for (side, filter) in [(selection, "{ kind = client }"), (baseline, "{ kind != client }")] {
        let expected = shard.evaluate_first_window(&format!("{filter} | compare({{}})"));
        assert_ne!(expected.span_count(), 0);
        assert!(side.into_value_counts().eq(expected.into_value_counts()), "{filter}");
    }
}

#[test]
fn error_queries_read_only_failed_spans() {
    let mut shard = TestShard::new();
    let spans = shard.generate_traces(3_000, (T0, T0 + 3 * WINDOW_S));
    shard.write(&spans);
    shard.store().flush().unwrap();
    // Write some duplicates.
    shard.write(&spans[..700].iter().step_by(5).cloned().collect::<Vec<_>>());
    for is_compacted in [false, true] {
        for query in [
            "{status = error} | rate() by(resource.zone)",
            "{name =~ \"op-.\" && error = status} | sum_over_time(duration) by(kind)",
        ] {
            let (failed, all) = shard.compare_with_full_scan(query, 60);
            assert!(failed * 2 < all, "{query} read {failed} of {all} spans");
        }
        if !is_compacted {
            shard.store().flush().unwrap();
            assert!(shard.store().compact(i64::MAX / 2, true, &|_| true).unwrap().windows > 0);
        }
    }
}

#[test]
fn unsupported_queries_fall_back_to_full_scan() {
    let mut shard = TestShard::new();
    let spans = shard.generate_traces(1_500, (T0, T0 + 3 * WINDOW_S));
    shard.write(&spans);
    shard.store().flush().unwrap();
    for query in [
        "{duration > 2ms} | rate()",
        "{} | rate() by(resource.zone)",
        "{.service.name = \"shop\"} | rate()",
        "{} | max_over_time(duration)",
        "{} >> {status = error} | rate()",
        "{} | histogram_over_time(traceDuration)",
    ] {
        let (with_rollups, full_scan) = shard.compare_with_full_scan(query, 60);
        assert_eq!(with_rollups, full_scan, "{query}");
    }
}

#[test]
fn search_of_blocks_matches_search_of_records() {
    let mut shard = TestShard::new();
    let spans = shard.generate_traces(300, (T0, T0 + 3 * WINDOW_S));
    shard.write(&spans);
    shard.store().flush().unwrap();
    let (reader, records) = (shard.reader(), InMemorySpans(spans));
    let equals = |field: SpanField, value: &str| {
        condition(field, ComparisonOp::Equal, ConditionValue::Text(value.to_owned()))
    };
    let service = equals(SpanField::Resource("service.name".to_owned()), "pay");
    let error = equals(SpanField::Anywhere("error".to_owned()), "true");
    for conditions in
        [vec![], vec![service.clone()], vec![service, equals(SpanField::Name, "op-3")], vec![error]]
    {
        let query = query(conditions);
        let found = find(&reader, &query);
        assert!(!found.is_empty(), "{query:?}");
        assert_eq!(found, find(&records, &query), "{query:?}");
    }
}
