//! Members of a federation that are missing from a result, and the text that names them.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::cluster_name::ClusterName;

/// Why a result does not cover a member of a federation completely.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum MemberGap {
    /// The member failed, or did not respond within its timeout.
    Unavailable,
    /// The member reported that its result is truncated or partial.
    Incomplete,
    /// The query uses tags, which apply only to the local cluster.
    Skipped,
}

/// Describes what is missing from a member. `shards` describes its missing shards, and may be empty.
pub(super) fn describe_member(name: ClusterName, gaps: BTreeSet<MemberGap>, shards: &str) -> String {
    let describe = |gap| match gap {
        MemberGap::Unavailable => format!("cluster {name} is unavailable"),
        MemberGap::Incomplete => format!("cluster {name} returned an incomplete result"),
        MemberGap::Skipped => {
            format!("cluster {name} was not queried because tag tables apply only to the local cluster")
        }
    };
    let shards = (!shards.is_empty()).then(|| format!("in cluster {name}, {shards}"));
    gaps.into_iter().map(describe).chain(shards).collect::<Vec<_>>().join("; ")
}

#[cfg(test)]
mod tests {
    use tricord_model::ShardId;

    use super::*;
    use crate::scatter::{MissingShard, describe_missing};

    #[test]
    fn shards_of_members_are_named_with_their_cluster() {
        let name = |name| ClusterName::new(name).unwrap();
        let missing = [
            MissingShard::from_member(name("us"), MemberGap::Unavailable),
            MissingShard { cluster: Some(name("eu")), ..MissingShard::from(ShardId(3)) },
            MissingShard::from(ShardId(1)),
        ];
        assert_eq!(
            describe_missing(&missing),
            "partial result: shard 1 has no live replica; in cluster eu, shard 3 has no live replica; cluster us \
             is unavailable"
        );
        assert_eq!(MissingShard::unavailable_ids(&missing), [ShardId(1)]);
        assert_eq!(Vec::from_iter(MissingShard::cluster_names(&missing)), ["eu", "us"]);
    }
}
