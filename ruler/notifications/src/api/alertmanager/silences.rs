//! Lists, creates, updates and expires silences.

use axum::Json;
use axum::body::Body;
use axum::extract::Path;
use axum::response::{IntoResponse, Response};
use serde::Deserialize;
use serde_json::Value;
use tricord_alert_routing::LabelMatcher;
use tricord_api::types::alertmanager::{
    AlertmanagerTime, PostedSilence, SilenceReceipt, SilenceStatus, SilenceView,
};
use tricord_auth::audit_detail;
use tricord_runtime::blocking;
use uuid::Uuid;

use super::request::{AlertmanagerError, SchemaViolation, compile_matchers, parse_filter};
use crate::api::body::read_small_body;
use crate::api::context::RequestContext;
use crate::error::Error;
use crate::operations::check_author;
use crate::operations::silences::{expire_silence, set_silence};
use crate::state::{Silence, SilenceState};

/// Compiles the matchers, so call it off the async threads.
fn parse_silence(posted: PostedSilence<Value>) -> Result<Silence, AlertmanagerError> {
    let missing = AlertmanagerError::missing_field;
    Ok(Silence {
        id: posted.id.unwrap_or_default(),
        comment: posted.comment.ok_or_else(|| missing("comment"))?,
        created_by: posted.created_by.ok_or_else(|| missing("createdBy"))?,
        ends_ms: posted.ends_at.ok_or_else(|| missing("endsAt"))?.0,
        starts_ms: posted.starts_at.ok_or_else(|| missing("startsAt"))?.0,
        matchers: parse_matchers(&posted.matchers.ok_or_else(|| missing("matchers"))?)?,
        updated_ms: 0,
    })
}

fn parse_matchers(matchers: &[Value]) -> Result<Vec<LabelMatcher>, AlertmanagerError> {
    if matchers.is_empty() {
        let message = "matchers in body must have at least one item";
        return Err(AlertmanagerError::from_violation(SchemaViolation::TooFewItems, message));
    }
    let parse = |(index, matcher)| {
        LabelMatcher::deserialize(matcher)
            .map_err(|error| format!("invalid silence: matcher {index}: {error}"))
    };
    Ok(compile_matchers(|| matchers.iter().enumerate().map(parse).collect())?)
}

fn render_silence(silence: &Silence, now_ms: i64) -> SilenceView<&LabelMatcher> {
    SilenceView {
        id: silence.id.clone(),
        status: SilenceStatus { state: silence.state(now_ms) },
        matchers: silence.matchers.iter().collect(),
        starts_at: AlertmanagerTime(silence.starts_ms),
        ends_at: AlertmanagerTime(silence.ends_ms),
        updated_at: AlertmanagerTime(silence.updated_ms),
        created_by: silence.created_by.clone(),
        comment: silence.comment.clone(),
    }
}

/// Returns Alertmanager's order: active silences that end next, pending ones that start next, and then
/// expired ones that ended last.
fn sort_key(view: &SilenceView<&LabelMatcher>) -> (SilenceState, i64) {
    let time_ms = match view.status.state {
        SilenceState::Active => view.ends_at.0,
        SilenceState::Pending => view.starts_at.0,
        SilenceState::Expired => -view.ends_at.0,
    };
    (view.status.state, time_ms)
}

/// Lists the silences that have every matcher of the filter.
pub(super) async fn list(context: RequestContext) -> Result<Response, AlertmanagerError> {
    let snapshot = context.tenant_handle()?.read().await?;
    blocking(move || {
        let filter = compile_matchers(|| parse_filter(&context))?;
        let silences = snapshot.state.silences.values();
        let silences =
            silences.filter(|silence| filter.iter().all(|matcher| silence.matchers.contains(matcher)));
        let mut views: Vec<_> = silences.map(|silence| render_silence(silence, snapshot.now_ms)).collect();
        views.sort_by_key(sort_key);
        Ok(Json(views).into_response())
    })
    .await
}

/// Creates a silence, or updates the one that `id` names. The parameter `by` names an unauthenticated editor
/// in the history, because an update keeps `createdBy`.
pub(super) async fn post(
    context: RequestContext,
    body: Body,
) -> Result<Json<SilenceReceipt>, AlertmanagerError> {
    let handle = context.tenant_handle()?;
    let posted = read_small_body(body).await.map_err(AlertmanagerError::from_body_error)?;
    let silence = blocking(move || parse_silence(posted)).await?;

    let matchers: Vec<String> = silence.matchers.iter().map(ToString::to_string).collect();
    audit_detail("matchers", &matchers.join(","));
    if !silence.id.is_empty() {
        audit_detail("replaces", &silence.id);
    }

    let new_id = Uuid::new_v4().to_string();
    let actor = context.actor(context.param("by").or(Some(&silence.created_by)));
    check_author(&actor, "")?;
    let id =
        handle.update(move |transaction| set_silence(transaction, silence.clone(), &new_id, &actor)).await?;
    audit_detail("silence", &id);

    Ok(Json(SilenceReceipt { id }))
}

pub(super) async fn get(
    context: RequestContext,
    Path(id): Path<String>,
) -> Result<Response, AlertmanagerError> {
    check_id(&id)?;
    let snapshot = context.tenant_handle()?.read().await?;
    let silence =
        snapshot.state.silences.get(&id).ok_or_else(|| Error::NotFound("silence not found".to_owned()))?;
    Ok(Json(render_silence(silence, snapshot.now_ms)).into_response())
}

pub(super) async fn expire(context: RequestContext, Path(id): Path<String>) -> Result<(), AlertmanagerError> {
    check_id(&id)?;
    let (handle, actor) = (context.tenant_handle()?, context.actor(context.param("by")));
    check_author(&actor, "")?;
    Ok(handle.update(move |transaction| expire_silence(transaction, &id, &actor)).await?)
}

fn check_id(id: &str) -> Result<(), AlertmanagerError> {
    Uuid::try_parse(id).map(drop).map_err(|_| {
        AlertmanagerError::from_violation(
            SchemaViolation::InvalidType,
            &format!("silence ID {id:?} is not a UUID"),
        )
    })
}
