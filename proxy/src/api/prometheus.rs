//! The Prometheus HTTP API, as used by Grafana and other clients.

mod admin;
mod cardinality;
mod explain;
mod metadata;
mod params;
mod query;
mod read;
mod series;
mod stats;
mod status;

use axum::Router;
use axum::routing::{get, post};

use super::fallback::not_found;
use super::rules::{RuleRoutes, state_of_rules};
use crate::state::Proxy;

/// Returns the routes under `base`, such as `/api/v1`. The paths are prefixed instead of nested, because
/// nesting builds a new URI for each request.
pub(super) fn routes(base: &str, rules: Option<&RuleRoutes>) -> Router<Proxy> {
    let can_change = rules.is_some_and(|rules| rules.can_change);
    let at = |path: &str| format!("{base}{path}");
    Router::new()
        .nest(base, state_of_rules(rules))
        .route(&at("/query"), get(query::instant).post(query::instant))
        .route(&at("/query_range"), get(query::range).post(query::range))
        .route(&at("/query_exemplars"), get(metadata::exemplars).post(metadata::exemplars))
        .route(&at("/format_query"), get(query::format).post(query::format))
        .route(&at("/parse_query"), get(query::parsed).post(query::parsed))
        .route(&at("/explain"), get(explain::explain).post(explain::explain))
        .route(&at("/series"), get(series::series).post(series::series))
        .route(&at("/labels"), get(series::names).post(series::names))
        .route(&at("/label/{name}/values"), get(series::values))
        .route(&at("/metadata"), get(metadata::metadata))
        .route(&at("/cardinality/label_names"), get(cardinality::label_names).post(cardinality::label_names))
        .route(
            &at("/cardinality/label_values"),
            get(cardinality::label_values).post(cardinality::label_values),
        )
        .route(
            &at("/cardinality/active_series"),
            get(cardinality::active_series).post(cardinality::active_series),
        )
        .route(&at("/targets"), get(status::targets))
        .route(&at("/targets/metadata"), get(status::empty_list))
        .route(&at("/scrape_pools"), get(status::scrape_pools))
        .route(&at("/features"), get(status::features))
        .route(&at("/status/cluster"), get(status::cluster))
        .route(&at("/status/buildinfo"), get(move || status::buildinfo(can_change)))
        .route(&at("/status/config"), get(status::config))
        .route(&at("/status/runtimeinfo"), get(status::runtimeinfo))
        .route(&at("/status/tsdb"), get(status::tsdb))
        .route(&at("/status/walreplay"), get(status::walreplay))
        .route(&at("/read"), post(read::read))
        .route(&at("/admin/tsdb/delete_series"), post(admin::delete_series).put(admin::delete_series))
        .route(
            &at("/admin/tsdb/clean_tombstones"),
            post(admin::clean_tombstones).put(admin::clean_tombstones),
        )
        .route(&at("/admin/tsdb/snapshot"), post(admin::snapshot).put(admin::snapshot))
        .route(&at("/admin/flush"), post(admin::flush))
        .route(&at("/admin/merge"), post(admin::merge))
        // All other paths get a 404. This includes `status/flags`: if it responded, Grafana would mistake
        // Tricord for another product.
        .route(&at("/{*rest}"), get(not_found).post(not_found))
}
