//! Derives counter reset hints from adjacent samples, and strips buckets for queries that need only counts
//! and sums.

use std::sync::Arc;

use tricord_model::{CounterResetHint, FloatHistogram, SeriesPoints, is_stale};

use super::compare::detect_reset;

/// Returns the hint that storage reports for `current`. `previous` is the immediately preceding sample, if it
/// is a histogram.
///
/// As in Prometheus' chunks, a counter is `NotReset` within a run of nondecreasing histograms with the same
/// layout, and `Unknown` otherwise.
#[inline]
pub fn stored_reset_hint(previous: Option<&FloatHistogram>, current: &FloatHistogram) -> CounterResetHint {
    if current.counter_reset_hint == CounterResetHint::Gauge {
        return CounterResetHint::Gauge;
    }
    let Some(previous) = previous else { return CounterResetHint::Unknown };
    let starts_new_run = current.counter_reset_hint == CounterResetHint::Reset
        || previous.counter_reset_hint == CounterResetHint::Gauge
        || is_stale(previous.sum)
        || is_stale(current.sum)
        || current.schema != previous.schema
        || current.zero_threshold != previous.zero_threshold
        || current.custom_values != previous.custom_values
        || detect_reset_ignoring_hint(current, previous);
    if starts_new_run { CounterResetHint::Unknown } else { CounterResetHint::NotReset }
}

/// Applies [`stored_reset_hint`] to the histograms of a series, in timestamp order. A new run starts at the
/// first sample and after each float.
pub fn set_reset_hints(points: &mut SeriesPoints) {
    let mut previous: Option<(u32, Arc<FloatHistogram>)> = None;
    for (index, histogram) in &mut points.histograms {
        let predecessor = previous
            .as_ref()
            .filter(|(previous_index, _)| previous_index + 1 == *index)
            .map(|(_, predecessor)| &**predecessor);
        let hint = stored_reset_hint(predecessor, histogram);
        let original = Arc::clone(histogram);
        if hint != original.counter_reset_hint {
            Arc::make_mut(histogram).counter_reset_hint = hint;
        }
        previous = Some((*index, original));
    }
}

/// Returns whether the counts indicate a reset, ignoring the hint of `current`.
fn detect_reset_ignoring_hint(current: &FloatHistogram, previous: &FloatHistogram) -> bool {
    let has_hint = current.counter_reset_hint != CounterResetHint::Unknown;
    if has_hint {
        let unknown = FloatHistogram { counter_reset_hint: CounterResetHint::Unknown, ..current.clone() };
        return detect_reset(&unknown, previous);
    }
    detect_reset(current, previous)
}

/// Removes all buckets, for queries that read only counts and sums. Resets are detected first and stored in
/// the hints.
pub fn strip_buckets(points: &mut SeriesPoints) {
    let mut last: Option<Arc<FloatHistogram>> = None;
    for (_, histogram) in &mut points.histograms {
        let full = Arc::clone(histogram);
        let stale = is_stale(full.sum);
        let hint = match (&last, full.counter_reset_hint) {
            (Some(last), CounterResetHint::Unknown) if !stale => {
                if detect_reset(&full, last) {
                    CounterResetHint::Reset
                } else {
                    CounterResetHint::NotReset
                }
            }
            (_, hint) => hint,
        };
        *histogram = Arc::new(FloatHistogram {
            counter_reset_hint: hint,
            schema: full.schema,
            count: full.count,
            sum: full.sum,
            ..FloatHistogram::default()
        });
        if !stale {
            last = Some(full);
        }
    }
}

#[cfg(test)]
mod tests {
    use tricord_model::{Sample, SampleValue};

    use super::*;

    #[test]
    fn not_reset_requires_same_layout_and_no_decrease() {
        let histogram =
            |count: f64, schema: i32| FloatHistogram { count, schema, ..FloatHistogram::default() };
        let hint =
            |previous: &FloatHistogram, current: &FloatHistogram| stored_reset_hint(Some(previous), current);
        assert_eq!(stored_reset_hint(None, &histogram(1.0, 0)), CounterResetHint::Unknown);
        assert_eq!(hint(&histogram(1.0, 0), &histogram(2.0, 0)), CounterResetHint::NotReset);
        assert_eq!(hint(&histogram(2.0, 0), &histogram(1.0, 0)), CounterResetHint::Unknown);
        assert_eq!(hint(&histogram(1.0, 1), &histogram(2.0, 0)), CounterResetHint::Unknown);
    }

    #[test]
    fn float_sample_starts_new_run() {
        let histogram = |count: f64, counter_reset_hint: CounterResetHint| {
            SampleValue::Histogram(Arc::new(FloatHistogram {
                count,
                counter_reset_hint,
                ..FloatHistogram::default()
            }))
        };
        use CounterResetHint::{Gauge, NotReset, Reset, Unknown};
        let values = [
            histogram(1.0, NotReset),
            histogram(2.0, Unknown),
            SampleValue::Float(3.0),
            histogram(3.0, Unknown),
            histogram(4.0, Reset),
            histogram(5.0, NotReset),
            histogram(1.0, NotReset),
            histogram(2.0, Gauge),
            histogram(3.0, Unknown),
        ];
        let samples = values.into_iter().enumerate().map(|(index, value)| Sample {
            t_ms: index as i64,
            start_ms: 0,
            value,
        });
        let mut points: SeriesPoints = samples.collect();
        set_reset_hints(&mut points);
        let hints: Vec<_> = points.histograms.iter().map(|(_, h)| h.counter_reset_hint).collect();
        assert_eq!(hints, [Unknown, NotReset, Unknown, Unknown, NotReset, Unknown, Gauge, Unknown]);
    }
}
