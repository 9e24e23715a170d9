//! Consistent probability sampling, as specified by W3C Trace Context and OpenTelemetry.
//!
//! Each trace has 56 bits of randomness and is kept if that value is at least the threshold. The traces kept
//! at a lower probability are therefore a subset of those kept at a higher probability, regardless of which
//! sampler decides.

use crate::TraceId;

/// Number of distinct randomness values.
const VALUES: u64 = 1 << 56;

/// A sampling probability, represented as the minimum randomness of the traces that are kept.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Threshold(u64);

impl Threshold {
    /// Keeps all traces.
    pub const ALL: Self = Self(0);
    /// Keeps no traces.
    pub const NONE: Self = Self(VALUES);

    /// Creates a threshold from a probability, which is clamped to the range 0 to 1.
    #[must_use]
    pub fn of_share(share: f64) -> Self {
        let out = (1.0 - share.clamp(0.0, 1.0)) * VALUES as f64;
        Self((out.round() as u64).min(VALUES))
    }

    /// Returns the sampling probability, between 0 and 1.
    #[must_use]
    pub fn share(self) -> f64 {
        self.kept() as f64 / VALUES as f64
    }

    /// Returns whether a trace with this randomness is kept.
    #[must_use]
    pub fn keeps(self, randomness: u64) -> bool {
        randomness >= self.0
    }

    /// Returns the minimum randomness that is kept.
    #[must_use]
    pub fn number(self) -> u64 {
        self.0
    }

    /// Creates a threshold from its raw value, or returns `None` if the value is out of range.
    #[must_use]
    pub fn of_number(number: u64) -> Option<Self> {
        (number <= VALUES).then_some(Self(number))
    }

    /// Returns the number of randomness values that are kept.
    fn kept(self) -> u64 {
        VALUES - self.0
    }

    /// Returns the number of traces that a kept trace represents. The weight is an integer, rounded up or
    /// down so that its mean over many traces is the inverse of the probability.
    #[must_use]
    pub fn weight(self, randomness: u64) -> u64 {
        let kept = self.kept().max(1);
        // The randomness of kept traces is uniformly distributed above the threshold. A non-random trace ID
        // can be below it.
        let place = randomness.checked_sub(self.0).unwrap_or(randomness % kept);
        VALUES / kept + u64::from(place < VALUES % kept)
    }
}

impl TraceId {
    /// Returns the sampling randomness, which is the last seven bytes of the ID.
    #[must_use]
    pub fn randomness(&self) -> u64 {
        let [_, _, _, _, _, _, _, _, last @ ..] = self.0;
        u64::from_be_bytes(last) % VALUES
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_smaller_share_has_nothing_that_a_larger_one_has_not() {
        let shares = [0.0, 0.05, 0.2, 0.5, 1.0].map(Threshold::of_share);
        assert!(shares.is_sorted_by(|a, b| a > b));
        assert_eq!((shares[0], shares[4]), (Threshold::NONE, Threshold::ALL));
        assert_eq!(shares[3].number(), 1 << 55);
        assert!(!Threshold::NONE.keeps(VALUES - 1) && Threshold::ALL.keeps(0));
        assert!((shares[1].share() - 0.05).abs() < 1e-9);
        assert_eq!(Threshold::of_number(VALUES + 1), None);
    }

    #[test]
    fn the_randomness_of_a_trace_is_in_its_last_seven_bytes() {
        let mut id = TraceId([0xff; 16]);
        assert_eq!(id.randomness(), VALUES - 1);
        id.0[9..].copy_from_slice(&[0, 0, 0, 0, 0, 1, 2]);
        assert_eq!(id.randomness(), 0x102);
    }
}
