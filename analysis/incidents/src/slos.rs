//! Service level objectives, with their error budgets and burn rates.
//!
//! Only the definition of an SLO is stored, as a document of the tenant. Its figures are computed from the stored spans or
//! samples, so a new or changed SLO has its whole history at once. Events are counted and then divided; ratios are never
//! averaged.

mod burn_rate;
mod counter;
mod definition;
mod import;
mod increments;

use futures::{StreamExt, TryStreamExt, stream};
use tricord_api::types::inspection::Finding;
use tricord_api::types::slos::{Slo, SloDefinition, SloPoint, SloStatus};
use tricord_correlation::missed_requests::{CallerCache, MissedRequestSearch};
use tricord_correlation::period::{MINUTE_MS, Period};
use tricord_correlation::session::CorrelationSession;
use tricord_correlation::wording::format_date_and_time;
use tricord_engine::Error;
use tricord_engine::edit_lock::{ETag, Precondition, check_precondition};

use counter::{EventCounter, EventCounts};
pub use definition::{MAX_PERIOD_DAYS, check_definition, parse_definition};

const DOCUMENT_KIND: &str = "slos";
const MAX_SLOS: usize = 200;
const CONCURRENCY: usize = 4;
/// The number of steps of a history. Steps without events at its start are replaced by finer steps.
const HISTORY_STEPS: i64 = 120;
const MIN_COVERED_SHARE: f64 = 0.95;
/// A smaller remaining budget is the rounding error of an objective that is exactly met.
const BUDGET_EPSILON: f64 = 1e-9;

async fn load(session: &CorrelationSession<'_>) -> Result<Vec<(String, SloDefinition)>, Error> {
    session.list_documents(DOCUMENT_KIND).await
}

fn not_found(name: &str) -> Error {
    let name: String = name.chars().take(128).collect();
    Error::NotFound(format!("SLO {name:?} does not exist; GET /api/v1/slos lists the SLOs"))
}

/// Returns the tag that `If-Match` must have to change an SLO.
#[must_use]
pub fn etag(definition: &SloDefinition) -> ETag {
    ETag::from_content(&serde_json::to_vec(definition).unwrap_or_default())
}

/// Turns the failure of one SLO's queries into a warning, so that it does not hide the others.
fn skip_failed<T>(
    session: &CorrelationSession<'_>,
    name: &str,
    result: Result<T, Error>,
) -> Result<Option<T>, Error> {
    let result = result.map_err(|error| match error {
        Error::BadData(reason) => Error::Execution(reason),
        error => error,
    });
    session.skip_over_limit(&format!("SLO {name}"), result)
}

/// Returns the steps with their events, from the first step that has any.
async fn load_history(
    counter: &EventCounter<'_>,
    period: Period,
) -> Result<Vec<(Period, EventCounts)>, Error> {
    let mut step_ms = period.duration_ms() / HISTORY_STEPS;
    let mut steps = HISTORY_STEPS;
    loop {
        let counts = counter.count(period.end_ms, step_ms, steps, period.duration_ms()).await?;
        let empty =
            counts.iter().take_while(|counts| counts.total == 0.0 && counts.bad == 0.0).count() as i64;
        let used_ms = (steps - empty) * step_ms;

        let finer_step_ms =
            ((used_ms / HISTORY_STEPS / MINUTE_MS + 1) * MINUTE_MS).max(counter.min_step_ms());
        if used_ms == 0 || 4 * finer_step_ms > step_ms {
            let ends = (0..steps).map(|step| period.end_ms - (steps - 1 - step) * step_ms);
            return Ok(ends
                .map(|end_ms| Period { start_ms: end_ms - step_ms, end_ms })
                .zip(counts)
                .skip(empty as usize)
                .collect());
        }
        step_ms = finer_step_ms;
        steps = (used_ms + step_ms - 1) / step_ms;
    }
}

/// Returns the time from the first to the last step with events, and warns if that is much less than the period.
fn check_coverage(
    counter: &EventCounter<'_>,
    period: Period,
    steps: &[(Period, EventCounts)],
) -> Option<Period> {
    let active = steps.iter().filter(|(_, counts)| counts.total > 0.0).map(|(step, _)| *step);
    let Some(covered) = active.reduce(|first, last| Period { end_ms: last.end_ms, ..first }) else {
        counter.warn("the period has no events; check the names in the definition");
        return None;
    };

    if (covered.duration_ms() as f64) < MIN_COVERED_SHARE * period.duration_ms() as f64 {
        let [start, end] = [covered.start_ms, covered.end_ms].map(format_date_and_time);
        counter.warn(&format!(
            "the figures cover only {start} to {end}; the rest of the period has no data, or it has expired"
        ));
    }
    Some(covered)
}

async fn compute_status(
    session: &CorrelationSession<'_>,
    callers: &CallerCache,
    name: &str,
    definition: &SloDefinition,
    time_ms: i64,
) -> Result<SloStatus, Error> {
    let period = definition::period_until(definition, time_ms)?;
    let search = MissedRequestSearch { session, callers, is_upper_bound: false };
    let counter = EventCounter::new(search, name, definition, period).await?;
    let unknown_ms = counter.check_unknown_events(period).await?;

    let steps = load_history(&counter, period).await?;
    let burn_rates = burn_rate::measure(&counter, definition, period.end_ms, true).await?;

    let covered = check_coverage(&counter, period, &steps);
    let sum = EventCounts::sum(steps.iter().map(|(_, counts)| *counts));
    let budget = sum.total * definition::allowed_share(definition);
    let remaining = |bad: f64| {
        let share = if bad > 0.0 && budget > 0.0 { 1.0 - bad / budget } else { 1.0 };
        if share.abs() < BUDGET_EPSILON { 0.0 } else { share }
    };

    // An outage in the unknown time would decide whether the objective is met.
    let unknown_share = covered.map_or(0.0, |covered| unknown_ms as f64 / covered.duration_ms() as f64);
    let is_undecided =
        (0.0..unknown_share / definition::allowed_share(definition)).contains(&remaining(sum.bad));

    let mut used = 0.0;
    let history = steps.into_iter().map(|(step, EventCounts { total, bad })| {
        used += bad;
        SloPoint { time_s: step.end_ms / 1000, total, bad, budget_remaining: remaining(used) }
    });

    Ok(SloStatus {
        period,
        total: sum.total,
        covered,
        bad: sum.bad,
        compliance: (sum.total > 0.0 && !is_undecided).then(|| 100.0 * (1.0 - sum.bad / sum.total)),
        budget_remaining: remaining(sum.bad),
        burn_rates,
        history: history.collect(),
        language: counter.language,
        bad_query: counter.bad_query,
        total_query: counter.total_query,
    })
}

async fn with_status(
    session: &CorrelationSession<'_>,
    callers: &CallerCache,
    name: String,
    definition: SloDefinition,
    time_ms: i64,
) -> Result<Slo, Error> {
    let status =
        skip_failed(session, &name, compute_status(session, callers, &name, &definition, time_ms).await)?;
    Ok(Slo { name, definition, status })
}

/// Returns all SLOs with their figures at `time_ms`.
///
/// # Errors
/// Fails if a query times out, or if a shard is missing and partial results are not allowed.
#[tricord_runtime::boxed_future]
pub async fn list(session: &CorrelationSession<'_>, time_ms: i64) -> Result<Vec<Slo>, Error> {
    let callers = CallerCache::default();
    let definitions = load(session).await?.into_iter();
    let slos: Vec<_> = definitions
        .map(|(name, definition)| with_status(session, &callers, name, definition, time_ms))
        .collect();
    stream::iter(slos).buffered(CONCURRENCY).try_collect().await
}

/// Returns one SLO with its figures at `time_ms`.
///
/// # Errors
/// [`Error::NotFound`] if there is none, and the errors of [`list`].
#[tricord_runtime::boxed_future]
pub async fn find(session: &CorrelationSession<'_>, name: &str, time_ms: i64) -> Result<Slo, Error> {
    let found = load(session).await?.into_iter().find(|(other, _)| other == name);
    let (name, definition) = found.ok_or_else(|| not_found(name))?;
    with_status(session, &CallerCache::default(), name, definition, time_ms).await
}

/// Creates or replaces an SLO, and returns it with its figures at `time_ms`.
///
/// # Errors
/// [`Error::BadData`] if the SLO is invalid or the tenant has too many, and [`Error::PreconditionFailed`].
#[tricord_runtime::boxed_future]
pub async fn put(
    session: &CorrelationSession<'_>,
    name: &str,
    definition: SloDefinition,
    precondition: &Precondition,
    time_ms: i64,
) -> Result<Slo, Error> {
    definition::validate(name, &definition)?;

    let store = async {
        let all = load(session).await?;
        let current = all.iter().find(|(other, _)| other == name).map(|(_, current)| etag(current));
        check_precondition(precondition, current)?;
        if current.is_none() && all.len() >= MAX_SLOS {
            return Err(Error::BadData(format!(
                "the tenant has reached the limit of {MAX_SLOS} SLOs; delete one"
            )));
        }
        session.put_document(DOCUMENT_KIND, name, &definition).await
    };
    session.edit_documents(DOCUMENT_KIND, precondition, Box::pin(store)).await?;

    // The SLO is stored, so the request must succeed.
    let result = compute_status(session, &CallerCache::default(), name, &definition, time_ms).await;
    let status = result
        .inspect_err(|error| session.warn(format!("cannot compute the figures of the SLO: {error}")))
        .ok();
    Ok(Slo { name: name.to_owned(), definition, status })
}

/// Deletes an SLO. It returns the definition, from which the SLO can be restored with its whole history.
///
/// # Errors
/// [`Error::NotFound`] if there is none, and [`Error::PreconditionFailed`].
#[tricord_runtime::boxed_future]
pub async fn delete(
    session: &CorrelationSession<'_>,
    name: &str,
    precondition: &Precondition,
) -> Result<Slo, Error> {
    let mut current = None;
    let remove = async {
        current = load(session).await?.into_iter().find(|(other, _)| other == name);
        check_precondition(precondition, current.as_ref().map(|(_, definition)| etag(definition)))?;
        session.remove_document(DOCUMENT_KIND, name).await
    };
    session.edit_documents(DOCUMENT_KIND, precondition, Box::pin(remove)).await?;

    let (name, definition) = current.ok_or_else(|| not_found(name))?;
    Ok(Slo { name, definition, status: None })
}

/// Returns the number of SLOs, and a finding for each that uses its budget too fast.
#[tricord_runtime::boxed_future]
pub(crate) async fn find_burning(
    session: &CorrelationSession<'_>,
    time_ms: i64,
) -> Result<(usize, Vec<Finding>), Error> {
    let slos = load(session).await?;
    let callers = CallerCache::default();
    let mut findings = Vec::new();
    for (name, definition) in &slos {
        let result = burn_rate::check(session, &callers, name, definition, time_ms).await;
        findings.extend(skip_failed(session, name, result)?.flatten());
    }
    Ok((slos.len(), findings))
}
