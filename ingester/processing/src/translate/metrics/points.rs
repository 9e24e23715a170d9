//! Translates the data points of a metric, with their exemplars, to series.

use std::sync::Arc;

use opentelemetry_proto::tonic::common::v1::KeyValue;
use opentelemetry_proto::tonic::metrics::v1 as pb;
use opentelemetry_proto::tonic::metrics::v1::{
    ExponentialHistogramDataPoint, HistogramDataPoint, NumberDataPoint, SummaryDataPoint, number_data_point,
};
use tricord_model::text::format_float;
use tricord_model::{
    Exemplar, FloatHistogram, STALE_NAN, Sample, SampleValue, SeriesBatch, SeriesData, SlowPath,
};

use super::{MetricFamily, MetricTranslator};
use crate::decode::labels::truncate_for_message;
use crate::decode::wire_labels::labels_equal;
use crate::error::Error;
use crate::translate::histogram;
use crate::translate::labels::{LabelPairs, attribute_to_string};
use crate::translate::origin::hash_lost_attributes;
use crate::translate::target::ResourceTarget;

/// The data point flag that marks a missing value. Such a point becomes a staleness marker.
pub(in crate::translate) const NO_RECORDED_VALUE_FLAG: u32 = 1;

/// The OpenMetrics limit for the total length of an exemplar's labels. An exemplar that exceeds it keeps only
/// its trace and span IDs.
const MAX_EXEMPLAR_CHARS: usize = 128;

/// The fields that all data point types have.
struct PointHeader<'a> {
    attributes: &'a [KeyValue],
    start_ns: u64,
    time_ns: u64,
    flags: u32,
    /// The label cache key, if the point produces a single series and the caller has already built the key.
    cache_key: Option<&'a [u8]>,
}

/// The data point types have the same fields but no common trait, so a macro generates the conversions.
macro_rules! impl_point_header_from {
    ($($kind:ty),*) => {$(
        impl<'a> From<&'a $kind> for PointHeader<'a> {
            fn from(point: &'a $kind) -> Self {
                Self {
                    attributes: &point.attributes,
                    start_ns: point.start_time_unix_nano,
                    time_ns: point.time_unix_nano,
                    flags: point.flags,
                    cache_key: None,
                }
            }
        }
    )*};
}
impl_point_header_from!(NumberDataPoint, ExponentialHistogramDataPoint, HistogramDataPoint, SummaryDataPoint);

/// The sample that a data point contributes to one series, such as one bucket of a histogram.
struct SeriesPoint<'a> {
    suffix: &'a str,
    label: Option<(&'a str, &'a str)>,
    value: SampleValue,
    exemplars: Vec<Exemplar>,
}

impl<'a> SeriesPoint<'a> {
    fn float(suffix: &'a str, value: f64) -> Self {
        Self { suffix, label: None, value: SampleValue::Float(value), exemplars: Vec::new() }
    }
}

impl MetricTranslator<'_> {
    /// Writes a gauge or sum data point. `cache_key` is set if the caller looked up the point in the label
    /// cache and missed.
    pub(in crate::translate) fn write_number_point(
        &mut self,
        point: &NumberDataPoint,
        family: &MetricFamily<'_>,
        target: &mut ResourceTarget<'_>,
        cache_key: Option<&[u8]>,
    ) -> Result<(), Error> {
        let value = match point.value {
            Some(number_data_point::Value::AsDouble(value)) => value,
            Some(number_data_point::Value::AsInt(value)) => value as f64,
            None => 0.0,
        };
        let exemplars = self.convert_exemplars(&point.exemplars, point.time_unix_nano);
        let series_point =
            SeriesPoint { suffix: "", label: None, value: SampleValue::Float(value), exemplars };
        let header = PointHeader { cache_key, ..PointHeader::from(point) };
        self.write_series(&header, family, target, std::iter::once(series_point), true).map(drop)
    }

    pub(super) fn write_exponential_point(
        &mut self,
        point: &ExponentialHistogramDataPoint,
        family: &MetricFamily<'_>,
        target: &mut ResourceTarget<'_>,
    ) -> Result<(), Error> {
        let exemplars = self.convert_exemplars(&point.exemplars, point.time_unix_nano);
        self.write_native_histogram(
            histogram::from_exponential(point),
            PointHeader::from(point),
            exemplars,
            family,
            target,
        )
    }

    /// Writes a converted native histogram, or rejects the data point if the conversion failed.
    fn write_native_histogram(
        &mut self,
        native: Result<FloatHistogram, String>,
        header: PointHeader<'_>,
        exemplars: Vec<Exemplar>,
        family: &MetricFamily<'_>,
        target: &mut ResourceTarget<'_>,
    ) -> Result<(), Error> {
        match native {
            Ok(native) => {
                let value = SampleValue::Histogram(Arc::new(native));
                let series_point = SeriesPoint { suffix: "", label: None, value, exemplars };
                self.write_series(&header, family, target, std::iter::once(series_point), true).map(drop)
            }
            Err(reason) => {
                self.reject(1, format!("metric {:?}: {reason}", truncate_for_message(&family.name)));
                Ok(())
            }
        }
    }

    pub(super) fn write_histogram_point(
        &mut self,
        point: &HistogramDataPoint,
        family: &MetricFamily<'_>,
        target: &mut ResourceTarget<'_>,
    ) -> Result<(), Error> {
        let bounds = &point.explicit_bounds;
        let counts = &point.bucket_counts;
        if !counts.is_empty() && counts.len() != bounds.len() + 1 {
            let reason = format!(
                "metric {:?} has {} buckets for {} bounds; expected one more bucket than bounds",
                truncate_for_message(&family.name),
                counts.len(),
                bounds.len()
            );
            self.reject(1, reason);
            return Ok(());
        }

        let mut exemplars = self.convert_exemplars(&point.exemplars, point.time_unix_nano);
        if self.translation.convert_histograms_to_nhcb {
            return self.write_native_histogram(
                histogram::from_explicit(point),
                PointHeader::from(point),
                exemplars,
                family,
                target,
            );
        }

        // Each exemplar is attached to the lowest bucket that contains its value.
        let mut take_exemplars_up_to = |bound: f64| -> Vec<Exemplar> {
            let (inside, rest) = std::mem::take(&mut exemplars).into_iter().partition(|e| e.value <= bound);
            exemplars = rest;
            inside
        };

        let header = PointHeader::from(point);
        let mut series_points = Vec::with_capacity(3);
        // A staleness marker need not have a sum or bucket counts, but must end those series too.
        let missing_value = (point.flags & NO_RECORDED_VALUE_FLAG != 0).then_some(0u64);
        if let Some(sum) = point.sum.or(missing_value.map(|_| 0.0)) {
            series_points.push(SeriesPoint::float("_sum", sum));
        }
        series_points.push(SeriesPoint::float("_count", point.count as f64));
        if !self.write_series(&header, family, target, series_points.into_iter(), false)? {
            return Ok(());
        }

        let mut cumulative_count = 0u64;
        let counts = counts.iter().copied().chain(std::iter::from_fn(|| missing_value));
        let finite = bounds.iter().zip(counts).filter(|(bound, _)| **bound != f64::INFINITY);
        let finite_buckets: Vec<(String, f64, Vec<Exemplar>)> = finite
            .map(|(bound, count)| {
                cumulative_count = cumulative_count.saturating_add(count);
                (format_float(*bound), cumulative_count as f64, take_exemplars_up_to(*bound))
            })
            .collect();

        let inf_bucket = SeriesPoint {
            label: Some(("le", "+Inf")),
            exemplars,
            ..SeriesPoint::float("_bucket", point.count as f64)
        };
        let buckets = finite_buckets.iter().map(|(le, cumulative_count, exemplars)| SeriesPoint {
            label: Some(("le", le)),
            exemplars: exemplars.clone(),
            ..SeriesPoint::float("_bucket", *cumulative_count)
        });

        self.write_series(&header, family, target, buckets.chain([inf_bucket]), true).map(drop)
    }

    pub(super) fn write_summary_point(
        &mut self,
        point: &SummaryDataPoint,
        family: &MetricFamily<'_>,
        target: &mut ResourceTarget<'_>,
    ) -> Result<(), Error> {
        let header = PointHeader::from(point);
        let totals =
            [SeriesPoint::float("_sum", point.sum), SeriesPoint::float("_count", point.count as f64)];
        let quantile_values: Vec<_> =
            point.quantile_values.iter().map(|q| (format_float(q.quantile), q.value)).collect();
        let quantiles = quantile_values.iter().map(|(quantile, value)| SeriesPoint {
            label: Some(("quantile", quantile)),
            ..SeriesPoint::float("", *value)
        });
        self.write_series(&header, family, target, totals.into_iter().chain(quantiles), true).map(drop)
    }

    /// Writes the series of a data point and returns whether the point could be translated.
    ///
    /// If `completes_point` is set, the last series represents the data point in rejection counts. All other
    /// series are auxiliary.
    fn write_series<'p>(
        &mut self,
        point: &PointHeader<'_>,
        family: &MetricFamily<'_>,
        target: &mut ResourceTarget<'_>,
        series_points: impl Iterator<Item = SeriesPoint<'p>>,
        completes_point: bool,
    ) -> Result<bool, Error> {
        let mut pairs = match LabelPairs::from_attributes(point.attributes, self.translation.strategy) {
            Ok(pairs) => pairs,
            Err(reason) => {
                self.reject(1, format!("metric {:?}: {reason}", truncate_for_message(&family.name)));
                return Ok(false);
            }
        };

        let t_ms = ns_to_ms(point.time_ns);
        target.observe_timestamp(t_ms);
        let target = &*target;
        target.merge_resource_labels(&mut pairs, family.scope);

        let is_stale = point.flags & NO_RECORDED_VALUE_FLAG != 0;
        let lost_attributes = hash_lost_attributes(point.attributes, &pairs);
        let (origin, start_ms) = family.origin_and_start(lost_attributes, ns_to_ms(point.start_ns), is_stale);
        self.sink.set_origin(origin);

        // The caller's key is unusable if it repeats a name, for example because an attribute is called `job`.
        let point_key = point.cache_key.filter(|key| {
            pairs.series_labels(&family.name, None).is_ok_and(|labels| labels_equal(key, &labels))
        });

        let mut series_points = series_points.peekable();
        while let Some(series_point) = series_points.next() {
            self.sink.set_auxiliary(!completes_point || series_points.peek().is_some());
            self.budget
                .charge(size_of::<SeriesBatch>() + size_of::<Sample>() + pairs.size() + family.name.len())?;

            let suffixed;
            let name = if series_point.suffix.is_empty() {
                &family.name
            } else {
                suffixed = format!("{}{}", family.name, series_point.suffix);
                &suffixed
            };

            let value = if is_stale { SampleValue::Float(STALE_NAN) } else { series_point.value };
            let sample = Sample { t_ms, start_ms, value };
            let data =
                SeriesData { samples: &[sample], exemplars: &series_point.exemplars, delta: family.is_delta };

            self.cache_key.clear();
            let is_cacheable = point_key.is_none()
                && pairs.append_series_cache_key(name, series_point.label, &mut self.cache_key);
            if is_cacheable && self.sink.try_push_cached(&self.cache_key, &data) {
                continue;
            }

            let labels = match pairs.series_labels(name, series_point.label) {
                Ok(labels) => labels,
                Err(reason) => {
                    self.sink.set_auxiliary(false);
                    self.reject(1, reason);
                    return Ok(false);
                }
            };

            let sorted_key =
                Some(self.cache_key.as_slice()).filter(|key| is_cacheable && labels_equal(key, &labels));
            let cache_key = point_key.or(sorted_key);
            if cache_key.is_none() {
                SlowPath::UncachedLabels.count();
            }
            self.sink.push_series(&labels, cache_key, &data);
        }
        Ok(true)
    }

    /// Converts the exemplars of a data point with the timestamp `time_ns`. Exemplars without a value are
    /// counted as rejected.
    fn convert_exemplars(&mut self, source: &[pb::Exemplar], time_ns: u64) -> Vec<Exemplar> {
        let converted: Vec<Exemplar> =
            source.iter().filter_map(|source| convert_exemplar(source, time_ns)).collect();
        let rejected = (source.len() - converted.len()) as u64;
        if rejected > 0 {
            self.sink.rejected().exemplars += rejected;
            self.sink.rejected().add_reason("an exemplar has no value");
        }
        converted
    }
}

/// Converts an exemplar without translating its attribute names. Returns `None` if it has no value.
fn convert_exemplar(source: &pb::Exemplar, time_ns: u64) -> Option<Exemplar> {
    let value = match source.value.as_ref()? {
        pb::exemplar::Value::AsDouble(value) => *value,
        pb::exemplar::Value::AsInt(value) => *value as f64,
    };

    let ids: Vec<(&str, String)> = [("trace_id", &source.trace_id), ("span_id", &source.span_id)]
        .into_iter()
        .filter(|(_, id)| id.iter().any(|byte| *byte != 0))
        .map(|(name, id)| (name, hex::encode(id)))
        .collect();

    // Skip attributes with an empty key instead of rejecting the exemplar and losing its trace ID.
    let named = source.filtered_attributes.iter().filter(|attribute| !attribute.key.is_empty());
    let mut pairs = LabelPairs::default();
    named.for_each(|attribute| pairs.set(&*attribute.key, attribute_to_string(attribute.value.as_ref())));
    let chars = pairs.char_count() + ids.iter().map(|(name, id)| name.len() + id.len()).sum::<usize>();
    if chars > MAX_EXEMPLAR_CHARS {
        pairs = LabelPairs::default();
    }
    ids.into_iter().for_each(|(name, id)| pairs.set(name, id));

    let t_ms = ns_to_ms(if source.time_unix_nano == 0 { time_ns } else { source.time_unix_nano });
    Some(Exemplar { labels: pairs.to_labels(), t_ms, value })
}

pub(in crate::translate) fn ns_to_ms(ns: u64) -> i64 {
    (ns / 1_000_000) as i64
}
