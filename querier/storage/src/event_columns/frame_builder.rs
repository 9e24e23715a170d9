//! Builder for a compressed frame. It records the offsets at which the kind of data changes, so that zstd can
//! use a separate entropy table for each part.

use tricord_model::codec::Writer;
use tricord_model::logs::frame;

use super::ZSTD_LEVEL;

/// Fewer integers than this do not justify a separate entropy table.
const MIN_SPLIT_LEN: usize = 1024;

/// Whether the frames of a block are compressed. Readers support both.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Compression {
    /// For small blocks that stay in memory.
    None,
    Zstd,
}

/// The uncompressed content of one frame.
#[derive(Default)]
pub(crate) struct FrameBuilder {
    pub(crate) bytes: Vec<u8>,
    split_offsets: Vec<usize>,
}

impl FrameBuilder {
    pub(crate) fn writer(&mut self) -> Writer<'_> {
        Writer::new(&mut self.bytes)
    }

    pub(super) fn clear(&mut self) {
        self.bytes.clear();
        self.split_offsets.clear();
    }

    /// Appends the low `width` bytes of each number as byte planes, least significant first.
    pub(crate) fn push_planes(&mut self, numbers: &[u64], width: u8) {
        for plane in 0..width {
            self.mark_split(numbers.len());
            self.bytes.extend(numbers.iter().map(|number| (number >> (8 * plane)) as u8));
            self.mark_split(numbers.len());
        }
    }

    fn mark_split(&mut self, len: usize) {
        let offset = self.bytes.len();
        if len >= MIN_SPLIT_LEN && offset > 0 && self.split_offsets.last() != Some(&offset) {
            self.split_offsets.push(offset);
        }
    }

    /// Appends the content of another builder with a length prefix.
    pub(crate) fn append(&mut self, other: &Self) {
        self.writer().u64(other.bytes.len() as u64);
        let start = self.bytes.len();
        self.bytes.extend_from_slice(&other.bytes);
        self.split_offsets.extend(other.split_offsets.iter().map(|offset| start + offset));
    }

    pub(crate) fn write_with(&self, compression: Compression, out: &mut Vec<u8>) {
        match compression {
            Compression::None => frame::write_uncompressed(&self.bytes, out),
            Compression::Zstd => self.write(out),
        }
    }

    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        let split_offsets =
            self.split_offsets.strip_suffix(&[self.bytes.len()]).unwrap_or(&self.split_offsets);
        frame::write_sections(ZSTD_LEVEL, &self.bytes, split_offsets, out);
    }
}

/// Returns the number of bytes that the largest number needs, at least one.
pub(crate) fn byte_width(numbers: &[u64]) -> u8 {
    let combined = numbers.iter().fold(0, |combined, number| combined | number);
    (64 - combined.leading_zeros()).div_ceil(8).max(1) as u8
}
