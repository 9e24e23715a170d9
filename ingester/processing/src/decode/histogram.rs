//! Decodes native histograms. Remote write 1.0 and 2.0 use the same message.

use tricord_model::protobuf::{ProtoFields, WireError, WireValue, unzigzag};
use tricord_model::{BucketSpan, CounterResetHint, FloatHistogram, is_stale};

use super::DecodeBudget;
use crate::error::Error;

/// Lowest schema (coarsest resolution) of exponential buckets.
const MIN_SCHEMA: i32 = -4;
/// Highest schema (finest resolution) that is stored.
const MAX_STORED_SCHEMA: i32 = 8;
/// Highest schema that clients may send. It is reduced to the highest stored schema.
const MAX_ACCEPTED_SCHEMA: i32 = 52;

/// A decoded native histogram with its timestamps.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct TimestampedHistogram {
    /// The histogram, with absolute bucket counts instead of deltas.
    pub histogram: FloatHistogram,
    /// Milliseconds since the Unix epoch.
    pub t_ms: i64,
    /// Start timestamp in milliseconds, or 0 if unknown.
    pub start_ms: i64,
    /// Whether the counts were sent as integers. If so, the bucket counts must add up to the total count.
    is_integer: bool,
}

/// Decodes a `Histogram` message.
///
/// # Errors
/// [`Error::Invalid`] if the message is malformed, [`Error::TooLarge`] if the budget is exhausted.
pub fn decode(bytes: &[u8], budget: &mut DecodeBudget) -> Result<TimestampedHistogram, Error> {
    // A one-byte delta becomes an eight-byte float.
    budget.charge(size_of::<FloatHistogram>() + 8 * bytes.len())?;

    let mut decoded = TimestampedHistogram::default();
    let mut message = ProtoFields(bytes);
    while let Some((number, field)) = message.try_next()? {
        let histogram = &mut decoded.histogram;
        match number {
            1 => {
                histogram.count = field.try_varint(number)? as f64;
                decoded.is_integer = true;
            }
            2 => histogram.count = field.try_double(number)?,
            3 => histogram.sum = field.try_double(number)?,
            4 => histogram.schema = field.try_zigzag(number)? as i32,
            5 => histogram.zero_threshold = field.try_double(number)?,
            6 => histogram.zero_count = field.try_varint(number)? as f64,
            7 => histogram.zero_count = field.try_double(number)?,
            8 => histogram.negative_spans.push(decode_span(field.try_bytes(number)?)?),
            9 => decode_deltas(number, field, &mut histogram.negative_buckets)?,
            10 => decode_doubles(number, field, &mut histogram.negative_buckets)?,
            11 => histogram.positive_spans.push(decode_span(field.try_bytes(number)?)?),
            12 => decode_deltas(number, field, &mut histogram.positive_buckets)?,
            13 => decode_doubles(number, field, &mut histogram.positive_buckets)?,
            14 => {
                histogram.counter_reset_hint = CounterResetHint::from_number(field.try_varint(number)? as u8)
            }
            15 => decoded.t_ms = field.try_varint(number)? as i64,
            16 => decode_doubles(number, field, &mut histogram.custom_values)?,
            17 => decoded.start_ms = field.try_varint(number)? as i64,
            _ => {}
        }
    }

    decoded.reduce_resolution();
    Ok(decoded)
}

impl TimestampedHistogram {
    /// Wraps a histogram that was decoded from another message type.
    pub(super) fn new(histogram: FloatHistogram, is_integer: bool) -> Self {
        let mut decoded = Self { histogram, is_integer, ..Self::default() };
        decoded.reduce_resolution();
        decoded
    }

    /// Merges buckets if the schema is higher than [`MAX_STORED_SCHEMA`].
    fn reduce_resolution(&mut self) {
        self.limit_schema(MAX_STORED_SCHEMA);
    }

    /// Merges exponential buckets until the schema is at most `max_schema` or is the lowest schema. Returns
    /// whether the schema changed.
    pub(super) fn limit_schema(&mut self, max_schema: i32) -> bool {
        let histogram = &mut self.histogram;
        let schema = max_schema.max(MIN_SCHEMA);
        if histogram.schema <= schema || histogram.schema > MAX_ACCEPTED_SCHEMA {
            return false;
        }
        let halvings = (histogram.schema - schema) as u32;
        merge_buckets(&mut histogram.positive_spans, &mut histogram.positive_buckets, halvings, |_| true);
        merge_buckets(&mut histogram.negative_spans, &mut histogram.negative_buckets, halvings, |_| true);
        histogram.schema = schema;
        true
    }

    /// Removes the buckets that have no observations.
    pub(super) fn remove_empty_buckets(&mut self) {
        let histogram = &mut self.histogram;
        merge_buckets(&mut histogram.positive_spans, &mut histogram.positive_buckets, 0, |count| {
            count != 0.0
        });
        merge_buckets(&mut histogram.negative_spans, &mut histogram.negative_buckets, 0, |count| {
            count != 0.0
        });
    }

    /// Validates the histogram as Prometheus does before storing it. Staleness markers are always valid.
    ///
    /// # Errors
    /// A human-readable rejection reason.
    pub(crate) fn validate(&self) -> Result<(), String> {
        let histogram = &self.histogram;
        if is_stale(histogram.sum) {
            return Ok(());
        }

        histogram.validate().map_err(|error| error.to_string())?;
        if !self.is_integer {
            return Ok(());
        }

        let buckets = histogram.positive_buckets.iter().chain(&histogram.negative_buckets);
        let observed = buckets.sum::<f64>() + histogram.zero_count;
        // NaN observations are included in the count but not in any bucket.
        let is_consistent =
            if histogram.sum.is_nan() { observed <= histogram.count } else { observed == histogram.count };
        if is_consistent {
            Ok(())
        } else {
            Err(format!(
                "histogram buckets contain {observed} observations, but its count is {}",
                histogram.count
            ))
        }
    }
}

pub(super) fn decode_span(bytes: &[u8]) -> Result<BucketSpan, WireError> {
    let mut span = BucketSpan::default();
    let mut message = ProtoFields(bytes);
    while let Some((number, field)) = message.try_next()? {
        match number {
            1 => span.offset = field.try_zigzag(number)? as i32,
            2 => span.length = field.try_varint(number)? as u32,
            _ => {}
        }
    }
    Ok(span)
}

/// Merges pairs of adjacent buckets, `halvings` times, omitting the counts that `keep` rejects. If the spans
/// do not match the buckets, changes nothing, so that [`TimestampedHistogram::validate`] reports it.
fn merge_buckets(spans: &mut Vec<BucketSpan>, buckets: &mut Vec<f64>, halvings: u32, keep: fn(f64) -> bool) {
    if spans.iter().map(|span| u64::from(span.length)).sum::<u64>() != buckets.len() as u64 {
        return;
    }

    let mut merged: Vec<BucketSpan> = Vec::new();
    let mut counts: Vec<f64> = Vec::new();
    let mut source_buckets = buckets.iter();
    // The next bucket index in the input and in the output.
    let mut index = 0i64;
    let mut merged_end = 0i64;
    for span in spans.iter() {
        index += i64::from(span.offset);
        for count in source_buckets.by_ref().take(span.length as usize) {
            let merged_index = ((index - 1) >> halvings) + 1;
            index += 1;
            if !keep(*count) {
                continue;
            }

            match (merged.last_mut(), counts.last_mut()) {
                (Some(_), Some(last)) if merged_index == merged_end - 1 => {
                    *last += count;
                    continue;
                }
                (Some(span), _) if merged_index == merged_end => span.length += 1,
                _ => merged.push(BucketSpan { offset: (merged_index - merged_end) as i32, length: 1 }),
            }
            counts.push(*count);
            merged_end = merged_index + 1;
        }
    }

    (*spans, *buckets) = (merged, counts);
}

/// Decodes packed or unpacked bucket deltas and appends them to `out` as absolute counts.
pub(super) fn decode_deltas(number: u32, field: WireValue<'_>, out: &mut Vec<f64>) -> Result<(), WireError> {
    // A float represents integer counts exactly up to 2^53, so the running total can be restored from the
    // last element.
    let mut count = out.last().map_or(0, |last| *last as i64);
    let mut push = |delta: i64| {
        count = count.wrapping_add(delta);
        out.push(count as f64);
    };

    match field {
        WireValue::Varint(value) => push(unzigzag(value)),
        WireValue::Bytes(packed) => {
            let mut packed = ProtoFields(packed);
            while !packed.is_empty() {
                push(unzigzag(packed.varint()?));
            }
        }
        _ => return Err(WireError::WrongType(number)),
    }
    Ok(())
}

pub(super) fn decode_doubles(number: u32, field: WireValue<'_>, out: &mut Vec<f64>) -> Result<(), WireError> {
    match field {
        WireValue::Fixed64(bits) => out.push(f64::from_bits(bits)),
        WireValue::Bytes(packed) => {
            let mut packed = ProtoFields(packed);
            while !packed.is_empty() {
                out.push(f64::from_bits(packed.fixed64()?));
            }
        }
        _ => return Err(WireError::WrongType(number)),
    }
    Ok(())
}
