//! Heartbeats for stateless processes. These processes are not nodes in the shard map, but they report to the
//! metadata leader so that they appear in the cluster status.

use std::future::Future;
use std::pin::pin;
use std::time::Duration;

use tricord_routing::FORMAT_LEVEL;
use tricord_runtime::sleep_aligned;
use tricord_wire::proto::metadata as pb;

use crate::members::MemberClient;
use crate::{HeartbeatReport, NodeAddress};

/// Interval between heartbeats. The leader removes a process that misses several heartbeats.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);
/// Total timeout for one heartbeat, including retries.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct StatelessHeartbeatSender {
    pub(crate) members: MemberClient,
    pub(crate) address: NodeAddress,
}

impl StatelessHeartbeatSender {
    pub(crate) async fn run(
        &self,
        cluster_id: impl Fn() -> String,
        report: impl Fn() -> HeartbeatReport,
        shutdown: impl Future<Output = ()>,
    ) {
        let mut shutdown = pin!(shutdown);
        let session = rand::random();
        loop {
            self.send_heartbeat(session, cluster_id(), report(), false).await;
            tokio::select! {
                () = &mut shutdown => break,
                () = sleep_aligned(HEARTBEAT_INTERVAL) => {}
            }
        }
        self.send_heartbeat(session, cluster_id(), HeartbeatReport::default(), true).await;
    }

    async fn send_heartbeat(&self, session: u64, cluster_id: String, report: HeartbeatReport, leaving: bool) {
        // No shard map has arrived, so the cluster may not have been created yet.
        if cluster_id.is_empty() {
            return;
        }
        let request = pb::HeartbeatRequest {
            cluster_id,
            address: Some(self.address.clone()),
            leaving,
            format_level: FORMAT_LEVEL,
            tenants: report.tenants,
            credentials: report.credentials,
            warnings: report.warnings,
            setting_digests: report.setting_digests.into_iter().collect(),
            skips_inspection: report.skips_inspection,
            session,
            ..Default::default()
        };
        let call = self.members.call(HEARTBEAT_TIMEOUT, |member| {
            let request = request.clone();
            async move { member.visit(request).await }
        });
        if let Err(error) = call.await {
            tracing::debug!(%error, "stateless heartbeat to the metadata service failed");
        }
    }
}
