//! Validation and progress reporting for draining a data node. The functions are pure; [`crate::placement`]
//! moves the replicas.

use std::collections::BTreeSet;

use tricord_cluster_status::format_bytes;
use tricord_model::{NodeId, ShardId};
use tricord_routing::NodeInfo;
use tricord_wire::proto::metadata as pb;
use tricord_wire::{Error, ErrorKind};

use crate::placement::{self, PlacementInput};
use crate::state::ClusterState;

/// Checks that `node` can be drained. The remaining nodes must satisfy `min_insync`, have enough disk space,
/// and keep the current replica count unless `allow_fewer_copies` is set.
///
/// # Errors
/// - `NotFound` if `node` is not a data node.
/// - `Invalid` if writes would stop.
/// - `Conflict` if shards would lose a replica without `allow_fewer_copies`, or the replicas do not fit on
///   the other nodes.
/// - `Unavailable` until all live data nodes have reported their disk usage.
pub(crate) fn validate(
    state: &ClusterState,
    input: &PlacementInput,
    node: NodeId,
    allow_fewer_copies: bool,
) -> Result<(), Error> {
    if !state.data_nodes().any(|info| info.id == node) {
        return Err(Error::new(ErrorKind::NotFound, format!("data node {node} not found")));
    }

    let other_nodes = count_other_usable_nodes(state, node);
    let summary = format!("draining node {node} would leave {other_nodes} live data nodes");
    if other_nodes < state.min_insync as usize {
        let message = format!(
            "{summary}, but a write needs {} replicas (min_insync); add a data node first",
            state.min_insync
        );
        return Err(Error::new(ErrorKind::Invalid, message));
    }

    let replicas = (state.replicas as usize).min(other_nodes + 1);
    if other_nodes < replicas && !allow_fewer_copies {
        let message = format!(
            "{summary}, so shards with {replicas} replicas would be left with {other_nodes}; add a data \
             node first, or pass --allow-fewer-copies"
        );
        return Err(Error::new(ErrorKind::Conflict, message));
    }

    if let Some(unreported) = input.disk_usage.unreported.first() {
        let message = format!("data node {unreported} has not reported its disk usage yet");
        return Err(Error::new(ErrorKind::Unavailable, message));
    }

    let unmovable = placement::unmovable_shards(state, input, node);
    if !unmovable.is_empty() {
        let message = format!(
            "{} of the {} replicas on node {node} hold {}; add a data node or free disk space first",
            unmovable.len(),
            state.replica_count(node),
            describe_capacity_shortfall(state, input, node, &unmovable)
        );
        return Err(Error::new(ErrorKind::Conflict, message));
    }
    Ok(())
}

/// Formats the total size of the `unmovable` shards and the free capacity of each node that could receive
/// them.
fn describe_capacity_shortfall(
    state: &ClusterState,
    input: &PlacementInput,
    node: NodeId,
    unmovable: &[ShardId],
) -> String {
    let is_missing_replica = |other: &NodeInfo, shard: &ShardId| {
        state.shards.get(shard.0 as usize).is_some_and(|config| !config.in_sync.contains(&other.id))
    };
    let others = state.data_nodes().filter(|other| other.id != node && !other.draining);
    let others = others.filter(|other| unmovable.iter().any(|shard| is_missing_replica(other, shard)));

    let describe_node = |other: &NodeInfo| match input.disk_usage.capacities.get(&other.id) {
        _ if !other.alive => format!("node {} is unreachable", other.id),
        Some(capacity) => format!("node {} has capacity for {} more", other.id, format_bytes(*capacity)),
        None => format!("node {} has not reported its disk usage", other.id),
    };

    let size = unmovable.iter().map(|shard| input.disk_usage.replica_size(*shard)).sum();
    let capacities = others.map(describe_node).collect::<Vec<_>>().join(", ");
    format!("{} of data that does not fit on any other data node ({capacities})", format_bytes(size))
}

/// Counts the live data nodes other than `node` that are not draining.
fn count_other_usable_nodes(state: &ClusterState, node: NodeId) -> usize {
    state.data_nodes().filter(|other| other.id != node && other.alive && !other.draining).count()
}

/// Returns the status of a drain. `initial_replicas` is the node's replica count when the drain started, if
/// known.
pub(crate) fn progress(
    state: &ClusterState,
    input: &PlacementInput,
    node: NodeId,
    initial_replicas: Option<u32>,
) -> pb::DrainStatus {
    let remaining = state.replica_count(node);
    let initial_replicas = initial_replicas.unwrap_or(0).max(remaining);
    pb::DrainStatus {
        node: node.0,
        remaining,
        began_with: initial_replicas,
        waits_for: describe_blockers(state, input, node),
    }
}

/// Returns a user-facing explanation of why replicas remain on `node`, or an empty string if none remain.
pub(crate) fn describe_blockers(state: &ClusterState, input: &PlacementInput, node: NodeId) -> String {
    let can_leave = count_other_usable_nodes(state, node) >= state.min_insync.max(1) as usize;
    let mut dead = BTreeSet::new();
    let mut catching_up = 0;
    let mut without_destination = 0;
    let mut staying = 0;
    let mut about_to_move = 0;
    for (config, targets) in state.shards.iter().zip(&state.target_nodes) {
        if !config.has_replica(node) && !targets.contains(&node) {
            continue;
        }

        let missing =
            targets.iter().filter(|target| !config.in_sync.contains(target) || !state.is_alive(**target));
        let dead_targets =
            missing.clone().copied().filter(|target| !state.is_alive(*target)).collect::<Vec<_>>();
        match missing.count() {
            _ if targets.contains(&node) && !can_leave => without_destination += 1,
            _ if targets.contains(&node) => staying += 1,
            0 => about_to_move += 1,
            _ if dead_targets.is_empty() => catching_up += 1,
            _ => dead.extend(dead_targets),
        }
    }

    // Shards that still target this node are blocked only if they fit nowhere else. The others are about to
    // be reassigned.
    let unmovable = if staying > 0 { placement::unmovable_shards(state, input, node) } else { Vec::new() };
    about_to_move += staying - staying.min(unmovable.len());

    let mut reasons = Vec::new();
    let shards =
        |count: usize| if count == 1 { "1 shard is".to_owned() } else { format!("{count} shards are") };
    if without_destination > 0 {
        reasons.push(format!(
            "{} waiting for another data node to move to: add one, or start one that is down",
            shards(without_destination)
        ));
    }
    if !unmovable.is_empty() {
        reasons.push(format!(
            "{} blocked, with {}; add a data node or free disk space",
            shards(unmovable.len()),
            describe_capacity_shortfall(state, input, node, &unmovable)
        ));
    }
    if !dead.is_empty() {
        let nodes = dead.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        reasons.push(format!(
            "shards are waiting for node {nodes}, which is unreachable: start it, or wait until it is \
             replaced"
        ));
    }
    if catching_up > 0 {
        reasons.push(format!("{} being copied to other nodes", shards(catching_up)));
    }
    if about_to_move > 0 {
        reasons.push(format!("{} about to move", shards(about_to_move)));
    }
    reasons.join("; ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::placement::tests::{cluster, converge, ready_input, set_alive};
    use crate::state::MetadataCommand;

    #[test]
    fn rejects_drain_below_min_insync() {
        let mut state = cluster(8, 2, 2, &["", "", ""]);
        converge(&mut state, &ready_input());
        assert!(validate(&state, &ready_input(), NodeId(1), false).is_ok());
        set_alive(&mut state, 3, false);
        for allow in [false, true] {
            let error = validate(&state, &ready_input(), NodeId(1), allow).unwrap_err();
            assert_eq!(error.kind, ErrorKind::Invalid);
            assert!(error.message.contains("min_insync"), "{error}");
        }
        assert_eq!(validate(&state, &ready_input(), NodeId(9), true).unwrap_err().kind, ErrorKind::NotFound);
    }

    #[test]
    fn reports_drain_blockers() {
        let mut state = cluster(8, 2, 2, &["", "", ""]);
        converge(&mut state, &ready_input());
        set_alive(&mut state, 3, false);
        state.apply(MetadataCommand::Drain { node: NodeId(1), undo: false });
        converge(&mut state, &ready_input());
        assert!(state.replica_count(NodeId(1)) > 0);
        let reason = describe_blockers(&state, &ready_input(), NodeId(1));
        assert!(reason.contains("waiting for another data node") || reason.contains("node 3"), "{reason}");
        set_alive(&mut state, 3, true);
        converge(&mut state, &ready_input());
        assert_eq!(
            (state.replica_count(NodeId(1)), describe_blockers(&state, &ready_input(), NodeId(1)).as_str()),
            (0, "")
        );
    }

    #[test]
    fn rejects_drain_that_exceeds_disk_capacity() {
        let mut state = cluster(8, 3, 2, &["", "", "", ""]);
        converge(&mut state, &ready_input());
        let mut input = ready_input();
        input.disk_usage.replica_sizes = state.shards.iter().map(|config| (config.shard, 3 << 30)).collect();
        input.disk_usage.capacities = (1..=4).map(|node| (NodeId(node), 4 << 30)).collect();
        let error = validate(&state, &input, NodeId(1), false).unwrap_err();
        assert_eq!(error.kind, ErrorKind::Conflict);
        for expected in ["of the 6 replicas on node 1", "GiB of data", "has capacity for 4.0 GiB more"] {
            assert!(error.message.contains(expected), "no {expected:?} in {error}");
        }
        input.disk_usage.capacities = (1..=4).map(|node| (NodeId(node), 40 << 30)).collect();
        assert!(validate(&state, &input, NodeId(1), false).is_ok());
        // The disks fill up after the drain has started.
        state.apply(MetadataCommand::Drain { node: NodeId(1), undo: false });
        input.disk_usage.capacities = (1..=4).map(|node| (NodeId(node), 0)).collect();
        converge(&mut state, &input);
        assert_eq!(state.replica_count(NodeId(1)), 6);
        let reason = describe_blockers(&state, &input, NodeId(1));
        assert!(reason.contains("6 shards") && reason.contains("capacity for 0 B more"), "{reason}");
    }
}
