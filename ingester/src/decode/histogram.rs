//! Native histograms of remote write: one message for versions 1.0 and 2.0.

use tricord_model::protobuf::{Fields, Wire, WireError, unzigzag};
use tricord_model::{BucketSpan, CounterResetHint, FloatHistogram, is_stale};

use super::Allowance;
use crate::error::Error;

/// The finest resolution that is stored.
const MAX_SCHEMA: i32 = 8;
/// The finest one that senders may have.
const MAX_SENT_SCHEMA: i32 = 52;

/// A decoded histogram with its times.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Timed {
    /// The populations, absolute.
    pub histogram: FloatHistogram,
    /// Milliseconds since the Unix epoch.
    pub t_ms: i64,
    /// When counting began, or 0.
    pub start_ms: i64,
    /// Whether populations were sent as integers, whose sum must then be the count.
    integer: bool,
}

/// Reads a histogram message.
///
/// # Errors
/// [`Error::Invalid`] for what is not such a message, [`Error::TooLarge`] when the allowance is spent.
pub fn decode(bytes: &[u8], allowance: &mut Allowance) -> Result<Timed, Error> {
    // Deltas of one byte become floats of eight.
    allowance.charge(size_of::<FloatHistogram>() + 8 * bytes.len())?;
    let mut timed = Timed::default();
    let mut message = Fields(bytes);
    while let Some((number, field)) = message.try_next()? {
        let histogram = &mut timed.histogram;
        match number {
            1 => {
                histogram.count = field.try_varint(number)? as f64;
                timed.integer = true;
            }
            2 => histogram.count = field.try_double(number)?,
            3 => histogram.sum = field.try_double(number)?,
            4 => histogram.schema = field.try_zigzag(number)? as i32,
            5 => histogram.zero_threshold = field.try_double(number)?,
            6 => histogram.zero_count = field.try_varint(number)? as f64,
            7 => histogram.zero_count = field.try_double(number)?,
            8 => histogram.negative_spans.push(span(field.try_bytes(number)?)?),
            9 => deltas(number, field, &mut histogram.negative_buckets)?,
            10 => doubles(number, field, &mut histogram.negative_buckets)?,
            11 => histogram.positive_spans.push(span(field.try_bytes(number)?)?),
            12 => deltas(number, field, &mut histogram.positive_buckets)?,
            13 => doubles(number, field, &mut histogram.positive_buckets)?,
            14 => {
                histogram.counter_reset_hint = CounterResetHint::from_number(field.try_varint(number)? as u8)
            }
            15 => timed.t_ms = field.try_varint(number)? as i64,
            16 => doubles(number, field, &mut histogram.custom_values)?,
            17 => timed.start_ms = field.try_varint(number)? as i64,
            _ => {}
        }
    }
    timed.coarsen();
    Ok(timed)
}

impl Timed {
    /// Merges buckets of a resolution that is finer than any that is stored.
    fn coarsen(&mut self) {
        let histogram = &mut self.histogram;
        if (MAX_SCHEMA + 1..=MAX_SENT_SCHEMA).contains(&histogram.schema) {
            let halvings = (histogram.schema - MAX_SCHEMA) as u32;
            merge(&mut histogram.positive_spans, &mut histogram.positive_buckets, halvings);
            merge(&mut histogram.negative_spans, &mut histogram.negative_buckets, halvings);
            histogram.schema = MAX_SCHEMA;
        }
    }

    /// Checks what Prometheus checks before it stores a histogram. A stale marker has nothing to check.
    ///
    /// # Errors
    /// A reason for people.
    pub fn check(&self) -> Result<(), String> {
        let histogram = &self.histogram;
        if is_stale(histogram.sum) {
            return Ok(());
        }
        histogram.validate().map_err(|error| error.to_string())?;
        if !self.integer {
            return Ok(());
        }
        let buckets = histogram.positive_buckets.iter().chain(&histogram.negative_buckets);
        let observed = buckets.sum::<f64>() + histogram.zero_count;
        // Observations of NaN are in the count and in no bucket.
        let fits =
            if histogram.sum.is_nan() { observed <= histogram.count } else { observed == histogram.count };
        if fits {
            Ok(())
        } else {
            Err(format!("histogram buckets hold {observed} observations, its count says {}", histogram.count))
        }
    }
}

fn span(bytes: &[u8]) -> Result<BucketSpan, WireError> {
    let mut span = BucketSpan::default();
    let mut message = Fields(bytes);
    while let Some((number, field)) = message.try_next()? {
        match number {
            1 => span.offset = field.try_zigzag(number)? as i32,
            2 => span.length = field.try_varint(number)? as u32,
            _ => {}
        }
    }
    Ok(span)
}

/// Makes one bucket of two neighbours so many times. Spans that do not fit the buckets are left for [`Timed::check`].
fn merge(spans: &mut Vec<BucketSpan>, buckets: &mut Vec<f64>, halvings: u32) {
    if spans.iter().map(|span| u64::from(span.length)).sum::<u64>() != buckets.len() as u64 {
        return;
    }
    let (mut merged, mut populations): (Vec<BucketSpan>, Vec<f64>) = (Vec::new(), Vec::new());
    let mut given = buckets.iter();
    // The next index of what is given, and of what is merged.
    let (mut index, mut end) = (0i64, 0i64);
    for span in spans.iter() {
        index += i64::from(span.offset);
        for population in given.by_ref().take(span.length as usize) {
            let at = ((index - 1) >> halvings) + 1;
            index += 1;
            match (merged.last_mut(), populations.last_mut()) {
                (Some(_), Some(last)) if at == end - 1 => {
                    *last += population;
                    continue;
                }
                (Some(span), _) if at == end => span.length += 1,
                _ => merged.push(BucketSpan { offset: (at - end) as i32, length: 1 }),
            }
            populations.push(*population);
            end = at + 1;
        }
    }
    (*spans, *buckets) = (merged, populations);
}

/// Differences between neighbouring populations, packed or one by one.
fn deltas(number: u32, field: Wire<'_>, out: &mut Vec<f64>) -> Result<(), WireError> {
    // Populations of integer histograms fit a float exactly up to 2^53, so the last one can be read back from it.
    let mut population = out.last().map_or(0, |last| *last as i64);
    let mut push = |delta: i64| {
        population = population.wrapping_add(delta);
        out.push(population as f64);
    };
    match field {
        Wire::Varint(value) => push(unzigzag(value)),
        Wire::Bytes(packed) => {
            let mut packed = Fields(packed);
            while !packed.is_empty() {
                push(unzigzag(packed.varint()?));
            }
        }
        _ => return Err(WireError::WrongType(number)),
    }
    Ok(())
}

fn doubles(number: u32, field: Wire<'_>, out: &mut Vec<f64>) -> Result<(), WireError> {
    match field {
        Wire::Fixed64(bits) => out.push(f64::from_bits(bits)),
        Wire::Bytes(packed) => {
            let mut packed = Fields(packed);
            while !packed.is_empty() {
                out.push(f64::from_bits(packed.fixed64()?));
            }
        }
        _ => return Err(WireError::WrongType(number)),
    }
    Ok(())
}
