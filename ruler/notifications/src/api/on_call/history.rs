//! Lists history events, records feedback, and ranks rules by their noise.

use std::cmp::Reverse;
use std::collections::HashSet;

use serde::Deserialize;
use serde::de::value::{Error as ValueError, StrDeserializer};
use tricord_api::types::on_call::{
    AlertFeedbackRequest, NoiseRanking, OnCallConfirmation, OnCallHistory, OnCallHistoryParams,
    OnCallRangeParams,
};
use tricord_api::{ApiError, Envelope};
use tricord_auth::audit_detail;
use tricord_runtime::blocking;

use super::params::{DAY_MS, check_limit, past_range};
use super::typed_handler::{ApiCall, ApiResult, DETACHED_WARNING, success};
use crate::error::Error;
use crate::history::{EventKind, HistoryQuery, HistoryResult};
use crate::noise::{NOISE_EVENTS, rank_rules};
use crate::operations::pages::{AlertFeedback, record_feedback};
use crate::state::TenantState;
use crate::tenant::TenantHandle;

const DEFAULT_LIMIT: u64 = 200;
const MAX_LIMIT: u64 = 5_000;
/// The events that an alert storm produces in large numbers. A ranking reads them separately, so that they do
/// not displace pages and feedback.
const FREQUENT_EVENTS: [EventKind; 3] =
    [EventKind::AlertFiring, EventKind::AlertResolved, EventKind::NotificationSent];
/// The numbers of events that a ranking reads.
const MAX_FREQUENT_EVENTS: usize = 30_000;
const MAX_OTHER_EVENTS: usize = 10_000;

pub(super) async fn list(call: ApiCall<OnCallHistoryParams>) -> ApiResult<OnCallHistory> {
    let handle = call.context.tenant_handle()?;
    let params = call.params;
    let query = HistoryQuery {
        range_ms: past_range(&params.range, DAY_MS)?,
        events: parse_kinds(&params.event)
            .map_err(|error| ApiError::bad_request(format!("invalid event: {error}")))?,
        page: params.page,
        alertname: params.alertname,
        receiver: params.receiver,
        limit: check_limit(params.limit.unwrap_or(DEFAULT_LIMIT), MAX_LIMIT)?,
    };

    let (state, warnings) = read_state(&handle).await;
    let events = find_events(&handle, &state, query).await?.events;
    Ok(Envelope::new(OnCallHistory { events }, warnings))
}

fn parse_kinds(names: &[String]) -> Result<Vec<EventKind>, ValueError> {
    let names = names.iter().filter(|name| !name.is_empty());
    names.map(|name| EventKind::deserialize(StrDeserializer::<ValueError>::new(name))).collect()
}

pub(super) async fn post_feedback(call: ApiCall<(), AlertFeedbackRequest>) -> ApiResult<OnCallConfirmation> {
    let handle = call.context.tenant_handle()?;
    let request = call.body.read().await?;
    let feedback = AlertFeedback {
        verdict: request.verdict,
        page: request.page.unwrap_or_default(),
        alertname: request.alertname.unwrap_or_default(),
        comment: request.comment.unwrap_or_default(),
        actor: call.context.actor(request.by.as_deref()),
    };
    audit_detail("page", &feedback.page);
    audit_detail("alertname", &feedback.alertname);

    handle.update(move |transaction| record_feedback(transaction, feedback.clone())).await?;
    success(OnCallConfirmation {})
}

pub(super) async fn rank_noise(call: ApiCall<OnCallRangeParams>) -> ApiResult<NoiseRanking> {
    let handle = call.context.tenant_handle()?;
    let range_ms = past_range(&call.params, 7 * DAY_MS)?;
    let _permit = call.context.state.ranking_permits.acquire(&handle.tenant).await;
    let (state, mut warnings) = read_state(&handle).await;
    let (frequent, other): (Vec<_>, Vec<_>) =
        NOISE_EVENTS.iter().partition(|kind| FREQUENT_EVENTS.contains(kind));
    let mut events = Vec::new();
    for (kinds, limit, subject) in [
        (frequent, MAX_FREQUENT_EVENTS, "alerts and notifications"),
        (other, MAX_OTHER_EVENTS, "pages and feedback"),
    ] {
        let query =
            HistoryQuery { range_ms: range_ms.clone(), events: kinds, limit, ..HistoryQuery::default() };
        let result = find_events(&handle, &state, query).await?;
        if result.is_truncated {
            warnings.push(format!(
                "the ranking uses only the newest {limit} events about {subject}; shorten the time range"
            ));
        }
        events.extend(result.events);
    }

    let rules = blocking(move || rank_rules(&events)).await;
    Ok(Envelope::new(NoiseRanking { rules }, warnings))
}

/// Returns the state and the warnings about it. The logs stay readable without the metadata service.
async fn read_state(handle: &TenantHandle) -> (TenantState, Vec<String>) {
    match handle.read().await {
        Ok(snapshot) => {
            (snapshot.state, Vec::from_iter(snapshot.is_detached.then(|| DETACHED_WARNING.to_owned())))
        }
        Err(error) => (TenantState::default(), vec![format!("the newest events may be missing: {error}")]),
    }
}

/// Combines the events in the logs with those in `state`, so that a client sees its own changes. An event
/// leaves the state only after it has been written, so none is missed if the state was read first.
async fn find_events(
    handle: &TenantHandle,
    state: &TenantState,
    query: HistoryQuery,
) -> Result<HistoryResult, Error> {
    let written = query.run(handle.deps.backend.as_ref(), &handle.tenant).await?;
    let batches = state.history.clone();
    let combine = move || {
        let unwritten = batches.values().rev().flat_map(|batch| batch.unpack().into_iter().rev());
        let unwritten = unwritten
            .filter(|event| query.range_ms.contains(&event.time.as_millisecond()) && query.matches(event));
        let mut ids = HashSet::new();
        let events = unwritten.take(query.limit).chain(written.events);
        let mut events: Vec<_> = events.filter(|event| ids.insert(event.id.clone())).collect();
        // The sort is stable, so the events of one commit stay in order.
        events.sort_by_key(|event| Reverse(event.time));
        let is_truncated = written.is_truncated || events.len() >= query.limit;
        events.truncate(query.limit);
        HistoryResult { events, is_truncated }
    };
    Ok(blocking(combine).await)
}
