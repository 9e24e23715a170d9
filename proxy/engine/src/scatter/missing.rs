//! Shards that are missing from a result, or possibly stale in it, and the warning that names them.

use std::collections::HashSet;

use tricord_model::ShardId;

/// Why a result does not cover a shard completely.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MissingReason {
    /// No live replica responded.
    NoReplica,
    /// The requested data is corrupt on all live replicas.
    Damaged,
    /// A replica without a lease responded, so the newest writes may be missing.
    PossiblyStale,
}

/// A shard that is missing from a result, or possibly stale in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MissingShard {
    /// Why the shard is not covered completely.
    pub why: MissingReason,
    /// The affected shard.
    pub shard: ShardId,
}

impl MissingShard {
    /// Returns `shards` with their reasons, sorted by reason and then by shard.
    #[must_use]
    pub(super) fn of(shards: Vec<ShardId>, damaged: &HashSet<ShardId>) -> Vec<Self> {
        let why = |shard: &ShardId| {
            if damaged.contains(shard) { MissingReason::Damaged } else { MissingReason::NoReplica }
        };
        let mut all: Vec<Self> = shards.into_iter().map(|shard| Self { why: why(&shard), shard }).collect();
        all.sort_unstable();
        all
    }

    /// Returns the shards that are missing entirely, ascending.
    #[must_use]
    pub fn numbers(missing: &[Self]) -> Vec<ShardId> {
        numbers(missing.iter().filter(|missing| missing.why != MissingReason::PossiblyStale))
    }

    /// Returns the possibly stale shards, ascending.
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

/// Returns the warning or error message that names `missing`.
#[must_use]
pub fn missing_text(missing: &[MissingShard]) -> String {
    let of = |why: MissingReason, one: &str, many: &str| {
        let mut these: Vec<ShardId> =
            missing.iter().filter(|missing| missing.why == why).map(|missing| missing.shard).collect();
        these.sort_unstable();
        these.dedup();
        match these.as_slice() {
            [] => None,
            [shard] => Some(format!("shard {shard} {one}")),
            _ => Some(format!("shards {} {many}", shard_numbers(&these))),
        }
    };
    let absent = of(MissingReason::NoReplica, "has no live replica", "have no live replica");
    let damaged =
        of(MissingReason::Damaged, "is damaged on its live replicas", "are damaged on their live replicas");
    let lacks = "may lack the newest writes, as too few replicas are left";
    let behind = of(MissingReason::PossiblyStale, lacks, lacks);
    let texts: Vec<String> = absent.into_iter().chain(damaged).chain(behind).collect();
    format!("partial answer: {}", texts.join(", "))
}

/// Formats ascending shards with runs written as `0-63`, so that thousands of shards still fit in a header.
#[must_use]
pub fn shard_ranges(shards: &[ShardId], separator: &str) -> String {
    let runs = shards.chunk_by(|one, next| one.0 + 1 == next.0);
    let texts = runs.filter_map(|run| match run {
        [] => None,
        [one] => Some(one.to_string()),
        [first, .., last] => Some(format!("{first}-{last}")),
    });
    texts.collect::<Vec<_>>().join(separator)
}

/// Formats ascending shards for a message.
pub(crate) fn shard_numbers(shards: &[ShardId]) -> String {
    shard_ranges(shards, ", ")
}
