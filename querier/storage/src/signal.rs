//! The signals (metrics, traces, logs and profiles) and their record counts.

use std::fmt;
use std::iter::Sum;
use std::ops::{Index, IndexMut};

use tricord_model::codec::{CodecError, Reader};

/// A signal. Its discriminant is its index in [`SIGNALS`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Signal {
    Metrics,
    Traces,
    Logs,
    Profiles,
}

impl From<Signal> for tricord_model::Signal {
    fn from(signal: Signal) -> Self {
        match signal {
            Signal::Metrics => Self::Metrics,
            Signal::Traces => Self::Traces,
            Signal::Logs => Self::Logs,
            Signal::Profiles => Self::Profiles,
        }
    }
}

/// All signals, in the order of [`Signal`]. Their record counts on disk have the same order.
pub(crate) const SIGNALS: [Signal; 4] = [Signal::Metrics, Signal::Traces, Signal::Logs, Signal::Profiles];

/// The plural noun for the records of each signal.
const RECORD_NOUNS: [&str; SIGNALS.len()] = ["samples", "spans", "log records", "profiles"];

/// The number of records of each signal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct RecordCounts([u64; SIGNALS.len()]);

impl RecordCounts {
    /// Wraps counts that are in the order of [`SIGNALS`].
    pub(crate) fn new(counts: [u64; SIGNALS.len()]) -> Self {
        Self(counts)
    }

    /// Decodes the counts of the first `signal_count` signals. Older versions wrote fewer signals.
    pub(crate) fn read(input: &mut Reader<'_>, signal_count: usize) -> Result<Self, CodecError> {
        let mut counts = [0; SIGNALS.len()];
        counts.iter_mut().take(signal_count).try_for_each(|count| input.u64().map(|value| *count = value))?;
        Ok(Self(counts))
    }

    /// Iterates over the counts in the order of [`SIGNALS`].
    pub(crate) fn iter(&self) -> impl Iterator<Item = u64> + '_ {
        self.0.iter().copied()
    }

    /// Returns the number of signals up to the last one that has records. Encodings omit the later counts, so
    /// that versions with fewer signals can read them.
    pub(crate) fn used_signal_count(&self) -> usize {
        self.0.iter().rposition(|count| *count > 0).map_or(0, |last| last + 1)
    }

    /// Returns the sum over all signals.
    pub(crate) fn total(&self) -> u64 {
        self.iter().fold(0, u64::saturating_add)
    }
}

impl Index<Signal> for RecordCounts {
    type Output = u64;

    fn index(&self, signal: Signal) -> &u64 {
        &self.0[signal as usize]
    }
}

impl IndexMut<Signal> for RecordCounts {
    fn index_mut(&mut self, signal: Signal) -> &mut u64 {
        &mut self.0[signal as usize]
    }
}

impl Sum for RecordCounts {
    fn sum<I: Iterator<Item = Self>>(iter: I) -> Self {
        iter.fold(Self::default(), |sum, counts| {
            Self(std::array::from_fn(|index| sum.0[index] + counts.0[index]))
        })
    }
}

/// Formats the counts as, for example, "7 samples, 0 spans and 2 log records". Later signals are listed
/// only if they have records.
impl fmt::Display for RecordCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let listed = self.used_signal_count().max(Signal::Logs as usize + 1);
        for (index, (count, noun)) in self.iter().zip(RECORD_NOUNS).take(listed).enumerate() {
            let separator = match index {
                0 => "",
                _ if index + 1 == listed => " and ",
                _ => ", ",
            };
            write!(f, "{separator}{count} {noun}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signal_order_matches_discriminants() {
        for (index, signal) in SIGNALS.into_iter().enumerate() {
            assert_eq!(signal as usize, index);
        }
        assert_eq!(RecordCounts::new([7, 1, 2, 0]).to_string(), "7 samples, 1 spans and 2 log records");
        assert_eq!(
            RecordCounts::new([7, 1, 0, 3]).to_string(),
            "7 samples, 1 spans, 0 log records and 3 profiles"
        );
    }
}
