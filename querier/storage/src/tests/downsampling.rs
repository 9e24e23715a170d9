//! Tests of downsampling. A store that has stored the result and one that has not must return the same samples.

use tricord_model::downsampling::{DownsampledRange, DownsamplingRule};
use tricord_model::{FloatHistogram, HumanDuration, SampleValue};
use tricord_promql::parser::parse_selector;

use super::backfill::{MONTH_START_MS, generations};
use super::compaction::DAY_START_MS;
use super::*;
use crate::manifest::{WINDOWS_PER_DAY, WINDOWS_PER_MONTH};

const DAY_MS: i64 = 48 * WINDOW_MS;
/// The test data covers the first six hours of a day, which is one compacted window.
const END_MS: i64 = DAY_START_MS + 12 * WINDOW_MS;
/// A time at which all test data is due for downsampling.
const DUE_MS: i64 = END_MS + DAY_MS + WINDOW_MS;

/// Returns a policy that downsamples the series of instance 1 after one day.
fn policy(interval_s: u64) -> RetentionPolicy {
    let rule = DownsamplingRule {
        tenant: None,
        selector: r#"{instance="1"}"#.to_owned(),
        after: HumanDuration::from_days(1),
        interval: HumanDuration::from_secs(interval_s),
    };
    RetentionPolicy::with_period_ms(None).with_downsampling(&[rule], parse_selector).unwrap()
}

/// Returns the samples of one window. Counters are reset at every 310th scrape.
fn window_batch(window: i64) -> Batch {
    let scrapes = || (window * 120..(window + 1) * 120).map(|n| (DAY_START_MS + n * 15_000, n));
    let noise = |n: i64| (n * n * 7_919 + n * 104_729) % 1_009;
    let build = |name: &str, instance: u32, value: &dyn Fn(i64) -> i64| {
        series(name, instance, &scrapes().map(|(t_ms, n)| (t_ms, value(n) as f64)).collect::<Vec<_>>())
    };
    let counter = |n: i64| n % 310 * 2_000 + noise(n);
    let bucket = |le: &str, value: &dyn Fn(i64) -> i64| {
        let series = build("latency_bucket", 1, value);
        SeriesBatch { labels: series.labels.to_builder().set("le", le).finish(), ..series }
    };
    let histogram = |(t_ms, n): (i64, i64)| {
        let count = counter(n) as f64;
        let histogram = FloatHistogram { count, zero_count: count, ..FloatHistogram::default() };
        Sample { t_ms, start_ms: 0, value: SampleValue::Histogram(Arc::new(histogram)) }
    };
    batch(vec![
        build("requests_total", 1, &counter),
        build("temperature", 1, &noise),
        build("temperature", 2, &noise),
        bucket("+Inf", &counter),
        bucket("0.1", &|_| 0),
        SeriesBatch { samples: scrapes().map(histogram).collect(), ..series("native", 1, &[]) },
    ])
}

/// Gives each downsampled sample a range of its own, because how far a range extends over a gap depends on the
/// storage layout.
fn narrow_ranges_to_samples(points: &mut SeriesPoints) {
    let Some(info) = &mut points.downsampling else { return };
    let to_range = |t_ms: &i64| {
        let range = info.overlapping(*t_ms, *t_ms).next()?;
        Some(DownsampledRange { from_ms: *t_ms, until_ms: *t_ms, ..*range })
    };
    let ranges: Vec<DownsampledRange> = points.t_ms.iter().filter_map(to_range).collect();
    info.ranges = ranges;
}

impl TestNode {
    /// Creates a store with a 5-minute rule, and flushes six hours of raw samples.
    fn with_raw_samples() -> Self {
        let node = Self::with_config(|config| config.retention = policy(300));
        (0..12).for_each(|window| node.write_at(window_batch(window), END_MS));
        node.store().flush().unwrap();
        node
    }

    fn write_at(&self, batch: Batch, now_ms: i64) {
        assert_eq!(self.append(0, batch, now_ms).rejected_samples, 0);
        self.store().commit(ShardId(0), self.store().position(ShardId(0)).seq);
    }

    fn downsample_at(&self, now_ms: i64) -> u64 {
        self.store().clean_tombstones(now_ms, &|_| true).unwrap().windows
    }

    /// Returns the results of exact reads and of reads for PromQL, with several selectors, ranges and horizons.
    fn downsampled_reads(&self, now_ms: i64) -> Vec<Vec<(Labels, SeriesPoints)>> {
        let (store, tenant) = (self.store(), Tenant::default());
        let cutoffs = Arc::new(self.config.retention.downsampling().cutoffs(&tenant, now_ms));
        let mut results = Vec::new();
        for horizon_ms in [i64::MIN, DAY_START_MS + 100_000] {
            let reader = store.reader(&store.shards(), &tenant, horizon_ms);
            let reader = reader.with_downsampling(Some(Arc::clone(&cutoffs)));
            for matchers in [vec![], vec![Matcher::equal("le", "0.1")]] {
                for (from_ms, until_ms) in [(-1, DAY_MS), (4_600_000, 4_700_000), (400_000, 410_000)] {
                    let range = (DAY_START_MS + from_ms, DAY_START_MS + until_ms);
                    results.push(reader.select_up_to(&matchers, range, u64::MAX, None).unwrap());
                    results.push(reader.select_with_margin(&matchers, range, u64::MAX, None, None).unwrap());
                }
            }
        }
        for series in &mut results {
            series.sort_by(|(a, _), (b, _)| a.cmp(b));
            series.iter_mut().for_each(|(_, points)| narrow_ranges_to_samples(points));
            // The hint of a result's first histogram depends on the length of its generation.
            let histograms = series.iter_mut().filter_map(|(_, points)| points.histograms.first_mut());
            histograms
                .for_each(|(_, histogram)| Arc::make_mut(histogram).counter_reset_hint = Default::default());
        }
        results
    }

    fn stored_samples(&self) -> u64 {
        self.store().class_stats()[0].samples
    }
}

#[test]
fn compaction_stores_what_queries_compute() {
    let (raw, mut compacted) = (TestNode::with_raw_samples(), TestNode::with_raw_samples());
    let expected = raw.downsampled_reads(DUE_MS);
    let lengths: Vec<usize> = expected[0].iter().map(|(_, points)| points.len()).collect();
    // Two buckets, the native histogram and the counter have 72 intervals, and 2 resets inside an interval.
    // Instance 2 has no rule.
    assert_eq!((&lengths[..4], lengths[5]), (&[148; 4][..], 1_440));

    let raw_bytes = raw.store().compact(END_MS + 2 * WINDOW_MS, false, &|_| true).unwrap().bytes;
    let bytes = compacted.store().compact(DUE_MS, false, &|_| true).unwrap().bytes;
    assert!(bytes < raw_bytes, "{bytes} bytes downsampled, {raw_bytes} raw");
    assert_eq!(
        (raw.stored_samples(), compacted.stored_samples()),
        (6 * 1_440, lengths.iter().sum::<usize>() as u64)
    );
    assert!(raw.downsampled_reads(DUE_MS) == expected && compacted.downsampled_reads(DUE_MS) == expected);
    assert_eq!(compacted.downsample_at(DUE_MS + DAY_MS), 0, "the compaction has recorded the rule");

    compacted.config.retention = RetentionPolicy::with_period_ms(None);
    compacted.reopen();
    assert!(compacted.downsampled_reads(DUE_MS) == expected, "stored data is readable without its rule");
    let response = compacted.store().checksums(ShardId(0), DAY_START_MS, DUE_MS, &Arc::default()).unwrap();
    assert!(response.checksums[0].may_differ, "another replica may have kept other samples");
    compacted.store().close();
    assert_eq!(check(&compacted.config.dir, &|_| {}).unwrap().findings, []);
}

#[test]
fn cleanup_applies_each_rule_once() {
    let (mut raw, mut cleaned) = (TestNode::with_raw_samples(), TestNode::with_raw_samples());
    cleaned.store().compact(END_MS + 2 * WINDOW_MS, false, &|_| true).unwrap();
    assert_eq!([DUE_MS - 1, DUE_MS, DUE_MS].map(|now_ms| cleaned.downsample_at(now_ms)), [0, 1, 0]);
    let samples = cleaned.stored_samples();
    for node in [&mut raw, &mut cleaned] {
        node.config.retention = policy(600);
        node.reopen();
    }
    let expected = raw.downsampled_reads(DUE_MS);
    assert!(cleaned.downsampled_reads(DUE_MS) == expected);
    assert_eq!([cleaned.downsample_at(DUE_MS), cleaned.downsample_at(DUE_MS)], [1, 0]);
    assert!(cleaned.stored_samples() < samples && cleaned.downsampled_reads(DUE_MS) == expected);
}

#[test]
fn cleanup_waits_for_late_samples_and_applies_deletes() {
    let (raw, cleaned) = (TestNode::with_raw_samples(), TestNode::with_raw_samples());
    cleaned.store().compact(END_MS + 2 * WINDOW_MS, false, &|_| true).unwrap();
    for node in [&raw, &cleaned] {
        node.write_at(batch(vec![series("temperature", 1, &[(DAY_START_MS + 400_001, 5_000.0)])]), END_MS);
    }
    assert_eq!(cleaned.downsample_at(DUE_MS), 0, "a part of an interval is still in memory");
    cleaned.store().flush().unwrap();
    assert_eq!(cleaned.downsample_at(DUE_MS), 1);
    let before_delete = raw.downsampled_reads(DUE_MS);
    assert!(cleaned.downsampled_reads(DUE_MS) == before_delete);

    let (start_ms, end_ms) = (DAY_START_MS + 600_000, DAY_START_MS + 899_999);
    let selectors = vec![vec![Matcher::equal("instance", "1")]];
    let deletion = DeletionSpec { selectors, start_ms, end_ms, ..DeletionSpec::default() };
    for node in [&raw, &cleaned] {
        node.delete(0, &deletion);
        node.store().flush().unwrap();
    }
    assert_eq!(cleaned.downsample_at(DUE_MS), 1);
    let expected = raw.downsampled_reads(DUE_MS);
    assert!(expected != before_delete);
    assert!(cleaned.downsampled_reads(DUE_MS) == expected);
}

#[test]
fn nothing_is_stored_until_downsampling_is_enabled() {
    let node = TestNode::with_raw_samples();
    node.store().set_downsampling_enabled(false);
    assert!(node.store().compact(DUE_MS, false, &|_| true).unwrap().windows > 0);
    assert_eq!((node.downsample_at(DUE_MS), node.stored_samples()), (0, 6 * 1_440));
}

#[test]
fn primary_rejects_matching_samples_before_the_cutoff() {
    let node = TestNode::with_raw_samples();
    let samples = [(END_MS - 1, 1.0), (END_MS, 1.0)];
    let written = batch((1..=2).map(|instance| series("temperature", instance, &samples)).collect());
    let counts = node.append(0, written, END_MS + DAY_MS);
    assert_eq!((counts.samples, counts.rejected_samples), (3, 1));
    assert!(counts.reasons[0].contains("downsampled to 5m"), "{:?}", counts.reasons);
}

#[test]
fn month_is_downsampled_when_all_of_it_is_due_and_survives_a_split() {
    let mut node = TestNode::with_config(|config| config.retention = policy(300));
    for day in 0..8 {
        let day_ms = MONTH_START_MS + day * DAY_MS;
        let samples: Vec<_> = (0..120i64).map(|n| (day_ms + n * 15_000, (n * n % 101) as f64)).collect();
        node.write_at(batch(vec![series("temperature", 1, &samples)]), day_ms + WINDOW_MS);
    }
    node.store().set_flush_clock(NOW_MS);
    node.store().flush().unwrap();

    let read_series = |reader: StoreReader| {
        let (_, mut points) = reader.select(&[], MONTH_START_MS - 1, T0, u64::MAX).unwrap().remove(0);
        narrow_ranges_to_samples(&mut points);
        points
    };
    let cutoffs = node.config.retention.downsampling().cutoffs(&Tenant::default(), NOW_MS);
    let expected = read_series(node.reader().with_downsampling(Some(Arc::new(cutoffs))));
    assert!(expected.len() < 8 * 120);

    let due_ms = MONTH_START_MS + 33 * DAY_MS + WINDOW_MS;
    assert_eq!([due_ms - 1, due_ms, due_ms].map(|now_ms| node.downsample_at(now_ms)), [0, 1, 0]);
    assert_eq!(generations(&node), [(0, WINDOWS_PER_MONTH)]);
    assert_eq!(node.stored_samples(), expected.len() as u64);
    assert!(read_series(node.reader()) == expected);

    // A span splits the month into days.
    node.write(0, Batch { spans: vec![span(1, 1, MONTH_START_MS)], ..Batch::default() });
    node.store().flush().unwrap();
    node.store().compact(NOW_MS, false, &|_| true).unwrap();
    node.reopen();
    assert_eq!(generations(&node)[0], (0, WINDOWS_PER_DAY));
    assert!(read_series(node.reader()) == expected);
}

#[test]
fn rewritten_samples_count_once() {
    let mut node = TestNode::with_raw_samples();
    node.store().compact(DUE_MS, false, &|_| true).unwrap();
    node.config.retention = RetentionPolicy::with_period_ms(None);
    node.reopen();

    let check_counts = || {
        let matchers = [Matcher::equal("instance", "1")];
        for (labels, points) in node.reader().select(&matchers, DAY_START_MS - 1, END_MS, u64::MAX).unwrap() {
            let dropped: u32 =
                points.downsampling.as_ref().unwrap().dropped.iter().map(|entry| entry.count).sum();
            assert!(labels.name() == "native" || points.len() + dropped as usize == 1_440, "{labels}");
        }
    };
    for samples in [10, 120] {
        let mut batch = window_batch(0);
        batch.series.iter_mut().for_each(|series| series.samples.truncate(samples));
        node.write_at(batch, END_MS);
        check_counts();

        node.store().flush().unwrap();
        node.store().compact(DUE_MS, false, &|_| true).unwrap();
        check_counts();
    }
}

#[test]
fn checksums_cover_metrics_that_are_not_downsampled() {
    let node = TestNode::with_raw_samples();
    node.write_at(batch(vec![series("humidity", 2, &[(DAY_START_MS, 1.0)])]), END_MS);
    node.store().flush().unwrap();
    let compared_records = || -> u64 {
        let response = node.store().checksums(ShardId(0), DAY_START_MS, DUE_MS, &Arc::default()).unwrap();
        let groups = response.metric_groups.unwrap().checksums;
        groups.iter().filter(|group| !group.may_differ).map(|group| group.records).sum()
    };

    assert_eq!(compared_records(), 6 * 720 + 1);
    node.store().compact(DUE_MS, false, &|_| true).unwrap();
    assert_eq!(compared_records(), 1);
}
