//! Counter reset detection and equality for native histograms.

use tricord_model::{CounterResetHint, FloatHistogram};

use super::arithmetic::zero_count_within;
use super::buckets::{coarser_index, exponential_bound, upper_bound};
use super::expand_spans;

/// Returns whether the counter was reset between `previous` and `current`. An explicit hint takes precedence;
/// otherwise a decrease in any count or an incompatible layout change is a reset.
pub fn detect_reset(current: &FloatHistogram, previous: &FloatHistogram) -> bool {
    match current.counter_reset_hint {
        CounterResetHint::Reset => return true,
        CounterResetHint::NotReset => return false,
        _ => {}
    }
    if current.count < previous.count {
        return true;
    }
    if current.uses_custom_buckets() {
        if !previous.uses_custom_buckets() {
            return true;
        }
        if current.custom_values != previous.custom_values {
            return has_custom_bucket_decreased(current, previous);
        }
    }
    if current.schema > previous.schema || current.zero_threshold < previous.zero_threshold {
        return true;
    }
    let (previous_zero, threshold) = zero_count_within(previous, current.zero_threshold);
    if threshold != current.zero_threshold || current.zero_count < previous_zero {
        return true;
    }
    let side = |h: &FloatHistogram, positive: bool| {
        if positive {
            convert_to_layout(expand_spans(&h.positive_spans, &h.positive_buckets), h.schema, current)
        } else {
            convert_to_layout(expand_spans(&h.negative_spans, &h.negative_buckets), h.schema, current)
        }
    };
    [true, false]
        .into_iter()
        .any(|positive| has_bucket_decreased(&side(current, positive), &side(previous, positive)))
}

/// Converts buckets to the resolution of `layout`, and drops the buckets that the zero bucket of `layout`
/// covers.
fn convert_to_layout(buckets: Vec<(i32, f64)>, schema: i32, layout: &FloatHistogram) -> Vec<(i32, f64)> {
    let mut out: Vec<(i32, f64)> = Vec::with_capacity(buckets.len());
    for (index, count) in buckets {
        let index =
            if layout.uses_custom_buckets() { index } else { coarser_index(index, schema, layout.schema) };
        match out.last_mut() {
            Some((last, sum)) if *last == index => *sum += count,
            _ => out.push((index, count)),
        }
    }
    if !layout.uses_custom_buckets() && layout.zero_threshold != 0.0 {
        out.retain(|(index, _)| exponential_bound(*index, layout.schema) > layout.zero_threshold);
    }
    out
}

fn has_bucket_decreased(current: &[(i32, f64)], previous: &[(i32, f64)]) -> bool {
    let mut current = current.iter().peekable();
    for (index, previous_count) in previous {
        while current.peek().is_some_and(|(i, _)| i < index) {
            current.next();
        }
        let decreased = match current.peek() {
            Some((i, current_count)) if i == index => current_count < previous_count,
            _ => *previous_count != 0.0,
        };
        if decreased {
            return true;
        }
    }
    false
}

/// Returns whether the count decreased in any interval between the custom bounds that both histograms share.
fn has_custom_bucket_decreased(current: &FloatHistogram, previous: &FloatHistogram) -> bool {
    let count_between = |h: &FloatHistogram, lower: f64, upper_limit: f64| {
        expand_spans(&h.positive_spans, &h.positive_buckets)
            .into_iter()
            .filter(|(index, _)| {
                let upper = upper_bound(*index, h.schema, &h.custom_values);
                upper > lower && upper <= upper_limit
            })
            .map(|(_, count)| count)
            .sum::<f64>()
    };
    let common = current.custom_values.iter().filter(|bound| previous.custom_values.contains(bound));
    let mut lower = f64::NEG_INFINITY;
    for upper_limit in common.copied().chain([f64::INFINITY]) {
        if count_between(current, lower, upper_limit) < count_between(previous, lower, upper_limit) {
            return true;
        }
        lower = upper_limit;
    }
    false
}

/// Returns whether two histograms are bitwise equal, ignoring reset hints and how buckets are divided into
/// spans.
pub fn equals(a: &FloatHistogram, b: &FloatHistogram) -> bool {
    let bits = |values: &[(i32, f64)]| values.iter().map(|(i, v)| (*i, v.to_bits())).collect::<Vec<_>>();
    let bucket_bits = |h: &FloatHistogram| {
        let positive = expand_spans(&h.positive_spans, &h.positive_buckets);
        let negative = expand_spans(&h.negative_spans, &h.negative_buckets);
        (bits(&positive), bits(&negative))
    };
    a.schema == b.schema
        && a.count.to_bits() == b.count.to_bits()
        && a.sum.to_bits() == b.sum.to_bits()
        && a.zero_threshold == b.zero_threshold
        && a.zero_count.to_bits() == b.zero_count.to_bits()
        && (!a.uses_custom_buckets() || a.custom_values == b.custom_values)
        && bucket_bits(a) == bucket_bits(b)
}

#[cfg(test)]
mod tests {
    use tricord_model::BucketSpan;

    use super::*;

    fn counter(offset: i32, buckets: &[f64]) -> FloatHistogram {
        FloatHistogram {
            count: buckets.iter().sum(),
            positive_spans: vec![BucketSpan { offset, length: buckets.len() as u32 }],
            positive_buckets: buckets.to_vec(),
            ..FloatHistogram::default()
        }
    }

    #[test]
    fn decreased_bucket_count_is_a_reset() {
        assert!(!detect_reset(&counter(0, &[1.0, 3.0]), &counter(0, &[1.0, 2.0])));
        assert!(detect_reset(&counter(0, &[4.0, 1.0]), &counter(0, &[1.0, 2.0])));
        assert!(detect_reset(&counter(5, &[9.0]), &counter(0, &[1.0])));
        assert!(!detect_reset(&counter(0, &[9.0]), &counter(-1, &[0.0, 1.0])));
        let hinted = FloatHistogram { counter_reset_hint: CounterResetHint::NotReset, ..counter(0, &[0.0]) };
        assert!(!detect_reset(&hinted, &counter(0, &[1.0])));
    }
}
