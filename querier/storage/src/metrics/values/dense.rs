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
use crate::block::floats::{self, POWERS};
use crate::block::radix::{self, Encoded};

/// Dense encoding is not worthwhile for shorter series.
const MIN_SAMPLES: usize = 32;
/// Number of preceding dense series that are considered as a base.
const BASES_TRIED: usize = 16;
/// Number of steps that are sampled to rate a base candidate.
const STEPS_TRIED: usize = 48;
const FRAME_BYTES: usize = 10;

/// A series that later series can use as their base.
struct Earlier {
    times: u32,
    integers: Vec<i64>,
}

/// Writes the dense columns of a block.
#[derive(Default)]
pub(super) struct DenseBuilder {
    earlier: Vec<Earlier>,
    digits: Vec<u8>,
    /// Number of samples in series with a base. They use memory when decoded, however small their encoding
    /// is.
    based: usize,
    trial: Option<zstd::bulk::Compressor<'static>>,
}

impl DenseBuilder {
    /// Returns the amount that the dense columns contribute to the block's size limit.
    pub(super) fn size(&self) -> usize {
        self.digits.len().max(self.based)
    }

    /// Adds the values as a dense column if that is smaller than `plain` after zstd compression. Returns the
    /// column header for the block body, or `None` if the column was not added.
    pub(super) fn push(&mut self, times: u32, values: &[f64], plain: &[u8]) -> Option<Vec<u8>> {
        if values.len() < MIN_SAMPLES || plain.len() < values.len() / 8 + FRAME_BYTES {
            return None;
        }
        let (values, stales) = floats::without_stales(values);
        let (scale, integers) = floats::decimals(&values)?;
        let alone = radix::encode(&integers)?;
        // A base makes reads slower, so it must save at least half a bit per sample.
        let based =
            self.on_base(times, &integers).filter(|(_, based)| based.len() + values.len() / 16 < alone.len());
        let (back, encoded) = based.unwrap_or((0, alone));
        let mut head = vec![scale, back];
        let out = &mut Writer::new(&mut head);
        out.u64(values.len() as u64);
        out.u64(encoded.digits.len() as u64);
        floats::write_stales(&stales, out);
        out.raw(&encoded.head);
        if head.len() + encoded.digits.len() + FRAME_BYTES
            > self.trial.get_or_insert_default().compress(plain).ok()?.len()
        {
            return None;
        }
        self.based += if back > 0 { values.len() } else { 0 };
        self.digits.extend(encoded.digits);
        self.earlier.push(Earlier { times, integers });
        Some(head)
    }

    /// Encodes the differences from the most promising base. Also returns how many dense series back that
    /// base is.
    fn on_base(&self, times: u32, integers: &[i64]) -> Option<(u8, Encoded)> {
        let spread = |less: &dyn Fn(usize) -> i64| {
            let places = (1..integers.len()).step_by(integers.len().div_ceil(STEPS_TRIED));
            distance(places.map(|at| integers[at] - less(at) - (integers[at - 1] - less(at - 1))))
        };
        let tried = (1..).zip(self.earlier.iter().rev().take(BASES_TRIED));
        let tried = tried.filter(|(_, base)| base.times == times && base.integers.len() == integers.len());
        let spreads = tried.map(|(back, base)| (spread(&|at| base.integers[at]), back, base));
        let (least, back, base) = spreads.min_by_key(|(spread, ..)| *spread)?;
        if least >= spread(&|_| 0) || distance(integers.iter().copied()) > i32::MAX as u64 {
            return None;
        }
        let more: Vec<i64> = integers.iter().zip(&base.integers).map(|(own, base)| own - base).collect();
        Some((back, radix::encode(&more)?))
    }

    /// Returns the digits of all columns and resets the builder.
    pub(super) fn finish(&mut self) -> Vec<u8> {
        self.earlier.clear();
        self.based = 0;
        std::mem::take(&mut self.digits)
    }
}

/// Returns the difference between the largest and the smallest integer.
fn distance(integers: impl Iterator<Item = i64>) -> u64 {
    let (least, most) =
        integers.fold((i64::MAX, i64::MIN), |(least, most), one| (least.min(one), most.max(one)));
    most.abs_diff(least)
}

/// The dense columns of a decompressed block.
#[derive(Default)]
pub(super) struct Dense {
    columns: Vec<Column>,
    /// The digits of all columns, followed by their radix headers.
    bytes: Vec<u8>,
    digits_len: usize,
}

struct Column {
    power: f64,
    base: Option<usize>,
    count: usize,
    stales: Vec<usize>,
    head: Range<usize>,
    digits: Range<usize>,
    /// For a column with a base, the cached result of adding the base. Bases form chains, which would
    /// otherwise be decoded repeatedly.
    summed: OnceLock<Summed>,
}

/// The integers of a column, stored as offsets from the first one.
struct Summed {
    first: i64,
    distances: Vec<i32>,
}

fn malformed() -> Error {
    Error::corrupt("a dense column is malformed")
}

impl Dense {
    pub(super) fn new(digits: &[u8]) -> Self {
        Self { columns: Vec::new(), bytes: digits.to_vec(), digits_len: digits.len() }
    }

    /// Parses the header of the next column and returns the column's index.
    pub(super) fn push(&mut self, head: &[u8]) -> Result<usize, Error> {
        let (input, number) = (&mut Reader::new(head), self.columns.len());
        let power = *POWERS.get(usize::from(input.u8()?)).ok_or_else(malformed)?;
        let base = number.checked_sub(input.u8()?.into()).ok_or_else(malformed)?;
        let (count, from) = (input.u32()? as usize, self.digits_end());
        let digits = from..from + input.u32()? as usize;
        let stales = floats::read_stales(input, count)?;
        let head = self.bytes.len()..self.bytes.len() + input.rest().len();
        self.bytes.extend_from_slice(input.rest());
        let base = (base < number).then_some(base);
        self.columns.push(Column { power, base, count, stales, head, digits, summed: OnceLock::new() });
        Ok(number)
    }

    fn digits_end(&self) -> usize {
        self.columns.last().map_or(0, |last| last.digits.end)
    }

    /// Verifies that the columns account for all digits, and that each column has as many samples as its
    /// base.
    pub(super) fn finish(mut self) -> Result<Self, Error> {
        self.bytes.shrink_to_fit();
        let fits = |column: &Column| column.base.is_none_or(|base| self.columns[base].count == column.count);
        let is_whole = self.digits_end() == self.digits_len && self.columns.len() <= super::SERIES_PER_BLOCK;
        if is_whole && self.columns.iter().all(fits) { Ok(self) } else { Err(malformed()) }
    }

    /// Returns the memory usage in bytes after all columns have been decoded.
    pub(super) fn memory(&self) -> usize {
        let summed = self.columns.iter().filter(|column| column.base.is_some()).map(|column| column.count);
        self.bytes.len() + size_of_val(&*self.columns) + summed.sum::<usize>() * size_of::<i32>()
    }

    /// Appends the floats in `range` of column `number` to `out`. Fails unless the column has `count`
    /// samples.
    pub(super) fn append(
        &self,
        (number, count): (usize, usize),
        places: Range<usize>,
        room: &mut Vec<i64>,
        into: &mut Vec<f64>,
    ) -> Result<(), Error> {
        let column = self.columns.get(number).filter(|column| column.count == count).ok_or_else(malformed)?;
        if places.is_empty() {
            return Ok(());
        }
        let start = into.len();
        match self.summed(column, room)? {
            // The sum is exact, because it is an integer that an `f64` can represent.
            Some(&Summed { first, ref distances }) => {
                into.extend(
                    distances[places.clone()].iter().map(move |more| first as f64 + f64::from(*more)),
                );
            }
            None => into.extend(self.own(column, places.clone(), room)?.map(|integer| integer as f64)),
        }
        let new = &mut into[start..];
        let power = column.power;
        if power > 1.0 {
            new.iter_mut().for_each(|value| *value /= power);
        }
        column
            .stales
            .iter()
            .filter(|at| places.contains(at))
            .for_each(|at| new[at - places.start] = STALE_NAN);
        Ok(())
    }

    /// Decodes the stored integers of a column, without adding its base.
    fn own<'r>(
        &self,
        column: &Column,
        places: Range<usize>,
        room: &'r mut Vec<i64>,
    ) -> Result<impl Iterator<Item = i64> + use<'r>, Error> {
        let bytes = (&self.bytes[column.head.clone()], &self.bytes[column.digits.clone()]);
        radix::decode(bytes, column.count, places, room)
    }

    /// Returns the integers of a column with its base added, or `None` if it has no base.
    fn summed<'c>(&self, column: &'c Column, room: &mut Vec<i64>) -> Result<Option<&'c Summed>, Error> {
        let (Some(base), None) = (column.base, column.summed.get()) else { return Ok(column.summed.get()) };
        let base = &self.columns[base];
        let mut sum = match self.summed(base, room)? {
            Some(Summed { first, distances }) => Summed { first: *first, distances: distances.clone() },
            None => {
                let mut sum = Summed { first: 0, distances: vec![0; base.count] };
                sum.add(self.own(base, 0..base.count, room)?);
                sum
            }
        };
        sum.add(self.own(column, 0..column.count, room)?);
        Ok(Some(column.summed.get_or_init(|| sum)))
    }
}

impl Summed {
    /// Adds `integers` element by element. Intermediate offsets may wrap, but the final offsets fit in an
    /// `i32`.
    fn add(&mut self, mut integers: impl Iterator<Item = i64>) {
        let first = integers.next().unwrap_or(0);
        self.first = self.first.wrapping_add(first);
        for (distance, integer) in self.distances.iter_mut().skip(1).zip(integers) {
            *distance = distance.wrapping_add(integer.wrapping_sub(first) as i32);
        }
    }
}
