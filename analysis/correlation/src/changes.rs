//! Changes to services: deployments, rollbacks, feature flags and anything else that a user records.
//!
//! [`recorded`] changes are log records that the API writes, [`events`] and Kubernetes' [`rollouts`] are log
//! records that other tools send, and [`detected`] changes are derived from the resource catalog at query time.
//! [`merge`] combines the reports of one deployment into one entry.

mod detected;
mod events;
mod merge;
mod recorded;
mod rollouts;

use futures::future::try_join3;
use tricord_api::types::changes::ChangesReport;
use tricord_engine::Error;
use tricord_model::is_compatible;

use crate::period::{MINUTE_MS, Period};
use crate::resource::ServiceId;
use crate::session::CorrelationSession;

pub use detected::{entry_query, split_image};
pub use merge::{MAX_REPORT_DISTANCE_MS, is_same_version};
pub use recorded::{NewChange, record_change};
pub use tricord_api::types::changes::Change;

/// An incident needs the changes before its onset, so they start this much earlier than those of its window.
const SHARED_LEAD_MS: i64 = 30 * MINUTE_MS;

/// Returns the recorded and detected changes of all services in the period, newest first.
///
/// # Errors
/// Fails if a query exceeds a limit or times out, or if a shard is missing and partial results are not allowed.
#[tricord_runtime::boxed_future]
pub async fn list_changes(session: &CorrelationSession<'_>, period: Period) -> Result<Vec<Change>, Error> {
    // Read beyond the period, so that its boundaries do not separate two reports of one deployment.
    let range = period.widen(MAX_REPORT_DISTANCE_MS, MAX_REPORT_DISTANCE_MS);
    let (entries, mut reported, events) = try_join3(
        session.list_resources(range.widen(detected::LOOKBACK_MS, 0)),
        recorded::load(session, range),
        events::load(session, range),
    )
    .await?;
    reported.extend(events);
    let rollouts = rollouts::load(session, &entries, range).await?;

    let mut changes = merge::merge_reports(detected::detect(&entries, range), reported, rollouts);
    changes.retain(|change| (period.start_ms..=period.end_ms).contains(&change.time_ms));
    session.reserve(changes.iter().map(Change::memory_bytes).sum())?;
    changes.sort_by(|a, b| b.time_ms.cmp(&a.time_ms).then_with(|| a.sort_key().cmp(&b.sort_key())));
    Ok(changes)
}

/// Like [`list_changes`], but the calls of one inspection usually share one result.
///
/// # Errors
/// Same as [`list_changes`].
#[tricord_runtime::boxed_future]
pub async fn list_shared_changes(
    session: &CorrelationSession<'_>,
    period: Period,
) -> Result<Vec<Change>, Error> {
    if session.recent_changes.get().is_none() {
        let shared = period.widen(SHARED_LEAD_MS, 0);
        let changes = list_changes(session, shared).await?;
        session.recent_changes.get_or_init(|| (shared, changes));
    }

    match session.recent_changes.get() {
        Some((shared, changes)) if shared.start_ms <= period.start_ms && shared.end_ms == period.end_ms => {
            Ok(changes.iter().filter(|change| change.time_ms >= period.start_ms).cloned().collect())
        }
        _ => list_changes(session, period).await,
    }
}

/// Returns only the changes that were recorded through the API, newest first. Unlike [`list_changes`], it reads
/// neither the catalog nor other log streams, so it is fast for a period of weeks.
///
/// # Errors
/// Same as [`list_changes`].
#[tricord_runtime::boxed_future]
pub async fn list_recorded_changes(
    session: &CorrelationSession<'_>,
    period: Period,
) -> Result<Vec<Change>, Error> {
    let mut changes = recorded::load(session, period).await?;
    session.reserve(changes.iter().map(Change::memory_bytes).sum())?;
    changes.reverse();
    Ok(changes)
}

/// Selects changes. An empty field matches every change.
#[derive(Clone, Debug)]
pub struct ChangesRequest {
    /// The changed service.
    pub service: ServiceId,
    /// The kind of change.
    pub kind: String,
    /// The time range, including both ends.
    pub period: Period,
    /// The maximum number of changes.
    pub limit: usize,
}

/// Returns the newest changes that match a request. A change without a namespace or an environment matches
/// every namespace or environment.
///
/// # Errors
/// Same as [`list_changes`].
#[tricord_runtime::boxed_future]
pub async fn find_changes(
    session: &CorrelationSession<'_>,
    request: &ChangesRequest,
) -> Result<ChangesReport, Error> {
    let ChangesRequest { service, kind, period, limit } = request;
    let mut changes = list_changes(session, *period).await?;
    changes.retain(|change| {
        (service.name.is_empty() || service.name == change.service.name)
            && (kind.is_empty() || *kind == change.kind)
            && is_compatible(&service.namespace, &change.service.namespace)
            && is_compatible(&service.environment, &change.service.environment)
    });
    if changes.len() > *limit {
        session.warn(format!("listing only the newest {limit} of {} changes", changes.len()));
        changes.truncate(*limit);
    }
    Ok(ChangesReport { changes })
}
