//! Finds the jobs that have missed a heartbeat or reported a failure.
//!
//! A run is stored only as samples, and can be older than the retention. Continuous inspection therefore copies the last run of
//! each job to a document, the **checkpoint**, once an hour. A read needs only the checkpoint and the samples after it.

use std::collections::BTreeMap;

use tricord_api::types::causes::{CauseEvidence, EvidenceKind};
use tricord_api::types::entities::EntityId;
use tricord_api::types::heartbeats::{
    CREATED_TIME, EXIT_CODE, GRACE, HeartbeatList, HeartbeatStatus, JobHeartbeat, LAST_TIME, NAME_LABEL,
    PERIOD,
};
use tricord_api::types::inspection::{Finding, FindingKind, Severity};
use tricord_correlation::QueryLanguage;
use tricord_correlation::period::{DAY_MS, HOUR_MS, MAX_SCRAPE_INTERVAL_MS, MINUTE_MS, Period};
use tricord_correlation::resource::any_of;
use tricord_correlation::session::CorrelationSession;
use tricord_correlation::wording::{format_since, new_finding};
use tricord_engine::Error;
use tricord_model::Labels;
use tricord_model::text::quote;
use tricord_promql::value::EvalGrid;

use super::IngestionState;
use super::context::InspectionContext;
use super::removals::cluster_name;

pub(super) const MISSED_CHECK: &str = "missed heartbeat";
pub(super) const FAILED_CHECK: &str = "failed run";

const DOCUMENT_KIND: &str = "heartbeats";
const DOCUMENT_NAME: &str = "checkpoint";
const CHECKPOINT_INTERVAL_MS: i64 = HOUR_MS;
/// A read starts this long before the checkpoint, which covers slow writes and clock skew.
const OVERLAP_MS: i64 = 10 * MINUTE_MS;
/// The longest period plus the longest grace time.
const MAX_RUN_AGE_MS: i64 = 1_460 * DAY_MS;
/// An incident reads the data around its onset, so an earlier onset is moved to this age.
const MAX_ONSET_AGE_MS: i64 = 15 * MINUTE_MS;

/// The time of the checkpoint, and the values of [`LAST_TIME`] and [`EXIT_CODE`] by the labels of each job.
type RunCheckpoint = (i64, BTreeMap<String, [f64; 2]>);

fn to_ms(time_s: f64) -> i64 {
    (time_s * 1000.0) as i64
}

/// Returns the last values of the gauges `names`, for each job that has all of them.
async fn read_gauges<const N: usize>(
    session: &CorrelationSession<'_>,
    names: [&str; N],
    time_ms: i64,
    lookback_ms: i64,
) -> Result<BTreeMap<Labels, [f64; N]>, Error> {
    let query = format!("{{__name__=~{}}}", any_of(names));
    let gauges =
        session.evaluate_promql_with_lookback(&query, EvalGrid::instant(time_ms), lookback_ms).await?;

    let mut jobs = BTreeMap::new();
    for gauge in gauges {
        let index = names.iter().position(|name| *name == gauge.labels.name());
        if let (Some(index), Some(value)) = (index, gauge.floats.first()) {
            jobs.entry(gauge.labels.without_name()).or_insert([f64::NAN; N])[index] = *value;
        }
    }
    jobs.retain(|_, values| values.iter().all(|value| value.is_finite()));
    Ok(jobs)
}

/// Returns the last run up to `time_ms` of each job in `pending`, which has the start of the job's search. It reads at most a day
/// at a time, so that an old checkpoint does not exceed a query limit.
async fn search_runs(
    session: &CorrelationSession<'_>,
    mut pending: BTreeMap<Labels, i64>,
    time_ms: i64,
) -> Result<BTreeMap<Labels, [f64; 2]>, Error> {
    let limit_ms = session.horizon_ms()?.max(time_ms - MAX_RUN_AGE_MS);
    let mut runs = BTreeMap::new();
    let mut end_ms = time_ms;

    loop {
        let earliest_ms = pending.values().copied().min().unwrap_or(end_ms);
        let start_ms = earliest_ms.max(limit_ms).max(end_ms - DAY_MS);
        if start_ms >= end_ms {
            return Ok(runs);
        }

        let found = read_gauges(session, [LAST_TIME, EXIT_CODE], end_ms, end_ms - start_ms).await?;
        runs.extend(found.into_iter().filter(|(labels, _)| pending.remove(labels).is_some()));
        end_ms = start_ms;
    }
}

/// Returns the jobs that are registered at `time_ms`. If `may_store`, it also replaces a checkpoint that is due.
async fn read_jobs(
    session: &CorrelationSession<'_>,
    time_ms: i64,
    may_store: bool,
) -> Result<Vec<(Labels, JobHeartbeat)>, Error> {
    let registered =
        read_gauges(session, [PERIOD, GRACE, CREATED_TIME], time_ms, MAX_SCRAPE_INTERVAL_MS).await?;
    let (_, (checkpoint_ms, stored)): (_, RunCheckpoint) =
        session.list_documents(DOCUMENT_KIND).await?.pop().unwrap_or_default();

    // The checkpoint is later than `time_ms` in an inspection of the past, or if a clock was wrong.
    let mut runs: BTreeMap<Labels, [f64; 2]> = BTreeMap::new();
    let mut pending: BTreeMap<Labels, i64> = BTreeMap::new();
    for (labels, [_, _, created_s]) in &registered {
        let known = stored.get(&labels.to_string()).copied().filter(|[last_s, _]| to_ms(*last_s) <= time_ms);
        let [last_s, exit_code] = known.unwrap_or([*created_s, 0.0]);
        let since_ms =
            if known.is_some() && checkpoint_ms <= time_ms { checkpoint_ms } else { to_ms(last_s) };

        runs.insert(labels.clone(), [last_s, exit_code]);
        pending.insert(labels.clone(), since_ms.saturating_sub(OVERLAP_MS));
    }
    let is_due = pending.values().any(|start_ms| *start_ms <= time_ms - CHECKPOINT_INTERVAL_MS - OVERLAP_MS);
    runs.extend(search_runs(session, pending, time_ms).await?);

    if may_store && is_due && session.is_complete() {
        let checkpoint: RunCheckpoint =
            (time_ms, runs.iter().map(|(labels, run)| (labels.to_string(), *run)).collect());
        if let Err(error) = session.put_document(DOCUMENT_KIND, DOCUMENT_NAME, &checkpoint).await {
            session.warn(format!("cannot store the last runs of jobs: {error}"));
        }
    }

    // Both maps have the same keys.
    let jobs = registered.into_iter().zip(runs.into_values());
    let jobs = jobs.map(|((labels, [period_s, grace_s, _]), [last_s, exit_code])| {
        let exit_code = exit_code as u64;
        let status = if to_ms(last_s + period_s + grace_s) < time_ms {
            HeartbeatStatus::Missed
        } else if exit_code != 0 {
            HeartbeatStatus::Failed
        } else {
            HeartbeatStatus::Ok
        };

        let name = labels.get(NAME_LABEL).unwrap_or_default().to_owned();
        (labels, JobHeartbeat { name, status, last_s, period_s, grace_s, exit_code })
    });
    Ok(jobs.collect())
}

/// Returns the jobs with their last runs.
///
/// # Errors
/// Fails if a query exceeds a limit or times out, or if a shard is missing and partial results are not allowed.
#[tricord_runtime::boxed_future]
pub async fn list(session: &CorrelationSession<'_>, now_ms: i64) -> Result<HeartbeatList, Error> {
    let mut heartbeats =
        Vec::from_iter(read_jobs(session, now_ms, false).await?.into_iter().map(|(_, job)| job));
    heartbeats.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(HeartbeatList { heartbeats })
}

/// Returns the jobs at the inspected time.
#[tricord_runtime::boxed_future]
pub(super) async fn load(context: &InspectionContext<'_>) -> Result<Vec<(Labels, JobHeartbeat)>, Error> {
    if !context.reader.has_metric(CREATED_TIME) {
        return Ok(Vec::new());
    }

    let is_continuous = context.request.ingestion != IngestionState::Unknown;
    let jobs = read_jobs(context.session, context.window.end_ms, is_continuous).await;
    Ok(context.session.skip_over_limit("heartbeats", jobs)?.unwrap_or_default())
}

pub(super) fn job_entity(job: &JobHeartbeat) -> EntityId {
    EntityId { name: job.name.clone(), ..EntityId::default() }
}

/// Returns the finding of a job that has a problem at `time_ms`.
pub(super) fn describe(labels: &Labels, job: &JobHeartbeat, time_ms: i64) -> Option<Finding> {
    let name = &job.name;
    let (check, start_s) = match job.status {
        HeartbeatStatus::Ok => return None,
        HeartbeatStatus::Missed => (MISSED_CHECK, job.last_s + job.period_s + job.grace_s),
        HeartbeatStatus::Failed => (FAILED_CHECK, job.last_s),
    };
    let (problem, next_step) = if job.status == HeartbeatStatus::Missed {
        (
            format!("the job {name} has sent no heartbeat within its period and grace time"),
            format!("check the schedule and the logs of {name}, or delete its heartbeat if it is retired"),
        )
    } else {
        (
            format!("the last run of the job {name} failed with exit code {}", job.exit_code),
            format!("read the logs of {name}, and run it again"),
        )
    };

    let onset_ms = to_ms(start_s).clamp(time_ms - MAX_ONSET_AGE_MS, time_ms);
    let evidence = CauseEvidence {
        kind: EvidenceKind::ResourceUsage,
        description: format!("{}, {problem}", format_since(onset_ms, to_ms(start_s) < onset_ms)),
        language: QueryLanguage::Promql,
        query: format!("{EXIT_CODE}{{{NAME_LABEL}={}}}", quote(name)),
        period: Period { start_ms: time_ms - MAX_ONSET_AGE_MS, end_ms: time_ms },
        count: None,
    };
    Some(Finding {
        severity: Severity::Critical,
        cluster: cluster_name(labels).to_owned(),
        symptom: check.to_owned(),
        check: check.to_owned(),
        onset_s: Some(onset_ms / 1000),
        ..new_finding(FindingKind::Unavailable, job_entity(job), evidence, &next_step)
    })
}
