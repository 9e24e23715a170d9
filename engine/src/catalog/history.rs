//! Resolves the records of a time range with the last known records of their targets, pods and services.
//!
//! The data that names a service, such as spans and `target_info`, stops during an outage, while `up` and the
//! series of kube-state-metrics continue. The earlier records that such data needs are its *donors*.
//!
//! The last hour or so is read together with the query's range. The time before it is divided into a few
//! aligned periods, whose donors are cached as summaries. Periods before the last 30 days are read one at a time, and
//! only while they have current data that still has no donor. Their bounds are fixed, so data that never had a service
//! costs one cache lookup per period.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::{try_join, try_join_all};
use tricord_fragment::catalog::CatalogRecord;
use tricord_model::time_units::{DAY_MS, HOUR_MS};
use tricord_model::{Labels, Signal};

use super::donors::{DonorIndex, DonorSearch, list_needed_keys};
use super::records::fetch_records;
use super::{CatalogEntry, CatalogQuery, ENTRY_BYTES, MAX_INLINE_RECORDS, fetch_resources};
use crate::context::QueryContext;
use crate::engine::Engine;
use crate::error::Error;
use crate::lookup::LookupResult;
use crate::resources::QueryResources;
use crate::scatter::{MissingReason, MissingShard};
use crate::summary_reuse::{self, SummaryHandle, SummaryKey};

/// Cached periods end at least this long before the query's range, so that ordinary writes do not change them.
const MIN_UNCACHED_MS: i64 = HOUR_MS / 2;
/// The start of each cached period, in days before the midnight that precedes the uncached time.
const PERIOD_START_DAYS: [i64; 4] = [0, 1, 7, RECENT_DAYS];
/// The number of days that every query searches for donors.
const RECENT_DAYS: i64 = 30;
/// The length and alignment of earlier periods. Longer periods would exceed the record limit of a lookup sooner.
const EARLIER_PERIOD_MS: i64 = 30 * DAY_MS;
/// Limits the lookup of a period of several days, which may be in a slow bucket.
const LONG_PERIOD_TIMEOUT: Duration = Duration::from_secs(5);
const INCOMPLETE_WARNING: &str = "the resource catalog of earlier days is too large, slow or unavailable, so data whose \
     service stopped sending spans and target_info may have no tags";
/// The time after which a query starts no further period before the recent days.
const EARLIER_SEARCH_TIMEOUT: Duration = Duration::from_secs(1);
/// The warning for an incomplete search before the recent days, which usually finds nothing.
pub(crate) const OLD_CATALOG_WARNING: &str =
    "data may have no tags if its service stopped sending spans and target_info over 30 days ago";
/// The signals of donors.
const SIGNALS: [Signal; 3] = [Signal::Metrics, Signal::Logs, Signal::Traces];

/// Like [`fetch_resources`], but the entries of `signal` keep their last known resource. Also returns the labels of
/// the entries that have lost it in a pause of days.
pub(crate) async fn fetch_last_known_resources(
    engine: &Engine,
    context: &QueryContext,
    query: CatalogQuery,
    signal: Signal,
) -> Result<(LookupResult<Vec<CatalogEntry>>, BTreeSet<Labels>), Error> {
    // Spans name their own resource.
    if signal == Signal::Traces {
        return Ok((fetch_resources(engine, context, query).await?, BTreeSet::new()));
    }

    let start_ms = query.start_ms.saturating_sub(MIN_UNCACHED_MS).max(0) / HOUR_MS * HOUR_MS;
    let uncached = fetch_records(engine, context, CatalogQuery { start_ms, ..query });
    let (uncached, (history, history_missing)) =
        try_join(uncached, load_history(engine, context, start_ms)).await?;

    let LookupResult { value: records, mut missing, mut resources } = uncached;
    missing.extend(history_missing);

    let mut memory = QueryResources::default();
    memory.resize(records.len() as u64 * ENTRY_BYTES, engine.memory())?;
    resources.join(memory);

    let is_large = records.len() > MAX_INLINE_RECORDS;
    let start_search = move || {
        let (current, ended): (Vec<CatalogRecord>, Vec<CatalogRecord>) =
            records.into_iter().partition(|record| record.last_seen_ms >= query.start_ms);
        let mut periods = vec![Arc::new(DonorIndex::new(&ended, &current))];
        periods.extend(history);
        DonorSearch::new(current, signal, periods)
    };
    let mut search = tricord_runtime::blocking_when(is_large, start_search).await;

    if search.is_incomplete() {
        context.warn(INCOMPLETE_WARNING);
    }

    // If time runs out, the next query continues after the periods that this one has cached.
    let deadline = Instant::now() + EARLIER_SEARCH_TIMEOUT;
    let mut end_ms = (start_ms / DAY_MS - RECENT_DAYS) * DAY_MS - 1;
    while end_ms >= 0 && search.needs_earlier_period() {
        if Instant::now() >= deadline {
            context.warn(OLD_CATALOG_WARNING);
            break;
        }

        // The period must be longer than a day, so that `LONG_PERIOD_TIMEOUT` applies to it.
        let start_ms = (end_ms - DAY_MS).max(0) / EARLIER_PERIOD_MS * EARLIER_PERIOD_MS;
        let donors = load_period(engine, context, CatalogQuery { start_ms, end_ms }, &mut missing).await?;
        if donors.is_incomplete {
            context.warn(OLD_CATALOG_WARNING);
        }
        search = tricord_runtime::blocking_when(is_large, move || search.with_earlier_period(donors)).await;
        end_ms = start_ms - 1;
    }

    missing.sort_unstable();
    missing.dedup();

    let (value, resumed) = tricord_runtime::blocking_when(is_large, move || search.finish()).await;
    Ok((LookupResult { value, missing, resources }, resumed))
}

/// Returns the donors of the recent periods before `before_ms`, newest first, and the shards that they lack.
async fn load_history(
    engine: &Engine,
    context: &QueryContext,
    before_ms: i64,
) -> Result<(Vec<Arc<DonorIndex>>, Vec<MissingShard>), Error> {
    let probes = SIGNALS.map(|signal| summary_reuse::validate(engine, context, signal));
    try_join_all(probes).await?;

    let mut history = Vec::new();
    let mut missing = Vec::new();
    let mut end_ms = before_ms - 1;
    for days in PERIOD_START_DAYS {
        let start_ms = (before_ms / DAY_MS - days).max(0) * DAY_MS;
        if start_ms <= end_ms {
            let period = CatalogQuery { start_ms, end_ms };
            history.push(load_period(engine, context, period, &mut missing).await?);
        }
        end_ms = start_ms - 1;
    }
    Ok((history, missing))
}

/// Returns the donors of a period, and adds the shards that they lack to `missing`.
///
/// A catalog that is too large, or in an unavailable bucket, must not stop the alerts on current data. The
/// donors are then incomplete, and are read again after a few minutes.
async fn load_period(
    engine: &Engine,
    context: &QueryContext,
    period: CatalogQuery,
    missing: &mut Vec<MissingShard>,
) -> Result<Arc<DonorIndex>, Error> {
    let name = format!("catalog donors from {}", period.start_ms);
    let key = SummaryKey { name, signals: SIGNALS.to_vec(), end_ms: period.end_ms };
    let handle = SummaryHandle::new(engine, context.single_tenant()?, key);
    if let Some(donors) = handle.get::<DonorIndex>() {
        return Ok(donors);
    }

    let is_long = period.end_ms - period.start_ms > DAY_MS;
    // A query with a short timeout must not leave incomplete donors in the cache, which alerts also use.
    let time_left = context.deadline.saturating_duration_since(Instant::now());
    let timeout = LONG_PERIOD_TIMEOUT.min(time_left / 2);
    let may_cache_incomplete = timeout == LONG_PERIOD_TIMEOUT;

    let mut lookup_context = context.clone().with_partial_results(true);
    if !missing.is_empty() {
        lookup_context = lookup_context.without_shard_wait();
    }
    if is_long {
        lookup_context = lookup_context.with_timeout(timeout);
    }

    let lookup = match fetch_records(engine, &lookup_context, period).await {
        Ok(lookup) => lookup,
        Err(error) if matches!((&error, is_long), (Error::Execution(_), _) | (Error::Timeout(_), true)) => {
            tracing::warn!(%error, start_ms = period.start_ms, "omitting earlier resources from tags");
            let donors = Arc::new(DonorIndex { is_incomplete: true, ..DonorIndex::default() });
            if may_cache_incomplete {
                handle.store(Arc::<DonorIndex>::clone(&donors), 0, false);
            }
            return Ok(donors);
        }
        Err(error) => return Err(error),
    };

    let (cold_gaps, absent): (Vec<MissingShard>, Vec<MissingShard>) = (lookup.missing.into_iter())
        .partition(|missing| matches!(missing.reason, MissingReason::ColdUnavailable { .. }));
    let absent = context.check_missing(absent)?;

    let is_incomplete = !cold_gaps.is_empty();
    let is_whole_day = period.end_ms - period.start_ms >= DAY_MS - 1 && !is_incomplete && absent.is_empty();
    let mut records = lookup.value;
    let is_large = records.len() > MAX_INLINE_RECORDS;
    let build_index = move || {
        records.retain(|record| SIGNALS.contains(&record.signal));
        // Data that has ended needs no donors later.
        let mut continuing = records.clone();
        continuing.retain(|record| record.last_seen_ms > period.end_ms - DAY_MS);
        let active_keys = is_whole_day.then(|| list_needed_keys(&records));
        Arc::new(DonorIndex { active_keys, is_incomplete, ..DonorIndex::new(&records, &continuing) })
    };
    let donors = tricord_runtime::blocking_when(is_large, build_index).await;

    if absent.is_empty() && (may_cache_incomplete || !is_incomplete) {
        handle.store(Arc::<DonorIndex>::clone(&donors), donors.memory_bytes(), !is_incomplete);
    }
    missing.extend(absent);
    Ok(donors)
}
