//! The `targets` and `scrape_pools` endpoints. They need no query engine, so ingesters serve them too.

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::request::Parts;
use prometheus_client::metrics::counter::Counter;
use serde_json::json;
use tricord_api::{BindEndpoint, routes};
use tricord_cluster_status::targets::{TargetFilter, TargetReport};
use tricord_engine::Error;
use tricord_runtime::FairScheduler;

use super::context::RequestContext;
use super::middleware::with_middleware;
use super::reply::{ErrorReply, JsonReply, to_json};
use crate::config::Config;
use crate::target_collector::TargetCollector;

/// Returns the routes that list scrape targets and pools, under both prefixes of the Prometheus API.
pub fn target_routes(collector: TargetCollector, config: &Config, scheduler: FairScheduler) -> Router {
    let routes: Router = Router::new()
        .bind(&routes::prometheus::TARGETS, targets)
        .bind(&routes::prometheus::SCRAPE_POOLS, scrape_pools)
        .with_state(Arc::new(collector));
    // An ingester has no proxy metrics, so panics are logged but not exported.
    with_middleware(routes, scheduler, config.cors().layer(), Counter::default())
}

/// `GET /targets`
async fn targets(
    State(collector): State<Arc<TargetCollector>>,
    request: Request,
) -> Result<JsonReply, ErrorReply> {
    let (parts, _) = request.into_parts();
    let context = RequestContext::parse(&parts, Body::empty()).await?;
    let filter = TargetFilter::from_params(context.params.get("state"), context.params.get("scrapePool"));
    let report = collect(&collector, &context, &filter, &parts).await?;
    let mut reply = JsonReply::new(to_json(&report.data)?);
    reply.annotations.warnings.extend(report.warnings);
    Ok(reply)
}

/// `GET /scrape_pools`
async fn scrape_pools(
    State(collector): State<Arc<TargetCollector>>,
    request: Request,
) -> Result<JsonReply, ErrorReply> {
    let (parts, _) = request.into_parts();
    let context = RequestContext::parse(&parts, Body::empty()).await?;
    let report = collect(&collector, &context, &TargetFilter::default(), &parts).await?;
    let pools: Vec<String> = report.data.dropped_target_counts.into_keys().collect();
    let mut reply = JsonReply::json(&json!({ "scrapePools": pools }));
    reply.annotations.warnings.extend(report.warnings);
    Ok(reply)
}

/// Collects the targets of the request's tenants. A missing scraper is an error, or a warning if the request
/// allows partial responses.
async fn collect(
    collector: &TargetCollector,
    context: &RequestContext,
    filter: &TargetFilter,
    parts: &Parts,
) -> Result<TargetReport, Error> {
    let (mut report, failures) = collector.collect(context.tenants.all(), filter, &parts.headers).await;
    if !context.allows_partial && !failures.is_empty() {
        return Err(Error::Unavailable(failures.join("; ")));
    }
    report.warnings.extend(failures);
    Ok(report)
}
