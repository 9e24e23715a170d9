//! Connects the targets API to the scraper of this process and to the scrapers of the cluster.

use std::sync::Arc;

use axum::Router;
use tricord_cluster_status::targets::TargetFilter;
use tricord_ingester::TargetRegistry;
use tricord_metadata_client::{ClusterHandle, NodeAddress};
use tricord_proxy::{LocalScraper, TargetCollector};
use tricord_routing::NodeRole;

use crate::server::process::ProcessContext;

/// Returns the routes of the targets API. A proxy serves the targets of all scrapers, and an ingester
/// serves its own. Other processes have no such routes.
pub(super) fn routes(
    role: NodeRole,
    process: &ProcessContext,
    cluster: &ClusterHandle,
    address: &NodeAddress,
    local: Option<Arc<TargetRegistry>>,
) -> Router {
    let has_proxy = matches!(role, NodeRole::All | NodeRole::Proxy);
    if !has_proxy && local.is_none() {
        return Router::new();
    }

    let local = local.map(|registry| {
        let tenant = registry.tenant().clone();
        let scraper = address.http.clone();
        let report = Arc::new(move |filter: &TargetFilter| registry.report(filter, &scraper));
        LocalScraper { tenant, address: address.http.clone(), report }
    });

    let scheme = if process.client_auth.has_tls() { "https" } else { "http" };
    let collector = TargetCollector { local, cluster: has_proxy.then(|| cluster.clone()), scheme };
    tricord_proxy::target_routes(collector, &process.settings.proxy_config(), process.scheduler.clone())
}
