//! A shard's commit position, which replication advances without the shard's lock.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tricord_model::Seq;

/// The last entry known to be committed. Clones share the position, so it can advance while the shard is locked.
#[derive(Clone, Default)]
pub(crate) struct CommitPosition(Arc<AtomicU64>);

impl CommitPosition {
    pub(crate) fn new(seq: Seq) -> Self {
        Self(Arc::new(AtomicU64::new(seq.0)))
    }

    pub(crate) fn get(&self) -> Seq {
        Seq(self.0.load(Ordering::Acquire))
    }

    /// Marks the entries up to `seq` as committed. The position never moves back.
    pub(crate) fn advance(&self, seq: Seq) {
        self.0.fetch_max(seq.0, Ordering::AcqRel);
    }
}
