//! Decodes the native part of an `io.prometheus.client.Histogram` message and applies a job's bucket limits.

use tricord_model::FloatHistogram;
use tricord_model::protobuf::{ProtoFields, WireError};

use super::ExpositionOptions;
use crate::decode::histogram::{TimestampedHistogram, decode_deltas, decode_doubles, decode_span};

/// Limits the memory of a decoded histogram, in which a one-byte delta becomes an eight-byte float.
const MAX_MESSAGE_BYTES: usize = 4 << 20;

/// Returns the native histogram in a message, or `None` if the message has only a classic histogram.
pub(super) fn decode(message: &[u8], options: &ExpositionOptions) -> Result<Option<FloatHistogram>, String> {
    if message.len() > MAX_MESSAGE_BYTES {
        return Err(format!("histogram exceeds the limit of {} MiB", MAX_MESSAGE_BYTES >> 20));
    }

    let Some(mut decoded) = read_fields(message).map_err(|error| error.to_string())? else { return Ok(None) };
    decoded.validate()?;
    decoded.remove_empty_buckets();
    if let Some(schema) = options.native_histogram_max_schema {
        decoded.limit_schema(schema);
    }

    let limit = options.native_histogram_bucket_limit;
    loop {
        let buckets = decoded.histogram.positive_buckets.len() + decoded.histogram.negative_buckets.len();
        if limit == 0 || buckets <= limit {
            break;
        }
        let schema = decoded.histogram.schema.saturating_sub(1);
        if !decoded.limit_schema(schema) {
            return Err(format!(
                "histogram has {buckets} buckets at the lowest resolution, but native_histogram_bucket_limit \
                 is {limit}"
            ));
        }
    }

    // Removing buckets can make the gap between two spans overflow.
    decoded.validate()?;
    Ok(Some(decoded.histogram))
}

fn read_fields(message: &[u8]) -> Result<Option<TimestampedHistogram>, WireError> {
    // The message has separate fields for integer and float counts.
    let mut histogram = FloatHistogram::default();
    let mut floats = FloatHistogram::default();
    let mut fields = ProtoFields(message);
    while let Some((number, field)) = fields.try_next()? {
        match number {
            1 => histogram.count = field.try_varint(number)? as f64,
            2 => histogram.sum = field.try_double(number)?,
            4 => floats.count = field.try_double(number)?,
            5 => histogram.schema = field.try_zigzag(number)? as i32,
            6 => histogram.zero_threshold = field.try_double(number)?,
            7 => histogram.zero_count = field.try_varint(number)? as f64,
            8 => floats.zero_count = field.try_double(number)?,
            9 => histogram.negative_spans.push(decode_span(field.try_bytes(number)?)?),
            10 => decode_deltas(number, field, &mut histogram.negative_buckets)?,
            11 => decode_doubles(number, field, &mut floats.negative_buckets)?,
            12 => histogram.positive_spans.push(decode_span(field.try_bytes(number)?)?),
            13 => decode_deltas(number, field, &mut histogram.positive_buckets)?,
            14 => decode_doubles(number, field, &mut floats.positive_buckets)?,
            _ => {}
        }
    }

    // Client libraries mark an empty native histogram with an empty span or a zero threshold.
    let is_native = !histogram.positive_spans.is_empty()
        || !histogram.negative_spans.is_empty()
        || histogram.zero_threshold > 0.0
        || histogram.zero_count > 0.0;

    let is_float = floats.count > 0.0 || floats.zero_count > 0.0;
    if is_float {
        histogram.count = floats.count;
        histogram.zero_count = floats.zero_count;
        histogram.positive_buckets = floats.positive_buckets;
        histogram.negative_buckets = floats.negative_buckets;
    }

    Ok(is_native.then(|| TimestampedHistogram::new(histogram, !is_float)))
}
