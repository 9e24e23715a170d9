//! The replicated state of the metadata group, and the commands that change it. The state machine is
//! deterministic: it uses no clock, randomness or I/O, so all members reach the same state.
//!
//! This module only rejects changes that would violate an invariant. `placement` decides where replicas
//! belong.

mod credentials;
mod limits;
mod nodes;
mod recover;
mod restore;
mod rules;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tricord_model::{Credentials, Epoch, LimitOverrides, NodeId, ShardId, TenantOverrides};
use tricord_routing::{NodeInfo, NodeRole, RestoreState, ShardConfig, ShardMap};
use tricord_wire::ErrorKind;

pub use credentials::CredentialChange;
pub use recover::Recovery;
pub use rules::{Assignment, RuleChange, Ruler, Rules};

/// Version of the state format. Increment it when older versions can no longer read the state.
pub const SCHEMA: u32 = 1;

/// Parameters for creating a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bootstrap {
    /// Unique ID, generated when the cluster is created.
    pub cluster_id: String,
    /// Number of shards. It can never change.
    pub shards: u32,
    /// Desired number of replicas per shard.
    pub replicas: u32,
    /// Minimum number of in-sync replicas for a write.
    pub min_insync: u32,
    /// `host:port` of each initial member of the Raft group. Member IDs are assigned in this order, starting
    /// at 1.
    pub members: Vec<String>,
}

/// A registered process.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// Token that the node generated and stores with its identity.
    pub token: String,
    /// The node's entry in the shard map.
    pub info: NodeInfo,
}

/// The state that the metadata group replicates.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    /// The [`SCHEMA`] with which the state was written.
    pub schema: u32,
    /// Shard map version, incremented by every change that is visible in the map.
    pub version: u64,
    /// Empty until the cluster is bootstrapped.
    pub cluster_id: String,
    /// Desired number of replicas per shard.
    pub replicas: u32,
    /// Minimum number of in-sync replicas for a write.
    pub min_insync: u32,
    /// Configuration of each shard, indexed by shard ID. A shard has no primary until it is placed.
    pub shards: Vec<ShardConfig>,
    /// The nodes that should store each shard's replicas, whether or not they are in sync yet. Indexed by
    /// shard ID.
    pub homes: Vec<Vec<NodeId>>,
    /// All registered processes.
    pub nodes: BTreeMap<NodeId, Node>,
    /// The next node ID. IDs are never reused.
    pub next_node: u64,
    /// The next Raft member ID.
    pub next_member: u64,
    /// Per-tenant limits that override the settings.
    #[serde(default)]
    pub limits: TenantOverrides,
    /// Highest format level that all members and data nodes support; 0 means level 1.
    #[serde(default)]
    pub format_level: u32,
    /// Authentication tokens that all processes accept.
    #[serde(default)]
    pub credentials: Credentials,
    /// Rule groups and their assignment to rulers. Clones of the state share them until they change.
    #[serde(default)]
    pub rules: Arc<Rules>,
    /// The current or last restore from a backup.
    #[serde(default)]
    pub restore: RestoreState,
}

impl Default for State {
    fn default() -> Self {
        Self {
            schema: SCHEMA,
            version: 0,
            cluster_id: String::new(),
            replicas: 0,
            min_insync: 0,
            shards: Vec::new(),
            homes: Vec::new(),
            nodes: BTreeMap::new(),
            next_node: 1,
            next_member: 1,
            limits: TenantOverrides::new(),
            format_level: 0,
            credentials: Credentials::new(),
            rules: Arc::default(),
            restore: RestoreState::default(),
        }
    }
}

/// A placement change planned by the leader. Each change in a plan is applied or rejected independently.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// Sets a shard's target nodes if they still equal `from`.
    Home {
        /// The shard to change.
        shard: ShardId,
        /// The expected current targets.
        from: Vec<NodeId>,
        /// The new targets.
        to: Vec<NodeId>,
    },
    /// Sets a shard's configuration if its epoch still equals `expected`.
    Configure {
        /// The expected current epoch.
        expected: Epoch,
        /// The new configuration. Its epoch is ignored.
        config: ShardConfig,
    },
}

impl Change {
    /// Returns the shard that the change applies to.
    #[must_use]
    pub fn shard(&self) -> ShardId {
        match self {
            Self::Home { shard, .. } => *shard,
            Self::Configure { config, .. } => config.shard,
        }
    }
}

/// A state change, stored as an entry in the Raft log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Creates the cluster. Rejected if the cluster already exists.
    #[serde(rename = "Born")]
    Bootstrap(Bootstrap),
    /// Registers a process or updates its address.
    Register {
        /// The token stored on the process's disk.
        token: String,
        /// The node's ID and addresses. ID 0 requests a new ID.
        info: NodeInfo,
    },
    /// Marks nodes as alive (`true`) or dead (`false`).
    Liveness(Vec<(NodeId, bool)>),
    /// Starts or cancels the drain of a node.
    Drain {
        /// The node to drain.
        node: NodeId,
        /// Whether to cancel the drain.
        undo: bool,
    },
    /// A configuration change proposed by a shard's primary.
    Propose {
        /// The proposing node.
        from: NodeId,
        /// The expected current epoch.
        expected: Epoch,
        /// The new configuration. Its epoch is ignored.
        #[serde(rename = "wish")]
        proposed: ShardConfig,
    },
    /// Makes the primary the only in-sync replica, regardless of `min_insync`, and turns the other replicas
    /// into joiners. A primary proposes this before it restores a shard without client data from a backup.
    Restore {
        /// The proposing node.
        from: NodeId,
        /// The expected current epoch.
        expected: Epoch,
        /// The shard to restore.
        shard: ShardId,
    },
    /// Placement changes planned by the leader.
    Plan(Vec<Change>),
    /// Removes dead nodes that have no replicas.
    Forget(Vec<NodeId>),
    /// Allocates the ID of a new Raft member.
    AllocateMember,
    /// Changes a tenant's limits.
    Limits {
        /// The tenant's name.
        tenant: String,
        /// The limits to set. Limits that are absent keep their values.
        limits: LimitOverrides,
        /// Whether to remove the tenant's existing overrides first.
        clear: bool,
    },
    /// Initializes a group created by `tricord cluster recover`. Rejected if the cluster already exists.
    Recover(Recovery),
    /// Raises the format level after all members and data nodes support it. The commands below require level
    /// 2 or higher.
    FormatLevel(u32),
    /// Creates, changes or revokes a token.
    Credential(CredentialChange),
    /// Creates, replaces or deletes a rule group.
    Rules(RuleChange),
    /// Assigns the rule buckets to rulers.
    Rulers(Assignment),
    /// Enters or leaves the restoring state.
    SetRestoring {
        /// Name of the backup.
        backup: String,
        /// Whether to enter the state.
        restoring: bool,
    },
}

/// The result of applying a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// The command succeeded and has no result.
    Done,
    /// The ID of the registered node.
    Node(NodeId),
    /// The ID of the new Raft member.
    Member(u64),
    /// The outcome of a primary's proposal.
    Proposal {
        /// Whether the proposal was accepted.
        accepted: bool,
        /// The shard's current configuration.
        config: ShardConfig,
        /// The reason if the proposal was rejected.
        message: String,
    },
    /// The number of changes that were applied.
    Taken(usize),
    /// The revision of a rule group, or 0 if the group does not exist.
    Revision(u64),
    /// The command was rejected.
    Refused {
        /// The name of the [`ErrorKind`].
        kind: String,
        /// User-facing error message.
        message: String,
    },
}

fn refused(kind: ErrorKind, message: impl Into<String>) -> Reply {
    Reply::Refused { kind: kind.as_str().to_owned(), message: message.into() }
}

impl State {
    /// Returns the shard map that is published to the other roles.
    #[must_use]
    pub fn map(&self) -> ShardMap {
        ShardMap {
            version: self.version,
            cluster_id: self.cluster_id.clone(),
            shards: self.shards.clone(),
            nodes: self.nodes.values().map(|node| node.info.clone()).collect(),
            replicas: self.replicas,
            min_insync: self.min_insync,
            limits: self.limits.clone(),
            format_level: self.format_level,
            credentials: self.credentials.clone(),
            restore: self.restore.clone(),
        }
    }

    /// Returns true if the cluster has been created.
    #[must_use]
    pub fn is_bootstrapped(&self) -> bool {
        !self.cluster_id.is_empty()
    }

    /// Returns the nodes whose role stores shards.
    pub fn data_nodes(&self) -> impl Iterator<Item = &NodeInfo> {
        let holds = |node: &&Node| matches!(node.info.role, NodeRole::Querier | NodeRole::All);
        self.nodes.values().filter(holds).map(|node| &node.info)
    }

    /// Returns true if `node` is registered and marked alive.
    #[must_use]
    pub fn is_alive(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|node| node.info.alive)
    }

    /// Counts the shards that have a replica on `node` or have it as a target.
    #[must_use]
    pub fn copies_on(&self, node: NodeId) -> u32 {
        let held =
            |(config, homes): &(&ShardConfig, &Vec<NodeId>)| config.holds(node) || homes.contains(&node);
        self.shards.iter().zip(&self.homes).filter(held).count() as u32
    }

    /// Applies one command.
    pub fn apply(&mut self, command: Command) -> Reply {
        match command {
            Command::Bootstrap(bootstrap) => self.bootstrap(bootstrap),
            Command::Register { token, info } => self.register(token, info),
            Command::Liveness(changes) => self.liveness(&changes),
            Command::Drain { node, undo } => self.drain(node, undo),
            Command::Propose { from, expected, proposed } => self.propose(from, expected, proposed),
            Command::Restore { from, expected, shard } => self.restore_shard(from, expected, shard),
            Command::Plan(changes) => {
                Reply::Taken(changes.into_iter().filter(|change| self.change(change)).count())
            }
            Command::Forget(nodes) => self.forget(&nodes),
            Command::AllocateMember => {
                self.next_member += 1;
                Reply::Member(self.next_member - 1)
            }
            Command::Limits { tenant, limits, clear } => self.limit(tenant, &limits, clear),
            Command::Recover(from) => self.recover(from),
            Command::FormatLevel(level) => {
                if level > self.format_level {
                    self.format_level = level;
                    self.version += 1;
                }
                Reply::Done
            }
            Command::Credential(change) => self.change_credential(change),
            Command::Rules(change) => self.change_rules(change),
            Command::Rulers(to) => self.assign_rules(to),
            Command::SetRestoring { backup, restoring } => self.set_restoring(backup, restoring),
        }
    }

    fn bootstrap(&mut self, bootstrap: Bootstrap) -> Reply {
        if self.is_bootstrapped() {
            return refused(ErrorKind::Conflict, format!("cluster {} exists already", self.cluster_id));
        }
        let unplaced = |shard| ShardConfig {
            shard: ShardId(shard),
            epoch: Epoch(0),
            primary: None,
            in_sync: Vec::new(),
            joining: Vec::new(),
        };
        self.cluster_id = bootstrap.cluster_id;
        self.replicas = bootstrap.replicas;
        self.min_insync = bootstrap.min_insync;
        self.shards = (0..bootstrap.shards).map(unplaced).collect();
        self.homes = vec![Vec::new(); bootstrap.shards as usize];
        self.next_member = bootstrap.members.len() as u64 + 1;
        self.version += 1;
        Reply::Done
    }

    fn propose(&mut self, from: NodeId, expected: Epoch, proposed: ShardConfig) -> Reply {
        let Some(current) = self.shards.get(proposed.shard.0 as usize) else {
            return refused(ErrorKind::NotFound, format!("there is no shard {}", proposed.shard));
        };
        // Accept a retry of a proposal that was applied but whose response was lost.
        let repeated = ShardConfig { epoch: current.epoch, ..proposed.clone() } == *current;
        if repeated && current.epoch == Epoch(expected.0 + 1) {
            return Reply::Proposal { accepted: true, config: current.clone(), message: String::new() };
        }
        let verdict = if current.primary == Some(from) {
            self.check(expected, &proposed, true)
        } else {
            Err(format!("node {from} is not the primary of shard {}", proposed.shard))
        };
        match verdict {
            Ok(()) => {
                let config = self.configure(proposed);
                Reply::Proposal { accepted: true, config, message: String::new() }
            }
            Err(message) => Reply::Proposal { accepted: false, config: current.clone(), message },
        }
    }

    fn change(&mut self, change: &Change) -> bool {
        match change {
            Change::Home { shard, from, to } => match self.homes.get_mut(shard.0 as usize) {
                Some(homes) if homes == from && all_distinct(to.iter()) => {
                    homes.clone_from(to);
                    true
                }
                _ => false,
            },
            Change::Configure { expected, config } => {
                let fits = self.check(*expected, config, false).is_ok();
                if fits {
                    self.configure(config.clone());
                }
                fits
            }
        }
    }

    fn configure(&mut self, proposed: ShardConfig) -> ShardConfig {
        self.version += 1;
        let config = &mut self.shards[proposed.shard.0 as usize];
        *config = ShardConfig { epoch: Epoch(config.epoch.0 + 1), ..proposed };
        config.clone()
    }

    /// Validates a proposed configuration. Only a primary may promote a joiner, because only it knows that
    /// the joiner has caught up.
    fn check(&self, expected: Epoch, proposed: &ShardConfig, by_primary: bool) -> Result<(), String> {
        let Some(current) = self.shards.get(proposed.shard.0 as usize) else {
            return Err(format!("there is no shard {}", proposed.shard));
        };
        if current.epoch != expected {
            return Err(format!(
                "the epoch of shard {} is {}, not {expected}",
                proposed.shard, current.epoch
            ));
        }
        // A shard that is being restored has fewer than `min_insync` replicas. Its in-sync set must not
        // shrink further.
        let fewest = match current.in_sync.len() {
            0 => self.min_insync as usize,
            now => now.min(self.min_insync as usize),
        };
        if proposed.in_sync.len() < fewest {
            return Err(format!(
                "{} in-sync replicas would be fewer than min_insync {}",
                proposed.in_sync.len(),
                self.min_insync
            ));
        }
        if !proposed.primary.is_some_and(|primary| proposed.in_sync.contains(&primary)) {
            return Err("the primary is not in the in-sync set".to_owned());
        }
        if !all_distinct(proposed.in_sync.iter().chain(&proposed.joining)) {
            return Err("a node has two copies".to_owned());
        }
        if let Some(unknown) =
            proposed.in_sync.iter().chain(&proposed.joining).find(|node| !self.nodes.contains_key(node))
        {
            return Err(format!("there is no node {unknown}"));
        }
        let first_placement = current.primary.is_none();
        let complete = |node: &NodeId| {
            current.in_sync.contains(node)
                || first_placement
                || (by_primary && current.joining.contains(node))
        };
        if let Some(strange) = proposed.in_sync.iter().find(|node| !complete(node)) {
            return Err(format!("node {strange} holds no complete copy"));
        }
        if by_primary && let Some(strange) = proposed.joining.iter().find(|node| !current.holds(**node)) {
            return Err(format!("node {strange} has no copy to complete"));
        }
        Ok(())
    }
}

fn all_distinct<'a>(nodes: impl Iterator<Item = &'a NodeId> + Clone) -> bool {
    nodes.clone().collect::<BTreeSet<_>>().len() == nodes.count()
}

#[cfg(test)]
mod tests;
