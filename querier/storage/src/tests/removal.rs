//! Tests of shard removals that a disk failure or a crash interrupts. The shard must neither reappear with
//! partial data nor stay fenced.

use super::*;

/// Guard that makes ledger writes fail until it is dropped.
struct LedgerWriteFault(std::path::PathBuf);

impl LedgerWriteFault {
    fn inject(node: &TestNode) -> Self {
        let path = node.config.dir.join("LEDGER.new");
        std::fs::create_dir(&path).unwrap();
        Self(path)
    }
}

impl Drop for LedgerWriteFault {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir(&self.0);
    }
}

/// Returns a node with flushed data in shards 0 and 1, and unflushed data in shard 0.
fn node() -> TestNode {
    let node = TestNode::new();
    node.write(0, batch(vec![series("a", 1, &[(T0, 1.0)])]));
    node.write(1, batch(vec![series("b", 1, &[(T0, 1.0)])]));
    node.store().flush().unwrap();
    node.write(0, batch(vec![series("a", 1, &[(T0 + 1, 2.0)])]));
    node
}

#[test]
fn partly_dropped_shard_stays_removed_after_restart() {
    let mut node = node();
    {
        let _fault = LedgerWriteFault::inject(&node);
        assert!(matches!(node.store().drop_shard(ShardId(0)), Err(Error::Io(_))));
    }
    // From now on, the ledger does not list the shard.
    node.store().ledger.write().unwrap();
    for _ in 0..2 {
        node.reopen();
        assert_eq!(node.store().shards(), [ShardId(1), ShardId(2)]);
        assert_eq!((node.all_samples().len(), node.store().stats().corrupt_shards), (1, 0));
    }
}

#[test]
fn retried_drop_removes_remaining_data() {
    let node = node();
    {
        let _fault = LedgerWriteFault::inject(&node);
        (0..2).for_each(|_| assert!(node.store().drop_shard(ShardId(0)).is_err()));
    }
    node.store().drop_shard(ShardId(0)).unwrap();
    let core = &node.store().core;
    assert!(!core.state_rows.has_rows(ShardId(0)).unwrap());
    assert!(!core.read_manifest(&Default::default()).unwrap().live.contains_key(&ShardId(0)));
    assert!(core.state_rows.has_rows(ShardId(1)).unwrap());
}

#[test]
fn shard_created_after_failed_drop_is_empty() {
    let mut node = node();
    {
        let _fault = LedgerWriteFault::inject(&node);
        assert!(node.store().drop_shard(ShardId(0)).is_err());
        assert!(node.store().create_shard(ShardId(0)).is_err());
    }
    node.store().create_shard(ShardId(0)).unwrap();
    for _ in 0..2 {
        assert_eq!(node.store().position(ShardId(0)), WalPosition::default());
        assert_eq!(node.all_samples().len(), 1, "only shard 1 has data");
        node.reopen();
        assert_eq!(node.store().shards(), [ShardId(0), ShardId(1), ShardId(2)]);
    }
}

#[test]
fn void_marker_persists_until_ledger_is_written() {
    let mut node = node();
    node.store().core.state_rows.mark_void(ShardId(0)).unwrap();
    node.store = None;
    {
        let _fault = LedgerWriteFault::inject(&node);
        assert!(node.open().is_err());
    }
    node.open().unwrap();
    assert_eq!(node.store().shards(), [ShardId(1), ShardId(2)]);
    assert_eq!(node.store().stats().corrupt_shards, 0);
}
