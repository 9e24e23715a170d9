//! Compares query results with a naive reference model after random writes, deletes, flushes, compactions,
//! checkpoints, restarts and shard moves.

use std::collections::BTreeSet;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use tricord_model::{Exemplar, MatchOp, SampleValue};

use super::backfill::{DAY_MS, MONTH_START_MS};
use super::*;

#[derive(Clone, Debug)]
enum ModelStep {
    /// Writes samples of a series: shard, instance, and timestamps with values.
    Write(u32, u32, Vec<(i64, u8)>),
    /// Writes a span to a shard at this time, which makes the next compaction split its month.
    WriteSpan(u32, i64),
    Flush,
    /// Flushes the windows before this time. Later windows keep their entries in the WAL.
    FlushBefore(i64),
    Maintain(i64),
    /// Compacts the windows that have ended at this time, or all windows if `None`.
    Compact(Option<i64>),
    Checkpoint,
    Reopen,
    /// Copies the shards to a new node, which takes over.
    Move(u32),
    /// Appends uncommitted entries and truncates them.
    Truncate(u32, u32),
    /// Deletes series: shard, a regular expression for the instance, start and end.
    Delete(u32, &'static str, i64, i64),
    /// Purges deleted data from disk.
    Clean,
}

fn step() -> impl Strategy<Value = ModelStep> {
    let samples = prop::collection::vec((-3 * WINDOW_MS..WINDOW_MS / 3, any::<u8>()), 1..12);
    prop_oneof![
        12 => (0u32..3, 0u32..6, samples).prop_map(|(shard, instance, list)| {
            // Use few distinct timestamps, so that some are duplicates.
            let list = list.into_iter().map(|(t, v)| (T0 + t / 400_000 * 400_000, v)).collect();
            ModelStep::Write(shard, instance, list)
        }),
        3 => Just(ModelStep::Flush),
        2 => (0i64..10).prop_map(|hours| ModelStep::Maintain(NOW_MS + hours * 3_600_000)),
        3 => prop::option::of(0i64..10)
            .prop_map(|hours| ModelStep::Compact(hours.map(|hours| NOW_MS + hours * 3_600_000))),
        5 => prop_oneof![3 => Just(ModelStep::Checkpoint), 2 => Just(ModelStep::Reopen)],
        1 => (0u32..3).prop_map(ModelStep::Move),
        1 => (0u32..3, 0u32..6).prop_map(|(shard, instance)| ModelStep::Truncate(shard, instance)),
        4 => (0u32..3, 0usize..4, -4 * WINDOW_MS..WINDOW_MS, 0..3 * WINDOW_MS).prop_map(|(shard, pattern, from, len)| {
            let pattern = ["1|2", "[3-9]", ".*", "5"][pattern];
            // Start at a sample's timestamp or just before or after it.
            let start = T0 + from / 400_000 * 400_000 + from % 3 - 1;
            ModelStep::Delete(shard, pattern, start, start + len / 400_000 * 400_000)
        }),
        2 => Just(ModelStep::Clean),
    ]
}

/// Returns steps that also write and delete the days around the boundary of two past months.
fn backfill_step() -> impl Strategy<Value = ModelStep> {
    const INTERVAL_MS: i64 = DAY_MS / 4;
    let time = || (80i64..136).prop_map(|index| MONTH_START_MS + index * INTERVAL_MS);
    let sample_count = prop_oneof![1i64..8, 32i64..48];

    let write = (0u32..2, 0u32..3, time(), sample_count, any::<u8>());
    let write = write.prop_map(|(shard, instance, start_ms, count, value)| {
        let samples = (0..count).map(|index| (start_ms + index * INTERVAL_MS, value));
        ModelStep::Write(shard, instance, samples.collect())
    });
    let delete = (0u32..2, time(), 0..3 * DAY_MS)
        .prop_map(|(shard, start_ms, len_ms)| ModelStep::Delete(shard, "1|2", start_ms, start_ms + len_ms));

    prop_oneof![
        8 => step(),
        5 => write,
        2 => delete,
        1 => (0u32..2, time()).prop_map(|(shard, time_ms)| ModelStep::WriteSpan(shard, time_ms)),
        1 => time().prop_map(ModelStep::FlushBefore),
        2 => Just(ModelStep::FlushBefore(T0 - DAY_MS)),
        2 => Just(ModelStep::Compact(Some(NOW_MS))),
        1 => Just(ModelStep::Reopen),
    ]
}

#[derive(Default)]
struct ReferenceModel {
    samples: BTreeMap<Labels, BTreeMap<i64, f64>>,
    /// Timestamps and the bits of the values.
    exemplars: BTreeMap<Labels, BTreeSet<(i64, u64)>>,
    span_count: u8,
}

impl ReferenceModel {
    /// Returns the label sets of the series that have samples.
    fn series(&self) -> BTreeSet<Labels> {
        self.samples
            .iter()
            .filter(|(_, samples)| !samples.is_empty())
            .map(|(labels, _)| labels.clone())
            .collect()
    }
}

/// Returns a metric name that is unique to a shard, because a series belongs to only one shard.
fn metric_name(shard: u32) -> String {
    format!("metric_{shard}")
}

fn run_step(node: &mut TestNode, model: &mut ReferenceModel, step: &ModelStep) {
    match step {
        ModelStep::Write(shard, instance, list) => {
            let samples: Vec<(i64, f64)> = list.iter().map(|(t, v)| (*t, f64::from(*v) / 10.0)).collect();
            let mut series_batch = series(&metric_name(*shard), *instance, &samples);
            // Give the exemplar the timestamp of a sample, so that both are deleted together.
            let (t_ms, value) = samples[0];
            series_batch.exemplars =
                vec![Exemplar { labels: Labels::from_pairs([("trace_id", "x")]), t_ms, value }];
            node.write(*shard, batch(vec![series_batch]));
            let labels = labels(&metric_name(*shard), *instance);
            model.exemplars.entry(labels.clone()).or_default().insert((t_ms, value.to_bits()));
            let stored = model.samples.entry(labels).or_default();
            for (t, v) in samples {
                stored.entry(t).or_insert(v);
            }
        }
        ModelStep::WriteSpan(shard, time_ms) => {
            model.span_count += 1;
            node.write(
                *shard,
                Batch { spans: vec![span(model.span_count, 1, *time_ms)], ..Batch::default() },
            );
        }
        ModelStep::FlushBefore(end_ms) => {
            node.store().flusher.flush(&|_, window_ms| window_ms < *end_ms).unwrap();
        }
        ModelStep::Flush => drop(node.store().flush().unwrap()),
        ModelStep::Maintain(now) => drop(node.store().maintain(*now).unwrap()),
        ModelStep::Compact(now) => {
            // With an open reader, the replaced generations are removed later or at the next startup.
            let _open_reader = now.is_some().then(|| node.reader());
            node.store().compact(now.unwrap_or(NOW_MS), now.is_none(), &|_| true).unwrap();
        }
        ModelStep::Checkpoint => node.checkpoint(),
        ModelStep::Reopen => {
            node.reopen();
            // The commit position is unknown after a restart, until the primary has reconciled with its
            // followers.
            for shard in node.store().shards() {
                node.store().commit(shard, node.store().position(shard).seq);
            }
        }
        ModelStep::Move(shard) => {
            let fresh = TestNode::with_config(|config| {
                *config = StoreConfig { dir: config.dir.clone(), ..node.config.clone() }
            });
            for id in 0..3 {
                let (position, mut chunks) = node.store().snapshot(ShardId(id)).unwrap();
                fresh.store().install(ShardId(id), position, &mut chunks).unwrap();
            }
            fresh.store().store_epoch(ShardId(*shard), fresh.store().stored_epoch(ShardId(*shard))).unwrap();
            *node = fresh;
        }
        ModelStep::Truncate(shard, instance) => {
            let before = node.store().position(ShardId(*shard)).seq;
            node.append(
                *shard,
                batch(vec![series(&metric_name(*shard), *instance, &[(T0 + 77, 7.0)])]),
                NOW_MS,
            );
            node.append(*shard, batch(vec![series("uncommitted", *instance, &[(T0 + 77, 7.0)])]), NOW_MS);
            node.append_delete(*shard, &deletion(*shard, ".*", i64::MIN, i64::MAX)).unwrap();
            node.store().flush().unwrap();
            node.store().truncate(ShardId(*shard), before).unwrap();
            assert_eq!(node.store().position(ShardId(*shard)).seq, Seq(before.0));
        }
        ModelStep::Delete(shard, pattern, start, end) => {
            let deletion = deletion(*shard, pattern, *start, *end);
            node.delete(*shard, &deletion);
            let is_deleted = |t: i64| (*start..=*end).contains(&t);
            for (_, samples) in model.samples.iter_mut().filter(|(labels, _)| deletion.matches(labels)) {
                samples.retain(|t, _| !is_deleted(*t));
            }
            for (_, exemplars) in model.exemplars.iter_mut().filter(|(labels, _)| deletion.matches(labels)) {
                exemplars.retain(|(t, _)| !is_deleted(*t));
            }
        }
        ModelStep::Clean => {
            node.store().flush().unwrap();
            assert_eq!(node.store().clean_tombstones(NOW_MS, &|_| true).unwrap().pending_deletes, 0);
            assert_eq!(node.store().stats().tombstones, 0);
        }
    }
}

fn deletion(shard: u32, pattern: &str, start_ms: i64, end_ms: i64) -> DeletionSpec {
    let instance = Matcher::new("instance", MatchOp::Regex, pattern).unwrap();
    DeletionSpec {
        selectors: vec![vec![Matcher::equal("__name__", &metric_name(shard)), instance]],
        start_ms,
        end_ms,
        ..DeletionSpec::default()
    }
}

/// Checks the series, label value and exemplar queries over all time.
fn check_lists(node: &TestNode, model: &ReferenceModel) {
    let (expected, reader) = (model.series(), node.reader());
    let found = reader.series(&[], (i64::MIN, i64::MAX), 0, None).unwrap();
    assert_eq!(found, expected.iter().cloned().collect::<Vec<_>>());
    let first = reader.series(&[], (i64::MIN, i64::MAX), 3, None).unwrap();
    assert_eq!(first, found[..found.len().min(3)]);
    for name in ["__name__", "instance"] {
        let values = expected.iter().filter_map(|labels| labels.get(name)).map(str::to_owned);
        let values: BTreeSet<String> = values.collect();
        let selector = [vec![Matcher::equal("job", "test")]];
        for matchers in [&[][..], &selector] {
            let found = reader.label_values(name, matchers, (i64::MIN, i64::MAX), 0, None).unwrap();
            assert_eq!(found, values.iter().cloned().collect::<Vec<_>>());
        }
    }
    let found = reader.exemplars(&[], i64::MIN, i64::MAX, 0).unwrap();
    let found: BTreeMap<Labels, BTreeSet<(i64, u64)>> = found
        .into_iter()
        .map(|(labels, exemplars)| {
            (labels, exemplars.iter().map(|exemplar| (exemplar.t_ms, exemplar.value.to_bits())).collect())
        })
        .collect();
    let expected = model.exemplars.iter().filter(|(_, exemplars)| !exemplars.is_empty());
    assert_eq!(found, expected.map(|(labels, exemplars)| (labels.clone(), exemplars.clone())).collect());
}

fn check(node: &TestNode, model: &ReferenceModel, matchers: &[Matcher], after_ms: i64, until_ms: i64) {
    let matches = |labels: &Labels| matchers.iter().all(|m| m.matches(labels.get(&m.name).unwrap_or("")));
    let expected: Vec<(Labels, Vec<(i64, f64)>)> = model
        .samples
        .iter()
        .filter(|(labels, _)| matches(labels))
        .map(|(labels, samples)| {
            let in_range = samples.iter().filter(|(t, _)| **t > after_ms && **t <= until_ms);
            (labels.clone(), in_range.map(|(t, v)| (*t, *v)).collect::<Vec<_>>())
        })
        .filter(|(_, samples)| !samples.is_empty())
        .collect();
    let found = node.reader().select(matchers, after_ms, until_ms, u64::MAX).unwrap();
    let found: Vec<(Labels, Vec<(i64, f64)>)> = found
        .into_iter()
        .map(|(labels, points)| {
            let samples = points.iter().map(|sample| match sample.value {
                SampleValue::Float(value) => (sample.t_ms, value),
                SampleValue::Histogram(_) => panic!("expected a float sample, found a histogram"),
            });
            (labels, samples.collect())
        })
        .collect();
    assert_eq!(found, expected, "{matchers:?} after {after_ms} until {until_ms}");
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, max_shrink_iters: 60, failure_persistence: None, ..ProptestConfig::default() })]
    #[test]
    fn reads_match_reference_model(epoch in 0u64..2, steps in prop::collection::vec(step(), 1..30)) {
        let mut node = TestNode::with_config(|config| {
            config.retention = RetentionPolicy::with_period_ms(None);
            config.segment_bytes = 2000;
            config.max_retained_segments = 0;
            config.compaction_windows = vec![2, 4];
        });
        for shard in 0..3 {
            node.store().store_epoch(ShardId(shard), Epoch(epoch)).unwrap();
        }
        let mut model = ReferenceModel::default();
        let with = |name: &str, op, value: &str| vec![Matcher::new(name, op, value).unwrap()];
        for step in &steps {
            run_step(&mut node, &mut model, step);
            check(&node, &model, &[], i64::MIN, i64::MAX - 1);
            check_lists(&node, &model);
        }
        for matchers in [
            with("__name__", MatchOp::Equal, "metric_1"),
            with("__name__", MatchOp::NotEqual, "metric_1"),
            with("instance", MatchOp::Regex, "[1-3]"),
            with("instance", MatchOp::NotRegex, "[1-3]|"),
            with("missing", MatchOp::Equal, ""),
        ] {
            check(&node, &model, &matchers, T0 - 2 * WINDOW_MS, T0);
            check(&node, &model, &matchers, T0 - 1_200_000, T0 + 400_000);
        }
    }
}

/// Checks the samples and the series list of one day.
fn check_day(node: &TestNode, model: &ReferenceModel, day_ms: i64) {
    let last_ms = day_ms + DAY_MS - 1;
    check(node, model, &[], day_ms - 1, last_ms);

    let present =
        model.samples.iter().filter(|(_, samples)| samples.range(day_ms..=last_ms).next().is_some());
    let expected: Vec<Labels> = present.map(|(labels, _)| labels.clone()).collect();
    assert_eq!(node.reader().series(&[], (day_ms, last_ms), 0, None).unwrap(), expected);
}

proptest! {
    // Set `PROPTEST_RNG_SEED` to run other cases.
    #![proptest_config(ProptestConfig {
        cases: 8,
        max_shrink_iters: 60,
        failure_persistence: None,
        rng_seed: RngSeed::Fixed(1),
        ..ProptestConfig::default()
    })]
    #[test]
    fn backfills_match_reference_model(steps in prop::collection::vec(backfill_step(), 15..30)) {
        let mut node = backfill::new_node();
        let mut model = ReferenceModel::default();

        for step in &steps {
            node.store().set_flush_clock(NOW_MS);
            run_step(&mut node, &mut model, step);

            check(&node, &model, &[], i64::MIN, i64::MAX - 1);
            check_lists(&node, &model);
            assert_eq!(node.spans().len(), usize::from(model.span_count));
            for day in [24, 31, 32, 36] {
                check_day(&node, &model, MONTH_START_MS + day * DAY_MS);
            }
        }
    }
}
