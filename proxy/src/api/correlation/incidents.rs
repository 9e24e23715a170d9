//! `/api/v1/inspect`, `/api/v1/checks` and `/api/v1/incidents`: finds problems, and lists and edits their incidents.

use axum::body::Body;
use axum::response::IntoResponse;
use tricord_api::time::TimeParam;
use tricord_api::types::entities::EntityId;
use tricord_api::types::heartbeats::HeartbeatList;
use tricord_api::types::incidents::{
    Incident, IncidentAssignment, IncidentList, IncidentNote, IncidentParams, IncidentStatus, IncidentsParams,
};
use tricord_api::types::inspection::{
    CheckList, CheckParams, DisabledCheck, DisabledCheckList, InspectParams, InspectionReport,
};
use tricord_correlation::{CorrelationSession, Period};
use tricord_engine::Error;
use tricord_incidents::incidents::{self, IncidentEdit, IncidentFilter};
use tricord_incidents::inspection::{self, IngestionState, InspectionRequest, checks, heartbeats};

use super::catalog::parse_kind;
use super::request::{read_small_body, reply, resolve_limit, run_in_session, start_session};
use crate::api::response::ApiResponse;
use crate::api::typed_handler::{ApiCall, ApiResult, TypedReply};
use crate::response_body::bytes_writer;

const DEFAULT_LIMIT: usize = 100;
const MAX_LIMIT: u64 = 1_000;

fn inspection_request(call: &ApiCall, time: Option<TimeParam>) -> InspectionRequest {
    let now_ms = call.context.now_ms;
    InspectionRequest {
        time_ms: time.map_or(now_ms, |time| time.0),
        now_ms,
        wants_minor_findings: false,
        ingestion: IngestionState::Unknown,
        may_be_catching_up: false,
        definitions: call.proxy.entity_definitions(),
    }
}

pub(super) async fn inspect(call: ApiCall, params: InspectParams) -> ApiResult<InspectionReport> {
    let request =
        Ok(InspectionRequest { wants_minor_findings: true, ..inspection_request(&call, params.time) });
    run_in_session(&call, request, |session, request| Box::pin(inspection::inspect(session, request))).await
}

pub(super) async fn list_heartbeats(call: ApiCall, (): ()) -> ApiResult<HeartbeatList> {
    let now_ms = Ok(call.context.now_ms);
    run_in_session(&call, now_ms, |session, now_ms| Box::pin(heartbeats::list(session, *now_ms))).await
}

fn parse_check(params: CheckParams) -> Result<DisabledCheck, Error> {
    let CheckParams { kind, name, namespace, environment, check, .. } = params;
    if name.is_empty() {
        return Err(Error::invalid_parameter("name", "the name of an entity is required"));
    }

    let kind = parse_kind(kind)?.unwrap_or_default();
    Ok(DisabledCheck {
        entity: EntityId { kind, environment, namespace, parent: String::new(), name },
        check,
    })
}

pub(super) async fn list_checks(call: ApiCall, params: CheckParams) -> ApiResult<CheckList> {
    let inspection = inspection_request(&call, params.time);
    let request = parse_check(params).map(|check| (inspection, check.entity));
    run_in_session(&call, request, |session, (request, entity)| {
        Box::pin(checks::list(session, request, entity))
    })
    .await
}

pub(super) async fn list_disabled_checks(call: ApiCall, (): ()) -> ApiResult<DisabledCheckList> {
    run_in_session(&call, Ok(()), |session, ()| Box::pin(checks::list_disabled(session))).await
}

pub(super) async fn disable_check(call: ApiCall, params: CheckParams) -> ApiResult<DisabledCheckList> {
    run_in_session(&call, parse_check(params), |session, check| {
        Box::pin(checks::set_disabled(session, check, true))
    })
    .await
}

pub(super) async fn enable_check(call: ApiCall, params: CheckParams) -> ApiResult<DisabledCheckList> {
    run_in_session(&call, parse_check(params), |session, check| {
        Box::pin(checks::set_disabled(session, check, false))
    })
    .await
}

fn parse_filter(params: &IncidentsParams, now_ms: i64) -> Result<IncidentFilter, Error> {
    let status = match params.status.as_str() {
        "" => None,
        "open" => Some(IncidentStatus::Open),
        "resolved" => Some(IncidentStatus::Resolved),
        _ => return Err(Error::invalid_parameter("status", "expected open or resolved")),
    };

    let start_ms = params.start.map_or(0, |start| start.0);
    let end_ms = params.end.map_or(now_ms.max(start_ms), |end| end.0);
    if end_ms < start_ms {
        return Err(Error::invalid_parameter("end", "it must not be before start"));
    }

    let limit = resolve_limit(params.limit, DEFAULT_LIMIT, MAX_LIMIT)?;
    Ok(IncidentFilter { status, period: Period { start_ms, end_ms }, limit })
}

pub(super) async fn list(call: ApiCall, params: IncidentsParams) -> ApiResult<IncidentList> {
    let query = async {
        let filter = parse_filter(&params, call.context.now_ms)?;
        let session = start_session(&call.proxy, &call.context)?;
        let incidents = incidents::list(&session, &filter).await?;

        let list = IncidentList { incidents, inspection_enabled: call.proxy.is_inspection_enabled() };
        reply(&list, session, &call.context)
    };
    call.proxy.observe("correlation", query).await.map(TypedReply::from_rendered)
}

pub(super) async fn update(call: ApiCall, params: InspectParams) -> ApiResult<IncidentList> {
    let query = async {
        // Incidents describe all clusters, whichever the request selects.
        let tenant = call.context.tenants.single()?.clone();
        let session = CorrelationSession::for_all_clusters(call.proxy.engine(), tenant, call.context.now_ms);
        let known = incidents::load(&session).await?;
        let incidents = incidents::update(&session, &inspection_request(&call, params.time), known).await?;

        let list = IncidentList { incidents, inspection_enabled: call.proxy.is_inspection_enabled() };
        reply(&list, session, &call.context)
    };
    call.proxy.observe("correlation", query).await.map(TypedReply::from_rendered)
}

pub(super) async fn find(call: ApiCall, params: IncidentParams) -> ApiResult<Incident> {
    match params.format.as_str() {
        "" | "json" => {
            let id = Ok(call.name.clone());
            run_in_session(&call, id, |session, id| Box::pin(incidents::find(session, id))).await
        }
        "markdown" => call.proxy.observe("correlation", export_markdown(&call)).await,
        _ => Err(Error::invalid_parameter("format", "expected json or markdown")),
    }
}

async fn export_markdown(call: &ApiCall) -> ApiResult<Incident> {
    let session = start_session(&call.proxy, &call.context)?;
    let text = incidents::format_markdown(&incidents::find(&session, &call.name).await?);

    let response = ApiResponse::streamed("text/markdown; charset=utf-8", bytes_writer(text.into()));
    Ok(TypedReply::from_response(response.into_response()))
}

fn parse_note(edit: IncidentEdit, body: &[u8]) -> Result<IncidentNote, Error> {
    match body.trim_ascii() {
        json if edit == IncidentEdit::Assign => {
            let IncidentAssignment { assignee, by } = serde_json::from_slice(json).map_err(|error| {
                Error::BadData(format!(
                    r#"invalid assignment: {error}; expected JSON such as {{"assignee": "..."}}"#
                ))
            })?;
            Ok(IncidentNote { text: assignee, by })
        }
        [] => Ok(IncidentNote::default()),
        json => serde_json::from_slice(json).map_err(|error| {
            Error::BadData(format!(r#"invalid note: {error}; expected JSON such as {{"text": "..."}}"#))
        }),
    }
}

async fn edit(call: ApiCall, edit: IncidentEdit, body: Body) -> ApiResult<Incident> {
    let change = async {
        let body = read_small_body(&call.headers, body).await?;
        let mut note = parse_note(edit, &body)?;
        note.by = call.client_name.clone().unwrap_or(note.by);

        let session = start_session(&call.proxy, &call.context)?;
        let incident = incidents::edit(&session, &call.name, edit, &note, call.context.now_ms).await?;
        reply(&incident, session, &call.context)
    };
    call.proxy.observe("correlation", change).await.map(TypedReply::from_rendered)
}

pub(super) async fn add_note(call: ApiCall, (): (), body: Body) -> ApiResult<Incident> {
    edit(call, IncidentEdit::AddNote, body).await
}

pub(super) async fn acknowledge(call: ApiCall, (): (), body: Body) -> ApiResult<Incident> {
    edit(call, IncidentEdit::Acknowledge, body).await
}

pub(super) async fn assign(call: ApiCall, (): (), body: Body) -> ApiResult<Incident> {
    edit(call, IncidentEdit::Assign, body).await
}

pub(super) async fn resolve(call: ApiCall, (): (), body: Body) -> ApiResult<Incident> {
    edit(call, IncidentEdit::Resolve, body).await
}

pub(super) async fn mark_expected(call: ApiCall, (): (), body: Body) -> ApiResult<Incident> {
    edit(call, IncidentEdit::MarkExpected, body).await
}

pub(super) async fn unmark_expected(call: ApiCall, (): ()) -> ApiResult<Incident> {
    edit(call, IncidentEdit::UnmarkExpected, Body::empty()).await
}

pub(super) async fn delete(call: ApiCall, (): ()) -> ApiResult<Incident> {
    run_in_session(&call, Ok(call.name.clone()), |session, id| Box::pin(incidents::delete(session, id))).await
}
