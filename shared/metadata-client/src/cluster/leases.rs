//! The buckets of rule groups that this process may evaluate, renewed in the background.
//!
//! Each lease is counted from when the request left, so it ends here before metadata lends the bucket to somebody else. A
//! change of leaders takes less time than a lease.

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

/// How long it is tried each time, and how long a process that ends waits for its goodbye to be taken.
const LIMIT: Duration = Duration::from_secs(2);
/// How long one member may take; well below the lease, so that others are asked in time.
pub(super) const TRY_TIMEOUT: Duration = Duration::from_secs(1);
/// The wait after a failure.
const RETRY: Duration = Duration::from_millis(500);
/// So many failures in a row are told. A change of leaders takes fewer, and so does the start of a cluster.
const TOLD: u32 = 8;
/// At least so far apart are two requests, however often rules change.
const MIN_GAP: Duration = Duration::from_millis(100);
/// At most so far, whatever metadata says.
const MAX_GAP: Duration = Duration::from_secs(10);

/// Running leases. They are not renewed once this is dropped, and others get the buckets when the leases are over.
pub struct RuleLeases {
    buckets: Arc<watch::Sender<Arc<RuleBuckets>>>,
    stop: oneshot::Sender<Stop>,
    done: oneshot::Receiver<()>,
}

/// Whether to say goodbye.
struct Stop;

impl RuleLeases {
    /// The lease of a group, where it runs now. To be asked right before whatever only one process may do, which then has to
    /// be done by [`RuleLease::until`].
    #[must_use]
    pub fn lease(&self, key: &RuleKey) -> Option<RuleLease> {
        self.buckets().lease(key.bucket(), Instant::now())
    }

    /// All leases, as they were renewed last.
    #[must_use]
    pub fn buckets(&self) -> Arc<RuleBuckets> {
        self.buckets.borrow().clone()
    }

    /// Tells when buckets come and go, not when they are renewed. A lease may end without a word: that takes a clock.
    #[must_use]
    pub fn changed(&self) -> watch::Receiver<Arc<RuleBuckets>> {
        self.buckets.subscribe()
    }

    /// Gives everything back, so that others go on at once. Only after the last evaluation has ended. Takes a few seconds at
    /// most.
    pub async fn stop(self) {
        // Both fail only when the task has ended already.
        let _ = self.stop.send(Stop);
        let _ = self.done.await;
    }
}

/// Everything the task needs.
pub(super) struct Lender {
    cluster: Cluster,
    members: Members,
    /// Another one for each process that there ever was: the leases of a former one at the same address are not its own.
    ruler: String,
    address: String,
}

impl Lender {
    pub(super) fn new(cluster: Cluster, members: Members, address: &str) -> Self {
        Self { cluster, members, ruler: Uuid::new_v4().simple().to_string(), address: address.to_owned() }
    }

    /// Starts the task.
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
        // Until there is a map there may be no cluster.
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
                // When others come or go, there may be something for this process.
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

    /// Asks for leases; answers also when the request left.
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
