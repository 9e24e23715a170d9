//! Counts the failed calls that never reached a service. A service that is down sends no spans for them.
//!
//! This needs the structure of traces, so counts of failures first narrow the search to a few steps. Without a traced
//! caller, the calls are estimated from the [downtime](crate::downtime).

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tricord_engine::Error;
use tricord_fragment::operation_stats::{OperationField, OperationRole};
use tricord_model::text::quote;

use crate::definitions::EntityDefinitions;
use crate::downtime::{MAX_QUERY_MS, STEP_MS, estimate_lost_requests, read_down_shares, select_targets};
use crate::period::Period;
use crate::reader::{CallTarget, EntityDirectory, Operation, OperationOptions, SystemReader, Timeline};
use crate::resource::{ServiceId, ServiceSelectors};
use crate::session::CorrelationSession;
use crate::significance::quantile;

const FAILED_CALL: &str = "kind = client && status = error";
/// The callers and their addresses are read from a sample of the spans around the service's last request.
const MAX_SAMPLE_SPANS: u64 = 20_000;
const MAX_CALL_SITES: usize = 50;
/// A call with a 4xx status has reached a server, even if the trace lacks its span.
const NOT_REJECTED: &str = "(span.http.response.status_code = nil || span.http.response.status_code >= 500) \
                            && (span.http.status_code = nil || span.http.status_code >= 500)";
/// The traces of at most this many steps are read.
const MAX_SCANNED_STEPS: usize = 8;
/// A step without requests is unusual if the median step has this many.
const MIN_USUAL_REQUESTS: f64 = 20.0;

/// The requests that the spans of a service lack.
#[derive(Default)]
pub struct MissedRequests {
    /// The failed calls that have no span of the service, by the end of their step.
    pub calls: BTreeMap<i64, f64>,
    /// The number of steps whose calls are estimated.
    pub estimated_steps: usize,
    /// The number of steps in which a busy service had no requests, and nothing shows whether it was down or idle.
    pub silent_steps: usize,
}

/// Cache of the samples in which several services find their callers, by time.
#[derive(Default)]
pub struct CallerCache(Mutex<BTreeMap<i64, Arc<Vec<Operation>>>>);

impl CallerCache {
    async fn load(
        &self,
        session: &CorrelationSession<'_>,
        end_ms: i64,
    ) -> Result<Arc<Vec<Operation>>, Error> {
        if let Some(known) = self.0.lock().get(&end_ms) {
            return Ok(Arc::clone(known));
        }

        let sample = Period { start_ms: end_ms, end_ms }.widen(2 * STEP_MS, STEP_MS);
        let directory = EntityDirectory::new(session.list_resources(sample).await?);
        let mut timeline = Timeline::default();
        timeline.push(sample, sample.duration_ms(), 1, MAX_SAMPLE_SPANS);
        let reader =
            SystemReader::without_metrics(session, EntityDefinitions::built_in()?, &directory, &timeline);

        let operations = Arc::new(reader.read_operations(OperationOptions::default()).await?.operations);
        self.0.lock().insert(end_ms, Arc::clone(&operations));
        Ok(operations)
    }
}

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

/// Finds the requests that did not reach one service.
pub struct MissedRequestSearch<'a> {
    /// The session of the queries.
    pub session: &'a CorrelationSession<'a>,
    /// The samples that earlier searches have read.
    pub callers: &'a CallerCache,
    /// Whether to count all failed calls to the service, which is a cheap upper bound.
    pub is_upper_bound: bool,
}

impl MissedRequestSearch<'_> {
    /// Searches a period, which must be a multiple of five minutes. If `endpoint` is not empty, only the calls that
    /// always go to that endpoint count. `request_condition` selects the requests that did arrive.
    ///
    /// # Errors
    /// Fails if a query exceeds a limit or times out, or if a shard is missing and partial results are not allowed.
    #[tricord_runtime::boxed_future]
    pub async fn run(
        &self,
        service: &ServiceId,
        endpoint: &str,
        request_condition: &str,
        period: Period,
    ) -> Result<MissedRequests, Error> {
        let session = self.session;
        let own = service.span_condition();
        let steps = Vec::from_iter(period.slices(period.duration_ms() / STEP_MS));
        let requests = count_in_steps(session, &format!("{{ {request_condition} }}"), period).await?;

        let last_ms =
            requests.iter().rposition(|count| *count > 0.0).map_or(period.end_ms, |step| steps[step].end_ms);
        let mut sites = find_call_sites(&self.callers.load(session, last_ms).await?, service, endpoint);
        if sites.len() > MAX_CALL_SITES {
            session.warn(format!(
                "counted the failed calls to {service} from only {MAX_CALL_SITES} callers and addresses"
            ));
            sites.truncate(MAX_CALL_SITES);
        }

        let failed = format!("{{ {FAILED_CALL} && {NOT_REJECTED} && (({})) }}", sites.join(") || ("));
        let mut calls = if sites.is_empty() {
            vec![0.0; steps.len()]
        } else {
            count_in_steps(session, &failed, period).await?
        };
        let down_shares = read_down_shares(session, &select_targets(service), period).await?;
        let is_unknown = |step: usize| down_shares.get(step).is_none_or(|share| share.is_nan());
        let silent_steps =
            find_silence(&requests).filter(|step| calls[*step] == 0.0 && is_unknown(*step)).count();

        // In a step without requests, no call has arrived. In the others, the service's failures explain some calls.
        let mut unclear =
            Vec::from_iter((0..steps.len()).filter(|step| calls[*step] > 0.0 && requests[*step] > 0.0));
        let mut estimated_steps = 0;
        if !self.is_upper_bound && !unclear.is_empty() {
            let errors =
                count_in_steps(session, &format!("{{ {request_condition} && status = error }}"), period)
                    .await?;
            unclear.iter().for_each(|step| calls[*step] -= errors[*step]);

            // The failures of unknown callers hide missed calls, even in a step in which both counts are equal.
            let is_equal = |step: &usize| calls[*step] == 0.0;
            unclear.sort_by(|a, b| is_equal(a).cmp(&is_equal(b)).then(calls[*b].total_cmp(&calls[*a])));
            let (scanned, others) = unclear.split_at(unclear.len().min(MAX_SCANNED_STEPS));

            let mut has_unknown_callers = false;
            for step in scanned {
                let missed =
                    count_in_steps(session, &format!("{{ {own} }} !<< {failed}"), steps[*step]).await?[0];
                has_unknown_callers |= missed > calls[*step];
                calls[*step] = missed;
            }
            estimated_steps =
                others.iter().filter(|step| has_unknown_callers || calls[**step] != 0.0).count();
        }

        for (count, lost) in calls.iter_mut().zip(estimate_lost_requests(&requests, &down_shares)) {
            if *count <= 0.0 && lost > 0.0 {
                *count = lost;
                estimated_steps += 1;
            }
        }

        let calls =
            steps.iter().map(|step| step.end_ms).zip(calls).filter(|(_, count)| *count > 0.0).collect();
        Ok(MissedRequests { calls, estimated_steps, silent_steps })
    }
}

/// Returns the steps without requests after the first request, if the service is usually busy.
fn find_silence(requests: &[f64]) -> impl Iterator<Item = usize> {
    let first = requests.iter().position(|count| *count > 0.0).unwrap_or(0);
    let end = requests.iter().rposition(|count| *count > 0.0).map_or(0, |last| last + 1);
    let is_busy = quantile(requests[first..end].iter().copied(), 0.5) >= Some(MIN_USUAL_REQUESTS);
    (first..requests.len()).filter(move |step| is_busy && requests[*step] == 0.0)
}

/// Returns the conditions for the kinds of calls that go only to the service or its endpoint.
fn find_call_sites(operations: &[Operation], service: &ServiceId, endpoint: &str) -> Vec<String> {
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
    named.into_iter().chain(is_exclusive.into_keys()).collect()
}
