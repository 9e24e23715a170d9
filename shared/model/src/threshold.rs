//! Consistent probability sampling, as specified by W3C Trace Context and OpenTelemetry.
//!
//! Each trace has 56 bits of randomness and is kept if that value is at least the threshold. The traces kept
//! at a lower probability are therefore a subset of those kept at a higher probability, regardless of which
//! sampler decides.

use crate::TraceId;

/// Number of distinct randomness values.
const RANDOMNESS_RANGE: u64 = 1 << 56;

/// A sampling probability, represented as the minimum randomness of the traces that are kept.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct SamplingThreshold(u64);

impl SamplingThreshold {
    /// Keeps all traces.
    pub const ALL: Self = Self(0);
    /// Keeps no traces.
    pub const NONE: Self = Self(RANDOMNESS_RANGE);

    /// Creates a threshold from a probability, which is clamped to the range 0 to 1.
    #[must_use]
    pub fn from_probability(probability: f64) -> Self {
        let dropped = (1.0 - probability.clamp(0.0, 1.0)) * RANDOMNESS_RANGE as f64;
        Self((dropped.round() as u64).min(RANDOMNESS_RANGE))
    }

    /// Returns the sampling probability, between 0 and 1.
    #[must_use]
    pub fn probability(self) -> f64 {
        self.kept_count() as f64 / RANDOMNESS_RANGE as f64
    }

    /// Returns whether a trace with this randomness is kept.
    #[must_use]
    pub fn keeps(self, randomness: u64) -> bool {
        randomness >= self.0
    }

    /// Returns the minimum randomness that is kept.
    #[must_use]
    pub fn value(self) -> u64 {
        self.0
    }

    /// Creates a threshold from its raw value, or returns `None` if the value is out of range.
    #[must_use]
    pub fn from_value(value: u64) -> Option<Self> {
        (value <= RANDOMNESS_RANGE).then_some(Self(value))
    }

    /// Returns the number of randomness values that are kept.
    fn kept_count(self) -> u64 {
        RANDOMNESS_RANGE - self.0
    }

    /// Returns the number of traces that a kept trace represents. The weight is an integer, rounded up or
    /// down so that its mean over many traces is the inverse of the probability.
    #[must_use]
    pub fn weight(self, randomness: u64) -> u64 {
        let kept_count = self.kept_count().max(1);
        // The randomness of kept traces is uniformly distributed above the threshold. A non-random trace ID
        // can be below it.
        let offset = randomness.checked_sub(self.0).unwrap_or(randomness % kept_count);
        RANDOMNESS_RANGE / kept_count + u64::from(offset < RANDOMNESS_RANGE % kept_count)
    }
}

impl TraceId {
    /// Returns the sampling randomness, which is the last seven bytes of the ID.
    #[must_use]
    pub fn randomness(&self) -> u64 {
        let [_, _, _, _, _, _, _, _, last @ ..] = self.0;
        u64::from_be_bytes(last) % RANDOMNESS_RANGE
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lower_probability_has_higher_threshold() {
        let thresholds = [0.0, 0.05, 0.2, 0.5, 1.0].map(SamplingThreshold::from_probability);
        assert!(thresholds.is_sorted_by(|a, b| a > b));
        assert_eq!((thresholds[0], thresholds[4]), (SamplingThreshold::NONE, SamplingThreshold::ALL));
        assert_eq!(thresholds[3].value(), 1 << 55);
        assert!(!SamplingThreshold::NONE.keeps(RANDOMNESS_RANGE - 1) && SamplingThreshold::ALL.keeps(0));
        assert!((thresholds[1].probability() - 0.05).abs() < 1e-9);
        assert_eq!(SamplingThreshold::from_value(RANDOMNESS_RANGE + 1), None);
    }

    #[test]
    fn randomness_is_last_seven_bytes_of_trace_id() {
        let mut id = TraceId([0xff; 16]);
        assert_eq!(id.randomness(), RANDOMNESS_RANGE - 1);
        id.0[9..].copy_from_slice(&[0, 0, 0, 0, 0, 1, 2]);
        assert_eq!(id.randomness(), 0x102);
    }
}
