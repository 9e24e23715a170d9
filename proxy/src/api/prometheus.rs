//! The Prometheus HTTP API, as used by Grafana and other clients.

mod admin;
mod cardinality;
mod explain;
mod federate;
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
use tricord_api::{BindEndpoint, routes};

use super::boxed_handler::{boxed, boxed_with_path};
use super::typed_handler::BindTyped;
use crate::state::Proxy;

/// `status/flags` has no route. If it responded, Grafana would mistake Tricord for another product.
pub(super) fn routes(can_change_rules: bool) -> Router<Proxy> {
    Router::new()
        .bind(&routes::prometheus::QUERY, boxed(query::instant_query))
        .bind(&routes::prometheus::QUERY_RANGE, boxed(query::range_query))
        .bind(&routes::prometheus::EXEMPLARS, boxed(metadata::exemplars))
        .bind(&routes::prometheus::FORMAT_QUERY, boxed(query::format_query))
        .bind(&routes::prometheus::PARSE_QUERY, boxed(query::parse_query))
        .bind(&routes::prometheus::EXPLAIN, boxed(explain::explain))
        .bind(&routes::prometheus::SERIES, boxed(series::series))
        .bind(&routes::prometheus::LABELS, boxed(series::label_names))
        .bind(&routes::prometheus::LABEL_VALUES, boxed_with_path(series::label_values))
        .bind(&routes::prometheus::METADATA, boxed(metadata::metadata))
        .bind(&routes::prometheus::REMOTE_READ, read::handle_remote_read)
        .bind(&routes::prometheus::FEDERATE, boxed_with_path(federate::federate))
        .bind(&routes::prometheus::NAME_CARDINALITY, boxed(cardinality::label_names))
        .bind(&routes::prometheus::VALUE_CARDINALITY, boxed(cardinality::label_values))
        .bind(&routes::prometheus::ACTIVE_SERIES, boxed(cardinality::active_series))
        .bind(&routes::prometheus::TSDB_STATUS, boxed(status::tsdb_status))
        .bind(&routes::prometheus::WAL_REPLAY, status::walreplay)
        .bind(&routes::prometheus::BUILD_INFO, move || status::buildinfo(can_change_rules))
        .bind(&routes::prometheus::RUNTIME_INFO, boxed(status::runtimeinfo))
        .bind(&routes::prometheus::CONFIG, status::config)
        .bind(&routes::prometheus::FEATURES, status::features)
        .bind(&routes::prometheus::TARGETS_METADATA, status::targets_metadata)
        .bind_cluster(&routes::admin::USAGE, usage::tenant_usage)
        .bind(&routes::admin::DELETE_SERIES, boxed(admin::delete_series))
        .bind(&routes::admin::DELETE_PROFILES, boxed(admin::delete_profiles))
        .bind_typed(&routes::admin::GET_RELABELING, write_relabel::get_rules)
        .bind_upload(&routes::admin::PUT_RELABELING, write_relabel::put_rules)
        .bind_typed(&routes::admin::DELETE_RELABELING, write_relabel::delete_rules)
        .bind_typed(&routes::admin::TRY_RELABELING, write_relabel::dry_run)
        .bind(&routes::admin::CLEAN_TOMBSTONES, admin::clean_tombstones)
        .bind(&routes::admin::CONFIRM_EXPIRY, admin::confirm_expiry)
        .bind(&routes::admin::TSDB_SNAPSHOT, admin::snapshot)
        .bind_cluster(&routes::admin::FLUSH, admin::flush)
        .bind_cluster(&routes::admin::COMPACT, admin::compact)
        .bind_cluster(&routes::admin::ALL_USAGE, usage::all_tenants_usage)
        .bind_cluster(&routes::admin::CLUSTER_STATUS, status::cluster_status)
}
