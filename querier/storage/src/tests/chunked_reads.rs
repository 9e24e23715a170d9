//! Tests of reads that release a shard's lock between chunks, while the shard changes.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use tricord_fragment::catalog::CatalogQuery;
use tricord_model::{Exemplar, MatchOp};

use super::deletes::metric_deletion;
use super::*;
use crate::reader::head_scan::MAX_RESTARTS;

const SHARD: ShardId = ShardId(0);
const INSTANCES: u32 = 200;
const ALL_TIME: (i64, i64) = (i64::MIN, i64::MAX);

type Query = fn(&StoreReader) -> Result<String, Error>;
type PauseAction = Box<dyn Fn()>;

thread_local! {
    static PAUSE_ACTION: RefCell<Option<PauseAction>> = const { RefCell::new(None) };
}

/// Returns a node with the metrics `a` and `b` in its head. Each series has one sample and one exemplar.
fn node_with_series() -> Rc<TestNode> {
    let node = TestNode::new();
    node.store().store_epoch(SHARD, Epoch(1)).unwrap();

    let with_exemplar = |name: &str, instance: u32| SeriesBatch {
        exemplars: vec![Exemplar { labels: Labels::empty(), t_ms: T0, value: 1.0 }],
        ..series(name, instance, &[(T0, f64::from(instance))])
    };
    let all = (0..INSTANCES).flat_map(|instance| ["a", "b"].map(|name| with_exemplar(name, instance)));
    node.write(0, batch(all.collect()));
    Rc::new(node)
}

/// Returns a selector that matches all series, and must test more label values than one chunk allows.
fn selector() -> Vec<Matcher> {
    vec![Matcher::new("instance", MatchOp::Regex, "[0-9]+").unwrap()]
}

fn samples(reader: &StoreReader, max_samples: u64) -> Result<String, Error> {
    reader.select(&selector(), i64::MIN, NOW_MS, max_samples).map(|found| format!("{found:?}"))
}

const QUERIES: [Query; 6] = [
    // The limit fails the query if it counts a sample twice.
    |reader| samples(reader, u64::from(2 * INSTANCES)),
    |reader| reader.series(&[selector()], ALL_TIME, 0, None).map(|found| format!("{found:?}")),
    |reader| reader.label_values("instance", &[selector()], ALL_TIME, 0, None).map(|found| found.join(" ")),
    |reader| reader.exemplars(&[selector()], T0, NOW_MS, 0).map(|found| format!("{found:?}")),
    |reader| reader.cardinality(10).map(|found| format!("{found:?}")),
    |reader| {
        let query = CatalogQuery { start_ms: T0, end_ms: NOW_MS };
        reader.catalog_records(query, usize::MAX).map(|found| format!("{found:?}"))
    },
];

/// Runs a query, and calls `action` with the number of each pause. Also returns the number of pauses.
fn interleave(
    node: &Rc<TestNode>,
    query: Query,
    action: impl Fn(&TestNode, usize) + 'static,
) -> (Result<String, Error>, usize) {
    let pauses = Rc::new(Cell::new(0));
    let counter = Rc::clone(&pauses);
    let paused_node = Rc::clone(node);
    PAUSE_ACTION.set(Some(Box::new(move || action(&paused_node, counter.replace(counter.get() + 1)))));

    let hook = || PAUSE_ACTION.with_borrow(|action| action.iter().for_each(|action| action()));
    let result = query(&node.store().reader(&[SHARD], &Tenant::default(), i64::MIN).with_pause_hook(hook));
    PAUSE_ACTION.set(None);
    (result, pauses.get())
}

/// Checks that each query returns its result from before `event` or from after it, if the event happens early or
/// late in the query.
fn check(event: fn(&TestNode)) {
    for (index, query) in QUERIES.into_iter().enumerate() {
        let (before, pauses) = interleave(&node_with_series(), query, |_, _| ());
        let before = before.unwrap();
        assert!(pauses >= 4, "query {index} released the lock {pauses} times");

        for event_pause in [pauses / 4, pauses * 2 / 3] {
            let node = node_with_series();
            let (result, _) = interleave(&node, query, move |node, pause| {
                if pause == event_pause {
                    event(node);
                }
            });

            let result = result.unwrap();
            let after = query(&node.reader()).unwrap();
            assert!(result == before || result == after, "query {index}, pause {event_pause}: {result}");
        }
    }
}

fn other_tenant() -> Tenant {
    Tenant::new("other").unwrap()
}

fn flush_and_evict(node: &TestNode) {
    let later_ms = T0 + 5 * WINDOW_MS;
    node.store().flush().unwrap();
    node.store().maintain(later_ms).unwrap();
    node.append_as(&other_tenant(), 0, batch(vec![series("c", 1, &[(later_ms, 1.0)])]), later_ms);
    assert_eq!(node.store().series_count(SHARD), 1);
}

#[test]
fn flush_between_chunks_changes_no_result() {
    check(|node| assert_eq!(node.store().flush().unwrap().windows, 1));
}

#[test]
fn eviction_and_registry_compaction_between_chunks_change_no_result() {
    check(|node| {
        flush_and_evict(node);
        node.store().maintain(T0 + 5 * WINDOW_MS + 60_000).unwrap();
    });
}

#[test]
fn delete_between_chunks_applies_entirely_or_not_at_all() {
    check(|node| node.delete(0, &metric_deletion("b", i64::MIN, i64::MAX)));
}

#[test]
fn truncation_between_chunks_changes_no_result() {
    check(|node| {
        node.append_as(&other_tenant(), 0, batch(vec![series("c", 1, &[(T0, 1.0)])]), NOW_MS);
        node.store().truncate(SHARD, Seq(1)).unwrap();
    });
}

#[test]
fn snapshot_installation_between_chunks_fails_the_read_with_a_retryable_error() {
    let source = node_with_series();
    let (result, _) = interleave(&node_with_series(), QUERIES[0], move |node, pause| {
        if pause == 2 {
            let (position, mut chunks) = source.store().snapshot(SHARD).unwrap();
            node.store().install(SHARD, position, &mut chunks).unwrap();
        }
    });
    assert!(tricord_wire::Error::from(result.unwrap_err()).retryable());
}

#[test]
fn read_of_a_shard_that_changes_constantly_finishes_and_is_complete() {
    let query: Query = |reader| samples(reader, u64::MAX);
    let (expected, pauses) = interleave(&node_with_series(), query, |_, _| ());
    let expected = expected.unwrap();

    for flush_pause in [pauses / 4, pauses / 2, pauses * 3 / 4].map(|pause| pause + MAX_RESTARTS) {
        let (result, total) = interleave(&node_with_series(), query, move |node, pause| {
            if pause <= MAX_RESTARTS {
                node.write_as(&other_tenant(), 0, batch(vec![series("c", 1, &[(T0, pause as f64)])]));
                node.delete_as(&other_tenant(), 0, &metric_deletion("c", i64::MIN, i64::MAX));
            } else if pause == flush_pause {
                node.store().flush().unwrap();
            }
        });
        assert!(total > flush_pause);
        assert_eq!(result.unwrap(), expected);
    }
}

#[test]
fn write_between_chunks_does_not_split_a_classic_histogram() {
    let scrape = |t_ms: i64| {
        let bucket = move |instance: u32, bound: &str| {
            let instance = instance.to_string();
            let labels =
                Labels::from_pairs([("__name__", "a_bucket"), ("instance", &*instance), ("le", bound)]);
            SeriesBatch { labels, ..series("", 0, &[(t_ms, 1.0)]) }
        };
        batch((0..20).flat_map(|id| ["1", "2", "3", "4", "+Inf"].map(|bound| bucket(id, bound))).collect())
    };
    let node = Rc::new(TestNode::new());
    node.write(0, scrape(T0));

    let query: Query = |reader| {
        let found = reader.select(&[], i64::MIN, NOW_MS, u64::MAX)?;
        let lens: Vec<usize> = found.iter().map(|(_, points)| points.len()).collect();
        assert!(lens.iter().any(|len| *len != lens[0]), "no write happened during the read");
        assert!(lens.chunks(5).all(|buckets| buckets == [buckets[0]; 5]), "{lens:?}");
        Ok(String::new())
    };
    let (result, _) = interleave(&node, query, move |node, pause| {
        node.write(0, scrape(T0 + 1 + pause as i64));
    });
    result.unwrap();
}

#[test]
fn postponed_matchers_select_the_same_series() {
    let node = node_with_series();
    let all = node.select(&[]);

    for op in [MatchOp::Regex, MatchOp::NotRegex] {
        for pattern in ["1.*", "7|", ".+"] {
            let matcher = Matcher::new("instance", op, pattern).unwrap();
            let matching = all.iter().filter(|(labels, _)| matcher.matches(labels.get("instance").unwrap()));
            let count = matching.count();

            assert_eq!(node.select(std::slice::from_ref(&matcher)).len(), count, "by values: {pattern}");
            assert_eq!(
                node.select(&[Matcher::equal("__name__", "a"), matcher]).len(),
                count / 2,
                "{pattern}"
            );
        }
    }
}
