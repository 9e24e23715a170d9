//! Settings of a metadata member.

use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tricord_model::HumanDuration;
use tricord_wire::{Error, ErrorKind};

use crate::state::Bootstrap;

/// Maximum number of shards in a new cluster. The count can never change, and each shard adds overhead on
/// every data node.
const MAX_SHARDS: u32 = 4096;
/// Maximum replication factor. More replicas would only slow down writes.
const MAX_REPLICAS: u32 = 9;

/// Settings of a metadata member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// Directory of the Raft log and snapshots.
    #[serde(skip)]
    pub data_dir: PathBuf,
    /// `host:port` at which other members and roles reach this member's gRPC listener. Stored in the Raft
    /// membership.
    #[serde(skip)]
    pub advertise: String,
    /// Whether to create a single-member cluster if none exists. Only single-process mode sets this. Other
    /// deployments use `tricord cluster init`, so that a lost disk never creates a second cluster.
    #[serde(skip)]
    pub auto_init: bool,
    /// Addresses of the initial members. If no cluster exists, the first of them creates one, like
    /// `tricord cluster init`.
    #[serde(skip)]
    pub create_among: Vec<String>,
    /// Replicas per shard. Used only when this member creates the cluster automatically.
    #[serde(skip)]
    pub replicas: u32,
    /// Minimum number of in-sync replicas for a write. Used only when this member creates the cluster
    /// automatically.
    #[serde(skip)]
    pub min_insync: u32,
    /// Number of shards. Used only when this member creates the cluster automatically.
    #[serde(skip)]
    pub shards: u32,
    /// Time without a heartbeat after which a node is considered dead.
    pub node_lease: HumanDuration,
    /// Time after which the replicas of a dead node are rebuilt on other nodes.
    #[serde(skip)]
    pub node_gone_after: HumanDuration,
    /// Duration of a lease on rule evaluation. Must be the same on all members, because a new leader waits
    /// this long for the leases of the previous leader to expire.
    #[serde(skip)]
    pub rule_lease: HumanDuration,
    /// Time that the initial shard placement waits for more data nodes after the last one registered.
    pub settle: HumanDuration,
    /// Time without cluster changes after which primaries and replicas are rebalanced.
    pub calm_after: HumanDuration,
    /// Interval between heartbeats of the Raft leader.
    pub heartbeat_interval: HumanDuration,
    /// Minimum time without a heartbeat from the Raft leader before members start an election. The actual
    /// timeout is random, up to twice this value.
    pub election_timeout: HumanDuration,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            data_dir: PathBuf::from("./tricord-data/metadata"),
            advertise: "127.0.0.1:7301".to_owned(),
            auto_init: false,
            create_among: Vec::new(),
            replicas: 3,
            min_insync: 2,
            shards: 64,
            node_lease: HumanDuration::from_millis(2_500),
            node_gone_after: HumanDuration::from_secs(15 * 60),
            rule_lease: HumanDuration::from_secs(10),
            settle: HumanDuration::from_secs(1),
            calm_after: HumanDuration::from_secs(30),
            heartbeat_interval: HumanDuration::from_millis(250),
            election_timeout: HumanDuration::from_millis(1_250),
        }
    }
}

impl Config {
    /// Returns the settings for single-process mode: the cluster is created at the first start, with one
    /// replica per shard and no placement delay.
    #[must_use]
    pub fn single(data_dir: PathBuf) -> Self {
        Self {
            data_dir,
            auto_init: true,
            replicas: 1,
            min_insync: 1,
            settle: HumanDuration::ZERO,
            ..Self::default()
        }
    }

    /// Validates the settings.
    ///
    /// # Errors
    /// `Invalid`, naming the invalid setting.
    pub fn check(&self) -> Result<(), Error> {
        let wrong = |text: &str| Err(Error::new(ErrorKind::Invalid, text.to_owned()));
        if self
            .advertise
            .rsplit_once(':')
            .is_none_or(|(host, port)| host.is_empty() || port.parse::<u16>().is_err())
        {
            return wrong("the advertised address is not host:port; set --advertise");
        }
        if self.node_lease.as_millis() < 200 {
            return wrong("a node lease below 200 ms would declare busy nodes dead");
        }
        if self.heartbeat_interval.is_zero()
            || self.election_timeout.as_millis() < self.heartbeat_interval.as_millis() * 3
        {
            return wrong("the election time must be at least three Raft heartbeats");
        }
        check_bootstrap(&self.bootstrap(String::new()))
    }

    /// Checks that `create_among` is either empty or lists several members, including this one.
    pub(crate) fn check_members(&self) -> Result<(), Error> {
        if self.create_among.len() == 1 {
            let text = "one metadata member alone that has lost its disk would create a second cluster: create the first one with \
                        `tricord cluster init` instead of create_cluster, or name more members";
            return Err(Error::new(ErrorKind::Invalid, text));
        }
        if self.create_among.is_empty() || self.create_among.contains(&self.advertise) {
            return Ok(());
        }
        let text = format!(
            "a cluster is created among {}, and this member is none of them: --metadata has to name {} as well",
            self.create_among.join(", "),
            self.advertise
        );
        Err(Error::new(ErrorKind::Invalid, text))
    }

    /// Returns the parameters for creating a cluster whose only member is this one.
    pub(crate) fn bootstrap(&self, cluster_id: String) -> Bootstrap {
        Bootstrap {
            cluster_id,
            shards: self.shards,
            replicas: self.replicas,
            min_insync: self.min_insync,
            members: vec![self.advertise.clone()],
        }
    }
}

/// Validates the parameters of a new cluster.
pub(crate) fn check_bootstrap(bootstrap: &Bootstrap) -> Result<(), Error> {
    let wrong = |text: String| Err(Error::new(ErrorKind::Invalid, text));
    if bootstrap.shards == 0 || bootstrap.shards > MAX_SHARDS {
        return wrong(format!("{} shards: use 1 to {MAX_SHARDS}", bootstrap.shards));
    }
    if bootstrap.replicas == 0 || bootstrap.replicas > MAX_REPLICAS {
        return wrong(format!("{} replicas: use 1 to {MAX_REPLICAS}", bootstrap.replicas));
    }
    if bootstrap.min_insync == 0 || bootstrap.min_insync > bootstrap.replicas {
        return wrong(format!(
            "min_insync {}: use 1 to the number of replicas {}",
            bootstrap.min_insync, bootstrap.replicas
        ));
    }
    let mut members = bootstrap.members.clone();
    members.sort();
    members.dedup();
    if members.is_empty() || members.len() != bootstrap.members.len() || members.len() > 9 {
        return wrong("the members must be 1 to 9 different addresses".to_owned());
    }
    Ok(())
}
