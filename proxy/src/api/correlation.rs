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
use tricord_api::{BindEndpoint, routes};

use super::boxed_handler::{boxed, boxed_with_path};
use super::typed_handler::BindTyped;
use crate::state::Proxy;

pub(super) fn routes() -> Router<Proxy> {
    Router::new()
        .bind_typed(&routes::correlation::RESOURCES, catalog::list_resources)
        .bind_typed(&routes::correlation::SERVICES, catalog::list_services)
        .bind_typed(&routes::correlation::SERVICE_MAP, catalog::build_service_map)
        .bind_typed(&routes::correlation::CAUSES, causes::find_causes)
        .bind_typed(&routes::correlation::COMPARE, compare::compare)
        .bind_typed(&routes::correlation::IMPACT, impact::find_impact)
        .bind_typed(&routes::correlation::LIST_CHANGES, changes::list_changes)
        .bind(&routes::correlation::RECORD_CHANGE, changes::record_change)
        .bind_typed(&routes::correlation::VERDICT, changes::rate_deployment)
        .bind_typed(&routes::correlation::CORRELATE, correlate::correlate)
        .bind_typed(&routes::correlation::SOURCE_LINKS, source_links::link_frames)
        .bind(&routes::correlation::LIST_SNAPSHOTS, boxed(snapshots::list))
        .bind(&routes::correlation::CREATE_SNAPSHOT, boxed(snapshots::create))
        .bind(&routes::correlation::GET_SNAPSHOT, boxed_with_path(snapshots::find))
        .bind(&routes::correlation::DELETE_SNAPSHOT, boxed_with_path(snapshots::delete))
        .bind(&routes::correlation::LIST_TAG_TABLES, boxed(tags::list_tables))
        .bind(&routes::correlation::GET_TAG_TABLE, boxed_with_path(tags::get_table))
        .bind(&routes::correlation::PUT_TAG_TABLE, tags::put_table)
        .bind(&routes::correlation::DELETE_TAG_TABLE, boxed_with_path(tags::delete_table))
}
