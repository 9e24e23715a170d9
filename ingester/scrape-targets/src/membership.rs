//! Shares the targets among the scrapers of a tenant.
//!
//! Each scraper renews a lease with the metadata leader, receives the list of live scrapers, and computes its
//! share by rendezvous hashing. Two scrapers of one target write the same timestamps, so an overlap is
//! harmless, and every handover prefers it to a gap: a new scraper starts its targets before the others drop
//! them, and a leaving scraper continues until the others have started them.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::sleep;
use tricord_metadata_client::ClusterHandle;
use tricord_model::Tenant;
use tricord_wire::ErrorKind;
use tricord_wire::proto::metadata as pb;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// Log filters for the ingester and for its scraper also apply to this module.
const LOG_TARGET: &str = "tricord_ingester::scrape::membership";
const MIN_RENEW_INTERVAL: Duration = Duration::from_millis(100);
const MAX_RENEW_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_BACKOFF: Duration = Duration::from_millis(250);
/// Time that a scraper has to start the targets that it has gained.
const HANDOVER_DELAY: Duration = Duration::from_secs(1);
/// A scraper that has not received any list after this time scrapes all targets.
const FIRST_LIST_TIMEOUT: Duration = Duration::from_secs(3);
/// Number of consecutive failures that triggers a warning. A leader election causes fewer.
const FAILURES_BEFORE_WARNING: u32 = 3;

fn hash_job(name: &str) -> u64 {
    xxh3_64(name.as_bytes())
}

/// A scraper that competes for targets.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct ScraperCandidate {
    /// The hash seed that decides ownership, so that a restarted scraper keeps its targets.
    address: u64,
    /// The hash seed that breaks the tie between scrapers that advertise the same address.
    process: u64,
    only_stored_jobs: bool,
    unusable_jobs: BTreeSet<u64>,
}

impl ScraperCandidate {
    fn new(scraper: &pb::ScraperLease) -> Self {
        Self {
            address: xxh3_64(scraper.address.as_bytes()),
            process: scraper.id,
            only_stored_jobs: scraper.only_stored_jobs,
            unusable_jobs: scraper.unusable_jobs.iter().copied().collect(),
        }
    }

    /// A scraper with only the stored jobs ranks below all others, because it must not own targets that it does not know.
    fn rank(&self, target_hash: u64) -> impl Ord + use<> {
        let target = target_hash.to_le_bytes();
        let score = [self.address, self.process].map(|seed| xxh3_64_with_seed(&target, seed));
        (!self.only_stored_jobs, score)
    }
}

/// The share of the targets that this process scrapes. The default owns nothing.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TargetOwnership {
    local: Option<ScraperCandidate>,
    /// The tenant's other scrapers that have started their targets, sorted.
    peers: Vec<ScraperCandidate>,
}

impl TargetOwnership {
    fn new(local: &pb::ScraperLease, live: &[pb::ScraperLease]) -> Self {
        let peers = live.iter().filter(|scraper| is_peer(local, scraper) && !scraper.joining);
        let mut peers: Vec<ScraperCandidate> = peers.map(ScraperCandidate::new).collect();
        peers.sort_unstable();
        Self { local: Some(ScraperCandidate::new(local)), peers }
    }

    /// Returns whether this process scrapes the target of `job` with the given hash.
    pub fn owns(&self, job: &str, target_hash: u64) -> bool {
        let Some(local) = &self.local else { return false };
        let job_hash = hash_job(job);
        let rank = local.rank(target_hash);
        self.peers.iter().all(|peer| peer.unusable_jobs.contains(&job_hash) || peer.rank(target_hash) <= rank)
    }
}

fn is_peer(local: &pb::ScraperLease, other: &pb::ScraperLease) -> bool {
    other.tenant == local.tenant && other.id != local.id
}

/// What this process can scrape.
#[derive(Default)]
struct ScraperReadiness {
    has_all_targets: bool,
    unusable_jobs: Vec<u64>,
}

/// Handle to this process's scraper lease. Dropping it stops the renewals and lets the lease expire.
pub struct ScraperMembership {
    ownership: watch::Receiver<TargetOwnership>,
    readiness: watch::Sender<ScraperReadiness>,
    leave: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

impl ScraperMembership {
    /// Spawns the task that renews the lease. Call it when the process is ready to start targets. The other
    /// scrapers keep all of theirs until [`ScraperMembership::take_over`].
    pub fn join(cluster: ClusterHandle, tenant: Tenant, address: String, only_stored_jobs: bool) -> Self {
        let (publisher, ownership) = watch::channel(TargetOwnership::default());
        let (leave, leave_receiver) = oneshot::channel();
        let lease = pb::ScraperLease {
            id: rand::random(),
            tenant: tenant.as_str().to_owned(),
            address,
            joining: true,
            only_stored_jobs,
            unusable_jobs: Vec::new(),
        };
        let renewer = ScraperLeaseRenewer { cluster, lease, publisher, started_at: None };
        let readiness = watch::Sender::default();
        let task = tokio::spawn(renewer.run(readiness.subscribe(), leave_receiver));
        Self { ownership, readiness, leave, task }
    }

    /// Lets the other scrapers drop this process's share of the targets, which it must have discovered.
    pub fn take_over(&self) {
        self.readiness.send_modify(|readiness| readiness.has_all_targets = true);
    }

    /// Leaves all targets of the jobs with these names to the other scrapers.
    pub fn set_unusable_jobs(&self, names: &[String]) {
        let hashes = names.iter().map(|name| hash_job(name)).collect();
        self.readiness.send_modify(|readiness| readiness.unusable_jobs = hashes);
    }

    /// Returns a receiver that is notified when this process's share of the targets changes.
    pub fn ownership(&self) -> watch::Receiver<TargetOwnership> {
        self.ownership.clone()
    }

    /// Releases the lease. If other scrapers remain, returns after they have had time to take over. The
    /// caller must keep scraping until then.
    pub async fn leave(self) {
        // These fail only if the task has panicked.
        let _ = self.leave.send(());
        let _ = self.task.await;
    }
}

struct ScraperLeaseRenewer {
    cluster: ClusterHandle,
    lease: pb::ScraperLease,
    publisher: watch::Sender<TargetOwnership>,
    /// When this process first owned a share of the targets.
    started_at: Option<Instant>,
}

impl ScraperLeaseRenewer {
    async fn run(mut self, readiness: watch::Receiver<ScraperReadiness>, mut leave: oneshot::Receiver<()>) {
        let joined_at = Instant::now();
        let mut failures = 0_u32;
        let should_release = loop {
            let is_starting = self.started_at.is_none_or(|time| time.elapsed() < HANDOVER_DELAY);
            self.lease.joining = is_starting || !readiness.borrow().has_all_targets;
            self.lease.unusable_jobs.clone_from(&readiness.borrow().unusable_jobs);

            // A renewal is never canceled, because it could then arrive after the release.
            let result = self.cluster.lease_scraper(self.lease.clone(), false).await;
            let delay = match result {
                Ok(response) => {
                    if std::mem::take(&mut failures) >= FAILURES_BEFORE_WARNING {
                        tracing::info!(target: LOG_TARGET, "scraper lease renewal recovered");
                    }
                    self.on_response(&response);
                    Duration::from_millis(response.next_ms).clamp(MIN_RENEW_INTERVAL, MAX_RENEW_INTERVAL)
                }
                Err(error) => {
                    failures = failures.saturating_add(1);
                    if failures == FAILURES_BEFORE_WARNING {
                        tracing::warn!(
                            target: LOG_TARGET,
                            %error,
                            "cannot renew the scraper lease; targets are not redistributed"
                        );
                    }

                    // If there are too many scrapers, the others already cover all targets.
                    let is_needed = self.started_at.is_none() && error.kind != ErrorKind::Limit;
                    if is_needed && joined_at.elapsed() >= FIRST_LIST_TIMEOUT {
                        self.publish(&[]);
                    }
                    RETRY_BACKOFF
                }
            };

            tokio::select! {
                biased;
                signal = &mut leave => break signal.is_ok(),
                () = sleep(delay) => {}
            }
        };

        if should_release {
            self.release().await;
        }
    }

    fn on_response(&mut self, response: &pb::LeaseScraperResponse) {
        if response.incomplete_ms == 0 || self.started_at.is_none() {
            self.publish(&response.scrapers);
        }
    }

    fn publish(&mut self, live: &[pb::ScraperLease]) {
        self.started_at.get_or_insert_with(Instant::now);
        let ownership = TargetOwnership::new(&self.lease, live);
        if *self.publisher.borrow() != ownership {
            let scrapers = ownership.peers.len() + 1;
            tracing::info!(target: LOG_TARGET, scrapers, "distributing scrape targets");
            self.publisher.send_replace(ownership);
        }
    }

    async fn release(&self) {
        let response = match self.cluster.lease_scraper(self.lease.clone(), true).await {
            Ok(response) => response,
            Err(error) => {
                tracing::debug!(target: LOG_TARGET, %error, "cannot release the scraper lease");
                return;
            }
        };
        let may_have_unlisted_peers = response.incomplete_ms > 0 && !self.publisher.borrow().peers.is_empty();
        if may_have_unlisted_peers || response.scrapers.iter().any(|scraper| is_peer(&self.lease, scraper)) {
            // The peers ignore the list until it is complete.
            sleep(Duration::from_millis(response.incomplete_ms) + MAX_RENEW_INTERVAL + HANDOVER_DELAY).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TARGETS: u64 = 3_000;

    fn scraper(id: u64, address: &str) -> pb::ScraperLease {
        pb::ScraperLease { id, tenant: "a".to_owned(), address: address.to_owned(), ..Default::default() }
    }

    fn share(local: &pb::ScraperLease, live: &[pb::ScraperLease]) -> BTreeSet<u64> {
        let ownership = TargetOwnership::new(local, live);
        (0..TARGETS).filter(|target| ownership.owns("job", *target)).collect()
    }

    #[test]
    fn scrapers_without_files_own_targets_only_if_no_other_is_live() {
        let with_file = scraper(1, "a:1");
        let [first, second] = [(2, "b:1"), (3, "c:1")]
            .map(|(id, address)| pb::ScraperLease { only_stored_jobs: true, ..scraper(id, address) });
        let all_targets = share(&with_file, &[]);

        let live = [with_file.clone(), first.clone(), second.clone()];
        assert_eq!(share(&with_file, &live), all_targets);
        assert!(share(&first, &live).is_empty());
        assert_eq!(&share(&first, &live[1..]) ^ &share(&second, &live[1..]), all_targets);
    }

    #[test]
    fn a_scraper_yields_only_the_jobs_that_it_cannot_use() {
        let without = |job| [pb::ScraperLease { unusable_jobs: vec![hash_job(job)], ..scraper(2, "b:1") }];
        let with_file = scraper(1, "a:1");
        let without_file = pb::ScraperLease { only_stored_jobs: true, ..with_file.clone() };

        assert_eq!(share(&with_file, &without("job")).len() as u64, TARGETS);
        assert_eq!(share(&without_file, &without("job")).len() as u64, TARGETS);
        assert_eq!(share(&with_file, &without("other")), share(&with_file, &[scraper(2, "b:1")]));
    }

    #[test]
    fn each_target_has_one_owner_even_if_addresses_collide() {
        for addresses in [["a:1", "b:1", "c:1"], ["a:1", "a:1", "a:1"]] {
            let live = [scraper(1, addresses[0]), scraper(2, addresses[1]), scraper(3, addresses[2])];
            let shares: Vec<BTreeSet<u64>> = live.iter().map(|local| share(local, &live)).collect();
            assert!(shares.iter().all(|owned| (850..1_150).contains(&owned.len())));
            let mut all: Vec<u64> = shares.into_iter().flatten().collect();
            all.sort_unstable();
            assert!(all.into_iter().eq(0..TARGETS));
        }
        assert!(!TargetOwnership::default().owns("job", 1));
    }

    #[test]
    fn a_restarted_scraper_keeps_its_targets() {
        let peers = [scraper(2, "b:1")];
        assert_eq!(share(&scraper(1, "a:1"), &peers), share(&scraper(9, "a:1"), &peers));
    }

    #[test]
    fn joining_scrapers_and_other_tenants_take_no_targets() {
        let live = [
            pb::ScraperLease { joining: true, ..scraper(2, "b:1") },
            pb::ScraperLease { tenant: "b".to_owned(), ..scraper(3, "c:1") },
        ];
        assert_eq!(share(&scraper(1, "a:1"), &live).len() as u64, TARGETS);
    }

    #[tokio::test]
    async fn an_incomplete_list_is_used_only_if_there_is_no_other() {
        let (publisher, ownership) = watch::channel(TargetOwnership::default());
        let cluster = ClusterHandle::fixed(tricord_routing::ShardMap::default());
        let mut renewer =
            ScraperLeaseRenewer { cluster, lease: scraper(1, "a:1"), publisher, started_at: None };
        for (scrapers, incomplete_ms, peers) in
            [(vec![scraper(2, "b:1")], 9, 1), (vec![], 9, 1), (vec![], 0, 0)]
        {
            renewer.on_response(&pb::LeaseScraperResponse { scrapers, incomplete_ms, next_ms: 0 });
            assert_eq!(ownership.borrow().peers.len(), peers);
        }
    }
}
