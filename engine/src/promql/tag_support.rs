//! Resolves the tags of a PromQL query, and provides the samples of the tag tables' info metrics.

use tricord_model::Signal;
use tricord_promql::eval::EvalOptions;

use super::raw_samples::{PendingSelection, RawSampleCache};
use super::{QueryRequest, QueryResult};
use crate::catalog::CatalogQuery;
use crate::engine::Engine;
use crate::error::Error;
use crate::plan::promql::PromqlPlan;
use crate::plan::tree::{SampleRead, build_tree};
use crate::resources::QueryResources;
use crate::tags::QueryTags;
use crate::tags::mentions::TagMentions;

/// The size of a sample's timestamp and value.
const SAMPLE_BYTES: u64 = 16;

/// Resolves the tags that the query mentions for the time range that `plan` reads, and adds them to `options`.
pub(super) async fn resolve_tags(
    engine: &Engine,
    request: &QueryRequest,
    plan: &PromqlPlan,
    options: &mut EvalOptions,
) -> Result<QueryTags, Error> {
    let mentions = TagMentions::from_promql(&request.expr);
    if mentions.is_empty() {
        return Ok(QueryTags::default());
    }
    let mut range = CatalogQuery { start_ms: request.grid.start_ms, end_ms: request.grid.end_ms };
    build_tree(plan, request.grid, options).reads_mut(&mut |read: &mut SampleRead| {
        range.start_ms = range.start_ms.min(read.from_ms);
        range.end_ms = range.end_ms.max(read.until_ms);
    });
    let tags = QueryTags::resolve(engine, &request.context, Signal::Metrics, &mentions, range).await?;
    options.tags.clone_from(&tags.mapping);
    Ok(tags)
}

/// Adds the samples of the selections that read an info metric to `fetched`. Returns the other selections.
pub(super) async fn generate_info_samples(
    engine: &Engine,
    tags: &QueryTags,
    options: &EvalOptions,
    pending: Vec<PendingSelection>,
    fetched: &mut RawSampleCache,
    output: &mut QueryResult,
) -> Result<Vec<PendingSelection>, Error> {
    let mut stored = Vec::new();
    for pending in pending {
        let Some(metric) = tags.find_info_metric(&pending.matchers) else {
            stored.push(pending);
            continue;
        };

        let selection =
            metric.select(&pending.matchers, pending.after_ms, pending.until_ms, options.lookback_ms);
        let samples = selection.max_samples();
        output.stats.samples = output.stats.samples.saturating_add(samples);
        output.counted_samples = output.counted_samples.saturating_add(samples);
        output.check_samples(options.max_samples)?;

        let mut memory = QueryResources::default();
        memory.resize(samples.saturating_mul(SAMPLE_BYTES), engine.memory())?;
        output.resources.join(memory);

        let series = tricord_runtime::blocking(move || selection.into_series()).await;
        fetched.insert(pending, series);
    }
    Ok(stored)
}
