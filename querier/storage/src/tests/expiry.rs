//! Tests that only committed expiry entries delete data.

use super::*;

const SHARD: ShardId = ShardId(0);
const LATER_MS: i64 = NOW_MS + 100 * 86_400_000;

pub(super) fn append_expiry(node: &TestNode, decision: &ExpiryDecision) -> Seq {
    let store = node.store();
    let payload = store.validate_expiry(SHARD, None, decision).unwrap().payload;
    let seq = store.position(SHARD).seq.next();

    let entry = WalEntry { shard: SHARD, seq, epoch: Epoch(1), payload };
    store.append(vec![entry]).blocking_recv().unwrap().unwrap();
    seq
}

#[test]
fn only_a_committed_entry_deletes_data() {
    let node = TestNode::with_config(|config| config.requires_expiry_entries = true);
    let count_after_maintenance = |now_ms| {
        node.store().flush().unwrap();
        node.store().maintain(now_ms).unwrap();
        node.sample_count(&Tenant::default())
    };

    node.write(0, batch(vec![series("old", 0, &[(T0, 1.0)])]));
    assert_eq!(count_after_maintenance(LATER_MS), 1);

    let seq =
        append_expiry(&node, &ExpiryDecision::new(&ExpiryTarget::ages(&node.config.retention), LATER_MS));
    assert_eq!(count_after_maintenance(LATER_MS), 1);

    node.store().commit(SHARD, seq);
    assert_eq!(count_after_maintenance(NOW_MS), 0);

    node.write(0, batch(vec![series("backfilled", 0, &[(T0, 1.0)])]));
    assert_eq!(count_after_maintenance(NOW_MS), 1, "an entry does not apply to later writes");
}

#[test]
fn grace_period_survives_restarts() {
    let mut node = TestNode::new();
    let ages = ExpiryTarget::ages(&node.config.retention);
    let pending = ExpiryDecision::default().advance(&ages, NOW_MS, 0, 10).advance(&ages, NOW_MS, 7, 10);
    assert_eq!(pending.waited_ms(&ExpiryTarget::Clock), Some(7));

    let seq = append_expiry(&node, &pending);
    node.reopen();
    assert_eq!(node.store().last_expiry(SHARD).as_deref(), Some(&pending), "from the WAL");

    node.store().commit(SHARD, seq);
    node.store().flush().unwrap();
    node.reopen();
    assert_eq!(node.store().last_expiry(SHARD).as_deref(), Some(&pending), "from the state row");
}

#[test]
fn shard_with_an_expiry_entry_requires_format_8() {
    let node = TestNode::new();
    assert_eq!(node.store().required_format(SHARD).unwrap(), 0);

    append_expiry(&node, &ExpiryDecision::default());
    assert_eq!(node.store().required_format(SHARD).unwrap(), 8);
}

#[test]
fn omitted_retention_accepts_writes_within_the_stored_period() {
    const DAY_MS: i64 = 86_400_000;
    let stored = RetentionPolicy::with_period_ms(Some(400 * DAY_MS));
    let samples = [(T0 - 500 * DAY_MS, 1.0), (T0 - 100 * DAY_MS, 1.0), (T0, 1.0)];

    for (is_explicit, expected) in [(true, 1), (false, 2)] {
        let node = TestNode::with_config(|config| config.has_explicit_retention = is_explicit);
        append_expiry(&node, &ExpiryDecision::new(&ExpiryTarget::ages(&stored), NOW_MS));

        node.write(0, batch(vec![series("old", 0, &samples)]));
        assert_eq!(node.sample_count(&Tenant::default()), expected);
    }
}
