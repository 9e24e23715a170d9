//! Acquires leases on the rule group buckets that this process evaluates, and renews them in the background.
//!
//! A lease is measured from the time its request was sent, so it expires in this process before the metadata
//! service grants the bucket to another process. A leader election is shorter than a lease.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::{oneshot, watch};
use tokio::time::{sleep, timeout};
use tricord_wire::proto::metadata as pb;
use tricord_wire::{Error, Metadata};
use uuid::Uuid;

use super::Cluster;
use crate::members::Members;
use crate::rules::{RuleBuckets, RuleKey, RuleLease};

/// Total timeout for a lease request, including the final request that releases the leases at shutdown.
const LIMIT: Duration = Duration::from_secs(2);
/// Timeout for a call to one member. It is much shorter than a lease, which leaves time to try other members.
pub(super) const TRY_TIMEOUT: Duration = Duration::from_secs(1);
/// Delay after a failed request, before jitter.
const RETRY: Duration = Duration::from_millis(500);
/// Number of consecutive failures that triggers a warning. A leader election or cluster startup causes fewer.
const TOLD: u32 = 8;
/// Minimum interval between lease requests, even if rules change more often.
const MIN_GAP: Duration = Duration::from_millis(100);
/// Upper limit on the renewal interval that the metadata service specifies.
const MAX_GAP: Duration = Duration::from_secs(10);

/// Handle to this process's rule leases. Dropping it stops the renewals, and the buckets move to other
/// processes when the leases expire.
pub struct RuleLeases {
    buckets: Arc<watch::Sender<Arc<RuleBuckets>>>,
    stop: oneshot::Sender<Stop>,
    done: oneshot::Receiver<()>,
}

/// Signal to release the leases before stopping. If the sender is dropped instead, the leases are left to
/// expire.
struct Stop;

impl RuleLeases {
    /// Returns the lease for a rule group, if this process holds an unexpired lease. Call it immediately
    /// before work that only one process may do, and finish that work by [`RuleLease::until`].
    #[must_use]
    pub fn lease(&self, key: &RuleKey) -> Option<RuleLease> {
        self.buckets().lease(key.bucket(), Instant::now())
    }

    /// Returns all leases as of the last renewal.
    #[must_use]
    pub fn buckets(&self) -> Arc<RuleBuckets> {
        self.buckets.borrow().clone()
    }

    /// Returns a receiver that is notified when buckets are gained or lost. Renewals do not trigger a
    /// notification. A lease can also expire without a notification, so callers must check its expiry time.
    #[must_use]
    pub fn changed(&self) -> watch::Receiver<Arc<RuleBuckets>> {
        self.buckets.subscribe()
    }

    /// Releases all leases, so that other processes take over immediately. Call it only after the last
    /// evaluation has finished. Takes at most a few seconds.
    pub async fn stop(self) {
        // These fail only if the task has already exited.
        let _ = self.stop.send(Stop);
        let _ = self.done.await;
    }
}

/// Background task that requests and renews the leases.
pub(super) struct Lender {
    cluster: Cluster,
    members: Members,
    /// Unique per process start, so that a restarted process at the same address does not inherit the old
    /// leases.
    ruler: String,
    address: String,
}

impl Lender {
    pub(super) fn new(cluster: Cluster, members: Members, address: &str) -> Self {
        Self { cluster, members, ruler: Uuid::new_v4().simple().to_string(), address: address.to_owned() }
    }

    /// Spawns the renewal task.
    pub(super) fn start(self) -> RuleLeases {
        let buckets: Arc<watch::Sender<Arc<RuleBuckets>>> = Arc::default();
        let (stop, stopped) = oneshot::channel();
        let (ended, done) = oneshot::channel();
        let held = buckets.clone();
        tokio::spawn(async move {
            self.run(&held, stopped).await;
            let _ = ended.send(());
        });
        RuleLeases { buckets, stop, done }
    }

    async fn run(self, buckets: &watch::Sender<Arc<RuleBuckets>>, mut stopped: oneshot::Receiver<Stop>) {
        // The cluster may not exist until the first shard map arrives.
        let mut maps = self.cluster.changed();
        tokio::select! {
            _ = &mut stopped => return,
            _ = maps.wait_for(|map| !map.cluster_id.is_empty()) => {}
        }
        let mut changed = self.cluster.rules_changed();
        let mut failures = 0;
        let mut held = Arc::<RuleBuckets>::default();
        let goodbye = loop {
            changed.borrow_and_update();
            let result = tokio::select! {
                end = &mut stopped => break end.is_ok(),
                result = self.ask(&held, false) => result,
            };
            let wait = match &result {
                Ok((sent, answer)) => {
                    held = Arc::new(held.renewed(answer, *sent));
                    buckets.send_if_modified(|shown| {
                        let is_news = !shown.is_same(&held);
                        shown.clone_from(&held);
                        is_news
                    });
                    Duration::from_millis(answer.next_ms).clamp(MIN_GAP, MAX_GAP)
                }
                Err(_) => RETRY.mul_f64(rand::random_range(0.5..=1.0)),
            };
            match &result {
                Ok(_) if failures >= TOLD => {
                    tracing::info!("metadata lends this process rules to evaluate again");
                }
                Err(error) if failures + 1 == TOLD => {
                    tracing::warn!(%error, "metadata lends this process no rules to evaluate");
                }
                _ => {}
            }
            failures = if result.is_ok() { 0 } else { failures.saturating_add(1) };
            let rest = async {
                sleep(MIN_GAP).await;
                // Renew early if rulers join or leave, because buckets may have been reassigned to this
                // process.
                let _ = timeout(wait.saturating_sub(MIN_GAP), changed.changed()).await;
            };
            tokio::select! {
                end = &mut stopped => break end.is_ok(),
                () = rest => {}
            }
        };
        if goodbye {
            buckets.send_replace(Arc::default());
            if let Err(error) = self.ask(&held, true).await {
                tracing::debug!(%error, "metadata did not take the leases of rules back");
            }
        }
    }

    /// Requests leases, or releases them if `leaving` is set. Returns the send time and the response.
    async fn ask(
        &self,
        held: &RuleBuckets,
        leaving: bool,
    ) -> Result<(Instant, pb::LeaseRulesResponse), Error> {
        let map = self.cluster.map();
        let request = pb::LeaseRulesRequest {
            cluster_id: map.cluster_id.clone(),
            map_version: map.version,
            ruler: self.ruler.clone(),
            address: self.address.clone(),
            held: held.held(),
            leaving,
        };
        let ask = |member: Arc<dyn Metadata>| {
            let request = request.clone();
            async move {
                let sent = Instant::now();
                Ok((sent, member.lease_rules(request).await?))
            }
        };
        self.members.call(LIMIT, ask).await
    }
}
