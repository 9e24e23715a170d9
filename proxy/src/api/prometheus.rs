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
mod usage;
mod write_relabel;

use axum::Router;
use axum::routing::{get, post};

use super::boxed_handler::{boxed, boxed_with_path, get_or_post};
use super::fallback::not_found;
use super::rules::{RuleRoutes, rule_state_routes};
use crate::state::Proxy;

/// Returns the routes under `base`, such as `/api/v1`. The paths are prefixed instead of nested, because
/// nesting builds a new URI for each request.
pub(super) fn routes(base: &str, rules: Option<&RuleRoutes>) -> Router<Proxy> {
    let can_change_rules = rules.is_some_and(|rules| rules.is_editable);
    let full_path = |path: &str| format!("{base}{path}");
    Router::new()
        .nest(base, rule_state_routes(rules))
        .route(&full_path("/query"), get_or_post(boxed(query::instant_query)))
        .route(&full_path("/query_range"), get_or_post(boxed(query::range_query)))
        .route(&full_path("/query_exemplars"), get_or_post(boxed(metadata::exemplars)))
        .route(&full_path("/format_query"), get_or_post(boxed(query::format_query)))
        .route(&full_path("/parse_query"), get_or_post(boxed(query::parse_query)))
        .route(&full_path("/explain"), get_or_post(boxed(explain::explain)))
        .route(&full_path("/series"), get_or_post(boxed(series::series)))
        .route(&full_path("/labels"), get_or_post(boxed(series::label_names)))
        .route(&full_path("/label/{name}/values"), get(boxed_with_path(series::label_values)))
        .route(&full_path("/metadata"), get(boxed(metadata::metadata)))
        .route(&full_path("/cardinality/label_names"), get_or_post(boxed(cardinality::label_names)))
        .route(&full_path("/cardinality/label_values"), get_or_post(boxed(cardinality::label_values)))
        .route(&full_path("/cardinality/active_series"), get_or_post(boxed(cardinality::active_series)))
        .route(&full_path("/targets/metadata"), get(status::targets_metadata))
        .route(&full_path("/features"), get(status::features))
        .route(&full_path("/status/cluster"), get(status::cluster_status))
        .route(&full_path("/status/buildinfo"), get(move || status::buildinfo(can_change_rules)))
        .route(&full_path("/status/config"), get(status::config))
        .route(&full_path("/status/runtimeinfo"), get(boxed(status::runtimeinfo)))
        .route(&full_path("/status/tsdb"), get(boxed(status::tsdb_status)))
        .route(&full_path("/status/usage"), get(usage::tenant_usage))
        .route(&full_path("/status/walreplay"), get(status::walreplay))
        .route(&full_path("/read"), post(read::handle_remote_read))
        .route(
            &full_path("/write_relabel_configs"),
            get(write_relabel::get_rules).put(write_relabel::put_rules).delete(write_relabel::delete_rules),
        )
        .route(&full_path("/write_relabel_configs/dry_run"), post(boxed(write_relabel::dry_run)))
        .route(
            &full_path("/admin/tsdb/delete_series"),
            post(boxed(admin::delete_series)).put(boxed(admin::delete_series)),
        )
        .route(
            &full_path("/admin/tsdb/clean_tombstones"),
            post(admin::clean_tombstones).put(admin::clean_tombstones),
        )
        .route(&full_path("/admin/tsdb/snapshot"), post(admin::snapshot).put(admin::snapshot))
        .route(&full_path("/admin/flush"), post(admin::flush))
        .route(&full_path("/admin/merge"), post(admin::compact))
        .route(&full_path("/admin/usage"), get(usage::all_tenants_usage))
        // All other paths get a 404. This includes `status/flags`: if it responded, Grafana would mistake
        // Tricord for another product.
        .route(&full_path("/{*rest}"), get_or_post(not_found))
}
