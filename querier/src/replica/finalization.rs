//! Raises the format of the data directory when the cluster's upgrade is finalized. Until then, the previous release can
//! open the directory and read its snapshots and backups.

use std::sync::Arc;
use std::time::Duration;

use tricord_runtime::{LogLimiter, blocking};
use tricord_storage::CURRENT_FORMAT;

use super::ReplicaManager;

/// Interval between attempts to write the format, which fail on a full disk.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const LOG_INTERVAL: Duration = Duration::from_secs(60);

impl ReplicaManager {
    /// Runs until the directory has the current format, or until shutdown.
    pub(super) async fn raise_format_when_finalized(self: Arc<Self>) {
        let mut maps = self.cluster.subscribe();
        let raise = async {
            let is_finalized =
                maps.wait_for(|map| map.cluster_id == self.cluster_id && map.is_finalized()).await.is_ok();
            if is_finalized {
                self.raise_format().await;
            }
        };

        tokio::select! {
            () = self.shutdown.cancelled() => {}
            () = raise => {}
        }
    }

    async fn raise_format(&self) {
        let log_limiter = LogLimiter::new(LOG_INTERVAL);
        loop {
            let store = self.store.clone();
            let Err(error) = blocking(move || store.raise_format(CURRENT_FORMAT)).await else { return };

            if let Some(suppressed) = log_limiter.should_log() {
                tracing::warn!(%error, suppressed, "cannot raise the format of the data directory; will retry");
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
}
