//! Settings of a metadata member.

use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tricord_model::HumanDuration;
use tricord_routing::FORMAT_LEVEL;
use tricord_wire::{Error, ErrorKind};

use crate::state::BootstrapParams;

/// Maximum number of shards in a new cluster. Each shard adds overhead on every data node.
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
    /// The cluster of the data node in this process, if it has one. `auto_init` then creates no other cluster.
    #[serde(skip)]
    pub data_node_cluster: Option<String>,
    /// Addresses of the initial members. If no cluster exists, the first of them creates one, like
    /// `tricord cluster init`.
    #[serde(skip)]
    pub create_among: Vec<String>,
    /// The addresses in `--metadata`, at which a member that has moved looks for a running copy of itself.
    #[serde(skip)]
    pub configured_members: Vec<String>,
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
    pub rule_lease: HumanDuration,
    /// Time that the initial shard placement waits for more data nodes after the last one registered.
    pub settle: HumanDuration,
    /// Time for which the set of live nodes, and a shard's replicas, must be unchanged before rebalancing moves
    /// that shard.
    pub calm_after: HumanDuration,
    /// Latency of a data node's disk or network above which the node is demoted, if it is also four times as slow as
    /// the others. 0 disables automatic demotion for all faults.
    pub demotion_latency: HumanDuration,
    /// Time for which a demoted data node must be healthy before it is readmitted. It is three times as long for a slow
    /// network and for flapping, and doubles with each of up to five repetitions.
    pub demotion_backoff: HumanDuration,
    /// Interval between heartbeats of the Raft leader.
    pub heartbeat_interval: HumanDuration,
    /// Base timeout of Raft elections. Members start an election after a random time of three to four times this
    /// value without a heartbeat from the leader.
    pub election_timeout: HumanDuration,
    /// Time for which a completely upgraded cluster runs before the upgrade is finalized, after which you cannot go back to the
    /// previous release. With 0, only `tricord cluster finalize` finalizes it.
    pub finalize_after: HumanDuration,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            data_dir: PathBuf::from("./tricord-data/metadata"),
            advertise: "127.0.0.1:7301".to_owned(),
            auto_init: false,
            data_node_cluster: None,
            create_among: Vec::new(),
            configured_members: Vec::new(),
            replicas: 3,
            min_insync: 2,
            shards: 64,
            node_lease: HumanDuration::from_millis(2_500),
            node_gone_after: HumanDuration::from_secs(15 * 60),
            rule_lease: HumanDuration::from_secs(10),
            settle: HumanDuration::from_secs(1),
            calm_after: HumanDuration::from_secs(30),
            demotion_latency: HumanDuration::from_millis(150),
            demotion_backoff: HumanDuration::from_secs(5),
            heartbeat_interval: HumanDuration::from_millis(250),
            election_timeout: HumanDuration::from_millis(800),
            finalize_after: HumanDuration::from_days(3),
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
    pub fn validate(&self) -> Result<(), Error> {
        let invalid = |message: &str| Err(Error::new(ErrorKind::Invalid, message.to_owned()));
        if self
            .advertise
            .rsplit_once(':')
            .is_none_or(|(host, port)| host.is_empty() || port.parse::<u16>().is_err())
        {
            return invalid("the advertised address must have the form host:port; set --advertise");
        }

        if self.node_lease.as_millis() < 200 {
            return invalid("node_lease must be at least 200 ms, or busy nodes would be considered dead");
        }
        if self.rule_lease.as_millis() < 500 {
            return invalid(
                "rule_lease must be at least 500 ms, or leases would expire before they are renewed",
            );
        }
        if self.heartbeat_interval.is_zero()
            || self.election_timeout.as_millis() <= self.heartbeat_interval.as_millis()
        {
            return invalid("heartbeat_interval must be positive, and election_timeout must be longer");
        }

        validate_bootstrap(&self.bootstrap_params(String::new()))
    }

    /// Checks that `create_among` is either empty or lists several members, including this one.
    pub(crate) fn validate_initial_members(&self) -> Result<(), Error> {
        if self.create_among.len() == 1 {
            let message = "create_cluster requires more than one metadata member, because a single member would \
                 create a second cluster after losing its disk; list more members, or use `tricord \
                 cluster init` instead";
            return Err(Error::new(ErrorKind::Invalid, message));
        }
        if self.create_among.is_empty() || self.create_among.contains(&self.advertise) {
            return Ok(());
        }
        let message = format!(
            "this member is not among the initial members {}; add {} to --metadata",
            self.create_among.join(", "),
            self.advertise
        );
        Err(Error::new(ErrorKind::Invalid, message))
    }

    /// Returns the parameters for creating a cluster whose only member is this one.
    pub(crate) fn bootstrap_params(&self, cluster_id: String) -> BootstrapParams {
        BootstrapParams {
            cluster_id,
            shards: self.shards,
            replicas: self.replicas,
            min_insync: self.min_insync,
            members: vec![self.advertise.clone()],
            derives_instances: true,
            format_level: Some(FORMAT_LEVEL),
        }
    }
}

/// Validates the parameters of a new cluster.
pub(crate) fn validate_bootstrap(bootstrap: &BootstrapParams) -> Result<(), Error> {
    let invalid = |message: String| Err(Error::new(ErrorKind::Invalid, message));
    if bootstrap.shards == 0 || bootstrap.shards > MAX_SHARDS {
        return invalid(format!(
            "invalid shard count {}: must be between 1 and {MAX_SHARDS}",
            bootstrap.shards
        ));
    }
    validate_replication(bootstrap.replicas, bootstrap.min_insync)?;

    let mut members = bootstrap.members.clone();
    members.sort();
    members.dedup();
    if members.is_empty() || members.len() != bootstrap.members.len() || members.len() > 9 {
        return invalid("the member list must contain 1 to 9 distinct addresses".to_owned());
    }
    Ok(())
}

/// Validates a replica count and a `min_insync`.
pub(crate) fn validate_replication(replicas: u32, min_insync: u32) -> Result<(), Error> {
    let invalid = |message: String| Err(Error::new(ErrorKind::Invalid, message));
    if replicas == 0 || replicas > MAX_REPLICAS {
        return invalid(format!("invalid replica count {replicas}: must be between 1 and {MAX_REPLICAS}"));
    }
    if min_insync == 0 || min_insync > replicas {
        return invalid(format!(
            "invalid min_insync {min_insync}: must be between 1 and the replica count {replicas}; set \
             --min-insync accordingly"
        ));
    }
    Ok(())
}
