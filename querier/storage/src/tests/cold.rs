//! Tests of the cold tier. Queries are compared with a replica that has the same WAL entries and never flushes.

mod bucket;
mod random_steps;

use std::collections::HashSet;
use std::sync::atomic::Ordering;

use tricord_fragment::ColdReadStats;
use tricord_model::Exemplar;

use super::compaction::{DAY_START_MS, LATER_MS};
use super::deletes::metric_deletion;
use super::logs::{TestLogRecord, read_all};
use super::replicas::replicate;
use super::retention_classes::retention;
use super::sampling::{SHARD, named_span};
use super::*;
use bucket::MemoryBucket;

const DAY_MS: i64 = 48 * WINDOW_MS;
const CACHE_BYTES: u64 = 1 << 20;

/// Everything that a reader returns for the default tenant.
#[derive(Debug, PartialEq)]
struct QueryResults {
    samples: Vec<(Labels, Vec<Sample>)>,
    exemplars: Vec<(Labels, Vec<Exemplar>)>,
    logs: Vec<TestLogRecord>,
    spans: Vec<SpanRecord>,
    traces: Vec<Vec<SpanRecord>>,
}

fn query(reader: &StoreReader) -> Result<QueryResults, Error> {
    let (selected, mut spans) = (reader.select(&[], i64::MIN, i64::MAX - 1, u64::MAX)?, Vec::new());
    reader.scan_spans(0, u64::MAX, &mut |span| {
        spans.push(span.clone());
        ControlFlow::Continue(())
    })?;
    spans.sort_by_key(|span| (span.trace_id, span.span_id, span.start_ns));
    let traces = (0..=255).step_by(17).map(|id| reader.trace(&TraceId([id; 16]), 0, u64::MAX));
    Ok(QueryResults {
        samples: selected.into_iter().map(|(labels, points)| (labels, points.iter().collect())).collect(),
        exemplars: reader.exemplars(&[vec![Matcher::equal("job", "test")]], i64::MIN, i64::MAX, u64::MAX)?,
        logs: read_all(reader)?,
        spans,
        traces: traces.collect::<Result<_, _>>()?,
    })
}

/// A store that is connected to a bucket.
struct ColdNode {
    node: TestNode,
    bucket: Arc<MemoryBucket>,
}

impl std::ops::Deref for ColdNode {
    type Target = TestNode;

    fn deref(&self) -> &TestNode {
        &self.node
    }
}

impl ColdNode {
    fn new(bucket: &Arc<MemoryBucket>) -> Self {
        let node = TestNode::with_config(|config| config.max_future_ms = 1000 * WINDOW_MS);
        node.store().attach_cold_storage(bucket.clone(), CACHE_BYTES).unwrap();
        node.store().store_epoch(SHARD, Epoch(1)).unwrap();
        Self { node, bucket: Arc::clone(bucket) }
    }

    /// Restarts the store, which empties its caches in memory.
    fn restart(&mut self) {
        let committed = self.store().committed(SHARD);
        self.node.reopen();
        self.store().attach_cold_storage(self.bucket.clone(), CACHE_BYTES).unwrap();
        self.store().commit(SHARD, committed);
    }

    fn restart_without_cache(&mut self) {
        std::fs::remove_dir_all(self.config.dir.join("cold-cache")).unwrap();
        self.restart();
    }

    fn append_entry(&self, validated: ValidatedBatch) {
        let (seq, epoch) = (self.store().position(SHARD).seq.next(), Epoch(1));
        let entry = WalEntry { shard: SHARD, seq, epoch, payload: validated.payload };
        self.store().append(vec![entry]).blocking_recv().unwrap().unwrap();
    }

    fn commit(&self) {
        self.store().commit(SHARD, self.store().position(SHARD).seq);
    }

    fn upload(&self, day_ms: i64) -> Result<ColdUpload, Error> {
        self.store().upload_day(SHARD, day_ms, (LATER_MS, rand::random()), &|_| true)
    }

    /// Runs all steps of a day's move, as a primary without followers does.
    fn move_day(&self, day_ms: i64) {
        self.append_entry(self.store().validate_freeze(SHARD, day_ms).unwrap());
        self.commit();
        self.append_entry(self.store().validate_upload(&self.upload(day_ms).unwrap()).unwrap());
        self.commit();
        self.store().install_day(SHARD, day_ms).unwrap();
    }

    /// Writes samples, exemplars, spans and log records from `time_ms`. `seed` varies their content.
    fn write_signals(&self, time_ms: i64, seed: u8, series_count: u32) {
        let value = |instance: u32, n: i64| (f64::from(instance) * 7.1 + n as f64).sin() + f64::from(seed);
        let series = (0..series_count).map(|instance| SeriesBatch {
            exemplars: vec![Exemplar {
                labels: labels("trace", seed.into()),
                t_ms: time_ms + i64::from(seed),
                value: 1.0,
            }],
            ..series(
                ["a", "b"][instance as usize % 2],
                instance,
                &[0, 1, 2].map(|n| (time_ms + n * 1000, value(instance, n))),
            )
        });
        let spans = (0..30).map(|n| named_span(seed.wrapping_add(n), seed, time_ms + i64::from(n)));
        self.write(SHARD.0, Batch { spans: spans.collect(), ..batch(series.collect()) });
        let line = |n: i64| {
            format!("request {:x} of write {seed}", (time_ms + n).wrapping_mul(0x5851_f42d_4c95_7f2d))
        };
        self.write_logs(SHARD.0, &(0..30).map(|n| ("a", time_ms + n / 2, line(n))).collect::<Vec<_>>());
    }

    /// Writes and flushes `days` days of data.
    fn fill(&self, days: i64) {
        for n in 0..days * 3 {
            self.write_signals(DAY_START_MS + n * 16 * WINDOW_MS, n as u8 * 30, 200);
        }
        self.store().flush().unwrap();
    }

    fn results(&self) -> QueryResults {
        query(&self.reader()).unwrap()
    }

    /// Runs a query in attempts, as a data node does.
    fn run_attempts<T>(&self, run: impl Fn(&StoreReader) -> Result<T, Error>) -> (T, ColdReadStats) {
        let mut attempt = Arc::new(ColdReads::new(u64::MAX));
        loop {
            let result = run(&self.reader().with_cold_reads(Some(Arc::clone(&attempt))));
            match attempt.next_attempt() {
                Some(next) => attempt = Arc::new(next),
                None => return (result.unwrap(), self.store().cold_read_stats(&attempt, &Tenant::default())),
            }
        }
    }
}

/// Returns a node with `days` days in cold storage, and the results from before they moved.
fn tiered_node(days: i64) -> (ColdNode, QueryResults) {
    let node = ColdNode::new(&MemoryBucket::new());
    node.fill(days);
    let (expected, due) = (node.results(), node.store().days_to_freeze(SHARD, LATER_MS, LATER_MS, false));
    assert_eq!(due, (0..days).map(|day| DAY_START_MS + day * DAY_MS).collect::<Vec<_>>());
    due.into_iter().for_each(|day_ms| node.move_day(day_ms));
    (node, expected)
}

fn gap_days(stats: &ColdReadStats) -> Vec<(i64, i64)> {
    stats
        .gaps
        .iter()
        .map(|gap| ((gap.from_ms - DAY_START_MS) / DAY_MS, (gap.until_ms - DAY_START_MS) / DAY_MS))
        .collect()
}

#[test]
fn results_are_unchanged_and_cached_across_restarts() {
    let (mut node, expected) = tiered_node(2);
    assert!(node.bucket.files.lock().len() > 2, "an object must span several segments");
    let (results, stats) = node.run_attempts(query);
    assert!(results == expected && stats.requests > 0 && stats.gaps.is_empty(), "{stats:?}");
    node.restart();
    let (results, stats) = node.run_attempts(query);
    assert!(results == expected && stats.requests == 0 && stats.cached_bytes > 0, "{stats:?}");
    let names = node.reader().label_names(&[], (i64::MIN, i64::MAX), 0, None).unwrap();
    assert_eq!(names, ["__name__", "instance", "job"]);
    let stats = node.store().cold_stats();
    assert_eq!((stats.objects, stats.bytes, stats.moving_days), (2, node.bucket.bytes(), 0));
    assert!(node.store().days_to_freeze(SHARD, LATER_MS, LATER_MS, true).is_empty());
    node.delete(SHARD.0, &metric_deletion("a", 0, 1));
    node.node.store = None;
    let report = check(&node.config.dir, &|_| {}).unwrap();
    assert!(report.findings.is_empty(), "{:?}", report.findings);
}

#[test]
fn trace_lookup_reads_only_the_day_of_the_trace() {
    let (node, _) = tiered_node(2);
    let lookup = |id| node.run_attempts(|reader| reader.trace(&TraceId(id), 0, u64::MAX));
    let mut absent = [100; 16];
    absent[15] = 0;
    assert_eq!(lookup(absent), (Vec::new(), ColdReadStats::default()));
    let (spans, stats) = lookup([100; 16]);
    assert!(spans.len() == 1 && (1..=3).contains(&stats.requests), "{stats:?}");
}

#[test]
fn unreadable_days_are_omitted_and_reported() {
    let (mut node, expected) = tiered_node(2);
    node.bucket.fail_after(0);
    let (results, stats) = node.run_attempts(query);
    assert!(
        results.samples.is_empty() && results.logs.is_empty() && gap_days(&stats) == [(0, 2)],
        "{stats:?}"
    );
    node.bucket.recover();
    let second_day = format!("shard-00000/{}_", DAY_START_MS + DAY_MS);
    for (name, file) in node.bucket.files.lock().iter_mut().filter(|(name, _)| name.starts_with(&second_day))
    {
        *file = if name.ends_with(".0") { vec![0; file.len()].into() } else { file.slice(..1) };
    }
    let (results, stats) = node.run_attempts(query);
    assert_eq!((results.logs.len() * 2, gap_days(&stats)), (expected.logs.len(), vec![(1, 2)]));
    assert!(node.store().corruption(SHARD).is_none(), "the replica must not be fenced");
    assert_eq!(node.store().sweep_cold_storage(SHARD, LATER_MS, 0).unwrap().missing_objects, 1);
    node.restart_without_cache();
    let reader = node.reader().with_cold_reads(Some(Arc::new(ColdReads::new(0))));
    assert!(matches!(query(&reader), Err(Error::ColdReadDeferred)));
}

#[test]
fn corrupt_cache_is_replaced_and_downloads_are_limited() {
    let (mut node, expected) = tiered_node(1);
    let first = Arc::new(ColdReads::new(2_000));
    query(&node.reader().with_cold_reads(Some(Arc::clone(&first)))).unwrap_err();
    let limited = query(&node.reader().with_cold_reads(first.next_attempt().map(Arc::new)));
    assert!(matches!(limited, Err(Error::ColdReadLimit { limit: 2_000 })), "{limited:?}");
    assert!(node.results() == expected);
    for file in std::fs::read_dir(node.config.dir.join("cold-cache")).unwrap().flatten() {
        std::fs::write(file.path(), vec![1; file.metadata().unwrap().len() as usize]).unwrap();
    }
    node.restart();
    assert!(node.results() == expected);
}

#[test]
fn lost_object_without_predecessors_does_not_block_an_erasure() {
    let (node, _) = tiered_node(2);
    let store = node.store();
    node.delete(SHARD.0, &DeletionSpec::erasure(vec![TraceId([0xee; 16])]).unwrap());
    store.flush().unwrap();
    assert!(store.cold_days_to_rewrite(SHARD, LATER_MS).unwrap().is_empty());

    let second_day = format!("shard-00000/{}_", DAY_START_MS + DAY_MS);
    node.bucket.files.lock().retain(|name, _| !name.starts_with(&second_day));
    assert_eq!(store.sweep_cold_storage(SHARD, LATER_MS, 0).unwrap().missing_objects, 1);

    store.clean_tombstones(LATER_MS, &|_| true).unwrap();
    assert_eq!(store.request_scrub(&Tenant::default()), ScrubProgress::default());
}

#[test]
fn cleanup_rewrites_only_objects_with_deleted_data() {
    let (node, _) = tiered_node(2);
    node.delete(SHARD.0, &metric_deletion("a", DAY_START_MS, DAY_START_MS + 1_000));
    node.delete(SHARD.0, &metric_deletion("absent", i64::MIN, i64::MAX));
    let (expected, store, old_bytes) = (node.results(), node.store(), node.bucket.bytes());
    store.flush().unwrap();
    assert_eq!(store.cold_days_to_rewrite(SHARD, LATER_MS).unwrap(), [DAY_START_MS]);
    node.move_day(DAY_START_MS);
    assert_eq!(store.clean_tombstones(LATER_MS, &|_| true).unwrap().pending_deletes, 0);
    assert_eq!(
        store.sweep_cold_storage(SHARD, LATER_MS, 1).unwrap().removed_files,
        0,
        "the delay has not passed"
    );
    assert!(store.sweep_cold_storage(SHARD, LATER_MS + 1, 1).unwrap().removed_files > 0);
    assert!(node.results() == expected && node.bucket.bytes() < old_bytes);
    assert_eq!(node.bucket.bytes(), store.cold_stats().bytes);
}

#[test]
fn expired_objects_are_deleted_but_unknown_ones_are_kept() {
    let (node, _) = tiered_node(2);
    let (empty, expiry_ms) = (ColdNode::new(&node.bucket), DAY_START_MS + 31 * DAY_MS);
    assert_eq!(empty.store().sweep_cold_storage(SHARD, expiry_ms - 1, 0).unwrap().removed_files, 0);
    node.store().maintain(expiry_ms).unwrap();
    // The delay starts now, even if the files expired long ago according to this node's clock.
    let sweep = |now_ms| node.store().sweep_cold_storage(SHARD, now_ms, 1_000).unwrap().removed_files;
    assert_eq!(sweep(expiry_ms + DAY_MS), 0);
    assert!(sweep(expiry_ms + DAY_MS + 1_000) > 0);
    let stats = node.store().cold_stats();
    assert_eq!((stats.objects, stats.bytes), (1, node.bucket.bytes()));
}

#[test]
fn day_that_stays_for_a_longer_class_moves_and_is_not_swept() {
    let mut node = ColdNode::new(&MemoryBucket::new());
    node.fill(1);
    let expected = node.results();
    node.node.config.retention = retention(&[("long", 400)], &[(Tenant::default().as_str(), "long")]);
    node.restart();

    let now_ms = DAY_START_MS + 200 * WINDOW_MS;
    node.store().maintain(now_ms).unwrap();
    assert_eq!(node.store().days_to_freeze(SHARD, now_ms, now_ms, true), [DAY_START_MS]);

    node.append_entry(node.store().validate_freeze(SHARD, DAY_START_MS).unwrap());
    node.commit();
    node.append_entry(node.store().validate_upload(&node.upload(DAY_START_MS).unwrap()).unwrap());
    node.commit();
    assert_eq!(node.store().sweep_cold_storage(SHARD, now_ms, 0).unwrap().removed_files, 0);

    node.store().install_day(SHARD, DAY_START_MS).unwrap();
    node.store().maintain(now_ms).unwrap();
    assert_eq!(node.store().sweep_cold_storage(SHARD, now_ms, 0).unwrap().removed_files, 0);
    assert!(node.results() == expected);
}

#[test]
fn backup_restores_into_another_bucket() {
    let (node, _) = tiered_node(1);
    // The second day has a record that is not installed, so the backup lacks its object.
    node.write_signals(DAY_START_MS + DAY_MS, 9, 5);
    node.append_entry(node.store().validate_freeze(SHARD, DAY_START_MS + DAY_MS).unwrap());
    node.commit();
    node.append_entry(node.store().validate_upload(&node.upload(DAY_START_MS + DAY_MS).unwrap()).unwrap());
    node.commit();
    let restore = |target: &TestNode, known| {
        let options = crate::ColdBackupOptions { known_files: known, skip_unreadable: false };
        let (position, mut chunks) = node.store().snapshot_for_backup(SHARD, options).unwrap();
        target.store().install_backup(SHARD, position.seq, &mut chunks)
    };
    let error = restore(&TestNode::new(), HashSet::new()).unwrap_err();
    assert!(error.to_string().contains("--cold-storage"), "{error}");
    let restored = ColdNode::new(&MemoryBucket::new());
    restore(&restored, HashSet::new()).unwrap();
    assert!(restored.results() == node.results());
    assert_eq!(restored.store().cold_progress(SHARD).to_upload, [DAY_START_MS + DAY_MS]);
    let known =
        node.bucket.files.lock().keys().map(|name| xxhash_rust::xxh3::xxh3_64(name.as_bytes())).collect();
    let reads = node.bucket.reads.load(Ordering::Relaxed);
    assert!(restore(&restored, known).is_err(), "the files have no content");
    assert_eq!(node.bucket.reads.load(Ordering::Relaxed), reads);
}

#[test]
fn months_are_split_before_their_days_move() {
    let bucket = MemoryBucket::new();
    let mut nodes = [(); 2].map(|()| ColdNode { node: backfill::new_node(), bucket: Arc::clone(&bucket) });
    let [primary, follower] = &nodes;
    primary.store().store_epoch(SHARD, Epoch(1)).unwrap();
    backfill::write_days(primary, 0..10, 1.0);
    primary.store().flush().unwrap();
    let expected = primary.results();

    let (position, mut chunks) = primary.store().snapshot(SHARD).unwrap();
    follower.store().install(SHARD, position, &mut chunks).unwrap();
    drop(chunks);
    assert_eq!(backfill::generations(follower).len(), 1);

    for node in &nodes {
        node.store().attach_cold_storage(bucket.clone(), CACHE_BYTES).unwrap();
    }
    for day in [4, 0] {
        let day_ms = backfill::MONTH_START_MS + day * DAY_MS;
        primary.move_day(day_ms);
        replicate(primary, follower, SHARD.0);
        follower.store().install_day(SHARD, day_ms).unwrap();
    }

    for node in &mut nodes {
        node.restart();
        assert_eq!(node.results(), expected);
        assert_eq!(node.store().cold_stats().objects, 2);
        assert_eq!(node.store().days_to_freeze(SHARD, LATER_MS, LATER_MS, false).len(), 8);
    }
}

#[test]
fn day_with_only_exemplars_is_frozen() {
    let node = ColdNode::new(&MemoryBucket::new());
    let exemplars = vec![Exemplar { labels: labels("trace", 0), t_ms: DAY_START_MS, value: 1.0 }];
    node.write(SHARD.0, batch(vec![SeriesBatch { exemplars, ..series("a", 0, &[(DAY_START_MS + 1, 1.0)]) }]));
    node.delete(SHARD.0, &metric_deletion("a", DAY_START_MS + 1, DAY_START_MS + 1));

    assert_eq!(node.store().flush().unwrap().samples, 0);
    assert_eq!(node.store().days_to_freeze(SHARD, LATER_MS, LATER_MS, false), [DAY_START_MS]);
}
