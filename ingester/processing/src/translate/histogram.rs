//! Converts OTLP exponential and explicit-bucket histograms to native histograms.

use opentelemetry_proto::tonic::metrics::v1::exponential_histogram_data_point::Buckets;
use opentelemetry_proto::tonic::metrics::v1::{ExponentialHistogramDataPoint, HistogramDataPoint};
use tricord_model::{BucketSpan, CUSTOM_BUCKETS_SCHEMA, FloatHistogram};

/// The highest resolution of native histograms. Histograms with a higher scale are downscaled.
const MAX_SCALE: i32 = 8;
/// The lowest resolution of native histograms.
const MIN_SCALE: i32 = -4;
/// Used if the data point has no zero threshold.
const DEFAULT_ZERO_THRESHOLD: f64 = 1e-128;
/// Runs of up to this many empty buckets are stored as zeros, which is cheaper than starting a new span.
const MAX_SPAN_GAP: i64 = 2;

/// Converts an exponential histogram to a native histogram.
///
/// # Errors
/// Returns a rejection reason if the scale or a bucket index is out of range, or the histogram is invalid.
pub(super) fn from_exponential(point: &ExponentialHistogramDataPoint) -> Result<FloatHistogram, String> {
    if point.scale < MIN_SCALE {
        return Err(format!(
            "exponential histogram has scale {}, but the minimum is {MIN_SCALE}",
            point.scale
        ));
    }

    let scale_reduction = (point.scale - MAX_SCALE).max(0) as u32;
    let (positive_spans, positive_buckets) = convert_buckets(point.positive.as_ref(), scale_reduction)?;
    let (negative_spans, negative_buckets) = convert_buckets(point.negative.as_ref(), scale_reduction)?;
    let histogram = FloatHistogram {
        schema: point.scale.min(MAX_SCALE),
        zero_threshold: if point.zero_threshold > 0.0 {
            point.zero_threshold
        } else {
            DEFAULT_ZERO_THRESHOLD
        },
        zero_count: point.zero_count as f64,
        count: point.count as f64,
        sum: point.sum.unwrap_or(0.0),
        positive_spans,
        positive_buckets,
        negative_spans,
        negative_buckets,
        ..FloatHistogram::default()
    };

    histogram.validate().map_err(|error| error.to_string())?;
    Ok(histogram)
}

/// Converts an explicit-bucket histogram to a native histogram with custom buckets. The caller must have
/// checked that the number of buckets matches the bounds.
///
/// # Errors
/// Returns a rejection reason if the histogram is invalid, for example if its bounds are not increasing.
pub(super) fn from_explicit(point: &HistogramDataPoint) -> Result<FloatHistogram, String> {
    let (positive_spans, positive_buckets) = build_spans((0..).zip(&point.bucket_counts))?;
    // The `+Inf` bound of the last bucket is implicit, even if the client sends it.
    let bounds = point.explicit_bounds.iter().filter(|bound| **bound != f64::INFINITY);
    let histogram = FloatHistogram {
        schema: CUSTOM_BUCKETS_SCHEMA,
        count: point.count as f64,
        sum: point.sum.unwrap_or(0.0),
        positive_spans,
        positive_buckets,
        custom_values: bounds.copied().collect(),
        ..FloatHistogram::default()
    };
    histogram.validate().map_err(|error| error.to_string())?;
    Ok(histogram)
}

/// Converts OTLP buckets to spans and counts. Each step of `scale_reduction` merges pairs of adjacent
/// buckets.
fn convert_buckets(
    buckets: Option<&Buckets>,
    scale_reduction: u32,
) -> Result<(Vec<BucketSpan>, Vec<f64>), String> {
    let Some(buckets) = buckets else { return Ok(Default::default()) };
    // OTLP indexes buckets by their lower bound, and native histograms by their upper bound.
    let index = |position: i64| ((i64::from(buckets.offset) + position) >> scale_reduction.min(63)) + 1;
    build_spans((0..).map(index).zip(&buckets.bucket_counts))
}

/// Builds spans and counts from (index, count) pairs that are sorted by index. Counts with the same index are
/// summed.
fn build_spans<'a>(
    buckets: impl Iterator<Item = (i64, &'a u64)>,
) -> Result<(Vec<BucketSpan>, Vec<f64>), String> {
    let mut spans: Vec<BucketSpan> = Vec::new();
    let mut counts: Vec<f64> = Vec::new();
    // The index after the last bucket written.
    let mut end: i64 = 0;
    for (index, count) in buckets.filter(|(_, count)| **count > 0) {
        let gap = index - end;
        match spans.last_mut() {
            Some(_) if gap == -1 => {
                if let Some(last) = counts.last_mut() {
                    *last += *count as f64;
                }
                continue;
            }
            Some(span) if gap <= MAX_SPAN_GAP => {
                span.length += gap as u32 + 1;
                counts.resize(counts.len() + gap as usize, 0.0);
            }
            _ => {
                let offset =
                    i32::try_from(gap).map_err(|_| format!("bucket index {index} is out of range"))?;
                spans.push(BucketSpan { offset, length: 1 });
            }
        }

        counts.push(*count as f64);
        end = index + 1;
    }

    Ok((spans, counts))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(
        offset: i32,
        counts: &[u64],
        scale_reduction: u32,
        spans: &[(i32, u32)],
        expected_counts: &[f64],
    ) {
        let input = Buckets { offset, bucket_counts: counts.to_vec() };
        let (actual_spans, actual_counts) = convert_buckets(Some(&input), scale_reduction).unwrap();
        assert_eq!(actual_spans.iter().map(|span| (span.offset, span.length)).collect::<Vec<_>>(), spans);
        assert_eq!(actual_counts, expected_counts);
    }

    #[test]
    fn converts_buckets_to_spans() {
        check(0, &[1, 2], 0, &[(1, 2)], &[1.0, 2.0]);
        check(-3, &[1, 0, 0, 1], 0, &[(-2, 4)], &[1.0, 0.0, 0.0, 1.0]);
        check(4, &[0, 1, 0, 0, 0, 1, 0], 0, &[(6, 1), (3, 1)], &[1.0, 1.0]);
        check(-1, &[1, 1, 1, 1], 1, &[(0, 3)], &[1.0, 2.0, 1.0]);
        check(-4, &[1, 1, 1, 1, 1], 2, &[(0, 2)], &[4.0, 1.0]);
        check(5, &[], 0, &[], &[]);
        check(5, &[0, 0], 0, &[], &[]);
    }

    #[test]
    fn reduces_or_rejects_unsupported_scales() {
        let point = |scale| ExponentialHistogramDataPoint {
            scale,
            count: 4,
            sum: Some(5.0),
            positive: Some(Buckets { offset: 8, bucket_counts: vec![1, 1, 1, 1] }),
            ..ExponentialHistogramDataPoint::default()
        };
        let downscaled = from_exponential(&point(10)).unwrap();
        assert_eq!(
            (downscaled.schema, downscaled.positive_buckets, downscaled.zero_threshold),
            (8, vec![4.0], 1e-128)
        );
        assert_eq!(downscaled.positive_spans, [BucketSpan { offset: 3, length: 1 }]);
        assert!(from_exponential(&point(-5)).is_err_and(|reason| reason.contains("scale -5")));
        assert!(from_exponential(&point(i32::MAX)).is_ok());
        let overflowing = ExponentialHistogramDataPoint {
            positive: Some(Buckets { offset: i32::MAX, bucket_counts: vec![1, 1] }),
            ..point(0)
        };
        assert!(from_exponential(&overflowing).is_err());
    }
}
