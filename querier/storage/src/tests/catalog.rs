//! Tests of the resource catalog. The head, flushed generations, compacted generations and generations
//! without a catalog section must all give the same records.

use tricord_fragment::catalog::{CatalogQuery, TimeBounds, bucket_number};
use tricord_model::time_units::MINUTE_MS;
use tricord_model::{ExpiredLogs, Signal};

use super::compaction::{DAY_START_MS, LATER_MS};
use super::deletes::metric_deletion;
use super::*;
use crate::keys::KeySection;

const ALL_MINUTES: (i64, i64) = (0, 1_000);
/// The resources that have data in every signal, and the minutes of that data in arrival order.
const ACTIVITY: [(&str, &[i64]); 2] = [("a", &[1, 9, 3, 12, 29, 30, 95, 2]), ("b", &[8, 7, 41, 61, 69])];

/// The first and last minute by signal and identity labels.
type SeenMinutes = BTreeMap<(Signal, Labels), (i64, i64)>;

fn time_ms(minute: i64) -> i64 {
    DAY_START_MS + minute * MINUTE_MS
}

fn identity(signal: Signal, name: &str) -> (Signal, Labels) {
    let labels = match signal {
        Signal::Metrics => Labels::from_pairs([("job", name)]),
        Signal::Logs | Signal::Profiles => Labels::from_pairs([("app", name), ("job", "test")]),
        Signal::Traces => Labels::from_pairs([("service.name", name)]),
    };
    (signal, labels)
}

fn job_series(metric: &str, job: &str, minutes: &[i64]) -> SeriesBatch {
    let labels = Labels::from_pairs([("__name__", metric), ("job", job), ("code", "200")]);
    let samples = minutes.iter().map(|minute| Sample::float(time_ms(*minute), 1.0)).collect();
    SeriesBatch { labels, samples, ..SeriesBatch::default() }
}

fn service_span(service: &str, minute: i64) -> SpanRecord {
    let resource =
        encode_resource(&[("process.command", minute.to_string().as_str()), ("service.name", service)]);
    SpanRecord { resource, ..span(minute as u8, 1, time_ms(minute)) }
}

fn write_signals(node: &TestNode, shard: u32, name: &'static str, minutes: &[i64]) {
    let spans = minutes.iter().map(|minute| service_span(name, *minute)).collect();
    let mut sorted = minutes.to_vec();
    sorted.sort_unstable();
    node.write(shard, Batch { series: vec![job_series("up", name, &sorted)], spans, ..Batch::default() });
    let records: Vec<_> = minutes.iter().map(|minute| (name, time_ms(*minute), "line".to_owned())).collect();
    node.write_logs(shard, &records);
}

fn write_activity(node: &TestNode) {
    ACTIVITY.into_iter().for_each(|(name, minutes)| write_signals(node, 0, name, minutes));
}

fn read(reader: &StoreReader, (start, end): (i64, i64)) -> SeenMinutes {
    let query = CatalogQuery { start_ms: time_ms(start), end_ms: time_ms(end) };
    let minute = |time_ms: i64| (time_ms - DAY_START_MS) / MINUTE_MS;
    let mut seen = SeenMinutes::new();
    for record in reader.catalog_records(query, usize::MAX).unwrap().unwrap() {
        if let Some(TimeBounds { first_ms, last_ms }) = record.times.finish(query) {
            seen.insert((record.signal, record.labels), (minute(first_ms), minute(last_ms)));
        }
    }
    seen
}

/// Computes the records of [`ACTIVITY`] from the definition of a catalog query.
fn expected((start, end): (i64, i64)) -> SeenMinutes {
    let mut seen = SeenMinutes::new();
    for (name, minutes) in ACTIVITY {
        let is_included = |minute: &i64| {
            let bucket = bucket_number(time_ms(*minute));
            let in_bucket = || minutes.iter().filter(|other| bucket_number(time_ms(**other)) == bucket);
            in_bucket().any(|other| *other <= end) && in_bucket().any(|other| *other >= start)
        };
        let included: Vec<i64> = minutes.iter().copied().filter(is_included).collect();
        if let (Some(first), Some(last)) = (included.iter().min(), included.iter().max()) {
            let signals = [Signal::Metrics, Signal::Logs, Signal::Traces];
            seen.extend(signals.map(|signal| (identity(signal, name), (*first, *last))));
        }
    }
    seen
}

#[track_caller]
fn check(node: &TestNode) {
    for range in [ALL_MINUTES, (4, 5), (10, 11), (13, 28), (9, 41), (30, 30), (62, 94), (96, 200)] {
        assert_eq!(read(&node.reader(), range), expected(range), "{range:?}");
    }
}

fn flush(node: &TestNode) {
    for shard in node.store().shards() {
        node.store().commit(shard, node.store().position(shard).seq);
    }
    node.store().flush().unwrap();
}

fn compact(node: &TestNode) {
    node.store().compact(LATER_MS, true, &|_| true).unwrap();
}

/// Removes the catalog section from all generations, as if an older release had written them. Returns the
/// number of generations that had the section.
fn remove_sections(node: &mut TestNode) -> usize {
    let core = &node.store().core;
    let (mut deletions, mut count) = (core.rocks.batch(), 0);
    for handle in core.handles() {
        for (window_ms, entries) in &handle.state.read().manifest {
            for entry in entries {
                let prefix = keys::tenant(entry.generation(*window_ms), handle.id, &Tenant::default());
                let key = keys::section(&prefix, KeySection::Catalog);
                count += usize::from(core.rocks.get(keys::INDEX, &key).unwrap().is_some());
                deletions.delete(keys::INDEX, &key);
            }
        }
    }
    core.rocks.write(deletions, true).unwrap();
    // Reopening empties the read cache.
    node.reopen();
    count
}

#[test]
fn records_are_equal_in_every_stage_of_storage() {
    let mut node = TestNode::new();
    write_activity(&node);
    check(&node);
    node.reopen();
    check(&node);
    flush(&node);
    check(&node);
    compact(&node);
    check(&node);
    node.reopen();
    check(&node);
    assert_eq!(remove_sections(&mut node), 1);
    check(&node);
}

#[test]
fn compaction_stores_the_records_of_older_generations() {
    let mut node = TestNode::new();
    write_activity(&node);
    flush(&node);
    assert_eq!(remove_sections(&mut node), 4);
    check(&node);
    compact(&node);
    check(&node);
    assert_eq!(remove_sections(&mut node), 1);
}

#[test]
fn records_do_not_depend_on_shards_or_flushes() {
    let node = TestNode::new();
    for (name, minutes) in ACTIVITY {
        for (index, minute) in (0..).zip(minutes) {
            write_signals(&node, index % 2, name, &[*minute]);
            if index == 3 {
                flush(&node);
            }
        }
    }
    check(&node);
    flush(&node);
    compact(&node);
    check(&node);
}

#[test]
fn late_samples_of_a_packed_window_are_recorded() {
    let node = TestNode::new();
    for minute in [11, 12, 30, 31, 32, 33, 34, 5, 4] {
        node.write(0, batch(vec![job_series("up", "a", &[minute]), job_series("up", "b", &[minute + 1])]));
    }
    let seen = [(identity(Signal::Metrics, "a"), (4, 12)), (identity(Signal::Metrics, "b"), (5, 13))];
    assert_eq!(read(&node.reader(), (0, 20)), SeenMinutes::from(seen));
}

#[test]
fn tenants_are_isolated_and_the_record_count_is_limited() {
    let (node, other) = (TestNode::new(), Tenant::new("other").unwrap());
    write_activity(&node);
    node.write_as(&other, 0, batch(vec![job_series("up", "a", &[200]), job_series("up", "c", &[1])]));
    for _ in 0..2 {
        check(&node);
        let reader = node.store().reader(&node.store().shards(), &other, i64::MIN);
        let seen = [(identity(Signal::Metrics, "a"), (200, 200)), (identity(Signal::Metrics, "c"), (1, 1))];
        assert_eq!(read(&reader, ALL_MINUTES), SeenMinutes::from(seen));
        let query = CatalogQuery { start_ms: i64::MIN, end_ms: i64::MAX };
        assert!(reader.catalog_records(query, 2).unwrap().is_some());
        assert!(reader.catalog_records(query, 1).unwrap().is_none());
        flush(&node);
    }
}

#[test]
fn expired_data_is_hidden() {
    let node = TestNode::new();
    write_activity(&node);
    let rules = [ExpiredLogs { selector: "{app=\"b\"}".to_owned(), before_ms: time_ms(70) }];
    for _ in 0..2 {
        let reader = node.store().reader(&node.store().shards(), &Tenant::default(), time_ms(65));
        let seen = read(&reader.with_log_retention(&rules).unwrap(), ALL_MINUTES);
        assert_eq!(seen[&identity(Signal::Logs, "a")], (95, 95));
        assert_eq!(seen[&identity(Signal::Traces, "b")], (65, 69));
        assert!(!seen.contains_key(&identity(Signal::Logs, "b")));
        flush(&node);
    }
}

#[test]
fn delete_by_identity_labels_takes_effect_immediately() {
    for is_flushed in [false, true] {
        let node = TestNode::new();
        write_activity(&node);
        if is_flushed {
            flush(&node);
        }
        let deletion = |name: &str, log_query: Option<&str>| DeletionSpec {
            selectors: vec![vec![Matcher::equal(name, "a")]],
            start_ms: time_ms(30),
            end_ms: i64::MAX,
            log_query: log_query.map(str::to_owned),
            ..DeletionSpec::default()
        };
        node.delete(0, &deletion("job", None));
        node.delete(0, &deletion("app", Some("{app=\"a\"}")));
        let mut remaining = expected(ALL_MINUTES);
        remaining.extend([Signal::Metrics, Signal::Logs].map(|signal| (identity(signal, "a"), (1, 29))));
        assert_eq!(read(&node.reader(), ALL_MINUTES), remaining);
        flush(&node);
        node.store().clean_tombstones(LATER_MS, &|_| true).unwrap();
        assert_eq!(read(&node.reader(), ALL_MINUTES), remaining);
    }
}

#[test]
fn other_deletes_take_effect_after_cleanup() {
    let node = TestNode::new();
    let all = vec![job_series("up", "a", &[5]), job_series("old", "a", &[1]), job_series("old", "b", &[1])];
    node.write(0, batch(all));
    flush(&node);
    node.delete(0, &metric_deletion("old", i64::MIN, i64::MAX));
    flush(&node);
    node.store().clean_tombstones(LATER_MS, &|_| true).unwrap();
    let remaining = SeenMinutes::from([(identity(Signal::Metrics, "a"), (5, 5))]);
    assert_eq!(read(&node.reader(), ALL_MINUTES), remaining);
}
