//! Value blocks. A block has a directory followed by the values of up to 64 series of one window, sorted by
//! metric name and labels.
//!
//! Timestamps are stored separately, in the blocks of [`crate::block::times`]. Each series refers to its
//! timestamp column by number.

mod dense;

use std::ops::Range;
use std::sync::Arc;

use smallvec::SmallVec;
use tricord_model::codec::{Reader, Writer};
use tricord_model::{FloatHistogram, Points};

use crate::Error;
use crate::block::{floats, pack, pack_at, unpack};
use dense::{Dense, DenseBuilder};

/// The floats of a series are a single column.
const VERSION: u8 = 1;
/// The floats of a series are split into slices, preceded by their lengths, so that part of a long series can
/// be decoded on its own.
const SLICED: u8 = 2;
/// A block of [`SLICED_VERSION`], followed by the digits of its [`dense`] columns.
const DENSE: u8 = 3;
const SLICE: usize = 256;
/// The zstd level of sliced blocks. It is high because they are written once and kept for a long time.
const SLICED_LEVEL: i32 = 9;
/// A block is full when it has this many series.
pub const SERIES_PER_BLOCK: usize = 64;
/// A block is also full at this uncompressed size, which only long series reach. Blocks are read and
/// decompressed entirely, so small blocks speed up narrow queries on a cold cache. At 128 KiB, such queries
/// take 50% longer and the files are no smaller.
const BLOCK_BYTES: usize = 32 << 10;

const HAS_FLOATS: u8 = 1;
const HAS_HISTOGRAMS: u8 = 2;
const HAS_STARTS: u8 = 4;
/// Set instead of [`HAS_FLOATS`] for a dense column.
const IS_DENSE: u8 = 8;

/// Builds value blocks.
#[derive(Default)]
pub struct BlockBuilder {
    directory: Vec<(u32, usize)>,
    data: Vec<u8>,
    sliced: bool,
    dense: Option<DenseBuilder>,
}

impl BlockBuilder {
    /// Creates a builder that splits floats into slices, for the long series of compacted windows.
    pub fn sliced() -> Self {
        Self { sliced: true, ..Self::default() }
    }

    /// Like [`Self::sliced`], but also writes dense columns. Every node in the cluster must be able to read
    /// them.
    pub fn dense() -> Self {
        Self { dense: Some(DenseBuilder::default()), ..Self::sliced() }
    }

    /// Adds a series. `times_number` is the number of its timestamp column.
    pub fn push(&mut self, times: u32, points: &Points) {
        let start = self.data.len();
        encode_floats(points, self.sliced, &mut self.data);
        let plain = &self.data[start + 1..];
        if let Some(head) = self.dense.as_mut().and_then(|dense| dense.push(times, &points.floats, plain)) {
            self.data[start] ^= HAS_FLOATS | IS_DENSE;
            self.data.truncate(start + 1);
            Writer::new(&mut self.data).bytes(&head);
        }
        encode_others(points, &mut self.data);
        self.directory.push((times, self.data.len() - start));
    }

    /// Returns the number of series in the current block.
    pub fn len(&self) -> usize {
        self.directory.len()
    }

    /// Returns whether the current block has no series.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns whether the next series should start a new block.
    pub fn is_full(&self) -> bool {
        let dense = self.dense.as_ref().map_or(0, DenseBuilder::size);
        self.directory.len() >= SERIES_PER_BLOCK || self.data.len() + dense >= BLOCK_BYTES
    }

    /// Returns the encoded block and resets the builder.
    pub fn finish(&mut self) -> Result<Vec<u8>, Error> {
        let mut body = Vec::with_capacity(self.data.len() + self.directory.len() * 6);
        let out = &mut Writer::new(&mut body);
        out.u64(self.directory.len() as u64);
        for (times, len) in self.directory.drain(..) {
            out.u64(u64::from(times));
            out.u64(len as u64);
        }
        out.raw(&self.data);
        self.data.clear();
        let packed = if self.sliced { pack_at(SLICED_LEVEL, SLICED, &body) } else { pack(VERSION, &body) }?;
        let Some(dense) = &mut self.dense else { return Ok(packed) };
        let mut block = vec![DENSE];
        Writer::new(&mut block).bytes(&packed);
        block.extend(dense.finish());
        Ok(block)
    }
}

/// A decompressed value block.
pub struct Block {
    sliced: bool,
    body: Vec<u8>,
    directory: Vec<Listed>,
    dense: Dense,
    bytes: usize,
}

/// The directory entry of one series.
struct Listed {
    /// The number of the series' timestamp column.
    times: u32,
    /// The range of the block body that holds the series.
    bytes: Range<usize>,
    /// The index of the series' dense column, if it has one.
    dense: Option<u8>,
}

impl Block {
    /// Decompresses a block and parses its directory.
    pub fn open(block: &[u8]) -> Result<Self, Error> {
        let (block, mut dense) = match block.split_first() {
            Some((&DENSE, rest)) => {
                let mut input = Reader::new(rest);
                (input.bytes()?, Dense::new(input.rest()))
            }
            _ => (block, Dense::default()),
        };
        let sliced = block.first() == Some(&SLICED);
        let body = unpack(if sliced { SLICED } else { VERSION }, block, "value")?;
        let mut input = Reader::new(&body);
        let count = input.count(2)?;
        let mut lens = Vec::with_capacity(count);
        for _ in 0..count {
            lens.push((input.u32()?, input.u64()? as usize));
        }
        let mut at = body.len() - input.rest().len();
        let mut directory = Vec::with_capacity(count);
        for (times, len) in lens {
            let end = at.checked_add(len).filter(|end| *end <= body.len());
            let end = end.ok_or_else(|| Error::corrupt("a value block's directory points outside of it"))?;
            let dense = match body[at..end].split_first() {
                Some((flags, rest)) if flags & IS_DENSE != 0 => {
                    Some(dense.push(Reader::new(rest).bytes()?)? as u8)
                }
                _ => None,
            };
            directory.push(Listed { times, bytes: at..end, dense });
            at = end;
        }
        let (bytes, dense) = (body.len() + dense.memory(), dense.finish()?);
        Ok(Self { sliced, body, directory, dense, bytes })
    }

    /// Returns the number of the timestamp column of the series in `slot`.
    #[inline]
    pub fn times(&self, slot: usize) -> Result<u32, Error> {
        self.entry(slot).map(|listed| listed.times)
    }

    /// Decodes the samples with indexes in `range` of the series in `slot`, and appends them to `out`.
    /// `times` must hold all timestamps of the series.
    #[inline]
    pub fn append(
        &self,
        slot: usize,
        times: &[i64],
        places: Range<usize>,
        scratch: &mut Scratch,
        into: &mut Points,
    ) -> Result<(), Error> {
        let Listed { bytes, dense, .. } = self.entry(slot)?;
        if let Some(number) = dense {
            let column = (usize::from(*number), times.len());
            self.dense.append(column, places.clone(), &mut scratch.integers, &mut into.floats)?;
        }
        let column = Column { bytes: &self.body[bytes.clone()], sliced: self.sliced };
        column.append(times, places.start, places.end, scratch, into)
    }

    /// Returns whether the series in `slot` has any histogram samples.
    pub fn has_histograms(&self, slot: usize) -> Result<bool, Error> {
        Ok(self.body[self.entry(slot)?.bytes.clone()]
            .first()
            .is_some_and(|flags| flags & HAS_HISTOGRAMS != 0))
    }

    /// Returns the size of the decompressed block in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    #[inline]
    fn entry(&self, slot: usize) -> Result<&Listed, Error> {
        self.directory.get(slot).ok_or_else(|| Error::corrupt("a series is not in its value block"))
    }
}

/// Encodes the flags byte and the floats of a series.
fn encode_floats(points: &Points, sliced: bool, out: &mut Vec<u8>) {
    let has_floats = points.histograms.len() < points.len();
    let flag = |set: bool, bit: u8| if set { bit } else { 0 };
    out.push(
        flag(has_floats, HAS_FLOATS)
            | flag(!points.histograms.is_empty(), HAS_HISTOGRAMS)
            | flag(!points.start_ms.is_empty(), HAS_STARTS),
    );
    match has_floats {
        true if sliced => encode_slices(&points.floats, out),
        true => floats::encode(&points.floats, out),
        false => {}
    }
}

/// Encodes the histograms and start timestamps, which follow the floats of a series.
fn encode_others(points: &Points, out: &mut Vec<u8>) {
    if !points.histograms.is_empty() {
        let writer = &mut Writer::new(out);
        writer.u64(points.histograms.len() as u64);
        let mut before = 0;
        for (at, histogram) in &points.histograms {
            writer.u64(u64::from(at - before));
            before = *at;
            histogram.encode(writer);
        }
    }
    if !points.start_ms.is_empty() {
        // Store differences, because a start timestamp repeats until the counter resets.
        let writer = &mut Writer::new(out);
        let mut previous = 0i64;
        for start in &points.start_ms {
            writer.i64(start.wrapping_sub(previous));
            previous = *start;
        }
    }
}

/// Reusable buffers for decoding a column of which only a part is needed.
#[derive(Default)]
pub struct Scratch {
    floats: Vec<f64>,
    integers: Vec<i64>,
}

/// Encodes the lengths of all slices, followed by the slices.
fn encode_slices(values: &[f64], out: &mut Vec<u8>) {
    let mut slices = Vec::new();
    let mut writer = Writer::new(out);
    for slice in values.chunks(SLICE) {
        let before = slices.len();
        floats::encode(slice, &mut slices);
        writer.u64((slices.len() - before) as u64);
    }
    writer.raw(&slices);
}

/// The bytes of one series in a block.
struct Column<'b> {
    bytes: &'b [u8],
    sliced: bool,
}

impl Column<'_> {
    fn append(
        &self,
        times: &[i64],
        from: usize,
        to: usize,
        scratch: &mut Scratch,
        into: &mut Points,
    ) -> Result<(), Error> {
        let input = &mut Reader::new(self.bytes);
        let flags = input.u8()?;
        let (count, at) = (times.len(), into.len());
        // If the series has only floats, decoding can stop at the end of the range.
        let wanted = if flags == HAS_FLOATS { to } else { count };
        if flags & IS_DENSE != 0 {
            // Skip the header of the dense column, which the block has already parsed.
            input.bytes()?;
        } else if flags & HAS_FLOATS == 0 {
            into.floats.resize(at + to - from, 0.0);
        } else if self.sliced {
            append_slices(input, count, from, to, scratch, &mut into.floats)?;
        } else {
            append_floats(input, count, from..to, wanted, scratch, &mut into.floats)?;
        }
        into.t_ms.extend_from_slice(&times[from..to]);
        if flags & HAS_HISTOGRAMS != 0 {
            append_histograms(input, count, from, to, at, into)?;
        }
        if flags & HAS_STARTS != 0 {
            into.start_ms.resize(at, 0);
            let (mut previous, mut place) = (0i64, 0);
            input.i64s(count, |difference| {
                previous = previous.wrapping_add(difference);
                if (from..to).contains(&place) {
                    into.start_ms.push(previous);
                }
                place += 1;
            })?;
        } else if !into.start_ms.is_empty() {
            into.start_ms.resize(at + to - from, 0);
        }
        if input.is_empty() { Ok(()) } else { Err(Error::corrupt("bytes follow the end of a column")) }
    }
}

/// Decodes the first `decode_count` floats of a column of `count`, and appends the floats in `range` to
/// `out`.
fn append_floats(
    input: &mut Reader<'_>,
    count: usize,
    places: Range<usize>,
    wanted: usize,
    scratch: &mut Scratch,
    into: &mut Vec<f64>,
) -> Result<(), Error> {
    if places.start == 0 && places.end == wanted {
        return floats::decode(input, count, wanted, into);
    }
    scratch.floats.clear();
    floats::decode(input, count, wanted, &mut scratch.floats)?;
    into.extend_from_slice(&scratch.floats[places]);
    Ok(())
}

/// Appends the floats in `from..to` to `out`, decoding only the slices that overlap that range.
fn append_slices(
    input: &mut Reader<'_>,
    count: usize,
    from: usize,
    to: usize,
    scratch: &mut Scratch,
    into: &mut Vec<f64>,
) -> Result<(), Error> {
    let mut lens = SmallVec::<[usize; 32]>::new();
    for _ in 0..count.div_ceil(SLICE) {
        lens.push(input.u64()? as usize);
    }
    for (number, len) in lens.into_iter().enumerate() {
        let slice = &mut Reader::new(input.raw(len)?);
        let first = number * SLICE;
        let size = (count - first).min(SLICE);
        let (from, to) = (from.max(first), to.min(first + size));
        if from < to {
            append_floats(slice, size, from - first..to - first, to - first, scratch, into)?;
            if !slice.is_empty() {
                return Err(Error::corrupt("bytes follow the end of a slice"));
            }
        }
    }
    Ok(())
}

fn append_histograms(
    input: &mut Reader<'_>,
    count: usize,
    from: usize,
    to: usize,
    at: usize,
    into: &mut Points,
) -> Result<(), Error> {
    let mut place = 0u32;
    for _ in 0..input.count(2)? {
        place = place.saturating_add(input.u32()?);
        if place as usize >= count {
            return Err(Error::corrupt("a histogram lies outside its column"));
        }
        let histogram = FloatHistogram::decode(input)?;
        if (from..to).contains(&(place as usize)) {
            into.histograms.push(((at + place as usize - from) as u32, Arc::new(histogram)));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
