//! Evaluates TraceQL metric queries, and chooses their exemplars.

use std::num::NonZeroUsize;
use std::sync::atomic::Ordering;

use tricord_fragment::FragmentBody;
use tricord_fragment::trace::TraceqlSeries;
use tricord_model::Signal;
use tricord_series::StepGrid;
use tricord_traceql::ast::{Metric, Query, Series};
use tricord_traceql::metric::{PartialSeries, SpanAggregator, TimeSeries, evaluate, finish};
use tricord_traceql::value::Value;

use super::{NANOS_PER_MS, PartialList, TraceQueryExecutor};
use crate::catalog::CatalogQuery;
use crate::error::Error;
use crate::merge;
use crate::resources::{QueryResources, SERIES_BYTES};
use crate::scatter::{MissingShard, ReplicaSelection, ShardSelection};
use crate::step_reuse::{CacheLookup, StepLocalQuery};
use crate::tags::traceql::plan_scans;

/// Number of exemplars if the request does not specify one, as in Tempo.
const DEFAULT_EXEMPLARS: u32 = 100;
/// Approximate number of matching spans to choose exemplars from when roll-ups provide the counts.
const EXEMPLAR_SAMPLE_SPANS: u64 = 10_000;

/// The hints of a metric query that the data nodes apply.
#[derive(Clone, Copy, Debug)]
pub struct MetricHints {
    /// Whether spans are extrapolated to account for sampling.
    is_weighted: bool,
    /// Whether histograms and quantiles use 16 buckets per doubling.
    is_precise: bool,
    /// Whether spans are counted in the step in which they end.
    is_by_end: bool,
}

impl MetricHints {
    /// Reads the hints of a query.
    #[must_use]
    pub fn from_query(query: &Query) -> Self {
        Self { is_weighted: query.is_weighed(), is_precise: query.is_precise(), is_by_end: query.is_by_end() }
    }

    /// Returns the text to append to a metrics function.
    fn clause(self) -> String {
        let hints = [
            (!self.is_weighted, "extrapolate=false"),
            (self.is_precise, "precise=true"),
            (self.is_by_end, "by_end=true"),
        ];
        let hints: Vec<&str> =
            hints.into_iter().filter_map(|(is_set, hint)| is_set.then_some(hint)).collect();
        if hints.is_empty() { String::new() } else { format!(" with({})", hints.join(", ")) }
    }
}

/// The settings that all metrics functions of a query share.
#[derive(Clone, Copy)]
struct MetricSettings {
    grid: StepGrid,
    exemplars: u32,
    /// Whether exemplars may be chosen from a sample of the matching spans.
    may_sample: bool,
    hints: MetricHints,
}

impl TraceQueryExecutor<'_> {
    /// Like [`Self::evaluate_with_hints`], with power-of-two buckets. With `is_weighted`, spans are extrapolated to
    /// account for sampling.
    pub async fn evaluate_metrics(
        &self,
        series: &Series,
        grid: StepGrid,
        exemplars: Option<u32>,
        is_weighted: bool,
    ) -> Result<PartialList<TimeSeries>, Error> {
        let hints = MetricHints { is_weighted, is_precise: false, is_by_end: false };
        self.evaluate_with_hints(series, grid, exemplars, hints).await
    }

    /// Evaluates a metric query.
    ///
    /// If `exemplars` is set, that many exemplars are chosen from all matching spans. Otherwise, up to
    /// [`DEFAULT_EXEMPLARS`] are chosen, possibly from only a sample of the matching spans.
    #[tricord_runtime::boxed_future]
    pub async fn evaluate_with_hints(
        &self,
        series: &Series,
        grid: StepGrid,
        exemplars: Option<u32>,
        hints: MetricHints,
    ) -> Result<PartialList<TimeSeries>, Error> {
        let may_sample = exemplars.is_none();
        let exemplars = exemplars.unwrap_or(DEFAULT_EXEMPLARS);
        let settings = MetricSettings { grid, exemplars, may_sample, hints };

        let budget = self.session.engine.memory();
        let result = budget.query().run(self.scan_and_evaluate(series, settings)).await??;

        // The series have a value for every step, so they can be much larger than the partials.
        let series_bytes = SERIES_BYTES + (grid.points * size_of::<f64>()) as u64;
        let mut memory = QueryResources::default();
        memory.resize(result.items.len() as u64 * series_bytes, budget)?;
        self.session.hold(memory);
        Ok(result)
    }

    async fn scan_and_evaluate(
        &self,
        series: &Series,
        settings: MetricSettings,
    ) -> Result<PartialList<TimeSeries>, Error> {
        let MetricSettings { grid, exemplars, .. } = settings;
        let (tags, mut missing) = self.resolve_tags(&series.to_string(), grid_range(grid)).await?;

        let mut results = Vec::new();
        for (subplan, metric) in series.metrics().into_iter().enumerate() {
            let mut states = PartialSeries::default();
            for scan in plan_scans(metric, tags.as_ref())? {
                let (scanned, missing_shards) = self.scan_metric(subplan, &scan.metric, settings).await?;
                missing.extend(missing_shards);
                states.merge(scan.regroup(metric, scanned));
            }
            results.push(finish(metric, &grid, states, exemplars as usize));
        }

        let mut results = results.into_iter();
        let items = evaluate(series, &mut |_| Ok::<_, Error>(results.next().unwrap_or_default()))?;
        missing.sort_unstable();
        missing.dedup();
        Ok(PartialList { items, missing })
    }

    /// Returns the states and exemplars of a metrics function without tags, and the missing shards.
    async fn scan_metric(
        &self,
        subplan: usize,
        metric: &Metric,
        MetricSettings { grid, exemplars, may_sample, hints }: MetricSettings,
    ) -> Result<(PartialSeries, Vec<MissingShard>), Error> {
        let query = TraceqlSeries {
            query: format!("{metric}{}", hints.clause()),
            first_ns: grid.start_ns,
            step_ns: grid.step_ns,
            points: grid.points as u32,
            exemplars,
        };
        // Roll-ups contain no trace IDs. Fetch the exemplars with a second query, so that the counts can
        // still come from the roll-ups, which are fast and exact.
        let has_separate_exemplars = may_sample
            && SpanAggregator::new(metric, grid, 0)
                .with_sampling_weights(hints.is_weighted)
                .with_precise_buckets(hints.is_precise)
                .with_end_times(hints.is_by_end)
                .rollup_requirements()
                .is_some();
        let exemplar_query = has_separate_exemplars.then(|| query.clone());
        let query = TraceqlSeries { exemplars: if has_separate_exemplars { 0 } else { exemplars }, ..query };
        let (mut states, missing) = self.fetch_with_cache(subplan, metric, grid, query).await?;
        if let Some(query) = exemplar_query {
            self.add_sampled_exemplars(query, &mut states).await;
        }
        Ok((states, missing))
    }

    /// Runs one metrics function on the data nodes, and returns its merged states and the missing shards.
    /// The function may filter but not group by tags.
    ///
    /// # Errors
    /// Fails if the query exceeds a limit, or if a shard is missing and partial results are not allowed.
    #[tricord_runtime::boxed_future]
    pub async fn gather_states(
        &self,
        mut query: TraceqlSeries,
    ) -> Result<(PartialSeries, Vec<MissingShard>), Error> {
        let range = grid_range(StepGrid::with_points(query.first_ns, query.step_ns, query.points as usize));
        let catalog_missing = self.rewrite_tags(&mut query.query, range).await?;
        let (states, missing) = self.fetch_states(0, query).await?;
        Ok((states, self.check_missing(missing, catalog_missing)?))
    }

    /// Like [`Self::fetch_states`], but reuses cached steps if possible.
    #[tricord_runtime::boxed_future]
    async fn fetch_with_cache(
        &self,
        subplan: usize,
        metric: &Metric,
        grid: StepGrid,
        query: TraceqlSeries,
    ) -> Result<(PartialSeries, Vec<MissingShard>), Error> {
        let Some(lookup) = self.look_up_states(metric, grid, &query).await else {
            return self.fetch_states(subplan, query).await;
        };

        let remaining = lookup.remaining_grid();
        let query = TraceqlSeries { first_ns: remaining.start_ns, points: remaining.points as u32, ..query };
        let (mut states, missing) = self.fetch_states(subplan, query).await?;
        if let Some((cached, steps)) = lookup.reused::<PartialSeries>() {
            states = states.copy_steps(0..remaining.points, steps.len(), grid.points);
            states.merge(cached.copy_steps(steps, 0, grid.points));
        }

        if missing.is_empty() && !self.is_estimated.load(Ordering::Relaxed) {
            lookup.store(estimate_states_bytes(&states), || states.clone());
        }
        Ok((states, missing))
    }

    /// Looks up `query` in the result cache. Returns `None` if the query cannot use it.
    async fn look_up_states(
        &self,
        metric: &Metric,
        grid: StepGrid,
        query: &TraceqlSeries,
    ) -> Option<CacheLookup<'_>> {
        self.session.context.cached_tenant()?;

        // The choice of exemplars depends on the whole range. If a query reads entire traces, a late span can
        // change the steps of all other spans in its trace.
        let is_step_local = query.exemplars == 0 && SpanAggregator::new(metric, grid, 0).is_span_local();
        if !is_step_local {
            return None;
        }

        let query = StepLocalQuery {
            signal: Signal::Traces,
            text: query.query.clone(),
            grid,
            reads_from_ms: grid_range(grid).start_ms,
            shards: ShardSelection::All,
        };
        CacheLookup::start(self.session.engine, &self.session.context, query).await
    }

    async fn fetch_states(
        &self,
        subplan: usize,
        query: TraceqlSeries,
    ) -> Result<(PartialSeries, Vec<MissingShard>), Error> {
        let body = FragmentBody::TraceqlSeries(query);
        let scattered = self.session.run(ShardSelection::All, ReplicaSelection::Even, body).await?;
        if scattered.calls.iter().any(|call| call.stats.is_sampled_out || call.stats.weighted_spans > 0) {
            self.is_estimated.store(true, Ordering::Relaxed);
        }
        self.recorder.lock().add(subplan, scattered.calls);
        self.session.hold(scattered.resources);
        let missing = self.session.context.check_missing(scattered.missing)?;
        Ok((merge::trace::merge_series(scattered.partials)?, missing))
    }

    /// Adds exemplars to `counts` by running `query` on just enough shards to cover
    /// [`EXEMPLAR_SAMPLE_SPANS`]. The counts are complete without exemplars, so an error, such as a query
    /// limit, only omits the exemplars.
    async fn add_sampled_exemplars(&self, query: TraceqlSeries, counts: &mut PartialSeries) {
        let stride =
            usize::try_from(counts.span_count().div_ceil(EXEMPLAR_SAMPLE_SPANS)).unwrap_or(usize::MAX);
        let Some(stride) = NonZeroUsize::new(stride) else { return };
        let body = FragmentBody::TraceqlSeries(query);
        let scattered =
            self.session.run(ShardSelection::EveryNth(stride), ReplicaSelection::Even, body).await;
        match scattered.and_then(|scattered| merge::trace::merge_series(scattered.partials)) {
            Ok(sample) => counts.merge_exemplars(sample),
            Err(error) => tracing::debug!(%error, "omitting exemplars from TraceQL metrics response"),
        }
    }
}

/// Estimates the memory size of `states`, including the strings in their keys.
fn estimate_states_bytes(states: &PartialSeries) -> u64 {
    let text_bytes = states.keys().flatten().map(|value| match value {
        Value::Text(text) => text.len(),
        _ => 0,
    });
    (states.memory_bytes() + text_bytes.sum::<usize>()) as u64
}

fn grid_range(grid: StepGrid) -> CatalogQuery {
    CatalogQuery { start_ms: grid.after_ns() / NANOS_PER_MS, end_ms: grid.until_ns() / NANOS_PER_MS }
}
