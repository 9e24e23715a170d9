//! Translates all five OTLP metric types to series, from messages that prost has decoded.

use std::sync::Arc;

use foldhash::HashSet;
use opentelemetry_proto::tonic::common::v1::{InstrumentationScope, KeyValue};
use opentelemetry_proto::tonic::metrics::v1 as pb;
use opentelemetry_proto::tonic::metrics::v1::{
    AggregationTemporality, ExponentialHistogramDataPoint, HistogramDataPoint, Metric, NumberDataPoint,
    ResourceMetrics, ScopeMetrics, SummaryDataPoint, metric::Data, number_data_point,
};
use tricord_model::{
    Exemplar, FloatHistogram, MetricKind, MetricMetadata, Origin, STALE_NAN, Sample, SampleValue,
    SeriesBatch, SeriesData, SlowPath,
};

use super::labels::{LabelPairs, attribute_to_string, scope_labels};
use super::origin::{hash_lost_attributes, metric_origin, scope_origin};
use super::target::{ResourceTarget, TARGET_INFO};
use super::{SuffixKind, TranslationConfig, histogram, metric_name, unit_name};
use crate::decode::labels::truncate_for_message;
use crate::decode::wire_labels::labels_equal;
use crate::decode::{DecodeBudget, SeriesSink};
use crate::error::Error;

/// The data point flag that marks a missing value. Such a point becomes a staleness marker.
pub(super) const NO_RECORDED_VALUE_FLAG: u32 = 1;

/// The OpenMetrics limit for the total length of an exemplar's labels. An exemplar that exceeds it keeps only
/// its trace and span IDs.
const MAX_EXEMPLAR_CHARS: usize = 128;

/// Translates the metrics of one request and writes the series to a sink.
pub(super) struct MetricTranslator<'a> {
    pub(super) translation: &'a TranslationConfig,
    pub(super) budget: &'a mut DecodeBudget,
    pub(super) sink: &'a mut dyn SeriesSink,
    seen_families: HashSet<String>,
    /// The origin of the current resource and scope.
    scope_origin: Origin,
    /// Reusable buffer for the label cache key of a series.
    cache_key: Vec<u8>,
}

/// The properties of an OTLP metric other than its data points.
pub(super) struct MetricDescriptor<'a> {
    pub(super) name: &'a str,
    pub(super) description: &'a str,
    pub(super) unit: &'a str,
    pub(super) suffix_kind: SuffixKind,
    pub(super) kind: MetricKind,
    /// `None` for gauges and summaries.
    pub(super) temporality: Option<i32>,
    pub(super) point_count: usize,
}

/// The translated properties that all data points of a metric share.
pub(super) struct MetricFamily<'a> {
    pub(super) name: String,
    scope: &'a LabelPairs<'a>,
    pub(super) is_delta: bool,
    /// Whether the start times of the data points are meaningful and should be stored.
    pub(super) has_start_time: bool,
    origin: Origin,
}

impl MetricFamily<'_> {
    /// Returns the origin of a data point, given the result of [`hash_lost_attributes`].
    pub(super) fn point_origin(&self, lost_attributes: u32) -> Origin {
        Origin { names: self.origin.names.wrapping_add(lost_attributes), ..self.origin }
    }
}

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

impl<'a> MetricTranslator<'a> {
    pub(super) fn new(
        translation: &'a TranslationConfig,
        budget: &'a mut DecodeBudget,
        sink: &'a mut dyn SeriesSink,
    ) -> Self {
        Self {
            translation,
            budget,
            sink,
            seen_families: HashSet::default(),
            scope_origin: Origin::NONE,
            cache_key: Vec::new(),
        }
    }
}

impl MetricTranslator<'_> {
    fn reject(&mut self, point_count: usize, reason: impl Into<String>) {
        let rejected = self.sink.rejected();
        rejected.samples += point_count as u64;
        rejected.add_reason(reason);
    }

    pub(super) fn translate_resource(&mut self, resource: &ResourceMetrics) -> Result<(), Error> {
        let metrics = || resource.scope_metrics.iter().flat_map(|scope| &scope.metrics);
        let mut target = match ResourceTarget::new(resource.resource.as_ref(), self.translation) {
            Ok(target) => target,
            Err(reason) => {
                self.reject(metrics().map(count_points).sum(), reason);
                return Ok(());
            }
        };
        resource
            .scope_metrics
            .iter()
            .try_for_each(|scope_metrics| self.translate_scope(scope_metrics, &mut target))?;
        self.write_target_info(target)
    }

    pub(super) fn translate_scope(
        &mut self,
        scope_metrics: &ScopeMetrics,
        target: &mut ResourceTarget<'_>,
    ) -> Result<(), Error> {
        let scope_pairs = self.begin_scope(scope_metrics.scope.as_ref(), &scope_metrics.schema_url, target);
        scope_metrics
            .metrics
            .iter()
            .try_for_each(|metric| self.translate_metric(metric, &scope_pairs, target))
    }

    /// Sets the scope of the following metrics, and returns the labels that it adds to their series.
    pub(super) fn begin_scope<'s>(
        &mut self,
        scope: Option<&'s InstrumentationScope>,
        schema_url: &'s str,
        target: &ResourceTarget<'_>,
    ) -> LabelPairs<'s> {
        self.scope_origin = scope_origin(target.origin, scope);
        match self.translation.promote_scope_metadata {
            true => scope_labels(scope, schema_url, self.translation.strategy),
            false => LabelPairs::default(),
        }
    }

    /// Writes a target's `target_info` series. Call this after all of the target's data points.
    pub(super) fn write_target_info(&mut self, target: ResourceTarget<'_>) -> Result<(), Error> {
        let samples = target.info_sample_count();
        self.budget.charge(256 + samples * size_of::<Sample>())?;
        if samples > 0 && self.seen_families.insert(TARGET_INFO.to_owned()) {
            let kind = MetricKind::Gauge;
            let help = "Target metadata".to_owned();
            self.sink.push_metadata(
                TARGET_INFO.to_owned(),
                MetricMetadata { kind, help, ..MetricMetadata::default() },
            );
        }
        self.sink.set_origin(Origin::NONE);
        target.write_info(self.sink);
        Ok(())
    }

    pub(super) fn translate_metric(
        &mut self,
        metric: &Metric,
        scope: &LabelPairs<'_>,
        target: &mut ResourceTarget<'_>,
    ) -> Result<(), Error> {
        let Some(data) = &metric.data else { return Ok(()) };
        let (suffix_kind, kind, temporality) = match data {
            Data::Gauge(_) => (SuffixKind::Gauge, MetricKind::Gauge, None),
            Data::Sum(sum) if sum.is_monotonic => {
                (SuffixKind::MonotonicSum, MetricKind::Counter, Some(sum.aggregation_temporality))
            }
            Data::Sum(sum) => (SuffixKind::Other, MetricKind::Gauge, Some(sum.aggregation_temporality)),
            Data::Histogram(h) => (SuffixKind::Other, MetricKind::Histogram, Some(h.aggregation_temporality)),
            Data::ExponentialHistogram(h) => {
                (SuffixKind::Other, MetricKind::Histogram, Some(h.aggregation_temporality))
            }
            Data::Summary(_) => (SuffixKind::Other, MetricKind::Summary, None),
        };

        let descriptor = MetricDescriptor {
            name: &metric.name,
            description: &metric.description,
            unit: &metric.unit,
            suffix_kind,
            kind,
            temporality,
            point_count: count_points(metric),
        };
        let Some(family) = self.register_family(&descriptor, scope)? else { return Ok(()) };

        match data {
            Data::Gauge(gauge) => {
                gauge.data_points.iter().try_for_each(|p| self.write_number_point(p, &family, target, None))
            }
            Data::Sum(sum) => {
                sum.data_points.iter().try_for_each(|p| self.write_number_point(p, &family, target, None))
            }
            Data::Histogram(h) => {
                h.data_points.iter().try_for_each(|p| self.write_histogram_point(p, &family, target))
            }
            Data::ExponentialHistogram(h) => {
                h.data_points.iter().try_for_each(|p| self.write_exponential_point(p, &family, target))
            }
            Data::Summary(summary) => {
                summary.data_points.iter().try_for_each(|p| self.write_summary_point(p, &family, target))
            }
        }
    }

    /// Translates a metric's name and writes the metadata, once per family. Returns `None` if the whole metric
    /// is rejected.
    pub(super) fn register_family<'f>(
        &mut self,
        descriptor: &MetricDescriptor<'_>,
        scope: &'f LabelPairs<'_>,
    ) -> Result<Option<MetricFamily<'f>>, Error> {
        let MetricDescriptor { kind, unit, description, .. } = *descriptor;
        let name = metric_name(descriptor.name, unit, descriptor.suffix_kind, self.translation.strategy);
        if name.is_empty() {
            self.reject(
                descriptor.point_count,
                format!(
                    "metric {:?} cannot be converted to a valid metric name",
                    truncate_for_message(descriptor.name)
                ),
            );
            return Ok(None);
        }

        let temporality = descriptor.temporality.map(AggregationTemporality::try_from);
        let is_delta = matches!(temporality, Some(Ok(AggregationTemporality::Delta)));
        if !is_delta && !matches!(temporality, None | Some(Ok(AggregationTemporality::Cumulative))) {
            let reason = format!(
                "metric {:?} has an aggregation temporality that is neither delta nor cumulative",
                truncate_for_message(descriptor.name)
            );
            self.reject(descriptor.point_count, reason);
            return Ok(None);
        }

        if !self.seen_families.contains(&name) {
            self.budget.charge(2 * name.len() + description.len() + unit.len() + 128)?;
            self.seen_families.insert(name.clone());
            let metadata = MetricMetadata { kind, unit: unit_name(unit), help: description.to_owned() };
            self.sink.push_metadata(name.clone(), metadata);
        }

        // A gauge and a non-monotonic sum have the same `kind`.
        let metric_type = (u32::from(is_delta) << 16) | ((kind as u32) << 8) | descriptor.suffix_kind as u32;

        Ok(Some(MetricFamily {
            name,
            scope,
            is_delta,
            has_start_time: kind != MetricKind::Gauge || is_delta,
            origin: metric_origin(self.scope_origin, descriptor.name, unit, metric_type),
        }))
    }

    /// Writes a gauge or sum data point. `cache_key` is set if the caller looked up the point in the label
    /// cache and missed.
    pub(super) fn write_number_point(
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

    fn write_exponential_point(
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

    fn write_histogram_point(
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
                (format_label_float(*bound), cumulative_count as f64, take_exemplars_up_to(*bound))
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

    fn write_summary_point(
        &mut self,
        point: &SummaryDataPoint,
        family: &MetricFamily<'_>,
        target: &mut ResourceTarget<'_>,
    ) -> Result<(), Error> {
        let header = PointHeader::from(point);
        let totals =
            [SeriesPoint::float("_sum", point.sum), SeriesPoint::float("_count", point.count as f64)];
        let quantile_values: Vec<_> =
            point.quantile_values.iter().map(|q| (format_label_float(q.quantile), q.value)).collect();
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
        self.sink.set_origin(family.point_origin(hash_lost_attributes(point.attributes, &pairs)));

        // The caller's key is unusable if it repeats a name, for example because an attribute is called `job`.
        let point_key = point.cache_key.filter(|key| {
            pairs.series_labels(&family.name, None).is_ok_and(|labels| labels_equal(key, &labels))
        });

        let start_ms = if family.has_start_time { ns_to_ms(point.start_ns) } else { 0 };
        let is_stale = point.flags & NO_RECORDED_VALUE_FLAG != 0;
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
            let sample = Sample { t_ms, start_ms: if is_stale { 0 } else { start_ms }, value };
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

/// Formats the value of an `le` or `quantile` label.
fn format_label_float(value: f64) -> String {
    if value.is_infinite() {
        return if value > 0.0 { "+Inf" } else { "-Inf" }.to_owned();
    }
    value.to_string()
}

pub(super) fn ns_to_ms(ns: u64) -> i64 {
    (ns / 1_000_000) as i64
}

fn count_points(metric: &Metric) -> usize {
    match &metric.data {
        Some(Data::Gauge(gauge)) => gauge.data_points.len(),
        Some(Data::Sum(sum)) => sum.data_points.len(),
        Some(Data::Histogram(histogram)) => histogram.data_points.len(),
        Some(Data::ExponentialHistogram(histogram)) => histogram.data_points.len(),
        Some(Data::Summary(summary)) => summary.data_points.len(),
        None => 0,
    }
}

#[cfg(test)]
mod tests;
