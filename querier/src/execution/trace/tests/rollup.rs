//! Tests that rollups give the same series as a full scan, wherever the spans are stored.

use std::sync::Arc;

use tricord_fragment::trace::TraceqlSeries;
use tricord_model::{Batch, BatchView, Epoch, ShardId, Tenant};
use tricord_storage::{Entry, Reader, Store, StoreConfig};
use tricord_traceql::metric::Folded;

use super::super::traceql::series;
use super::*;

const SHARD: ShardId = ShardId(0);
const WINDOW_S: u64 = 1800;
/// A time in seconds that is aligned to a window and to a six-hour boundary.
const T0: u64 = 21_600 * 80_000;

/// A reader that ignores rollups and scans every span.
struct FullScanReader<'a>(&'a Reader);

impl Spans for FullScanReader<'_> {
    fn trace_parts(
        &self,
        id: &TraceId,
        range: (u64, u64),
        visit: &mut dyn FnMut(Vec<SpanRecord>) -> Result<(), storage::Error>,
    ) -> Result<(), storage::Error> {
        Spans::trace_parts(self.0, id, range, visit)
    }

    fn parts(
        &self,
        range: (u64, u64),
        reach_ns: u64,
        wanted: &Wanted,
        visit: Visitor<'_>,
    ) -> Result<(), storage::Error> {
        self.0.parts(range, reach_ns, &wanted.clone().or_rollups(None).only_failed(false), visit)
    }

    fn long_traces(&self, range: (u64, u64)) -> Result<LongTraces, storage::Error> {
        self.0.long_traces(range)
    }

    fn contexts(&self, range: (u64, u64), visit: ContextVisitor<'_>) -> Result<(), storage::Error> {
        self.0.contexts(range, visit)
    }
}

struct Shard {
    dir: tempfile::TempDir,
    store: Option<Arc<Store>>,
    random: u64,
}

impl Shard {
    fn new() -> Self {
        let mut shard = Self { dir: tempfile::tempdir().unwrap(), store: None, random: 1 };
        shard.reopen();
        shard.store().create_shard(SHARD).unwrap();
        shard
    }

    fn reopen(&mut self) {
        self.store = None;
        let mut config = StoreConfig::new(self.dir.path().join("store"));
        config.block_cache_bytes = 4 << 20;
        self.store = Some(Store::open(config, &|_| {}).unwrap());
    }

    fn store(&self) -> &Arc<Store> {
        self.store.as_ref().unwrap()
    }

    fn below(&mut self, end: u64) -> u64 {
        self.random =
            self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.random >> 33) % end
    }

    /// Generates traces of three spans that start in the given range of seconds. Many spans start exactly on
    /// a second.
    fn traces(&mut self, count: u64, (from_s, until_s): (u64, u64)) -> Vec<SpanRecord> {
        let mut spans = Vec::new();
        for _ in 0..count {
            let (id, start_s) = (self.below(u64::MAX >> 33), from_s + self.below(until_s - from_s));
            for at in 1..=3u8 {
                let start_ns = start_s * 1_000_000_000 + self.below(3) * self.below(700_000_000);
                let mut span = span(1, at, at - 1, start_ns);
                span.trace_id[8..].copy_from_slice(&id.to_be_bytes());
                span.end_time_unix_nano = start_ns + (1 << (3 * self.below(3))) * 1_000_000;
                span.kind = 2 + i32::from(at) % 2;
                let code = i32::from(self.below(12) == 0) * 2;
                span.status = (code > 0).then(|| Status { code, message: String::new() });
                let mut record = by(["shop", "pay"][usize::from(at) % 2], &span);
                if self.below(9) == 0 {
                    // A span without a service name.
                    record.resource = Vec::new().into();
                }
                spans.push(record);
            }
        }
        spans
    }

    fn write(&self, spans: &[SpanRecord]) {
        let batch = Batch { spans: spans.to_vec(), ..Batch::default() }.encode();
        let now_ms = (T0 + 8 * WINDOW_S) as i64 * 1000;
        let batch = BatchView::read(&batch).unwrap();
        let validated = self.store().validate(SHARD, &Tenant::default(), batch, now_ms).unwrap();
        assert_eq!(validated.counts.rejected_spans, 0);
        let seq = self.store().position(SHARD).seq.next();
        let entry = Entry { shard: SHARD, seq, epoch: Epoch(1), payload: validated.payload };
        self.store().append(vec![entry]).blocking_recv().unwrap().unwrap();
        self.store().commit(SHARD, seq);
    }

    /// Runs a query with and without rollups, and asserts that the results are equal. Returns the read cost
    /// of each run.
    #[track_caller]
    fn ask(&self, query: &str, step_s: u64) -> (u64, u64) {
        let reader = self.store().reader(&[SHARD], &Tenant::default(), i64::MIN);
        let grid = tricord_series::StepGrid::covering(
            (T0 + 100) as i64 * 1_000_000_000,
            (T0 + 3 * WINDOW_S - 77) as i64 * 1_000_000_000,
            step_s as i64 * 1_000_000_000,
        );
        let asked = TraceqlSeries {
            query: query.to_owned(),
            first_ns: grid.start_ns,
            step_ns: grid.step_ns,
            points: grid.points as u32,
            exemplars: 0,
        };
        let run = |source: &dyn Spans| -> (Folded, u64) {
            let made = series(source, &asked, &QueryLimits::default(), &AtomicBool::new(false)).unwrap();
            (made.folded, made.spans)
        };
        let (rolled_up, unrolled) = (run(&reader), run(&FullScanReader(&reader)));
        assert_eq!(rolled_up.0, unrolled.0, "{query} by {step_s} s");
        assert_ne!(unrolled.0, Folded::default(), "{query} finds nothing");
        (rolled_up.1, unrolled.1)
    }

    /// Runs typical queries and returns whether rollups reduced the read cost of all of them.
    #[track_caller]
    fn check(&self) -> bool {
        let queries = [
            "{nestedSetParent<0 && true} | rate()",
            "{nestedSetParent<0 && true && status=error} | rate() by(resource.service.name)",
            "{nestedSetParent<0 && resource.service.name != nil} | histogram_over_time(duration)",
            "{kind = client || name =~ \"op-.\"} | quantile_over_time(duration, 0.5, 0.9) by(name, kind)",
            "{!(status = error)} | count_over_time() by(status)",
        ];
        let steps = [56, 60];
        let mut reads = queries.iter().flat_map(|query| steps.map(|step_s| self.ask(query, step_s)));
        reads.all(|(rolled_up, unrolled)| rolled_up < unrolled)
    }
}

#[test]
fn roll_ups_answer_what_spans_do() {
    let mut shard = Shard::new();
    let spans = shard.traces(3_000, (T0 - 300, T0 + 3 * WINDOW_S));
    shard.write(&spans);
    // Nothing is flushed yet.
    shard.check();
    shard.store().flush().unwrap();
    assert!(shard.check(), "windows have roll-ups");

    // Write duplicates, new spans of existing traces, and late traces. Check them in memory and then on disk.
    let mut late = spans[..700].iter().step_by(5).cloned().collect::<Vec<_>>();
    for span in spans[600..1200].iter().step_by(7) {
        late.push(SpanRecord { span_id: [77; 8], ..span.clone() });
    }
    late.extend(shard.traces(50, (T0, T0 + 2 * WINDOW_S)));
    shard.write(&late);
    assert!(shard.check(), "late spans are in memory");
    shard.store().flush().unwrap();
    assert!(shard.check(), "late spans are on disk");
    shard.reopen();
    assert!(shard.check(), "the store was opened again");

    // Compact, then write more spans into the compacted windows.
    let merge = |shard: &Shard| shard.store().merge(i64::MAX / 2, true, &|_| true).unwrap().windows;
    assert!(merge(&shard) > 0);
    assert!(shard.check(), "windows are merged");
    shard.write(&[&late[..], &spans[2000..2100]].concat());
    assert!(shard.check(), "spans come again once more");
    shard.store().flush().unwrap();
    assert!(merge(&shard) > 0);
    assert!(shard.check(), "windows are merged once more");
}

#[test]
fn failed_spans_are_read_alone_and_count_as_ever() {
    let mut shard = Shard::new();
    let spans = shard.traces(3_000, (T0, T0 + 3 * WINDOW_S));
    shard.write(&spans);
    shard.store().flush().unwrap();
    // Write some duplicates.
    shard.write(&spans[..700].iter().step_by(5).cloned().collect::<Vec<_>>());
    for merged in [false, true] {
        for query in [
            "{status = error} | rate() by(resource.zone)",
            "{name =~ \"op-.\" && error = status} | sum_over_time(duration) by(kind)",
        ] {
            let (failed, all) = shard.ask(query, 60);
            assert!(failed * 2 < all, "{query} has read {failed} of {all}");
        }
        if !merged {
            shard.store().flush().unwrap();
            assert!(shard.store().merge(i64::MAX / 2, true, &|_| true).unwrap().windows > 0);
        }
    }
}

#[test]
fn what_roll_ups_do_not_tell_is_read() {
    let mut shard = Shard::new();
    let spans = shard.traces(1_500, (T0, T0 + 3 * WINDOW_S));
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
        let (rolled_up, unrolled) = shard.ask(query, 60);
        assert_eq!(rolled_up, unrolled, "{query}");
    }
}
