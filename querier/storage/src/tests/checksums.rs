//! Tests of the checksums by which replicas are compared. `cold::random_steps` also compares them.

use tricord_wire::proto::datanode::ChecksumResponse;

use super::deletes::metric_deletion;
use super::expiry::append_expiry;
use super::*;

const RANGE_START_MS: i64 = T0 - T0 % CHECKSUM_RANGE_MS;

fn checksums(node: &TestNode, start_ms: i64) -> ChecksumResponse {
    node.store().checksums(ShardId(0), start_ms, NOW_MS, &Arc::default()).unwrap()
}

#[test]
fn checksums_cover_each_flushed_record_once() {
    let node = TestNode::new();
    // The metric needs several reads, even for a single timestamp.
    let large_metric = (0..60).map(|instance| series("a", instance, &[(T0, 1.0), (T0 + 1, 2.0)])).collect();
    node.write(0, Batch { spans: vec![span(1, 1, T0)], ..batch(large_metric) });
    node.write_logs(0, &[("a", T0, "line".to_owned())]);
    assert_eq!(checksums(&node, RANGE_START_MS).last_change_seq, u64::MAX);

    node.store().flush().unwrap();
    assert_eq!(checksums(&node, i64::MIN).next_start_ms, Some(RANGE_START_MS));

    let flushed = checksums(&node, RANGE_START_MS);
    let counts: Vec<_> = flushed.checksums.iter().map(|sum| (sum.signal.as_str(), sum.records)).collect();
    assert_eq!(counts, [("metrics", 120), ("logs", 1), ("traces", 1)]);
    assert_eq!(flushed.last_change_seq, flushed.committed_seq);
    assert_eq!(flushed.next_start_ms, None);

    node.append_delete(0, &metric_deletion("a", T0, T0)).unwrap();
    let deleted = checksums(&node, RANGE_START_MS);
    assert_eq!(deleted.checksums[0].records, 60);
    assert!(deleted.last_change_seq > deleted.committed_seq);
}

#[test]
fn data_may_differ_only_after_an_expiry_entry() {
    let node = TestNode::with_config(|config| config.requires_expiry_entries = true);
    node.write(0, batch(vec![series("a", 1, &[(T0, 1.0)])]));
    node.store().flush().unwrap();

    let later_ms = NOW_MS + 100 * 48 * WINDOW_MS;
    let with_wrong_clock = node.store().checksums(ShardId(0), RANGE_START_MS, later_ms, &Arc::default());
    assert!(!with_wrong_clock.unwrap().checksums[0].may_differ);

    append_expiry(&node, &ExpiryDecision::new(&ExpiryTarget::ages(&node.config.retention), later_ms));
    assert!(checksums(&node, RANGE_START_MS).checksums[0].may_differ);
}
