//! Shards that are missing from a result, or possibly stale in it, and the warning that names them.

use std::collections::{BTreeSet, HashSet};

use serde::{Deserialize, Serialize};
use tricord_fragment::ColdGap;
use tricord_model::{ShardId, format_timestamp};

use super::CallReport;
use super::missing_members::{MemberGap, describe_member};
use crate::cluster_name::ClusterName;

/// Why a result does not cover a shard completely.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum MissingReason {
    /// The entry represents a whole member of a federation, and its shard has no meaning.
    Member(MemberGap),
    /// No live replica responded.
    NoReplica,
    /// The requested data is corrupt on all live replicas.
    Corrupt,
    /// Some or all of the shard's data in cold storage could not be read.
    ColdUnavailable {
        /// The start of the first omitted day, in milliseconds.
        from_ms: i64,
        /// The end of the last omitted day, in milliseconds.
        until_ms: i64,
    },
    /// A replica without a lease responded, so the newest writes may be missing.
    PossiblyStale,
}

/// A shard that is missing from a result, or possibly stale in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MissingShard {
    /// Why the shard is not covered completely.
    pub reason: MissingReason,
    /// The affected shard.
    pub shard: ShardId,
    /// The federation member that has the shard, or `None` for the local cluster.
    pub cluster: Option<ClusterName>,
}

impl MissingShard {
    /// Returns `shards` with their reasons, sorted by reason and then by shard.
    #[must_use]
    pub(super) fn from_shards(shards: Vec<ShardId>, corrupt: &HashSet<ShardId>) -> Vec<Self> {
        let reason_for = |shard: &ShardId| {
            if corrupt.contains(shard) { MissingReason::Corrupt } else { MissingReason::NoReplica }
        };
        let mut missing: Vec<Self> = shards
            .into_iter()
            .map(|shard| Self { reason: reason_for(&shard), shard, cluster: None })
            .collect();
        missing.sort_unstable();
        missing
    }

    /// Returns the shards whose cold data the responses of `calls` lack.
    pub(super) fn from_cold_gaps(calls: &[CallReport]) -> impl Iterator<Item = Self> {
        calls.iter().flat_map(|call| &call.stats.cold.gaps).map(|&ColdGap { shard, from_ms, until_ms }| {
            Self { reason: MissingReason::ColdUnavailable { from_ms, until_ms }, shard, cluster: None }
        })
    }

    /// Returns the entry for a whole member of a federation.
    #[must_use]
    pub(crate) fn from_member(name: ClusterName, gap: MemberGap) -> Self {
        Self { reason: MissingReason::Member(gap), shard: ShardId::default(), cluster: Some(name) }
    }

    /// Returns the remote members of a federation whose data is not covered completely, sorted.
    #[must_use]
    pub fn cluster_names(missing: &[Self]) -> BTreeSet<&str> {
        missing.iter().filter_map(|missing| missing.cluster.as_ref()).map(ClusterName::as_str).collect()
    }

    /// Returns the local shards whose data is missing entirely or for a time range, ascending.
    #[must_use]
    pub fn unavailable_ids(missing: &[Self]) -> Vec<ShardId> {
        sorted_ids(missing.iter().filter(|missing| missing.reason != MissingReason::PossiblyStale))
    }

    /// Returns the possibly stale local shards, ascending.
    #[must_use]
    pub fn stale_ids(missing: &[Self]) -> Vec<ShardId> {
        sorted_ids(missing.iter().filter(|missing| missing.reason == MissingReason::PossiblyStale))
    }
}

fn sorted_ids<'a>(missing: impl Iterator<Item = &'a MissingShard>) -> Vec<ShardId> {
    let mut shards: Vec<ShardId> =
        missing.filter(|missing| missing.cluster.is_none()).map(|missing| missing.shard).collect();
    shards.sort_unstable();
    shards.dedup();
    shards
}

impl From<ShardId> for MissingShard {
    fn from(shard: ShardId) -> Self {
        Self { reason: MissingReason::NoReplica, shard, cluster: None }
    }
}

/// Returns the warning or error message that names `missing`.
#[must_use]
pub fn describe_missing(missing: &[MissingShard]) -> String {
    let describe = |cluster: Option<ClusterName>| {
        let entries: Vec<_> = missing.iter().copied().filter(|missing| missing.cluster == cluster).collect();
        let shards = describe_shards(&entries);
        let Some(name) = cluster else { return shards };
        let gaps = entries.iter().filter_map(|missing| match missing.reason {
            MissingReason::Member(gap) => Some(gap),
            _ => None,
        });
        describe_member(name, gaps.collect(), &shards)
    };
    let clusters: BTreeSet<_> = missing.iter().map(|missing| missing.cluster).collect();
    format!("partial result: {}", clusters.into_iter().map(describe).collect::<Vec<_>>().join("; "))
}

/// Describes the missing shards of one cluster.
fn describe_shards(missing: &[MissingShard]) -> String {
    let describe = |reason: MissingReason, singular: &str, plural: &str| {
        let mut shards: Vec<ShardId> =
            missing.iter().filter(|missing| missing.reason == reason).map(|missing| missing.shard).collect();
        shards.sort_unstable();
        shards.dedup();
        match shards.as_slice() {
            [] => None,
            [shard] => Some(format!("shard {shard} {singular}")),
            _ => Some(format!("shards {} {plural}", format_shards(&shards))),
        }
    };

    let no_replica = describe(MissingReason::NoReplica, "has no live replica", "have no live replica");
    let corrupt = describe(
        MissingReason::Corrupt,
        "is corrupt on all live replicas",
        "are corrupt on all live replicas",
    );
    let stale_text = "may be missing the newest writes because too few replicas are live";
    let stale = describe(MissingReason::PossiblyStale, stale_text, stale_text);

    let clauses: Vec<String> =
        no_replica.into_iter().chain(corrupt).chain(describe_cold(missing)).chain(stale).collect();
    clauses.join(", ")
}

/// Names the shards whose cold data is missing, and the time range that contains all of it.
fn describe_cold(missing: &[MissingShard]) -> Option<String> {
    let gaps = missing.iter().filter_map(|missing| match missing.reason {
        MissingReason::ColdUnavailable { from_ms, until_ms } => Some((missing.shard, from_ms, until_ms)),
        _ => None,
    });
    let from = format_timestamp(gaps.clone().map(|(_, from_ms, _)| from_ms).min()?);
    let until = format_timestamp(gaps.clone().map(|(.., until_ms)| until_ms).max()?);
    let shards: Vec<ShardId> = gaps.map(|(shard, ..)| shard).collect::<BTreeSet<_>>().into_iter().collect();
    let noun = if shards.len() == 1 { "shard" } else { "shards" };
    let shards = format_shards(&shards);
    Some(format!("cold storage is unavailable for {noun} {shards} between {from} and {until}"))
}

/// Formats ascending shards with runs written as `0-63`, so that thousands of shards still fit in a header.
#[must_use]
pub fn format_shard_ranges(shards: &[ShardId], separator: &str) -> String {
    let runs = shards.chunk_by(|previous, next| previous.0 + 1 == next.0);
    let ranges = runs.filter_map(|run| match run {
        [] => None,
        [shard] => Some(shard.to_string()),
        [first, .., last] => Some(format!("{first}-{last}")),
    });
    ranges.collect::<Vec<_>>().join(separator)
}

/// Formats ascending shards for a message.
pub(crate) fn format_shards(shards: &[ShardId]) -> String {
    format_shard_ranges(shards, ", ")
}
