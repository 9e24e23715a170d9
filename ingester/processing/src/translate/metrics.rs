//! Translates the resources, scopes and metrics of a request, from messages that prost has decoded.

pub(super) mod points;

use foldhash::HashSet;
use opentelemetry_proto::tonic::common::v1::InstrumentationScope;
use opentelemetry_proto::tonic::metrics::v1::{
    AggregationTemporality, Metric, ResourceMetrics, ScopeMetrics, metric::Data,
};
use tricord_model::{MetricKind, MetricMetadata, Origin, Sample};

use super::labels::{LabelPairs, scope_labels};
use super::origin::{metric_origin, scope_origin};
use super::target::{ResourceTarget, TARGET_INFO};
use super::{SuffixKind, TranslationConfig, metric_name, unit_name};
use crate::decode::labels::truncate_for_message;
use crate::decode::{DecodeBudget, SeriesSink};
use crate::error::Error;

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
    /// Whether the start times of the data points are stored with their samples.
    has_start_time: bool,
    origin: Origin,
}

impl MetricFamily<'_> {
    /// Returns the origin of a data point and the start time of its samples. `lost_attributes` is the result of
    /// `hash_lost_attributes`. A start time that is not stored travels in the origin, which only the primary reads.
    #[inline]
    pub(super) fn origin_and_start(
        &self,
        lost_attributes: u32,
        start_ms: i64,
        is_stale: bool,
    ) -> (Origin, i64) {
        let origin = Origin { names: self.origin.names.wrapping_add(lost_attributes), ..self.origin };
        if self.has_start_time && !is_stale { (origin, start_ms) } else { (Origin { start_ms, ..origin }, 0) }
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
        if self.translation.promote_scope_metadata {
            scope_labels(scope, schema_url, self.translation.strategy)
        } else {
            LabelPairs::default()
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
