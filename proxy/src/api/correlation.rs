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
use crate::state::Proxy;

pub(super) fn routes() -> Router<Proxy> {
    Router::new()
        .bind(&routes::correlation::RESOURCES, boxed(catalog::list_resources))
        .bind(&routes::correlation::SERVICES, boxed(catalog::list_services))
        .bind(&routes::correlation::SERVICE_MAP, boxed(catalog::build_service_map))
        .bind(&routes::correlation::CAUSES, boxed(causes::find_causes))
        .bind(&routes::correlation::COMPARE, boxed(compare::compare))
        .bind(&routes::correlation::IMPACT, boxed(impact::find_impact))
        .bind(&routes::correlation::LIST_CHANGES, boxed(changes::list_changes))
        .bind(&routes::correlation::RECORD_CHANGE, changes::record_change)
        .bind(&routes::correlation::VERDICT, boxed(changes::rate_deployment))
        .bind(&routes::correlation::CORRELATE, boxed(correlate::correlate))
        .bind(&routes::correlation::SOURCE_LINKS, boxed(source_links::link_frames))
        .bind(&routes::correlation::LIST_SNAPSHOTS, boxed(snapshots::list))
        .bind(&routes::correlation::CREATE_SNAPSHOT, boxed(snapshots::create))
        .bind(&routes::correlation::GET_SNAPSHOT, boxed_with_path(snapshots::find))
        .bind(&routes::correlation::DELETE_SNAPSHOT, boxed_with_path(snapshots::delete))
        .bind(&routes::correlation::LIST_TAG_TABLES, boxed(tags::list_tables))
        .bind(&routes::correlation::GET_TAG_TABLE, boxed_with_path(tags::get_table))
        .bind(&routes::correlation::PUT_TAG_TABLE, tags::put_table)
        .bind(&routes::correlation::DELETE_TAG_TABLE, boxed_with_path(tags::delete_table))
}
