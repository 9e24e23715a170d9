//! Span weights (adjusted counts) derived from the head sampling information in a span's W3C trace state.

use xxhash_rust::xxh3::xxh3_64;

use crate::{SamplingThreshold, TraceId};

/// Number of hex digits in a 56-bit threshold or randomness value.
const HEX_DIGITS: usize = 14;

/// A threshold that implies a larger weight is ignored. No real sampler drops that many spans, and one such
/// span would make a counter so large that later increments are lost to rounding.
const MAX_SPAN_WEIGHT: u64 = 1 << 24;

/// The sampling parameters in the `ot` entry of a span's trace state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HeadSampling {
    /// The threshold at which the trace was sampled (`th`).
    pub threshold: SamplingThreshold,
    /// Explicit randomness (`rv`), which overrides the randomness in the trace ID.
    randomness: Option<u64>,
}

impl HeadSampling {
    /// Parses a trace state. Missing or invalid fields are ignored.
    #[must_use]
    pub fn from_trace_state(trace_state: &str) -> Self {
        let fields = own_fields(trace_state);
        let field = |name: &str| fields.clone().find_map(|field| field.strip_prefix(name));
        let threshold = field("th:").filter(|digits| digits.len() <= HEX_DIGITS).and_then(|digits| {
            // Trailing zeros are omitted in the trace state.
            SamplingThreshold::from_value(parse_hex(digits)? << (4 * (HEX_DIGITS - digits.len())))
        });
        Self {
            threshold: threshold
                .filter(|threshold| threshold.probability() * MAX_SPAN_WEIGHT as f64 >= 1.0)
                .unwrap_or_default(),
            randomness: field("rv:").filter(|digits| digits.len() == HEX_DIGITS).and_then(parse_hex),
        }
    }

    /// Returns `trace_state` with the threshold of a sampler that kept the trace with `probability`. Returns `None` if
    /// the state already has a threshold, or if the probability does not give a valid weight above 1.
    #[must_use]
    pub fn record_probability(trace_state: &str, trace: &TraceId, probability: f64) -> Option<String> {
        let is_valid = probability < 1.0 && probability * MAX_SPAN_WEIGHT as f64 >= 1.0;
        if !is_valid || Self::has_threshold(trace_state) {
            return None;
        }

        // Such a sampler selects IDs in its own way, but weights need randomness that is uniform above the threshold.
        let threshold = SamplingThreshold::from_probability(probability).value();
        let randomness = threshold + xxh3_64(&trace.0) % (SamplingThreshold::NONE.value() - threshold);

        let own = format!("ot=th:{threshold:014x};rv:{randomness:014x}");
        let others = trace_state.split(',').map(str::trim);
        let others = others.filter(|member| !member.is_empty() && !member.starts_with("ot="));
        Some(others.fold(own, |state, member| format!("{state},{member}")))
    }

    /// Returns whether a trace state has a threshold, which may be one that keeps all traces.
    #[must_use]
    pub fn has_threshold(trace_state: &str) -> bool {
        own_fields(trace_state).any(|field| field.starts_with("th:"))
    }

    /// Returns whether the sampler kept every trace, so that each span has a weight of 1.
    #[must_use]
    pub fn keeps_all(self) -> bool {
        self.threshold == SamplingThreshold::ALL
    }

    /// Returns the explicit randomness if there is one, or else the randomness in the trace ID.
    #[must_use]
    pub fn randomness(self, trace: &TraceId) -> u64 {
        self.randomness.unwrap_or_else(|| trace.randomness())
    }

    /// Returns the number of spans that one span of this trace represents. All spans of a trace with the same
    /// threshold have the same weight.
    #[must_use]
    pub fn weight(self, trace: &TraceId) -> u64 {
        if self.keeps_all() { 1 } else { self.threshold.weight(self.randomness(trace)) }
    }
}

/// Returns the fields of the `ot` entry.
fn own_fields(trace_state: &str) -> std::str::Split<'_, char> {
    let entry = trace_state.split(',').find_map(|member| member.trim().strip_prefix("ot="));
    entry.unwrap_or("").split(';')
}

fn parse_hex(digits: &str) -> Option<u64> {
    let is_hex = !digits.is_empty() && digits.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    u64::from_str_radix(digits, 16).ok().filter(|_| is_hex)
}

/// Returns the number of spans that a span with this trace ID and trace state represents.
#[must_use]
pub fn span_weight(trace: &TraceId, trace_state: &str) -> u64 {
    HeadSampling::from_trace_state(trace_state).weight(trace)
}

#[cfg(test)]
mod tests {
    use super::*;

    const RANDOMNESS_RANGE: u64 = 1 << 56;

    fn trace(number: u64) -> TraceId {
        let mut id = [0xff; 16];
        id[8..].copy_from_slice(&number.to_be_bytes());
        // Only the last seven bytes are used as randomness.
        id[8] = 0xab;
        TraceId(id)
    }

    #[test]
    fn weight_follows_trace_state_threshold() {
        let last = trace(RANDOMNESS_RANGE - 1);
        for (state, weight) in [
            ("ot=th:8", 2),
            ("ot=th:c", 4),
            ("ot=rv:ffffffffffffff;th:e", 8),
            ("rojo=00f067aa0ba902b7, ot=th:c ,congo=t61", 4),
            ("ot=th:0", 1),
            ("ot=th:ffffff", MAX_SPAN_WEIGHT),
            ("ot=th:ffffffffffffff", 1),
            ("", 1),
            ("ot=", 1),
            ("ot=rv:ffffffffffffff", 1),
            ("ot=th:", 1),
            ("ot=th:C", 1),
            ("ot=th:+8", 1),
            ("ot=th:800000000000000", 1),
            ("not=th:8", 1),
        ] {
            assert_eq!(span_weight(&last, state), weight, "{state}");
        }
    }

    #[test]
    fn recorded_probabilities_give_unbiased_weights() {
        for probability in [0.75, 0.3, 0.25, 0.001] {
            let weight = |number: u64| {
                let state = HeadSampling::record_probability("a=b", &trace(number), probability).unwrap();
                assert!(state.ends_with(",a=b"), "{state}");
                span_weight(&trace(number), &state)
            };
            let total: u64 = (0..10_000).map(weight).sum();
            assert!((total as f64 * probability / 10_000.0 - 1.0).abs() < 0.02, "{total} at {probability}");
        }

        for (state, probability) in [("ot=th:0", 0.5), ("", 1.0), ("", 0.0), ("", 1e-9), ("", f64::NAN)] {
            assert_eq!(HeadSampling::record_probability(state, &trace(1), probability), None);
        }
    }

    #[test]
    fn fractional_weights_average_out() {
        // A sampling rate of 30% at 16-bit precision, so each kept trace represents 3⅓ traces on average.
        let (threshold, traces) = (0xb333, 1 << 16);
        let state = format!("ot=th:{threshold:x}");
        let weights = (threshold..traces).map(|number| span_weight(&trace(number << 40), &state));
        let total: u64 = weights.sum();
        assert!(total.abs_diff(traces) <= 1, "{total}");
        // Explicit randomness overrides the trace ID.
        let state_with_randomness = |number: u64| format!("{state};rv:{:014x}", number << 40);
        assert_eq!(span_weight(&trace(0), &state_with_randomness(threshold)), 4);
        assert_eq!(span_weight(&trace(threshold << 40), &state_with_randomness(traces - 1)), 3);
    }
}
