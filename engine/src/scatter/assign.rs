//! Replica selection: chooses a node for each shard from the shard map.

use std::collections::{BTreeMap, HashSet};

use tricord_model::{Epoch, NodeId, ShardId};
use tricord_routing::ShardMap;

/// How a fragment's shards are distributed over their replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicaSelection {
    /// Spreads the load over all replicas, for expensive fragments.
    Even,
    /// Uses few nodes, for lookups whose cost is dominated by the round trip.
    Few,
}

/// The shards assigned to each node, with their epochs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ReplicaAssignment {
    pub(crate) by_node: BTreeMap<NodeId, Vec<(ShardId, Epoch)>>,
    /// Shards that have no untried replica.
    pub(crate) unassigned: Vec<ShardId>,
}

/// What a proxy knows about the nodes in addition to the shard map.
pub(crate) struct NodePreferences<'a> {
    pub(crate) is_local: &'a dyn Fn(NodeId) -> bool,
    pub(crate) zone: &'a str,
    /// The nodes that do not respond to this proxy's probes.
    pub(crate) suspects: &'a [NodeId],
}

/// Chooses one in-sync replica per shard, excluding the replicas in `tried`. Dead, suspect and demoted nodes rank
/// last but remain candidates, because the map may be outdated and a call is cheap. Live replicas in
/// `zone` rank first, unless it is empty. `rotation` varies the choice among equal candidates from query to
/// query.
pub(crate) fn assign_replicas(
    map: &ShardMap,
    shards: &[ShardId],
    tried: &HashSet<(ShardId, NodeId)>,
    NodePreferences { is_local, zone, suspects }: NodePreferences<'_>,
    selection: ReplicaSelection,
    rotation: u64,
) -> ReplicaAssignment {
    let mut load: BTreeMap<NodeId, usize> = BTreeMap::new();
    if selection == ReplicaSelection::Few {
        load = count_coverage(map, shards, tried);
    }

    let mut assignment = ReplicaAssignment::default();
    for shard in shards {
        let Some(config) = map.shard(*shard) else {
            assignment.unassigned.push(*shard);
            continue;
        };

        let mut candidates = config.in_sync.iter().filter(|node| !tried.contains(&(*shard, **node)));
        let rank = |node: &&NodeId| {
            let count = load.get(node).copied().unwrap_or(0);
            let rank = match selection {
                ReplicaSelection::Even => count,
                ReplicaSelection::Few => usize::MAX - count,
            };
            let rotated = node.0.wrapping_sub(1).wrapping_add(rotation) % map.nodes.len().max(1) as u64;
            let info = map.node(**node);
            let is_alive = info.is_some_and(|info| info.alive);
            let is_in_zone = !zone.is_empty() && info.is_some_and(|info| info.zone == zone);
            let is_demoted = info.is_some_and(|info| info.demotion.is_some());
            (
                !is_alive,
                suspects.contains(*node),
                is_demoted,
                !is_in_zone,
                rank,
                !is_local(**node),
                rotated,
                node.0,
            )
        };

        // Skip ranking if there is only one replica, because `is_local` takes a lock.
        let best = if config.in_sync.len() > 1 { candidates.min_by_key(rank) } else { candidates.next() };
        let Some(node) = best else {
            assignment.unassigned.push(*shard);
            continue;
        };

        if selection == ReplicaSelection::Even {
            *load.entry(*node).or_default() += 1;
        }
        assignment.by_node.entry(*node).or_default().push((*shard, config.epoch));
    }
    assignment
}

/// Returns how many of `shards` each node could serve.
fn count_coverage(
    map: &ShardMap,
    shards: &[ShardId],
    tried: &HashSet<(ShardId, NodeId)>,
) -> BTreeMap<NodeId, usize> {
    let mut coverage = BTreeMap::new();
    for config in shards.iter().filter_map(|shard| map.shard(*shard)) {
        for node in config.in_sync.iter().filter(|node| !tried.contains(&(config.shard, **node))) {
            *coverage.entry(*node).or_default() += 1;
        }
    }
    coverage
}

#[cfg(test)]
mod tests {
    use tricord_routing::{NodeInfo, ShardConfig};

    use super::*;

    fn shard_map(in_sync: &[&[u64]], dead: &[u64]) -> ShardMap {
        let shards = in_sync.iter().enumerate().map(|(index, nodes)| ShardConfig {
            shard: ShardId(index as u32),
            epoch: Epoch(7),
            primary: nodes.first().map(|node| NodeId(*node)),
            in_sync: nodes.iter().map(|node| NodeId(*node)).collect(),
            joining: vec![],
        });
        let nodes = (1..=3).map(|id| NodeInfo {
            zone: if id == 1 { "a" } else { "b" }.to_owned(),
            alive: !dead.contains(&id),
            ..NodeInfo::querier(NodeId(id), "")
        });
        ShardMap { version: 1, shards: shards.collect(), nodes: nodes.collect(), ..ShardMap::default() }
    }

    #[track_caller]
    fn check(
        map: &ShardMap,
        tried: &[(u32, u64)],
        local: Option<u64>,
        selection: ReplicaSelection,
        expected: &str,
    ) {
        let shards: Vec<_> = map.shards.iter().map(|config| config.shard).collect();
        let tried = tried.iter().map(|(shard, node)| (ShardId(*shard), NodeId(*node))).collect();
        let actual = assign_replicas(
            map,
            &shards,
            &tried,
            NodePreferences { is_local: &|node| Some(node.0) == local, zone: "", suspects: &[] },
            selection,
            0,
        );
        let mut text: Vec<String> = actual
            .by_node
            .iter()
            .map(|(node, shards)| {
                let shards: Vec<_> = shards.iter().map(|(shard, _)| shard.to_string()).collect();
                format!("{node}:{}", shards.join(","))
            })
            .collect();
        if !actual.unassigned.is_empty() {
            text.push(format!(
                "unassigned:{:?}",
                actual.unassigned.iter().map(|shard| shard.0).collect::<Vec<_>>()
            ));
        }
        assert_eq!(text.join(" "), expected);
    }

    #[test]
    fn even_spreads_shards_and_few_concentrates_them() {
        let all: &[u64] = &[1, 2, 3];
        check(&shard_map(&[all; 6], &[]), &[], None, ReplicaSelection::Even, "1:0,3 2:1,4 3:2,5");
        check(&shard_map(&[all; 4], &[]), &[], Some(2), ReplicaSelection::Few, "2:0,1,2,3");
        check(&shard_map(&[&[1, 2], &[2, 3], &[2, 1]], &[]), &[], None, ReplicaSelection::Few, "2:0,1,2");
    }

    #[test]
    fn prefers_live_untried_replicas_in_the_zone() {
        let all: &[u64] = &[1, 2, 3];
        let check = |zone: &str, dead: &[u64], tried: &[u64], expected: &[(u64, usize)]| {
            let map = shard_map(&[all; 6], dead);
            let shards: Vec<ShardId> = (0..6).map(ShardId).collect();
            let tried_on =
                |node: &u64| (0..6).map(|shard| (ShardId(shard), NodeId(*node))).collect::<Vec<_>>();
            let tried = tried.iter().flat_map(tried_on).collect();

            let assigned = assign_replicas(
                &map,
                &shards,
                &tried,
                NodePreferences { is_local: &|_| false, zone, suspects: &[] },
                ReplicaSelection::Even,
                0,
            );
            let counts: Vec<_> =
                assigned.by_node.iter().map(|(node, shards)| (node.0, shards.len())).collect();
            assert_eq!(counts, expected, "zone {zone}");
        };

        check("a", &[], &[], &[(1, 6)]);
        check("b", &[], &[], &[(2, 3), (3, 3)]);
        check("c", &[], &[], &[(1, 2), (2, 2), (3, 2)]);
        check("a", &[1], &[], &[(2, 3), (3, 3)]);
        check("a", &[], &[1], &[(2, 3), (3, 3)]);
    }

    #[test]
    fn ranks_dead_nodes_last_and_skips_tried_replicas() {
        check(&shard_map(&[&[1, 2], &[1, 2]], &[1]), &[], None, ReplicaSelection::Even, "2:0,1");
        check(&shard_map(&[&[1]], &[1]), &[], None, ReplicaSelection::Even, "1:0");
        check(
            &shard_map(&[&[1, 2], &[1]], &[]),
            &[(0, 1), (1, 1)],
            None,
            ReplicaSelection::Even,
            "2:0 unassigned:[1]",
        );
    }
}
