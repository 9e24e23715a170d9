//! Entry points for deletes and trace pins.

use std::time::Duration;

use tricord_fragment::LabelQuery;
use tricord_fragment::log::LogLinesQuery;
use tricord_model::downsampling::{RESOLUTION_NOTICE, format_interval};
use tricord_model::time_units::NANOS_PER_MS;
use tricord_model::{DeletionSpec, DeletionTarget, Tenant};
use tricord_runtime::now_ms;

use crate::delete_command::delete_in_shards;
use crate::deletion_log;
use crate::engine::Engine;
use crate::error::Error;
use crate::logql::LogQueryExecutor;
use crate::lookup::list_series;
use crate::plan::virtual_label::CLUSTER_LABEL;
use crate::profiles::list_profiles;
use crate::series_reader::{MIN_DOWNSAMPLED_AGE_MS, SeriesReader};
use crate::tags::check_deletion;

/// The longest time by which each search delays a delete.
const MATCH_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns `false` if a complete search finds no log line, series or profile that `deletion` selects.
#[tricord_runtime::boxed_future]
pub async fn may_match(engine: &Engine, tenant: &Tenant, deletion: &DeletionSpec) -> bool {
    count_matches(engine, tenant, deletion, 1).await != Some(0)
}

/// Counts up to `limit` log lines, series or profiles that `deletion` selects. Returns `None` if the search fails.
#[tricord_runtime::boxed_future]
pub async fn count_matches(
    engine: &Engine,
    tenant: &Tenant,
    deletion: &DeletionSpec,
    limit: u16,
) -> Option<usize> {
    let result = tokio::time::timeout(MATCH_TIMEOUT, search(engine, tenant, deletion, limit)).await;
    result.ok().and_then(Result::ok)
}

async fn search(
    engine: &Engine,
    tenant: &Tenant,
    deletion: &DeletionSpec,
    limit: u16,
) -> Result<usize, Error> {
    let context = engine.context(tenant.clone().into(), now_ms());
    let DeletionSpec { start_ms, end_ms, .. } = *deletion;

    if deletion.deletes_profiles {
        return Ok(list_profiles(engine, &context, deletion.into(), limit.into()).await?.value.len());
    }

    let Some(query) = deletion.log_query.clone() else {
        let query =
            LabelQuery { matchers: deletion.selectors.clone(), start_ms, end_ms, limit: limit.into() };
        return Ok(list_series(engine, &context, query).await?.value.items.len());
    };

    let query = LogLinesQuery {
        query,
        start_ns: start_ms.saturating_mul(NANOS_PER_MS),
        end_ns: end_ms.saturating_add(1).saturating_mul(NANOS_PER_MS),
        limit: limit.into(),
        forward: false,
        cursor: None,
        arrived: None,
    };
    let executor = LogQueryExecutor::start(engine, context).await?;
    Ok(executor.query_lines(query).await?.lines.len())
}

/// Returns a warning if `deletion` starts or ends inside a downsampled interval, or if that is unknown. Call this
/// before the delete, because an interval that has lost all kept samples leaves no trace.
#[tricord_runtime::boxed_future]
pub async fn downsampling_warning(
    engine: &Engine,
    tenant: &Tenant,
    deletion: &DeletionSpec,
) -> Option<String> {
    if deletion.deletes_profiles || deletion.log_query.is_some() {
        return None;
    }

    let result = tokio::time::timeout(MATCH_TIMEOUT, find_split_interval(engine, tenant, deletion)).await;
    let cause = match result {
        Ok(Ok(interval_ms)) => format!("{RESOLUTION_NOTICE} {}", format_interval(interval_ms?)),
        _ => "the check for downsampled data failed".to_owned(),
    };
    Some(format!("{cause}, so the delete may have removed the whole interval at each end of its time range"))
}

/// Returns the length of the longest downsampled interval that `deletion` covers in part. The rules cannot determine
/// this, because data stays downsampled after its rule is removed.
async fn find_split_interval(
    engine: &Engine,
    tenant: &Tenant,
    deletion: &DeletionSpec,
) -> Result<Option<i64>, Error> {
    let horizon_ms = engine.settings().horizon_ms(tenant, now_ms());
    let raw_from_ms = now_ms() - MIN_DOWNSAMPLED_AGE_MS;
    let mut longest_ms = None;

    // A boundary splits an interval unless it is the interval's first millisecond.
    for boundary_ms in [deletion.start_ms, deletion.end_ms.saturating_add(1)] {
        if boundary_ms <= horizon_ms || boundary_ms >= raw_from_ms {
            continue;
        }

        let mut reader = SeriesReader::start(engine, tenant.clone().into()).await?;
        for selector in &deletion.selectors {
            let matchers = vec![selector.clone()];
            let query = LabelQuery { matchers, start_ms: boundary_ms, end_ms: boundary_ms, limit: 0 };
            reader.read(engine, query, false).await?;
        }
        if reader.resolution_ms > 0 && boundary_ms % reader.resolution_ms != 0 {
            longest_ms = longest_ms.max(Some(reader.resolution_ms));
        }
    }
    Ok(longest_ms)
}

/// Checks that a client's `deletion` selects only by stored labels.
///
/// # Errors
/// [`Error::BadData`] if it mentions a tag or the cluster label, and the error from loading the tag tables.
#[tricord_runtime::boxed_future]
pub async fn check(engine: &Engine, tenant: &Tenant, deletion: &DeletionSpec) -> Result<(), Error> {
    check_deletion(engine, tenant, deletion).await?;
    reject_cluster_label(engine, tenant, deletion)
}

/// Applies a client's `deletion` on all shards and records it in the [`deletion_log`], unless it selects by tags.
/// Downsampled series lose whole intervals.
///
/// # Errors
/// The errors of [`check`] and [`delete_unchecked`].
#[tricord_runtime::boxed_future]
pub async fn delete(engine: &Engine, tenant: &Tenant, deletion: &DeletionSpec) -> Result<(), Error> {
    check(engine, tenant, deletion).await?;

    if deletion.deletes_profiles {
        return delete_and_record(engine, tenant, deletion).await;
    }

    // Widen the delete here, so that all shards get the same time range. Series without a rule are unaffected.
    for cutoff in engine.settings().retention.downsampling().cutoffs(tenant, now_ms()) {
        if let Some(widened) = cutoff.widen(deletion) {
            delete_and_record(engine, tenant, &widened).await?;
        }
    }
    delete_and_record(engine, tenant, deletion).await
}

/// The record comes second, so a backup that has the record does not have the data.
async fn delete_and_record(engine: &Engine, tenant: &Tenant, deletion: &DeletionSpec) -> Result<(), Error> {
    delete_unchecked(engine, tenant, deletion).await?;
    if deletion.pin_query.is_some() {
        return Ok(());
    }
    deletion_log::record(engine, tenant, &DeletionTarget::Records(deletion.clone())).await
}

/// Fails if a federated tenant selects by the cluster label. Data nodes compare stored labels only, so a
/// matcher that is meant to exclude the local cluster would select all of its data.
pub(crate) fn reject_cluster_label(
    engine: &Engine,
    tenant: &Tenant,
    deletion: &DeletionSpec,
) -> Result<(), Error> {
    let name = CLUSTER_LABEL.name;
    let is_mentioned = deletion.selectors.iter().flatten().any(|matcher| matcher.name == name)
        || deletion.log_query.iter().chain(&deletion.pin_query).any(|query| query.contains(name));
    if is_mentioned && engine.federation().members_for(tenant).next().is_some() {
        return Err(Error::BadData(format!(
            "deletes and pins apply only to the local cluster; remove {name} from the request, and send it to \
             each cluster that it applies to"
        )));
    }
    Ok(())
}

/// Like [`delete`], for a `deletion` that the proxy built from stored labels. The check for tags would reject a
/// pin query in which a label value, such as a service name, equals the name of a tag.
///
/// # Errors
/// Names the shards that did not acknowledge the delete, and the reasons. The other shards have applied it.
#[tricord_runtime::boxed_future]
pub async fn delete_unchecked(
    engine: &Engine,
    tenant: &Tenant,
    deletion: &DeletionSpec,
) -> Result<(), Error> {
    delete_in_shards(engine, tenant, deletion, |_, _| true).await
}
