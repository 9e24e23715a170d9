//! Generates the human-readable text of the cluster status: the headline, the notes and each shard's pending
//! steps.

use std::collections::HashSet;

use tricord_wire::proto::metadata as pb;

use crate::deletion::describe_deletion;
use crate::disk::{DiskPressure, DiskUsage};
use crate::format::{format_bytes, format_count, format_count_with_verb, format_duration, group_digits};
use crate::{ClusterView, HealthLevel, NodeView, ShardState, ShardView};

/// Sets the health level, headline and notes of an otherwise complete view.
pub(super) fn summarize(view: &mut ClusterView, status: &pb::MetadataStatusResponse, map: &pb::ShardMap) {
    let mut messages = Vec::from_iter(map.restoring.as_deref().map(restore_message));
    messages.extend(view.nodes.iter().filter_map(demotion_message));
    messages.extend(status.problems.iter().map(|problem| (HealthLevel::Degraded, problem.clone())));
    messages.extend(shard_messages(view));
    messages.extend(disk_messages(view));
    messages.extend(dead_nodes_message(view));
    messages.extend(rebuild_countdown_message(view));
    messages.extend(unreachable_members_message(view));
    messages.extend(view.nodes.iter().filter_map(|node| drain_message(view, node)));
    messages.extend(pending_replicas_message(view));
    messages.extend(repeated_copy_message(view));
    messages.extend(missing_zone_message(view));
    messages.extend(map.tenant_deletions.iter().filter_map(deletion_message));
    messages.extend(status.pending_min_insync.map(pending_min_insync_message));
    messages.extend(upgrade_message(&status.behind));
    // Scripts wait for the level `ok`, so a setting that the operator may intend does not change it.
    messages.extend(status.warnings.iter().map(|warning| (HealthLevel::Ok, format!("warning: {warning}"))));
    let level = messages.iter().map(|(level, _)| *level).max().unwrap_or(HealthLevel::Ok);
    if level == HealthLevel::Ok {
        let text = format!(
            "everything is in sync: {} with {} each",
            format_count(view.shards.len(), "shard"),
            format_count(view.replicas, "replica")
        );
        messages.insert(0, (HealthLevel::Ok, text));
    }
    // Most severe first. The sort is stable, so messages of equal severity keep the order above.
    messages.sort_by_key(|(level, _)| std::cmp::Reverse(*level));
    let mut sorted = messages.into_iter().map(|(_, text)| text);
    view.level = level;
    view.headline = sorted.next().unwrap_or_default();
    view.notes = sorted.collect();
}

fn demotion_message(node: &NodeView) -> Option<(HealthLevel, String)> {
    let demotion = node.demotion.as_ref().filter(|_| node.alive || !node.draining)?;
    Some((
        HealthLevel::Degraded,
        format!("data node {} at {} is demoted: {}", node.id, node.rpc, demotion.detail),
    ))
}

fn restore_message(backup: &str) -> (HealthLevel, String) {
    let text = format!(
        "backup {backup} is being restored, so writes and queries are rejected; if `tricord cluster restore` was \
         interrupted, run it again"
    );
    (HealthLevel::Trouble, text)
}

fn deletion_message(deletion: &pb::TenantDeletion) -> Option<(HealthLevel, String)> {
    let is_finished = deletion.phase() == pb::tenant_deletion::Phase::Deleted;
    (!is_finished).then(|| (HealthLevel::Working, describe_deletion(deletion)))
}

fn pending_min_insync_message(min_insync: u32) -> (HealthLevel, String) {
    let text = format!("min_insync rises to {min_insync} when every shard has all of its replicas in sync");
    (HealthLevel::Working, text)
}

fn shard_messages(view: &ClusterView) -> Vec<(HealthLevel, String)> {
    if view.shards.iter().all(|shard| shard.in_sync.is_empty()) {
        let alive = view.nodes.iter().filter(|node| node.stores && node.alive).count();
        let text = format!(
            "no shards are placed yet: {} alive, and a write needs {}",
            format_count_with_verb(alive, "data node"),
            format_count(view.min_insync, "replica")
        );
        return vec![(HealthLevel::Trouble, text)];
    }
    let mut messages = Vec::new();
    let mut report = |state: ShardState, level: HealthLevel, text: &dyn Fn(usize) -> String| {
        let count = view.count(state);
        if count > 0 {
            messages.push((level, text(count)));
        }
    };
    report(ShardState::Down, HealthLevel::Trouble, &|count| {
        format!("{} down: no in-sync replica is alive", format_count_with_verb(count, "shard"))
    });
    report(ShardState::ReadOnly, HealthLevel::Trouble, &|count| {
        let needed = format_count(view.min_insync, "replica");
        format!(
            "writes have stopped on {}: a write needs {needed} alive and in sync",
            format_count(count, "shard")
        )
    });
    report(ShardState::NoPrimary, HealthLevel::Trouble, &|count| {
        format!("writes are blocked on {}: no live primary yet", format_count(count, "shard"))
    });
    report(ShardState::Degraded, HealthLevel::Degraded, &|count| {
        let verb = if count == 1 { "is" } else { "are" };
        let target = view.replicas;
        format!(
            "{} {verb} under-replicated: fewer than {target} replicas are alive and in sync",
            format_count(count, "shard")
        )
    });
    messages
}

fn dead_nodes_message(view: &ClusterView) -> Option<(HealthLevel, String)> {
    let is_drained = |node: &&NodeView| node.drain.as_ref().is_some_and(|drain| drain.left == 0);
    let dead = view.nodes.iter().filter(|node| node.stores && !node.alive && !is_drained(node));
    let (dead, addresses): (Vec<String>, Vec<&str>) =
        dead.map(|node| (node.id.to_string(), node.rpc.as_str())).unzip();
    let text = match dead.as_slice() {
        [] => return None,
        [id] => format!("data node {id} is unreachable"),
        _ => format!("data nodes {} are unreachable", dead.join(", ")),
    };
    Some((HealthLevel::Degraded, format!("{text} at {}", addresses.join(", "))))
}

/// Reports when the replicas of unreachable nodes will be rebuilt elsewhere, and how to start that sooner.
fn rebuild_countdown_message(view: &ClusterView) -> Option<(HealthLevel, String)> {
    let is_awaited = |node: &&NodeView| {
        node.stores
            && node.copies + node.joining + node.waiting > 0
            && node.gone_in_ms.is_some_and(|ms| ms > 0)
    };
    let absent: Vec<&NodeView> = view.nodes.iter().filter(is_awaited).collect();
    let next = absent.iter().min_by_key(|node| node.gone_in_ms)?;
    let ids = absent.iter().map(|node| node.id.to_string()).collect::<Vec<_>>().join(", ");
    let subject = if absent.len() == 1 { format!("node {ids}") } else { format!("nodes {ids}") };
    let has_replica = |shard: &ShardView, node: &NodeView| {
        [&shard.in_sync, &shard.joining, &shard.waiting].iter().any(|nodes| nodes.contains(&node.id))
    };
    let usable: Vec<&NodeView> =
        view.nodes.iter().filter(|node| node.stores && node.alive && !node.draining).collect();
    let can_rebuild = |shard: &ShardView| {
        absent.iter().any(|node| has_replica(shard, node))
            && !usable.iter().all(|node| has_replica(shard, node))
    };
    let text = if !view.shards.iter().any(can_rebuild) {
        format!(
            "no other data node can take the replicas of {subject}: restart {} or add a data node; if a \
             node is permanently lost, run `tricord cluster gone {}`",
            if absent.len() == 1 { "it" } else { "them" },
            next.id
        )
    } else {
        format!(
            "the replicas of {subject} will be rebuilt on other data nodes in {}; if a node is \
             permanently lost, run `tricord cluster gone {}` to start now",
            format_duration(next.gone_in_ms.unwrap_or(0)),
            next.id
        )
    };
    Some((HealthLevel::Degraded, text))
}

/// Warns if only some of the data nodes have a zone.
fn missing_zone_message(view: &ClusterView) -> Option<(HealthLevel, String)> {
    let nodes = || view.nodes.iter().filter(|node| node.stores && node.alive);
    let unzoned: Vec<String> =
        nodes().filter(|node| node.zone.is_empty()).map(|node| node.id.to_string()).collect();
    if unzoned.is_empty() || unzoned.len() == nodes().count() {
        return None;
    }
    let text = format!(
        "{} {} no zone although other data nodes do, so replicas of a shard may share a failure domain; \
         set --zone",
        if unzoned.len() == 1 { "data node" } else { "data nodes" }.to_owned() + " " + &unzoned.join(", "),
        if unzoned.len() == 1 { "has" } else { "have" },
    );
    Some((HealthLevel::Working, text))
}

/// Reports the processes whose last known release is the previous one.
fn upgrade_message(upgrade_blockers: &[String]) -> Option<(HealthLevel, String)> {
    let (first, others) = upgrade_blockers.split_first()?;
    let others = match others.len() {
        0 => String::new(),
        count => format!(", and {count} more"),
    };
    Some((HealthLevel::Working, format!("the upgrade is not complete: {first}{others}")))
}

/// Warns about disks that are full or nearly full.
fn disk_messages(view: &ClusterView) -> Vec<(HealthLevel, String)> {
    let disk = |node: &NodeView| {
        DiskUsage::from_reported(node.disk_total_bytes?, node.disk_free_bytes?, node.disk_used_bytes?)
    };
    let alive = view.nodes.iter().filter(|node| node.stores && node.alive);
    let disks: Vec<(u64, DiskUsage)> = alive.filter_map(|node| Some((node.id, disk(node)?))).collect();
    let describe = |pressure: DiskPressure, level: HealthLevel, condition: &str, advice: &str| {
        let matching: Vec<&(u64, DiskUsage)> =
            disks.iter().filter(|(_, disk)| disk.pressure() == pressure).collect();
        let describe_free = |(id, disk): &&(u64, DiskUsage)| {
            format!("node {id} has {} of {} left", format_bytes(disk.free), format_bytes(disk.total))
        };
        let free_space = matching.iter().map(describe_free).collect::<Vec<_>>().join(", ");
        let subject = if matching.len() == 1 { "the disk of a data node" } else { "the disks of data nodes" };
        let verb = if matching.len() == 1 { "is" } else { "are" };
        (!matching.is_empty())
            .then(|| (level, format!("{subject} {verb} {condition}: {free_space}; {advice}")))
    };
    let full =
        describe(DiskPressure::Full, HealthLevel::Trouble, "full", "free up space, or writes will fail");
    let low = describe(
        DiskPressure::NearlyFull,
        HealthLevel::Degraded,
        "nearly full",
        "free up space or add a data node",
    );
    full.into_iter().chain(low).collect()
}

fn unreachable_members_message(view: &ClusterView) -> Option<(HealthLevel, String)> {
    let unreachable = view.members.iter().filter(|member| !member.answers);
    let first_id = unreachable.clone().next()?.id;
    let addresses: Vec<&str> = unreachable.map(|member| member.rpc.as_str()).collect();
    let unreachable_count = addresses.len();
    let verb = if unreachable_count == 1 { "is" } else { "are" };
    let total = format_count(view.members.len(), "metadata member");
    let text = format!(
        "{unreachable_count} of {total} {verb} unreachable at {}; if member {first_id} has lost its data \
         directory, run `tricord cluster replace {first_id} HOST:PORT`",
        addresses.join(", ")
    );
    Some((HealthLevel::Degraded, text))
}

impl ClusterView {
    /// Returns the end of a sentence about a drained node, which states whether its process can be shut down.
    #[must_use]
    pub fn shutdown_advice(&self, node_id: u64) -> String {
        let node = self.nodes.iter().find(|node| node.id == node_id);
        let member = node.and_then(|node| self.members.iter().find(|member| member.rpc == node.rpc));
        match member.map(|member| member.id) {
            Some(id) => format!(
                "is still metadata member {id}; run `tricord cluster replace {id} HOST:PORT` with the address \
                 of a new member before you shut it down"
            ),
            None => "can be shut down".to_owned(),
        }
    }
}

fn drain_message(view: &ClusterView, node: &NodeView) -> Option<(HealthLevel, String)> {
    let (id, drain) = (node.id, node.drain.as_ref()?);
    if drain.left == 0 {
        let text = if node.alive {
            format!("node {id} is drained and {}", view.shutdown_advice(id))
        } else {
            format!("node {id} is drained and shut down")
        };
        return Some((HealthLevel::Ok, text));
    }
    let mut text =
        format!("node {id} is draining: {} of {} left", drain.left, format_count(drain.of, "replica"));
    if !drain.waits_for.is_empty() {
        text.push_str("; ");
        text.push_str(&drain.waits_for);
    }
    Some((HealthLevel::Working, text))
}

fn pending_replicas_message(view: &ClusterView) -> Option<(HealthLevel, String)> {
    let demoted: usize =
        view.nodes.iter().filter(|node| node.demotion.is_some()).map(|node| node.joining).sum();
    let text = match (view.copies_joining - demoted, view.copies_waiting) {
        (0, 0) => return None,
        (joining, 0) => format!("{} catching up", format_count_with_verb(joining, "replica")),
        (0, waiting) => format!("{} waiting to be created", format_count_with_verb(waiting, "replica")),
        (joining, waiting) => {
            format!(
                "{} catching up, {} more queued",
                format_count_with_verb(joining, "replica"),
                group_digits(waiting)
            )
        }
    };
    Some((HealthLevel::Working, text))
}

/// Describes the copy that has started over most often.
fn repeated_copy_message(view: &ClusterView) -> Option<(HealthLevel, String)> {
    let copies =
        view.shards.iter().flat_map(|shard| shard.snapshots.iter().map(move |copy| (shard.shard, copy)));
    let (shard, (node, copy)) = copies.max_by_key(|(_, (_, copy))| copy.attempt)?;

    (copy.attempt > 1).then(|| {
        let restarts = format_count(copy.attempt - 1, "time");
        let reason = &copy.restart_reason;
        (
            HealthLevel::Working,
            format!("the copy of shard {shard} to node {node} started over {restarts}: {reason}"),
        )
    })
}

/// Lists a shard's unreachable replicas and the replicas that remain to be added or removed.
pub(super) fn pending_steps(shard: &ShardView, alive: &HashSet<u64>, demoted: &HashSet<u64>) -> Vec<String> {
    let mut messages = Vec::new();
    for node in shard.in_sync.iter().filter(|node| !alive.contains(node)) {
        messages.push(format!("node {node} is unreachable"));
    }
    messages.extend(shard.joining.iter().map(|node| {
        if demoted.contains(node) {
            format!("node {node} is demoted")
        } else {
            join_progress(shard, *node, alive.contains(node)) + copy_attempts(shard, *node).as_str()
        }
    }));
    for node in &shard.waiting {
        messages.push(if alive.contains(node) {
            format!("node {node} is queued to receive a replica")
        } else {
            format!("node {node} is unreachable")
        });
    }
    for node in &shard.leaving {
        messages.push(format!("then the replica on node {node} is removed"));
    }
    messages
}

/// Describes the progress of a joining replica.
fn join_progress(shard: &ShardView, node: u64, is_alive: bool) -> String {
    if !is_alive {
        return format!("node {node} is unreachable");
    }
    if let Some(received) = shard.arrived_bytes.get(&node) {
        let estimate = shard.snapshots.get(&node).map(|copy| copy.estimated_bytes);
        let total = match estimate.filter(|total| total >= received) {
            Some(total) => format!("of about {}", format_bytes(total)),
            None => "so far".to_owned(),
        };
        return format!("node {node} is receiving a snapshot: {} {total}", format_bytes(*received));
    }
    match shard.lag.get(&node).copied().flatten() {
        Some(0) => format!("node {node} is about to be in sync"),
        Some(1) => format!("node {node} is catching up: 1 entry behind"),
        Some(lag) => format!("node {node} is catching up: {} entries behind", group_digits(lag)),
        None => format!("node {node} is catching up"),
    }
}

/// Returns the suffix for the progress of a copy that has started over or was interrupted.
fn copy_attempts(shard: &ShardView, node: u64) -> String {
    let Some(copy) = shard.snapshots.get(&node) else { return String::new() };
    let attempt = (copy.attempt > 1).then(|| format!(", attempt {}", copy.attempt));
    let resumes = (copy.resumes > 0).then(|| format!(", resumed {}", format_count(copy.resumes, "time")));
    attempt.into_iter().chain(resumes).collect()
}
