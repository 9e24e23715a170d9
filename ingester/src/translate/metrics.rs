//! Translates all five OTLP metric types to series, from messages that prost has decoded.

use std::sync::Arc;

use foldhash::HashSet;
use opentelemetry_proto::tonic::common::v1::KeyValue;
use opentelemetry_proto::tonic::metrics::v1 as pb;
use opentelemetry_proto::tonic::metrics::v1::{
    AggregationTemporality, ExponentialHistogramDataPoint, HistogramDataPoint, Metric, NumberDataPoint,
    ResourceMetrics, ScopeMetrics, SummaryDataPoint, metric::Data, number_data_point,
};
use tricord_model::{
    Exemplar, FloatHistogram, MetricKind, MetricMetadata, STALE_NAN, Sample, SeriesBatch, SeriesData, Value,
};

use super::labels::{Pairs, scope, text};
use super::target::{INFO, Target};
use super::{MetricShape, Translation, histogram, metric_name, unit_name};
use crate::decode::labels::short;
use crate::decode::sent::means;
use crate::decode::{Allowance, Sink};
use crate::error::Error;

/// The data point flag that marks a missing value. Such a point becomes a staleness marker.
pub(super) const NO_RECORDED_VALUE: u32 = 1;

/// The OpenMetrics limit for the total length of an exemplar's labels. An exemplar that exceeds it keeps only
/// its trace and span IDs.
const MAX_EXEMPLAR_CHARS: usize = 128;

/// Translates the metrics of one request and writes the series to a sink.
pub(super) struct Output<'a, S> {
    pub(super) translation: &'a Translation,
    pub(super) allowance: &'a mut Allowance,
    pub(super) sink: &'a mut S,
    families: HashSet<String>,
    /// Reusable buffer for the label cache key of a series.
    sent: Vec<u8>,
}

/// The properties of an OTLP metric other than its data points.
pub(super) struct Told<'a> {
    pub(super) name: &'a str,
    pub(super) description: &'a str,
    pub(super) unit: &'a str,
    pub(super) shape: MetricShape,
    pub(super) kind: MetricKind,
    /// `None` for gauges and summaries.
    pub(super) temporality: Option<i32>,
    pub(super) points: usize,
}

/// The translated properties that all data points of a metric share.
pub(super) struct Family<'a> {
    pub(super) name: String,
    scope: &'a Pairs<'a>,
    pub(super) delta: bool,
    /// Whether the start times of the data points are meaningful and should be stored.
    pub(super) started: bool,
}

/// The fields that all data point types have.
struct Point<'a> {
    attributes: &'a [KeyValue],
    start_ns: u64,
    time_ns: u64,
    flags: u32,
    /// The label cache key, if the point produces a single series and the caller has already built the key.
    sent: Option<&'a [u8]>,
}

/// The data point types have the same fields but no common trait, so a macro generates the conversions.
macro_rules! points {
    ($($kind:ty),*) => {$(
        impl<'a> From<&'a $kind> for Point<'a> {
            fn from(point: &'a $kind) -> Self {
                Self {
                    attributes: &point.attributes,
                    start_ns: point.start_time_unix_nano,
                    time_ns: point.time_unix_nano,
                    flags: point.flags,
                    sent: None,
                }
            }
        }
    )*};
}
points!(NumberDataPoint, ExponentialHistogramDataPoint, HistogramDataPoint, SummaryDataPoint);

/// The sample that a data point contributes to one series, such as one bucket of a histogram.
struct Part<'a> {
    suffix: &'a str,
    label: Option<(&'a str, &'a str)>,
    value: Value,
    exemplars: Vec<Exemplar>,
}

impl<'a> Part<'a> {
    fn float(suffix: &'a str, value: f64) -> Self {
        Self { suffix, label: None, value: Value::Float(value), exemplars: Vec::new() }
    }
}

impl<'a, S: Sink> Output<'a, S> {
    pub(super) fn new(translation: &'a Translation, allowance: &'a mut Allowance, sink: &'a mut S) -> Self {
        Self { translation, allowance, sink, families: HashSet::default(), sent: Vec::new() }
    }
}

impl<S: Sink> Output<'_, S> {
    fn reject(&mut self, points: usize, reason: impl Into<String>) {
        let rejected = self.sink.rejected();
        rejected.samples += points as u64;
        rejected.reason(reason);
    }

    pub(super) fn resource(&mut self, resource: &ResourceMetrics) -> Result<(), Error> {
        let metrics = || resource.scope_metrics.iter().flat_map(|scope| &scope.metrics);
        let mut target = match Target::new(resource.resource.as_ref(), self.translation) {
            Ok(target) => target,
            Err(reason) => {
                self.reject(metrics().map(points).sum(), reason);
                return Ok(());
            }
        };
        resource.scope_metrics.iter().try_for_each(|scoped| self.scope(scoped, &mut target))?;
        self.finish(target)
    }

    pub(super) fn scope(&mut self, scoped: &ScopeMetrics, target: &mut Target<'_>) -> Result<(), Error> {
        let lent = match self.translation.promote_scope_metadata {
            true => scope(scoped.scope.as_ref(), &scoped.schema_url, self.translation.strategy),
            false => Pairs::default(),
        };
        scoped.metrics.iter().try_for_each(|metric| self.metric(metric, &lent, target))
    }

    /// Writes a target's `target_info` series. Call this after all of the target's data points.
    pub(super) fn finish(&mut self, target: Target<'_>) -> Result<(), Error> {
        let samples = target.info_samples();
        self.allowance.charge(256 + samples * size_of::<Sample>())?;
        if samples > 0 && self.families.insert(INFO.to_owned()) {
            let (kind, help) = (MetricKind::Gauge, "Target metadata".to_owned());
            self.sink.metadata(INFO.to_owned(), MetricMetadata { kind, help, ..MetricMetadata::default() });
        }
        target.write_info(self.sink);
        Ok(())
    }

    pub(super) fn metric(
        &mut self,
        metric: &Metric,
        scope: &Pairs<'_>,
        target: &mut Target<'_>,
    ) -> Result<(), Error> {
        let Some(data) = &metric.data else { return Ok(()) };
        let (shape, kind, temporality) = match data {
            Data::Gauge(_) => (MetricShape::Gauge, MetricKind::Gauge, None),
            Data::Sum(sum) if sum.is_monotonic => {
                (MetricShape::MonotonicSum, MetricKind::Counter, Some(sum.aggregation_temporality))
            }
            Data::Sum(sum) => (MetricShape::Other, MetricKind::Gauge, Some(sum.aggregation_temporality)),
            Data::Histogram(h) => {
                (MetricShape::Other, MetricKind::Histogram, Some(h.aggregation_temporality))
            }
            Data::ExponentialHistogram(h) => {
                (MetricShape::Other, MetricKind::Histogram, Some(h.aggregation_temporality))
            }
            Data::Summary(_) => (MetricShape::Other, MetricKind::Summary, None),
        };
        let told = Told {
            name: &metric.name,
            description: &metric.description,
            unit: &metric.unit,
            shape,
            kind,
            temporality,
            points: points(metric),
        };
        let Some(family) = self.family(&told, scope)? else { return Ok(()) };
        match data {
            Data::Gauge(gauge) => {
                gauge.data_points.iter().try_for_each(|p| self.number(p, &family, target, None))
            }
            Data::Sum(sum) => sum.data_points.iter().try_for_each(|p| self.number(p, &family, target, None)),
            Data::Histogram(h) => h.data_points.iter().try_for_each(|p| self.classic(p, &family, target)),
            Data::ExponentialHistogram(h) => {
                h.data_points.iter().try_for_each(|p| self.native(p, &family, target))
            }
            Data::Summary(summary) => {
                summary.data_points.iter().try_for_each(|p| self.summary(p, &family, target))
            }
        }
    }

    /// Translates a metric's name and writes its metadata to the sink, once per family. Returns `None` if the
    /// whole metric is rejected.
    pub(super) fn family<'f>(
        &mut self,
        told: &Told<'_>,
        scope: &'f Pairs<'_>,
    ) -> Result<Option<Family<'f>>, Error> {
        let Told { kind, unit, description, .. } = *told;
        let name = metric_name(told.name, unit, told.shape, self.translation.strategy);
        if name.is_empty() {
            self.reject(told.points, format!("metric {:?} has no usable name", short(told.name)));
            return Ok(None);
        }
        let temporality = told.temporality.map(AggregationTemporality::try_from);
        let delta = matches!(temporality, Some(Ok(AggregationTemporality::Delta)));
        if !delta && !matches!(temporality, None | Some(Ok(AggregationTemporality::Cumulative))) {
            let reason = format!("metric {:?} says neither delta nor cumulative", short(told.name));
            self.reject(told.points, reason);
            return Ok(None);
        }
        if !self.families.contains(&name) {
            self.allowance.charge(2 * name.len() + description.len() + unit.len() + 128)?;
            self.families.insert(name.clone());
            let metadata = MetricMetadata { kind, unit: unit_name(unit), help: description.to_owned() };
            self.sink.metadata(name.clone(), metadata);
        }
        Ok(Some(Family { name, scope, delta, started: kind != MetricKind::Gauge || delta }))
    }

    /// Writes a gauge or sum data point. `cache_key` is set if the caller looked up the point in the label
    /// cache and missed.
    pub(super) fn number(
        &mut self,
        point: &NumberDataPoint,
        family: &Family<'_>,
        target: &mut Target<'_>,
        sent: Option<&[u8]>,
    ) -> Result<(), Error> {
        let value = match point.value {
            Some(number_data_point::Value::AsDouble(value)) => value,
            Some(number_data_point::Value::AsInt(value)) => value as f64,
            None => 0.0,
        };
        let exemplars = self.exemplars(&point.exemplars, point.time_unix_nano);
        let part = Part { suffix: "", label: None, value: Value::Float(value), exemplars };
        let common = Point { sent, ..Point::from(point) };
        self.write(&common, family, target, std::iter::once(part), true).map(drop)
    }

    fn native(
        &mut self,
        point: &ExponentialHistogramDataPoint,
        family: &Family<'_>,
        target: &mut Target<'_>,
    ) -> Result<(), Error> {
        let exemplars = self.exemplars(&point.exemplars, point.time_unix_nano);
        self.histogram(histogram::native(point), Point::from(point), exemplars, family, target)
    }

    /// Writes a converted native histogram, or rejects the data point if the conversion failed.
    fn histogram(
        &mut self,
        native: Result<FloatHistogram, String>,
        common: Point<'_>,
        exemplars: Vec<Exemplar>,
        family: &Family<'_>,
        target: &mut Target<'_>,
    ) -> Result<(), Error> {
        match native {
            Ok(native) => {
                let value = Value::Histogram(Arc::new(native));
                let part = Part { suffix: "", label: None, value, exemplars };
                self.write(&common, family, target, std::iter::once(part), true).map(drop)
            }
            Err(reason) => {
                self.reject(1, format!("metric {:?}: {reason}", short(&family.name)));
                Ok(())
            }
        }
    }

    fn classic(
        &mut self,
        point: &HistogramDataPoint,
        family: &Family<'_>,
        target: &mut Target<'_>,
    ) -> Result<(), Error> {
        let (bounds, counts) = (&point.explicit_bounds, &point.bucket_counts);
        if !counts.is_empty() && counts.len() != bounds.len() + 1 {
            let reason = format!(
                "metric {:?}: {} buckets for {} bounds",
                short(&family.name),
                counts.len(),
                bounds.len()
            );
            self.reject(1, reason);
            return Ok(());
        }
        let mut exemplars = self.exemplars(&point.exemplars, point.time_unix_nano);
        if self.translation.convert_histograms_to_nhcb {
            return self.histogram(histogram::custom(point), Point::from(point), exemplars, family, target);
        }
        // Each exemplar is attached to the lowest bucket that contains its value.
        let mut up_to = |bound: f64| -> Vec<Exemplar> {
            let (inside, rest) = std::mem::take(&mut exemplars).into_iter().partition(|e| e.value <= bound);
            exemplars = rest;
            inside
        };
        let common = Point::from(point);
        let mut parts = Vec::with_capacity(3);
        if let Some(sum) = point.sum {
            parts.push(Part::float("_sum", sum));
        }
        parts.push(Part::float("_count", point.count as f64));
        if !self.write(&common, family, target, parts.into_iter(), false)? {
            return Ok(());
        }
        let mut below = 0u64;
        let finite = bounds.iter().zip(counts).filter(|(bound, _)| **bound != f64::INFINITY);
        let texts: Vec<(String, f64, Vec<Exemplar>)> = finite
            .map(|(bound, count)| {
                below = below.saturating_add(*count);
                (decimal(*bound), below as f64, up_to(*bound))
            })
            .collect();
        let last =
            Part { label: Some(("le", "+Inf")), exemplars, ..Part::float("_bucket", point.count as f64) };
        let buckets = texts.iter().map(|(le, below, exemplars)| Part {
            label: Some(("le", le)),
            exemplars: exemplars.clone(),
            ..Part::float("_bucket", *below)
        });
        self.write(&common, family, target, buckets.chain([last]), true).map(drop)
    }

    fn summary(
        &mut self,
        point: &SummaryDataPoint,
        family: &Family<'_>,
        target: &mut Target<'_>,
    ) -> Result<(), Error> {
        let common = Point::from(point);
        let totals = [Part::float("_sum", point.sum), Part::float("_count", point.count as f64)];
        let texts: Vec<_> = point.quantile_values.iter().map(|q| (decimal(q.quantile), q.value)).collect();
        let quantiles = texts
            .iter()
            .map(|(quantile, value)| Part { label: Some(("quantile", quantile)), ..Part::float("", *value) });
        self.write(&common, family, target, totals.into_iter().chain(quantiles), true).map(drop)
    }

    /// Writes the series of a data point and returns whether the point could be translated.
    ///
    /// If `completes_point` is set, the last series represents the data point in rejection counts. All other
    /// series are auxiliary.
    fn write<'p>(
        &mut self,
        point: &Point<'_>,
        family: &Family<'_>,
        target: &mut Target<'_>,
        parts: impl Iterator<Item = Part<'p>>,
        ends: bool,
    ) -> Result<bool, Error> {
        let mut pairs = match Pairs::from_attributes(point.attributes, self.translation.strategy) {
            Ok(pairs) => pairs,
            Err(reason) => {
                self.reject(1, format!("metric {:?}: {reason}", short(&family.name)));
                return Ok(false);
            }
        };
        let t_ms = millis(point.time_ns);
        target.seen(t_ms);
        let target = &*target;
        target.lend(&mut pairs, family.scope);
        let start_ms = if family.started { millis(point.start_ns) } else { 0 };
        let stale = point.flags & NO_RECORDED_VALUE != 0;
        let mut parts = parts.peekable();
        while let Some(part) = parts.next() {
            self.sink.sides(!ends || parts.peek().is_some());
            self.allowance
                .charge(size_of::<SeriesBatch>() + size_of::<Sample>() + pairs.size() + family.name.len())?;
            let suffixed;
            let name = if part.suffix.is_empty() {
                &family.name
            } else {
                suffixed = format!("{}{}", family.name, part.suffix);
                &suffixed
            };
            let value = if stale { Value::Float(STALE_NAN) } else { part.value };
            let sample = Sample { t_ms, start_ms: if stale { 0 } else { start_ms }, value };
            let data = SeriesData { samples: &[sample], exemplars: &part.exemplars, delta: family.delta };
            self.sent.clear();
            let is_short = point.sent.is_none() && pairs.push_series(name, part.label, &mut self.sent);
            if is_short && self.sink.recall(&self.sent, &data) {
                continue;
            }
            let labels = match pairs.series(name, part.label) {
                Ok(labels) => labels,
                Err(reason) => {
                    self.sink.sides(false);
                    self.reject(1, reason);
                    return Ok(false);
                }
            };
            let sent = point.sent.or(is_short.then_some(self.sent.as_slice()));
            self.sink.series(&labels, sent.filter(|sent| means(sent, &labels)), &data);
        }
        Ok(true)
    }

    /// Converts the exemplars of a data point with the timestamp `time_ns`. Exemplars without a value are
    /// counted as rejected.
    fn exemplars(&mut self, given: &[pb::Exemplar], time_ns: u64) -> Vec<Exemplar> {
        let read: Vec<Exemplar> = given.iter().filter_map(|given| exemplar(given, time_ns)).collect();
        let rejected = (given.len() - read.len()) as u64;
        if rejected > 0 {
            self.sink.rejected().exemplars += rejected;
            self.sink.rejected().reason("an exemplar has no value");
        }
        read
    }
}

/// Converts an exemplar without translating its attribute names. Returns `None` if it has no value.
fn exemplar(given: &pb::Exemplar, time_ns: u64) -> Option<Exemplar> {
    let value = match given.value.as_ref()? {
        pb::exemplar::Value::AsDouble(value) => *value,
        pb::exemplar::Value::AsInt(value) => *value as f64,
    };
    let ids: Vec<(&str, String)> = [("trace_id", &given.trace_id), ("span_id", &given.span_id)]
        .into_iter()
        .filter(|(_, id)| id.iter().any(|byte| *byte != 0))
        .map(|(name, id)| (name, hex::encode(id)))
        .collect();
    // Skip attributes with an empty key instead of rejecting the exemplar and losing its trace ID.
    let named = given.filtered_attributes.iter().filter(|attribute| !attribute.key.is_empty());
    let mut pairs = Pairs::default();
    named.for_each(|attribute| pairs.set(&*attribute.key, text(attribute.value.as_ref())));
    let chars = pairs.chars() + ids.iter().map(|(name, id)| name.len() + id.len()).sum::<usize>();
    if chars > MAX_EXEMPLAR_CHARS {
        pairs = Pairs::default();
    }
    ids.into_iter().for_each(|(name, id)| pairs.set(name, id));
    let t_ms = millis(if given.time_unix_nano == 0 { time_ns } else { given.time_unix_nano });
    Some(Exemplar { labels: pairs.plain(), t_ms, value })
}

/// Formats the value of an `le` or `quantile` label.
fn decimal(value: f64) -> String {
    if value.is_infinite() {
        return if value > 0.0 { "+Inf" } else { "-Inf" }.to_owned();
    }
    value.to_string()
}

pub(super) fn millis(ns: u64) -> i64 {
    (ns / 1_000_000) as i64
}

fn points(metric: &Metric) -> usize {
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
