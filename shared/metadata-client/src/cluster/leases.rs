//! Acquires leases on the buckets and file groups that this process evaluates, and renews them in the background.
//!
//! A lease is measured from the time its request was sent, so it expires in this process before the metadata
//! service grants the bucket to another process. A lease is long enough to outlast a leader election.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::{Duration, Instant};

use tokio::sync::{oneshot, watch};
use tokio::time::{sleep, timeout};
use tricord_wire::proto::metadata as pb;
use tricord_wire::{Error, Metadata};
use uuid::Uuid;

use super::ClusterHandle;
use crate::members::MemberClient;
use crate::rules::{RULE_BUCKETS, RuleBuckets, RuleKey, RuleLease};

/// Total timeout for a lease request, including the final request that releases the leases at shutdown.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for a call to one member. It is much shorter than a lease, which leaves time to try other members.
pub(super) const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(1);
/// Delay after a failed request, before jitter.
const RETRY_BACKOFF: Duration = Duration::from_millis(500);
/// Number of consecutive failures that triggers a warning. A leader election or cluster startup causes fewer.
const FAILURES_BEFORE_WARNING: u32 = 8;
/// Minimum interval between lease requests, even if rules change more often.
const MIN_RENEW_INTERVAL: Duration = Duration::from_millis(100);
/// Upper limit on the renewal interval that the metadata service specifies.
const MAX_RENEW_INTERVAL: Duration = Duration::from_secs(10);

/// Handle to this process's rule leases. Dropping it stops the renewals, and the buckets move to other
/// processes when the leases expire.
pub struct RuleLeases {
    buckets: Arc<watch::Sender<Arc<RuleBuckets>>>,
    is_failing: Arc<AtomicBool>,
    stop: oneshot::Sender<GracefulStop>,
    done: oneshot::Receiver<()>,
}

/// Signal to release the leases before stopping. If the sender is dropped instead, the leases are left to
/// expire.
struct GracefulStop;

impl RuleLeases {
    /// Returns the lease for a rule group, if this process holds an unexpired lease. Call it immediately
    /// before work that only one process may do, and finish that work by [`RuleLease::until`].
    #[must_use]
    pub fn lease(&self, key: &RuleKey) -> Option<RuleLease> {
        self.buckets().lease(key.bucket(), Instant::now())
    }

    /// Like [`Self::lease`], for a group that this process has loaded from a file.
    #[must_use]
    pub fn file_group_lease(&self, key: &RuleKey) -> Option<RuleLease> {
        self.buckets().lease(key.file_group_id(), Instant::now())
    }

    /// Returns whether this process held the lease until it expired because the metadata service is unreachable.
    /// Another process may hold it now.
    #[must_use]
    pub fn is_last_holder(&self, key: &RuleKey) -> bool {
        let buckets = self.buckets();
        let has_expired = |id: u32| buckets.lease(id, Instant::now()).is_none() && buckets.was_renewed(id);
        self.is_failing.load(Ordering::Relaxed)
            && (has_expired(key.bucket()) || has_expired(key.file_group_id()))
    }

    /// Returns all leases as of the last renewal.
    #[must_use]
    pub fn buckets(&self) -> Arc<RuleBuckets> {
        self.buckets.borrow().clone()
    }

    /// Returns a receiver that is notified when buckets are gained or lost. Renewals do not trigger a
    /// notification. A lease can also expire without a notification, so callers must check its expiry time.
    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<Arc<RuleBuckets>> {
        self.buckets.subscribe()
    }

    /// Releases all leases, so that other processes take over immediately. Call it only after the last
    /// evaluation has finished. Takes at most a few seconds.
    pub async fn stop(self) {
        // These fail only if the task has already exited.
        let _ = self.stop.send(GracefulStop);
        let _ = self.done.await;
    }
}

/// Background task that requests and renews the leases.
pub(super) struct LeaseRenewer {
    cluster: ClusterHandle,
    members: MemberClient,
    /// Unique per process start, so that a restarted process at the same address does not inherit the old
    /// leases.
    ruler_id: String,
    address: String,
    unusable_receivers: Arc<AtomicU32>,
    has_notification_files: bool,
    file_groups: watch::Receiver<Vec<u32>>,
    /// Whether the last request failed.
    is_failing: Arc<AtomicBool>,
}

impl LeaseRenewer {
    pub(super) fn new(
        cluster: ClusterHandle,
        members: MemberClient,
        address: &str,
        unusable_receivers: Arc<AtomicU32>,
        has_notification_files: bool,
        file_groups: watch::Receiver<Vec<u32>>,
    ) -> Self {
        Self {
            cluster,
            members,
            ruler_id: Uuid::new_v4().simple().to_string(),
            address: address.to_owned(),
            unusable_receivers,
            has_notification_files,
            file_groups,
            is_failing: Arc::default(),
        }
    }

    /// Spawns the renewal task.
    pub(super) fn start(self) -> RuleLeases {
        let buckets: Arc<watch::Sender<Arc<RuleBuckets>>> = Arc::default();
        let (stop, stop_receiver) = oneshot::channel();
        let (done_sender, done) = oneshot::channel();
        let publisher = buckets.clone();
        let is_failing = Arc::clone(&self.is_failing);
        tokio::spawn(async move {
            self.run(&publisher, stop_receiver).await;
            let _ = done_sender.send(());
        });
        RuleLeases { buckets, is_failing, stop, done }
    }

    async fn run(
        self,
        buckets: &watch::Sender<Arc<RuleBuckets>>,
        mut stop_receiver: oneshot::Receiver<GracefulStop>,
    ) {
        // Wait for the first shard map, because the cluster may not have been created yet.
        let mut maps = self.cluster.subscribe();
        tokio::select! {
            _ = &mut stop_receiver => return,
            _ = maps.wait_for(|map| !map.cluster_id.is_empty()) => {}
        }
        let mut rule_changes = self.cluster.subscribe_rules();
        let mut file_changes = self.file_groups.clone();
        let mut failures = 0;
        let mut held = Arc::<RuleBuckets>::default();
        let is_graceful = loop {
            rule_changes.borrow_and_update();
            file_changes.borrow_and_update();
            let result = tokio::select! {
                stop_signal = &mut stop_receiver => break stop_signal.is_ok(),
                result = self.request_leases(&held, false) => result,
            };
            let delay = match &result {
                Ok((sent_at, response)) => {
                    held = Arc::new(held.with_renewal(response, *sent_at));
                    buckets.send_if_modified(|published| {
                        let has_changed = !published.has_same_assignment(&held);
                        published.clone_from(&held);
                        has_changed
                    });
                    Duration::from_millis(response.next_ms).clamp(MIN_RENEW_INTERVAL, MAX_RENEW_INTERVAL)
                }
                Err(_) => RETRY_BACKOFF.mul_f64(rand::random_range(0.5..=1.0)),
            };
            match &result {
                Ok(_) if failures >= FAILURES_BEFORE_WARNING => {
                    tracing::info!("rule lease renewal recovered");
                }
                Err(error) if failures + 1 == FAILURES_BEFORE_WARNING => {
                    tracing::warn!(%error, "cannot acquire or renew rule leases");
                }
                _ => {}
            }
            self.is_failing.store(result.is_err(), Ordering::Relaxed);
            failures = if result.is_ok() { 0 } else { failures.saturating_add(1) };
            let next_renewal = async {
                sleep(MIN_RENEW_INTERVAL).await;
                // Renew early if rulers join or leave, because buckets may have been reassigned to this
                // process, and if a new file group needs a lease.
                tokio::select! {
                    _ = timeout(delay.saturating_sub(MIN_RENEW_INTERVAL), rule_changes.changed()) => {}
                    Ok(()) = file_changes.changed() => {}
                }
            };
            tokio::select! {
                stop_signal = &mut stop_receiver => break stop_signal.is_ok(),
                () = next_renewal => {}
            }
        };
        if is_graceful {
            buckets.send_replace(Arc::default());
            if let Err(error) = self.request_leases(&held, true).await {
                tracing::debug!(%error, "cannot release rule leases");
            }
        }
    }

    /// Requests leases, or releases them if `leaving` is set. Returns the send time and the response.
    async fn request_leases(
        &self,
        held: &RuleBuckets,
        leaving: bool,
    ) -> Result<(Instant, pb::LeaseRulesResponse), Error> {
        let map = self.cluster.map();
        let file_groups = self.file_groups.borrow().clone();
        let request = pb::LeaseRulesRequest {
            cluster_id: map.cluster_id.clone(),
            map_version: map.version,
            ruler: self.ruler_id.clone(),
            address: self.address.clone(),
            held: held.to_proto(),
            leaving,
            unusable_receivers: self.unusable_receivers.load(Ordering::Relaxed),
            has_notification_files: Some(self.has_notification_files),
            file_groups: Some(pb::FileGroups { ids: file_groups.clone() }),
        };
        let rpc = |member: Arc<dyn Metadata>| {
            let request = request.clone();
            async move {
                let sent_at = Instant::now();
                Ok((sent_at, member.lease_rules(request).await?))
            }
        };
        let (sent_at, mut response): (Instant, pb::LeaseRulesResponse) =
            self.members.call(REQUEST_TIMEOUT, rpc).await?;

        if !response.has_file_groups {
            let granted: BTreeSet<u32> = response.buckets.iter().map(|lease| lease.bucket).collect();
            let ids = file_groups.into_iter().filter(|id| granted.contains(&(id % RULE_BUCKETS)));
            response.buckets.extend(ids.map(|bucket| pb::RuleBucket { bucket, epoch: 0 }));
        }
        Ok((sent_at, response))
    }
}
