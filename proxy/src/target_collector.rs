//! Collects the state of scrape targets from the processes that scrape them.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::http::HeaderMap;
use futures::future::join_all;
use tricord_cluster_status::targets::{TargetFilter, TargetReport};
use tricord_http_server::{fetch_from_peer, is_peer_request};
use tricord_metadata_client::ClusterHandle;
use tricord_model::Tenant;

/// Returns the targets that a filter selects. It may block.
type ReportFn = Arc<dyn Fn(&TargetFilter) -> TargetReport + Send + Sync>;

/// The scraper in this process.
pub struct LocalScraper {
    /// The tenant that receives its samples.
    pub tenant: Tenant,
    /// The HTTP address in its lease.
    pub address: String,
    /// Returns its targets.
    pub report: ReportFn,
}

/// The sources of the targets API.
pub struct TargetCollector {
    /// The scraper in this process, if there is one.
    pub local: Option<LocalScraper>,
    /// Lists the scrapers in other processes. If `None`, only local targets are reported.
    pub cluster: Option<ClusterHandle>,
    /// `http` or `https`, for requests to other scrapers.
    pub scheme: &'static str,
}

impl TargetCollector {
    /// Returns the merged targets of `tenants`, and one message per source that is missing from them.
    /// Requests to other scrapers use the credentials in `headers`.
    pub(crate) async fn collect(
        &self,
        tenants: &[Tenant],
        filter: &TargetFilter,
        headers: &HeaderMap,
    ) -> (TargetReport, Vec<String>) {
        let (mut reports, mut failures, mut scrapers) = (Vec::new(), Vec::new(), Vec::new());
        if let Some(cluster) = self.cluster.as_ref().filter(|_| !is_peer_request(headers)) {
            match cluster.scrapers().await {
                Ok(live) => scrapers = live,
                Err(error) => failures.push(format!("partial result: cannot list the scrapers: {error}")),
            }
        }
        for tenant in tenants {
            let leases = scrapers.iter().filter(|scraper| scraper.tenant == tenant.as_str());
            let mut addresses: BTreeSet<String> = leases.map(|scraper| scraper.address.clone()).collect();
            if let Some(local) = self.local.as_ref().filter(|local| local.tenant == *tenant) {
                addresses.insert(local.address.clone());
            }
            // All scrapers of a tenant drop the same targets, and that list can be long, so it is requested
            // from only one of them.
            let active = TargetFilter { includes_dropped: false, ..filter.clone() };
            let dropped = TargetFilter { includes_active: false, ..filter.clone() };
            let requests: Vec<_> =
                addresses.iter().map(|address| self.fetch(tenant, address, &active, headers)).collect();
            let mut results = join_all(requests).await;
            let reachable = results.iter().position(Result::is_ok);
            let reachable = reachable.and_then(|index| addresses.iter().nth(index));
            if let (Some(address), true) = (reachable, filter.includes_dropped) {
                results.push(self.fetch(tenant, address, &dropped, headers).await);
            }
            for result in results {
                match result {
                    Ok(report) => reports.push(report),
                    Err(failure) => failures.push(failure),
                }
            }
        }
        (TargetReport::merge(reports), failures)
    }

    async fn fetch(
        &self,
        tenant: &Tenant,
        address: &str,
        filter: &TargetFilter,
        headers: &HeaderMap,
    ) -> Result<TargetReport, String> {
        let local = self.local.as_ref().filter(|local| local.address == address && local.tenant == *tenant);
        let result = match local {
            Some(local) => {
                let (report, filter) = (local.report.clone(), filter.clone());
                tokio::task::spawn_blocking(move || report(&filter)).await.map_err(|error| error.to_string())
            }
            None => {
                let (base_url, parameters) = (format!("{}://{address}", self.scheme), filter.to_params());
                fetch_from_peer::<TargetReport>(&base_url, "/api/v1/targets", &parameters, headers)
                    .await
                    .map_err(|error| error.to_string())
            }
        };
        result
            .map_err(|error| format!("partial result: cannot get the targets of scraper {address}: {error}"))
    }
}
