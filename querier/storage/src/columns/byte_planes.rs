//! Fixed-width integers stored as byte planes: all least significant bytes first, then the next bytes, and so
//! on.

use crate::Error;

/// The location and width of an integer array within a section.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Planes {
    start: usize,
    count: usize,
    bytes: usize,
}

impl Planes {
    /// Locates `count` integers of `width` bytes each at `start` in `section`, and advances `start` past
    /// them.
    pub(crate) fn take(start: &mut usize, part: &[u8], count: usize, bytes: u8) -> Result<Self, Error> {
        Self::after(start, part.len(), count, bytes)
    }

    /// Like [`BytePlanes::locate`], but needs only the section's size.
    pub(crate) fn after(start: &mut usize, size: usize, count: usize, bytes: u8) -> Result<Self, Error> {
        let planes = Self { start: *start, count, bytes: usize::from(bytes) };
        let end = count.checked_mul(planes.bytes).and_then(|len| start.checked_add(len));
        let end = end.filter(|end| *end <= size && (1..=8).contains(&bytes));
        *start = end.ok_or_else(|| Error::corrupt("numbers of a block are malformed"))?;
        Ok(planes)
    }

    /// Returns the number of integers.
    pub(crate) fn count(self) -> usize {
        self.count
    }

    /// Returns whether the integers are one byte wide.
    pub(crate) fn are_small(self) -> bool {
        self.bytes == 1
    }

    #[inline]
    pub(crate) fn get(self, part: &[u8], at: usize) -> u64 {
        let byte = |plane: usize| u64::from(part[self.start + plane * self.count + at]) << (8 * plane);
        match self.bytes {
            1 => byte(0),
            2 => byte(0) | byte(1),
            bytes => (0..bytes).fold(0, |number, plane| number | byte(plane)),
        }
    }

    /// Calls `emit` for each integer in order.
    pub(crate) fn each(self, part: &[u8], mut take: impl FnMut(u64)) {
        let planes = &part[self.start..self.start + self.count * self.bytes];
        match self.bytes {
            1 => planes.iter().for_each(|byte| take(u64::from(*byte))),
            2 => {
                let (lower, upper) = planes.split_at(self.count);
                let both = lower.iter().zip(upper);
                both.for_each(|(lower, upper)| take(u64::from(u16::from_le_bytes([*lower, *upper]))));
            }
            _ => self.all(part).into_iter().for_each(take),
        }
    }

    pub(crate) fn all(self, part: &[u8]) -> Vec<u64> {
        let planes = &part[self.start..self.start + self.count * self.bytes];
        let (first, others) = planes.split_at(self.count);
        let mut numbers: Vec<u64> = first.iter().map(|byte| u64::from(*byte)).collect();
        if self.count > 0 {
            for (plane, bytes) in others.chunks_exact(self.count).enumerate() {
                numbers
                    .iter_mut()
                    .zip(bytes)
                    .for_each(|(number, byte)| *number |= u64::from(*byte) << (8 * (plane + 1)));
            }
        }
        numbers
    }
}
