//! The zero-copy decoder for OTLP metrics. It reads gauges and sums in place, so a data point whose labels
//! are cached costs only a hash of those labels.
//!
//! For other metric types and unusual encodings, prost decodes the smallest enclosing message, and the
//! `metrics` module translates it. That slow path also produces the errors for malformed input. The path for
//! a message is chosen before any of its data reaches the sink.

use tricord_model::protobuf::{ProtoFields, WireError, for_each_message, messages};
use tricord_model::{METRIC_NAME, MetricKind, STALE_NAN, Sample, SampleValue, SeriesBatch, SeriesData};

use super::label_key::NumberPoint;
use super::labels::LabelPairs;
use super::metrics::points::{NO_RECORDED_VALUE_FLAG, ns_to_ms};
use super::metrics::{MetricDescriptor, MetricFamily, MetricTranslator};
use super::target::ResourceTarget;
use super::{SuffixKind, TranslationConfig};
use crate::decode::otlp::build;
use crate::decode::wire_labels::push_label;
use crate::decode::{DecodeBudget, SeriesSink};
use crate::error::Error;

/// When prost decodes a data point, memory is reserved for the result only if the encoded point is at least
/// this large.
const LARGE_POINT_BYTES: usize = 4 << 10;

/// Translates an encoded `ExportMetricsServiceRequest` and writes the series to `sink`.
///
/// Data points that cannot be translated are counted as rejected, and the others are kept. `reserve` is
/// called with the number of bytes that decoding uses in addition to the request and the sink.
///
/// # Errors
/// [`Error::Invalid`] if the request is malformed, [`Error::TooLarge`] if the decode budget is exhausted (a
/// histogram repeats its labels for every bucket), or any error from `reserve`. After an error, the sink may
/// contain part of the request.
pub fn translate(
    bytes: &[u8],
    translation: &TranslationConfig,
    budget: &mut DecodeBudget,
    reserve: &mut dyn FnMut(usize) -> Result<(), Error>,
    sink: &mut dyn SeriesSink,
) -> Result<(), Error> {
    let is_well_formed = for_each_message::<WireError>(bytes, 1, |_| Ok(())).is_ok();
    if !is_well_formed {
        // Let prost produce a descriptive error.
        return build::request(bytes, budget).map(|_| ());
    }
    let mut walker = MetricsWalker {
        translator: MetricTranslator::new(translation, budget, sink),
        reserve,
        cache_key: Vec::new(),
    };
    messages(bytes, 1).try_for_each(|resource| walker.walk_resource(resource))
}

struct MetricsWalker<'a> {
    translator: MetricTranslator<'a>,
    reserve: &'a mut dyn FnMut(usize) -> Result<(), Error>,
    /// The current label cache key: the labels that the metric's data points share, followed by those of the
    /// current point.
    cache_key: Vec<u8>,
}

/// A `ResourceMetrics` or `ScopeMetrics` message. Both consist of a header (the resource or scope), repeated
/// children in field 2, and a schema URL.
#[derive(Default)]
struct GroupMessage<'a> {
    header: Option<&'a [u8]>,
    schema_url: &'a str,
}

impl<'a> GroupMessage<'a> {
    const CHILDREN_FIELD: u32 = 2;

    fn parse(bytes: &'a [u8]) -> Option<Self> {
        let mut group = Self::default();
        let mut message = ProtoFields(bytes);
        while let Some((number, field)) = message.try_next().ok()? {
            match number {
                // Protobuf merges repeated occurrences of a message field, so leave this case to prost.
                1 if group.header.is_some() => return None,
                1 => group.header = Some(field.try_bytes(number).ok()?),
                Self::CHILDREN_FIELD => drop(field.try_bytes(number).ok()?),
                3 => group.schema_url = field.try_str(number).ok()?,
                _ => {}
            }
        }
        Some(group)
    }
}

/// A gauge or sum whose data points have not been decoded yet.
struct NumberMetric<'a> {
    descriptor: MetricDescriptor<'a>,
    /// Whether the metric has `metadata` attributes.
    has_metadata: bool,
    /// The encoded `Gauge` or `Sum` message, which contains the data points.
    data: &'a [u8],
}

impl<'a> NumberMetric<'a> {
    const METADATA_FIELD: u32 = 12;
    const DATA_POINTS_FIELD: u32 = 1;

    /// Parses a metric. Returns `None` if it is malformed or is not a single gauge or sum.
    fn parse(bytes: &'a [u8]) -> Option<Self> {
        let mut name = "";
        let mut description = "";
        let mut unit = "";
        let mut has_metadata = false;
        let mut data = None;
        let mut message = ProtoFields(bytes);
        while let Some((number, field)) = message.try_next().ok()? {
            match number {
                1 => name = field.try_str(number).ok()?,
                2 => description = field.try_str(number).ok()?,
                3 => unit = field.try_str(number).ok()?,
                5 | 7 if data.is_none() => data = Some((number == 7, field.try_bytes(number).ok()?)),
                5 | 7 | 9..=11 => return None,
                Self::METADATA_FIELD => {
                    field.try_bytes(number).ok()?;
                    has_metadata = true;
                }
                _ => {}
            }
        }

        let (is_sum, data) = data?;
        let mut temporality = 0;
        let mut is_monotonic = false;
        let mut point_count = 0;
        let mut message = ProtoFields(data);
        while let Some((number, field)) = message.try_next().ok()? {
            match number {
                Self::DATA_POINTS_FIELD => point_count += field.try_bytes(number).map(|_| 1).ok()?,
                2 if is_sum => temporality = field.try_varint(number).ok()? as i32,
                3 if is_sum => is_monotonic = field.try_varint(number).ok()? != 0,
                _ => {}
            }
        }

        let (suffix_kind, kind) = match (is_sum, is_monotonic) {
            (false, _) => (SuffixKind::Gauge, MetricKind::Gauge),
            (true, true) => (SuffixKind::MonotonicSum, MetricKind::Counter),
            (true, false) => (SuffixKind::Other, MetricKind::Gauge),
        };
        let temporality = is_sum.then_some(temporality);
        let descriptor =
            MetricDescriptor { name, description, unit, suffix_kind, kind, temporality, point_count };
        Some(Self { descriptor, has_metadata, data })
    }
}

impl MetricsWalker<'_> {
    /// Decodes a message with prost and reserves the memory that it uses.
    fn decode_with_prost<M>(
        &mut self,
        decode: impl FnOnce(&[u8], &mut DecodeBudget) -> Result<M, Error>,
        bytes: &[u8],
    ) -> Result<M, Error> {
        let used_before = self.translator.budget.used();
        let message = decode(bytes, self.translator.budget)?;
        (self.reserve)(self.translator.budget.used() - used_before)?;
        Ok(message)
    }

    fn walk_resource(&mut self, bytes: &[u8]) -> Result<(), Error> {
        let Some(group) = GroupMessage::parse(bytes) else {
            let message = self.decode_with_prost(build::resource_metrics, bytes)?;
            return self.translator.translate_resource(&message);
        };
        let header =
            group.header.map(|header| build::resource(header, self.translator.budget)).transpose()?;
        let Ok(mut target) = ResourceTarget::new(header.as_ref(), self.translator.translation) else {
            // The resource is invalid. The slow path counts all of its data points as rejected.
            let message = self.decode_with_prost(build::resource_metrics, bytes)?;
            return self.translator.translate_resource(&message);
        };
        messages(bytes, GroupMessage::CHILDREN_FIELD)
            .try_for_each(|scope_metrics| self.walk_scope(scope_metrics, &mut target))?;
        self.translator.write_target_info(target)
    }

    fn walk_scope(&mut self, bytes: &[u8], target: &mut ResourceTarget<'_>) -> Result<(), Error> {
        let Some(group) = GroupMessage::parse(bytes) else {
            let message = self.decode_with_prost(build::scope_metrics, bytes)?;
            return self.translator.translate_scope(&message, target);
        };
        let header = group.header.map(|header| build::scope(header, self.translator.budget)).transpose()?;
        let scope_pairs = self.translator.begin_scope(header.as_ref(), group.schema_url, target);
        messages(bytes, GroupMessage::CHILDREN_FIELD)
            .try_for_each(|metric| self.walk_metric(metric, &scope_pairs, target))
    }

    fn walk_metric(
        &mut self,
        bytes: &[u8],
        scope: &LabelPairs<'_>,
        target: &mut ResourceTarget<'_>,
    ) -> Result<(), Error> {
        let Some(metric) = NumberMetric::parse(bytes) else {
            let message = self.decode_with_prost(build::metric, bytes)?;
            return self.translator.translate_metric(&message, scope, target);
        };

        if metric.has_metadata {
            let budget = &mut *self.translator.budget;
            messages(bytes, NumberMetric::METADATA_FIELD)
                .try_for_each(|pair| build::check_metadata_attribute(pair, budget))?;
        }

        let mut points = messages(metric.data, NumberMetric::DATA_POINTS_FIELD);
        let Some(family) = self.translator.register_family(&metric.descriptor, scope)? else {
            // The data points have been counted as rejected, but a malformed one must still fail the request.
            return points
                .try_for_each(|point| self.decode_with_prost(build::number_point, point).map(|_| ()));
        };

        self.cache_key.clear();
        let is_cacheable = push_label(METRIC_NAME, &family.name, &mut self.cache_key)
            && target.append_cache_key(&mut self.cache_key)
            && scope.append_cache_key(&mut self.cache_key);

        let prefix_len = self.cache_key.len();
        for bytes in points {
            self.cache_key.truncate(prefix_len);
            let point = is_cacheable.then(|| self.parse_point(bytes)).flatten();
            match point {
                Some(point) => self.write_point(bytes, &point, &family, target)?,
                None => self.write_point_with_prost(bytes, &family, target, false)?,
            }
        }
        Ok(())
    }

    fn parse_point(&mut self, bytes: &[u8]) -> Option<NumberPoint> {
        NumberPoint::parse(bytes, self.translator.translation.strategy, &mut self.cache_key)
    }

    /// Writes a data point through the label cache, or through the slow path on a cache miss.
    fn write_point(
        &mut self,
        bytes: &[u8],
        point: &NumberPoint,
        family: &MetricFamily<'_>,
        target: &mut ResourceTarget<'_>,
    ) -> Result<(), Error> {
        let cost = size_of::<SeriesBatch>() + size_of::<Sample>() + self.cache_key.len();
        let t_ms = ns_to_ms(point.time_ns);
        let is_stale = point.flags & NO_RECORDED_VALUE_FLAG != 0;
        let (origin, start_ms) =
            family.origin_and_start(point.lost_attributes, ns_to_ms(point.start_ns), is_stale);
        let value = SampleValue::Float(if is_stale { STALE_NAN } else { point.value });
        let sample = Sample { t_ms, start_ms, value };
        let data = SeriesData { samples: &[sample], exemplars: &[], delta: family.is_delta };

        self.translator.sink.set_origin(origin);
        if !self.translator.sink.try_push_cached(&self.cache_key, &data) {
            return self.write_point_with_prost(bytes, family, target, true);
        }

        target.observe_timestamp(t_ms);
        self.translator.budget.charge(cost)
    }

    /// Decodes a data point with prost and writes it. If `has_cache_key` is set, the current key is cached,
    /// provided that it matches the translated labels.
    fn write_point_with_prost(
        &mut self,
        bytes: &[u8],
        family: &MetricFamily<'_>,
        target: &mut ResourceTarget<'_>,
        has_cache_key: bool,
    ) -> Result<(), Error> {
        let message = if bytes.len() < LARGE_POINT_BYTES {
            build::number_point(bytes, self.translator.budget)?
        } else {
            self.decode_with_prost(build::number_point, bytes)?
        };
        self.translator.write_number_point(
            &message,
            family,
            target,
            has_cache_key.then_some(self.cache_key.as_slice()),
        )
    }
}
