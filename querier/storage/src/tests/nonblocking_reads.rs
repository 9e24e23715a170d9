//! Tests of nonblocking readers, which cancel a query if it needs disk I/O or reaches its deadline.

use std::time::{Duration, Instant};

use super::*;

fn in_a_minute() -> Instant {
    Instant::now() + Duration::from_secs(60)
}

/// Queries samples, label sets, label values and label names, with and without a matcher.
fn query_results(reader: &StoreReader) -> [Result<String, Error>; 5] {
    let (selector, all_time) = ([vec![Matcher::equal("__name__", "a")]], (i64::MIN, i64::MAX));
    [
        reader.select(&selector[0], i64::MIN, NOW_MS, u64::MAX).map(|found| format!("{found:?}")),
        reader.series(&selector, all_time, 0, None).map(|found| format!("{found:?}")),
        reader.label_values("instance", &[], all_time, 0, None).map(|found| found.join(" ")),
        reader.label_values("job", &selector, all_time, 0, None).map(|found| found.join(" ")),
        reader.label_names(&[], all_time, 0, None).map(|found| found.join(" ")),
    ]
}

fn are_all_canceled(reader: &StoreReader) -> bool {
    query_results(reader).iter().all(|result| matches!(result, Err(Error::Cancelled)))
}

fn node_with_samples() -> TestNode {
    let node = TestNode::new();
    (0..3).for_each(|shard| _ = node.write(shard, batch(vec![series("a", shard, &[(T0, 1.0)])])));
    node
}

#[test]
fn reads_memory_and_caches_but_not_files() {
    let node = node_with_samples();
    let expected = query_results(&node.reader()).map(Result::unwrap);
    assert_eq!(expected[2], "0 1 2");
    assert_eq!(query_results(&node.reader().with_cache_only(in_a_minute())).map(Result::unwrap), expected);
    node.store().flush().unwrap();
    assert!(are_all_canceled(&node.reader().with_cache_only(in_a_minute())));
    // Warm the cache shard by shard, as the batches of a fragment do.
    for shard in 0..3 {
        for expects_file_read in [true, false] {
            let reader = node.store().reader(&[ShardId(shard)], &Tenant::default(), i64::MIN);
            assert!(query_results(&reader).iter().all(Result::is_ok));
            assert_eq!(reader.has_attempted_file_read(), expects_file_read);
        }
    }
    assert_eq!(query_results(&node.reader().with_cache_only(in_a_minute())).map(Result::unwrap), expected);
}

#[test]
fn cancels_at_deadline_or_if_shard_stays_locked() {
    let node = node_with_samples();
    assert!(are_all_canceled(&node.reader().with_cache_only(Instant::now())));
    let handle = node.store().core.find(ShardId(2)).unwrap();
    let _locked = handle.state.write();
    let reader = node.reader().with_cache_only(Instant::now() + Duration::from_millis(50));
    assert!(are_all_canceled(&reader));
}
