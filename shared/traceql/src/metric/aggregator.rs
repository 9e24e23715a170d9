//! Aggregates spans into the per-step states of a metrics query.

mod comparison;
mod from_columns;
mod from_rollups;

use std::collections::HashMap;

use tricord_model::{TraceId, allocation};
use tricord_series::StepGrid;

use super::bucket::Bucket;
use super::exemplar::{Exemplar, ExemplarSampler, NamedValues, trace_hash};
use super::series_state::{SeriesState, StateKind};
use super::{PartialSeries, series_bytes};
use crate::ast::{Attribute, Expr, Intrinsic, Metric, MetricFunction};
use crate::columns::SpanColumns;
use crate::filter::{SpanFilter, is_span_local};
use crate::search::{SpansetPipeline, local_filter};
use crate::spans::{SpanSource, TraceTree, service_name};
use crate::value::Value;
use comparison::ComparedSlots;
use from_columns::BucketSlots;
pub use from_rollups::RollupRequirements;

/// Accumulates spans into the series of a metrics query.
pub struct SpanAggregator {
    pipeline: SpansetPipeline,
    /// The pipeline as a single filter, if the query can be evaluated on individual spans without their
    /// traces.
    local_filter: Option<SpanFilter>,
    /// The `by` expressions, each with the group value for spans that do not have the attribute.
    group_by: Vec<(SpanFilter, Value<'static>)>,
    /// The attribute whose values are aggregated.
    measured: Option<SpanFilter>,
    kind: StateKind,
    /// Whether spans are counted per bucket of `measured`, for histograms and quantiles.
    is_bucketed: bool,
    /// Whether the query has buckets, and they are precise.
    is_precise: bool,
    /// The bucket of the values that have no other bucket, or `None` to omit them.
    zero_bucket: Option<Bucket>,
    /// For `compare()`, the filter and the optional time range that define the selection.
    comparison: Option<(SpanFilter, Option<(i64, i64)>)>,
    /// For `compare()`, the slots of each attribute's values.
    compared_slots: ComparedSlots,
    needs_only_trace_columns: bool,
    grid: StepGrid,
    max_exemplars: usize,
    /// Whether each span is counted with its sampling weight.
    is_weighted: bool,
    /// Whether the end of a span selects its step, instead of the start.
    is_by_end: bool,
    /// The index in `states` of each series.
    slots_by_key: HashMap<Vec<Value<'static>>, u32, foldhash::fast::RandomState>,
    bucket_slots: BucketSlots,
    states: Vec<SeriesState>,
    exemplar_sampler: ExemplarSampler,
    /// For each time slice, an upper bound of [`ExemplarSampler::max_hash`] that is faster to look up.
    max_exemplar_hashes: Vec<u64>,
    memory_bytes: usize,
    /// Factor applied to the weight of the spans currently being added.
    multiplier: u32,
}

/// The first key element of a `compare()` series: whether its spans belong to the baseline or the selection.
pub(super) const BASELINE: i64 = 0;
pub(super) const SELECTION: i64 = 1;

impl SpanAggregator {
    /// Creates an aggregator that keeps about `max_exemplars` exemplars.
    #[must_use]
    pub fn new(metric: &Metric, grid: StepGrid, max_exemplars: usize) -> Self {
        let compile_attribute = |attribute: &Attribute| SpanFilter::new(&Expr::Attribute(attribute.clone()));
        let (kind, measured) = match &metric.function {
            MetricFunction::Rate | MetricFunction::CountOverTime | MetricFunction::Compare(_) => {
                (StateKind::Counts, None)
            }
            MetricFunction::SumOverTime(attribute) | MetricFunction::AvgOverTime(attribute) => {
                (StateKind::Sums, Some(attribute))
            }
            MetricFunction::MinOverTime(attribute) => (StateKind::Min, Some(attribute)),
            MetricFunction::MaxOverTime(attribute) => (StateKind::Max, Some(attribute)),
            MetricFunction::QuantileOverTime(attribute, _) | MetricFunction::HistogramOverTime(attribute) => {
                (StateKind::Counts, Some(attribute))
            }
        };
        let comparison = match &metric.function {
            MetricFunction::Compare(compare) => Some((SpanFilter::new(&compare.selection), compare.range)),
            _ => None,
        };
        let has_column = |attribute: &Attribute| match attribute {
            Attribute::Intrinsic(Intrinsic::RootName | Intrinsic::RootService | Intrinsic::TraceDuration) => {
                true
            }
            _ => !attribute.is_of_trace() && attribute.of_many().is_none(),
        };
        let has_columns = match &metric.function {
            MetricFunction::Compare(compare) => is_span_local(&compare.selection),
            _ => metric.by.iter().chain(measured).all(has_column),
        };
        let needs_trace =
            comparison.is_some() || metric.by.iter().chain(measured).any(Attribute::is_of_trace);
        Self {
            pipeline: SpansetPipeline::new(&metric.spans),
            local_filter: local_filter(&metric.spans).filter(|_| !needs_trace).map(SpanFilter::new),
            group_by: metric
                .by
                .iter()
                .map(|attribute| (compile_attribute(attribute), attribute.missing_group_value()))
                .collect(),
            is_bucketed: kind == StateKind::Counts && measured.is_some(),
            is_precise: false,
            zero_bucket: None,
            measured: measured.map(compile_attribute),
            kind,
            comparison,
            compared_slots: ComparedSlots::default(),
            needs_only_trace_columns: has_columns && local_filter(&metric.spans).is_some(),
            grid,
            max_exemplars,
            is_weighted: true,
            is_by_end: false,
            slots_by_key: HashMap::default(),
            bucket_slots: BucketSlots::default(),
            states: Vec::new(),
            exemplar_sampler: ExemplarSampler::default(),
            max_exemplar_hashes: Vec::new(),
            memory_bytes: 0,
            multiplier: 1,
        }
    }

    /// Sets whether spans are counted with their sampling weights. The default is true.
    #[must_use]
    pub fn with_sampling_weights(self, is_weighted: bool) -> Self {
        Self { is_weighted, ..self }
    }

    /// Sets whether histograms count the values below 2 in bucket 0. By default, they omit these values.
    #[must_use]
    pub fn with_zero_bucket(self, has_zero_bucket: bool) -> Self {
        Self { zero_bucket: has_zero_bucket.then_some(Bucket::ZERO), ..self }
    }

    /// Sets whether histograms and quantiles use 16 buckets per doubling. By default, they use one.
    #[must_use]
    pub fn with_precise_buckets(self, is_precise: bool) -> Self {
        Self { is_precise: is_precise && self.is_bucketed, ..self }
    }

    /// Sets whether spans are counted in the step in which they end. By default, their start selects the step.
    #[must_use]
    pub fn with_end_times(self, is_by_end: bool) -> Self {
        Self { is_by_end: is_by_end && self.comparison.is_none(), ..self }
    }

    /// Returns whether spans are counted in the step in which they end.
    #[must_use]
    pub fn is_by_end(&self) -> bool {
        self.is_by_end
    }

    /// Counts each subsequently added span `multiplier` times. Used when the caller processes only a sample
    /// of the data.
    pub fn set_multiplier(&mut self, multiplier: u32) {
        self.multiplier = multiplier;
    }

    /// Returns whether spans can be added individually, without their traces.
    #[must_use]
    pub fn is_span_local(&self) -> bool {
        self.local_filter.is_some()
    }

    /// Returns whether the query counts exactly the spans that pass [`SpanAggregator::required_filter`], and needs at
    /// most the root and the duration of their traces. It can then add the rows of complete traces as columns.
    #[must_use]
    pub fn needs_only_trace_columns(&self) -> bool {
        self.needs_only_trace_columns
    }

    /// Returns the query's filter if the query is span-local.
    #[must_use]
    pub fn local_filter(&self) -> Option<&SpanFilter> {
        self.local_filter.as_ref()
    }

    /// Returns a condition that at least one span of every matching trace satisfies, if there is one.
    #[must_use]
    pub fn required_filter(&self) -> Option<&SpanFilter> {
        self.pipeline.required_filter()
    }

    /// Adds a single span if it matches. Does nothing unless the query is span-local.
    pub fn add_span(&mut self, spans: &dyn SpanSource, span: usize) {
        if self.local_filter.as_ref().is_some_and(|filter| filter.matches_locally(spans, span)) {
            self.add(spans, None, span);
        }
    }

    /// Like [`SpansetPipeline::narrow_rows`].
    ///
    /// # Errors
    /// Fails if a column cannot be read.
    pub fn narrow_rows<C: SpanColumns>(&self, columns: &C, rows: Vec<u32>) -> Result<Vec<u32>, C::Error> {
        self.pipeline.narrow_rows(columns, rows)
    }

    /// Runs the pipeline on a trace and adds the matching spans.
    pub fn add_trace(&mut self, spans: &dyn SpanSource) {
        let tree = &TraceTree::new(spans);
        let mut found: Vec<u32> =
            self.pipeline.run(spans, tree).into_iter().flat_map(|set| set.spans).collect();
        found.sort_unstable();
        found.dedup();
        found.into_iter().for_each(|span| self.add(spans, Some(tree), span as usize));
    }

    /// Adds a matching span. `tree` may be `None` if the query uses no trace-level attributes.
    fn add(&mut self, spans: &dyn SpanSource, tree: Option<&TraceTree<'_>>, span: usize) {
        let header = spans.header(span);
        let time_ns = if self.is_by_end { header.end_ns.max(header.start_ns) } else { header.start_ns };
        let time_ns = i64::try_from(time_ns).unwrap_or(i64::MAX);
        let Some(step) = self.grid.bucket_index(time_ns) else { return };
        let weight = if self.is_weighted { spans.weight(span) } else { 1 };
        if self.comparison.is_some() {
            return self.add_to_comparison(spans, tree, span, (step, weight), time_ns);
        }
        let mut key = self.group_values(spans, tree, span);
        let mut measured = None;
        if let Some(expr) = &self.measured {
            let values = expr.evaluate(spans, tree, span);
            let number = |value: &Value<'_>| value.number().filter(|_| !values.is_list);
            let Some(value) = values.items.first() else { return };
            if self.is_bucketed {
                let Some(bucket) = Bucket::from_value(value, self.is_precise).or(self.zero_bucket) else {
                    return;
                };
                key.push(bucket.to_key());
            }
            let Some(number) = number(value) else { return };
            measured = Some(number);
        }
        if self.max_exemplars > 0 {
            let trace_id =
                match spans.values(span, &Attribute::Intrinsic(Intrinsic::TraceId), 0).items.first() {
                    Some(Value::Text(digits)) => {
                        TraceId(u128::from_str_radix(digits, 16).unwrap_or(0).to_be_bytes())
                    }
                    _ => TraceId::default(),
                };
            let slice = ExemplarSampler::slice_index(&self.grid, self.max_exemplars, time_ns);
            let series = &key;
            self.exemplar_sampler.offer(slice, trace_hash(&trace_id), time_ns, || Exemplar {
                time_ns,
                value: measured,
                labels: span_labels(spans, span),
                series_key: series.clone(),
            });
        }
        let slot = self.slot_for_key(&key);
        self.add_to_slot(slot, step, measured.unwrap_or(0.0), weight);
    }

    /// Returns the span's values for the `by` attributes.
    fn group_values(
        &self,
        spans: &dyn SpanSource,
        tree: Option<&TraceTree<'_>>,
        span: usize,
    ) -> Vec<Value<'static>> {
        let group = |(expr, missing_value): &(SpanFilter, Value<'static>)| {
            let values = expr.evaluate(spans, tree, span);
            let value = if values.is_list { None } else { values.items.into_iter().next() };
            value.map_or_else(|| missing_value.clone(), Value::into_owned)
        };
        self.group_by.iter().map(group).collect()
    }

    #[inline]
    fn add_to_slot(&mut self, slot: u32, step: usize, value: f64, weight: u64) {
        let weight = weight.saturating_mul(u64::from(self.multiplier));
        self.states[slot as usize].add(step, value, weight);
    }

    /// Returns the index of a series in `states`, creating the series if necessary.
    fn slot_for_key(&mut self, key: &[Value<'_>]) -> u32 {
        let slots_by_key: &HashMap<Vec<Value<'_>>, u32, _> = &self.slots_by_key;
        if let Some(slot) = slots_by_key.get(key) {
            return *slot;
        }

        let slot = self.add_state(key.len());
        self.slots_by_key.insert(owned_key(key), slot);
        slot
    }

    /// Creates the state of a series whose key has `key_len` values, and returns its index.
    fn add_state(&mut self, key_len: usize) -> u32 {
        allocation::checkpoint();
        let state = SeriesState::new(self.kind, self.grid.points);
        self.memory_bytes += series_bytes(key_len, &state);
        self.states.push(state);
        self.states.len() as u32 - 1
    }

    /// Returns the approximate memory usage of the states in bytes.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    /// Returns the merged result of the aggregators of one query.
    #[must_use]
    pub fn finish_all(mut aggregators: Vec<Self>) -> PartialSeries {
        if let [first, others @ ..] = aggregators.as_mut_slice() {
            others.iter_mut().for_each(|other| first.take_compared_series(other));
        }

        let mut series = PartialSeries::default();
        aggregators.into_iter().for_each(|aggregator| series.merge(aggregator.finish()));
        series
    }

    /// Returns the accumulated partial result.
    #[must_use]
    pub fn finish(self) -> PartialSeries {
        let mut states: Vec<Option<SeriesState>> = self.states.into_iter().map(Some).collect();
        let series = self.slots_by_key.into_iter().chain(self.compared_slots.into_sorted_keys());
        let series = series.filter_map(|(key, slot)| Some((key, states[slot as usize].take()?))).collect();
        PartialSeries { series, exemplars: self.exemplar_sampler }
    }
}

fn owned_key(key: &[Value<'_>]) -> Vec<Value<'static>> {
    key.iter().map(|value| value.borrowed().into_owned()).collect()
}

/// Returns the attributes that are the labels of an exemplar.
fn exemplar_attributes() -> [Attribute; 4] {
    let [trace_id, span_id, name] =
        [Intrinsic::TraceId, Intrinsic::SpanId, Intrinsic::Name].map(Attribute::Intrinsic);
    [trace_id, span_id, name, service_name()]
}

fn span_labels(spans: &dyn SpanSource, span: usize) -> NamedValues {
    let value = |attribute: &Attribute| spans.values(span, attribute, 0).items.into_iter().next();
    let label = |attribute: Attribute| value(&attribute).map(|value| (attribute.label(), value.into_owned()));
    exemplar_attributes().into_iter().filter_map(label).collect()
}
