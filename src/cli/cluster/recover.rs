//! `tricord cluster recover`: rebuilds a lost metadata group from the state of the data nodes.
//!
//! [`NodeReports::check_recoverable`] decides whether recovery is safe.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use prost::Message;
use tricord_cli::table;
use tricord_metadata_client::{ClusterHandle, Dialer, NodeReports, TcpDialer, convert, discover_nodes};
use tricord_routing::check_peer_level;
use tricord_wire::proto::datanode::{ReadMirrorRequest, ReadMirrorResponse};
use tricord_wire::proto::metadata as pb;

use super::members;
use crate::cli::flags::MetadataOptions;

const HELP: &str = "\
Use this command if so many metadata members have lost their disks that the group cannot regain a quorum. The data nodes \
must be running: fewer than min_insync may be down, and none may have had contact with the old group in the last 10 s. \
Start `tricord metadata` with empty data directories, preferably at the old addresses, and list these members in \
--metadata. Without --confirm, the command only prints what it would do. No acknowledged data is lost, and the cluster \
keeps its ID. Rule groups, silences, dashboards and saved views are recovered from the data nodes, except for changes in \
the last 2 s before the loss. If the command is interrupted, run it again. \
If members with --create-cluster have created a new cluster \
in their empty directories, it is discarded, provided that it never had data.

Example:
  tricord cluster recover --metadata 10.0.0.1:7301,10.0.0.2:7301,10.0.0.3:7301 --data-nodes 10.0.1.1:7301";

/// Forms a new metadata group for a cluster that has permanently lost its metadata
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct RecoverArguments {
    /// The --rpc-listen addresses of one or more data nodes; the other nodes are discovered from them
    #[arg(long, value_name = "HOST:PORT,…", value_delimiter = ',', required = true)]
    data_nodes: Vec<String>,
    /// Confirm that the old metadata group is permanently lost. The value is the cluster ID, which the
    /// command prints without this flag
    #[arg(long, value_name = "CLUSTER")]
    confirm: Option<String>,
    #[command(flatten)]
    connection: MetadataOptions,
}

/// Minimum time allowed for the new members to elect their first leader.
const FIRST_ELECTION_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for reading a collection from a data node, or for importing a batch of its records.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs the command.
pub(super) async fn run(
    cluster: &ClusterHandle,
    members: Vec<String>,
    arguments: &RecoverArguments,
) -> Result<()> {
    let nodes = &arguments.data_nodes;
    let timeout = arguments.connection.timeout;

    let mut identities = Vec::new();
    for member in &members {
        identities.push(check_member(member).await?);
    }
    let unused_cluster = identities.iter().find(|member| member.unused).map(|member| &member.cluster_id);
    let is_group_formed = identities.iter().any(|member| member.born && member.awaits_import);

    let mut node_reports = discover_nodes(&TcpDialer, nodes, "").await?;
    if is_group_formed {
        node_reports.check_reachable()?;
    } else {
        node_reports.check_recoverable()?;
    }
    for (address, member) in members.iter().zip(&identities) {
        let name = format!("metadata member {address}");
        check_peer_level(&name, member.format_level, node_reports.map.format_level)
            .map_err(anyhow::Error::msg)?;
    }

    let cluster_id = &node_reports.map.cluster_id;
    let Some(confirmed) = &arguments.confirm else {
        table::print(&describe_plan(&node_reports, &members))?;
        if let Some(unused) = &unused_cluster {
            table::print(&format!(
                "cluster {unused}, which these members created and which has no data, would be discarded\n"
            ))?;
        }
        bail!(
            "nothing was changed; if the old metadata group is permanently lost, stop its remaining \
             members and run this command again with --confirm {cluster_id}"
        );
    };
    ensure!(
        confirmed == cluster_id,
        "the data nodes belong to cluster {cluster_id}, not {confirmed}; nothing was changed"
    );

    if !is_group_formed {
        node_reports = form_group(cluster, members.clone(), nodes, timeout).await?;
    }
    let imported = import_mirrors(&members, &node_reports).await;
    imported.context("the recovery has not finished; run the command again to resume it")?;

    let status = cluster.status(timeout).await?;
    table::print(&format!(
        "recovered the metadata group of cluster {}\n{}\nif the member addresses have changed, update \
         --metadata on all processes\n",
        node_reports.map.cluster_id,
        members::render(&status.members)
    ))?;
    if let Some(unused) = unused_cluster {
        table::print(&format!(
            "the empty cluster {unused} was discarded; restart the ingesters and proxies that started \
             while it existed\n"
        ))?;
    }
    Ok(())
}

/// Forms the new metadata group, and returns the reports from which it was formed.
async fn form_group(
    cluster: &ClusterHandle,
    members: Vec<String>,
    nodes: &[String],
    timeout: Duration,
) -> Result<NodeReports> {
    // Claim the data nodes, so that no second group can be recovered from them. Only the state that they
    // report after the claim is authoritative.
    let claim = format!("{:032x}", rand::random::<u128>());
    let node_reports = discover_nodes(&TcpDialer, nodes, &claim).await?;
    node_reports.check_recoverable()?;

    let request = pb::InitRequest {
        members,
        shards: node_reports.map.shard_count(),
        replicas: node_reports.map.replicas,
        min_insync: node_reports.map.min_insync,
        recover: Some(convert::map_to_proto(&node_reports.map)),
    };
    cluster
        .init(request, FIRST_ELECTION_TIMEOUT.max(timeout))
        .await
        .context("cannot form the new metadata group")?;
    Ok(node_reports)
}

/// Imports the newest copy of each collection from the reachable data nodes, and then opens the store.
async fn import_mirrors(members: &[String], node_reports: &NodeReports) -> Result<()> {
    // A handle from before the recovery may be bound to a discarded cluster.
    let cluster = ClusterHandle::connect(members)?;
    let map = cluster.wait_ready(FIRST_ELECTION_TIMEOUT).await?;
    ensure!(
        map.cluster_id == node_reports.map.cluster_id,
        "the members belong to cluster {}",
        map.cluster_id
    );

    let nodes: Vec<_> = node_reports.map.nodes.iter().filter(|node| node.alive).collect();
    let mut ids = BTreeSet::new();
    for node in &nodes {
        ids.extend(read_mirror(&node.rpc, None).await?.ids);
    }

    if ids.is_empty() {
        table::print(
            "rule groups, silences, dashboards and saved views were not recovered, because no data node has a copy\n",
        )?;
    }

    for id in ids {
        let mut newest = pb::MirroredCollection::default();
        for node in &nodes {
            let copy = pb::MirroredCollection::decode(read_mirror(&node.rpc, Some(id)).await?.collection)?;
            let is_newer =
                (copy.group_generation, copy.revision) > (newest.group_generation, newest.revision);
            if is_newer || newest.name.is_empty() {
                newest = copy;
            }
        }

        if newest.name.is_empty() {
            table::print(&format!("skipping mirror file {id:016x}, which is corrupt on all data nodes\n"))?;
        } else {
            cluster.import_collection(&newest.name, newest.records, TRANSFER_TIMEOUT).await?;
        }
    }

    Ok(cluster.finish_recovery(TRANSFER_TIMEOUT).await?)
}

async fn read_mirror(address: &str, id: Option<u64>) -> Result<ReadMirrorResponse> {
    let node = TcpDialer.data_node(address)?;
    let result = tokio::time::timeout(TRANSFER_TIMEOUT, node.read_mirror(ReadMirrorRequest { id })).await;
    let describe = || format!("cannot read the configuration mirror of data node {address}");
    result.with_context(describe)?.with_context(describe)
}

/// Returns the identity of the member at `address`. The member must have an empty data directory, or belong to
/// an unused cluster or an unfinished recovery.
async fn check_member(address: &str) -> Result<pb::RaftResponse> {
    let member = TcpDialer.metadata(address)?;
    let result = tokio::time::timeout(super::CONNECT_TIMEOUT, member.raft(super::identity_request())).await;
    let identity = result.with_context(|| format!("metadata member at {address} is unreachable"))?;
    let identity = identity.with_context(|| format!("{address} cannot be a member of the new group"))?;
    if identity.born && !identity.unused && !identity.awaits_import {
        bail!(
            "{address} has the data directory of member {} of cluster {}, but recovery requires empty \
             directories; stop the member, move its directory away, and restart it",
            identity.member,
            identity.cluster_id
        );
    }
    Ok(identity)
}

fn describe_plan(node_reports: &NodeReports, members: &[String]) -> String {
    let map = &node_reports.map;
    let alive = map.nodes.iter().filter(|node| node.alive).count();
    let mut text = format!(
        "cluster {}: {}, {} {}; last contact with the metadata group was {} s ago\n",
        map.cluster_id,
        table::format_count(u64::from(map.shard_count()), "shard"),
        table::format_count(alive as u64, "data node"),
        if alive == 1 { "is reachable" } else { "are reachable" },
        node_reports.map_age.as_secs()
    );
    for (node, reason) in &node_reports.unreachable {
        text.push_str(&format!("node {node} is unreachable and would be marked as dead: {reason}\n"));
    }
    text.push_str(&format!("the new metadata group would be {}\n", members.join(", ")));
    text
}
