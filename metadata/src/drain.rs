//! Validation and progress reporting for draining a data node. The functions are pure; [`crate::placement`]
//! moves the replicas.

use std::collections::BTreeSet;

use tricord_model::{NodeId, ShardId};
use tricord_routing::NodeInfo;
use tricord_view::bytes;
use tricord_wire::proto::metadata as pb;
use tricord_wire::{Error, ErrorKind};

use crate::placement::{self, Facts};
use crate::state::State;

/// Checks that `node` can be drained. The remaining nodes must satisfy `min_insync`, have enough disk space,
/// and keep the current replica count unless `allow_fewer_copies` is set.
///
/// # Errors
/// - `NotFound` if `node` is not a data node.
/// - `Invalid` if writes would stop.
/// - `Conflict` if shards would lose a replica without `allow_fewer_copies`, or the replicas do not fit on
///   the other nodes.
/// - `Unavailable` until all live data nodes have reported their disk usage.
pub(crate) fn check(
    state: &State,
    facts: &Facts,
    node: NodeId,
    allow_fewer_copies: bool,
) -> Result<(), Error> {
    if !state.data_nodes().any(|known| known.id == node) {
        return Err(Error::new(ErrorKind::NotFound, format!("there is no data node {node}")));
    }
    let left = left_without(state, node);
    let after = format!("without node {node} there are {left} live data nodes");
    if left < state.min_insync as usize {
        let text = format!(
            "{after}, and a write needs {} copies (min_insync): add a data node first",
            state.min_insync
        );
        return Err(Error::new(ErrorKind::Invalid, text));
    }
    let copies = (state.replicas as usize).min(left + 1);
    if left < copies && !allow_fewer_copies {
        let text = format!(
            "{after}, so shards that have {copies} copies would be left with {left}: add a data node first, or accept \
             that with --allow-fewer-copies"
        );
        return Err(Error::new(ErrorKind::Conflict, text));
    }
    if let Some(silent) = facts.space.silent.first() {
        let text = format!("data node {silent} has not said yet what room it has");
        return Err(Error::new(ErrorKind::Unavailable, text));
    }
    let stuck = placement::stuck(state, facts, node);
    if !stuck.is_empty() {
        let text = format!(
            "{} of the {} copies on node {node} hold {}; add a data node, or make room first",
            stuck.len(),
            state.copies_on(node),
            unfit(state, facts, node, &stuck)
        );
        return Err(Error::new(ErrorKind::Conflict, text));
    }
    Ok(())
}

/// Formats the total size of the `stuck` shards and the free capacity of each node that could receive them.
fn unfit(state: &State, facts: &Facts, node: NodeId, stuck: &[ShardId]) -> String {
    let lacks = |other: &NodeInfo, shard: &ShardId| {
        state.shards.get(shard.0 as usize).is_some_and(|config| !config.in_sync.contains(&other.id))
    };
    let others = state.data_nodes().filter(|other| other.id != node && !other.draining);
    let others = others.filter(|other| stuck.iter().any(|shard| lacks(other, shard)));
    let text = |other: &NodeInfo| match facts.space.rooms.get(&other.id) {
        _ if !other.alive => format!("node {} does not answer", other.id),
        Some(room) => format!("node {} has room for {} more", other.id, bytes(*room)),
        None => format!("node {} has not told its room", other.id),
    };
    let size = stuck.iter().map(|shard| facts.space.size(*shard)).sum();
    let rooms = others.map(text).collect::<Vec<_>>().join(", ");
    format!("{} of data that fit on no other data node ({rooms})", bytes(size))
}

/// Counts the live data nodes other than `node` that are not draining.
fn left_without(state: &State, node: NodeId) -> usize {
    state.data_nodes().filter(|other| other.id != node && other.alive && !other.draining).count()
}

/// Returns the status of a drain. `initial_replicas` is the node's replica count when the drain started, if
/// known.
pub(crate) fn progress(
    state: &State,
    facts: &Facts,
    node: NodeId,
    began_with: Option<u32>,
) -> pb::DrainStatus {
    let remaining = state.copies_on(node);
    let began_with = began_with.unwrap_or(0).max(remaining);
    pb::DrainStatus { node: node.0, remaining, began_with, waits_for: waits_for(state, facts, node) }
}

/// Returns a user-facing explanation of why replicas remain on `node`, or an empty string if none remain.
pub(crate) fn waits_for(state: &State, facts: &Facts, node: NodeId) -> String {
    let can_leave = left_without(state, node) >= state.min_insync.max(1) as usize;
    let mut dead = BTreeSet::new();
    let (mut catching_up, mut nowhere, mut staying, mut soon) = (0, 0, 0, 0);
    for (config, homes) in state.shards.iter().zip(&state.homes) {
        if !config.holds(node) && !homes.contains(&node) {
            continue;
        }
        let missing = homes.iter().filter(|home| !config.in_sync.contains(home) || !state.is_alive(**home));
        let away = missing.clone().copied().filter(|home| !state.is_alive(*home)).collect::<Vec<_>>();
        match missing.count() {
            _ if homes.contains(&node) && !can_leave => nowhere += 1,
            _ if homes.contains(&node) => staying += 1,
            0 => soon += 1,
            _ if away.is_empty() => catching_up += 1,
            _ => dead.extend(away),
        }
    }
    // Shards that still target this node are blocked only if they fit nowhere else. The others are about to
    // be reassigned.
    let stuck = if staying > 0 { placement::stuck(state, facts, node) } else { Vec::new() };
    soon += staying - staying.min(stuck.len());
    let mut reasons = Vec::new();
    let shards =
        |count: usize| if count == 1 { "1 shard is".to_owned() } else { format!("{count} shards are") };
    if nowhere > 0 {
        reasons.push(format!(
            "{} without another data node to go to: add one, or start one that is away",
            shards(nowhere)
        ));
    }
    if !stuck.is_empty() {
        reasons.push(format!(
            "{} staying, with {}; add one, or make room",
            shards(stuck.len()),
            unfit(state, facts, node, &stuck)
        ));
    }
    if !dead.is_empty() {
        let nodes = dead.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        reasons.push(format!(
            "shards wait for node {nodes}, which does not answer: start it, or wait until it is replaced"
        ));
    }
    if catching_up > 0 {
        reasons.push(format!("{} being copied to other nodes", shards(catching_up)));
    }
    if soon > 0 {
        reasons.push(format!("{} about to leave", shards(soon)));
    }
    reasons.join("; ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::placement::tests::{cluster, set_alive, settle, settled};
    use crate::state::Command;

    #[test]
    fn a_node_that_writes_need_is_not_drained() {
        let mut state = cluster(8, 2, 2, &["", "", ""]);
        settle(&mut state, &settled());
        assert!(check(&state, &settled(), NodeId(1), false).is_ok());
        set_alive(&mut state, 3, false);
        for allow in [false, true] {
            let error = check(&state, &settled(), NodeId(1), allow).unwrap_err();
            assert_eq!(error.kind, ErrorKind::Invalid);
            assert!(error.message.contains("min_insync"), "{error}");
        }
        assert_eq!(check(&state, &settled(), NodeId(9), true).unwrap_err().kind, ErrorKind::NotFound);
    }

    #[test]
    fn what_a_drain_waits_for_is_said() {
        let mut state = cluster(8, 2, 2, &["", "", ""]);
        settle(&mut state, &settled());
        set_alive(&mut state, 3, false);
        state.apply(Command::Drain { node: NodeId(1), undo: false });
        settle(&mut state, &settled());
        assert!(state.copies_on(NodeId(1)) > 0);
        let reason = waits_for(&state, &settled(), NodeId(1));
        assert!(reason.contains("without another data node") || reason.contains("node 3"), "{reason}");
        set_alive(&mut state, 3, true);
        settle(&mut state, &settled());
        assert_eq!((state.copies_on(NodeId(1)), waits_for(&state, &settled(), NodeId(1)).as_str()), (0, ""));
    }

    #[test]
    fn a_drain_that_does_not_fit_is_refused_with_the_numbers() {
        let mut state = cluster(8, 3, 2, &["", "", "", ""]);
        settle(&mut state, &settled());
        let mut facts = settled();
        facts.space.sizes = state.shards.iter().map(|config| (config.shard, 3 << 30)).collect();
        facts.space.rooms = (1..=4).map(|node| (NodeId(node), 4 << 30)).collect();
        let error = check(&state, &facts, NodeId(1), false).unwrap_err();
        assert_eq!(error.kind, ErrorKind::Conflict);
        for part in ["of the 6 copies on node 1", "GiB of data", "has room for 4.0 GiB more"] {
            assert!(error.message.contains(part), "no {part:?} in {error}");
        }
        facts.space.rooms = (1..=4).map(|node| (NodeId(node), 40 << 30)).collect();
        assert!(check(&state, &facts, NodeId(1), false).is_ok());
        // The disks fill up after the drain has started.
        state.apply(Command::Drain { node: NodeId(1), undo: false });
        facts.space.rooms = (1..=4).map(|node| (NodeId(node), 0)).collect();
        settle(&mut state, &facts);
        assert_eq!(state.copies_on(NodeId(1)), 6);
        let reason = waits_for(&state, &facts, NodeId(1));
        assert!(reason.contains("6 shards") && reason.contains("room for 0 B more"), "{reason}");
    }
}
