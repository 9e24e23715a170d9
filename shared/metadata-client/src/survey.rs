//! Reconstructs the cluster state from the data nodes when the metadata service is unavailable. Queries the
//! given nodes first, then every other data node in their shard maps.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use prost::Message;
use tokio::time::timeout;
use tricord_model::{Epoch, NodeId, ShardId};
use tricord_routing::{NodeInfo, NodeRole, ShardConfig, ShardMap};
use tricord_wire::proto::datanode as pb;
use tricord_wire::proto::metadata::ShardMap as Encoded;
use tricord_wire::{Error, ErrorKind};

use crate::convert;
use crate::dial::Dial;

/// Timeout for the status request to one node.
const NODE_LIMIT: Duration = Duration::from_secs(5);
/// The metadata service confirms the shard map every second. It is considered lost if no node has received a
/// confirmation for this long.
const SILENCE: Duration = Duration::from_secs(10);

/// The merged reports of all reachable data nodes.
#[derive(Clone, Debug)]
pub struct Survey {
    /// The newest reported shard map, updated with the newest configuration of each shard. Only the nodes
    /// that responded are marked alive.
    pub map: ShardMap,
    /// Time since the metadata service last confirmed the shard map to any of the nodes.
    pub metadata_heard: Duration,
    /// The data nodes that did not respond, with their errors.
    pub silent: BTreeMap<NodeId, String>,
    /// Shards for which a replica has stored an epoch that is newer than every known configuration.
    pub unknown: Vec<ShardId>,
}

impl Survey {
    /// Checks that a new metadata group can be formed from these reports without losing data and without
    /// competing with a live group.
    ///
    /// If no reachable node knows a configuration, then all replicas that used it are unreachable. That is
    /// impossible while fewer than `min_insync` nodes are unreachable, so the newest reported configuration
    /// is authoritative.
    ///
    /// # Errors
    /// `Conflict` with a user-facing explanation of why recovery is unsafe.
    pub fn check_lost(&self) -> Result<(), Error> {
        let conflict = |text: String| Err(Error::new(ErrorKind::Conflict, text));
        if self.metadata_heard < SILENCE {
            return conflict(format!(
                "metadata confirmed the shard map to a data node {} s ago, so the old group lives, or did until now: replace \
                 its lost members with `tricord cluster replace`. If it is gone, ask again in {} s",
                self.metadata_heard.as_secs(),
                SILENCE.as_secs()
            ));
        }
        let needed = self.map.min_insync.max(1) as usize;
        if self.silent.len() >= needed {
            let silent = self.silent.iter().map(|(node, why)| format!("node {node}: {why}"));
            return conflict(format!(
                "{} data nodes do not answer, and may have taken writes together of which the others know nothing \
                 (min_insync is {needed}): start them first ({})",
                self.silent.len(),
                silent.collect::<Vec<_>>().join("; ")
            ));
        }
        if !self.unknown.is_empty() {
            let shards = self.unknown.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
            return conflict(format!(
                "no data node that answers knows the newest configuration of the shards {shards}: start those that are away"
            ));
        }
        match self.map.is_placed() {
            true => Ok(()),
            false => conflict("not every shard has a primary: the cluster never was complete".to_owned()),
        }
    }
}

/// The status and shard map that one data node returned.
struct Witness {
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
pub async fn survey(dial: &dyn Dial, addresses: &[String], claim: &str) -> Result<Survey, Error> {
    let (mut witnesses, mut unheard) = (BTreeMap::new(), Vec::new());
    for (address, answer) in ask_all(dial, addresses.to_vec(), claim).await {
        match answer {
            Ok(witness) => drop(witnesses.insert(witness.status.node, witness)),
            Err(error) if error.kind == ErrorKind::Conflict => return Err(error),
            Err(error) => unheard.push(format!("{address}: {error}")),
        }
    }
    let mut silent = BTreeMap::new();
    loop {
        let Some(map) = newest(&witnesses) else {
            let text = format!(
                "no data node answers ({}): give their --rpc-listen with --data-nodes",
                unheard.join("; ")
            );
            return Err(Error::new(ErrorKind::Unavailable, text));
        };
        let others = map.nodes.iter().filter(|node| {
            is_data_node(node) && !witnesses.contains_key(&node.id.0) && !silent.contains_key(&node.id)
        });
        let others: Vec<(NodeId, String)> = others.map(|node| (node.id, node.rpc.clone())).collect();
        if others.is_empty() {
            return summed_up(&witnesses, silent);
        }
        let answers = ask_all(dial, others.iter().map(|(_, address)| address.clone()).collect(), claim).await;
        for ((id, _), (address, answer)) in others.into_iter().zip(answers) {
            match answer {
                Ok(witness) if witness.status.node == id.0 => drop(witnesses.insert(id.0, witness)),
                Ok(witness) => {
                    silent.insert(id, format!("node {} is at {address} now", witness.status.node));
                }
                Err(error) if error.kind == ErrorKind::Conflict => return Err(error),
                Err(error) => drop(silent.insert(id, format!("{address}: {error}"))),
            }
        }
    }
}

fn is_data_node(node: &NodeInfo) -> bool {
    matches!(node.role, NodeRole::Querier | NodeRole::All)
}

async fn ask_all(
    dial: &dyn Dial,
    addresses: Vec<String>,
    claim: &str,
) -> Vec<(String, Result<Witness, Error>)> {
    let asked = addresses.into_iter().map(|address| async move {
        let answer = ask(dial, &address, claim).await;
        (address, answer)
    });
    futures::future::join_all(asked).await
}

async fn ask(dial: &dyn Dial, address: &str, claim: &str) -> Result<Witness, Error> {
    let wrong = |text: &str| Error::new(ErrorKind::Invalid, text);
    let request = pb::NodeStatusRequest { cluster: true, claim: claim.to_owned(), restore: false };
    let node = dial.data_node(address)?;
    let late = |_| Error::new(ErrorKind::Timeout, "no answer in time");
    let status = timeout(NODE_LIMIT, node.status(request)).await.map_err(late)??;
    if status.cluster_id.is_empty() {
        return Err(wrong(
            "it belongs to no cluster yet, or its build is too old to say what it knows of one",
        ));
    }
    let map = Encoded::decode(status.map.clone()).map_err(Error::internal)?;
    let map = convert::map_from_proto(map)?;
    if map.version == 0 { Err(wrong("it has no shard map")) } else { Ok(Witness { status, map }) }
}

fn newest(witnesses: &BTreeMap<u64, Witness>) -> Option<&ShardMap> {
    witnesses.values().map(|witness| &witness.map).max_by_key(|map| map.version)
}

/// Combines the newest shard map with the newest configuration of each shard.
fn summed_up(witnesses: &BTreeMap<u64, Witness>, silent: BTreeMap<NodeId, String>) -> Result<Survey, Error> {
    let clusters: BTreeSet<&str> =
        witnesses.values().map(|witness| witness.status.cluster_id.as_str()).collect();
    if clusters.len() > 1 {
        let clusters = clusters.into_iter().collect::<Vec<_>>().join(", ");
        let text = format!("the data nodes are of different clusters: {clusters}");
        return Err(Error::new(ErrorKind::Conflict, text));
    }
    let mut map = newest(witnesses).cloned().unwrap_or_default();
    for node in &mut map.nodes {
        node.alive = witnesses.contains_key(&node.id.0);
    }
    let mut stored = BTreeMap::<ShardId, Epoch>::new();
    let replicas = || witnesses.values().flat_map(|witness| &witness.status.replicas);
    for replica in replicas() {
        let shard = ShardId(replica.shard);
        let highest = stored.entry(shard).or_default();
        *highest = (*highest).max(Epoch(replica.epoch));
        if let Some(config) = map.shards.get_mut(shard.0 as usize)
            && config.epoch.0 < replica.view_epoch
        {
            *config = configuration(replica);
        }
    }
    let is_unknown =
        |config: &&ShardConfig| stored.get(&config.shard).is_some_and(|epoch| *epoch > config.epoch);
    let unknown = map.shards.iter().filter(is_unknown).map(|config| config.shard).collect();
    let heard = witnesses.values().map(|witness| witness.status.map_age_ms).min().unwrap_or(u64::MAX);
    Ok(Survey { map, metadata_heard: Duration::from_millis(heard), silent, unknown })
}

fn configuration(replica: &pb::ReplicaStatus) -> ShardConfig {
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

    fn witness(node: u64, version: u64, epoch: u64, view_epoch: u64, in_sync: &[u64]) -> (u64, Witness) {
        let info = |id| NodeInfo {
            id: NodeId(id),
            role: NodeRole::Querier,
            rpc: format!("q{id}:1"),
            http: String::new(),
            zone: String::new(),
            version: String::new(),
            alive: true,
            draining: false,
        };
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
            shards: vec![ShardConfig { epoch: Epoch(1), ..configuration(&replica) }],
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
        (node, Witness { status, map })
    }

    #[test]
    fn the_newest_configuration_counts_wherever_it_is_known() {
        // A primary adopts its accepted proposal before the new shard map reaches the other nodes.
        let witnesses = BTreeMap::from([witness(1, 7, 3, 3, &[1, 2]), witness(2, 9, 2, 2, &[1, 2, 3])]);
        let survey = summed_up(&witnesses, BTreeMap::new()).unwrap();
        assert_eq!((survey.map.version, survey.map.shards[0].epoch), (9, Epoch(3)));
        assert_eq!(survey.map.shards[0].in_sync, [NodeId(1), NodeId(2)]);
        assert_eq!(survey.map.nodes.iter().map(|node| node.alive).collect::<Vec<_>>(), [true, true, false]);
        assert!(survey.unknown.is_empty() && survey.metadata_heard == Duration::from_secs(1));
    }

    #[test]
    fn an_epoch_without_a_known_configuration_is_told() {
        let witnesses = BTreeMap::from([witness(2, 9, 4, 3, &[1, 2])]);
        let survey = summed_up(&witnesses, BTreeMap::new()).unwrap();
        assert_eq!(survey.unknown, [ShardId(0)]);
        assert!(Survey { metadata_heard: SILENCE, ..survey }.check_lost().is_err());
    }

    #[test]
    fn a_group_is_formed_anew_only_where_nothing_can_be_lost() {
        let witnesses = BTreeMap::from([witness(1, 9, 2, 2, &[1, 2, 3]), witness(2, 9, 2, 2, &[1, 2, 3])]);
        let mut survey = summed_up(&witnesses, BTreeMap::new()).unwrap();
        survey.map.min_insync = 2;
        survey.silent.insert(NodeId(3), "refused".into());
        assert!(survey.check_lost().unwrap_err().message.contains("the old group lives"));
        survey.metadata_heard = SILENCE;
        survey.check_lost().unwrap();
        // Two unreachable nodes could have acknowledged writes without the others.
        survey.silent.insert(NodeId(4), "refused".into());
        assert!(survey.check_lost().unwrap_err().message.contains("start them first"));
    }
}
