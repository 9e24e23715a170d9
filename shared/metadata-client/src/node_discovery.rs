//! Reconstructs the cluster state from the data nodes when the metadata service is unavailable. Queries the
//! given nodes first, then every other data node in their shard maps.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use prost::Message;
use tokio::time::timeout;
use tricord_model::{Epoch, NodeId, ShardId};
use tricord_routing::{NodeInfo, NodeRole, ShardConfig, ShardMap};
use tricord_wire::proto::datanode as pb;
use tricord_wire::proto::metadata::ShardMap as ShardMapProto;
use tricord_wire::{Error, ErrorKind};

use crate::convert;
use crate::dialer::Dialer;

/// Timeout for the status request to one node.
const NODE_TIMEOUT: Duration = Duration::from_secs(5);
/// The metadata service is considered lost if it has not confirmed the shard map to any node for this long.
/// It normally confirms the map every second.
const METADATA_LOSS_TIMEOUT: Duration = Duration::from_secs(10);

/// The merged reports of all reachable data nodes.
#[derive(Clone, Debug)]
pub struct NodeReports {
    /// The newest reported shard map, updated with the newest configuration of each shard. Only the nodes
    /// that responded are marked alive.
    pub map: ShardMap,
    /// Time since the metadata service last confirmed the shard map to any of the nodes.
    pub map_age: Duration,
    /// The data nodes that did not respond, with their errors.
    pub unreachable: BTreeMap<NodeId, String>,
    /// Shards for which a replica has stored an epoch that is newer than every known configuration.
    pub unknown_shards: Vec<ShardId>,
}

impl NodeReports {
    /// Checks that a new metadata group can be formed from these reports without losing data and without
    /// competing with a live group.
    ///
    /// The reports can miss a shard configuration only if all replicas that used it are unreachable. That is
    /// impossible while fewer than `min_insync` nodes are unreachable, so the newest reported configuration
    /// is then authoritative.
    ///
    /// # Errors
    /// `Conflict` with a user-facing explanation of why recovery is unsafe.
    pub fn check_recoverable(&self) -> Result<(), Error> {
        let conflict = |message: String| Err(Error::new(ErrorKind::Conflict, message));
        if self.map_age < METADATA_LOSS_TIMEOUT {
            return conflict(format!(
                "the old metadata group may still be running: it confirmed the shard map to a data node \
                 {} s ago; replace its lost members with `tricord cluster replace`, or retry in {} s if \
                 the entire group is lost",
                self.map_age.as_secs(),
                METADATA_LOSS_TIMEOUT.as_secs()
            ));
        }
        self.check_reachable()?;
        if !self.unknown_shards.is_empty() {
            let shards = self.unknown_shards.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
            return conflict(format!(
                "no reachable data node has the newest configuration of shards {shards}; start the \
                 unreachable nodes"
            ));
        }
        if self.map.is_placed() {
            Ok(())
        } else {
            conflict("not every shard has a primary; the cluster was never fully initialized".to_owned())
        }
    }

    /// Checks that fewer than `min_insync` data nodes are unreachable.
    ///
    /// # Errors
    /// `Conflict` with a list of the unreachable nodes.
    pub fn check_reachable(&self) -> Result<(), Error> {
        let min_insync = self.map.min_insync.max(1) as usize;
        if self.unreachable.len() >= min_insync {
            let unreachable = self.unreachable.iter().map(|(node, reason)| format!("node {node}: {reason}"));
            let message = format!(
                "{} data nodes are unreachable and may have acknowledged writes that the other nodes do \
                 not have (min_insync is {min_insync}); start them first ({})",
                self.unreachable.len(),
                unreachable.collect::<Vec<_>>().join("; ")
            );
            return Err(Error::new(ErrorKind::Conflict, message));
        }
        Ok(())
    }
}

/// The status and shard map that one data node returned.
struct NodeReport {
    status: pb::NodeStatusResponse,
    map: ShardMap,
}

/// Queries the data nodes at `addresses` and all other data nodes in their shard maps. Must be called within
/// a Tokio runtime.
///
/// `claim` is a random ID if the caller is about to form a new metadata group, and empty otherwise. A node
/// rejects the claim while another recovery is in progress.
///
/// # Errors
/// `Unavailable` if no node responds, or `Conflict` if the nodes belong to different clusters or a node
/// rejects the claim.
pub async fn discover_nodes(
    dialer: &dyn Dialer,
    addresses: &[String],
    claim: &str,
) -> Result<NodeReports, Error> {
    let (mut reports, mut errors) = (BTreeMap::new(), Vec::new());
    for (address, result) in fetch_reports(dialer, addresses.to_vec(), claim).await {
        match result {
            Ok(report) => drop(reports.insert(report.status.node, report)),
            Err(error) if error.kind == ErrorKind::Conflict => return Err(error),
            Err(error) => errors.push(format!("{address}: {error}")),
        }
    }
    let mut unreachable = BTreeMap::new();
    loop {
        let Some(map) = newest_map(&reports) else {
            let message = format!(
                "no data node is reachable ({}); pass their --rpc-listen addresses with --data-nodes",
                errors.join("; ")
            );
            return Err(Error::new(ErrorKind::Unavailable, message));
        };
        let pending = map.nodes.iter().filter(|node| {
            is_data_node(node) && !reports.contains_key(&node.id.0) && !unreachable.contains_key(&node.id)
        });
        let pending: Vec<(NodeId, String)> = pending.map(|node| (node.id, node.rpc.clone())).collect();
        if pending.is_empty() {
            return merge_reports(&reports, unreachable);
        }
        let results =
            fetch_reports(dialer, pending.iter().map(|(_, address)| address.clone()).collect(), claim).await;
        for ((id, _), (address, result)) in pending.into_iter().zip(results) {
            match result {
                Ok(report) if report.status.node == id.0 => drop(reports.insert(id.0, report)),
                Ok(report) => {
                    unreachable.insert(id, format!("node {} now listens on {address}", report.status.node));
                }
                Err(error) if error.kind == ErrorKind::Conflict => return Err(error),
                Err(error) => drop(unreachable.insert(id, format!("{address}: {error}"))),
            }
        }
    }
}

fn is_data_node(node: &NodeInfo) -> bool {
    matches!(node.role, NodeRole::Querier | NodeRole::All)
}

async fn fetch_reports(
    dialer: &dyn Dialer,
    addresses: Vec<String>,
    claim: &str,
) -> Vec<(String, Result<NodeReport, Error>)> {
    let requests = addresses.into_iter().map(|address| async move {
        let result = fetch_report(dialer, &address, claim).await;
        (address, result)
    });
    futures::future::join_all(requests).await
}

async fn fetch_report(dialer: &dyn Dialer, address: &str, claim: &str) -> Result<NodeReport, Error> {
    let invalid = |message: &str| Error::new(ErrorKind::Invalid, message);
    let request = pb::NodeStatusRequest { cluster: true, claim: claim.to_owned(), ..Default::default() };
    let node = dialer.data_node(address)?;
    let timed_out = |_| Error::new(ErrorKind::Timeout, "request timed out");
    let status = timeout(NODE_TIMEOUT, node.status(request)).await.map_err(timed_out)??;
    if status.cluster_id.is_empty() {
        return Err(invalid(
            "the node has not joined a cluster yet, or its version is too old to report the cluster state",
        ));
    }
    let map = ShardMapProto::decode(status.map.clone()).map_err(Error::internal)?;
    let map = convert::map_from_proto(map)?;
    if map.version == 0 { Err(invalid("the node has no shard map")) } else { Ok(NodeReport { status, map }) }
}

fn newest_map(reports: &BTreeMap<u64, NodeReport>) -> Option<&ShardMap> {
    reports.values().map(|report| &report.map).max_by_key(|map| map.version)
}

/// Combines the newest shard map with the newest configuration of each shard.
fn merge_reports(
    reports: &BTreeMap<u64, NodeReport>,
    unreachable: BTreeMap<NodeId, String>,
) -> Result<NodeReports, Error> {
    let clusters: BTreeSet<&str> = reports.values().map(|report| report.status.cluster_id.as_str()).collect();
    if clusters.len() > 1 {
        let clusters = clusters.into_iter().collect::<Vec<_>>().join(", ");
        let message = format!("the data nodes belong to different clusters: {clusters}");
        return Err(Error::new(ErrorKind::Conflict, message));
    }
    let mut map = newest_map(reports).cloned().unwrap_or_default();
    for node in &mut map.nodes {
        node.alive = reports.contains_key(&node.id.0);
    }

    // A node adds the responses to its proposals to its map, so an older map can have a newer configuration.
    for config in reports.values().flat_map(|report| &report.map.shards) {
        map.merge_config(config);
    }

    let mut stored_epochs = BTreeMap::<ShardId, Epoch>::new();
    let replicas = || reports.values().flat_map(|report| &report.status.replicas);
    for replica in replicas() {
        let highest = stored_epochs.entry(ShardId(replica.shard)).or_default();
        *highest = (*highest).max(Epoch(replica.epoch));
        map.merge_config(&config_from_replica(replica));
    }
    let is_unknown =
        |config: &&ShardConfig| stored_epochs.get(&config.shard).is_some_and(|epoch| *epoch > config.epoch);
    let unknown_shards = map.shards.iter().filter(is_unknown).map(|config| config.shard).collect();
    let min_age_ms = reports.values().map(|report| report.status.map_age_ms).min().unwrap_or(u64::MAX);
    Ok(NodeReports { map, map_age: Duration::from_millis(min_age_ms), unreachable, unknown_shards })
}

fn config_from_replica(replica: &pb::ReplicaStatus) -> ShardConfig {
    let nodes = |ids: &[u64]| ids.iter().copied().map(NodeId).collect();
    ShardConfig {
        shard: ShardId(replica.shard),
        epoch: Epoch(replica.view_epoch),
        primary: (replica.primary != 0).then_some(NodeId(replica.primary)),
        in_sync: nodes(&replica.in_sync),
        joining: nodes(&replica.joining),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node_report(
        node: u64,
        version: u64,
        epoch: u64,
        view_epoch: u64,
        in_sync: &[u64],
    ) -> (u64, NodeReport) {
        let info = |id| NodeInfo::querier(NodeId(id), &format!("q{id}:1"));
        let replica = pb::ReplicaStatus {
            epoch,
            view_epoch,
            primary: in_sync[0],
            in_sync: in_sync.to_vec(),
            ..Default::default()
        };
        let map = ShardMap {
            version,
            cluster_id: "c".into(),
            shards: vec![ShardConfig { epoch: Epoch(1), ..config_from_replica(&replica) }],
            nodes: (1..=3).map(info).collect(),
            ..ShardMap::default()
        };
        let status = pb::NodeStatusResponse {
            node,
            cluster_id: "c".into(),
            replicas: vec![replica],
            map_age_ms: 1_000 * node,
            ..Default::default()
        };
        (node, NodeReport { status, map })
    }

    #[test]
    fn uses_newest_config_from_any_node() {
        // A primary adopts its accepted proposal before the new shard map reaches the other nodes.
        let reports = BTreeMap::from([node_report(1, 7, 3, 3, &[1, 2]), node_report(2, 9, 2, 2, &[1, 2, 3])]);
        let merged = merge_reports(&reports, BTreeMap::new()).unwrap();
        assert_eq!((merged.map.version, merged.map.shards[0].epoch), (9, Epoch(3)));
        assert_eq!(merged.map.shards[0].in_sync, [NodeId(1), NodeId(2)]);
        assert_eq!(merged.map.nodes.iter().map(|node| node.alive).collect::<Vec<_>>(), [true, true, false]);
        assert!(merged.unknown_shards.is_empty() && merged.map_age == Duration::from_secs(1));
    }

    #[test]
    fn uses_newest_config_from_older_map_of_restarted_node() {
        // A restarted node has only its map file, and reports no views.
        let mut reports =
            BTreeMap::from([node_report(1, 7, 2, 0, &[2, 3]), node_report(2, 9, 1, 0, &[1, 2, 3])]);
        reports.get_mut(&1).unwrap().map.shards[0].epoch = Epoch(2);

        let merged = merge_reports(&reports, BTreeMap::new()).unwrap();
        assert!(merged.unknown_shards.is_empty());
        assert_eq!((merged.map.version, merged.map.shards[0].primary), (9, Some(NodeId(2))));
    }

    #[test]
    fn reports_epoch_without_known_config() {
        let reports = BTreeMap::from([node_report(2, 9, 4, 3, &[1, 2])]);
        let merged = merge_reports(&reports, BTreeMap::new()).unwrap();
        assert_eq!(merged.unknown_shards, [ShardId(0)]);
        assert!(NodeReports { map_age: METADATA_LOSS_TIMEOUT, ..merged }.check_recoverable().is_err());
    }

    #[test]
    fn allows_recovery_only_without_data_loss() {
        let reports =
            BTreeMap::from([node_report(1, 9, 2, 2, &[1, 2, 3]), node_report(2, 9, 2, 2, &[1, 2, 3])]);
        let mut merged = merge_reports(&reports, BTreeMap::new()).unwrap();
        merged.map.min_insync = 2;
        merged.unreachable.insert(NodeId(3), "refused".into());
        assert!(merged.check_recoverable().unwrap_err().message.contains("may still be running"));
        merged.map_age = METADATA_LOSS_TIMEOUT;
        merged.check_recoverable().unwrap();
        // Two unreachable nodes could have acknowledged writes without the others.
        merged.unreachable.insert(NodeId(4), "refused".into());
        assert!(merged.check_recoverable().unwrap_err().message.contains("start them first"));
    }
}
