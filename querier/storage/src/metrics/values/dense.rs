//! Dense columns, which store decimal values in the [`radix`] encoding. It beats zstd when the steps between
//! values are noisy.
//!
//! A series that correlates with an earlier series in its block, as histogram buckets do, is stored as the
//! difference from that series, its *base*.

use std::ops::Range;
use std::sync::OnceLock;

use tricord_model::STALE_NAN;
use tricord_model::codec::{Reader, Writer};

use crate::Error;
use crate::codecs::floats::{self, POWERS_OF_TEN};
use crate::codecs::radix::{self, EncodedColumn};

/// Dense encoding is not worthwhile for shorter series.
const MIN_SAMPLES: usize = 32;
/// Number of preceding dense series that are considered as a base.
const MAX_BASE_CANDIDATES: usize = 16;
/// Number of steps that are sampled to rate a base candidate.
const MAX_SAMPLED_STEPS: usize = 48;
const ZSTD_FRAME_OVERHEAD_BYTES: usize = 10;

/// A series that later series can use as their base.
struct BaseSeries {
    times_number: u32,
    integers: Vec<i64>,
}

/// Writes the dense columns of a block.
#[derive(Default)]
pub(super) struct DenseBuilder {
    candidates: Vec<BaseSeries>,
    digits: Vec<u8>,
    /// Number of samples in series with a base. They use memory when decoded, however small their encoding
    /// is.
    samples_with_base: usize,
    trial_compressor: Option<zstd::bulk::Compressor<'static>>,
}

impl DenseBuilder {
    /// Returns the amount that the dense columns contribute to the block's size limit.
    pub(super) fn size(&self) -> usize {
        self.digits.len().max(self.samples_with_base)
    }

    /// Adds the values as a dense column if that is smaller than `plain` after zstd compression. Returns the
    /// column header for the block body, or `None` if the column was not added.
    pub(super) fn push(&mut self, times_number: u32, values: &[f64], plain: &[u8]) -> Option<Vec<u8>> {
        if values.len() < MIN_SAMPLES || plain.len() < values.len() / 8 + ZSTD_FRAME_OVERHEAD_BYTES {
            return None;
        }

        let (values, stale_indexes) = floats::extract_stale_markers(values);
        let (scale, integers) = floats::to_scaled_integers(&values)?;
        let standalone = radix::encode(&integers)?;
        // A base makes reads slower, so it must save at least half a bit per sample.
        let with_base = self
            .encode_against_base(times_number, &integers)
            .filter(|(_, relative)| relative.len() + values.len() / 16 < standalone.len());
        let (base_distance, encoded) = with_base.unwrap_or((0, standalone));

        let mut header = vec![scale, base_distance];
        let out = &mut Writer::new(&mut header);
        out.u64(values.len() as u64);
        out.u64(encoded.digits.len() as u64);
        floats::write_stale_indexes(&stale_indexes, out);
        out.raw(&encoded.header);

        if header.len() + encoded.digits.len() + ZSTD_FRAME_OVERHEAD_BYTES
            > self.trial_compressor.get_or_insert_default().compress(plain).ok()?.len()
        {
            return None;
        }

        self.samples_with_base += if base_distance > 0 { values.len() } else { 0 };
        self.digits.extend(encoded.digits);
        self.candidates.push(BaseSeries { times_number, integers });
        Some(header)
    }

    /// Encodes the differences from the most promising base. Also returns the distance back to that base,
    /// counted in dense series.
    fn encode_against_base(&self, times_number: u32, integers: &[i64]) -> Option<(u8, EncodedColumn)> {
        let spread =
            |base_at: &dyn Fn(usize) -> i64| {
                let indexes = (1..integers.len()).step_by(integers.len().div_ceil(MAX_SAMPLED_STEPS));
                value_range(indexes.map(|index| {
                    integers[index] - base_at(index) - (integers[index - 1] - base_at(index - 1))
                }))
            };

        let candidates = (1..).zip(self.candidates.iter().rev().take(MAX_BASE_CANDIDATES));
        let candidates = candidates
            .filter(|(_, base)| base.times_number == times_number && base.integers.len() == integers.len());
        let spreads = candidates
            .map(|(base_distance, base)| (spread(&|index| base.integers[index]), base_distance, base));
        let (min_spread, base_distance, base) = spreads.min_by_key(|(spread, ..)| *spread)?;
        if min_spread >= spread(&|_| 0) || value_range(integers.iter().copied()) > i32::MAX as u64 {
            return None;
        }

        let differences: Vec<i64> =
            integers.iter().zip(&base.integers).map(|(integer, base)| integer - base).collect();
        Some((base_distance, radix::encode(&differences)?))
    }

    /// Returns the digits of all columns and resets the builder.
    pub(super) fn finish(&mut self) -> Vec<u8> {
        self.candidates.clear();
        self.samples_with_base = 0;
        std::mem::take(&mut self.digits)
    }
}

/// Returns the difference between the largest and the smallest integer.
fn value_range(integers: impl Iterator<Item = i64>) -> u64 {
    let (min, max) =
        integers.fold((i64::MAX, i64::MIN), |(min, max), integer| (min.min(integer), max.max(integer)));
    max.abs_diff(min)
}

/// The dense columns of a decompressed block.
#[derive(Default)]
pub(super) struct DenseColumns {
    columns: Vec<DenseColumn>,
    /// The digits of all columns, followed by their radix headers.
    bytes: Vec<u8>,
    digits_len: usize,
}

struct DenseColumn {
    power: f64,
    base: Option<usize>,
    count: usize,
    stale_indexes: Vec<usize>,
    header: Range<usize>,
    digits: Range<usize>,
    /// For a column with a base, the cached result of adding the base. Bases form chains, which would
    /// otherwise be decoded repeatedly.
    resolved: OnceLock<ResolvedIntegers>,
}

/// The integers of a column, stored as offsets from the first one.
struct ResolvedIntegers {
    first: i64,
    offsets: Vec<i32>,
}

fn malformed() -> Error {
    Error::corrupt("malformed dense column")
}

impl DenseColumns {
    pub(super) fn new(digits: &[u8]) -> Self {
        Self { columns: Vec::new(), bytes: digits.to_vec(), digits_len: digits.len() }
    }

    /// Parses the header of the next column and returns the column's index.
    pub(super) fn push(&mut self, header: &[u8]) -> Result<usize, Error> {
        let input = &mut Reader::new(header);
        let number = self.columns.len();
        let power = *POWERS_OF_TEN.get(usize::from(input.u8()?)).ok_or_else(malformed)?;
        let base = number.checked_sub(input.u8()?.into()).ok_or_else(malformed)?;
        let count = input.u32()? as usize;
        let from = self.digits_end();
        let digits = from..from + input.u32()? as usize;
        let stale_indexes = floats::read_stale_indexes(input, count)?;

        let header = self.bytes.len()..self.bytes.len() + input.rest().len();
        self.bytes.extend_from_slice(input.rest());
        let base = (base < number).then_some(base);
        self.columns.push(DenseColumn {
            power,
            base,
            count,
            stale_indexes,
            header,
            digits,
            resolved: OnceLock::new(),
        });
        Ok(number)
    }

    fn digits_end(&self) -> usize {
        self.columns.last().map_or(0, |last| last.digits.end)
    }

    /// Verifies that the columns account for all digits, and that each column has as many samples as its
    /// base.
    pub(super) fn finish(mut self) -> Result<Self, Error> {
        self.bytes.shrink_to_fit();
        let fits =
            |column: &DenseColumn| column.base.is_none_or(|base| self.columns[base].count == column.count);
        let is_complete =
            self.digits_end() == self.digits_len && self.columns.len() <= super::SERIES_PER_BLOCK;
        if is_complete && self.columns.iter().all(fits) { Ok(self) } else { Err(malformed()) }
    }

    /// Returns the memory usage in bytes after all columns have been decoded.
    pub(super) fn memory_bytes(&self) -> usize {
        let resolved = self.columns.iter().filter(|column| column.base.is_some()).map(|column| column.count);
        self.bytes.len() + size_of_val(&*self.columns) + resolved.sum::<usize>() * size_of::<i32>()
    }

    /// Appends the floats in `range` of column `number` to `out`. Fails unless the column has `count`
    /// samples.
    pub(super) fn append(
        &self,
        (number, count): (usize, usize),
        range: Range<usize>,
        scratch: &mut Vec<i64>,
        out: &mut Vec<f64>,
    ) -> Result<(), Error> {
        let column = self.columns.get(number).filter(|column| column.count == count).ok_or_else(malformed)?;
        if range.is_empty() {
            return Ok(());
        }

        let start = out.len();
        match self.resolve(column, scratch)? {
            // The sum is exact, because it is an integer that an `f64` can represent.
            Some(&ResolvedIntegers { first, ref offsets }) => {
                out.extend(
                    offsets[range.clone()].iter().map(move |offset| first as f64 + f64::from(*offset)),
                );
            }
            None => {
                out.extend(self.decode_stored(column, range.clone(), scratch)?.map(|integer| integer as f64))
            }
        }

        let appended = &mut out[start..];
        let power = column.power;
        if power > 1.0 {
            appended.iter_mut().for_each(|value| *value /= power);
        }

        column
            .stale_indexes
            .iter()
            .filter(|index| range.contains(index))
            .for_each(|index| appended[index - range.start] = STALE_NAN);
        Ok(())
    }

    /// Decodes the stored integers of a column, without adding its base.
    fn decode_stored<'r>(
        &self,
        column: &DenseColumn,
        range: Range<usize>,
        scratch: &'r mut Vec<i64>,
    ) -> Result<impl Iterator<Item = i64> + use<'r>, Error> {
        let bytes = (&self.bytes[column.header.clone()], &self.bytes[column.digits.clone()]);
        radix::decode(bytes, column.count, range, scratch)
    }

    /// Returns the integers of a column with its base added, or `None` if it has no base.
    fn resolve<'c>(
        &self,
        column: &'c DenseColumn,
        scratch: &mut Vec<i64>,
    ) -> Result<Option<&'c ResolvedIntegers>, Error> {
        let (Some(base), None) = (column.base, column.resolved.get()) else {
            return Ok(column.resolved.get());
        };

        let base = &self.columns[base];
        let mut sum = match self.resolve(base, scratch)? {
            Some(ResolvedIntegers { first, offsets }) => {
                ResolvedIntegers { first: *first, offsets: offsets.clone() }
            }
            None => {
                let mut sum = ResolvedIntegers { first: 0, offsets: vec![0; base.count] };
                sum.add(self.decode_stored(base, 0..base.count, scratch)?);
                sum
            }
        };

        sum.add(self.decode_stored(column, 0..column.count, scratch)?);
        Ok(Some(column.resolved.get_or_init(|| sum)))
    }
}

impl ResolvedIntegers {
    /// Adds `integers` element by element. Intermediate offsets may wrap, but the final offsets fit in an
    /// `i32`.
    fn add(&mut self, mut integers: impl Iterator<Item = i64>) {
        let first = integers.next().unwrap_or(0);
        self.first = self.first.wrapping_add(first);
        for (offset, integer) in self.offsets.iter_mut().skip(1).zip(integers) {
            *offset = offset.wrapping_add(integer.wrapping_sub(first) as i32);
        }
    }
}
