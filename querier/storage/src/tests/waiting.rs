//! Tests of nonblocking readers, which cancel a query instead of waiting for disk I/O or past a deadline.

use std::time::{Duration, Instant};

use super::*;

fn in_a_minute() -> Instant {
    Instant::now() + Duration::from_secs(60)
}

/// Queries samples, label sets, label values and label names, with and without a matcher.
fn answers(reader: &Reader) -> [Result<String, Error>; 5] {
    let (of_a, all) = ([vec![Matcher::equal("__name__", "a")]], (i64::MIN, i64::MAX));
    [
        reader.select(&of_a[0], i64::MIN, NOW, u64::MAX).map(|found| format!("{found:?}")),
        reader.series(&of_a, all, 0, None).map(|found| format!("{found:?}")),
        reader.label_values("instance", &[], all, 0, None).map(|found| found.join(" ")),
        reader.label_values("job", &of_a, all, 0, None).map(|found| found.join(" ")),
        reader.label_names(&[], all, 0, None).map(|found| found.join(" ")),
    ]
}

fn are_all_given_up(reader: &Reader) -> bool {
    answers(reader).iter().all(|answer| matches!(answer, Err(Error::Cancelled)))
}

fn written() -> Node {
    let node = Node::new();
    (0..3).for_each(|shard| _ = node.write(shard, batch(vec![series("a", shard, &[(T0, 1.0)])])));
    node
}

#[test]
fn memory_and_caches_answer_and_files_do_not() {
    let node = written();
    let expected = answers(&node.reader()).map(Result::unwrap);
    assert_eq!(expected[2], "0 1 2");
    assert_eq!(answers(&node.reader().without_waiting(in_a_minute())).map(Result::unwrap), expected);
    node.store().flush().unwrap();
    assert!(are_all_given_up(&node.reader().without_waiting(in_a_minute())));
    // Warm the cache shard by shard, as the batches of a fragment do.
    for shard in 0..3 {
        for has_needed_files in [true, false] {
            let reader = node.store().reader(&[ShardId(shard)], &Tenant::default(), i64::MIN);
            assert!(answers(&reader).iter().all(Result::is_ok));
            assert_eq!(reader.has_needed_files(), has_needed_files);
        }
    }
    assert_eq!(answers(&node.reader().without_waiting(in_a_minute())).map(Result::unwrap), expected);
}

#[test]
fn it_gives_up_when_its_time_is_over_or_a_shard_stays_locked() {
    let node = written();
    assert!(are_all_given_up(&node.reader().without_waiting(Instant::now())));
    let handle = node.store().core.find(ShardId(2)).unwrap();
    let _locked = handle.state.write();
    let reader = node.reader().without_waiting(Instant::now() + Duration::from_millis(50));
    assert!(are_all_given_up(&reader));
}
