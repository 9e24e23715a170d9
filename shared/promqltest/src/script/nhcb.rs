//! Converts classic histograms to native histograms with custom buckets (NHCB), for `load_with_nhcb`.

use std::collections::BTreeMap;

use tricord_model::{
    BucketSpan, CUSTOM_BUCKETS_SCHEMA, FloatHistogram, Labels, METRIC_NAME, Sample, SampleValue, SeriesPoints,
};

use super::LoadedSeries;
use tricord_series::histogram;

/// A classic histogram at one timestamp.
#[derive(Default)]
struct ClassicHistogram {
    /// Cumulative counts by upper bound.
    buckets: Vec<(f64, f64)>,
    count: Option<f64>,
    sum: f64,
}

enum ClassicSeriesKind {
    Bucket(f64),
    Count,
    Sum,
}

pub(super) fn convert(series: &[LoadedSeries]) -> Result<Vec<LoadedSeries>, String> {
    let mut histograms: BTreeMap<Labels, BTreeMap<i64, ClassicHistogram>> = BTreeMap::new();
    for loaded in series {
        let name = loaded.labels.name();
        let (base, kind) = if let Some(base) = name.strip_suffix("_bucket") {
            match loaded.labels.get("le").and_then(|le| le.parse::<f64>().ok()).filter(|le| !le.is_nan()) {
                Some(upper) => (base, ClassicSeriesKind::Bucket(upper)),
                None => continue,
            }
        } else if let Some(base) = name.strip_suffix("_count") {
            (base, ClassicSeriesKind::Count)
        } else if let Some(base) = name.strip_suffix("_sum") {
            (base, ClassicSeriesKind::Sum)
        } else {
            continue;
        };
        let mut builder = loaded.labels.to_builder();
        builder.set(METRIC_NAME, base).remove("le");
        let by_timestamp = histograms.entry(builder.finish()).or_default();
        for sample in loaded.points.iter() {
            let SampleValue::Float(value) = sample.value else { continue };
            let classic = by_timestamp.entry(sample.t_ms).or_default();
            match kind {
                ClassicSeriesKind::Bucket(upper) => classic.buckets.push((upper, value)),
                ClassicSeriesKind::Count => classic.count = Some(value),
                ClassicSeriesKind::Sum => classic.sum = value,
            }
        }
    }
    let mut out = Vec::with_capacity(histograms.len());
    for (labels, by_timestamp) in histograms {
        let mut points = SeriesPoints::default();
        for (t_ms, classic) in by_timestamp {
            let histogram = to_native(classic).map_err(|error| format!("{labels} at {t_ms} ms: {error}"))?;
            points.push(Sample {
                t_ms,
                start_ms: 0,
                value: SampleValue::Histogram(std::sync::Arc::new(histogram)),
            });
        }
        out.push(LoadedSeries { labels, points });
    }
    Ok(out)
}

fn to_native(mut classic: ClassicHistogram) -> Result<FloatHistogram, String> {
    classic.buckets.sort_by(|a, b| a.0.total_cmp(&b.0));
    classic.buckets.dedup_by(|later, earlier| later.0 == earlier.0);
    if classic.buckets.windows(2).any(|pair| pair[1].1 < pair[0].1) {
        return Err("count is not cumulative".to_owned());
    }
    let count = classic.count.or(classic.buckets.last().map(|(_, count)| *count)).unwrap_or(0.0);
    if classic.buckets.last().is_none_or(|(upper, _)| *upper != f64::INFINITY) {
        classic.buckets.push((f64::INFINITY, count));
    }
    let mut previous = 0.0;
    let mut buckets = Vec::with_capacity(classic.buckets.len());
    for (_, cumulative) in &classic.buckets {
        buckets.push(cumulative - previous);
        previous = *cumulative;
    }
    if previous != count {
        return Err("count mismatch".to_owned());
    }
    let mut histogram = FloatHistogram {
        schema: CUSTOM_BUCKETS_SCHEMA,
        count,
        sum: classic.sum,
        positive_spans: vec![BucketSpan { offset: 0, length: buckets.len() as u32 }],
        positive_buckets: buckets,
        custom_values: classic
            .buckets
            .iter()
            .map(|(upper, _)| *upper)
            .filter(|upper| upper.is_finite())
            .collect(),
        ..FloatHistogram::default()
    };
    histogram::compact(&mut histogram);
    Ok(histogram)
}
