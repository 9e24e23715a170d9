//! Applies deletes, erasures and retention to the text that incidents quote, and to their snapshots.
//!
//! A quote does not identify its log line or span, so an incident loses all of its quotes if any may be affected. It does
//! so before the data is deleted, because a repeated request would no longer find the data.

use std::time::Duration;

use tricord_api::types::causes::EvidenceKind;
use tricord_api::types::erasure::ErasureReport;
use tricord_api::types::incidents::Incident;
use tricord_correlation::period::{MINUTE_MS, Period};
use tricord_correlation::reader::count_lines_by_service;
use tricord_correlation::{CorrelationSession, QueryLanguage, deletion, snapshots};
use tricord_engine::erasure::TraceSelection;
use tricord_engine::{Engine, Error, delete};
use tricord_model::{DeletionSpec, DeletionTarget, Tenant};
use tricord_runtime::now_ms;

use crate::incidents::remove_expired_snapshots;
use crate::quotes::{quoted_period, quotes_before, quoting_evidence};
use crate::store;

/// The longest time by which the search for affected incidents delays a delete. The remaining ones count as affected.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(10);
/// A quoted span may start this long after its trace.
const MAX_TRACE_DURATION_MS: i64 = 15 * MINUTE_MS;

fn new_session<'a>(engine: &'a Engine, tenant: &Tenant) -> CorrelationSession<'a> {
    CorrelationSession::for_all_clusters(engine, tenant.clone(), now_ms())
}

/// Returns whether the queries of an incident's quotes find fewer log lines or failed spans than they did.
async fn has_lost_data(session: &CorrelationSession<'_>, incident: &Incident) -> Result<bool, Error> {
    for evidence in quoting_evidence(incident) {
        let count: f64 = match (evidence.language, evidence.kind, evidence.count) {
            (QueryLanguage::Logql, ..) => {
                count_lines_by_service(session, &evidence.query, evidence.period).await?.values().sum()
            }
            (QueryLanguage::Traceql, EvidenceKind::Errors, Some(_)) => {
                let query = format!("{} | count_over_time()", evidence.query);
                let series = session.evaluate_traceql_in_steps(&query, evidence.period, 1).await?;
                series.iter().flat_map(|series| &series.points).filter(|count| count.is_finite()).sum()
            }
            _ => continue,
        };
        if count.round() < evidence.count.unwrap_or(1) as f64 {
            return Ok(!session.has_outage());
        }
    }
    Ok(false)
}

/// Returns whether an incident may quote a line that a LogQL query selects in `period`, or one that is already gone.
async fn may_quote_lines(
    session: &CorrelationSession<'_>,
    incident: &Incident,
    query: &str,
    period: Period,
) -> Result<bool, Error> {
    // The events of Kubernetes are not in the streams of the service that they describe.
    let may_quote_events =
        quoting_evidence(incident).iter().any(|evidence| evidence.kind == EvidenceKind::NewLog);
    let text = serde_json::to_string(incident).unwrap_or_default();

    let counts = count_lines_by_service(session, query, period).await?;
    if counts.keys().any(|service| may_quote_events || text.contains(service.as_str())) {
        return Ok(true);
    }
    has_lost_data(session, incident).await
}

/// Like [`deletion::delete_records`], and also removes the quotes of deleted log lines.
///
/// # Errors
/// The errors of that function, and of reading and writing incidents.
#[tricord_runtime::boxed_future]
pub async fn delete_records(engine: &Engine, tenant: &Tenant, spec: &DeletionSpec) -> Result<bool, Error> {
    let mut ids = Vec::new();
    if let Some(query) = &spec.log_query {
        delete::check(engine, tenant, spec).await?;
        let session = new_session(engine, tenant);
        let incidents = store::load_stored(&session).await?;

        let session = session.with_timeout(SEARCH_TIMEOUT);
        for incident in incidents {
            let Some(quoted) = quoted_period(&incident) else { continue };
            let start_ms = quoted.start_ms.max(spec.start_ms);
            let end_ms = quoted.end_ms.min(spec.end_ms);

            // The range of a delete includes both of its ends.
            let period = Period { start_ms, end_ms }.widen(1, 1);
            if start_ms <= end_ms && may_quote_lines(&session, &incident, query, period).await.unwrap_or(true)
            {
                ids.push(incident.id);
            }
        }
    }

    store::redact(&new_session(engine, tenant), &ids).await?;
    let has_matched = deletion::delete_records(engine, tenant, spec).await?;
    // An inspection may have quoted the data again in the meantime.
    store::redact(&new_session(engine, tenant), &ids).await?;
    Ok(has_matched)
}

/// Like [`deletion::erase_traces`], and also removes the quotes of the incidents from the time of an erased trace.
///
/// # Errors
/// The errors of that function, and of reading and writing incidents.
#[tricord_runtime::boxed_future]
pub async fn erase_traces(
    engine: &Engine,
    tenant: &Tenant,
    selection: &TraceSelection,
    is_dry_run: bool,
) -> Result<ErasureReport, Error> {
    let mut incidents =
        if is_dry_run { Vec::new() } else { store::load_stored(&new_session(engine, tenant)).await? };
    if incidents.iter().all(|incident| quoted_period(incident).is_none()) {
        return deletion::erase_traces(engine, tenant, selection, is_dry_run).await;
    }

    let found = deletion::erase_traces(engine, tenant, selection, true).await?;
    let is_truncated = found.has_more || found.trace_count > found.traces.len() as u64;
    let has_trace = |quoted: Period| {
        let range = quoted.start_ms - MAX_TRACE_DURATION_MS..=quoted.end_ms;
        is_truncated || found.traces.iter().any(|trace| range.contains(&trace.start_ms))
    };
    incidents.retain(|incident| quoted_period(incident).is_some_and(has_trace));
    let ids: Vec<String> = incidents.into_iter().map(|incident| incident.id).collect();

    store::redact(&new_session(engine, tenant), &ids).await?;
    let report = deletion::erase_traces(engine, tenant, selection, false).await?;
    store::redact(&new_session(engine, tenant), &ids).await?;
    Ok(report)
}

/// Repeats a recorded deletion after a restore. It succeeds if the target does not exist.
///
/// # Errors
/// The errors of the original request.
#[tricord_runtime::boxed_future]
pub async fn repeat(engine: &Engine, tenant: &Tenant, target: &DeletionTarget) -> Result<(), Error> {
    match target {
        DeletionTarget::Records(spec) if spec.is_erasure() => {
            let selection = TraceSelection::Ids(spec.erased_traces.clone());
            erase_traces(engine, tenant, &selection, false).await.map(drop)
        }
        DeletionTarget::Records(spec) => delete_records(engine, tenant, spec).await.map(drop),
        DeletionTarget::Snapshot(id) => snapshots::discard(engine, tenant, id).await,
        DeletionTarget::Incident(id) => store::remove(&new_session(engine, tenant), id).await,
    }
}

/// Deletes the quotes and automatic snapshots that have expired at `time_ms`. Reads hide those past the retention horizon
/// in any case, so they are kept unless `is_past_grace` is set.
///
/// # Errors
/// Fails if a shard is missing or a query times out.
#[tricord_runtime::boxed_future]
pub async fn remove_expired(
    engine: &Engine,
    tenant: &Tenant,
    time_ms: i64,
    is_past_grace: bool,
) -> Result<(), Error> {
    let cutoff_ms = if is_past_grace { engine.settings().horizon_ms(tenant, time_ms) } else { i64::MIN };

    let incidents = store::load_stored(&new_session(engine, tenant)).await?;
    let mut ids = Vec::new();
    for incident in incidents {
        let session = new_session(engine, tenant).in_background();
        // Log retention rules and federation members remove data without a request to this proxy.
        let is_visible = !quotes_before(&incident, session.horizon_ms()?);
        if quotes_before(&incident, cutoff_ms)
            || (is_visible && has_lost_data(&session, &incident).await.unwrap_or(false))
        {
            ids.push(incident.id);
        }
    }
    store::redact(&new_session(engine, tenant), &ids).await?;

    remove_expired_snapshots(engine, tenant, time_ms, cutoff_ms).await
}
