//! Heartbeats for stateless processes. These processes are not nodes in the shard map, but they report to the
//! metadata leader so that they appear in the cluster status.

use std::future::Future;
use std::pin::pin;
use std::time::Duration;

use tricord_routing::FORMAT_LEVEL;
use tricord_wire::proto::metadata as pb;

use crate::members::Members;
use crate::{NodeAddress, Report};

/// The leader removes a process after it has missed several heartbeats.
const INTERVAL: Duration = Duration::from_secs(5);
/// Total timeout for one heartbeat, including retries.
const LIMIT: Duration = Duration::from_secs(2);

pub(crate) struct Visitor {
    pub(crate) members: Members,
    pub(crate) address: NodeAddress,
}

impl Visitor {
    pub(crate) async fn run(
        &self,
        cluster_id: impl Fn() -> String,
        report: impl Fn() -> Report,
        stopped: impl Future<Output = ()>,
    ) {
        let mut stopped = pin!(stopped);
        let session = rand::random();
        loop {
            self.tell(session, cluster_id(), report(), false).await;
            tokio::select! {
                () = &mut stopped => break,
                () = tokio::time::sleep(INTERVAL) => {}
            }
        }
        self.tell(session, cluster_id(), Report::default(), true).await;
    }

    async fn tell(&self, session: u64, cluster_id: String, report: Report, leaving: bool) {
        // The cluster may not exist until the first shard map arrives.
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
            session,
            ..Default::default()
        };
        let told = self.members.call(LIMIT, |member| {
            let request = request.clone();
            async move { member.visit(request).await }
        });
        if let Err(error) = told.await {
            // Expected with older metadata members, which accept heartbeats only from registered nodes.
            tracing::debug!(%error, "metadata was not told that this process is there");
        }
    }
}
