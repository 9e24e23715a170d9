//! Shards that an answer lacks, wholly or in part, and why.

use std::collections::HashSet;

use tricord_model::ShardId;

/// Why an answer lacks something of a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MissingReason {
    /// No live replica answers.
    NoReplica,
    /// What was asked for is damaged on all live replicas.
    Damaged,
    /// A replica answered that cannot know whether others go on without it: the newest writes may not be there.
    PossiblyStale,
}

/// A shard for which nobody answered, or nobody who is sure to have everything.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MissingShard {
    /// Why.
    pub why: MissingReason,
    /// Which one.
    pub shard: ShardId,
}

impl MissingShard {
    /// The shards that nobody answered for, ascending, those without a live replica first.
    #[must_use]
    pub(super) fn of(shards: Vec<ShardId>, damaged: &HashSet<ShardId>) -> Vec<Self> {
        let why = |shard: &ShardId| {
            if damaged.contains(shard) { MissingReason::Damaged } else { MissingReason::NoReplica }
        };
        let mut all: Vec<Self> = shards.into_iter().map(|shard| Self { why: why(&shard), shard }).collect();
        all.sort_unstable();
        all
    }

    /// The numbers of those that are not there at all, ascending.
    #[must_use]
    pub fn numbers(missing: &[Self]) -> Vec<ShardId> {
        numbers(missing.iter().filter(|missing| missing.why != MissingReason::PossiblyStale))
    }

    /// The numbers of those that may lack the newest writes, ascending.
    #[must_use]
    pub fn behind(missing: &[Self]) -> Vec<ShardId> {
        numbers(missing.iter().filter(|missing| missing.why == MissingReason::PossiblyStale))
    }
}

fn numbers<'a>(missing: impl Iterator<Item = &'a MissingShard>) -> Vec<ShardId> {
    let mut shards: Vec<ShardId> = missing.map(|missing| missing.shard).collect();
    shards.sort_unstable();
    shards.dedup();
    shards
}

impl From<ShardId> for MissingShard {
    fn from(shard: ShardId) -> Self {
        Self { why: MissingReason::NoReplica, shard }
    }
}
