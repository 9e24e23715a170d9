//! Calls that lease and list the processes that scrape targets.

use std::sync::Arc;
use std::time::Duration;

use tricord_wire::proto::metadata as pb;
use tricord_wire::{Error, Metadata};

use super::ClusterHandle;
use super::leases::ATTEMPT_TIMEOUT;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

impl ClusterHandle {
    /// Renews a scraper's lease, or releases it if `leaving` is set, and returns the live scrapers.
    ///
    /// # Errors
    /// `Limit` if there are too many scrapers, or the last error if no leader responds within two seconds.
    pub async fn lease_scraper(
        &self,
        scraper: pb::ScraperLease,
        leaving: bool,
    ) -> Result<pb::LeaseScraperResponse, Error> {
        self.call_lease_scraper(Some(scraper), leaving).await
    }

    /// Returns the live scrapers of all tenants. A fixed shard map has none.
    ///
    /// # Errors
    /// The last error if no leader responds within two seconds.
    pub async fn scrapers(&self) -> Result<Vec<pb::ScraperLease>, Error> {
        Ok(self.call_lease_scraper(None, false).await?.scrapers)
    }

    async fn call_lease_scraper(
        &self,
        scraper: Option<pb::ScraperLease>,
        leaving: bool,
    ) -> Result<pb::LeaseScraperResponse, Error> {
        let Some(members) = &self.0.members else { return Ok(pb::LeaseScraperResponse::default()) };
        let request = pb::LeaseScraperRequest { cluster_id: self.map().cluster_id.clone(), scraper, leaving };
        let rpc = |member: Arc<dyn Metadata>| {
            let request = request.clone();
            async move { member.lease_scraper(request).await }
        };
        members.call_with_attempt_timeout(REQUEST_TIMEOUT, ATTEMPT_TIMEOUT, rpc).await
    }
}
