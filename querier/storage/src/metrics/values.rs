//! Value blocks. A block has a directory followed by the values of up to 64 series of one window, sorted by
//! metric name and labels.
//!
//! Timestamps are stored separately, in the blocks of [`crate::codecs::times`]. Each series refers to its
//! timestamp column by number.

mod dense;

use std::ops::Range;
use std::sync::Arc;

use smallvec::SmallVec;
use tricord_model::codec::{Reader, Writer};
use tricord_model::{FloatHistogram, SeriesPoints};

use super::downsampling::encoding as downsampling;
use crate::Error;
use crate::codecs::{compress_block, compress_block_with_level, decompress_block, floats};
use dense::{DenseBuilder, DenseColumns};

/// The floats of a series are a single column.
const PLAIN_VERSION: u8 = 1;
/// The floats of a series are split into slices, preceded by their lengths, so that part of a long series can
/// be decoded on its own.
const SLICED_VERSION: u8 = 2;
/// A block of [`SLICED_VERSION`], followed by the digits of its [`dense`] columns.
const DENSE_VERSION: u8 = 3;
const SAMPLES_PER_SLICE: usize = 256;
/// The zstd level of sliced blocks. It is high because they are written once and kept for a long time.
const SLICED_ZSTD_LEVEL: i32 = 9;
/// A block is full when it has this many series.
pub const SERIES_PER_BLOCK: usize = 64;
/// A block is also full at this uncompressed size, which only long series reach. Blocks are read and
/// decompressed entirely, so small blocks speed up narrow queries on a cold cache. At 128 KiB, such queries
/// take 50% longer and the files are no smaller.
const TARGET_BLOCK_BYTES: usize = 32 << 10;

const HAS_FLOATS: u8 = 1;
const HAS_HISTOGRAMS: u8 = 2;
const HAS_STARTS: u8 = 4;
/// Set instead of [`HAS_FLOATS`] for a dense column.
const IS_DENSE: u8 = 8;
const IS_DOWNSAMPLED: u8 = 16;

/// Builds value blocks.
#[derive(Default)]
pub struct ValueBlockBuilder {
    directory: Vec<(u32, usize)>,
    data: Vec<u8>,
    sliced: bool,
    dense: Option<DenseBuilder>,
}

impl ValueBlockBuilder {
    /// Creates a builder for the long series of compacted windows, whose floats become dense columns or slices.
    pub fn dense() -> Self {
        Self { dense: Some(DenseBuilder::default()), sliced: true, ..Self::default() }
    }

    /// Adds a series. `times_number` is the number of its timestamp column.
    pub fn push(&mut self, times_number: u32, points: &SeriesPoints) {
        let start = self.data.len();
        encode_floats(points, self.sliced, &mut self.data);
        let plain = &self.data[start + 1..];
        if let Some(header) =
            self.dense.as_mut().and_then(|dense| dense.push(times_number, &points.floats, plain))
        {
            self.data[start] ^= HAS_FLOATS | IS_DENSE;
            self.data.truncate(start + 1);
            Writer::new(&mut self.data).bytes(&header);
        }
        encode_histograms_and_starts(points, &mut self.data);
        if let Some(info) = &points.downsampling {
            self.data[start] |= IS_DOWNSAMPLED;
            downsampling::encode(info, &points.t_ms, &mut self.data);
        }
        self.directory.push((times_number, self.data.len() - start));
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
        self.directory.len() >= SERIES_PER_BLOCK || self.data.len() + dense >= TARGET_BLOCK_BYTES
    }

    /// Returns the encoded block and resets the builder.
    pub fn finish(&mut self) -> Result<Vec<u8>, Error> {
        let mut body = Vec::with_capacity(self.data.len() + self.directory.len() * 6);
        let out = &mut Writer::new(&mut body);
        out.u64(self.directory.len() as u64);
        for (times_number, len) in self.directory.drain(..) {
            out.u64(u64::from(times_number));
            out.u64(len as u64);
        }
        out.raw(&self.data);
        self.data.clear();

        let compressed = if self.sliced {
            compress_block_with_level(SLICED_ZSTD_LEVEL, SLICED_VERSION, &body)
        } else {
            compress_block(PLAIN_VERSION, &body)
        }?;

        let Some(dense) = &mut self.dense else { return Ok(compressed) };
        let mut block = vec![DENSE_VERSION];
        Writer::new(&mut block).bytes(&compressed);
        block.extend(dense.finish());
        Ok(block)
    }
}

/// A decompressed value block.
pub struct ValueBlock {
    sliced: bool,
    body: Vec<u8>,
    directory: Vec<DirectoryEntry>,
    dense: DenseColumns,
    bytes: usize,
}

/// The directory entry of one series.
struct DirectoryEntry {
    /// The number of the series' timestamp column.
    times_number: u32,
    /// The range of the block body that holds the series.
    bytes: Range<usize>,
    /// The index of the series' dense column, if it has one.
    dense: Option<u8>,
}

impl ValueBlock {
    /// Decompresses a block and parses its directory.
    pub fn open(block: &[u8]) -> Result<Self, Error> {
        let (block, mut dense) = match block.split_first() {
            Some((&DENSE_VERSION, rest)) => {
                let mut input = Reader::new(rest);
                (input.bytes()?, DenseColumns::new(input.rest()))
            }
            _ => (block, DenseColumns::default()),
        };
        let sliced = block.first() == Some(&SLICED_VERSION);
        let body = decompress_block(if sliced { SLICED_VERSION } else { PLAIN_VERSION }, block, "value")?;

        let mut input = Reader::new(&body);
        let count = input.count(2)?;
        let mut lens = Vec::with_capacity(count);
        for _ in 0..count {
            lens.push((input.u32()?, input.u64()? as usize));
        }

        let mut offset = body.len() - input.rest().len();
        let mut directory = Vec::with_capacity(count);
        for (times_number, len) in lens {
            let end = offset.checked_add(len).filter(|end| *end <= body.len());
            let end = end.ok_or_else(|| Error::corrupt("value block directory entry is out of bounds"))?;
            let dense = match body[offset..end].split_first() {
                Some((flags, rest)) if flags & IS_DENSE != 0 => {
                    Some(dense.push(Reader::new(rest).bytes()?)? as u8)
                }
                _ => None,
            };
            directory.push(DirectoryEntry { times_number, bytes: offset..end, dense });
            offset = end;
        }

        let bytes = body.len() + dense.memory_bytes();
        let dense = dense.finish()?;
        Ok(Self { sliced, body, directory, dense, bytes })
    }

    /// Returns the number of the timestamp column of the series in `slot`.
    #[inline]
    pub fn times_number(&self, slot: usize) -> Result<u32, Error> {
        self.entry(slot).map(|entry| entry.times_number)
    }

    /// Decodes the samples with indexes in `range` of the series in `slot`, and appends them to `out`.
    /// `times` must hold all timestamps of the series.
    #[inline]
    pub fn append(
        &self,
        slot: usize,
        times: &[i64],
        range: Range<usize>,
        scratch: &mut DecodeBuffers,
        out: &mut SeriesPoints,
    ) -> Result<(), Error> {
        let DirectoryEntry { bytes, dense, .. } = self.entry(slot)?;
        if let Some(number) = dense {
            let column = (usize::from(*number), times.len());
            self.dense.append(column, range.clone(), &mut scratch.integers, &mut out.floats)?;
        }
        let column = EncodedSeries { bytes: &self.body[bytes.clone()], sliced: self.sliced };
        column.append(times, range.start, range.end, scratch, out)
    }

    /// Returns whether the series in `slot` has any histogram samples.
    pub fn has_histograms(&self, slot: usize) -> Result<bool, Error> {
        self.has_flag(slot, HAS_HISTOGRAMS)
    }

    /// Returns whether the series in `slot` is downsampled.
    pub fn is_downsampled(&self, slot: usize) -> Result<bool, Error> {
        self.has_flag(slot, IS_DOWNSAMPLED)
    }

    #[inline]
    fn has_flag(&self, slot: usize, flag: u8) -> Result<bool, Error> {
        Ok(self.body[self.entry(slot)?.bytes.clone()].first().is_some_and(|flags| flags & flag != 0))
    }

    /// Returns the size of the decompressed block in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    #[inline]
    fn entry(&self, slot: usize) -> Result<&DirectoryEntry, Error> {
        self.directory.get(slot).ok_or_else(|| Error::corrupt("series is missing from its value block"))
    }
}

/// Encodes the flags byte and the floats of a series.
fn encode_floats(points: &SeriesPoints, sliced: bool, out: &mut Vec<u8>) {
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
fn encode_histograms_and_starts(points: &SeriesPoints, out: &mut Vec<u8>) {
    if !points.histograms.is_empty() {
        let writer = &mut Writer::new(out);
        writer.u64(points.histograms.len() as u64);
        let mut previous = 0;
        for (index, histogram) in &points.histograms {
            writer.u64(u64::from(index - previous));
            previous = *index;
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
pub struct DecodeBuffers {
    floats: Vec<f64>,
    integers: Vec<i64>,
}

/// Encodes the lengths of all slices, followed by the slices.
fn encode_slices(values: &[f64], out: &mut Vec<u8>) {
    let mut slices = Vec::new();
    let mut writer = Writer::new(out);
    for slice in values.chunks(SAMPLES_PER_SLICE) {
        let start = slices.len();
        floats::encode(slice, &mut slices);
        writer.u64((slices.len() - start) as u64);
    }
    writer.raw(&slices);
}

/// The bytes of one series in a block.
struct EncodedSeries<'b> {
    bytes: &'b [u8],
    sliced: bool,
}

impl EncodedSeries<'_> {
    fn append(
        &self,
        times: &[i64],
        from: usize,
        to: usize,
        scratch: &mut DecodeBuffers,
        out: &mut SeriesPoints,
    ) -> Result<(), Error> {
        let input = &mut Reader::new(self.bytes);
        let flags = input.u8()?;
        let count = times.len();
        let base = out.len();

        // If the series has only floats, decoding can stop at the end of the range.
        let decode_count = if flags == HAS_FLOATS { to } else { count };
        if flags & IS_DENSE != 0 {
            // Skip the header of the dense column, which the block has already parsed.
            input.bytes()?;
        } else if flags & HAS_FLOATS == 0 {
            out.floats.resize(base + to - from, 0.0);
        } else if self.sliced {
            append_slices(input, count, from, to, scratch, &mut out.floats)?;
        } else {
            append_floats(input, count, from..to, decode_count, scratch, &mut out.floats)?;
        }
        out.t_ms.extend_from_slice(&times[from..to]);

        if flags & HAS_HISTOGRAMS != 0 {
            append_histograms(input, count, from, to, base, out)?;
        }

        if flags & HAS_STARTS != 0 {
            out.start_ms.resize(base, 0);
            let mut previous = 0i64;
            let mut index = 0;
            input.i64s(count, |difference| {
                previous = previous.wrapping_add(difference);
                if (from..to).contains(&index) {
                    out.start_ms.push(previous);
                }
                index += 1;
            })?;
        } else if !out.start_ms.is_empty() {
            out.start_ms.resize(base + to - from, 0);
        }

        if flags & IS_DOWNSAMPLED != 0 {
            downsampling::append(input, times, from..to, out)?;
        }
        if input.is_empty() { Ok(()) } else { Err(Error::corrupt("trailing bytes after value column")) }
    }
}

/// Decodes the first `decode_count` floats of a column of `count`, and appends the floats in `range` to
/// `out`.
fn append_floats(
    input: &mut Reader<'_>,
    count: usize,
    range: Range<usize>,
    decode_count: usize,
    scratch: &mut DecodeBuffers,
    out: &mut Vec<f64>,
) -> Result<(), Error> {
    if range.start == 0 && range.end == decode_count {
        return floats::decode(input, count, decode_count, out);
    }
    scratch.floats.clear();
    floats::decode(input, count, decode_count, &mut scratch.floats)?;
    out.extend_from_slice(&scratch.floats[range]);
    Ok(())
}

/// Appends the floats in `from..to` to `out`, decoding only the slices that overlap that range.
fn append_slices(
    input: &mut Reader<'_>,
    count: usize,
    from: usize,
    to: usize,
    scratch: &mut DecodeBuffers,
    out: &mut Vec<f64>,
) -> Result<(), Error> {
    let mut lens = SmallVec::<[usize; 32]>::new();
    for _ in 0..count.div_ceil(SAMPLES_PER_SLICE) {
        lens.push(input.u64()? as usize);
    }

    for (number, len) in lens.into_iter().enumerate() {
        let slice = &mut Reader::new(input.raw(len)?);
        let first = number * SAMPLES_PER_SLICE;
        let size = (count - first).min(SAMPLES_PER_SLICE);
        let from = from.max(first);
        let to = to.min(first + size);
        if from < to {
            append_floats(slice, size, from - first..to - first, to - first, scratch, out)?;
            if !slice.is_empty() {
                return Err(Error::corrupt("trailing bytes after value slice"));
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
    base: usize,
    out: &mut SeriesPoints,
) -> Result<(), Error> {
    let mut index = 0u32;
    for _ in 0..input.count(2)? {
        index = index.saturating_add(input.u32()?);
        if index as usize >= count {
            return Err(Error::corrupt("histogram index is outside its value column"));
        }

        let histogram = FloatHistogram::decode(input)?;
        if (from..to).contains(&(index as usize)) {
            out.histograms.push(((base + index as usize - from) as u32, Arc::new(histogram)));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
