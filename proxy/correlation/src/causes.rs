//! Root cause analysis: compares a window with a baseline, and ranks the services whose behavior changed.
//!
//! 1. [`loader`] loads a bounded number of traces of the affected service from both periods, with their log
//!    lines. The services that those requests reach are the candidates.
//! 2. Each detector turns one kind of change into [`finding::Finding`]s: [`latency`], [`behavior`],
//!    [`errors`], [`error_logs`], [`resource_usage`] and [`cpu_profile`]. A finding's score is its statistical
//!    surprise divided by its detector's threshold, so a score of 1 is just significant.
//! 3. [`ranking`] orders the services by their strongest finding. Scores are not summed, because a fault
//!    usually appears in only one signal. [`cause`] narrows each suspect to an instance, a call or a change,
//!    and [`node`] combines the services that are affected on the same node.
//!
//! Nothing is trained or configured. No step depends on how the data is sharded, so a cluster returns the
//! same result as a single process.

mod behavior;
mod cause;
mod cpu_profile;
mod error_logs;
mod errors;
mod finding;
mod latency;
mod loader;
mod node;
mod phrases;
mod ranking;
mod resource_usage;
mod sample;

use futures::FutureExt;
use tricord_api::types::causes::{CausesReport, CausesVerdict, SampledPeriod};
use tricord_api::types::changes::Change;
use tricord_model::Signal;
use tricord_proxy_engine::Error;

use crate::changes::list_changes;
use crate::period::{MINUTE_MS, Period};
use crate::resource::ServiceId;
use crate::session::CorrelationSession;
use loader::{SampleOptions, load_sample};
use sample::{SampleComparison, TraceSample};

/// The length of the default baseline.
const DEFAULT_BASELINE_MS: i64 = 60 * MINUTE_MS;
/// The time between the default baseline and the window, because an incident may start before the window.
const DEFAULT_BASELINE_GAP_MS: i64 = 30 * MINUTE_MS;
/// If the default baseline has fewer traces, it moves closer to the window.
const MIN_DEFAULT_BASELINE_TRACES: usize = 30;
/// Newer traces are not sampled. Their spans and log lines may still be in transit, and would seem to have
/// vanished.
const EXPORT_DELAY_MS: i64 = 15_000;
/// The longest time between a change and the window for which the change is a suspect.
const MAX_CHANGE_AGE_MS: i64 = 60 * MINUTE_MS;
/// The most namespaces and environments whose errors are counted if the request does not select one.
const MAX_SCOPES: usize = 5;
const WINDOW_SAMPLE: SampleOptions = SampleOptions { slices: 10, failed_only: false };
const BASELINE_SAMPLE: SampleOptions = SampleOptions { slices: 20, failed_only: false };

/// The symptom to explain.
#[derive(Clone, Debug)]
pub struct CausesRequest {
    /// The service in which the problem is observed.
    pub service: ServiceId,
    /// The period with the problem.
    pub window: Period,
    /// A period without the problem. By default, it is an hour before the window.
    pub baseline: Option<Period>,
    /// The time of the request, in Unix milliseconds.
    pub now_ms: i64,
}

/// Ranks the likely causes of a problem in a service.
///
/// # Errors
/// Fails if the baseline overlaps the window, if a query exceeds a limit or times out, or if a shard is
/// missing and partial results are not allowed.
#[tricord_runtime::boxed_future]
pub async fn find_causes(
    session: &CorrelationSession<'_>,
    request: &CausesRequest,
) -> Result<CausesReport, Error> {
    let CausesRequest { service, window, baseline, now_ms } = request;
    if baseline.is_some_and(|baseline| baseline.start_ms < window.end_ms && window.start_ms < baseline.end_ms)
    {
        return Err(Error::BadData("the baseline must not overlap the window".to_owned()));
    }
    let exported_ms = window.end_ms.min(now_ms - EXPORT_DELAY_MS);
    if exported_ms <= window.start_ms {
        let delay_s = EXPORT_DELAY_MS / 1000;
        return Err(Error::BadData(format!(
            "the window must start more than {delay_s} seconds ago, because newer data may be incomplete"
        )));
    }
    let sampled_window = Period { end_ms: exported_ms, ..*window };
    let load_baseline = async {
        match baseline {
            Some(baseline) => load_sample(session, service, *baseline, BASELINE_SAMPLE).await,
            None => load_default_baseline(session, service, *window).await,
        }
    };
    let (window, baseline) =
        futures::try_join!(load_sample(session, service, sampled_window, WINDOW_SAMPLE), load_baseline)?;
    let samples = SampleComparison { window, baseline };
    let [window, baseline] = [&samples.window, &samples.baseline]
        .map(|sample| SampledPeriod { period: sample.period, traces: sample.trace_count() });

    let mut causes = Vec::new();
    if window.traces == 0 || baseline.traces == 0 {
        let period = if window.traces == 0 { "window" } else { "baseline" };
        session
            .warn(format!("the {period} has no traces of service {service}, so there is nothing to compare"));
    } else {
        let matching = samples.window.services().into_iter().filter(|other| service.matches(other));
        let error_checks: Vec<_> =
            matching.take(MAX_SCOPES).map(|service| errors::detect(session, service, &samples)).collect();
        let (errors, error_logs, usage, functions, changes) = futures::try_join!(
            futures::future::try_join_all(error_checks),
            error_logs::detect(session, &samples),
            resource_usage::detect(session, &samples),
            cpu_profile::detect(session, &samples).boxed(),
            list_recent_changes(session, &samples),
        )?;
        let mut findings: Vec<_> =
            errors.into_iter().flatten().chain(error_logs).chain(usage).chain(functions).collect();
        causes = tricord_runtime::blocking_when(true, move || {
            findings.extend(latency::detect(&samples));
            findings.extend(behavior::detect(&samples));
            ranking::rank(findings, &samples, &changes)
        })
        .await;
    }
    let verdict = if causes.is_empty() { CausesVerdict::Inconclusive } else { CausesVerdict::Found };
    Ok(CausesReport { verdict, causes, window, baseline })
}

/// Returns the changes since the middle of the baseline, newest first. An earlier change affects most of the
/// baseline too, so it cannot explain a difference.
async fn list_recent_changes(
    session: &CorrelationSession<'_>,
    samples: &SampleComparison,
) -> Result<Vec<Change>, Error> {
    let (window, baseline) = (samples.window.period, samples.baseline.period);
    let middle_ms = baseline.start_ms.midpoint(baseline.end_ms);
    let start_ms = middle_ms.clamp(window.start_ms - MAX_CHANGE_AGE_MS, window.start_ms).max(0);
    let changes = list_changes(session, Period { start_ms, ..window }).await;
    Ok(session.skip_over_limit("changes", changes)?.unwrap_or_default())
}

/// Loads the hour before the gap or, for a service with less history, the older half of its history. The whole
/// history is the last resort, because its end may already have the problem.
async fn load_default_baseline(
    session: &CorrelationSession<'_>,
    service: &ServiceId,
    window: Period,
) -> Result<TraceSample, Error> {
    let end_ms = window.start_ms - DEFAULT_BASELINE_GAP_MS;
    let earlier = Period::new("baseline", end_ms - DEFAULT_BASELINE_MS, end_ms)?;
    let mut best = load_sample(session, service, earlier, BASELINE_SAMPLE).await?;
    if best.trace_count() >= MIN_DEFAULT_BASELINE_TRACES {
        return Ok(best);
    }
    let history = Period { end_ms: window.start_ms, ..earlier };
    let entries = session.list_resources(history).await?;
    let own = entries
        .iter()
        .filter(|entry| entry.signal == Signal::Traces && service.matches(&ServiceId::from(&entry.resource)));
    let Some(first_ms) = own.map(|entry| entry.first_seen_ms).min() else { return Ok(best) };
    let start_ms = first_ms.max(history.start_ms);
    for end_ms in [start_ms.midpoint(history.end_ms), history.end_ms] {
        if best.trace_count() < MIN_DEFAULT_BASELINE_TRACES && start_ms < end_ms {
            let sample = load_sample(session, service, Period { start_ms, end_ms }, BASELINE_SAMPLE).await?;
            best = std::cmp::max_by_key(best, sample, TraceSample::trace_count);
        }
    }
    Ok(best)
}
