//! Finds the problems of incidents that are no longer found only because the data that would show them is missing.

use std::collections::BTreeSet;

use tricord_api::types::entities::EntityId;
use tricord_api::types::incidents::Incident;
use tricord_api::types::inspection::{Finding, FindingKind};
use tricord_correlation::period::{MAX_SCRAPE_INTERVAL_MS, MINUTE_MS, Period};
use tricord_correlation::reader::service_entity;
use tricord_correlation::resource::any_of;
use tricord_engine::Error;
use tricord_model::Signal;
use tricord_promql::value::EvalGrid;

use super::context::InspectionContext;
use super::missing_data::is_silent_source;
use super::rule_results::load_sent;
use super::sources::{
    MAX_STOP_SPREAD_MS, MAX_USUAL_SILENCE_MS, MIN_OUTAGE_SHARE, SourceActivity, list_hosts, list_sources,
};
use crate::matching::{involved_services, is_ongoing, is_same_entity, is_same_problem};

/// Returns the time after which data shows that the silence of a finding has ended.
fn find_return_ms(context: &InspectionContext<'_>, finding: &Finding) -> i64 {
    let onset_ms = finding.onset_s.unwrap_or_default() * 1000;
    (onset_ms + MINUTE_MS).max(context.window.end_ms - MAX_USUAL_SILENCE_MS)
}

/// Returns whether the sources that are still missing are too few for an outage. Others may have replaced them.
async fn has_outage_ended(context: &InspectionContext<'_>, outage: &Finding) -> Result<bool, Error> {
    let signal = Signal::ALL.into_iter().find(|signal| signal.as_str() == outage.entity.name);
    let return_ms = find_return_ms(context, outage);
    let mut alive = list_sources(&context.sent, signal);
    alive.retain(|source| source.last_seen_ms() > return_ms);
    let alive: BTreeSet<EntityId> = alive.into_iter().map(|source| source.entity).collect();
    if alive.is_empty() {
        return Ok(false);
    }

    let onset_ms = outage.onset_s.unwrap_or_default() * 1000;
    let stop = Period { start_ms: onset_ms, end_ms: onset_ms }.widen(MAX_STOP_SPREAD_MS, MINUTE_MS);
    let entries = load_sent(context.session, stop).await?;
    let stopped = list_sources(&entries, signal);
    let missing = stopped.iter().filter(|source| !alive.contains(&source.entity)).count();
    Ok((missing as f64) < MIN_OUTAGE_SHARE * (missing + alive.len()) as f64)
}

/// Returns whether the services of an incident have requests, and their baseline has not expired.
fn can_compare_requests(context: &InspectionContext<'_>, incident: &Incident) -> Result<bool, Error> {
    let involved = involved_services(incident);
    let mut active = context.services.keys().map(service_entity);
    let has_requests =
        involved.is_empty() || active.any(|one| involved.iter().any(|own| is_same_entity(own, &one)));
    Ok(has_requests && incident.baseline.end_ms > context.session.horizon_ms()?)
}

/// Returns whether the health metric of a finding has stopped, if it has one. A condition can end with its metric.
async fn lacks_health_metric(
    context: &InspectionContext<'_>,
    incident: &Incident,
    finding: &Finding,
) -> Result<bool, Error> {
    let metrics = context.request.definitions.metrics.iter();
    let own = metrics.filter(|metric| metric.title == finding.check);
    let names = Vec::from_iter(own.flat_map(|metric| &metric.names));
    let has_stopped = !names.is_empty() && !names.iter().any(|name| context.reader.has_metric(name));
    if !has_stopped || finding.kind != FindingKind::Unavailable {
        return Ok(has_stopped);
    }

    // Staleness markers show that the last target or probe was removed.
    let end_ms = context.window.end_ms;
    let lookback_ms = (end_ms - incident.opened_s * 1000).max(0) + MAX_SCRAPE_INTERVAL_MS;
    let query = format!("group({{__name__=~{}}})", any_of(names));
    let result =
        context.session.evaluate_promql_with_lookback(&query, EvalGrid::instant(end_ms), lookback_ms).await;
    let unmarked = context.session.skip_over_limit("the search for removed targets", result)?;
    Ok(unmarked.is_none_or(|series| !series.is_empty()))
}

/// Returns the findings of ongoing incidents that are absent from `findings` without evidence of recovery.
#[tricord_runtime::boxed_future]
pub(super) async fn list_unconfirmed(
    context: &InspectionContext<'_>,
    findings: &[Finding],
) -> Result<Vec<Finding>, Error> {
    let mut absent: Vec<(&Incident, &Finding)> = Vec::new();
    for incident in context.incidents.iter().filter(|incident| is_ongoing(incident)) {
        let known = [&incident.cause].into_iter().chain(&incident.related);
        let gone = known.filter(|known| !findings.iter().any(|finding| is_same_problem(known, finding)));
        absent.extend(gone.map(|known| (incident, known)));
    }

    let mut senders: Vec<SourceActivity<'_>> = Vec::new();
    if absent.iter().any(|(_, known)| is_silent_source(known)) {
        senders.extend(list_sources(&context.sent, None));
        senders.extend(list_hosts(&context.sent, None));
    }

    let mut unconfirmed = Vec::new();
    for (incident, known) in absent {
        let is_confirmed = match known.kind {
            FindingKind::IngestionOutage => has_outage_ended(context, known).await?,
            FindingKind::Harm if is_same_problem(known, &incident.cause) => {
                can_compare_requests(context, incident)?
            }
            FindingKind::Unavailable | FindingKind::Saturation => {
                !lacks_health_metric(context, incident, known).await?
            }
            _ if is_silent_source(known) => {
                let return_ms = find_return_ms(context, known);
                senders
                    .iter()
                    .any(|one| one.last_seen_ms() > return_ms && is_same_entity(&one.entity, &known.entity))
            }
            _ => true,
        };
        if !is_confirmed {
            unconfirmed.push(known.clone());
        }
    }
    Ok(unconfirmed)
}
