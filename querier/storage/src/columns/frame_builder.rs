//! Builder for a compressed frame. It records the offsets at which the kind of data changes, for the entropy
//! coder.

use tricord_model::codec::Writer;
use tricord_model::logs::frame;

use super::LEVEL;

/// Fewer integers than this do not justify a separate entropy table.
const MIN_CUT: usize = 1024;

/// The uncompressed content of one frame.
#[derive(Default)]
pub(crate) struct FrameBuilder {
    pub(crate) bytes: Vec<u8>,
    cuts: Vec<usize>,
}

impl FrameBuilder {
    pub(crate) fn writer(&mut self) -> Writer<'_> {
        Writer::new(&mut self.bytes)
    }

    /// Appends the low `width` bytes of each number as byte planes, least significant first.
    pub(crate) fn planes(&mut self, numbers: &[u64], bytes: u8) {
        for plane in 0..bytes {
            self.cut(numbers.len());
            self.bytes.extend(numbers.iter().map(|number| (number >> (8 * plane)) as u8));
            self.cut(numbers.len());
        }
    }

    fn cut(&mut self, len: usize) {
        let at = self.bytes.len();
        if len >= MIN_CUT && at > 0 && self.cuts.last() != Some(&at) {
            self.cuts.push(at);
        }
    }

    /// Appends the content of another builder with a length prefix.
    pub(crate) fn append(&mut self, other: &Self) {
        self.writer().u64(other.bytes.len() as u64);
        let start = self.bytes.len();
        self.bytes.extend_from_slice(&other.bytes);
        self.cuts.extend(other.cuts.iter().map(|cut| start + cut));
    }

    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        let cuts = self.cuts.strip_suffix(&[self.bytes.len()]).unwrap_or(&self.cuts);
        frame::write_cut(LEVEL, &self.bytes, cuts, out);
    }
}

/// Returns the number of bytes that the largest number needs, at least one.
pub(crate) fn byte_width(numbers: &[u64]) -> u8 {
    let all = numbers.iter().fold(0, |all, number| all | number);
    (64 - all.leading_zeros()).div_ceil(8).max(1) as u8
}
