//! What an answer said, in a form in which those of different servers can be compared.

use std::hash::{DefaultHasher, Hash, Hasher};

use serde::Serialize;

/// How far sums of the same numbers may be apart.
const NEAR: f64 = 1e-6;

/// What an answer said.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Said {
    /// Lines, values, or numbers of all series that are not zero.
    pub(crate) items: usize,
    /// The sum of the numbers, or of the lines' hashes.
    pub(crate) sum: f64,
}

impl Said {
    /// Whether another server said the same.
    pub(crate) fn agrees(self, other: Self) -> bool {
        let most = self.sum.abs().max(other.sum.abs());
        self.items == other.items && (self.sum - other.sum).abs() <= most * NEAR
    }

    pub(crate) fn of_texts<'a>(texts: impl Iterator<Item = &'a str>) -> Self {
        texts.fold(Self { items: 0, sum: 0.0 }, |said, text| {
            let mut hasher = DefaultHasher::new();
            text.hash(&mut hasher);
            let hash = hasher.finish() & 0xffff;
            Self { items: said.items + 1, sum: said.sum + hash as f64 }
        })
    }

    pub(crate) fn of_numbers(numbers: impl Iterator<Item = f64>) -> Self {
        numbers.filter(|number| *number != 0.0).fold(Self { items: 0, sum: 0.0 }, |said, number| Self {
            items: said.items + 1,
            sum: said.sum + number,
        })
    }
}
