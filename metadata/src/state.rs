//! What the metadata group agrees on: nodes, the shard map with its epochs, and how both may change. Pure: the same
//! commands in the same order give the same state on every member; there is no clock, no randomness and no I/O.
//!
//! Where copies should be is decided in `placement`; this file only refuses what would break a promise.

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

/// Raised when older builds could no longer read the state.
pub const SCHEMA: u32 = 1;

/// How a cluster is created.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bootstrap {
    /// Minted once.
    pub cluster_id: String,
    /// How many shards, for ever.
    pub shards: u32,
    /// How many copies are wanted.
    pub replicas: u32,
    /// How many in-sync copies a write needs at least.
    pub min_insync: u32,
    /// The first members of the Raft group, `host:port` each; their ids count from 1 in this order.
    pub members: Vec<String>,
}

/// A registered process.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// Minted with the identity on the node's disk.
    pub token: String,
    /// What the map says about it.
    pub info: NodeInfo,
}

/// Everything the group agrees on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    /// [`SCHEMA`] of the build that wrote it.
    pub schema: u32,
    /// Raised by every change that the map shows.
    pub version: u64,
    /// Empty until the cluster is bootstrapped.
    pub cluster_id: String,
    /// How many copies are wanted.
    pub replicas: u32,
    /// How many in-sync copies a write needs at least.
    pub min_insync: u32,
    /// All shards, by number; without a primary until placed.
    pub shards: Vec<ShardConfig>,
    /// Where each shard's copies belong, whether they are in sync there or not.
    pub homes: Vec<Vec<NodeId>>,
    /// All registered processes.
    pub nodes: BTreeMap<NodeId, Node>,
    /// The next node id; ids are never used twice.
    pub next_node: u64,
    /// The next id of a Raft member.
    pub next_member: u64,
    /// What tenants may send, where that differs from the settings.
    #[serde(default)]
    pub limits: TenantOverrides,
    /// The newest formats that all members and data nodes know; 0 for the first.
    #[serde(default)]
    pub format_level: u32,
    /// Tokens, for all processes.
    #[serde(default)]
    pub credentials: Credentials,
    /// Groups of rules, and who evaluates them. Shared by all copies of the state until it changes.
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

/// A change of placement that the leader worked out. Each is taken or refused on its own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// Where a shard's copies belong, if it still is `from`.
    Home {
        /// The shard.
        shard: ShardId,
        /// What it must be now.
        from: Vec<NodeId>,
        /// What it shall be.
        to: Vec<NodeId>,
    },
    /// A shard's configuration, if its epoch still is `expected`.
    Configure {
        /// The epoch that it must have now.
        expected: Epoch,
        /// The proposal; its own epoch does not matter.
        config: ShardConfig,
    },
}

impl Change {
    /// The shard that it is about.
    #[must_use]
    pub fn shard(&self) -> ShardId {
        match self {
            Self::Home { shard, .. } => *shard,
            Self::Configure { config, .. } => config.shard,
        }
    }
}

/// An entry of the Raft log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Creates the cluster; only the first one counts.
    #[serde(rename = "Born")]
    Bootstrap(Bootstrap),
    /// Registers a process, or changes its address. Node 0 asks for an id.
    Register {
        /// As on the process' disk.
        token: String,
        /// Its id (0 for none yet) and addresses.
        info: NodeInfo,
    },
    /// Who lives and who does not.
    Liveness(Vec<(NodeId, bool)>),
    /// Marks a node as leaving, or takes the mark back.
    Drain {
        /// The node.
        node: NodeId,
        /// Takes the mark back.
        undo: bool,
    },
    /// A primary's proposal.
    Propose {
        /// Who proposes it.
        from: NodeId,
        /// The epoch that the shard must have now.
        expected: Epoch,
        /// The proposal; its own epoch does not matter.
        #[serde(rename = "wish")]
        proposed: ShardConfig,
    },
    /// A primary's proposal to be alone in sync, however many must be: its shard has no client data, and it is about to be
    /// filled from a backup. All others join.
    Restore {
        /// Who proposes it.
        from: NodeId,
        /// The epoch that the shard must have now.
        expected: Epoch,
        /// The shard.
        shard: ShardId,
    },
    /// What the leader plans.
    Plan(Vec<Change>),
    /// Removes nodes that hold nothing.
    Forget(Vec<NodeId>),
    /// Allocates the id of a new Raft member.
    AllocateMember,
    /// Changes what one tenant may send.
    Limits {
        /// The tenant.
        tenant: String,
        /// What changes.
        limits: LimitOverrides,
        /// First takes back what was said before.
        clear: bool,
    },
    /// Begins a group that is formed anew; only the first command of a group counts.
    Recover(Recovery),
    /// All members and data nodes know these formats. From here on the commands below may come.
    FormatLevel(u32),
    /// Makes, changes or withdraws a token.
    Credential(CredentialChange),
    /// Puts a group of rules in place, or removes it.
    Rules(RuleChange),
    /// Who evaluates which rules.
    Rulers(Assignment),
    /// Enters or leaves the restoring state.
    SetRestoring {
        /// Name of the backup.
        backup: String,
        /// Whether to enter the state.
        restoring: bool,
    },
}

/// What a command came to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// Nothing to tell.
    Done,
    /// The id of a registered node.
    Node(NodeId),
    /// The id of a new Raft member.
    Member(u64),
    /// What a primary's proposal came to.
    Proposal {
        /// Whether the proposal holds now.
        accepted: bool,
        /// What holds now.
        config: ShardConfig,
        /// Why the proposal was refused.
        message: String,
    },
    /// How many changes of a plan were taken.
    Taken(usize),
    /// The revision of a group of rules, 0 where there is none.
    Revision(u64),
    /// The command made no sense.
    Refused {
        /// [`ErrorKind`] by name.
        kind: String,
        /// For people.
        message: String,
    },
}

fn refused(kind: ErrorKind, message: impl Into<String>) -> Reply {
    Reply::Refused { kind: kind.as_str().to_owned(), message: message.into() }
}

impl State {
    /// The map as the other roles see it.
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

    /// Whether the cluster exists.
    #[must_use]
    pub fn is_bootstrapped(&self) -> bool {
        !self.cluster_id.is_empty()
    }

    /// The processes that hold shards.
    pub fn data_nodes(&self) -> impl Iterator<Item = &NodeInfo> {
        let holds = |node: &&Node| matches!(node.info.role, NodeRole::Querier | NodeRole::All);
        self.nodes.values().filter(holds).map(|node| &node.info)
    }

    /// Whether a node is known and its heartbeats arrive.
    #[must_use]
    pub fn is_alive(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|node| node.info.alive)
    }

    /// How many shards have a copy on a node, or shall have one.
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
        // A repeated proposal whose first answer was lost.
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

    /// What holds for every configuration, whoever proposes it. Only a primary knows that a joiner has caught up.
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
        // A shard that is being restored has fewer, and grows.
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
