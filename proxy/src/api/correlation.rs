//! The routes of the correlation APIs. Responses use the Prometheus envelope.

mod catalog;
mod causes;
mod changes;
mod compare;
mod correlate;
mod impact;
mod request;
mod snapshots;
mod source_links;
mod tags;

use axum::Router;
use axum::routing::get;

use super::boxed_handler::{boxed, boxed_with_path, get_or_post};
use crate::state::Proxy;

pub(super) fn routes() -> Router<Proxy> {
    Router::new()
        .route("/api/v1/resources", get_or_post(boxed(catalog::list_resources)))
        .route("/api/v1/services", get_or_post(boxed(catalog::list_services)))
        .route("/api/v1/service_map", get_or_post(boxed(catalog::build_service_map)))
        .route("/api/v1/causes", get_or_post(boxed(causes::find_causes)))
        .route("/api/v1/tags", get(boxed(tags::list_tables)))
        .route(
            "/api/v1/tags/{name}",
            get(boxed_with_path(tags::get_table))
                .put(tags::put_table)
                .delete(boxed_with_path(tags::delete_table)),
        )
        .route("/api/v1/changes", get(boxed(changes::list_changes)).post(changes::record_change))
        .route("/api/v1/changes/verdict", get_or_post(boxed(changes::rate_deployment)))
        .route("/api/v1/impact", get_or_post(boxed(impact::find_impact)))
        .route("/api/v1/compare", get_or_post(boxed(compare::compare)))
        .route("/api/v1/snapshots", get(boxed(snapshots::list)).post(boxed(snapshots::create)))
        .route(
            "/api/v1/snapshots/{name}",
            get(boxed_with_path(snapshots::find)).delete(boxed_with_path(snapshots::delete)),
        )
        .route("/api/v1/source_links", get_or_post(boxed(source_links::link_frames)))
        .route("/api/v1/correlate", get_or_post(boxed(correlate::correlate)))
}
