//! A bitmap of row indexes.

/// A subset of the rows of a batch, stored as a bitmap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rows {
    words: Vec<u64>,
    count: usize,
}

impl Rows {
    /// Creates an empty set for a batch of `row_count` rows.
    #[must_use]
    pub fn none(count: usize) -> Self {
        Self { words: vec![0; count.div_ceil(64)], count }
    }

    /// Creates a set that contains all `row_count` rows.
    #[must_use]
    pub fn all(count: usize) -> Self {
        let mut rows = Self { words: vec![u64::MAX; count.div_ceil(64)], count };
        rows.trim();
        rows
    }

    /// Creates the set of rows for which `predicate` returns true.
    #[must_use]
    pub fn of(count: usize, mut holds: impl FnMut(usize) -> bool) -> Self {
        let mut rows = Self::none(count);
        for (at, word) in rows.words.iter_mut().enumerate() {
            for row in at * 64..count.min(at * 64 + 64) {
                *word |= u64::from(holds(row)) << (row % 64);
            }
        }
        rows
    }

    fn trim(&mut self) {
        if let (Some(last), used @ 1..) = (self.words.last_mut(), self.count % 64) {
            *last &= (1 << used) - 1;
        }
    }

    /// Returns the number of rows in the batch, whether or not they are in the set.
    #[must_use]
    pub fn count(&self) -> usize {
        self.count
    }

    /// Adds or removes a row.
    pub fn set(&mut self, row: usize, is_meant: bool) {
        let bit = 1 << (row % 64);
        let word = &mut self.words[row / 64];
        *word = if is_meant { *word | bit } else { *word & !bit };
    }

    /// Returns whether the set contains a row.
    #[must_use]
    pub fn has(&self, row: usize) -> bool {
        self.words[row / 64] >> (row % 64) & 1 == 1
    }

    /// Removes the rows that are not in `other`.
    pub fn and(&mut self, other: &Self) {
        self.words.iter_mut().zip(&other.words).for_each(|(a, b)| *a &= b);
    }

    /// Adds the rows of `other`.
    pub fn or(&mut self, other: &Self) {
        self.words.iter_mut().zip(&other.words).for_each(|(a, b)| *a |= b);
    }

    /// Returns whether the set contains no rows.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.words.iter().all(|word| *word == 0)
    }

    /// Iterates over the rows in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = usize> {
        self.words.iter().enumerate().flat_map(|(at, word)| {
            let mut left = *word;
            std::iter::from_fn(move || {
                let bit = (left != 0).then(|| left.trailing_zeros() as usize)?;
                left &= left - 1;
                Some(at * 64 + bit)
            })
        })
    }
}
