//! An order-independent digest of a query result, for comparing the results of different servers.

use std::hash::{DefaultHasher, Hash, Hasher};

use serde::Serialize;

/// Maximum relative difference between two sums that count as equal.
const NEAR: f64 = 1e-6;

/// The item count and checksum of a query result.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Said {
    /// Number of log lines, label values, spans, traces, series or nonzero samples.
    pub(crate) items: usize,
    /// Sum of the sample values, or of the hashes of the strings.
    pub(crate) sum: f64,
}

impl Said {
    /// Returns whether the counts are equal and the sums are within the tolerance.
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
