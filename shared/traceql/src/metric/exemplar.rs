//! Spans that stand for their series.

use std::collections::BTreeMap;

use tricord_model::codec::{CodecError, Reader, Writer};
use tricord_series::StepGrid;

use super::{decode_values, encode_values};
use crate::value::Value;

/// Names with their values.
pub type Named = Vec<(String, Value<'static>)>;

/// How many spans stand for each slice of the time.
const PER_SLICE: usize = 2;

/// Spans that were chosen so that any order of merging chooses the same: in each slice of the time those whose traces have
/// the least hash.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Exemplars {
    slices: BTreeMap<u64, BTreeMap<u64, Exemplar>>,
}

/// A span that stands for its series.
#[derive(Clone, Debug, PartialEq)]
pub struct Exemplar {
    /// When it began, in nanoseconds.
    pub time_ns: i64,
    /// What was measured; where spans are counted that is for the series to say.
    pub value: Option<f64>,
    /// What is known of it: names, each with its value.
    pub labels: Named,
    /// Its series.
    pub(super) key: Vec<Value<'static>>,
}

impl Exemplars {
    /// The slice of a moment, where so many are wanted.
    pub(super) fn slice(grid: &StepGrid, wanted: usize, time_ns: i64) -> u64 {
        let slices = wanted.div_ceil(PER_SLICE).max(1) as i128;
        let length = i128::from(grid.until_ns()) - i128::from(grid.after_ns());
        ((i128::from(time_ns) - i128::from(grid.after_ns())) * slices / length.max(1)).max(0) as u64
    }

    /// Whether a span would be among those chosen.
    pub(super) fn wants(&self, slice: u64, hash: u64, time_ns: i64) -> bool {
        self.slices.get(&slice).is_none_or(|chosen| match chosen.get(&hash) {
            // The earliest span represents its trace, because memtables and blocks order spans differently.
            Some(same_trace) => time_ns < same_trace.time_ns,
            None => chosen.len() < PER_SLICE || chosen.keys().next_back() > Some(&hash),
        })
    }

    /// Adds a span if it is among those chosen; it is made only then.
    pub(super) fn offer(&mut self, slice: u64, hash: u64, time_ns: i64, make: impl FnOnce() -> Exemplar) {
        if !self.wants(slice, hash, time_ns) {
            return;
        }
        let chosen = self.slices.entry(slice).or_default();
        chosen.insert(hash, make());
        while chosen.len() > PER_SLICE {
            chosen.pop_last();
        }
    }

    pub(super) fn merge(&mut self, other: Self) {
        for (slice, exemplars) in other.slices {
            exemplars
                .into_iter()
                .for_each(|(hash, exemplar)| self.offer(slice, hash, exemplar.time_ns, || exemplar));
        }
    }

    /// All of them, at most so many.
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
                encode_values(&exemplar.key, out);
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
            let key = decode_values(input)?;
            let label = |input: &mut Reader<'_>| Ok((input.str()?.to_owned(), Value::decode(input)?));
            let labels = (0..input.count(3)?).map(|_| label(input)).collect::<Result<_, CodecError>>()?;
            let exemplar = Exemplar { time_ns, value, labels, key };
            exemplars.slices.entry(slice).or_default().insert(hash, exemplar);
        }
        Ok(exemplars)
    }
}
