//! Aggregates spans into the per-step states of a metrics query.

mod from_rollups;

use std::collections::HashMap;
use std::hash::BuildHasher;

use tricord_model::allocation;
use tricord_series::StepGrid;

use super::PartialSeries;
use super::exemplar::{Exemplar, ExemplarSampler, NamedValues};
use super::series_state::{SeriesState, StateKind};
use crate::ast::{Attribute, Expr, Intrinsic, Metric, MetricFunction, Scope};
use crate::columns::SpanColumns;
use crate::filter::SpanFilter;
use crate::rows::RowSet;
use crate::search::{SpansetPipeline, local_filter};
use crate::spans::{AttributeValues, SpanSource, TraceTree, service_name};
use crate::value::Value;
pub use from_rollups::RollupRequirements;

/// Returns the exemplar labels for the span in a row.
type ExemplarLabelsFn<'a, C> = &'a dyn Fn(&mut C, usize) -> Result<NamedValues, <C as SpanColumns>::Error>;

/// Hashes trace IDs for exemplar selection. The seed is fixed so that all shards select consistently.
const EXEMPLAR_HASHER: foldhash::quality::FixedState =
    foldhash::quality::FixedState::with_seed(0x0074_7261_6365_716c);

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
    /// Whether spans are counted per power-of-two bucket of `measured`, for histograms and quantiles.
    is_bucketed: bool,
    /// The bucket of the values that have no power-of-two bucket, or `None` to omit them.
    zero_bucket: Option<u32>,
    /// For `compare()`, the filter and the optional time range that define the selection.
    comparison: Option<(SpanFilter, Option<(i64, i64)>)>,
    grid: StepGrid,
    max_exemplars: usize,
    /// Whether each span is counted with its sampling weight.
    is_weighted: bool,
    /// The index in `states` of each series.
    slots_by_key: HashMap<Vec<Value<'static>>, u32, foldhash::fast::RandomState>,
    states: Vec<SeriesState>,
    exemplar_sampler: ExemplarSampler,
    memory_bytes: usize,
    /// Factor applied to the weight of the spans currently being added.
    multiplier: u32,
}

/// Caches the most recent step and its time range, because adjacent rows usually start in the same step.
#[derive(Default)]
struct StepCache {
    after_ns: i64,
    until_ns: i64,
    step: usize,
}

impl StepCache {
    #[inline]
    fn step_index(&mut self, grid: &StepGrid, time_ns: i64) -> Option<usize> {
        if self.after_ns < time_ns && time_ns <= self.until_ns {
            return Some(self.step);
        }
        let step = grid.bucket_index(time_ns)?;
        let after_ns = grid.after_ns().saturating_add(grid.step_ns.saturating_mul(step as i64));
        *self = Self { after_ns, until_ns: after_ns.saturating_add(grid.step_ns), step };
        Some(step)
    }
}

/// Maximum number of values in a series key: five `by` attributes and the bucket.
const MAX_KEY_CODES: usize = 6;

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
            zero_bucket: None,
            measured: measured.map(compile_attribute),
            kind,
            comparison,
            grid,
            max_exemplars,
            is_weighted: true,
            slots_by_key: HashMap::default(),
            states: Vec::new(),
            exemplar_sampler: ExemplarSampler::default(),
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
        Self { zero_bucket: has_zero_bucket.then_some(0), ..self }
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

    /// Returns whether the span satisfies the required filter, which makes its trace a candidate.
    #[must_use]
    pub fn may_match(&self, spans: &dyn SpanSource, span: usize) -> bool {
        self.pipeline.may_match(spans, span)
    }

    /// Runs the pipeline on a trace and adds the matching spans.
    pub fn add_trace(&mut self, spans: &dyn SpanSource, tree: &TraceTree) {
        let mut found: Vec<u32> =
            self.pipeline.run(spans, tree).into_iter().flat_map(|set| set.spans).collect();
        found.sort_unstable();
        found.dedup();
        found.into_iter().for_each(|span| self.add(spans, Some(tree), span as usize));
    }

    /// Adds a matching span. `tree` may be `None` if the query uses no trace-level attributes.
    fn add(&mut self, spans: &dyn SpanSource, tree: Option<&TraceTree>, span: usize) {
        let time_ns = i64::try_from(spans.header(span).start_ns).unwrap_or(i64::MAX);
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
                let Some(bucket) = log2_bucket(value).or(self.zero_bucket) else { return };
                key.push(Value::Int(i64::from(bucket)));
            }
            let Some(number) = number(value) else { return };
            measured = Some(number);
        }
        if self.max_exemplars > 0 {
            let trace_id = spans.values(span, &Attribute::Intrinsic(Intrinsic::TraceId), 0);
            let slice = ExemplarSampler::slice_index(&self.grid, self.max_exemplars, time_ns);
            let series = &key;
            self.exemplar_sampler.offer(slice, trace_hash(&trace_id), time_ns, || Exemplar {
                time_ns,
                value: measured,
                labels: span_labels(spans, span),
                series_key: series.clone(),
            });
        }
        self.add_to_series(key, step, measured.unwrap_or(0.0), weight);
    }

    /// Returns the span's values for the `by` attributes.
    fn group_values(
        &self,
        spans: &dyn SpanSource,
        tree: Option<&TraceTree>,
        span: usize,
    ) -> Vec<Value<'static>> {
        let group = |(expr, missing_value): &(SpanFilter, Value<'static>)| {
            let values = expr.evaluate(spans, tree, span);
            let value = if values.is_list { None } else { values.items.into_iter().next() };
            value.map_or_else(|| missing_value.clone(), Value::into_owned)
        };
        self.group_by.iter().map(group).collect()
    }

    fn add_to_series(&mut self, key: Vec<Value<'static>>, step: usize, value: f64, weight: u64) {
        let slot = self.slot_for_key(key);
        let weight = weight.saturating_mul(u64::from(self.multiplier));
        self.states[slot as usize].add(step, value, weight);
    }

    /// Returns the index of a series in `states`, creating the series if necessary.
    fn slot_for_key(&mut self, key: Vec<Value<'static>>) -> u32 {
        let (kind, points, memory_bytes, states) =
            (self.kind, self.grid.points, &mut self.memory_bytes, &mut self.states);
        *self.slots_by_key.entry(key).or_insert_with(|| {
            allocation::checkpoint();
            let state = SeriesState::new(kind, points);
            *memory_bytes += 200 + state.memory_bytes();
            states.push(state);
            states.len() as u32 - 1
        })
    }

    /// Adds the given rows, which must match the query's span-local filter. The two callbacks return the
    /// trace hash and the exemplar labels of a row.
    ///
    /// Returns false without adding anything if a required attribute is not available as a column. The caller
    /// must then add the spans individually.
    ///
    /// # Errors
    /// Fails if a column cannot be read.
    pub fn add_rows<C: SpanColumns>(
        &mut self,
        columns: &mut C,
        rows: &RowSet,
        row_trace_hash: &dyn Fn(&C, usize) -> u64,
        exemplar_labels: ExemplarLabelsFn<'_, C>,
    ) -> Result<bool, C::Error> {
        let mut groups: Vec<(Vec<u32>, Vec<Value<'static>>)> = Vec::new();
        for (expr, missing_value) in &self.group_by {
            let Some(group) = self.group_column(expr, missing_value, columns)? else { return Ok(false) };
            groups.push(group);
        }
        let measured = match &self.measured {
            None => None,
            Some(expr) => match measured_column(expr, columns)? {
                Some(numbers) => Some(numbers),
                None => return Ok(false),
            },
        };
        let is_bucketed = self.is_bucketed;
        let series_key = |codes: [u32; MAX_KEY_CODES]| -> Vec<Value<'static>> {
            let values = groups.iter().zip(codes).map(|((_, values), code)| values[code as usize].clone());
            values.chain(is_bucketed.then_some(Value::Int(i64::from(codes[MAX_KEY_CODES - 1])))).collect()
        };
        let starts = columns.start_times();
        let weights = if self.is_weighted { columns.weights()? } else { None };
        let mut slots: HashMap<[u32; MAX_KEY_CODES], u32, foldhash::fast::RandomState> = HashMap::default();
        // With a single `by` attribute and no buckets, the dictionary code indexes a vector instead of the
        // hash map.
        let mut slots_by_code =
            vec![None; if groups.len() == 1 && !self.is_bucketed { groups[0].1.len() } else { 0 }];
        let mut last_series = ([u32::MAX; MAX_KEY_CODES], 0);
        let mut step_cache = StepCache::default();
        let mut last_offer: Option<(u64, u64, i64)> = None;
        for row in rows.iter() {
            let time_ns = i64::try_from(starts[row]).unwrap_or(i64::MAX);
            let Some(step) = step_cache.step_index(&self.grid, time_ns) else { continue };
            let (mut codes, mut value) = ([0; MAX_KEY_CODES], None);
            for (code, (row_codes, _)) in codes.iter_mut().zip(&groups) {
                *code = row_codes[row];
            }
            if let Some(numbers) = &measured {
                let Some(number) = &numbers[row] else { continue };
                if self.is_bucketed {
                    let Some(bucket) = log2_bucket(number).or(self.zero_bucket) else { continue };
                    codes[MAX_KEY_CODES - 1] = bucket;
                }
                value = number.number();
            }
            if last_series.0 != codes {
                let cached_slot = match slots_by_code.get(codes[0] as usize) {
                    Some(cached_slot) => *cached_slot,
                    None => slots.get(&codes).copied(),
                };
                let slot = match cached_slot {
                    Some(slot) => slot,
                    None => {
                        let slot = self.slot_for_key(series_key(codes));
                        match slots_by_code.get_mut(codes[0] as usize) {
                            Some(cached_slot) => *cached_slot = Some(slot),
                            None => drop(slots.insert(codes, slot)),
                        }
                        slot
                    }
                };
                last_series = (codes, slot);
            }
            let weight =
                weights.as_ref().map_or(1, |weights| weights[row]).saturating_mul(u64::from(self.multiplier));
            self.states[last_series.1 as usize].add(step, value.unwrap_or(0.0), weight);
            if self.max_exemplars > 0 {
                let slice = ExemplarSampler::slice_index(&self.grid, self.max_exemplars, time_ns);
                let hash = row_trace_hash(columns, row);
                // Only the earliest span of a trace in a slice can be an exemplar.
                if last_offer.is_some_and(|last| (last.0, last.1) == (slice, hash) && last.2 <= time_ns) {
                    continue;
                }
                last_offer = Some((slice, hash, time_ns));
                if self.exemplar_sampler.would_keep(slice, hash, time_ns) {
                    let (labels, key) = (exemplar_labels(columns, row)?, series_key(codes));
                    self.exemplar_sampler.offer(slice, hash, time_ns, || Exemplar {
                        time_ns,
                        value,
                        labels,
                        series_key: key,
                    });
                }
            }
        }
        Ok(true)
    }

    /// Returns the dictionary code of each row and the group value of each code, or `None` if `expr` is not
    /// available as a column.
    #[expect(clippy::type_complexity, reason = "used once")]
    fn group_column<C: SpanColumns>(
        &self,
        expr: &SpanFilter,
        missing_value: &Value<'static>,
        columns: &mut C,
    ) -> Result<Option<(Vec<u32>, Vec<Value<'static>>)>, C::Error> {
        let Some(attribute) = expr.as_attribute() else { return Ok(None) };
        let Some(column) = columns.column(attribute)? else { return Ok(None) };
        let value = |values: &AttributeValues<'static>| match values.items.as_slice() {
            [value] => value.clone(),
            _ => missing_value.clone(),
        };
        Ok(Some((column.codes, column.values.iter().map(value).collect())))
    }

    /// Counts each attribute value of the span for `compare()`.
    fn add_to_comparison(
        &mut self,
        spans: &dyn SpanSource,
        tree: Option<&TraceTree>,
        span: usize,
        (step, weight): (usize, u64),
        time_ns: i64,
    ) {
        let Some((selection, range)) = &self.comparison else { return };
        let is_match = match tree {
            Some(tree) => selection.matches(spans, tree, span),
            None => selection.matches_locally(spans, span),
        };
        let is_selected = is_match && range.is_none_or(|(from, to)| (from..=to).contains(&time_ns));
        let side = Value::Int(if is_selected { SELECTION } else { BASELINE });
        let intrinsics = [
            Intrinsic::Name,
            Intrinsic::Kind,
            Intrinsic::Status,
            Intrinsic::StatusMessage,
            Intrinsic::ScopeName,
            Intrinsic::ScopeVersion,
            Intrinsic::RootName,
            Intrinsic::RootService,
        ];
        let mut attributes: Vec<Attribute> = intrinsics.map(Attribute::Intrinsic).into();
        for scope in [Scope::Span, Scope::Resource, Scope::Instrumentation] {
            attributes.extend(
                spans
                    .attribute_names(span, scope)
                    .into_iter()
                    .map(|name| Attribute::Named(scope, name.to_owned())),
            );
        }
        attributes.push(service_name());
        attributes.sort_unstable();
        attributes.dedup();
        for attribute in attributes {
            let name = Value::Text(attribute.label().into());
            let values = match tree.filter(|_| attribute.is_of_trace()) {
                Some(tree) => tree.attribute_values(spans, span, &attribute),
                None => spans.values(span, &attribute, 0),
            };
            if values.is_list {
                continue;
            }
            if let Some(value) = values.items.into_iter().next() {
                self.add_to_series(vec![side.clone(), name, value.into_owned()], step, 0.0, weight);
            }
        }
    }

    /// Returns the approximate memory usage of the states in bytes.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    /// Returns the accumulated partial result.
    #[must_use]
    pub fn finish(self) -> PartialSeries {
        let mut states: Vec<Option<SeriesState>> = self.states.into_iter().map(Some).collect();
        let series = self.slots_by_key.into_iter();
        let series = series.filter_map(|(key, slot)| Some((key, states[slot as usize].take()?))).collect();
        PartialSeries { series, exemplars: self.exemplar_sampler }
    }
}

/// Returns the hash of a trace ID that ranks spans in exemplar selection.
#[must_use]
pub fn trace_hash(trace_id: &AttributeValues<'_>) -> u64 {
    EXEMPLAR_HASHER.hash_one(&trace_id.items)
}

/// Returns the exponent of the smallest power of two that is at least `value`. Returns `None` for values
/// below 2 and for non-integers.
fn log2_bucket(value: &Value<'_>) -> Option<u32> {
    match value {
        Value::Int(integer) | Value::Duration(integer) if *integer >= 2 => Some((integer - 1).ilog2() + 1),
        _ => None,
    }
}

/// Returns the numeric value of `expr` for each row, or `None` if it is not available as a column.
fn measured_column<C: SpanColumns>(
    expr: &SpanFilter,
    columns: &mut C,
) -> Result<Option<Vec<Option<Value<'static>>>>, C::Error> {
    let Some(attribute) = expr.as_attribute() else { return Ok(None) };
    if *attribute == Attribute::Intrinsic(Intrinsic::Duration) {
        return Ok(Some(columns.durations().into_iter().map(|nanos| Some(Value::Duration(nanos))).collect()));
    }
    let Some(column) = columns.column(attribute)? else { return Ok(None) };
    let number = |values: &AttributeValues<'static>| match values.items.as_slice() {
        [value] if value.number().is_some() => Some(value.clone()),
        _ => None,
    };
    let numbers: Vec<_> = column.values.iter().map(number).collect();
    Ok(Some(column.codes.into_iter().map(|code| numbers[code as usize].clone()).collect()))
}

/// Returns the labels of an exemplar: trace ID, span ID, span name and service name.
pub fn span_labels(spans: &dyn SpanSource, span: usize) -> NamedValues {
    let attributes = [
        Attribute::Intrinsic(Intrinsic::TraceId),
        Attribute::Intrinsic(Intrinsic::SpanId),
        Attribute::Intrinsic(Intrinsic::Name),
        service_name(),
    ];
    let value = |attribute: &Attribute| spans.values(span, attribute, 0).items.into_iter().next();
    let label = |attribute: Attribute| value(&attribute).map(|value| (attribute.label(), value.into_owned()));
    attributes.into_iter().filter_map(label).collect()
}
