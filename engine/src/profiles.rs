//! Queries of profiles: series, labels, single profiles, totals over time and merged call trees.
//!
//! Every query reads all shards of one tenant, in every cluster. The data nodes return unpruned sums, so a result does not
//! depend on sharding. Levels are averaged here, after the last merge, and only the caller prunes.
//!
//! A result holds its permit. Call [`release_permit`](crate::resources::QueryResources::release_permit)
//! before a second query, or a tenant with a single permit waits for itself.

mod cumulative;
mod parse;
mod trace_spans;

use std::collections::BTreeSet;

use tricord_fragment::{FragmentBody, PartialBody};
use tricord_model::Labels;
use tricord_profile::{
    FrameDetail, MergedProfile, ProfileChunk, ProfileHeader, ProfileOperation, ProfileQuery, ProfileResult,
    ProfileSelector, ProfileTotals, ProfileType, SAMPLE_LABELS_LABEL, TotalSeries,
};

use crate::context::QueryContext;
use crate::engine::Engine;
use crate::error::Error;
use crate::lookup::LookupResult;
use crate::plan::virtual_label::CLUSTER_LABEL;
use crate::resources::MAX_INLINE_MERGE_BYTES;
use crate::scatter::{MissingShard, ReplicaSelection, ShardSelection};
use crate::tenant_fanout::fetch;
use cumulative::warn_if_cumulative;

pub use parse::{parse_matchers, parse_query, parse_span_id, parse_trace_id};

/// A span's samples can be in a profile that started this long before or after the span, because a profile
/// covers up to a minute and some clients report its end as its time.
const SPAN_MARGIN_MS: i64 = 120_000;
/// Maximum number of steps of [`query_totals`], as for PromQL range queries.
const MAX_STEPS: u64 = 11_000;
/// Maximum number of profile, span and trace IDs in a selector.
const MAX_SELECTED_IDS: usize = 10_000;
/// Maximum number of span IDs and weights that the proxy adds to a selector.
const MAX_DERIVED_ITEMS: usize = 1_000_000;
/// Maximum number of labels to group by or to keep.
const MAX_LABEL_NAMES: usize = 256;
/// Estimated memory usage while call trees are merged, as a multiple of their size.
const TREE_MERGE_FACTOR: usize = 3;

/// Returns the sorted, distinct label sets of the selected series, reduced to `label_names` unless that is
/// empty. Series that have none of these labels are omitted.
///
/// # Errors
/// [`Error::BadData`] if the query is invalid or has several tenants. [`Error::Unavailable`] if a shard is
/// missing and partial results are not allowed. Also fails if the query exceeds a limit or times out.
#[tricord_runtime::boxed_future]
pub async fn list_series(
    engine: &Engine,
    context: &QueryContext,
    selector: ProfileSelector,
    label_names: Vec<String>,
) -> Result<LookupResult<Vec<Labels>>, Error> {
    let operation = ProfileOperation::Series { label_names: label_names.clone() };
    run_query(engine, context, ProfileQuery { selector, operation }, move |result| {
        let ProfileResult::Series(series) = result else { return None };

        // The series of a federation have their cluster, even if it was not requested.
        let is_kept = |name: &str| {
            if label_names.is_empty() {
                is_visible(name)
            } else {
                label_names.iter().any(|kept| kept == name)
            }
        };
        let reduced: BTreeSet<Labels> = series.iter().map(|labels| labels.filtered(is_kept)).collect();
        Some(reduced.into_iter().filter(|labels| !labels.is_empty()).collect())
    })
    .await
}

/// Returns whether lists show a label.
fn is_visible(name: &str) -> bool {
    name != SAMPLE_LABELS_LABEL
}

/// Returns the sorted label names of the selected series.
///
/// # Errors
/// Same as [`list_series`].
#[tricord_runtime::boxed_future]
pub async fn list_label_names(
    engine: &Engine,
    context: &QueryContext,
    selector: ProfileSelector,
) -> Result<LookupResult<Vec<String>>, Error> {
    let query = ProfileQuery { selector, operation: ProfileOperation::LabelNames };
    run_query(engine, context, query, |result| match result {
        ProfileResult::LabelNames(names) => Some(names.into_iter().filter(|name| is_visible(name)).collect()),
        _ => None,
    })
    .await
}

/// Returns the sorted values of the label `name` in the selected series.
///
/// # Errors
/// Same as [`list_series`].
#[tricord_runtime::boxed_future]
pub async fn list_label_values(
    engine: &Engine,
    context: &QueryContext,
    selector: ProfileSelector,
    name: String,
) -> Result<LookupResult<Vec<String>>, Error> {
    let operation = ProfileOperation::Series { label_names: vec![name.clone()] };
    run_query(engine, context, ProfileQuery { selector, operation }, move |result| {
        let ProfileResult::Series(series) = result else { return None };
        let mut values: Vec<String> =
            series.iter().filter_map(|labels| labels.get(&name)).map(str::to_owned).collect();
        values.sort_unstable();
        values.dedup();
        Some(values)
    })
    .await
}

/// Returns the headers of the `limit` newest profiles, newest first.
///
/// # Errors
/// Same as [`list_series`]. A `limit` of 0 is invalid.
#[tricord_runtime::boxed_future]
pub async fn list_profiles(
    engine: &Engine,
    context: &QueryContext,
    selector: ProfileSelector,
    limit: u64,
) -> Result<LookupResult<Vec<ProfileHeader>>, Error> {
    let query = ProfileQuery { selector, operation: ProfileOperation::Headers { limit } };
    run_query(engine, context, query, |result| match result {
        ProfileResult::Headers(mut headers) => {
            for header in &mut headers {
                header.labels = header.labels.filtered(is_visible);
            }
            Some(headers)
        }
        _ => None,
    })
    .await
}

/// Returns the totals of the selected profiles by group and step, sorted by labels.
///
/// # Errors
/// Same as [`list_series`]. The selector must have a type, and the range at most 11,000 steps.
#[tricord_runtime::boxed_future]
pub async fn query_totals(
    engine: &Engine,
    context: &QueryContext,
    selector: ProfileSelector,
    group_by: Vec<String>,
    step_ms: i64,
) -> Result<LookupResult<Vec<TotalSeries>>, Error> {
    warn_if_cumulative(engine, context, &selector).await?;

    let is_level = selector.is_level();
    let totals = fetch_totals(engine, context, &selector, &group_by, step_ms).await?;
    Ok(map_totals(context, totals, is_level, move |totals| totals.finish(&selector, &group_by, step_ms))
        .await)
}

/// Returns the merged totals. For levels, they include all uploads of the selected senders.
async fn fetch_totals(
    engine: &Engine,
    context: &QueryContext,
    selector: &ProfileSelector,
    group_by: &[String],
    step_ms: i64,
) -> Result<LookupResult<ProfileTotals>, Error> {
    let operation = ProfileOperation::Totals { group_by: group_by.to_vec(), step_ms };
    let unwrap_totals = |result: ProfileResult| match result {
        ProfileResult::Totals(totals) => Some(totals),
        _ => None,
    };
    let query = ProfileQuery { selector: selector.clone(), operation: operation.clone() };
    let mut selected = run_query(engine, context, query, unwrap_totals).await?;
    let Some(selector) = selected.value.sender_selector(selector) else { return Ok(selected) };

    selected.resources.release_permit();
    let senders = run_query(engine, context, ProfileQuery { selector, operation }, unwrap_totals).await?;
    selected.value.set_sender_totals(senders.value);
    selected.resources.join(senders.resources);
    add_missing(&mut selected.missing, senders.missing);
    Ok(selected)
}

/// Converts totals, in the blocking pool if they are large, and reports the warning of a level.
async fn map_totals<T: Send + 'static>(
    context: &QueryContext,
    LookupResult { value, missing, resources }: LookupResult<ProfileTotals>,
    is_level: bool,
    convert: impl FnOnce(ProfileTotals) -> T + Send + 'static,
) -> LookupResult<T> {
    let is_large = value.memory_bytes() as u64 > MAX_INLINE_MERGE_BYTES;
    let finish = move || {
        let warning = if is_level { value.level_warning() } else { None };
        (convert(value), warning)
    };

    let (value, warning) = tricord_runtime::blocking_when(is_large, finish).await;
    if let Some(warning) = warning {
        context.warn(warning);
    }
    LookupResult { value, missing, resources }
}

fn add_missing(missing: &mut Vec<MissingShard>, added: Vec<MissingShard>) {
    missing.extend(added);
    missing.sort_unstable();
    missing.dedup();
}

/// Returns the unpruned sum of the selected profiles, or their average if the type is a level. If the
/// selector has a span filter, its time range is widened by two minutes on both sides.
///
/// # Errors
/// Same as [`list_series`]. The selector must have a type.
#[tricord_runtime::boxed_future]
pub async fn merge_profiles(
    engine: &Engine,
    context: &QueryContext,
    mut selector: ProfileSelector,
    detail: FrameDetail,
) -> Result<LookupResult<MergedProfile>, Error> {
    if selector.has_span_filter() && selector.start_ms <= selector.end_ms {
        selector.start_ms = selector.start_ms.saturating_sub(SPAN_MARGIN_MS);
        selector.end_ms = selector.end_ms.saturating_add(SPAN_MARGIN_MS);
    }

    let operation = ProfileOperation::Merge { detail };
    validate(&ProfileQuery { selector: selector.clone(), operation: operation.clone() })?;
    warn_if_cumulative(engine, context, &selector).await?;
    let traces = trace_spans::add_trace_spans(engine, context, &mut selector).await?;
    let mut missing = traces.missing;

    // The weight of a series depends on all shards, so the headers of levels are read first.
    let mut average = None;
    if selector.is_level() {
        let totals = fetch_totals(engine, context, &selector, &[], i64::MAX).await?;
        let result =
            map_totals(context, totals, true, |totals| totals.level_average(CLUSTER_LABEL.name)).await;
        // A tenant may have only one permit, which the next query needs.
        drop(result.resources);
        missing.extend(result.missing);
        average = result.value;
    }
    selector.level_weights = average.as_ref().map(|average| average.weights.clone()).unwrap_or_default();

    let trace_count = selector.trace_ids.len();
    let query = ProfileQuery { selector: selector.clone(), operation };
    let finish = move |result: ProfileResult| {
        let ProfileResult::Merge(mut merged) = result else { return None };
        if selector.is_level() {
            merged.average_levels(&selector, average.as_ref());
        }
        Some(*merged)
    };
    let mut result = run_query(engine, context, query, finish).await?;
    add_missing(&mut result.missing, missing);

    // If the only trace has samples, then its profiler records trace IDs.
    if let Some(id) = traces.value.filter(|_| result.value.profile_count() == 0 || trace_count > 1) {
        context.warn(format!(
            "trace {id} is not stored, so samples that have only a span ID are missing; use span_id"
        ));
    }
    Ok(result)
}

/// Returns the selected profiles with their rows and spans. Their order and their division into chunks are
/// unspecified.
///
/// # Errors
/// Same as [`list_series`].
#[tricord_runtime::boxed_future]
pub async fn read_profiles(
    engine: &Engine,
    context: &QueryContext,
    selector: ProfileSelector,
) -> Result<LookupResult<Vec<ProfileChunk>>, Error> {
    let query = ProfileQuery { selector, operation: ProfileOperation::Raw };
    run_query(engine, context, query, |result| match result {
        ProfileResult::Raw(chunks) => Some(chunks),
        _ => None,
    })
    .await
}

/// Runs a query on all shards. `finish` converts the merged result, and returns `None` for another variant.
async fn run_query<T: Send + 'static>(
    engine: &Engine,
    context: &QueryContext,
    mut query: ProfileQuery,
    finish: impl FnOnce(ProfileResult) -> Option<T> + Send + 'static,
) -> Result<LookupResult<T>, Error> {
    context.single_tenant()?;
    validate(&query)?;
    query.selector = query.selector.resolve_types();

    let operation = query.operation.clone();
    let replicas = match operation {
        ProfileOperation::Series { .. } | ProfileOperation::LabelNames => ReplicaSelection::Few,
        _ => ReplicaSelection::Even,
    };

    let mut resources = engine.admit(context).await?;
    let scattered =
        fetch(engine, context, ShardSelection::All, replicas, FragmentBody::Profiles(query)).await?;
    resources.join(scattered.resources);
    let missing = context.check_missing(scattered.missing)?;

    let mut results = Vec::with_capacity(scattered.partials.len());
    for partial in scattered.partials {
        let PartialBody::Profiles(result) = partial.body else { return Err(unexpected_result()) };
        results.push(result);
    }

    let bytes: usize = results.iter().map(ProfileResult::memory_bytes).sum();
    if matches!(operation, ProfileOperation::Merge { .. }) {
        resources.resize((bytes * TREE_MERGE_FACTOR) as u64, engine.memory())?;
    }

    let merge = move || {
        let merged = ProfileResult::merge(&operation, results)?;
        Some((merged.memory_bytes(), finish(merged)?))
    };
    let merged = tricord_runtime::blocking_when(bytes as u64 > MAX_INLINE_MERGE_BYTES, merge).await;
    let (merged_bytes, value) = merged.ok_or_else(unexpected_result)?;
    resources.resize(merged_bytes as u64, engine.memory())?;
    Ok(LookupResult { value, missing, resources })
}

pub(crate) fn validate(ProfileQuery { selector, operation }: &ProfileQuery) -> Result<(), Error> {
    let id_count = selector.profile_ids.len() + selector.span_ids.len() + selector.trace_ids.len();
    let message = match operation {
        _ if selector.end_ms < selector.start_ms => "end timestamp must not be before start time".to_owned(),
        _ if id_count > MAX_SELECTED_IDS => format!(
            "the query has {id_count} profile, span and trace IDs, which exceeds the limit of \
             {MAX_SELECTED_IDS}"
        ),
        _ if selector.trace_span_ids.len() + selector.level_weights.len() > MAX_DERIVED_ITEMS => {
            format!("the query selects more than {MAX_DERIVED_ITEMS} spans and series; select fewer")
        }
        ProfileOperation::Totals { .. } | ProfileOperation::Merge { .. }
            if selector.profile_type.is_none() =>
        {
            format!("the query has no profile type; start it with one, such as {}", ProfileType::CPU)
        }
        ProfileOperation::Series { label_names: names }
        | ProfileOperation::Totals { group_by: names, .. }
            if names.len() > MAX_LABEL_NAMES =>
        {
            format!("the query lists {} labels, which exceeds the limit of {MAX_LABEL_NAMES}", names.len())
        }
        ProfileOperation::Totals { step_ms, .. } if *step_ms <= 0 => {
            "the step must be at least one millisecond".to_owned()
        }
        ProfileOperation::Totals { step_ms, .. }
            if selector.end_ms.abs_diff(selector.start_ms) / step_ms.unsigned_abs() > MAX_STEPS =>
        {
            format!("the time range has more than {MAX_STEPS} steps; use a longer step")
        }
        ProfileOperation::Headers { limit: 0 } => "the limit must be at least 1".to_owned(),
        _ => return Ok(()),
    };
    Err(Error::BadData(message))
}

fn unexpected_result() -> Error {
    Error::Internal("data node returned an unexpected kind of partial; expected profiles".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_invalid_queries() {
        let untyped = ProfileSelector::new(0, 11_000);
        let cpu = ProfileSelector { profile_type: Some(ProfileType::cpu()), ..untyped.clone() };
        let span_ids = (0..=MAX_SELECTED_IDS as u64).map(u64::to_be_bytes).collect();
        let totals = |step_ms| ProfileOperation::Totals { group_by: vec![], step_ms };
        let label_names = vec![String::new(); MAX_LABEL_NAMES + 1];
        for (selector, operation, expected) in [
            (untyped.clone(), ProfileOperation::Raw, None),
            (cpu.clone(), totals(1), None),
            (
                ProfileSelector { end_ms: i64::MAX, start_ms: i64::MIN, ..cpu.clone() },
                totals(1),
                Some("steps"),
            ),
            (cpu.clone(), totals(0), Some("step must")),
            (untyped.clone(), totals(1), Some("no profile type")),
            (untyped, ProfileOperation::Merge { detail: FrameDetail::Name }, Some("no profile type")),
            (ProfileSelector::new(1, 0), ProfileOperation::LabelNames, Some("before start")),
            (cpu.clone(), ProfileOperation::Headers { limit: 0 }, Some("at least 1")),
            (cpu.clone(), ProfileOperation::Series { label_names }, Some("257 labels")),
            (ProfileSelector { span_ids, ..cpu }, ProfileOperation::Raw, Some("10001 profile")),
        ] {
            match (validate(&ProfileQuery { selector, operation }), expected) {
                (Ok(()), None) => {}
                (Err(Error::BadData(message)), Some(text)) if message.contains(text) => {}
                (result, _) => panic!("expected {expected:?}, got {result:?}"),
            }
        }
    }
}
