//! Opens and fills the stores that this crate's tests query.

use std::sync::Arc;

use tempfile::TempDir;
use tricord_model::{BatchView, Epoch, ShardId, Tenant};
use tricord_storage::{Store, StoreConfig, ValidatedBatch, WalEntry};

/// Opens a new store with the given shards.
pub(crate) fn open(dir: &TempDir, shards: &[ShardId]) -> Arc<Store> {
    let store = Store::open(StoreConfig::new(dir.path().join("store")), &|_| {}).unwrap();
    shards.iter().for_each(|shard| store.create_shard(*shard).unwrap());
    store
}

/// Validates, appends and commits an encoded batch of the default tenant.
pub(crate) fn write(store: &Store, shard: ShardId, batch: &[u8], now_ms: i64) {
    let validated = store.validate(shard, &Tenant::default(), BatchView::read(batch).unwrap(), now_ms);
    commit(store, shard, validated.unwrap());
}

/// Appends and commits a validated batch or delete, as a primary without followers does.
pub(crate) fn commit(store: &Store, shard: ShardId, validated: ValidatedBatch) {
    let seq = store.position(shard).seq.next();
    let entry = WalEntry { shard, seq, epoch: Epoch(1), payload: validated.payload };
    store.append(vec![entry]).blocking_recv().unwrap().unwrap();
    store.commit(shard, seq);
}
