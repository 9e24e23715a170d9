//! Generates the human-readable text of the cluster status: the headline, the notes and each shard's pending
//! steps.

use std::collections::HashSet;

use crate::disk::{Disk, Fill};
use crate::words::{are, bytes, grouped, many};
use crate::{ClusterView, Level, NodeView, ShardState, ShardView};

/// Sets the health level, headline and notes of an otherwise complete view.
pub(super) fn add(view: &mut ClusterView, behind: &[String], restoring: Option<&str>) {
    let mut said = Vec::from_iter(restoring.map(restore));
    said.extend(shards(view));
    said.extend(disks(view));
    said.extend(dead_nodes(view));
    said.extend(countdown(view));
    said.extend(silent_members(view));
    said.extend(view.nodes.iter().filter_map(drain));
    said.extend(copies(view));
    said.extend(zones(view));
    said.extend(upgrade(behind));
    let level = said.iter().map(|(level, _)| *level).max().unwrap_or(Level::Ok);
    if level == Level::Ok {
        let text = format!(
            "everything is in sync: {} with {} each",
            many(view.shards.len(), "shard"),
            many(view.replicas, "copy")
        );
        said.insert(0, (Level::Ok, text));
    }
    // Most severe first. The sort is stable, so messages of equal severity keep the order above.
    said.sort_by_key(|(level, _)| std::cmp::Reverse(*level));
    let mut texts = said.into_iter().map(|(_, text)| text);
    view.level = level;
    view.headline = texts.next().unwrap_or_default();
    view.notes = texts.collect();
}

fn restore(backup: &str) -> (Level, String) {
    let text = format!(
        "backup {backup} is being restored, so writes and queries are rejected; if `tricord cluster restore` was \
         interrupted, run it again"
    );
    (Level::Trouble, text)
}

fn shards(view: &ClusterView) -> Vec<(Level, String)> {
    if view.shards.iter().all(|shard| shard.in_sync.is_empty()) {
        let alive = view.nodes.iter().filter(|node| node.stores && node.alive).count();
        let text = format!(
            "no shard is placed yet: {} alive, and a write needs {}",
            are(alive, "data node"),
            many(view.min_insync, "copy")
        );
        return vec![(Level::Trouble, text)];
    }
    let mut said = Vec::new();
    let mut say = |state: ShardState, level: Level, text: &dyn Fn(usize) -> String| {
        let count = view.count(state);
        if count > 0 {
            said.push((level, text(count)));
        }
    };
    say(ShardState::Down, Level::Trouble, &|count| {
        format!("{} down: no copy in sync is alive", are(count, "shard"))
    });
    say(ShardState::ReadOnly, Level::Trouble, &|count| {
        let needed = many(view.min_insync, "copy");
        format!("writes have stopped on {}: each needs {needed} alive and in sync", many(count, "shard"))
    });
    say(ShardState::NoPrimary, Level::Trouble, &|count| {
        format!("writes wait on {}: no live copy leads yet", many(count, "shard"))
    });
    say(ShardState::Degraded, Level::Degraded, &|count| {
        let lacks = if count == 1 { "lacks" } else { "lack" };
        let wanted = view.replicas;
        format!("{} {lacks} copies: fewer than {wanted} are alive and in sync", many(count, "shard"))
    });
    said
}

fn dead_nodes(view: &ClusterView) -> Option<(Level, String)> {
    let is_off = |node: &&NodeView| node.drain.as_ref().is_some_and(|drain| drain.left == 0);
    let dead = view.nodes.iter().filter(|node| node.stores && !node.alive && !is_off(node));
    let dead: Vec<String> = dead.map(|node| node.id.to_string()).collect();
    let text = match dead.as_slice() {
        [] => return None,
        [one] => format!("data node {one} does not answer"),
        _ => format!("data nodes {} do not answer", dead.join(", ")),
    };
    Some((Level::Degraded, text))
}

/// Reports when the replicas of unreachable nodes will be rebuilt elsewhere, and how to start that sooner.
fn countdown(view: &ClusterView) -> Option<(Level, String)> {
    let waits = |node: &&NodeView| {
        node.stores
            && node.copies + node.joining + node.waiting > 0
            && node.gone_in_ms.is_some_and(|ms| ms > 0)
    };
    let absent: Vec<&NodeView> = view.nodes.iter().filter(waits).collect();
    let next = absent.iter().min_by_key(|node| node.gone_in_ms)?;
    let ids = absent.iter().map(|node| node.id.to_string()).collect::<Vec<_>>().join(", ");
    let of = if absent.len() == 1 { format!("node {ids}") } else { format!("nodes {ids}") };
    let has = |shard: &ShardView, node: &NodeView| {
        [&shard.in_sync, &shard.joining, &shard.waiting].iter().any(|nodes| nodes.contains(&node.id))
    };
    let usable: Vec<&NodeView> =
        view.nodes.iter().filter(|node| node.stores && node.alive && !node.draining).collect();
    let could_go = |shard: &ShardView| {
        absent.iter().any(|node| has(shard, node)) && !usable.iter().all(|node| has(shard, node))
    };
    let text = if !view.shards.iter().any(could_go) {
        format!(
            "the copies of {of} have no other data node to go to: start {} again, or add one, and run `tricord cluster gone {}` \
             where it is lost for good",
            if absent.len() == 1 { "it" } else { "them" },
            next.id
        )
    } else {
        format!(
            "the copies of {of} are made on other data nodes in {}; where it is lost for good, `tricord cluster gone {}` \
             does that at once",
            time(next.gone_in_ms.unwrap_or(0)),
            next.id
        )
    };
    Some((Level::Degraded, text))
}

/// Warns if only some of the data nodes have a zone.
fn zones(view: &ClusterView) -> Option<(Level, String)> {
    let nodes = || view.nodes.iter().filter(|node| node.stores && node.alive);
    let without: Vec<String> =
        nodes().filter(|node| node.zone.is_empty()).map(|node| node.id.to_string()).collect();
    if without.is_empty() || without.len() == nodes().count() {
        return None;
    }
    let text = format!(
        "{} {} no zone, and others do: copies of the same data may lie in one (--zone)",
        if without.len() == 1 { "data node" } else { "data nodes" }.to_owned() + " " + &without.join(", "),
        if without.len() == 1 { "has" } else { "have" },
    );
    Some((Level::Working, text))
}

/// Reports what prevents the cluster from moving to a newer format level.
fn upgrade(behind: &[String]) -> Option<(Level, String)> {
    let (first, others) = behind.split_first()?;
    let others = match others.len() {
        0 => String::new(),
        count => format!(", and {count} more"),
    };
    Some((Level::Working, format!("the upgrade is not complete: {first}{others}")))
}

/// Warns about disks that are full or nearly full.
fn disks(view: &ClusterView) -> Vec<(Level, String)> {
    let disk = |node: &NodeView| {
        let (free, used) = (node.disk_free_bytes?, node.disk_used_bytes?);
        Disk::told(node.disk_total_bytes.unwrap_or(0), free, used)
    };
    let alive = view.nodes.iter().filter(|node| node.stores && node.alive);
    let disks: Vec<(u64, Disk)> = alive.filter_map(|node| Some((node.id, disk(node)?))).collect();
    let say = |fill: Fill, level: Level, is: &str, then: &str| {
        let these: Vec<&(u64, Disk)> = disks.iter().filter(|(_, disk)| disk.fill() == fill).collect();
        let left = |(id, disk): &&(u64, Disk)| match disk.total {
            0 => format!("node {id} has {} left", bytes(disk.free)),
            total => format!("node {id} has {} of {} left", bytes(disk.free), bytes(total)),
        };
        let left = these.iter().map(left).collect::<Vec<_>>().join(", ");
        let whose = if these.len() == 1 { "the disk of a data node" } else { "the disks of data nodes" };
        let is_are = if these.len() == 1 { "is" } else { "are" };
        (!these.is_empty()).then(|| (level, format!("{whose} {is_are} {is}: {left}; {then}")))
    };
    let full = say(Fill::Full, Level::Trouble, "full", "make room there, or writes fail");
    let low = say(Fill::Low, Level::Degraded, "nearly full", "make room there, or add a data node");
    full.into_iter().chain(low).collect()
}

fn silent_members(view: &ClusterView) -> Option<(Level, String)> {
    let silent = view.members.iter().filter(|member| member.answers == Some(false)).count();
    let does = if silent == 1 { "does" } else { "do" };
    let of = many(view.members.len(), "metadata member");
    (silent > 0).then(|| (Level::Degraded, format!("{silent} of {of} {does} not answer")))
}

fn drain(node: &NodeView) -> Option<(Level, String)> {
    let (id, drain) = (node.id, node.drain.as_ref()?);
    if drain.left == 0 {
        let text = match node.alive {
            true => format!("node {id} is drained and can be switched off"),
            false => format!("node {id} is drained and off"),
        };
        return Some((Level::Ok, text));
    }
    let mut text = format!("node {id} is draining: {} of {} left", drain.left, many(drain.of, "copy"));
    if !drain.waits_for.is_empty() {
        text.push_str("; ");
        text.push_str(&drain.waits_for);
    }
    Some((Level::Working, text))
}

fn copies(view: &ClusterView) -> Option<(Level, String)> {
    let text = match (view.copies_joining, view.copies_waiting) {
        (0, 0) => return None,
        (joining, 0) => format!("{} being made", are(joining, "copy")),
        (0, waiting) => format!("{} about to be made", are(waiting, "copy")),
        (joining, waiting) => {
            format!("{} being made, {} more to come", are(joining, "copy"), grouped(waiting))
        }
    };
    Some((Level::Working, text))
}

/// Lists a shard's unreachable replicas and the replicas that remain to be added or removed.
pub(super) fn todo(shard: &ShardView, alive: &HashSet<u64>) -> Vec<String> {
    let mut texts = Vec::new();
    for node in shard.in_sync.iter().filter(|node| !alive.contains(node)) {
        texts.push(format!("node {node} does not answer"));
    }
    texts.extend(shard.joining.iter().map(|node| joining(shard, *node, alive.contains(node))));
    for node in &shard.waiting {
        texts.push(match alive.contains(node) {
            true => format!("node {node} gets a copy when its turn comes"),
            false => format!("node {node} does not answer"),
        });
    }
    for node in &shard.leaving {
        texts.push(format!("then node {node} gives its copy up"));
    }
    texts
}

/// Describes the progress of a joining replica.
fn joining(shard: &ShardView, node: u64, is_alive: bool) -> String {
    if !is_alive {
        return format!("node {node} does not answer");
    }
    if let Some(arrived) = shard.arrived_bytes.get(&node) {
        return format!("node {node} is sent a copy: {} have arrived", bytes(*arrived));
    }
    match shard.lag.get(&node).copied().flatten() {
        Some(0) => format!("node {node} is about to be in sync"),
        Some(1) => format!("node {node} catches up: 1 entry behind"),
        Some(lag) => format!("node {node} catches up: {} entries behind", grouped(lag)),
        None => format!("node {node} catches up"),
    }
}

/// Formats a duration, rounded up: `40 s`, `14 min`, `3 h`.
fn time(ms: u64) -> String {
    match ms.div_ceil(1_000) {
        seconds if seconds < 120 => format!("{seconds} s"),
        seconds if seconds < 7_200 => format!("{} min", seconds.div_ceil(60)),
        seconds => format!("{} h", seconds.div_ceil(3_600)),
    }
}
