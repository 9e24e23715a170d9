//! `tricord cluster recover`: rebuilds a lost metadata group from the state of the data nodes.
//!
//! [`Survey::check_lost`] decides whether recovery is safe.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use tricord_metadata_client::{Cluster, Dial, Survey, Tcp, convert, survey};
use tricord_wire::proto::metadata as pb;

use super::members;
use crate::cli::TimeoutArguments;
use crate::cli::table;

const HELP: &str = "\
For a cluster whose metadata members have lost their disks, all or so many that no majority can come back. Data nodes must \
run, fewer than min_insync of them may be away, and none may have heard of the old group for 10 s. Start `tricord metadata` on \
empty directories, best at the old addresses, and name these members with --metadata. Without --confirm nothing is changed: \
the command says what it found. No data that was acknowledged is lost, and the cluster keeps its id. Groups of rules that were \
set through the API were in the old group alone: set them again. If members with --create-cluster have created a new cluster \
on their empty directories, it is discarded, provided that it never had data.

Example:
  tricord cluster recover --metadata 10.0.0.1:7301,10.0.0.2:7301,10.0.0.3:7301 --data-nodes 10.0.1.1:7301";

/// Forms a new metadata group for a cluster that has permanently lost its metadata
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Arguments {
    /// The --rpc-listen addresses of one or more data nodes; the other nodes are discovered from them
    #[arg(long, value_name = "HOST:PORT,…", value_delimiter = ',', required = true)]
    data_nodes: Vec<String>,
    /// Confirm that the old metadata group is permanently lost. The value is the cluster ID, which the
    /// command prints without this flag
    #[arg(long, value_name = "CLUSTER")]
    confirm: Option<String>,
    #[command(flatten)]
    patience: TimeoutArguments,
}

/// Minimum time allowed for the new members to elect their first leader.
const FIRST_LEADER_LIMIT: Duration = Duration::from_secs(60);

/// Runs the command.
pub(super) async fn run(cluster: &Cluster, members: Vec<String>, arguments: &Arguments) -> Result<()> {
    let (nodes, limit) = (&arguments.data_nodes, arguments.patience.timeout);
    let mut unused_cluster = None;
    for member in &members {
        unused_cluster = check_member(member).await?.or(unused_cluster);
    }
    let found = survey(&Tcp, nodes, "").await?;
    found.check_lost()?;
    let id = &found.map.cluster_id;
    let Some(confirmed) = &arguments.confirm else {
        table::print(&describe(&found, &members))?;
        if let Some(unused) = &unused_cluster {
            table::print(&format!(
                "cluster {unused}, which these members created and which has no data, would be discarded\n"
            ))?;
        }
        bail!(
            "nothing is changed yet. If the old metadata group is lost for good, stop what is left of it and run this again \
             with --confirm {id}"
        );
    };
    ensure!(confirmed == id, "the data nodes are of cluster {id}, not {confirmed}: nothing is changed");
    // Claim the data nodes, so that no second group can be recovered from them. Only the state that they
    // report after the claim is authoritative.
    let claim = format!("{:032x}", rand::random::<u128>());
    let found = survey(&Tcp, nodes, &claim).await?;
    found.check_lost()?;
    let request = pb::InitRequest {
        members,
        shards: found.map.shard_count(),
        replicas: found.map.replicas,
        min_insync: found.map.min_insync,
        recover: Some(convert::map_to_proto(&found.map)),
    };
    let formed =
        cluster.init(request, FIRST_LEADER_LIMIT.max(limit)).await.context("the group was not formed")?;
    let status = cluster.status(limit).await?;
    table::print(&format!(
        "cluster {} has a metadata group again\n{}\ngive all processes its addresses (--metadata), if they are others than \
         before\n",
        formed.cluster_id,
        members::render(&status.members)
    ))?;
    if let Some(unused) = unused_cluster {
        table::print(&format!(
            "the empty cluster {unused} is discarded; restart the ingesters and proxies that started while it existed\n"
        ))?;
    }
    Ok(())
}

/// Checks that the member at `address` supports recovery and has an empty data directory. A member of an
/// unused cluster is also accepted, in which case the ID of that cluster is returned.
async fn check_member(address: &str) -> Result<Option<String>> {
    let who = pb::RaftRequest { kind: pb::raft_request::Kind::Who.into(), ..Default::default() };
    let asked = tokio::time::timeout(super::CONNECT_LIMIT, Tcp.metadata(address)?.raft(who)).await;
    let answer = asked.with_context(|| format!("no metadata member answers at {address}"))?;
    let answer = answer.with_context(|| format!("{address} cannot be a member of the new group"))?;
    if answer.born && !answer.unused {
        bail!(
            "{address} has the directory of member {} of cluster {}: a new group is formed of members on empty ones. Stop it, \
             move its directory away, and start it again",
            answer.member,
            answer.cluster_id
        );
    }
    Ok(answer.unused.then_some(answer.cluster_id))
}

fn describe(found: &Survey, members: &[String]) -> String {
    let map = &found.map;
    let alive = map.nodes.iter().filter(|node| node.alive).count();
    let mut text = format!(
        "cluster {}: {}, {} {}; metadata was last heard {} s ago\n",
        map.cluster_id,
        table::many(u64::from(map.shard_count()), "shard"),
        table::many(alive as u64, "data node"),
        if alive == 1 { "answers" } else { "answer" },
        found.metadata_heard.as_secs()
    );
    for (node, why) in &found.silent {
        text.push_str(&format!("node {node} does not answer and would be taken for dead: {why}\n"));
    }
    text.push_str(&format!("the new metadata group would be {}\n", members.join(", ")));
    text
}
