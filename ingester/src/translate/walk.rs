//! The zero-copy decoder for OTLP metrics. It reads gauges and sums in place, so a data point whose labels
//! are cached costs only a hash of those labels.
//!
//! For other metric types and unusual encodings, prost decodes the smallest enclosing message, and the
//! `metrics` module translates it. That slow path also produces the errors for malformed input. The path for
//! a message is chosen before any of its data reaches the sink.

use tricord_model::protobuf::Fields;
use tricord_model::{METRIC_NAME, MetricKind, STALE_NAN, Sample, SeriesBatch, SeriesData, Value};

use super::labels::{Pairs, scope};
use super::metrics::{Family, NO_RECORDED_VALUE, Output, Told, millis};
use super::sent::Point;
use super::target::Target;
use super::{MetricShape, Translation};
use crate::decode::otlp::build;
use crate::decode::sent::push_label;
use crate::decode::{Allowance, Sink};
use crate::error::Error;

/// Memory is reserved for a data point that prost decodes only if its encoding has at least this size.
const LARGE_POINT: usize = 4 << 10;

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
    translation: &Translation,
    allowance: &mut Allowance,
    reserve: &mut dyn FnMut(usize) -> Result<(), Error>,
    sink: &mut impl Sink,
) -> Result<(), Error> {
    if !is_sound(bytes, 1) {
        // Let prost produce a descriptive error.
        return build::request(bytes, allowance).map(|_| ());
    }
    let mut walk = Walk { output: Output::new(translation, allowance, sink), reserve, sent: Vec::new() };
    each(bytes, 1).try_for_each(|resource| walk.resource(resource))
}

struct Walk<'a, S> {
    output: Output<'a, S>,
    reserve: &'a mut dyn FnMut(usize) -> Result<(), Error>,
    /// The current label cache key: the labels that the metric's data points share, followed by those of the
    /// current point.
    sent: Vec<u8>,
}

/// Returns whether all fields of a message can be parsed, and every field with `field_number` is
/// length-delimited.
fn is_sound(bytes: &[u8], wanted: u32) -> bool {
    let mut message = Fields(bytes);
    loop {
        match message.try_next() {
            Ok(None) => return true,
            Ok(Some((number, field))) if number != wanted || field.try_bytes(number).is_ok() => {}
            _ => return false,
        }
    }
}

/// Iterates over a repeated message field of a well-formed message. The elements are not collected, because a
/// request can contain one in every two bytes.
fn each(bytes: &[u8], wanted: u32) -> impl Iterator<Item = &[u8]> {
    let mut message = Fields(bytes);
    let fields = std::iter::from_fn(move || message.try_next().ok().flatten());
    fields
        .filter_map(move |(number, field)| if number == wanted { field.try_bytes(number).ok() } else { None })
}

/// A `ResourceMetrics` or `ScopeMetrics` message. Both consist of a header (the resource or scope), repeated
/// children in field 2, and a schema URL.
#[derive(Default)]
struct Group<'a> {
    head: Option<&'a [u8]>,
    schema_url: &'a str,
}

impl<'a> Group<'a> {
    const MEMBERS: u32 = 2;

    fn read(bytes: &'a [u8]) -> Option<Self> {
        let (mut group, mut message) = (Self::default(), Fields(bytes));
        while let Some((number, field)) = message.try_next().ok()? {
            match number {
                // Protobuf merges repeated occurrences of a message field, so leave this case to prost.
                1 if group.head.is_some() => return None,
                1 => group.head = Some(field.try_bytes(number).ok()?),
                Self::MEMBERS => drop(field.try_bytes(number).ok()?),
                3 => group.schema_url = field.try_str(number).ok()?,
                _ => {}
            }
        }
        Some(group)
    }
}

/// A gauge or sum whose data points have not been decoded yet.
struct Numbers<'a> {
    told: Told<'a>,
    /// Whether the metric has `metadata` attributes.
    has_metadata: bool,
    /// The encoded `Gauge` or `Sum` message, which contains the data points.
    data: &'a [u8],
}

impl<'a> Numbers<'a> {
    const METADATA: u32 = 12;
    const POINTS: u32 = 1;

    /// Parses a metric. Returns `None` if it is malformed or is not a single gauge or sum.
    fn read(bytes: &'a [u8]) -> Option<Self> {
        let (mut name, mut description, mut unit) = ("", "", "");
        let (mut has_metadata, mut data) = (false, None);
        let mut message = Fields(bytes);
        while let Some((number, field)) = message.try_next().ok()? {
            match number {
                1 => name = field.try_str(number).ok()?,
                2 => description = field.try_str(number).ok()?,
                3 => unit = field.try_str(number).ok()?,
                5 | 7 if data.is_none() => data = Some((number == 7, field.try_bytes(number).ok()?)),
                5 | 7 | 9..=11 => return None,
                Self::METADATA => {
                    field.try_bytes(number).ok()?;
                    has_metadata = true;
                }
                _ => {}
            }
        }
        let (is_sum, data) = data?;
        let (mut temporality, mut is_monotonic, mut points) = (0, false, 0);
        let mut message = Fields(data);
        while let Some((number, field)) = message.try_next().ok()? {
            match number {
                Self::POINTS => points += field.try_bytes(number).map(|_| 1).ok()?,
                2 if is_sum => temporality = field.try_varint(number).ok()? as i32,
                3 if is_sum => is_monotonic = field.try_varint(number).ok()? != 0,
                _ => {}
            }
        }
        let (shape, kind) = match (is_sum, is_monotonic) {
            (false, _) => (MetricShape::Gauge, MetricKind::Gauge),
            (true, true) => (MetricShape::MonotonicSum, MetricKind::Counter),
            (true, false) => (MetricShape::Other, MetricKind::Gauge),
        };
        let temporality = is_sum.then_some(temporality);
        let told = Told { name, description, unit, shape, kind, temporality, points };
        Some(Self { told, has_metadata, data })
    }
}

impl<S: Sink> Walk<'_, S> {
    /// Decodes a message with prost and reserves the memory that it uses.
    fn build<M>(
        &mut self,
        piece: impl FnOnce(&[u8], &mut Allowance) -> Result<M, Error>,
        bytes: &[u8],
    ) -> Result<M, Error> {
        let before = self.output.allowance.used();
        let built = piece(bytes, self.output.allowance)?;
        (self.reserve)(self.output.allowance.used() - before)?;
        Ok(built)
    }

    fn resource(&mut self, bytes: &[u8]) -> Result<(), Error> {
        let Some(group) = Group::read(bytes) else {
            let built = self.build(build::resource_metrics, bytes)?;
            return self.output.resource(&built);
        };
        let head = group.head.map(|head| build::resource(head, self.output.allowance)).transpose()?;
        let Ok(mut target) = Target::new(head.as_ref(), self.output.translation) else {
            // The resource is invalid. The slow path counts all of its data points as rejected.
            let built = self.build(build::resource_metrics, bytes)?;
            return self.output.resource(&built);
        };
        each(bytes, Group::MEMBERS).try_for_each(|scoped| self.scope(scoped, &mut target))?;
        self.output.finish(target)
    }

    fn scope(&mut self, bytes: &[u8], target: &mut Target<'_>) -> Result<(), Error> {
        let Some(group) = Group::read(bytes) else {
            let built = self.build(build::scope_metrics, bytes)?;
            return self.output.scope(&built, target);
        };
        let head = group.head.map(|head| build::scope(head, self.output.allowance)).transpose()?;
        let translation = self.output.translation;
        let lent = match translation.promote_scope_metadata {
            true => scope(head.as_ref(), group.schema_url, translation.strategy),
            false => Pairs::default(),
        };
        each(bytes, Group::MEMBERS).try_for_each(|metric| self.metric(metric, &lent, target))
    }

    fn metric(&mut self, bytes: &[u8], scope: &Pairs<'_>, target: &mut Target<'_>) -> Result<(), Error> {
        let Some(numbers) = Numbers::read(bytes) else {
            let built = self.build(build::metric, bytes)?;
            return self.output.metric(&built, scope, target);
        };
        if numbers.has_metadata {
            let allowance = &mut *self.output.allowance;
            each(bytes, Numbers::METADATA).try_for_each(|pair| build::check_pair(pair, allowance))?;
        }
        let mut points = each(numbers.data, Numbers::POINTS);
        let Some(family) = self.output.family(&numbers.told, scope)? else {
            // The data points have been counted as rejected, but a malformed one must still fail the request.
            return points.try_for_each(|point| self.build(build::number_point, point).map(|_| ()));
        };
        self.sent.clear();
        let is_short = push_label(METRIC_NAME, &family.name, &mut self.sent)
            && target.push_lent(&mut self.sent)
            && scope.push_to(&mut self.sent);
        let shared = self.sent.len();
        for bytes in points {
            self.sent.truncate(shared);
            let point = is_short.then(|| self.read_point(bytes)).flatten();
            match point {
                Some(point) => self.point(bytes, &point, &family, target)?,
                None => self.build_point(bytes, &family, target, false)?,
            }
        }
        Ok(())
    }

    fn read_point(&mut self, bytes: &[u8]) -> Option<Point> {
        Point::read(bytes, self.output.translation.strategy, &mut self.sent)
    }

    /// Writes a data point through the label cache, or through the slow path on a cache miss.
    fn point(
        &mut self,
        bytes: &[u8],
        point: &Point,
        family: &Family<'_>,
        target: &mut Target<'_>,
    ) -> Result<(), Error> {
        let cost = size_of::<SeriesBatch>() + size_of::<Sample>() + self.sent.len();
        let (t_ms, stale) = (millis(point.time_ns), point.flags & NO_RECORDED_VALUE != 0);
        let sample = Sample {
            t_ms,
            start_ms: if family.started && !stale { millis(point.start_ns) } else { 0 },
            value: Value::Float(if stale { STALE_NAN } else { point.value }),
        };
        let data = SeriesData { samples: &[sample], exemplars: &[], delta: family.delta };
        if !self.output.sink.recall(&self.sent, &data) {
            return self.build_point(bytes, family, target, true);
        }
        target.seen(t_ms);
        self.output.allowance.charge(cost)
    }

    /// Decodes a data point with prost and writes it. If `has_cache_key` is set, the current key is cached,
    /// provided that it matches the translated labels.
    fn build_point(
        &mut self,
        bytes: &[u8],
        family: &Family<'_>,
        target: &mut Target<'_>,
        is_sent: bool,
    ) -> Result<(), Error> {
        let built = match bytes.len() < LARGE_POINT {
            true => build::number_point(bytes, self.output.allowance)?,
            false => self.build(build::number_point, bytes)?,
        };
        self.output.number(&built, family, target, is_sent.then_some(self.sent.as_slice()))
    }
}
