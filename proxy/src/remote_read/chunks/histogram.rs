//! Prometheus' float histogram chunk encoding. A chunk has one bucket layout, followed by the samples. After
//! the first sample, timestamps are delta-of-delta encoded and values are XOR encoded.

use tricord_model::{BucketSpan, CounterResetHint, FloatHistogram, is_stale};
use tricord_promql::storage::stored_reset_hint;

use super::bits::{BitWriter, XorEncoder};

/// Header flags with the counter reset hint of the chunk's first sample.
const HEADER_RESET: u8 = 0b1000_0000;
const HEADER_NO_RESET: u8 = 0b0100_0000;
const HEADER_GAUGE: u8 = 0b1100_0000;

/// A float histogram chunk that is being encoded.
pub(super) struct HistogramChunk {
    out: BitWriter,
    count: u16,
    first: FloatHistogram,
    last: FloatHistogram,
    last_ms: i64,
    last_delta_ms: i64,
    /// Encoders for the count, the zero count and the sum.
    summary_encoders: [XorEncoder; 3],
    bucket_encoders: Vec<XorEncoder>,
}

impl HistogramChunk {
    /// Starts a chunk with its first sample, which determines the bucket layout.
    pub(super) fn new(t_ms: i64, histogram: &FloatHistogram) -> Self {
        let flags = match histogram.counter_reset_hint {
            CounterResetHint::Gauge => HEADER_GAUGE,
            CounterResetHint::Reset => HEADER_RESET,
            CounterResetHint::NotReset => HEADER_NO_RESET,
            CounterResetHint::Unknown => 0,
        };
        // A stale marker is identified by its sum; the other fields are dropped.
        let first = if is_stale(histogram.sum) {
            FloatHistogram { sum: histogram.sum, ..FloatHistogram::default() }
        } else {
            histogram.clone()
        };
        let mut out = BitWriter::with_header(&[0, 0, flags]);
        write_layout(&first, &mut out);
        out.write_varbit_int(t_ms);
        let summary_values = [first.count, first.zero_count, first.sum];
        let buckets: Vec<f64> = bucket_counts(&first).collect();
        summary_values.iter().chain(&buckets).for_each(|value| out.write_float(*value));
        Self {
            out,
            count: 1,
            summary_encoders: summary_values.map(XorEncoder::new),
            bucket_encoders: buckets.into_iter().map(XorEncoder::new).collect(),
            last: first.clone(),
            first,
            last_ms: t_ms,
            last_delta_ms: 0,
        }
    }

    /// Returns whether `histogram` can be added to this chunk. It must have the same layout and must not be a
    /// counter reset, because decoders assume that only a chunk's first sample can be one.
    pub(super) fn can_append(&self, histogram: &FloatHistogram) -> bool {
        let first = &self.first;
        let same_layout = histogram.schema == first.schema
            && histogram.zero_threshold == first.zero_threshold
            && histogram.positive_spans == first.positive_spans
            && histogram.negative_spans == first.negative_spans
            && histogram.custom_values == first.custom_values;
        if !same_layout || is_stale(histogram.sum) || is_stale(first.sum) {
            return false;
        }
        let gauge = CounterResetHint::Gauge;
        match (first.counter_reset_hint == gauge, histogram.counter_reset_hint == gauge) {
            (true, true) => true,
            (false, false) => stored_reset_hint(Some(&self.last), histogram) == CounterResetHint::NotReset,
            _ => false,
        }
    }

    /// Appends a sample. The caller must check [`Self::can_append`] first.
    pub(super) fn push(&mut self, t_ms: i64, histogram: &FloatHistogram) {
        let delta_ms = t_ms.wrapping_sub(self.last_ms);
        self.out.write_varbit_int(delta_ms.wrapping_sub(self.last_delta_ms));
        (self.last_ms, self.last_delta_ms) = (t_ms, delta_ms);
        let summary_values = [histogram.count, histogram.zero_count, histogram.sum];
        for (encoder, next) in self.summary_encoders.iter_mut().zip(summary_values) {
            encoder.write(next, &mut self.out);
        }
        for (encoder, next) in self.bucket_encoders.iter_mut().zip(bucket_counts(histogram)) {
            encoder.write(next, &mut self.out);
        }
        self.last.clone_from(histogram);
        self.count = self.count.saturating_add(1);
    }

    /// Returns the encoded size in bytes.
    pub(super) fn len(&self) -> usize {
        self.out.len()
    }

    pub(super) fn finish(self) -> Vec<u8> {
        self.out.finish(self.count)
    }
}

fn bucket_counts(histogram: &FloatHistogram) -> impl Iterator<Item = f64> + '_ {
    histogram.positive_buckets.iter().chain(&histogram.negative_buckets).copied()
}

fn write_layout(histogram: &FloatHistogram, out: &mut BitWriter) {
    write_zero_threshold(histogram.zero_threshold, out);
    out.write_varbit_int(i64::from(histogram.schema));
    write_spans(&histogram.positive_spans, out);
    write_spans(&histogram.negative_spans, out);
    if histogram.uses_custom_buckets() {
        out.write_varbit_uint(histogram.custom_values.len() as u64);
        histogram.custom_values.iter().for_each(|bound| write_bound(*bound, out));
    }
}

fn write_spans(spans: &[BucketSpan], out: &mut BitWriter) {
    out.write_varbit_uint(spans.len() as u64);
    for span in spans {
        out.write_varbit_uint(u64::from(span.length));
        out.write_varbit_int(i64::from(span.offset));
    }
}

/// Writes zero and the powers of two from 2^-243 to 2^10 in one byte, and other thresholds in nine bytes.
fn write_zero_threshold(threshold: f64, out: &mut BitWriter) {
    if threshold == 0.0 {
        return out.write_bits(0, 8);
    }
    let bits = threshold.to_bits();
    let exponent = (bits >> 52) as i64 - 1023;
    let is_power_of_two = bits & ((1 << 52) - 1) == 0;
    if is_power_of_two && (-243..=10).contains(&exponent) {
        return out.write_bits((exponent + 244) as u64, 8);
    }
    out.write_bits(255, 8);
    out.write_float(threshold);
}

/// Writes a custom bucket bound: as an integer if it is a multiple of 0.001 from 0 to 33554.43, and otherwise
/// as a zero bit followed by the float.
fn write_bound(bound: f64, out: &mut BitWriter) {
    let thousandths = bound * 1000.0;
    let is_exact = thousandths.round() / 1000.0 == bound;
    if !is_exact || !(0.0..=33_554_430.0).contains(&thousandths) {
        out.write_bit(false);
        return out.write_float(bound);
    }
    out.write_varbit_uint(thousandths.round() as u64 + 1);
}
