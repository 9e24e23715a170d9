//! The leader's control loop: detects dead nodes and moves the shard map toward the desired placement.
//!
//! [`Controller`] makes the decisions. It does no I/O and takes the time as an argument; the service loop
//! proposes its commands through Raft. Ages are measured on this member's monotonic clock, and heartbeat ages
//! restart when the member becomes leader or resumes after a stall.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use tricord_model::{NodeId, ShardId};
use tricord_wire::proto::metadata::HeartbeatRequest;

use crate::config::Config;
use crate::placement::{self, Facts, Space};
use crate::state::{Change, Command, State};
use crate::visitors::Visitors;

/// Minimum interval between rebalancing moves.
const MOVE_INTERVAL: Duration = Duration::from_secs(1);

/// The most recent heartbeat of a node.
#[derive(Clone, Debug)]
pub(crate) struct Heard {
    pub(crate) at: Instant,
    pub(crate) said: HeartbeatRequest,
    /// False if `request` is a placeholder because the node has not sent a heartbeat yet.
    reported: bool,
}

impl Heard {
    /// Returns an empty heartbeat for a node that is considered alive but has not reported its replicas.
    fn silent(node: NodeId, at: Instant) -> Self {
        Self { at, said: HeartbeatRequest { node: node.0, ..Default::default() }, reported: false }
    }
}

/// The leader's in-memory view of the nodes. None of it is replicated.
pub(crate) struct Controller {
    lease: Duration,
    gone_after: Duration,
    settle: Duration,
    calm_after: Duration,
    /// The term in which this member is the leader.
    term: Option<u64>,
    looked: Instant,
    heard: BTreeMap<NodeId, Heard>,
    dead_since: BTreeMap<NodeId, Instant>,
    /// Dead nodes that an operator has declared permanently lost.
    given_up: BTreeSet<NodeId>,
    data_nodes: BTreeSet<NodeId>,
    /// When a new data node last registered.
    arrived: Instant,
    /// The latest shard map version seen. `last_change` records when it changed.
    version: u64,
    changed: Instant,
    moved: Option<Instant>,
    /// Shards with a rebalancing move in progress. While any exist, map changes are attributed to the move
    /// and do not restart the `calm_after` timer.
    moving: BTreeSet<ShardId>,
    /// The replica count of each draining node when this leader first saw it draining.
    drains: BTreeMap<NodeId, u32>,
    /// Whether the shortage of data nodes has been logged.
    complained: bool,
    /// Reports from all processes, including those that store no shards.
    pub(crate) visitors: Visitors,
}

impl Controller {
    pub(crate) fn new(config: &Config, now: Instant) -> Self {
        Self {
            lease: config.node_lease.into(),
            gone_after: config.node_gone_after.into(),
            settle: config.settle.into(),
            calm_after: config.calm_after.into(),
            term: None,
            looked: now,
            heard: BTreeMap::new(),
            dead_since: BTreeMap::new(),
            given_up: BTreeSet::new(),
            data_nodes: BTreeSet::new(),
            arrived: now,
            version: 0,
            changed: now,
            moved: None,
            moving: BTreeSet::new(),
            drains: BTreeMap::new(),
            complained: false,
            visitors: Visitors::default(),
        }
    }

    /// Records a heartbeat.
    pub(crate) fn hear(&mut self, node: NodeId, said: HeartbeatRequest, now: Instant) {
        self.heard.insert(node, Heard { at: now, said, reported: true });
    }

    /// Records a registration, which counts as a sign of liveness.
    pub(crate) fn greet(&mut self, node: NodeId, now: Instant) {
        self.heard.insert(node, Heard::silent(node, now));
    }

    pub(crate) fn heard(&self) -> &BTreeMap<NodeId, Heard> {
        &self.heard
    }

    /// Declares a node permanently lost. If it is still dead at the next tick, its replicas are reassigned.
    pub(crate) fn give_up(&mut self, node: NodeId) {
        self.given_up.insert(node);
    }

    /// Returns the dead nodes, each with the time remaining until its replicas are reassigned.
    pub(crate) fn absent(&self, now: Instant) -> impl Iterator<Item = (NodeId, Duration)> {
        self.dead_since.iter().map(move |(id, since)| match self.given_up.contains(id) {
            true => (*id, Duration::ZERO),
            false => (*id, self.gone_after.saturating_sub(now.duration_since(*since))),
        })
    }

    /// Returns the constraints on placement: the nodes that are gone, and the reported disk usage.
    pub(crate) fn facts(&self, state: &State, now: Instant) -> Facts {
        let latest = |node| self.heard.get(&node).filter(|heard| heard.reported).map(|heard| &heard.said);
        Facts { gone: self.gone(now), space: Space::of(state, latest), ..Facts::default() }
    }

    /// Returns the replica count of `node` when it was first seen draining.
    pub(crate) fn began_with(&self, node: NodeId) -> Option<u32> {
        self.drains.get(&node).copied()
    }

    /// Clears the state of the current term. Called whenever this member is not the leader.
    pub(crate) fn rest(&mut self) {
        if self.term.take().is_some() {
            self.drains.clear();
            self.heard.clear();
            self.dead_since.clear();
            self.given_up.clear();
            self.visitors.clear();
        }
    }

    /// Returns the highest format level that a data node supports, or `None` if it has not reported one.
    pub(crate) fn format_level(&self, node: NodeId) -> Option<u32> {
        self.heard.get(&node).filter(|heard| heard.reported).map(|heard| heard.said.format_level)
    }

    /// Returns the latest heartbeats of all nodes and processes.
    pub(crate) fn said(&self) -> impl Iterator<Item = &HeartbeatRequest> {
        self.heard.values().map(|heard| &heard.said).chain(self.visitors.said())
    }

    /// Returns the next commands to propose, in order. Call this periodically, and again as soon as the
    /// commands are applied.
    pub(crate) fn look(&mut self, state: &State, term: u64, now: Instant) -> Vec<Command> {
        // A leader that was paused or starved of CPU has missed heartbeats, so it must not declare nodes
        // dead.
        let asleep = now.duration_since(self.looked) > self.lease / 2;
        self.looked = now;
        if self.term != Some(term) || asleep {
            self.begin(state, term, now);
        }
        self.visitors.forget(now);
        self.note_arrivals(state, now);
        self.note_drains(state);
        if state.version != self.version {
            self.version = state.version;
            if self.moving.is_empty() {
                self.changed = now;
            }
        }
        let moving = self.moving.len();
        self.moving.retain(|shard| !has_arrived(state, *shard));
        if self.moving.len() < moving {
            // Give the removed replica time to learn of its removal before the shard changes again.
            self.moved = Some(now);
        }
        let liveness = self.liveness(state, now);
        if !liveness.is_empty() {
            self.moving.clear();
            self.changed = now;
            return vec![Command::Liveness(liveness)];
        }
        let forgotten = self.forgotten(state, now);
        if !forgotten.is_empty() {
            return vec![Command::Forget(forgotten)];
        }
        self.plan(state, now)
    }

    fn begin(&mut self, state: &State, term: u64, now: Instant) {
        if self.term != Some(term) {
            self.moving.clear();
            self.dead_since.clear();
            self.given_up.clear();
            self.arrived = now;
            self.changed = now;
        }
        self.term = Some(term);
        for id in state.nodes.keys().filter(|id| state.is_alive(**id)) {
            let heard = self.heard.entry(*id).or_insert_with(|| Heard::silent(*id, now));
            heard.at = now;
        }
    }

    fn note_arrivals(&mut self, state: &State, now: Instant) {
        let data_nodes: BTreeSet<NodeId> = state.data_nodes().map(|node| node.id).collect();
        if !data_nodes.is_subset(&self.data_nodes) {
            self.moving.clear();
            self.arrived = now;
            self.changed = now;
        }
        self.data_nodes = data_nodes;
    }

    fn note_drains(&mut self, state: &State) {
        let draining = |id: &NodeId| state.nodes.get(id).is_some_and(|node| node.info.draining);
        self.drains.retain(|id, _| draining(id));
        for id in state.data_nodes().map(|node| node.id).filter(draining) {
            self.drains.entry(id).or_insert_with(|| state.copies_on(id));
        }
    }

    fn liveness(&mut self, state: &State, now: Instant) -> Vec<(NodeId, bool)> {
        let mut changes = Vec::new();
        for (id, node) in &state.nodes {
            let heard = self.heard.get(id);
            let lives =
                heard.is_some_and(|heard| !heard.said.leaving && now.duration_since(heard.at) <= self.lease);
            if lives {
                self.dead_since.remove(id);
                self.given_up.remove(id);
            } else {
                self.dead_since.entry(*id).or_insert(now);
            }
            if lives != node.info.alive {
                changes.push((*id, lives));
            }
        }
        self.dead_since.retain(|id, _| state.nodes.contains_key(id));
        self.given_up.retain(|id| state.nodes.contains_key(id));
        self.heard.retain(|id, _| state.nodes.contains_key(id));
        changes
    }

    fn gone(&self, now: Instant) -> BTreeSet<NodeId> {
        self.absent(now).filter(|(_, left)| left.is_zero()).map(|(id, _)| id).collect()
    }

    /// Returns the nodes that are gone and have no replicas. Removing them is safe: they can register again,
    /// with their old identity or a new one.
    fn forgotten(&self, state: &State, now: Instant) -> Vec<NodeId> {
        self.gone(now).into_iter().filter(|id| state.copies_on(*id) == 0).collect()
    }

    /// Logs once that the initial placement is waiting for more data nodes.
    fn complain(&mut self, state: &State, facts: &Facts) {
        let unplaced = state.shards.iter().any(|shard| shard.primary.is_none());
        if unplaced && facts.settled && !self.complained {
            let alive = state.data_nodes().filter(|node| node.alive).count();
            let wanted = state.min_insync;
            tracing::info!(alive, wanted, "shards wait for data nodes: writes need {wanted} copies");
            self.complained = true;
        }
    }

    /// Returns the load of each shard: its active series, as reported by the primary. Write volume, memory
    /// usage and the cost of most queries are proportional to it.
    fn weights(&self, state: &State) -> BTreeMap<ShardId, u64> {
        let mut weights = BTreeMap::new();
        for (node, heard) in &self.heard {
            for replica in &heard.said.replicas {
                let config = state.shards.get(replica.shard as usize);
                if config.is_some_and(|config| config.primary == Some(*node)) {
                    weights.insert(ShardId(replica.shard), replica.series);
                }
            }
        }
        weights
    }

    fn plan(&mut self, state: &State, now: Instant) -> Vec<Command> {
        let enough = state.data_nodes().count() >= state.replicas as usize;
        // With fewer nodes than replicas, wait longer for the missing nodes.
        let settle = if enough { self.settle } else { self.settle * 5 };
        let rested = self.moved.is_none_or(|moved| now.duration_since(moved) >= MOVE_INTERVAL);
        let calm = rested && now.duration_since(self.changed) >= self.calm_after;
        let facts = Facts {
            settled: now.duration_since(self.arrived) >= settle,
            calm,
            // Only rebalancing uses the weights, and this runs on every tick.
            weights: if calm { self.weights(state) } else { BTreeMap::new() },
            ..self.facts(state, now)
        };
        let changes = placement::plan(state, &facts);
        if changes.is_empty() {
            self.complain(state, &facts);
            return Vec::new();
        }
        if facts.calm && is_move(state, &changes) {
            self.moved = Some(now);
            // The map change caused by this move must not restart the `calm_after` timer.
            self.version = state.version + changes.len() as u64;
        } else if facts.calm && is_rehoming(state, &changes) {
            self.moved = Some(now);
            self.moving.extend(changes.iter().map(Change::shard));
        }
        vec![Command::Plan(changes)]
    }
}

/// Returns true if the plan only changes the target nodes of fully placed shards.
fn is_rehoming(state: &State, changes: &[Change]) -> bool {
    let is = |change: &Change| matches!(change, Change::Home { shard, .. } if has_arrived(state, *shard));
    changes.iter().all(is)
}

/// Returns true if the shard is in sync on all of its target nodes and has no other replicas.
fn has_arrived(state: &State, shard: ShardId) -> bool {
    let at = shard.0 as usize;
    let Some((config, homes)) = state.shards.get(at).zip(state.homes.get(at)) else { return true };
    let is_home = |node: &NodeId| homes.contains(node);
    config.joining.is_empty() && config.in_sync.len() == homes.len() && config.in_sync.iter().all(is_home)
}

/// Returns true if the plan only changes primaries and keeps the replica sets.
fn is_move(state: &State, changes: &[Change]) -> bool {
    let moves = |change: &Change| {
        let Change::Configure { config, .. } = change else { return false };
        let current = state.shards.get(config.shard.0 as usize);
        current.is_some_and(|current| current.in_sync == config.in_sync && current.joining == config.joining)
    };
    changes.iter().all(moves)
}

#[cfg(test)]
mod tests;
