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

use crate::identity::Identity;
use crate::members::Members;
use crate::metrics::Metrics;
use crate::{CredentialUse, NodeAddress, ReplicaReport, TenantUse};

/// Timeout for a heartbeat to one member. It is much shorter than the lease, which leaves time to try another
/// member.
pub(crate) const TRY_TIMEOUT: Duration = Duration::from_millis(700);
/// Heartbeat interval until the first response specifies the lease duration.
const FIRST_INTERVAL: Duration = Duration::from_millis(500);
/// Timeout for the final heartbeat, which announces that the node is shutting down.
const GOODBYE: Duration = Duration::from_secs(1);

/// The state that a process reports in each heartbeat. Stateless roles leave the storage fields at their
/// defaults.
#[derive(Clone, Debug, Default)]
pub struct Report {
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
    /// The last use of each token on this process.
    pub credentials: Vec<CredentialUse>,
}

/// Handle to the heartbeat thread. Dropping it stops the heartbeats without deregistering, so the node is
/// considered dead only when its lease expires.
pub struct Heartbeat {
    stop: oneshot::Sender<Stop>,
    done: oneshot::Receiver<()>,
}

/// Signal to deregister before stopping. If the sender is dropped instead, the lease is left to expire.
struct Stop;

impl Heartbeat {
    /// Stops the heartbeats and deregisters, so that the cluster does not wait for the lease to expire. Takes
    /// at most one second.
    pub async fn stop(self) {
        // These fail only if the thread has already exited.
        let _ = self.stop.send(Stop);
        let _ = self.done.await;
    }
}

/// The state of the heartbeat thread.
pub(crate) struct Sender {
    pub(crate) members: Option<Members>,
    pub(crate) identity: Identity,
    pub(crate) address: NodeAddress,
    pub(crate) report: Box<dyn Fn() -> Report + Send>,
    pub(crate) metrics: Metrics,
}

impl Sender {
    /// Spawns the heartbeat thread.
    pub(crate) fn start(self) -> Result<Heartbeat, Error> {
        let (stop, stopped) = oneshot::channel();
        let (ended, done) = oneshot::channel();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .map_err(|error| Error::internal(format!("cannot start the heartbeat thread: {error}")))?;
        let body = move || {
            runtime.block_on(self.run(stopped));
            let _ = ended.send(());
        };
        thread::Builder::new()
            .name("heartbeat".into())
            .spawn(body)
            .map_err(|error| Error::internal(format!("cannot start the heartbeat thread: {error}")))?;
        Ok(Heartbeat { stop, done })
    }

    async fn run(self, mut stopped: oneshot::Receiver<Stop>) {
        // A fixed shard map has no metadata service to send heartbeats to.
        let Some(members) = &self.members else {
            let _ = stopped.await;
            return;
        };
        let mut interval = FIRST_INTERVAL;
        let mut failing = false;
        let goodbye = loop {
            // The timeout keeps the loop running while no member responds.
            let beat = members.call(interval * 2, |member| self.beat(member, false));
            let result = tokio::select! {
                end = &mut stopped => break end.is_ok(),
                result = beat => result,
            };
            match result {
                Ok(answer) => {
                    self.metrics.heartbeats.inc();
                    interval = Duration::from_millis((answer.lease_ms / 3).clamp(50, 10_000));
                }
                Err(ref error) => {
                    self.metrics.heartbeat_failures.inc();
                    if !failing {
                        tracing::warn!(%error, "no metadata member takes this node's heartbeats");
                    }
                }
            }
            if failing && result.is_ok() {
                tracing::info!("metadata takes this node's heartbeats again");
            }
            failing = result.is_err();
            if let Ok(end) = timeout(interval, &mut stopped).await {
                break end.is_ok();
            }
        };
        if goodbye {
            let sent = members.call(GOODBYE, |member| self.beat(member, true));
            if let Err(error) =
                timeout(GOODBYE, sent).await.unwrap_or_else(|_| Err(Error::internal("no answer")))
            {
                tracing::debug!(%error, "metadata did not take the goodbye");
            }
        }
    }

    async fn beat(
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
            credentials: report.credentials,
            session: 0,
        };
        match member.heartbeat(request).await {
            // The node was removed while it was unreachable. Register again with the same identity.
            Err(error) if error.kind == ErrorKind::NotFound && !leaving => {
                member.register(self.identity.register_request(&self.address)).await?;
                Err(Error::new(ErrorKind::Unavailable, "registered again, the next heartbeat counts"))
            }
            answer => answer,
        }
    }
}
