//! Tags: columns of uploaded tables that queries can use as labels.
//!
//! An entry point collects the names with the prefix `tag_` that its query mentions. Only if there are any,
//! it loads the tables ([`table`]) and the resource catalog, and combines them into a [`TagMapping`] from
//! stored labels to tag values over time (`mapping`).
//!
//! PromQL and LogQL fragments carry the mapping to the data nodes, which treat the tags as labels, so their
//! plans do not change. TraceQL queries are rewritten to conditions on resource attributes instead, which
//! keeps roll-ups usable (`traceql`). The engine generates the info metrics itself (`info_metric`), and
//! filters the results of metric lookups ([`lookup`]).

mod info_metric;
pub mod lookup;
mod mapping;
pub(crate) mod mentions;
pub mod table;
#[cfg(test)]
mod tests;
pub(crate) mod traceql;
mod workloads;

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::try_join_all;
use tricord_model::{
    DeletionSpec, Matcher, Signal, TAG_PREFIX, TagMapping, Tenant, selected_tag_info_metric, tag_info_metric,
};

use crate::catalog::{CatalogEntry, CatalogQuery, OLD_CATALOG_WARNING, fetch_last_known_resources};
use crate::context::QueryContext;
use crate::engine::Engine;
use crate::error::Error;
use crate::resources::QueryResources;
use crate::scatter::MissingShard;
use crate::tenants::TenantSet;
use info_metric::InfoMetric;
use mapping::{TagColumn, build_mapping, estimate_timeline_bytes, find_ambiguous_key, has_rows};
use mentions::TagMentions;
use table::{TagTable, load_tables};

/// The end of the warning about data without tags that had a service before a pause. The data may have a new owner, and
/// the query may not select it.
const LOST_TAGS_WARNING: &str =
    "resumed after a pause of days, and has no tags until spans or target_info name its service again";
/// The end of the warning about data that has no tags because of an ambiguous key. The query may not select that data.
const AMBIGUOUS_KEY_WARNING: &str = "is ambiguous in this time range, so that data has no tags";
/// The ends of the warnings about missing tags that also occur if a result is correct.
pub const TAG_NOTICES: [&str; 3] = [LOST_TAGS_WARNING, AMBIGUOUS_KEY_WARNING, OLD_CATALOG_WARNING];
/// The latest time in milliseconds that fits in a nanosecond timestamp.
const MAX_TIME_MS: i64 = i64::MAX / 1_000_000;

/// The tags and info metrics that one query mentions and that a table defines.
#[derive(Default)]
pub(crate) struct QueryTags {
    /// `None` if the query mentions no defined tag.
    pub(crate) mapping: Option<Arc<TagMapping>>,
    info_metrics: Vec<InfoMetric>,
    /// The shards that the catalog lookup could not read. The caller must report them.
    pub(crate) missing: Vec<MissingShard>,
    /// The memory reservation of the catalog lookup, the mapping and the info metrics.
    pub(crate) resources: QueryResources,
}

impl QueryTags {
    /// Resolves `mentions` for the data of `signal` in `range`. Takes no permit, and does nothing if
    /// `mentions` is empty.
    ///
    /// # Errors
    /// Fails if the tables or the catalog cannot be read, or if a query of several tenants uses a tag.
    pub(crate) async fn resolve(
        engine: &Engine,
        context: &QueryContext,
        signal: Signal,
        mentions: &TagMentions,
        range: CatalogQuery,
    ) -> Result<Self, Error> {
        if mentions.is_empty() {
            return Ok(Self::default());
        }
        // Boxing keeps the futures of queries without tags small.
        Box::pin(Self::load(engine, context, signal, mentions, range)).await
    }

    async fn load(
        engine: &Engine,
        context: &QueryContext,
        signal: Signal,
        mentions: &TagMentions,
        range: CatalogQuery,
    ) -> Result<Self, Error> {
        if context.tenants.is_multi_tenant() {
            reject_tags(engine, context, mentions, "a query of several tenants").await?;
            return Ok(Self::default());
        }

        let mut tables = load_tables(engine, context).await?;
        let mut columns: Vec<TagColumn> = tables.iter().flat_map(TagColumn::list).collect();
        columns.retain(|column| mentions.contains(&column.label));
        tables.retain(|table| signal == Signal::Metrics && mentions.contains(&tag_info_metric(&table.name)));
        if columns.is_empty() && tables.is_empty() {
            return Ok(Self::default());
        }

        if let Some(query) = &context.federation {
            query.skip_remote_members();
        }

        let start_ms = range.start_ms.clamp(0, MAX_TIME_MS);
        let range = CatalogQuery { start_ms, end_ms: range.end_ms.clamp(start_ms, MAX_TIME_MS) };
        let local_context = context.clone().without_federation();
        let (catalog, resumed) = fetch_last_known_resources(engine, &local_context, range, signal).await?;
        let mut entries = catalog.value;
        let missing = catalog.missing;
        let mut resources = catalog.resources;

        let budget = engine.memory().clone();
        // Span metrics usually have no environment, which must not make every other query warn.
        let has_span_metrics = mentions.has_span_metrics;
        let is_selected = move |entry: &CatalogEntry| {
            entry.signal == signal && (has_span_metrics || !entry.is_span_metrics())
        };
        let join = move || -> Result<Self, Error> {
            // Spans name their own resource.
            if signal != Signal::Traces
                && let Some((entry, field)) = find_ambiguous_key(&entries, is_selected, &columns, range)
            {
                let field = field.as_str();
                local_context
                    .warn(format!("the {field} of data such as {} {AMBIGUOUS_KEY_WARNING}", entry.labels));
            }

            let workloads =
                if signal == Signal::Metrics { workloads::list_workloads(&entries) } else { Vec::new() };
            entries.retain(|entry| entry.signal == signal);

            let mut resumed_entries = entries.iter().filter(|entry| resumed.contains(&entry.labels));
            if let Some(entry) = resumed_entries.find(|entry| !has_rows(&columns, &entry.resource, range)) {
                local_context.warn(format!("data such as {} {LOST_TAGS_WARNING}", entry.labels));
            }

            let estimate = |columns: &[TagColumn]| estimate_timeline_bytes(&entries, columns, range);
            let info_bytes: u64 = tables.iter().map(|table| estimate(&TagColumn::list(table))).sum();
            let workload_bytes = estimate_timeline_bytes(&workloads, &columns, range);
            let mut memory = QueryResources::default();
            memory.resize(estimate(&columns) + info_bytes + workload_bytes, &budget)?;
            resources.join(memory);

            let mapping = (!columns.is_empty()).then(|| {
                let mut mapping = build_mapping(&entries, &columns, range);
                workloads::add_workloads(&mut mapping, &workloads, &columns, range);
                Arc::new(mapping)
            });
            let info_metrics = tables.iter().map(|table| InfoMetric::new(table, &entries, range)).collect();
            Ok(Self { mapping, info_metrics, missing, resources })
        };
        tricord_runtime::blocking(join).await
    }

    /// Returns the info metric that `matchers` select by name, if any.
    pub(crate) fn find_info_metric(&self, matchers: &[Matcher]) -> Option<&InfoMetric> {
        let name = selected_tag_info_metric(matchers)?;
        self.info_metrics.iter().find(|metric| metric.name == name)
    }
}

/// Returns the tables of all tenants of `context`.
async fn load_all_tables(engine: &Engine, context: &QueryContext) -> Result<Vec<Arc<TagTable>>, Error> {
    let contexts: Vec<QueryContext> =
        context.tenants.all().iter().map(|tenant| context.for_tenant(tenant.clone())).collect();
    let loads: Vec<_> = contexts.iter().map(|context| load_tables(engine, context)).collect();
    Ok(try_join_all(loads).await?.into_iter().flatten().collect())
}

/// Fails if a table defines one of `mentions`. `operation` names the operation that does not support tags.
pub(crate) async fn reject_tags(
    engine: &Engine,
    context: &QueryContext,
    mentions: &TagMentions,
    operation: &str,
) -> Result<(), Error> {
    if mentions.is_empty() {
        return Ok(());
    }

    for table in Box::pin(load_all_tables(engine, context)).await? {
        let mut names = tag_labels(&table).chain([tag_info_metric(&table.name)]);
        if let Some(name) = names.find(|name| mentions.contains(name)) {
            return Err(Error::BadData(format!(
                "{name} comes from the tag table {:?} and cannot be used in {operation}; use stored labels \
                 instead",
                table.name
            )));
        }
    }
    Ok(())
}

/// Checks that a delete or pin does not select by tags. Data nodes apply it to stored labels only, so a
/// negative matcher on a tag would select everything.
///
/// # Errors
/// [`Error::BadData`] if `deletion` mentions a tag, or the error from loading the tables.
pub(crate) async fn check_deletion(
    engine: &Engine,
    tenant: &Tenant,
    deletion: &DeletionSpec,
) -> Result<(), Error> {
    let mut mentions = TagMentions::from_selectors(&deletion.selectors);
    deletion.log_query.iter().for_each(|query| mentions.add_logql_text(query));
    deletion.pin_query.iter().for_each(|query| mentions.add_words(query));
    let tenants = TenantSet::from_slice(std::slice::from_ref(tenant))?;
    let context = engine.context(tenants, tricord_runtime::now_ms());
    reject_tags(engine, &context, &mentions, "a delete or pin request").await
}

/// Returns the label names of all tags, for autocompletion.
#[tricord_runtime::boxed_future]
pub async fn list_tag_names(engine: &Engine, context: &QueryContext) -> BTreeSet<String> {
    load_for_completion(engine, context).await.iter().flat_map(|table| tag_labels(table)).collect()
}

/// Returns the tables, or none if they cannot be read. The stored names are useful without them, and the
/// lookup of those names reports missing shards.
async fn load_for_completion(engine: &Engine, context: &QueryContext) -> Vec<Arc<TagTable>> {
    if context.tenants.is_multi_tenant() {
        return Vec::new();
    }
    let context = context.clone().without_shard_wait();
    Box::pin(load_tables(engine, &context)).await.unwrap_or_else(|error| {
        tracing::debug!(%error, "omitting tags from autocompletion");
        Vec::new()
    })
}

fn tag_labels(table: &TagTable) -> impl Iterator<Item = String> {
    table.tags.iter().map(|tag| format!("{TAG_PREFIX}{tag}"))
}
