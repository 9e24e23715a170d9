//! The floats of a block's series that are kept as [`radix`] has it: decimal numbers whose steps are noise, which zstd
//! cannot shorten as well. A series that moves with an earlier one of its block, as the buckets of a histogram do, is kept
//! as what it has more than that one, its base.

use std::ops::Range;
use std::sync::OnceLock;

use tricord_model::STALE_NAN;
use tricord_model::codec::{Reader, Writer};

use crate::Error;
use crate::block::floats::{self, POWERS};
use crate::block::radix::{self, Encoded};

/// Shorter series are not worth it.
const MIN_SAMPLES: usize = 32;
/// So many series before one are tried for its base, by so many steps.
const BASES_TRIED: usize = 16;
const STEPS_TRIED: usize = 48;
/// About what a zstd frame takes for itself.
const FRAME_BYTES: usize = 10;

/// A series that later ones may have for their base.
struct Earlier {
    times: u32,
    integers: Vec<i64>,
}

/// Writes the dense columns of a block.
#[derive(Default)]
pub(super) struct DenseBuilder {
    earlier: Vec<Earlier>,
    digits: Vec<u8>,
    /// Samples of series with a base: they take room when they are read, however little they take here.
    based: usize,
    trial: Option<zstd::bulk::Compressor<'static>>,
}

impl DenseBuilder {
    /// What the columns count for in the size of their block.
    pub(super) fn size(&self) -> usize {
        self.digits.len().max(self.based)
    }

    /// Takes floats where that is shorter than `plain` is under zstd; answers what stands for them in the block's body.
    pub(super) fn push(&mut self, times: u32, values: &[f64], plain: &[u8]) -> Option<Vec<u8>> {
        if values.len() < MIN_SAMPLES || plain.len() < values.len() / 8 + FRAME_BYTES {
            return None;
        }
        let (values, stales) = floats::without_stales(values);
        let (scale, integers) = floats::decimals(&values)?;
        let alone = radix::encode(&integers)?;
        // Reading its base is worth half a bit for each sample.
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

    /// Integers less those of the likeliest base, and how many dense series before them that is.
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

    /// The digits of all columns; the builder is empty afterwards.
    pub(super) fn finish(&mut self) -> Vec<u8> {
        self.earlier.clear();
        self.based = 0;
        std::mem::take(&mut self.digits)
    }
}

/// From the least to the greatest.
fn distance(integers: impl Iterator<Item = i64>) -> u64 {
    let (least, most) =
        integers.fold((i64::MAX, i64::MIN), |(least, most), one| (least.min(one), most.max(one)));
    most.abs_diff(least)
}

/// The dense columns of a block that is being read.
#[derive(Default)]
pub(super) struct Dense {
    columns: Vec<Column>,
    /// The digits of all columns, then their heads.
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
    /// Of one with a base, once it was read: bases have bases themselves, and would be read over and over.
    summed: OnceLock<Summed>,
}

/// Integers as their distances from the first.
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

    /// Reads what stands for the next column in the body; answers its number.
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

    /// Checks that all columns together have the digits that are there, and as many samples as their bases.
    pub(super) fn finish(mut self) -> Result<Self, Error> {
        self.bytes.shrink_to_fit();
        let fits = |column: &Column| column.base.is_none_or(|base| self.columns[base].count == column.count);
        let is_whole = self.digits_end() == self.digits_len && self.columns.len() <= super::SERIES_PER_BLOCK;
        if is_whole && self.columns.iter().all(fits) { Ok(self) } else { Err(malformed()) }
    }

    /// The memory that it takes once all of it was read.
    pub(super) fn memory(&self) -> usize {
        let summed = self.columns.iter().filter(|column| column.base.is_some()).map(|column| column.count);
        self.bytes.len() + size_of_val(&*self.columns) + summed.sum::<usize>() * size_of::<i32>()
    }

    /// Appends some floats of a column, which must have `count`.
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
            // Exact, as the sum is an integer that a float has.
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

    fn own<'r>(
        &self,
        column: &Column,
        places: Range<usize>,
        room: &'r mut Vec<i64>,
    ) -> Result<impl Iterator<Item = i64> + use<'r>, Error> {
        let bytes = (&self.bytes[column.head.clone()], &self.bytes[column.digits.clone()]);
        radix::decode(bytes, column.count, places, room)
    }

    /// The integers of a column that has a base.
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
    /// Distances may wrap around on the way: those of the sum fit.
    fn add(&mut self, mut integers: impl Iterator<Item = i64>) {
        let first = integers.next().unwrap_or(0);
        self.first = self.first.wrapping_add(first);
        for (distance, integer) in self.distances.iter_mut().skip(1).zip(integers) {
            *distance = distance.wrapping_add(integer.wrapping_sub(first) as i32);
        }
    }
}
