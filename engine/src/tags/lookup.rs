//! The lookups of [`crate::lookup`] with support for tags, for the label and series APIs.
//!
//! A series matches a tag if it has the tag at any time in the range. If the selectors mention a tag, names
//! and values are derived from the list of matching series, so the series limit applies to them too.

use std::collections::BTreeSet;

use tricord_fragment::LabelQuery;
use tricord_model::{Exemplar, Labels, METRIC_NAME, Matcher, Signal, TagMapping, tag_info_metric};

use super::info_metric::is_match;
use super::mentions::TagMentions;
use super::{QueryTags, list_tag_names, load_for_completion};
use crate::catalog::CatalogQuery;
use crate::context::QueryContext;
use crate::engine::Engine;
use crate::error::Error;
use crate::lookup::{self, LookupResult};
use crate::merge::lists::LimitedList;

type ListResult<T> = Result<LookupResult<LimitedList<Vec<T>>>, Error>;

/// Returns the sorted label sets of the matching series, with the tags that the selectors mention.
///
/// # Errors
/// Same as [`lookup::list_series`].
#[tricord_runtime::boxed_future]
pub async fn list_series(engine: &Engine, context: &QueryContext, query: LabelQuery) -> ListResult<Labels> {
    let Some(tags) = resolve(engine, context, &query, "").await? else {
        return lookup::list_series(engine, context, query).await;
    };
    let series = list_tagged_series(engine, context, &query, tags).await?;
    Ok(derive_list(series, query.limit, |series| series))
}

/// Returns the sorted label names of the matching series. If there are any, all tags are included.
///
/// # Errors
/// Same as [`lookup::list_series`].
#[tricord_runtime::boxed_future]
pub async fn list_label_names(
    engine: &Engine,
    context: &QueryContext,
    query: LabelQuery,
) -> ListResult<String> {
    let limit = query.limit;
    let listing = async {
        let Some(tags) = resolve(engine, context, &query, "").await? else {
            return lookup::list_label_names(engine, context, query).await;
        };
        let series = list_tagged_series(engine, context, &query, tags).await?;
        Ok(derive_list(series, limit, |series| {
            series.iter().flat_map(Labels::iter).map(|(name, _)| name.to_owned()).collect()
        }))
    };
    let (stored, tags) = futures::future::join(listing, list_tag_names(engine, context)).await;
    Ok(add_to_nonempty(stored?, tags, limit))
}

/// Returns the sorted values of the label or tag `name` in the matching series. Without selectors, the metric
/// names include the info metrics.
///
/// # Errors
/// Same as [`lookup::list_series`].
#[tricord_runtime::boxed_future]
pub async fn list_label_values(
    engine: &Engine,
    context: &QueryContext,
    name: String,
    query: LabelQuery,
) -> ListResult<String> {
    let limit = query.limit;
    if name == METRIC_NAME && query.matchers.is_empty() {
        let listing = lookup::list_label_values(engine, context, name, query);
        let (stored, tables) = futures::future::join(listing, load_for_completion(engine, context)).await;
        let info_metrics = tables.iter().map(|table| tag_info_metric(&table.name)).collect();
        return Ok(add_to_nonempty(stored?, info_metrics, limit));
    }

    let Some(tags) = resolve(engine, context, &query, &name).await? else {
        return lookup::list_label_values(engine, context, name, query).await;
    };
    if query.matchers.is_empty() {
        let mut values = tags.mapping.as_ref().map(|mapping| mapping.values(&name)).unwrap_or_default();
        let stored = lookup::list_label_values(engine, context, name, query).await?;
        return Ok(derive_list(absorb(stored, tags), limit, |stored| {
            values.extend(stored);
            values
        }));
    }

    let series = list_tagged_series(engine, context, &query, tags).await?;
    Ok(derive_list(series, limit, |series| {
        series.iter().filter_map(|labels| labels.get(&name)).map(str::to_owned).collect()
    }))
}

/// Returns the exemplars whose series match at the exemplar's time. The series have only their stored labels.
///
/// # Errors
/// Same as [`lookup::list_series`].
#[tricord_runtime::boxed_future]
pub async fn list_exemplars(
    engine: &Engine,
    context: &QueryContext,
    query: LabelQuery,
) -> Result<LookupResult<Vec<(Labels, Vec<Exemplar>)>>, Error> {
    let Some(tags) = resolve(engine, context, &query, "").await? else {
        return lookup::list_exemplars(engine, context, query).await;
    };
    let mapping = tags.mapping.clone().unwrap_or_default();
    let mut result = lookup::list_exemplars(engine, context, preselect(&query, &mapping)).await?;
    for (labels, exemplars) in &mut result.value {
        exemplars.retain(|exemplar| is_selected(&mapping.labels_at(labels, exemplar.t_ms), &query.matchers));
    }
    result.value.retain(|(_, exemplars)| !exemplars.is_empty());
    Ok(absorb(result, tags))
}

/// Resolves the tags in the selectors and in `name`. Returns `None` if no table defines any of them. The
/// permit is released on return, because the lookup takes its own.
async fn resolve(
    engine: &Engine,
    context: &QueryContext,
    query: &LabelQuery,
    name: &str,
) -> Result<Option<QueryTags>, Error> {
    let mut mentions = TagMentions::from_selectors(&query.matchers);
    mentions.add(name);
    if mentions.is_empty() {
        return Ok(None);
    }
    let _permit = engine.admit(context).await?;
    let range = CatalogQuery { start_ms: query.start_ms, end_ms: query.end_ms };
    let tags = QueryTags::resolve(engine, context, Signal::Metrics, &mentions, range).await?;
    Ok((tags.mapping.is_some() || !tags.info_metrics.is_empty()).then_some(tags))
}

/// Returns all matching series, in no particular order and possibly with duplicates.
async fn list_tagged_series(
    engine: &Engine,
    context: &QueryContext,
    query: &LabelQuery,
    tags: QueryTags,
) -> ListResult<Labels> {
    let mapping = tags.mapping.clone().unwrap_or_default();
    let mut result = lookup::list_series(engine, context, preselect(query, &mapping)).await?;
    let versions = result.value.items.iter().flat_map(|labels| mapping.matching_versions(labels, &[]));
    let mut series: Vec<Labels> =
        versions.map(|(labels, _)| labels).filter(|labels| is_selected(labels, &query.matchers)).collect();
    for selector in &query.matchers {
        series
            .extend(tags.find_info_metric(selector).map_or_else(Vec::new, |info| info.list_series(selector)));
    }
    result.value.items = series;
    Ok(absorb(result, tags))
}

/// Returns an unlimited query on stored labels that selects at least the series of `query`.
fn preselect(query: &LabelQuery, mapping: &TagMapping) -> LabelQuery {
    let matchers = query.matchers.iter().flat_map(|selector| mapping.preselect(selector)).collect();
    LabelQuery { matchers, limit: 0, ..*query }
}

fn is_selected(labels: &Labels, selectors: &[Vec<Matcher>]) -> bool {
    selectors.iter().any(|selector| is_match(labels, selector))
}

/// Adds the missing shards and the memory reservation of `tags` to `result`.
fn absorb<T>(mut result: LookupResult<T>, tags: QueryTags) -> LookupResult<T> {
    result.resources.join(tags.resources);
    result.missing.extend(tags.missing);
    result.missing.sort_unstable();
    result.missing.dedup();
    result
}

/// Adds `extra` to a list of names, unless the list is empty.
fn add_to_nonempty(
    result: LookupResult<LimitedList<Vec<String>>>,
    extra: BTreeSet<String>,
    limit: u64,
) -> LookupResult<LimitedList<Vec<String>>> {
    if extra.is_empty() || result.value.items.is_empty() {
        return result;
    }
    derive_list(result, limit, |names| names.into_iter().chain(extra).collect())
}

/// Replaces the items of `result` with the first `limit` items that `derive` computes from them. A limit of 0
/// means unlimited.
fn derive_list<T: Ord, U>(
    result: LookupResult<LimitedList<Vec<T>>>,
    limit: u64,
    derive: impl FnOnce(BTreeSet<T>) -> BTreeSet<U>,
) -> LookupResult<LimitedList<Vec<U>>> {
    let LookupResult { value, missing, resources } = result;
    let derived = derive(value.items.into_iter().collect());
    let count = if limit == 0 { usize::MAX } else { usize::try_from(limit).unwrap_or(usize::MAX) };
    let truncated = value.truncated || derived.len() > count;
    let items = derived.into_iter().take(count).collect();
    LookupResult { value: LimitedList { items, truncated }, missing, resources }
}
