//! Decodes integer and float histogram chunks. All samples of a chunk have the same bucket layout.

use tricord_model::{
    BucketSpan, CUSTOM_BUCKETS_SCHEMA, CounterResetHint, FloatHistogram, STALE_NAN, is_stale,
};

use super::SampleSink;
use super::bits::{BitReader, DecodeResult, DeltaValue, StartTimestamps, XorValue};

/// Maximum number of spans, of custom bounds, and of positive or negative buckets.
const MAX_BUCKETS: u64 = 1 << 18;
const TOO_MANY_BUCKETS: &str = "histogram chunk has more than 262144 buckets";

/// The header fields of a histogram chunk.
pub(super) struct HistogramChunk {
    pub(super) count: u64,
    pub(super) is_float: bool,
    pub(super) is_gauge: bool,
    pub(super) start_header: u64,
}

impl HistogramChunk {
    pub(super) fn decode(&self, bits: &mut BitReader<'_>, sink: &mut impl SampleSink) -> DecodeResult<()> {
        if self.count == 0 {
            return Ok(());
        }
        let mut histogram = read_layout(bits)?;
        // Counters keep the hint `Unknown`, because tombstones and overlapping blocks can change which sample
        // precedes another.
        if self.is_gauge {
            histogram.counter_reset_hint = CounterResetHint::Gauge;
        }
        // The counts are in this order: total, zero bucket, positive buckets, negative buckets.
        let len = 2 + histogram.positive_buckets.len() + histogram.negative_buckets.len();
        let mut counts = if self.is_float {
            CountDecoder::Float(vec![XorValue::default(); len])
        } else {
            CountDecoder::Integer(vec![DeltaValue::default(); len])
        };
        let (mut time, mut sum) = (DeltaValue::default(), XorValue::default());
        let mut starts = StartTimestamps::new(self.start_header);
        let stale = FloatHistogram { sum: STALE_NAN, ..FloatHistogram::default() };
        for index in 0..self.count {
            if index == 0 {
                time.value = bits.read_varbit_int()?;
                counts.read_first(bits, 0..2)?;
                sum.bits = bits.read(64)?;
                counts.read_first(bits, 2..len)?;
            } else {
                time.advance(bits.read_varbit_int()?);
                counts.read_next(bits, 0..2)?;
                sum.read_next(bits)?;
                if !is_stale(sum.get()) {
                    counts.read_next(bits, 2..len)?;
                }
            }
            let start_ms = starts.read_next(bits, index, time.value)?;
            histogram.sum = sum.get();
            counts.copy_to(&mut histogram);
            sink.push_histogram(
                time.value,
                start_ms,
                if is_stale(histogram.sum) { &stale } else { &histogram },
            );
        }
        Ok(())
    }
}

enum CountDecoder {
    Float(Vec<XorValue>),
    /// Each bucket is relative to the preceding bucket with the same sign.
    Integer(Vec<DeltaValue>),
}

impl CountDecoder {
    fn read_first(&mut self, bits: &mut BitReader<'_>, indexes: std::ops::Range<usize>) -> DecodeResult<()> {
        for index in indexes {
            match self {
                Self::Float(counts) => counts[index].bits = bits.read(64)?,
                Self::Integer(counts) if index < 2 => counts[index].value = bits.read_varbit_uint()? as i64,
                Self::Integer(counts) => counts[index].value = bits.read_varbit_int()?,
            }
        }
        Ok(())
    }

    fn read_next(&mut self, bits: &mut BitReader<'_>, indexes: std::ops::Range<usize>) -> DecodeResult<()> {
        for index in indexes {
            match self {
                Self::Float(counts) => counts[index].read_next(bits)?,
                Self::Integer(counts) => counts[index].advance(bits.read_varbit_int()?),
            }
        }
        Ok(())
    }

    fn copy_to(&self, histogram: &mut FloatHistogram) {
        (histogram.count, histogram.zero_count) = match self {
            Self::Float(counts) => (counts[0].get(), counts[1].get()),
            Self::Integer(counts) => (counts[0].value as u64 as f64, counts[1].value as u64 as f64),
        };
        let mut index = 2;
        for buckets in [&mut histogram.positive_buckets, &mut histogram.negative_buckets] {
            let mut absolute = 0i64;
            for bucket in buckets {
                *bucket = match self {
                    Self::Float(counts) => counts[index].get(),
                    Self::Integer(counts) => {
                        absolute = absolute.wrapping_add(counts[index].value);
                        absolute as f64
                    }
                };
                index += 1;
            }
        }
    }
}

/// Returns a histogram with the chunk's layout and empty buckets.
fn read_layout(bits: &mut BitReader<'_>) -> DecodeResult<FloatHistogram> {
    let zero_threshold = match bits.read(8)? {
        0 => 0.0,
        255 => f64::from_bits(bits.read(64)?),
        exponent => 2f64.powi(exponent as i32 - 244),
    };
    let schema = read_i32(bits)?;
    let mut histogram = FloatHistogram { zero_threshold, schema, ..FloatHistogram::default() };
    for (spans, buckets) in [
        (&mut histogram.positive_spans, &mut histogram.positive_buckets),
        (&mut histogram.negative_spans, &mut histogram.negative_buckets),
    ] {
        for _ in 0..read_length(bits)? {
            let length = read_length(bits)?;
            spans.push(BucketSpan { offset: read_i32(bits)?, length });
            buckets.resize(buckets.len() + length as usize, 0.0);
            if buckets.len() as u64 > MAX_BUCKETS {
                return Err(TOO_MANY_BUCKETS);
            }
        }
    }
    if schema == CUSTOM_BUCKETS_SCHEMA {
        for _ in 0..read_length(bits)? {
            histogram.custom_values.push(match bits.read_varbit_uint()? {
                0 => f64::from_bits(bits.read(64)?),
                thousandths => (thousandths - 1) as f64 / 1000.0,
            });
        }
    }
    Ok(histogram)
}

fn read_length(bits: &mut BitReader<'_>) -> DecodeResult<u32> {
    let length = bits.read_varbit_uint()?;
    if length > MAX_BUCKETS { Err(TOO_MANY_BUCKETS) } else { Ok(length as u32) }
}

fn read_i32(bits: &mut BitReader<'_>) -> DecodeResult<i32> {
    i32::try_from(bits.read_varbit_int()?).map_err(|_| "invalid bucket layout in histogram chunk")
}
