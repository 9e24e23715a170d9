//! Counts the failed calls that never reached a service. A service that is down sends no spans for them.
//!
//! This needs the structure of traces, so roll-ups first narrow the search to the times of possible outages.

use std::collections::BTreeMap;
use std::ops::Range;

use tricord_fragment::operation_stats::{OperationField, OperationRole};
use tricord_model::Signal;
use tricord_model::text::quote;
use tricord_proxy_engine::Error;

use crate::definitions::EntityDefinitions;
use crate::period::{MINUTE_MS, Period};
use crate::reader::{CallTarget, EntityDirectory, OperationOptions, SystemReader, Timeline};
use crate::resource::{REQUEST_SPAN, ServiceId, ServiceSelectors};
use crate::session::CorrelationSession;
use crate::significance::quantile;

const FAILED_CALL: &str = "kind = client && status = error";
/// The callers and their addresses are read from a sample of the spans that are this close to the service's last one.
const SAMPLE_MARGIN_MS: i64 = 5 * MINUTE_MS;
const MAX_SAMPLE_SPANS: u64 = 20_000;
const MAX_CALL_SITES: usize = 50;
/// A call with a 4xx status has reached a server, even if the trace lacks its span.
const NOT_REJECTED: &str = "(span.http.response.status_code = nil || span.http.response.status_code >= 500) \
                            && (span.http.status_code = nil || span.http.status_code >= 500)";
const STEP_MS: i64 = 5 * MINUTE_MS;
/// The members of a federation limit the steps of a query.
const MAX_QUERY_MS: i64 = 10_000 * STEP_MS;
/// A step may have an outage if its failed calls exceed the median by this factor.
const MIN_FAILURE_FACTOR: f64 = 2.0;
/// With more possible outages, the closest ones are read together.
const MAX_SCANS: usize = 12;

async fn count_in_steps(
    session: &CorrelationSession<'_>,
    query: &str,
    period: Period,
) -> Result<Vec<f64>, Error> {
    let query = format!("{query} | count_over_time()");
    let mut counts = Vec::new();
    for start_ms in (period.start_ms..period.end_ms).step_by(MAX_QUERY_MS as usize) {
        let part = Period { start_ms, end_ms: period.end_ms.min(start_ms + MAX_QUERY_MS) };
        let steps = (part.duration_ms() / STEP_MS) as usize;
        let series = session.evaluate_traceql_in_steps(&query, part, steps).await?;
        counts.extend((0..steps).map(|step| series.iter().map(|one| one.points[step].max(0.0)).sum::<f64>()));
    }
    Ok(counts)
}

/// Returns the ranges of steps in which unusually many calls failed, or which follow the service's last request.
fn find_possible_outages(failures: &[f64], requests: &[f64]) -> Vec<Range<usize>> {
    let usual = quantile(failures.iter().copied(), 0.5).unwrap_or(0.0);
    let last_served = requests.iter().rposition(|count| *count > 0.0);
    let is_possible = |step: &usize| {
        failures[*step] > if Some(*step) > last_served { 0.0 } else { MIN_FAILURE_FACTOR * usual }
    };
    let steps: Vec<usize> = (0..failures.len()).filter(is_possible).collect();

    let mut gaps: Vec<usize> = steps.windows(2).map(|pair| pair[1] - pair[0]).collect();
    gaps.sort_unstable();
    let max_gap = gaps.into_iter().nth_back(MAX_SCANS - 1).unwrap_or(1);
    steps.chunk_by(|a, b| b - a <= max_gap).map(|run| run[0]..run[run.len() - 1] + 1).collect()
}

/// Returns the failed calls to a service that have no span of the service, by the end of their step. If `endpoint` is not
/// empty, only the calls that always go to that endpoint count. `period` must be a multiple of five minutes.
///
/// # Errors
/// Fails if a query exceeds a limit or times out, or if a shard is missing and partial results are not allowed.
#[tricord_runtime::boxed_future]
pub async fn count_missed_requests(
    session: &CorrelationSession<'_>,
    service: &ServiceId,
    endpoint: &str,
    period: Period,
) -> Result<BTreeMap<i64, f64>, Error> {
    let own = service.span_condition();
    let failures = count_in_steps(session, &format!("{{ {FAILED_CALL} }}"), period).await?;
    let requests = count_in_steps(session, &format!("{{ {own} && {REQUEST_SPAN} }}"), period).await?;
    let outages = find_possible_outages(&failures, &requests);

    let mut missed = BTreeMap::new();
    if outages.is_empty() {
        return Ok(missed);
    }

    let mut sites = find_call_sites(session, service, endpoint, period).await?;
    if sites.len() > MAX_CALL_SITES {
        session.warn(format!(
            "counted the failed calls to {service} from only {MAX_CALL_SITES} callers and addresses"
        ));
        sites.truncate(MAX_CALL_SITES);
    }

    let failed = format!("{FAILED_CALL} && {NOT_REJECTED} && (({}))", sites.join(") || ("));
    for steps in outages {
        let [start_ms, end_ms] = [steps.start, steps.end].map(|step| period.start_ms + step as i64 * STEP_MS);
        let outage = Period { start_ms, end_ms };
        if !sites.is_empty() && session.has_spans(&failed, outage).await? {
            let counts = count_in_steps(session, &format!("{{ {own} }} !<< {{ {failed} }}"), outage).await?;
            missed.extend((1..).map(|step| start_ms + step * STEP_MS).zip(counts));
        }
    }
    Ok(missed)
}

/// Returns the conditions for the kinds of calls that go only to the service or its endpoint.
async fn find_call_sites(
    session: &CorrelationSession<'_>,
    service: &ServiceId,
    endpoint: &str,
    period: Period,
) -> Result<Vec<String>, Error> {
    let directory = EntityDirectory::new(session.list_resources(period).await?);
    let traced = directory
        .entries()
        .iter()
        .filter(|entry| entry.signal == Signal::Traces && service.matches(&ServiceId::from(&entry.resource)));
    let last_ms = traced.map(|entry| entry.last_seen_ms).max().unwrap_or(i64::MAX).min(period.end_ms);
    let sample = Period { start_ms: last_ms, end_ms: last_ms }.widen(SAMPLE_MARGIN_MS, SAMPLE_MARGIN_MS);

    let mut timeline = Timeline::default();
    timeline.push(sample, sample.duration_ms(), 1, MAX_SAMPLE_SPANS);
    let reader =
        SystemReader::without_metrics(session, EntityDefinitions::built_in()?, &directory, &timeline);
    let operations = reader.read_operations(OperationOptions::default()).await?.operations;

    let mut is_exclusive: BTreeMap<String, bool> = BTreeMap::new();
    for call in operations.iter().filter(|operation| operation.role == OperationRole::Call) {
        let condition = if endpoint.is_empty() && !call.address.is_empty() {
            call.span_condition()
        } else {
            call.named_span_condition()
        };
        let Some(condition) = condition else { continue };

        let is_match = match &call.target {
            CallTarget::Service(callee, called) => {
                service.matches(callee) && (endpoint.is_empty() || **called == *endpoint)
            }
            _ => false,
        };
        *is_exclusive.entry(condition + &call.field_condition(OperationField::Port)).or_insert(true) &=
            is_match;
    }

    // Callers that were idle during the sample can still name the service.
    let name = quote(&service.name);
    let is_unique = service.namespace.is_empty() && service.environment.is_empty() && endpoint.is_empty();
    let named = is_unique.then(|| format!("span.peer.service = {name} || span.server.address = {name}"));

    is_exclusive.retain(|_, is_exclusive| *is_exclusive);
    Ok(named.into_iter().chain(is_exclusive.into_keys()).collect())
}
