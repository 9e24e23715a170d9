//! Starts the metadata member of a process, and connects the process to its cluster.
//!
//! Without `--metadata`, a process with all roles creates its own cluster, which other processes may join
//! later. With `--metadata`, it connects like any other role, and its member waits for `tricord cluster join`.

use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use tricord_metadata::{MemberDeps, MetadataMember};
use tricord_metadata_client::{ClusterHandle, NodeAddress, NodeIdentity};
use tricord_routing::NodeRole;
use tricord_wire::Metadata;

use crate::server::process::ProcessContext;

/// A process's link to the metadata group.
pub(super) struct ClusterConnection {
    pub(super) cluster: ClusterHandle,
    /// The metadata member in this process.
    pub(super) member: Option<Arc<dyn Metadata>>,
    /// Whether this process is the whole cluster at startup.
    pub(super) is_single_process: bool,
}

/// Connects to the cluster, and adds the `metadata` readiness check.
pub(super) async fn start(
    role: NodeRole,
    process: &mut ProcessContext,
    address: &NodeAddress,
) -> Result<ClusterConnection> {
    let has_addresses = !process.settings.metadata.is_empty();
    let mut joining_member = None;
    let connection = match role {
        NodeRole::Metadata => connect_local(role, process, start_member(false, process, address).await?)?,
        NodeRole::All if has_addresses => {
            let member = start_member(false, process, address).await?;
            joining_member = Some(member.clone());

            let service: Arc<dyn Metadata> = member;
            connect_remote(process, Some(service))?
        }
        NodeRole::All => connect_local(role, process, start_member(true, process, address).await?)?,
        _ => connect_remote(process, None)?,
    };

    let settings = process.settings.cluster_settings();
    let mut maps = connection.cluster.subscribe();
    let shutdown = process.frontend_shutdown.clone();
    process.spawn_frontend(async move {
        tokio::select! {
            () = shutdown.cancelled() => {}
            Ok(map) = maps.wait_for(|map| map.shard_count() > 0) => {
                if let Some(member) = joining_member {
                    member.set_process_cluster(&map.cluster_id);
                }
                settings.warn_if_different(map.replicas, map.min_insync, map.shard_count());
            }
        }
        Ok(())
    });

    Ok(connection)
}

async fn start_member(
    creates_cluster: bool,
    process: &ProcessContext,
    address: &NodeAddress,
) -> Result<Arc<MetadataMember>> {
    let mut config = process.settings.metadata_config(creates_cluster, &address.rpc);
    // The data node reports an identity file that cannot be read.
    let identity = NodeIdentity::load(&process.settings.data_dir.join("querier")).ok().flatten();
    config.data_node_cluster = identity.filter(NodeIdentity::is_registered).map(|node| node.cluster_id);

    let deps = MemberDeps::new(process.metrics.clone());
    tricord_metadata::start(config, deps, process.backend_shutdown.clone()).await.context("metadata")
}

fn connect_remote(process: &ProcessContext, member: Option<Arc<dyn Metadata>>) -> Result<ClusterConnection> {
    ensure!(
        !process.settings.metadata.is_empty(),
        "this role requires a cluster; set --metadata HOST:PORT,… to the addresses of its metadata members"
    );
    let cluster = ClusterHandle::connect(&process.settings.metadata)?;

    let cluster_for_check = cluster.clone();
    process.health.add_check("metadata", move || cluster_for_check.check_connectivity());
    Ok(ClusterConnection { cluster, member, is_single_process: false })
}

fn connect_local(
    role: NodeRole,
    process: &ProcessContext,
    member: Arc<MetadataMember>,
) -> Result<ClusterConnection> {
    let service: Arc<dyn Metadata> = member.clone();
    let cluster = ClusterHandle::local(service.clone())?;

    // A member that has been removed from its group serves no shard map.
    let other_members = member.other_members();
    let is_single_process = other_members.is_empty() && member.state().data_nodes().count() <= 1;
    cluster.add_fallback_members(other_members);

    // In a larger group, the other roles of this process keep serving if its member has no leader.
    let cluster_for_check = cluster.clone();
    process.health.add_check("metadata", move || match member.readiness() {
        Err(_) if role == NodeRole::All && !member.other_members().is_empty() => {
            cluster_for_check.check_connectivity()
        }
        readiness => readiness,
    });
    Ok(ClusterConnection { cluster, member: Some(service), is_single_process })
}
