//! A bitmap of row indexes.

/// A subset of the rows of a batch, stored as a bitmap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RowSet {
    words: Vec<u64>,
    row_count: usize,
}

impl RowSet {
    /// Creates an empty set for a batch of `row_count` rows.
    #[must_use]
    pub fn none(row_count: usize) -> Self {
        Self { words: vec![0; row_count.div_ceil(64)], row_count }
    }

    /// Creates a set that contains all `row_count` rows.
    #[must_use]
    pub fn all(row_count: usize) -> Self {
        let mut rows = Self { words: vec![u64::MAX; row_count.div_ceil(64)], row_count };
        rows.clear_unused_bits();
        rows
    }

    /// Creates the set of rows for which `predicate` returns true.
    #[must_use]
    pub fn from_predicate(row_count: usize, mut predicate: impl FnMut(usize) -> bool) -> Self {
        let mut rows = Self::none(row_count);
        for (word_index, word) in rows.words.iter_mut().enumerate() {
            for row in word_index * 64..row_count.min(word_index * 64 + 64) {
                *word |= u64::from(predicate(row)) << (row % 64);
            }
        }
        rows
    }

    fn clear_unused_bits(&mut self) {
        if let (Some(last), used @ 1..) = (self.words.last_mut(), self.row_count % 64) {
            *last &= (1 << used) - 1;
        }
    }

    /// Returns the number of rows in the batch, whether or not they are in the set.
    #[must_use]
    pub fn row_count(&self) -> usize {
        self.row_count
    }

    /// Adds or removes a row.
    #[inline]
    pub fn set(&mut self, row: usize, is_selected: bool) {
        let bit = 1 << (row % 64);
        let word = &mut self.words[row / 64];
        *word = if is_selected { *word | bit } else { *word & !bit };
    }

    /// Returns whether the set contains a row.
    #[must_use]
    #[inline]
    pub fn contains(&self, row: usize) -> bool {
        self.words[row / 64] >> (row % 64) & 1 == 1
    }

    /// Removes the rows that are not in `other`.
    pub fn intersect_with(&mut self, other: &Self) {
        self.words.iter_mut().zip(&other.words).for_each(|(a, b)| *a &= b);
    }

    /// Adds the rows of `other`.
    pub fn union_with(&mut self, other: &Self) {
        self.words.iter_mut().zip(&other.words).for_each(|(a, b)| *a |= b);
    }

    /// Returns whether the set contains no rows.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.words.iter().all(|word| *word == 0)
    }

    /// Iterates over the rows in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = usize> {
        self.words.iter().enumerate().flat_map(|(word_index, word)| {
            let mut remaining = *word;
            std::iter::from_fn(move || {
                let bit = (remaining != 0).then(|| remaining.trailing_zeros() as usize)?;
                remaining &= remaining - 1;
                Some(word_index * 64 + bit)
            })
        })
    }
}
