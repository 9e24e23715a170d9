//! Tests that only committed expiry entries delete data.

use tricord_model::time_units::DAY_MS;
use tricord_model::{ByteSize, SizeCutoff};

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
fn omitted_retention_accepts_writes_within_the_stored_period() {
    let stored = RetentionPolicy::with_period_ms(Some(400 * DAY_MS));
    let samples = [(T0 - 500 * DAY_MS, 1.0), (T0 - 100 * DAY_MS, 1.0), (T0, 1.0)];

    for (is_explicit, expected) in [(true, 1), (false, 2)] {
        let node = TestNode::with_config(|config| config.has_explicit_retention = is_explicit);
        append_expiry(&node, &ExpiryDecision::new(&ExpiryTarget::ages(&stored), NOW_MS));

        node.write(0, batch(vec![series("old", 0, &samples)]));
        assert_eq!(node.sample_count(&Tenant::default()), expected);
    }
}

#[test]
fn size_cutoff_retains_the_newest_days_that_fit() {
    let node = TestNode::new();
    let today_ms = T0 - T0 % DAY_MS;
    let cutoff_ms = |limit_bytes, now_ms| node.store().find_size_cutoff_ms(limit_bytes, now_ms).unwrap();
    assert_eq!(cutoff_ms(1, NOW_MS), i64::MIN);

    // Add one day at a time, newest first, so that the disk usage of the newest four days is known.
    let write_day = |days_ago: i64| {
        node.write(0, batch(vec![series("daily", 0, &[(T0 - days_ago * DAY_MS, 1.0)])]));
        node.store().flush().unwrap();
    };
    (0..4).for_each(write_day);
    let limits: Vec<u64> = (0..1_000).map(|step| step * 100).collect();
    let four_days_bytes = limits[limits.partition_point(|limit| cutoff_ms(*limit, NOW_MS) != i64::MIN)];
    (4..7).for_each(write_day);

    assert_eq!(cutoff_ms(u64::MAX, NOW_MS), i64::MIN);
    assert_eq!(cutoff_ms(four_days_bytes, NOW_MS), today_ms - 3 * DAY_MS);
    assert_eq!(cutoff_ms(1, NOW_MS), today_ms - DAY_MS);
    assert_eq!(cutoff_ms(1, LATER_MS), today_ms - DAY_MS, "the clock has jumped ahead");
}

#[test]
fn size_cutoff_deletes_and_rejects_older_data_except_in_archives() {
    let mut node = TestNode::with_config(|config| config.requires_expiry_entries = true);
    node.write(0, batch(vec![series("old", 0, &[(T0 - 5 * DAY_MS, 1.0), (T0, 1.0)])]));
    node.store().flush().unwrap();

    let cutoff = SizeCutoff { limit: ByteSize::new(1), before_ms: T0 - 2 * DAY_MS };
    let mut decision = ExpiryDecision::new(&ExpiryTarget::ages(&node.config.retention), NOW_MS);
    decision.add_size_cutoff(&ExpiryDecision::default(), &cutoff, 0, 0);
    assert_eq!(decision.class_before_ms(&node.config.retention.archive_class().name), i64::MIN);

    let seq = append_expiry(&node, &decision);
    node.reopen();
    node.store().commit(SHARD, seq);
    node.store().maintain(NOW_MS).unwrap();
    assert_eq!(node.sample_count(&Tenant::default()), 1);

    node.write(0, batch(vec![series("late", 0, &[(T0 - 3 * DAY_MS, 1.0), (T0 - DAY_MS, 1.0)])]));
    assert_eq!(node.sample_count(&Tenant::default()), 2);
}
