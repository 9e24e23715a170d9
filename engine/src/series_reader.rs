//! Reads raw series for clients that evaluate queries themselves, such as Prometheus remote read.

use std::sync::Arc;

use tricord_fragment::changes::{ChangeProbe, ChangeSummary, ShardPositions};
use tricord_fragment::{FragmentBody, LabelQuery};
use tricord_model::time_units::HOUR_MS;
use tricord_model::{Labels, SeriesPoints, Signal, TagMapping};
use tricord_runtime::now_ms;

use crate::catalog::CatalogQuery;
use crate::context::QueryContext;
use crate::engine::Engine;
use crate::error::{Error, too_many_samples};
use crate::federation::FederatedQuery;
use crate::limits::TenantQueryLimits;
use crate::merge::lists;
use crate::resources::QueryResources;
use crate::scatter::{ReplicaSelection, ShardSelection};
use crate::step_reuse::probe_changes;
use crate::tags::mentions::TagMentions;
use crate::tags::{QueryTags, reject_tags};
use crate::tenant_fanout::fetch;
use crate::tenants::TenantSet;

/// The shortest `after` that a downsampling rule can have.
pub const MIN_DOWNSAMPLED_AGE_MS: i64 = HOUR_MS;

/// A sequence of reads that share one sample limit. Each read has its own timeout, and a missing shard fails
/// it.
#[derive(Debug)]
pub struct SeriesReader {
    tenants: TenantSet,
    limits: TenantQueryLimits,
    remaining_samples: u64,
    federation: Option<Arc<FederatedQuery>>,
    /// The permit, and the memory that the caller reserves for its response. If the caller releases the
    /// permit, the next read waits for a new one.
    pub resources: QueryResources,
    /// The longest downsampling interval in the time ranges of the reads so far, or 0 if all data was raw.
    pub resolution_ms: i64,
}

impl SeriesReader {
    /// Waits for a permit.
    ///
    /// # Errors
    /// Fails if the admission queue is full or the wait times out.
    #[tricord_runtime::boxed_future]
    pub async fn start(engine: &Engine, tenants: TenantSet) -> Result<Self, Error> {
        let limits = engine.limits(&tenants);
        let resources = engine.admit(&QueryContext::new(tenants.clone(), now_ms(), limits)).await?;
        Ok(Self {
            tenants,
            limits,
            remaining_samples: limits.limits.max_samples,
            federation: None,
            resources,
            resolution_ms: 0,
        })
    }

    /// Also reads the members of the federation, as [`Engine::federated_context`] does.
    #[must_use]
    pub fn with_federation(mut self, engine: &Engine, clusters: &str) -> Self {
        self.federation = FederatedQuery::new(engine.federation(), &self.tenants, clusters).map(Arc::new);
        self
    }

    /// Returns the matching series, sorted by labels, and the reservation of their memory. With
    /// `labels_only`, the series have no samples.
    ///
    /// # Errors
    /// Fails if the read exceeds a limit or times out, or if a shard is missing.
    #[tricord_runtime::boxed_future]
    pub async fn read(
        &mut self,
        engine: &Engine,
        query: LabelQuery,
        labels_only: bool,
    ) -> Result<(Vec<(Labels, SeriesPoints)>, QueryResources), Error> {
        if !self.resources.has_permit() {
            let permit = engine.admit(&self.context()).await?;
            self.resources.join(permit);
        }

        let context = self.context();
        reject_tags(
            engine,
            &context,
            &TagMentions::from_selectors(&query.matchers),
            "/federate or remote read",
        )
        .await?;

        let start_ms = query.start_ms;
        let end_ms = query.end_ms;
        let body = if labels_only { FragmentBody::Series(query) } else { FragmentBody::Raw(query) };
        let scattered = fetch(engine, &context, ShardSelection::All, ReplicaSelection::Even, body).await?;
        context.check_missing(scattered.missing)?;

        let samples: u64 = scattered.calls.iter().map(|call| call.stats.samples).sum();
        engine.metrics().samples.inc_by(samples);
        let max_samples = self.limits.limits.max_samples;
        self.remaining_samples =
            self.remaining_samples.checked_sub(samples).ok_or_else(|| too_many_samples(max_samples))?;

        let partials = scattered.partials;
        let mut resolution_ms = self.resolution_ms;
        let merged = tricord_runtime::blocking(move || {
            if labels_only {
                let series = lists::merge_series(partials, 0)?.items;
                let series: Vec<_> =
                    series.into_iter().map(|labels| (labels, SeriesPoints::default())).collect();
                Ok::<_, Error>((series, resolution_ms))
            } else {
                let mut series = lists::merge_raw_samples(partials)?;
                // Downsampled series include samples next to the range.
                series.retain_mut(|(_, points)| {
                    if let Some(info) = &points.downsampling {
                        resolution_ms = resolution_ms.max(info.max_interval_ms(start_ms, end_ms));
                        points.retain_range(start_ms, end_ms);
                    }
                    !points.is_empty()
                });
                Ok((series, resolution_ms))
            }
        });

        let (series, resolution_ms) = merged.await?;
        self.resolution_ms = resolution_ms;
        Ok((series, scattered.resources))
    }

    /// Returns a context whose timeout starts now.
    fn context(&self) -> QueryContext {
        let mut context = QueryContext::new(self.tenants.clone(), now_ms(), self.limits);
        context.limits.max_samples = self.remaining_samples;
        context.federation.clone_from(&self.federation);
        context
    }
}

/// Returns how far back any metric of the tenant has changed after the positions `since`, or `None` unless every shard
/// responds.
pub async fn probe_metric_changes(
    engine: &Engine,
    context: &QueryContext,
    since: ShardPositions,
) -> Option<ChangeSummary> {
    probe_changes(engine, context, ShardSelection::All, ChangeProbe { signal: Signal::Metrics, since }).await
}

/// Resolves the tags among the label `names` for the series in `range`, so that the caller can apply them to the series
/// that it reads. Returns the mapping, or `None` if no name is a tag, and the reservation of its memory.
///
/// # Errors
/// Fails if the tag tables or the resource catalog cannot be read.
#[tricord_runtime::boxed_future]
pub async fn resolve_series_tags(
    engine: &Engine,
    context: &QueryContext,
    names: &[String],
    range: CatalogQuery,
) -> Result<(Option<Arc<TagMapping>>, QueryResources), Error> {
    let mut mentions = TagMentions::default();
    names.iter().for_each(|name| mentions.add(name));

    let tags = QueryTags::resolve(engine, context, Signal::Metrics, &mentions, range).await?;
    context.check_missing(tags.missing)?;
    Ok((tags.mapping, tags.resources))
}
