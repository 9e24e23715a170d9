//! Sends node heartbeats from a dedicated thread and runtime, so that a process whose workers are all busy is
//! not mistaken for dead.

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::timeout;
use tricord_routing::FORMAT_LEVEL;
use tricord_wire::proto::metadata as pb;
use tricord_wire::{Error, ErrorKind};

use crate::identity::NodeIdentity;
use crate::members::MemberClient;
use crate::metrics::ClientMetrics;
use crate::{CredentialUse, NodeAddress, ReplicaReport, TenantUse};

/// Timeout for a heartbeat to one member. It is much shorter than the lease, which leaves time to try another
/// member.
pub(crate) const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(700);
/// Heartbeat interval until the first response specifies the lease duration.
const INITIAL_INTERVAL: Duration = Duration::from_millis(500);
/// Timeout for the final heartbeat, which announces that the node is shutting down.
const DEREGISTER_TIMEOUT: Duration = Duration::from_secs(1);

/// The value in [`HeartbeatReport::setting_digests`] for a file that the process does not have.
pub const ABSENT_FILE_DIGEST: u64 = 0;

/// The state that a process reports in each heartbeat. Stateless roles leave the storage fields at their
/// defaults.
#[derive(Clone, Debug, Default)]
pub struct HeartbeatReport {
    /// The status of each replica on the node.
    pub replicas: Vec<ReplicaReport>,
    /// Bytes used by the data directory.
    pub disk_used_bytes: u64,
    /// Free bytes on the data directory's file system.
    pub disk_free_bytes: u64,
    /// Size of that file system in bytes, or 0 if unknown.
    pub disk_total_bytes: u64,
    /// A shard map version that this process, or an earlier process on the same disk, has applied. 0 if none
    /// is recorded.
    pub followed_version: u64,
    /// Per-tenant usage on this process.
    pub tenants: Vec<TenantUse>,
    /// The progress of the running tenant deletions on this node.
    pub tenant_purges: Vec<pb::TenantPurge>,
    /// The last use of each token on this process.
    pub credentials: Vec<CredentialUse>,
    /// Problems with the settings of this process, for the cluster status.
    pub warnings: Vec<String>,
    /// Conditions of this data node that degrade the cluster status.
    pub problems: Vec<String>,
    /// A hash of each setting that must be equal on all processes.
    pub setting_digests: Vec<(String, u64)>,
    /// Whether continuous inspection is disabled.
    pub skips_inspection: bool,
}

/// Handle to the heartbeat thread. Dropping it stops the heartbeats without deregistering, so the node is
/// considered dead only when its lease expires.
pub struct HeartbeatHandle {
    stop: oneshot::Sender<GracefulStop>,
    done: oneshot::Receiver<()>,
}

/// Signal to deregister before stopping. If the sender is dropped instead, the lease is left to expire.
struct GracefulStop;

impl HeartbeatHandle {
    /// Stops the heartbeats and deregisters, so that the cluster does not wait for the lease to expire. Takes
    /// at most one second.
    pub async fn stop(self) {
        // These fail only if the thread has already exited.
        let _ = self.stop.send(GracefulStop);
        let _ = self.done.await;
    }
}

/// The state of the heartbeat thread.
pub(crate) struct HeartbeatSender {
    pub(crate) members: Option<MemberClient>,
    pub(crate) identity: NodeIdentity,
    pub(crate) address: NodeAddress,
    pub(crate) report: Box<dyn Fn() -> HeartbeatReport + Send>,
    pub(crate) metrics: ClientMetrics,
}

impl HeartbeatSender {
    /// Spawns the heartbeat thread.
    pub(crate) fn start(self) -> Result<HeartbeatHandle, Error> {
        let (stop, stop_receiver) = oneshot::channel();
        let (done_sender, done) = oneshot::channel();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .map_err(|error| Error::internal(format!("cannot start the heartbeat thread: {error}")))?;
        let thread_main = move || {
            runtime.block_on(self.run(stop_receiver));
            let _ = done_sender.send(());
        };
        thread::Builder::new()
            .name("heartbeat".into())
            .spawn(thread_main)
            .map_err(|error| Error::internal(format!("cannot start the heartbeat thread: {error}")))?;
        Ok(HeartbeatHandle { stop, done })
    }

    async fn run(self, mut stop_receiver: oneshot::Receiver<GracefulStop>) {
        // A fixed shard map has no metadata service to send heartbeats to.
        let Some(members) = &self.members else {
            let _ = stop_receiver.await;
            return;
        };
        let mut interval = INITIAL_INTERVAL;
        let mut is_failing = false;
        let is_graceful = loop {
            // The timeout keeps the loop running while no member responds.
            let heartbeat = members.call(interval * 2, |member| self.send_heartbeat(member, false));
            let result = tokio::select! {
                stop_signal = &mut stop_receiver => break stop_signal.is_ok(),
                result = heartbeat => result,
            };
            match result {
                Ok(response) => {
                    self.metrics.heartbeats.inc();
                    interval = Duration::from_millis((response.lease_ms / 3).clamp(50, 10_000));
                }
                Err(ref error) => {
                    self.metrics.heartbeat_failures.inc();
                    if !is_failing {
                        tracing::warn!(%error, "heartbeats to the metadata service are failing");
                    }
                }
            }
            if is_failing && result.is_ok() {
                tracing::info!("heartbeats to the metadata service recovered");
            }
            is_failing = result.is_err();
            if let Ok(stop_signal) = timeout(interval, &mut stop_receiver).await {
                break stop_signal.is_ok();
            }
        };
        if is_graceful {
            let deregister = members.call(DEREGISTER_TIMEOUT, |member| self.send_heartbeat(member, true));
            if let Err(error) = timeout(DEREGISTER_TIMEOUT, deregister)
                .await
                .unwrap_or_else(|_| Err(Error::internal("request timeout")))
            {
                tracing::debug!(%error, "cannot deregister from the metadata service");
            }
        }
    }

    async fn send_heartbeat(
        &self,
        member: Arc<dyn tricord_wire::Metadata>,
        leaving: bool,
    ) -> Result<pb::HeartbeatResponse, Error> {
        let report = (self.report)();
        let request = pb::HeartbeatRequest {
            node: self.identity.node_id.0,
            cluster_id: self.identity.cluster_id.clone(),
            address: Some(self.address.clone()),
            replicas: report.replicas,
            disk_used_bytes: report.disk_used_bytes,
            disk_free_bytes: report.disk_free_bytes,
            disk_total_bytes: report.disk_total_bytes,
            followed_version: report.followed_version,
            leaving,
            format_level: FORMAT_LEVEL,
            tenants: report.tenants,
            tenant_purges: report.tenant_purges,
            credentials: report.credentials,
            warnings: report.warnings,
            problems: report.problems,
            setting_digests: report.setting_digests.into_iter().collect(),
            skips_inspection: report.skips_inspection,
            session: 0,
        };
        match member.heartbeat(request).await {
            // The node was removed while it was unreachable. Register again with the same identity.
            Err(error) if error.kind == ErrorKind::NotFound && !leaving => {
                member.register(self.identity.register_request(&self.address)).await?;
                Err(Error::new(ErrorKind::Unavailable, "node was re-registered; retry the heartbeat"))
            }
            response => response,
        }
    }
}
