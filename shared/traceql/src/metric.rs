//! TraceQL metrics. Data nodes aggregate spans into [`PartialSeries`], which merge exactly and in any order.
//! [`finish`] converts the merged state into time series.

mod aggregator;
mod bucket;
mod exemplar;
mod finish;
mod second_stage;
mod series_state;
mod step_counts;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ops::Range;

use tricord_model::allocation;
use tricord_model::codec::{CodecError, Reader, Writer};

use crate::ast::{Attribute, Intrinsic};
use crate::value::Value;
pub use aggregator::{RollupRequirements, SpanAggregator};
pub use bucket::{Bucket, estimate_quantile};
use exemplar::ExemplarSampler;
pub use exemplar::{Exemplar, NamedValues};
pub use finish::{TimeSeries, finish};
pub use second_stage::evaluate;
use series_state::{SeriesState, StateKind};

/// The partial result of a metrics query on one or more shards.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PartialSeries {
    /// Aggregation states by series key. The key holds the group values and, for histograms and quantiles,
    /// the bucket. For `compare()`, it holds the side, attribute name and value.
    series: BTreeMap<Vec<Value<'static>>, SeriesState>,
    exemplars: ExemplarSampler,
}

impl PartialSeries {
    /// Merges the partial result of another shard.
    pub fn merge(&mut self, other: Self) {
        if self.series.is_empty() {
            self.series = other.series;
        } else {
            other.series.into_iter().for_each(|(key, state)| self.merge_state(key, state));
        }
        self.exemplars.merge(other.exemplars);
    }

    /// Replaces the first `key_len` values of each series key, which are the values of the `by` attributes,
    /// and merges the series whose keys become equal.
    #[must_use]
    pub fn regroup(self, key_len: usize, map: impl Fn(&[Value<'static>]) -> Vec<Value<'static>>) -> Self {
        self.map_keys(|key| {
            let (group, bucket) = key.split_at(key_len.min(key.len()));
            [map(group).as_slice(), bucket].concat()
        })
    }

    /// Gives all buckets of a histogram or quantile the same resolution. If a data node or federation member
    /// ignored the hint `precise`, the precise buckets are merged into power-of-two buckets.
    #[must_use]
    pub fn with_uniform_buckets(self) -> Self {
        let buckets = || self.keys().filter_map(Bucket::from_key).filter(|bucket| *bucket != Bucket::ZERO);
        let is_mixed = buckets().any(Bucket::is_precise) && !buckets().all(Bucket::is_precise);
        if !is_mixed {
            return self;
        }

        self.map_keys(|key| {
            let mut key = key.to_vec();
            if let Some(bucket) = Bucket::from_key(&key) {
                key.pop();
                key.push(bucket.to_power_of_two().to_key());
            }
            key
        })
    }

    /// Replaces each series key, and merges the series whose keys become equal.
    fn map_keys(self, map_key: impl Fn(&[Value<'static>]) -> Vec<Value<'static>>) -> Self {
        let mut regrouped = Self { series: BTreeMap::new(), exemplars: self.exemplars };
        regrouped.exemplars.map_series_keys(&map_key);
        for (key, state) in self.series {
            regrouped.merge_state(map_key(&key), state);
        }
        regrouped
    }

    /// Copies `steps` to a grid of `points` steps, in which they start at index `first`. Omits the exemplars,
    /// and the series that have no value in these steps.
    #[must_use]
    pub fn copy_steps(&self, steps: Range<usize>, first: usize, points: usize) -> Self {
        let mut copy = Self::default();
        for (key, state) in &self.series {
            allocation::checkpoint();
            let state = state.copy_steps(steps.clone(), first, points);
            if state.has_values() {
                copy.series.insert(key.clone(), state);
            }
        }
        copy
    }

    fn merge_state(&mut self, key: Vec<Value<'static>>, state: SeriesState) {
        match self.series.entry(key) {
            std::collections::btree_map::Entry::Vacant(entry) => drop(entry.insert(state)),
            std::collections::btree_map::Entry::Occupied(mut entry) => entry.get_mut().merge(state),
        }
    }

    /// Adds span counts that another server has computed for the series with the group values `key`. `counts`
    /// has one element per step.
    pub fn add_counts(&mut self, key: Vec<Value<'static>>, counts: &[u64]) {
        let mut state = SeriesState::new(StateKind::Counts, counts.len());
        for (step, count) in counts.iter().enumerate().filter(|(_, count)| **count > 0) {
            state.add(step, 0.0, *count);
        }
        self.merge_state(key, state);
    }

    /// Returns the key of each series, which starts with its group values.
    pub fn keys(&self) -> impl Iterator<Item = &[Value<'static>]> {
        self.series.keys().map(Vec::as_slice)
    }

    /// Merges the exemplars of `other` and discards its series.
    pub fn merge_exemplars(&mut self, other: Self) {
        self.exemplars.merge(other.exemplars);
    }

    /// Returns the number of spans in all series, or 0 if the metric does not count spans.
    #[must_use]
    pub fn span_count(&self) -> u64 {
        let totals = self.series.values().map(|state| match state {
            SeriesState::Counts(counts) => counts.total(),
            _ => 0,
        });
        totals.fold(0, u64::saturating_add)
    }

    /// Returns the key and the span count of each series, or nothing if the metric does not count spans.
    pub fn into_counts(self) -> impl Iterator<Item = (Vec<Value<'static>>, u64)> {
        self.series.into_iter().filter_map(|(key, state)| match state {
            SeriesState::Counts(counts) => Some((key, counts.total())),
            _ => None,
        })
    }

    /// Changes the states of a `compare()` query as if `attribute` had `value` in every span.
    pub fn set_compared_value(&mut self, attribute: &Attribute, value: &str) {
        let name = Value::Text(attribute.label().into());
        self.series.retain(|key, _| key.get(1) != Some(&name));

        // Every span has exactly one status, so these states add up to all spans of their side.
        let status = Value::Text(Attribute::Intrinsic(Intrinsic::Status).label().into());
        let by_status = self.series.iter().filter(|(key, _)| key.get(1) == Some(&status));
        let states: Vec<_> = by_status.map(|(key, state)| (key[0].clone(), state.clone())).collect();
        for (side, state) in states {
            self.merge_state(vec![side, name.clone(), Value::Text(value.to_owned().into())], state);
        }
    }

    /// Splits the states of a `compare()` query into the selection and the baseline.
    #[must_use]
    pub fn split_comparison(mut self) -> (Self, Self) {
        let series = self.series.split_off([Value::Int(aggregator::SELECTION)].as_slice());
        (Self { series, ..Self::default() }, self)
    }

    /// Returns the attribute name, value and span count of each state of a `compare()` query. Unlike
    /// [`finish`], it keeps every value, and does not distinguish the selection from the baseline.
    pub fn into_value_counts(self) -> impl Iterator<Item = (String, Value<'static>, u64)> {
        self.into_counts().filter_map(|(key, count)| match <[Value<'static>; 3]>::try_from(key) {
            Ok([_, Value::Text(name), value]) => Some((name.into_owned(), value, count)),
            _ => None,
        })
    }

    /// Returns the approximate memory usage in bytes.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        self.series.iter().map(|(key, state)| series_bytes(key.len(), state)).sum()
    }

    /// Appends the binary encoding to `out`.
    pub fn encode(&self, out: &mut Writer<'_>) {
        out.u64(self.series.len() as u64);
        for (key, state) in &self.series {
            allocation::checkpoint();
            encode_values(key, out);
            state.encode(out);
        }
        self.exemplars.encode(out);
    }

    /// Decodes the output of [`PartialSeries::encode`].
    ///
    /// # Errors
    /// [`CodecError`] if the input is truncated or malformed.
    pub fn decode(input: &mut Reader<'_>) -> Result<Self, CodecError> {
        // The keys are sorted, so building the map at once takes linear time.
        let mut series = Vec::new();
        for _ in 0..input.count(3)? {
            allocation::checkpoint();
            series.push((decode_values(input)?, SeriesState::decode(input)?));
        }
        Ok(Self { series: series.into_iter().collect(), exemplars: ExemplarSampler::decode(input)? })
    }
}

/// Returns the approximate memory usage of a series in bytes.
fn series_bytes(key_len: usize, state: &SeriesState) -> usize {
    key_len * 64 + state.memory_bytes()
}

fn encode_values(values: &[Value<'_>], out: &mut Writer<'_>) {
    out.u64(values.len() as u64);
    values.iter().for_each(|value| value.encode(out));
}

fn decode_values(input: &mut Reader<'_>) -> Result<Vec<Value<'static>>, CodecError> {
    (0..input.count(2)?).map(|_| Value::decode(input)).collect()
}
