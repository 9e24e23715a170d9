//! Fixed-width integers stored as byte planes: all least significant bytes first, then the next bytes, and so
//! on.

use tricord_model::row_list::gather;

use crate::Error;

/// Reading an integer at a given index costs as much as reading this many consecutive ones.
const RANDOM_ACCESS_COST: usize = 3;

/// The location and width of an integer array within a section.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BytePlanes {
    start: usize,
    count: usize,
    width: usize,
}

impl BytePlanes {
    /// Locates `count` integers of `width` bytes each at `start` in `section`, and advances `start` past
    /// them.
    pub(crate) fn locate(start: &mut usize, section: &[u8], count: usize, width: u8) -> Result<Self, Error> {
        Self::locate_by_size(start, section.len(), count, width)
    }

    /// Like [`BytePlanes::locate`], but needs only the section's size.
    pub(crate) fn locate_by_size(
        start: &mut usize,
        size: usize,
        count: usize,
        width: u8,
    ) -> Result<Self, Error> {
        let planes = Self { start: *start, count, width: usize::from(width) };
        let end = count.checked_mul(planes.width).and_then(|len| start.checked_add(len));
        let end = end.filter(|end| *end <= size && (1..=8).contains(&width));
        *start = end.ok_or_else(|| Error::corrupt("byte planes have an invalid width or length"))?;
        Ok(planes)
    }

    /// Returns the number of integers.
    pub(crate) fn count(self) -> usize {
        self.count
    }

    /// Returns whether the integers are one byte wide.
    pub(crate) fn is_single_byte(self) -> bool {
        self.width == 1
    }

    #[inline]
    pub(crate) fn get(self, section: &[u8], index: usize) -> u64 {
        let byte = |plane: usize| u64::from(section[self.start + plane * self.count + index]) << (8 * plane);
        match self.width {
            1 => byte(0),
            2 => byte(0) | byte(1),
            width => (0..width).fold(0, |number, plane| number | byte(plane)),
        }
    }

    /// Calls `emit` for each integer in order.
    pub(crate) fn for_each(self, section: &[u8], mut emit: impl FnMut(u64)) {
        let planes = &section[self.start..self.start + self.count * self.width];
        match self.width {
            1 => planes.iter().for_each(|byte| emit(u64::from(*byte))),
            2 => {
                let (lower, upper) = planes.split_at(self.count);
                let pairs = lower.iter().zip(upper);
                pairs.for_each(|(lower, upper)| emit(u64::from(u16::from_le_bytes([*lower, *upper]))));
            }
            _ => self.to_vec(section).into_iter().for_each(emit),
        }
    }

    pub(crate) fn to_vec(self, section: &[u8]) -> Vec<u64> {
        let mut numbers = vec![0; self.count];
        self.read_into(section, 0, &mut numbers);
        numbers
    }

    /// Returns the integers at ascending indexes.
    pub(crate) fn gather(self, section: &[u8], indexes: &[u32]) -> Vec<u64> {
        if indexes.len() == self.count {
            return self.to_vec(section);
        }
        if self.width > RANDOM_ACCESS_COST && indexes.len() * RANDOM_ACCESS_COST > self.count {
            return gather(&self.to_vec(section), indexes);
        }

        let mut numbers = vec![0; indexes.len()];
        for plane in 0..self.width {
            let bytes = &section[self.start + plane * self.count..][..self.count];
            for (number, index) in numbers.iter_mut().zip(indexes) {
                *number |= u64::from(bytes[*index as usize]) << (8 * plane);
            }
        }
        numbers
    }

    /// Fills `numbers` with the integers from the index `first`.
    pub(crate) fn read_into(self, section: &[u8], first: usize, numbers: &mut [u64]) {
        let indexes = first..first + numbers.len();
        let plane_bytes = |plane: usize| &section[self.start + plane * self.count..][indexes.clone()];

        for (number, byte) in numbers.iter_mut().zip(plane_bytes(0)) {
            *number = u64::from(*byte);
        }
        for plane in 1..self.width {
            for (number, byte) in numbers.iter_mut().zip(plane_bytes(plane)) {
                *number |= u64::from(*byte) << (8 * plane);
            }
        }
    }
}
