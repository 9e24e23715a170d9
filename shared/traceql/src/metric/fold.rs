//! Aggregates spans into the per-step states of a metrics query.

mod counted;

use std::collections::HashMap;
use std::hash::BuildHasher;

use tricord_series::StepGrid;

use super::Folded;
use super::column::{Column, Kind};
use super::exemplar::{Exemplar, Exemplars, Named};
use crate::ast::{Attribute, Expr, Intrinsic, Metric, MetricFunction, Scope};
use crate::columns::Columns;
use crate::filter::Filter;
use crate::rows::Rows;
use crate::search::{Pipeline, local_filter};
use crate::spans::{Spans, Tree, Values, service_name};
use crate::value::Value;
pub use counted::Counted;

/// Returns the exemplar labels for the span in a row.
type Label<'a, C> = &'a dyn Fn(&mut C, usize) -> Result<Named, <C as Columns>::Error>;

/// Hashes trace IDs for exemplar selection. The seed is fixed so that all shards select consistently.
const HASHER: foldhash::quality::FixedState = foldhash::quality::FixedState::with_seed(0x0074_7261_6365_716c);

/// Accumulates spans into the series of a metrics query.
pub struct Fold {
    pipeline: Pipeline,
    /// The pipeline as a single filter, if the query can be evaluated on individual spans without their
    /// traces.
    local: Option<Filter>,
    /// The `by` expressions, each with the group value for spans that do not have the attribute.
    by: Vec<(Filter, Value<'static>)>,
    /// The attribute whose values are aggregated.
    measured: Option<Filter>,
    kind: Kind,
    is_by_power: bool,
    comparison: Option<(Filter, Option<(i64, i64)>)>,
    grid: StepGrid,
    exemplars: usize,
    /// Whether each span is counted with its sampling weight.
    is_weighed: bool,
    /// The index in `states` of each series.
    series: HashMap<Vec<Value<'static>>, u32, foldhash::fast::RandomState>,
    states: Vec<Column>,
    chosen: Exemplars,
    bytes: usize,
    /// Factor applied to the weight of the spans currently being added.
    stands_for: u32,
}

/// Caches the most recent step and its time range, because adjacent rows usually start in the same step.
#[derive(Default)]
struct Near {
    after_ns: i64,
    until_ns: i64,
    place: usize,
}

impl Near {
    #[inline]
    fn place(&mut self, grid: &StepGrid, time_ns: i64) -> Option<usize> {
        if self.after_ns < time_ns && time_ns <= self.until_ns {
            return Some(self.place);
        }
        let place = grid.bucket_index(time_ns)?;
        let after_ns = grid.after_ns().saturating_add(grid.step_ns.saturating_mul(place as i64));
        *self = Self { after_ns, until_ns: after_ns.saturating_add(grid.step_ns), place };
        Some(place)
    }
}

/// Maximum number of values in a series key: five `by` attributes and the bucket.
const MAX_CODES: usize = 6;

/// The first key element of a `compare()` series: whether its spans belong to the baseline or the selection.
pub(super) const BASELINE: i64 = 0;
pub(super) const SELECTION: i64 = 1;

impl Fold {
    /// Creates an aggregator that keeps about `max_exemplars` exemplars.
    #[must_use]
    pub fn new(metric: &Metric, grid: StepGrid, exemplars: usize) -> Self {
        let asked = |attribute: &Attribute| Filter::new(&Expr::Attribute(attribute.clone()));
        let (kind, measured) = match &metric.function {
            MetricFunction::Rate | MetricFunction::CountOverTime | MetricFunction::Compare(_) => {
                (Kind::Counts, None)
            }
            MetricFunction::SumOverTime(of) | MetricFunction::AvgOverTime(of) => (Kind::Sums, Some(of)),
            MetricFunction::MinOverTime(of) => (Kind::Least, Some(of)),
            MetricFunction::MaxOverTime(of) => (Kind::Greatest, Some(of)),
            MetricFunction::QuantileOverTime(of, _) | MetricFunction::HistogramOverTime(of) => {
                (Kind::Counts, Some(of))
            }
        };
        let comparison = match &metric.function {
            MetricFunction::Compare(compare) => Some((Filter::new(&compare.selection), compare.range)),
            _ => None,
        };
        let is_of_trace =
            comparison.is_some() || metric.by.iter().chain(measured).any(Attribute::is_of_trace);
        Self {
            pipeline: Pipeline::new(&metric.spans),
            local: local_filter(&metric.spans).filter(|_| !is_of_trace).map(Filter::new),
            by: metric.by.iter().map(|of| (asked(of), of.of_none_as_text())).collect(),
            is_by_power: kind == Kind::Counts && measured.is_some(),
            measured: measured.map(asked),
            kind,
            comparison,
            grid,
            exemplars,
            is_weighed: true,
            series: HashMap::default(),
            states: Vec::new(),
            chosen: Exemplars::default(),
            bytes: 0,
            stands_for: 1,
        }
    }

    /// Sets whether spans are counted with their sampling weights. The default is true.
    #[must_use]
    pub fn weighed(self, is_weighed: bool) -> Self {
        Self { is_weighed, ..self }
    }

    /// Counts each subsequently added span `multiplier` times. Used when the caller processes only a sample
    /// of the data.
    pub fn stand_for(&mut self, spans: u32) {
        self.stands_for = spans;
    }

    /// Returns whether spans can be added individually, without their traces.
    #[must_use]
    pub fn is_local(&self) -> bool {
        self.local.is_some()
    }

    /// Returns the query's filter if the query is span-local.
    #[must_use]
    pub fn local(&self) -> Option<&Filter> {
        self.local.as_ref()
    }

    /// Returns a condition that at least one span of every matching trace satisfies, if there is one.
    #[must_use]
    pub fn required(&self) -> Option<&Filter> {
        self.pipeline.required()
    }

    /// Adds a single span if it matches. Does nothing unless the query is span-local.
    pub fn add_alone(&mut self, spans: &dyn Spans, span: usize) {
        if self.local.as_ref().is_some_and(|local| local.holds_alone(spans, span)) {
            self.add(spans, None, span);
        }
    }

    /// Returns whether the span satisfies the required filter, which makes its trace a candidate.
    #[must_use]
    pub fn may_match(&self, spans: &dyn Spans, span: usize) -> bool {
        self.pipeline.may_match(spans, span)
    }

    /// Runs the pipeline on a trace and adds the matching spans.
    pub fn add_trace(&mut self, spans: &dyn Spans, tree: &Tree) {
        let mut found: Vec<u32> =
            self.pipeline.run(spans, tree).into_iter().flat_map(|set| set.spans).collect();
        found.sort_unstable();
        found.dedup();
        found.into_iter().for_each(|span| self.add(spans, Some(tree), span as usize));
    }

    /// Adds a matching span. `tree` may be `None` if the query uses no trace-level attributes.
    fn add(&mut self, spans: &dyn Spans, tree: Option<&Tree>, span: usize) {
        let time_ns = i64::try_from(spans.head(span).start_ns).unwrap_or(i64::MAX);
        let Some(place) = self.grid.bucket_index(time_ns) else { return };
        let times = if self.is_weighed { spans.weight(span) } else { 1 };
        if self.comparison.is_some() {
            return self.compare(spans, tree, span, (place, times), time_ns);
        }
        let mut key = self.groups(spans, tree, span);
        let mut measured = None;
        if let Some(of) = &self.measured {
            let values = of.value(spans, tree, span);
            let number = |value: &Value<'_>| value.number().filter(|_| !values.is_list);
            let Some(value) = values.items.first() else { return };
            if self.is_by_power {
                let Some(power) = power(value) else { return };
                key.push(Value::Int(i64::from(power)));
            }
            let Some(number) = number(value) else { return };
            measured = Some(number);
        }
        if self.exemplars > 0 {
            let trace = spans.values(span, &Attribute::Intrinsic(Intrinsic::TraceId), 0);
            let slice = Exemplars::slice(&self.grid, self.exemplars, time_ns);
            let series = &key;
            self.chosen.offer(slice, trace_hash(&trace), time_ns, || Exemplar {
                time_ns,
                value: measured,
                labels: labels(spans, span),
                key: series.clone(),
            });
        }
        self.count(key, place, measured.unwrap_or(0.0), times);
    }

    /// Returns the span's values for the `by` attributes.
    fn groups(&self, spans: &dyn Spans, tree: Option<&Tree>, span: usize) -> Vec<Value<'static>> {
        let group = |(of, default): &(Filter, Value<'static>)| {
            let values = of.value(spans, tree, span);
            let value = if values.is_list { None } else { values.items.into_iter().next() };
            value.map_or_else(|| default.clone(), Value::into_owned)
        };
        self.by.iter().map(group).collect()
    }

    fn count(&mut self, key: Vec<Value<'static>>, place: usize, value: f64, times: u64) {
        let series = self.slot(key);
        let times = times.saturating_mul(u64::from(self.stands_for));
        self.states[series as usize].add(place, value, times);
    }

    /// Returns the index of a series in `states`, creating the series if necessary.
    fn slot(&mut self, key: Vec<Value<'static>>) -> u32 {
        let (kind, points, bytes, states) = (self.kind, self.grid.points, &mut self.bytes, &mut self.states);
        *self.series.entry(key).or_insert_with(|| {
            let column = Column::new(kind, points);
            *bytes += 200 + column.bytes();
            states.push(column);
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
    pub fn add_rows<C: Columns>(
        &mut self,
        columns: &mut C,
        rows: &Rows,
        trace: &dyn Fn(&C, usize) -> u64,
        label: Label<'_, C>,
    ) -> Result<bool, C::Error> {
        let mut groups = Vec::new();
        for (of, none) in &self.by {
            let Some(group) = self.group(of, none, columns)? else { return Ok(false) };
            groups.push(group);
        }
        let measured = match &self.measured {
            None => None,
            Some(of) => match measured(of, columns)? {
                Some(numbers) => Some(numbers),
                None => return Ok(false),
            },
        };
        let starts = columns.starts();
        let weights = if self.is_weighed { columns.weights()? } else { None };
        let mut slots: HashMap<[u32; MAX_CODES], u32, foldhash::fast::RandomState> = HashMap::default();
        // With a single `by` attribute and no buckets, the dictionary code indexes a vector instead of the
        // hash map.
        let mut of_one =
            vec![None; if groups.len() == 1 && !self.is_by_power { groups[0].1.len() } else { 0 }];
        let mut last = ([u32::MAX; MAX_CODES], 0);
        let mut near = Near::default();
        for row in rows.iter() {
            let time_ns = i64::try_from(starts[row]).unwrap_or(i64::MAX);
            let Some(place) = near.place(&self.grid, time_ns) else { continue };
            let (mut codes, mut value) = ([0; MAX_CODES], None);
            for (code, (of, _)) in codes.iter_mut().zip(&groups) {
                *code = of[row];
            }
            if let Some(numbers) = &measured {
                let Some(number) = &numbers[row] else { continue };
                if self.is_by_power {
                    let Some(power) = power(number) else { continue };
                    codes[MAX_CODES - 1] = power;
                }
                value = number.number();
            }
            if last.0 != codes {
                let known = match of_one.get(codes[0] as usize) {
                    Some(known) => *known,
                    None => slots.get(&codes).copied(),
                };
                let slot = match known {
                    Some(slot) => slot,
                    None => {
                        let of = groups.iter().zip(codes);
                        let mut key: Vec<_> =
                            of.map(|((_, values), code)| values[code as usize].clone()).collect();
                        if self.is_by_power {
                            key.push(Value::Int(i64::from(codes[MAX_CODES - 1])));
                        }
                        let slot = self.slot(key);
                        match of_one.get_mut(codes[0] as usize) {
                            Some(known) => *known = Some(slot),
                            None => drop(slots.insert(codes, slot)),
                        }
                        slot
                    }
                };
                last = (codes, slot);
            }
            let times =
                weights.as_ref().map_or(1, |weights| weights[row]).saturating_mul(u64::from(self.stands_for));
            self.states[last.1 as usize].add(place, value.unwrap_or(0.0), times);
            if self.exemplars > 0 {
                let slice = Exemplars::slice(&self.grid, self.exemplars, time_ns);
                let hash = trace(columns, row);
                if self.chosen.wants(slice, hash, time_ns) {
                    let key =
                        self.series.iter().find(|(_, slot)| **slot == last.1).map(|(key, _)| key.clone());
                    let (labels, key) = (label(columns, row)?, key.unwrap_or_default());
                    self.chosen.offer(slice, hash, time_ns, || Exemplar { time_ns, value, labels, key });
                }
            }
        }
        Ok(true)
    }

    /// Returns the dictionary code of each row and the group value of each code, or `None` if `expr` is not
    /// available as a column.
    #[expect(clippy::type_complexity, reason = "used once")]
    fn group<C: Columns>(
        &self,
        of: &Filter,
        none: &Value<'static>,
        columns: &mut C,
    ) -> Result<Option<(Vec<u32>, Vec<Value<'static>>)>, C::Error> {
        let Some(attribute) = of.attribute() else { return Ok(None) };
        let Some(column) = columns.column(attribute)? else { return Ok(None) };
        let value = |values: &Values<'static>| match values.items.as_slice() {
            [value] => value.clone(),
            _ => none.clone(),
        };
        Ok(Some((column.codes, column.values.iter().map(value).collect())))
    }

    /// Counts each attribute value of the span for `compare()`.
    fn compare(
        &mut self,
        spans: &dyn Spans,
        tree: Option<&Tree>,
        span: usize,
        (place, times): (usize, u64),
        time_ns: i64,
    ) {
        let Some((selection, range)) = &self.comparison else { return };
        let holds = match tree {
            Some(tree) => selection.holds(spans, tree, span),
            None => selection.holds_alone(spans, span),
        };
        let is_selected = holds && range.is_none_or(|(from, to)| (from..=to).contains(&time_ns));
        let side = Value::Int(if is_selected { SELECTION } else { BASELINE });
        let fields = [
            Intrinsic::Name,
            Intrinsic::Kind,
            Intrinsic::Status,
            Intrinsic::StatusMessage,
            Intrinsic::ScopeName,
            Intrinsic::ScopeVersion,
            Intrinsic::RootName,
            Intrinsic::RootService,
        ];
        let mut attributes: Vec<Attribute> = fields.map(Attribute::Intrinsic).into();
        for scope in [Scope::Span, Scope::Resource, Scope::Instrumentation] {
            attributes.extend(
                spans.names(span, scope).into_iter().map(|name| Attribute::Named(scope, name.to_owned())),
            );
        }
        attributes.push(service_name());
        attributes.sort_unstable();
        attributes.dedup();
        for attribute in attributes {
            let name = Value::Text(attribute.label().into());
            let values = match tree.filter(|_| attribute.is_of_trace()) {
                Some(tree) => tree.value(spans, span, &attribute),
                None => spans.values(span, &attribute, 0),
            };
            if values.is_list {
                continue;
            }
            if let Some(value) = values.items.into_iter().next() {
                self.count(vec![side.clone(), name, value.into_owned()], place, 0.0, times);
            }
        }
    }

    /// Returns the approximate memory usage of the states in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the accumulated partial result.
    #[must_use]
    pub fn finish(self) -> Folded {
        let mut states: Vec<Option<Column>> = self.states.into_iter().map(Some).collect();
        let series = self.series.into_iter();
        let series = series.filter_map(|(key, at)| Some((key, states[at as usize].take()?))).collect();
        Folded { series, exemplars: self.chosen }
    }
}

/// Returns the hash of a trace ID that ranks spans in exemplar selection.
#[must_use]
pub fn trace_hash(trace: &Values<'_>) -> u64 {
    HASHER.hash_one(&trace.items)
}

/// Returns the exponent of the smallest power of two that is at least `value`. Returns `None` for values
/// below 2 and for non-integers.
fn power(value: &Value<'_>) -> Option<u32> {
    match value {
        Value::Int(whole) | Value::Duration(whole) if *whole >= 2 => Some((whole - 1).ilog2() + 1),
        _ => None,
    }
}

/// Returns the numeric value of `expr` for each row, or `None` if it is not available as a column.
fn measured<C: Columns>(
    of: &Filter,
    columns: &mut C,
) -> Result<Option<Vec<Option<Value<'static>>>>, C::Error> {
    let Some(attribute) = of.attribute() else { return Ok(None) };
    if *attribute == Attribute::Intrinsic(Intrinsic::Duration) {
        return Ok(Some(columns.durations().into_iter().map(|nanos| Some(Value::Duration(nanos))).collect()));
    }
    let Some(column) = columns.column(attribute)? else { return Ok(None) };
    let number = |values: &Values<'static>| match values.items.as_slice() {
        [value] if value.number().is_some() => Some(value.clone()),
        _ => None,
    };
    let numbers: Vec<_> = column.values.iter().map(number).collect();
    Ok(Some(column.codes.into_iter().map(|code| numbers[code as usize].clone()).collect()))
}

/// Returns the labels of an exemplar: trace ID, span ID, span name and service name.
pub fn labels(spans: &dyn Spans, span: usize) -> Named {
    let shown = [
        Attribute::Intrinsic(Intrinsic::TraceId),
        Attribute::Intrinsic(Intrinsic::SpanId),
        Attribute::Intrinsic(Intrinsic::Name),
        service_name(),
    ];
    let value = |attribute: &Attribute| spans.values(span, attribute, 0).items.into_iter().next();
    let label = |attribute: Attribute| value(&attribute).map(|value| (attribute.label(), value.into_owned()));
    shown.into_iter().filter_map(label).collect()
}
