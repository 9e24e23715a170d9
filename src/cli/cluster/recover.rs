//! `tricord cluster recover`: rebuilds a lost metadata group from the state of the data nodes.
//!
//! [`NodeReports::check_recoverable`] decides whether recovery is safe.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use tricord_metadata_client::{ClusterHandle, Dialer, NodeReports, TcpDialer, convert, discover_nodes};
use tricord_wire::proto::metadata as pb;

use super::members;
use crate::cli::TimeoutArguments;
use crate::cli::table;

const HELP: &str = "\
Use this command if so many metadata members have lost their disks that the group cannot regain a quorum. The data nodes \
must be running: fewer than min_insync may be down, and none may have had contact with the old group in the last 10 s. \
Start `tricord metadata` with empty data directories, preferably at the old addresses, and list these members in \
--metadata. Without --confirm, the command only prints what it would do. No acknowledged data is lost, and the cluster \
keeps its ID. Rule groups that were created through the API existed only in the old group, so create them again. \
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
    timeout_arguments: TimeoutArguments,
}

/// Minimum time allowed for the new members to elect their first leader.
const FIRST_ELECTION_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs the command.
pub(super) async fn run(
    cluster: &ClusterHandle,
    members: Vec<String>,
    arguments: &RecoverArguments,
) -> Result<()> {
    let (nodes, timeout) = (&arguments.data_nodes, arguments.timeout_arguments.timeout);
    let mut unused_cluster = None;
    for member in &members {
        unused_cluster = check_member(member).await?.or(unused_cluster);
    }
    let node_reports = discover_nodes(&TcpDialer, nodes, "").await?;
    node_reports.check_recoverable()?;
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
    let response = cluster
        .init(request, FIRST_ELECTION_TIMEOUT.max(timeout))
        .await
        .context("cannot form the new metadata group")?;
    let status = cluster.status(timeout).await?;
    table::print(&format!(
        "recovered the metadata group of cluster {}\n{}\nif the member addresses have changed, update \
         --metadata on all processes\n",
        response.cluster_id,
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

/// Checks that the member at `address` supports recovery and has an empty data directory. A member of an
/// unused cluster is also accepted, in which case the ID of that cluster is returned.
async fn check_member(address: &str) -> Result<Option<String>> {
    let identity_request = pb::RaftRequest { kind: pb::raft_request::Kind::Who.into(), ..Default::default() };
    let result =
        tokio::time::timeout(super::CONNECT_TIMEOUT, TcpDialer.metadata(address)?.raft(identity_request))
            .await;
    let identity = result.with_context(|| format!("metadata member at {address} is unreachable"))?;
    let identity = identity.with_context(|| format!("{address} cannot be a member of the new group"))?;
    if identity.born && !identity.unused {
        bail!(
            "{address} has the data directory of member {} of cluster {}, but recovery requires empty \
             directories; stop the member, move its directory away, and restart it",
            identity.member,
            identity.cluster_id
        );
    }
    Ok(identity.unused.then_some(identity.cluster_id))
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
