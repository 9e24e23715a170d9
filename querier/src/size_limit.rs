//! Retention by size: measures this node's data, and agrees on one cutoff with the other data nodes.
//!
//! The cluster's cutoff is the latest one that any node needs, so all shards lose the same days. This module deletes
//! nothing; `expiry` copies the cutoff to the expiry entries.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use prometheus_client::metrics::gauge::Gauge;
use tokio::sync::watch;
use tricord_metadata_client::{ClusterHandle, read_size_cutoff, update_size_cutoff};
use tricord_model::{ByteSize, SizeCutoff, format_timestamp};
use tricord_runtime::{LogLimiter, Metrics as Registry, Shutdown, blocking, now_ms};
use tricord_wire::{Error, ErrorKind};

use crate::replica::ReplicaManager;

/// Interval between measurements.
const PASS_INTERVAL: Duration = Duration::from_secs(2);
/// An excess must last for this many passes, because compactions and shard moves briefly use more space.
const SUSTAINED_PASSES: usize = 300;
/// The first passes after a start apply at once, so that the operator sees the effect of a new limit.
const STARTUP_PASSES: usize = 15;
/// Minimum interval between repeated warnings.
const LOG_INTERVAL: Duration = Duration::from_secs(600);

/// The task that maintains the size cutoff.
pub(crate) struct SizeLimiter {
    replicas: Arc<ReplicaManager>,
    cluster: ClusterHandle,
    /// 0 is unlimited.
    limit: ByteSize,
    /// The cluster's cutoff for this node's limit, or `None` without a limit.
    cutoff: watch::Sender<Option<SizeCutoff>>,
    cutoff_seconds: Gauge,
    log_limiter: LogLimiter,
    /// The cutoffs that the latest passes measured, oldest first.
    measured_ms: VecDeque<i64>,
}

impl SizeLimiter {
    pub(crate) fn new(
        replicas: Arc<ReplicaManager>,
        cluster: ClusterHandle,
        limit: ByteSize,
        registry: &Registry,
    ) -> Self {
        let initial = (limit.as_u64() > 0).then_some(SizeCutoff { limit, before_ms: i64::MIN });
        Self {
            replicas,
            cluster,
            limit,
            cutoff: watch::Sender::new(initial),
            cutoff_seconds: registry.gauge(
                "tricord_querier_size_cutoff_timestamp_seconds",
                "Time before which retention_size hides and deletes data, or 0 if it has not applied",
            ),
            log_limiter: LogLimiter::new(LOG_INTERVAL),
            measured_ms: VecDeque::new(),
        }
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Option<SizeCutoff>> {
        self.cutoff.subscribe()
    }

    /// Runs passes until shutdown. Without a limit, it removes the stored cutoff once, and warns if it returns.
    pub(crate) async fn run(mut self, shutdown: Shutdown) {
        let passes = async {
            let mut is_starting = true;
            while is_starting || self.limit.as_u64() > 0 {
                if self.replicas.check_may_expire().is_ok() {
                    match self.run_pass(is_starting).await {
                        Ok(()) => is_starting = false,
                        Err(error) => self.log_failure(&error),
                    }
                }
                tokio::time::sleep(PASS_INTERVAL).await;
            }

            loop {
                tokio::time::sleep(LOG_INTERVAL).await;
                if let Ok(Some(SizeCutoff { limit, .. })) = read_size_cutoff(&self.cluster).await {
                    tracing::warn!(%limit, "only other data nodes have retention_size, which blocks its deletion; set the same value");
                }
            }
        };

        tokio::select! {
            () = shutdown.cancelled() => {}
            () = passes => {}
        }
    }

    async fn run_pass(&mut self, is_starting: bool) -> Result<(), Error> {
        let limit = self.limit;
        if limit.as_u64() == 0 {
            return update_size_cutoff(&self.cluster, |_| None).await.map(drop);
        }

        let store = self.replicas.store.clone();
        let before_ms = blocking(move || store.find_size_cutoff_ms(limit.as_u64(), now_ms())).await?;
        let own = SizeCutoff { limit, before_ms: sustained_cutoff_ms(&mut self.measured_ms, before_ms) };
        let update = move |stored| Some(merge_cutoffs(stored, own, is_starting));
        let agreed = update_size_cutoff(&self.cluster, update).await?.unwrap_or(own);

        if agreed.limit != limit {
            // Proxies no longer hide the data before this node's cutoff, so it must not be deleted.
            self.cutoff.send_replace(Some(SizeCutoff { limit, before_ms: i64::MIN }));
            self.cutoff_seconds.set(0);

            let message =
                format!("another data node has {} instead of {limit}; set the same value", agreed.limit);
            return Err(Error::new(ErrorKind::Invalid, message));
        }

        let previous = self.cutoff.send_replace(Some(agreed));
        self.cutoff_seconds.set(agreed.before_ms.max(0) / 1_000);
        if previous != Some(agreed) && agreed.before_ms != i64::MIN {
            let before = format_timestamp(agreed.before_ms);
            tracing::info!(%limit, %before, "a data node has exceeded retention_size; older data expires");
        }
        Ok(())
    }

    fn log_failure(&self, error: &Error) {
        // A conflict only means that another node has advanced the cutoff first.
        let is_relevant = self.limit.as_u64() > 0 && error.kind != ErrorKind::Conflict;
        if is_relevant && let Some(suppressed) = self.log_limiter.should_log() {
            tracing::warn!(%error, suppressed, "cannot apply retention_size; will retry");
        }
    }
}

/// Records a measurement, and returns the cutoff that all recent measurements require.
fn sustained_cutoff_ms(measured_ms: &mut VecDeque<i64>, latest_ms: i64) -> i64 {
    if measured_ms.len() == SUSTAINED_PASSES {
        measured_ms.pop_front();
    }
    measured_ms.push_back(latest_ms);

    if measured_ms.len() <= STARTUP_PASSES {
        return latest_ms;
    }
    measured_ms.iter().copied().fold(latest_ms, i64::min)
}

/// Returns the cluster's next cutoff. It only advances while the limit stays the same. A node replaces another limit
/// only when it starts, so that nodes with different settings do not keep overwriting each other.
fn merge_cutoffs(stored: Option<SizeCutoff>, own: SizeCutoff, is_starting: bool) -> SizeCutoff {
    match stored {
        Some(stored) if stored.limit == own.limit => {
            SizeCutoff { before_ms: stored.before_ms.max(own.before_ms), ..own }
        }
        Some(stored) if !is_starting => stored,
        _ => own,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn brief_excess_does_not_advance_the_cutoff() {
        let mut measured_ms = VecDeque::new();
        let mut measure =
            |before_ms, passes| (0..passes).fold(0, |_, _| sustained_cutoff_ms(&mut measured_ms, before_ms));

        assert_eq!([measure(0, 1), measure(1, 1), measure(1, SUSTAINED_PASSES)], [0, 1, 1]);
        assert_eq!([measure(2, SUSTAINED_PASSES - 1), measure(2, 1)], [1, 2]);
    }

    #[test]
    fn fullest_node_sets_the_cutoff_and_last_start_sets_the_limit() {
        let cutoff = |limit, before_ms| SizeCutoff { limit: ByteSize::new(limit), before_ms };
        let own = cutoff(100, 5);

        for (stored, is_starting, expected) in [
            (None, false, own),
            (Some(cutoff(100, 4)), false, own),
            (Some(cutoff(100, 6)), true, cutoff(100, 6)),
            (Some(cutoff(1, 9)), false, cutoff(1, 9)),
            (Some(cutoff(1, 9)), true, own),
        ] {
            assert_eq!(merge_cutoffs(stored, own, is_starting), expected, "{stored:?} {is_starting}");
        }
    }
}
