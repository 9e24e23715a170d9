//! Decodes remote write 1.0 (`prometheus.WriteRequest`) in place.

use std::sync::Arc;

use tricord_model::codec::split_varint;
use tricord_model::protobuf::{ProtoFields, WireError, WireValue};
use tricord_model::{
    Exemplar, MetricKind, MetricMetadata, Sample, SampleValue, SeriesBatch, SeriesData, SlowPath,
    parse_wire_labels,
};

use super::labels::{build_labels, display_labels, normalize_series_labels};
use super::wire_labels::split_series;
use super::{DecodeBudget, SeriesSink, histogram};
use crate::error::Error;

/// Decodes a request into `sink`. Invalid series are counted as rejected; the others are kept.
///
/// # Errors
/// [`Error::Invalid`] if the request is malformed, [`Error::TooLarge`] if the budget is exhausted. In both
/// cases, `sink` may already have received part of the request.
pub fn decode(bytes: &[u8], budget: &mut DecodeBudget, sink: &mut dyn SeriesSink) -> Result<(), Error> {
    let mut message = ProtoFields(bytes);
    let mut pairs = Vec::new();
    let mut buffers = SeriesBuffers::default();
    while let Some((number, field)) = message.try_next()? {
        match number {
            1 => {
                let bytes = field.try_bytes(number)?;
                budget.charge(size_of::<SeriesBatch>() + 64 + bytes.len())?;
                let (wire_labels, rest) = split_series(bytes);
                pairs.clear();
                decode_series(rest, &mut pairs, &mut buffers, budget)?;

                // The label cache applies only if the rest of the message has no labels.
                let is_cacheable = pairs.is_empty() && !buffers.has_invalid_label;
                if is_cacheable
                    && buffers.is_fully_valid()
                    && sink.try_push_cached(wire_labels, &buffers.data())
                {
                    continue;
                }

                prepend_wire_labels(wire_labels, &mut pairs, &mut buffers, budget)?;
                let validated = validate_labels(&mut pairs, buffers.has_invalid_label);
                buffers.finish(validated.map(|()| &*pairs), is_cacheable.then_some(wire_labels), sink);
            }
            3 => {
                let (family, metadata) = decode_metadata(field.try_bytes(number)?)?;
                budget.charge(128 + family.len() + metadata.help.len() + metadata.unit.len())?;
                if !family.is_empty() {
                    sink.push_metadata(family, metadata);
                }
            }
            _ => {}
        }
    }
    Ok(())
}

/// The contents of a `TimeSeries` message other than its labels. Reused for all series of a request.
#[derive(Default)]
pub(super) struct SeriesBuffers {
    pub(super) samples: Vec<Sample>,
    pub(super) exemplars: Vec<Exemplar>,
    pub(super) rejected_samples: u64,
    pub(super) rejected_exemplars: u64,
    pub(super) reasons: Vec<String>,
    /// Whether a label is not valid UTF-8, which rejects the entire series.
    pub(super) has_invalid_label: bool,
    /// Whether a series without samples is rejected, as remote write 2.0 requires. [`SeriesBuffers::clear`]
    /// does not reset it.
    pub(super) requires_samples: bool,
}

impl SeriesBuffers {
    #[inline]
    pub(super) fn clear(&mut self) {
        let Self {
            samples, exemplars, rejected_samples, rejected_exemplars, reasons, has_invalid_label, ..
        } = self;
        samples.clear();
        exemplars.clear();
        reasons.clear();
        (*rejected_samples, *rejected_exemplars, *has_invalid_label) = (0, 0, false);
    }

    pub(super) fn push_histogram(&mut self, bytes: &[u8], budget: &mut DecodeBudget) -> Result<(), Error> {
        budget.charge(size_of::<Sample>())?;
        let decoded = histogram::decode(bytes, budget)?;
        match decoded.validate() {
            Ok(()) => {
                let value = SampleValue::Histogram(Arc::new(decoded.histogram));
                self.samples.push(Sample { t_ms: decoded.t_ms, start_ms: decoded.start_ms, value });
            }
            Err(reason) => {
                self.rejected_samples += 1;
                self.reasons.push(reason);
            }
        }
        Ok(())
    }

    /// Returns whether the series has data and none of it was rejected.
    pub(super) fn is_fully_valid(&self) -> bool {
        let is_empty = self.samples.is_empty() && self.exemplars.is_empty();
        !is_empty && self.rejected_samples == 0 && self.rejected_exemplars == 0 && self.reasons.is_empty()
    }

    pub(super) fn data(&self) -> SeriesData<'_> {
        SeriesData { samples: &self.samples, exemplars: &self.exemplars, delta: false }
    }

    /// Passes the series to the sink, or counts its contents as rejected. `wire_labels` is set only if it
    /// encodes exactly the labels of the series.
    pub(super) fn finish(
        &mut self,
        labels: Result<&[(&str, &str)], String>,
        wire_labels: Option<&[u8]>,
        sink: &mut dyn SeriesSink,
    ) {
        let Self { samples, exemplars, reasons, .. } = self;
        match labels {
            Ok(labels) if samples.is_empty() && exemplars.is_empty() => {
                if reasons.is_empty() && self.requires_samples {
                    sink.rejected().series += 1;
                    reasons.push(format!("series {} has no samples", display_labels(labels)));
                } else if !reasons.is_empty() {
                    let labels = display_labels(labels);
                    reasons.iter_mut().for_each(|reason| *reason = format!("series {labels}: {reason}"));
                }
            }
            Ok(labels) => {
                if wire_labels.is_none() {
                    SlowPath::UncachedLabels.count();
                }
                sink.push_series(labels, wire_labels, &SeriesData { samples, exemplars, delta: false });
            }
            Err(reason) => {
                self.rejected_samples += samples.len() as u64;
                self.rejected_exemplars += exemplars.len() as u64;
                reasons.insert(0, reason);
            }
        }

        if self.rejected_samples > 0 || self.rejected_exemplars > 0 || !reasons.is_empty() {
            let rejected = sink.rejected();
            rejected.samples += self.rejected_samples;
            rejected.exemplars += self.rejected_exemplars;
            reasons.drain(..).for_each(|reason| rejected.add_reason(reason));
        }
    }
}

fn validate_labels(pairs: &mut Vec<(&str, &str)>, has_invalid_label: bool) -> Result<(), String> {
    if has_invalid_label {
        let metric = pairs.iter().find(|(name, _)| *name == "__name__").map_or("", |(_, value)| value);
        return Err(format!("a series of metric {metric:?} has a label that is not valid UTF-8"));
    }
    normalize_series_labels(pairs)
}

/// Decodes the fields of a series other than its cacheable labels. Any further labels are added to `pairs`.
#[inline]
fn decode_series<'a>(
    rest: &'a [u8],
    pairs: &mut Vec<(&'a str, &'a str)>,
    buffers: &mut SeriesBuffers,
    budget: &mut DecodeBudget,
) -> Result<(), Error> {
    buffers.clear();
    if let Some(sample) = try_decode_single_sample(rest) {
        budget.charge(size_of::<Sample>())?;
        buffers.samples.push(sample);
        return Ok(());
    }
    decode_series_fields(rest, pairs, buffers, budget)
}

#[inline(never)]
fn decode_series_fields<'a>(
    rest: &'a [u8],
    pairs: &mut Vec<(&'a str, &'a str)>,
    buffers: &mut SeriesBuffers,
    budget: &mut DecodeBudget,
) -> Result<(), Error> {
    let mut message = ProtoFields(rest);
    while let Some((number, field)) = message.try_next()? {
        match number {
            1 => push_label(field.try_bytes(number)?, pairs, buffers, budget)?,
            2 => {
                budget.charge(size_of::<Sample>())?;
                buffers.samples.push(decode_sample(field.try_bytes(number)?)?);
            }
            3 => match decode_exemplar(field.try_bytes(number)?, budget)? {
                Ok(exemplar) => buffers.exemplars.push(exemplar),
                Err(reason) => {
                    buffers.rejected_exemplars += 1;
                    buffers.reasons.push(reason);
                }
            },
            4 => buffers.push_histogram(field.try_bytes(number)?, budget)?,
            _ => {}
        }
    }
    Ok(())
}

/// Fast path for the most common encoding: exactly one sample, with its value before its timestamp.
#[inline]
fn try_decode_single_sample(bytes: &[u8]) -> Option<Sample> {
    let [0x12, len @ 0..0x80, sample @ ..] = bytes else { return None };
    if usize::from(*len) != sample.len() {
        return None;
    }

    let (value, rest) = match sample {
        [0x09, rest @ ..] => rest.split_first_chunk::<8>()?,
        // Prometheus omits a value of zero.
        _ => (&[0; 8], sample),
    };
    let [0x10, time @ ..] = rest else { return None };
    let (t_ms, rest) = split_varint(time).ok()?;
    rest.is_empty().then(|| Sample::float(t_ms as i64, f64::from_le_bytes(*value)))
}

/// Decodes the cacheable labels of a series and inserts them before the labels already in `pairs`.
fn prepend_wire_labels<'a>(
    wire_labels: &'a [u8],
    pairs: &mut Vec<(&'a str, &'a str)>,
    buffers: &mut SeriesBuffers,
    budget: &mut DecodeBudget,
) -> Result<(), Error> {
    let trailing = std::mem::take(pairs);
    let consumed = parse_wire_labels(wire_labels, pairs);
    budget.charge(pairs.len() * size_of::<(&str, &str)>())?;
    let mut message = ProtoFields(&wire_labels[consumed..]);
    while let Some((number, field)) = message.try_next()? {
        push_label(field.try_bytes(number)?, pairs, buffers, budget)?;
    }
    pairs.extend(trailing);
    Ok(())
}

fn push_label<'a>(
    bytes: &'a [u8],
    pairs: &mut Vec<(&'a str, &'a str)>,
    buffers: &mut SeriesBuffers,
    budget: &mut DecodeBudget,
) -> Result<(), Error> {
    match decode_label(bytes) {
        Ok(pair) => {
            budget.charge(size_of::<(&str, &str)>())?;
            pairs.push(pair);
        }
        Err(WireError::NotUtf8(_)) => buffers.has_invalid_label = true,
        Err(error) => return Err(error.into()),
    }
    Ok(())
}

fn decode_label(bytes: &[u8]) -> Result<(&str, &str), WireError> {
    let mut name = "";
    let mut value = "";
    let mut message = ProtoFields(bytes);
    while let Some((number, field)) = message.try_next()? {
        match number {
            1 => name = field.try_str(number)?,
            2 => value = field.try_str(number)?,
            _ => {}
        }
    }
    Ok((name, value))
}

/// Decodes a float sample of remote write 1.0 or 2.0. Only 2.0 has field 3, the start timestamp.
pub(super) fn decode_sample(bytes: &[u8]) -> Result<Sample, WireError> {
    let mut value = 0.0;
    let mut t_ms = 0;
    let mut start_ms = 0;
    let mut message = ProtoFields(bytes);
    while let Some((number, field)) = message.try_next()? {
        match number {
            1 => value = field.try_double(number)?,
            2 => t_ms = field.try_varint(number)? as i64,
            3 => start_ms = field.try_varint(number)? as i64,
            _ => {}
        }
    }
    Ok(Sample { t_ms, start_ms, value: SampleValue::Float(value) })
}

/// Decodes an exemplar. The inner error is the reason why its labels are invalid.
fn decode_exemplar(bytes: &[u8], budget: &mut DecodeBudget) -> Result<Result<Exemplar, String>, Error> {
    let mut pairs = Vec::new();
    let mut value = 0.0;
    let mut t_ms = 0;
    let mut has_invalid_label = false;
    budget.charge(size_of::<Exemplar>() + 64 + bytes.len())?;

    let mut message = ProtoFields(bytes);
    while let Some((number, field)) = message.try_next()? {
        match (number, field) {
            (1, field) => match decode_label(field.try_bytes(number)?) {
                Ok(pair) => {
                    budget.charge(size_of::<(&str, &str)>())?;
                    pairs.push(pair);
                }
                Err(WireError::NotUtf8(_)) => has_invalid_label = true,
                Err(error) => return Err(error.into()),
            },
            (2, field) => value = field.try_double(number)?,
            (3, field) => t_ms = field.try_varint(number)? as i64,
            _ => {}
        }
    }

    if has_invalid_label {
        return Ok(Err("exemplar has a label that is not valid UTF-8".to_owned()));
    }
    Ok(build_labels(&mut pairs)
        .map(|labels| Exemplar { labels, t_ms, value })
        .map_err(|e| format!("exemplar: {e}")))
}

fn decode_metadata(bytes: &[u8]) -> Result<(String, MetricMetadata), WireError> {
    let mut family = String::new();
    let mut metadata = MetricMetadata::default();
    // Metadata is only displayed, so invalid UTF-8 is replaced instead of rejected.
    let lossy_string =
        |number, field: WireValue<'_>| Ok(String::from_utf8_lossy(field.try_bytes(number)?).into_owned());
    let mut message = ProtoFields(bytes);
    while let Some((number, field)) = message.try_next()? {
        match number {
            1 => metadata.kind = MetricKind::from_number(field.try_varint(number)? as u8),
            2 => family = lossy_string(number, field)?,
            4 => metadata.help = lossy_string(number, field)?,
            5 => metadata.unit = lossy_string(number, field)?,
            _ => {}
        }
    }
    Ok((family, metadata))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sample_without_a_value_takes_the_fast_path() {
        assert_eq!(try_decode_single_sample(&[0x12, 2, 0x10, 5]), Some(Sample::float(5, 0.0)));
    }
}
