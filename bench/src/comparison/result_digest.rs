//! An order-independent digest of a query result, for comparing the results of different servers.

use std::hash::{DefaultHasher, Hash, Hasher};

use serde::Serialize;

/// Maximum relative difference between two sums that count as equal.
const RELATIVE_TOLERANCE: f64 = 1e-6;

/// The item count and checksum of a query result.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct ResultDigest {
    /// Number of log lines, label values, spans, traces, series or nonzero samples.
    pub(crate) items: usize,
    /// Sum of the sample values, or of the hashes of the strings.
    pub(crate) sum: f64,
}

impl ResultDigest {
    /// Returns whether the counts are equal and the sums are within the tolerance.
    pub(crate) fn matches(self, other: Self) -> bool {
        let magnitude = self.sum.abs().max(other.sum.abs());
        self.items == other.items && (self.sum - other.sum).abs() <= magnitude * RELATIVE_TOLERANCE
    }

    pub(crate) fn from_strings<'a>(strings: impl Iterator<Item = &'a str>) -> Self {
        strings.fold(Self { items: 0, sum: 0.0 }, |digest, text| {
            let mut hasher = DefaultHasher::new();
            text.hash(&mut hasher);
            let hash = hasher.finish() & 0xffff;
            Self { items: digest.items + 1, sum: digest.sum + hash as f64 }
        })
    }

    pub(crate) fn from_values(values: impl Iterator<Item = f64>) -> Self {
        values.filter(|value| *value != 0.0).fold(Self { items: 0, sum: 0.0 }, |digest, value| Self {
            items: digest.items + 1,
            sum: digest.sum + value,
        })
    }
}
