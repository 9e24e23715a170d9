//! The routes of the correlation APIs. Responses use the Prometheus envelope.

mod catalog;
mod causes;
mod changes;
mod compare;
mod correlate;
mod impact;
mod incidents;
mod request;
mod slos;
mod snapshots;
mod source_links;
mod tags;

use axum::Router;
use tricord_api::{BindEndpoint, routes};

use super::typed_handler::BindTyped;
use crate::state::Proxy;

pub(super) fn routes() -> Router<Proxy> {
    Router::new()
        .bind_typed(&routes::correlation::RESOURCES, catalog::list_resources)
        .bind_typed(&routes::correlation::SERVICES, catalog::list_services)
        .bind_typed(&routes::correlation::SERVICE_MAP, catalog::build_service_map)
        .bind_typed(&routes::correlation::ENTITIES, catalog::list_entities)
        .bind_typed(&routes::correlation::CAUSES, causes::find_causes)
        .bind_typed(&routes::correlation::COMPARE, compare::compare)
        .bind_typed(&routes::correlation::IMPACT, impact::find_impact)
        .bind_typed(&routes::correlation::LIST_CHANGES, changes::list_changes)
        .bind(&routes::correlation::RECORD_CHANGE, changes::record_change)
        .bind_typed(&routes::correlation::VERDICT, changes::rate_deployment)
        .bind_typed(&routes::correlation::CORRELATE, correlate::correlate)
        .bind_typed(&routes::correlation::SOURCE_LINKS, source_links::link_frames)
        .bind_typed(&routes::correlation::LIST_SNAPSHOTS, snapshots::list)
        .bind_typed(&routes::correlation::CREATE_SNAPSHOT, snapshots::create)
        .bind_typed(&routes::correlation::GET_SNAPSHOT, snapshots::find)
        .bind_typed(&routes::correlation::DELETE_SNAPSHOT, snapshots::delete)
        .bind_typed(&routes::correlation::LIST_TAG_TABLES, tags::list_tables)
        .bind_typed(&routes::correlation::GET_TAG_TABLE, tags::get_table)
        .bind_upload(&routes::correlation::PUT_TAG_TABLE, tags::put_table)
        .bind_typed(&routes::correlation::DELETE_TAG_TABLE, tags::delete_table)
        .bind_typed(&routes::incidents::INSPECT, incidents::inspect)
        .bind_typed(&routes::incidents::LIST_CHECKS, incidents::list_checks)
        .bind_typed(&routes::incidents::LIST_DISABLED_CHECKS, incidents::list_disabled_checks)
        .bind_typed(&routes::incidents::DISABLE_CHECK, incidents::disable_check)
        .bind_typed(&routes::incidents::ENABLE_CHECK, incidents::enable_check)
        .bind_typed(&routes::incidents::LIST_HEARTBEATS, incidents::list_heartbeats)
        .bind_typed(&routes::incidents::LIST, incidents::list)
        .bind_typed(&routes::incidents::UPDATE, incidents::update)
        .bind_typed(&routes::incidents::GET_INCIDENT, incidents::find)
        .bind_typed(&routes::incidents::DELETE_INCIDENT, incidents::delete)
        .bind_upload(&routes::incidents::ADD_NOTE, incidents::add_note)
        .bind_upload(&routes::incidents::ACKNOWLEDGE, incidents::acknowledge)
        .bind_upload(&routes::incidents::ASSIGN, incidents::assign)
        .bind_upload(&routes::incidents::RESOLVE, incidents::resolve)
        .bind_upload(&routes::incidents::MARK_EXPECTED, incidents::mark_expected)
        .bind_typed(&routes::incidents::UNMARK_EXPECTED, incidents::unmark_expected)
        .bind_typed(&routes::incidents::LIST_SLOS, slos::list)
        .bind_typed(&routes::incidents::GET_SLO, slos::find)
        .bind_upload(&routes::incidents::PUT_SLO, slos::put)
        .bind_typed(&routes::incidents::DELETE_SLO, slos::delete)
}
