//! Exemplar selection for TraceQL metrics.

use std::collections::BTreeMap;
use std::hash::BuildHasher;

use foldhash::quality::FixedState;
use tricord_model::TraceId;
use tricord_model::codec::{CodecError, Reader, Writer};
use tricord_series::StepGrid;

use super::{decode_values, encode_values};
use crate::value::Value;

/// A list of labels with typed values.
pub type NamedValues = Vec<(String, Value<'static>)>;

/// Number of exemplars kept per time slice.
const EXEMPLARS_PER_SLICE: usize = 2;

/// Returns the hash that ranks the spans of a trace as exemplars. The seed is fixed so that all shards select consistently.
#[inline]
pub(super) fn trace_hash(id: &TraceId) -> u64 {
    FixedState::with_seed(0x0074_7261_6365_716c).hash_one(u128::from_be_bytes(id.0))
}

/// Selects exemplars deterministically, regardless of merge order. The query range is divided into slices,
/// and each slice keeps the spans with the lowest trace ID hashes.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct ExemplarSampler {
    slices: BTreeMap<u64, BTreeMap<u64, Exemplar>>,
}

/// An example span for a series.
#[derive(Clone, Debug, PartialEq)]
pub struct Exemplar {
    /// The start time of the span in Unix nanoseconds.
    pub time_ns: i64,
    /// The measured value. `None` if the query counts spans, in which case the series' value at that step is
    /// filled in later.
    pub value: Option<f64>,
    /// Labels that identify the span.
    pub labels: NamedValues,
    /// The key of the series that the span belongs to.
    pub(super) series_key: Vec<Value<'static>>,
}

impl ExemplarSampler {
    /// Returns the time slice of a timestamp. The number of slices is chosen to yield `max_exemplars`
    /// exemplars.
    #[inline]
    pub(super) fn slice_index(grid: &StepGrid, max_exemplars: usize, time_ns: i64) -> u64 {
        let slices = max_exemplars.div_ceil(EXEMPLARS_PER_SLICE).max(1) as i128;
        let range_ns = i128::from(grid.until_ns()) - i128::from(grid.after_ns());
        let scaled = ((i128::from(time_ns) - i128::from(grid.after_ns())) * slices).max(0);
        // This runs for every span, and a 128-bit division is slow.
        match (u64::try_from(scaled), u64::try_from(range_ns.max(1))) {
            (Ok(scaled), Ok(range_ns)) => scaled / range_ns,
            _ => (scaled / range_ns.max(1)) as u64,
        }
    }

    /// Returns the highest hash that a slice still accepts.
    pub(super) fn max_hash(&self, slice: u64) -> u64 {
        let hashes = self.slices.get(&slice).and_then(|kept| kept.keys().nth(EXEMPLARS_PER_SLICE - 1));
        hashes.copied().unwrap_or(u64::MAX)
    }

    /// Returns whether `offer` may keep this span.
    pub(super) fn may_keep(&self, slice: u64, hash: u64, time_ns: i64) -> bool {
        self.slices.get(&slice).is_none_or(|kept_exemplars| match kept_exemplars.get(&hash) {
            // Of several spans in one trace, keep the span that starts first. The choice must not depend on
            // the order in which spans are offered, because that order differs between blocks and assembled traces.
            Some(same_trace) => time_ns <= same_trace.time_ns,
            None => {
                kept_exemplars.len() < EXEMPLARS_PER_SLICE || kept_exemplars.keys().next_back() > Some(&hash)
            }
        })
    }

    /// Offers a span as an exemplar. Calls `build` only if the span may be kept.
    pub(super) fn offer(&mut self, slice: u64, hash: u64, time_ns: i64, build: impl FnOnce() -> Exemplar) {
        if !self.may_keep(slice, hash, time_ns) {
            return;
        }
        let kept_exemplars = self.slices.entry(slice).or_default();
        let exemplar = build();
        // The labels include the span ID, which breaks ties within a trace.
        if kept_exemplars
            .get(&hash)
            .is_some_and(|kept| kept.time_ns == time_ns && kept.labels <= exemplar.labels)
        {
            return;
        }

        kept_exemplars.insert(hash, exemplar);
        while kept_exemplars.len() > EXEMPLARS_PER_SLICE {
            kept_exemplars.pop_last();
        }
    }

    pub(super) fn merge(&mut self, other: Self) {
        for (slice, exemplars) in other.slices {
            exemplars
                .into_iter()
                .for_each(|(hash, exemplar)| self.offer(slice, hash, exemplar.time_ns, || exemplar));
        }
    }

    /// Replaces the series key of each exemplar.
    pub(super) fn map_series_keys(&mut self, map: impl Fn(&[Value<'static>]) -> Vec<Value<'static>>) {
        for exemplar in self.slices.values_mut().flat_map(BTreeMap::values_mut) {
            exemplar.series_key = map(&exemplar.series_key);
        }
    }

    /// Removes all exemplars and returns the `limit` with the lowest hashes.
    pub(super) fn take(&mut self, limit: usize) -> Vec<Exemplar> {
        let mut all: Vec<_> = std::mem::take(&mut self.slices).into_values().flatten().collect();
        all.sort_by_key(|(hash, _)| *hash);
        all.truncate(limit);
        all.into_iter().map(|(_, exemplar)| exemplar).collect()
    }

    pub(super) fn encode(&self, out: &mut Writer<'_>) {
        out.u64(self.slices.values().map(|slice| slice.len() as u64).sum());
        for (slice, exemplars) in &self.slices {
            for (hash, exemplar) in exemplars {
                out.u64(*slice);
                out.u64(*hash);
                out.i64(exemplar.time_ns);
                out.f64(exemplar.value.unwrap_or(f64::NAN));
                encode_values(&exemplar.series_key, out);
                out.u64(exemplar.labels.len() as u64);
                for (name, value) in &exemplar.labels {
                    out.str(name);
                    value.encode(out);
                }
            }
        }
    }

    pub(super) fn decode(input: &mut Reader<'_>) -> Result<Self, CodecError> {
        let mut exemplars = Self::default();
        for _ in 0..input.count(12)? {
            let (slice, hash, time_ns) = (input.u64()?, input.u64()?, input.i64()?);
            let value = Some(input.f64()?).filter(|value| !value.is_nan());
            let series_key = decode_values(input)?;
            let label = |input: &mut Reader<'_>| Ok((input.str()?.to_owned(), Value::decode(input)?));
            let labels = (0..input.count(3)?).map(|_| label(input)).collect::<Result<_, CodecError>>()?;
            let exemplar = Exemplar { time_ns, value, labels, series_key };
            exemplars.slices.entry(slice).or_default().insert(hash, exemplar);
        }
        Ok(exemplars)
    }
}
