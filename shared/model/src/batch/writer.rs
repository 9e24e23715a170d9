//! Incremental writer for encoded batches.

use std::borrow::Borrow;

use super::{
    END, HAS_EXEMPLARS, HAS_WIRE_LABELS, IDEMPOTENCY_KEYS, IS_DELTA, IS_PLAIN, IdempotencyKeys,
    KNOWN_SERIES_BYTES, LOGS, METADATA, OMITS_LABELS, PROFILES, SERIES, SERIES_HEADER_BYTES, SPANS, VERSION,
};
use crate::codec::Writer;
use crate::sample_codec::{encode_exemplars, encode_samples};
use crate::span_codec::SpansEncoder;
use crate::{
    Exemplar, Labels, MetricMetadata, ReceiptWriter, Sample, SampleValue, SpanRecord, encode_spans_with_note,
};

/// The samples and exemplars of one series in a request.
#[derive(Clone, Copy, Debug, Default)]
pub struct SeriesData<'a> {
    /// Samples in request order.
    pub samples: &'a [Sample],
    /// Exemplars of the series.
    pub exemplars: &'a [Exemplar],
    /// Whether the samples are increments.
    pub delta: bool,
}

/// Encodes a batch one item at a time.
#[derive(Debug, Default)]
pub struct BatchWriter {
    bytes: Vec<u8>,
}

impl BatchWriter {
    /// Creates a writer with a buffer of the given capacity.
    #[must_use]
    pub fn with_capacity(bytes: usize) -> Self {
        Self { bytes: Vec::with_capacity(bytes) }
    }

    /// Returns the number of bytes written so far.
    #[must_use]
    pub fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Returns whether nothing has been written.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    fn start_item(&mut self, kind: u8) {
        if self.bytes.is_empty() {
            self.bytes.push(VERSION);
        }
        self.bytes.push(kind);
    }

    /// Appends a series and returns the fingerprint of its labels. The labels must be sorted by name, with no
    /// duplicate names and no empty values.
    pub fn push_series<'l>(
        &mut self,
        labels: impl ExactSizeIterator<Item = (&'l str, &'l str)>,
        data: &SeriesData<'_>,
    ) -> u128 {
        let is_plain = data.samples.iter().all(is_plain);
        self.start_series(data, is_plain, 0);
        // Reserve space for the fingerprint and the length, which are known only after the labels are
        // written.
        let header_offset = self.bytes.len();
        self.bytes.extend_from_slice(&[0; SERIES_HEADER_BYTES]);
        let start = self.bytes.len();
        Labels::encode_pairs(labels, &mut Writer::new(&mut self.bytes));
        let encoded = &self.bytes[start..];
        let (fingerprint, len) = (Labels::fingerprint_encoded(encoded), encoded.len() as u32);
        self.bytes[header_offset..header_offset + 16].copy_from_slice(&fingerprint.to_le_bytes());
        self.bytes[header_offset + 16..start].copy_from_slice(&len.to_le_bytes());
        self.write_series_data(data, is_plain);
        fingerprint
    }

    /// Appends a series whose fingerprint is already known. `labels` is copied unchanged and must be in the
    /// remote write encoding that [`parse_wire_labels`] accepts.
    pub fn push_wire_series(&mut self, fingerprint: u128, labels: &[u8], data: &SeriesData<'_>) {
        let is_plain = data.samples.iter().all(is_plain);
        self.start_series(data, is_plain, HAS_WIRE_LABELS);
        self.bytes.extend_from_slice(&fingerprint.to_le_bytes());
        self.bytes.extend_from_slice(&(labels.len() as u32).to_le_bytes());
        self.bytes.extend_from_slice(labels);
        self.write_series_data(data, is_plain);
    }

    /// Appends a series without its labels, which the data node has received before.
    #[inline]
    pub fn push_known_series(&mut self, fingerprint: u128, data: &SeriesData<'_>) {
        if let SeriesData {
            samples: [Sample { t_ms, start_ms: 0, value: SampleValue::Float(value) }], ..
        } = *data
            && data.exemplars.is_empty()
            && !data.delta
        {
            self.push_known_sample(fingerprint, *t_ms, *value);
            return;
        }
        let is_plain = data.samples.iter().all(is_plain);
        self.start_series(data, is_plain, OMITS_LABELS);
        self.bytes.extend_from_slice(&fingerprint.to_le_bytes());
        self.write_series_data(data, is_plain);
    }

    /// Fast path for the common case: a known series with one plain sample, appended with a single copy.
    #[inline]
    fn push_known_sample(&mut self, fingerprint: u128, t_ms: i64, value: f64) {
        if self.bytes.is_empty() {
            self.bytes.push(VERSION);
        }
        let mut row = [0; KNOWN_SERIES_BYTES];
        (row[0], row[1], row[18]) = (SERIES, OMITS_LABELS | IS_PLAIN, 1);
        row[2..18].copy_from_slice(&fingerprint.to_le_bytes());
        row[19..27].copy_from_slice(&t_ms.to_le_bytes());
        row[27..].copy_from_slice(&value.to_bits().to_le_bytes());
        self.bytes.extend_from_slice(&row);
    }

    fn start_series(&mut self, data: &SeriesData<'_>, is_plain: bool, flags: u8) {
        self.start_item(SERIES);
        let flag = |set: bool, bit: u8| if set { bit } else { 0 };
        let flags = flags
            | flag(data.delta, IS_DELTA)
            | flag(!data.exemplars.is_empty(), HAS_EXEMPLARS)
            | flag(is_plain, IS_PLAIN);
        self.bytes.push(flags);
    }

    fn write_series_data(&mut self, data: &SeriesData<'_>, is_plain: bool) {
        let SeriesData { samples, exemplars, .. } = *data;
        let out = &mut Writer::new(&mut self.bytes);
        if is_plain {
            out.u64(samples.len() as u64);
            for sample in samples {
                let SampleValue::Float(value) = sample.value else { continue };
                out.raw(&sample.t_ms.to_le_bytes());
                out.f64(value);
            }
        } else {
            encode_samples(samples, out);
        }
        if !exemplars.is_empty() {
            encode_exemplars(exemplars, out);
        }
    }

    /// Appends the metadata of a metric family.
    pub fn push_metadata(&mut self, family: &str, metadata: &MetricMetadata) {
        self.start_item(METADATA);
        let out = &mut Writer::new(&mut self.bytes);
        out.str(family);
        out.u8(metadata.kind as u8);
        out.str(&metadata.unit);
        out.str(&metadata.help);
    }

    /// Appends spans.
    pub fn push_spans<S: Borrow<SpanRecord>>(&mut self, spans: &[S]) {
        self.start_item(SPANS);
        let (encoder, out) = (SpansEncoder::new(spans), &mut Writer::new(&mut self.bytes));
        out.u64(encoder.encoded_len() as u64);
        encoder.write(out);
    }

    /// Appends span link receipts. They are attached to an empty span section as a note (see
    /// [`encode_spans_with_note`]).
    pub fn push_receipts(&mut self, receipts: &ReceiptWriter) {
        self.start_item(SPANS);
        Writer::new(&mut self.bytes).bytes(&encode_spans_with_note(&[], receipts.bytes()));
    }

    /// Appends an encoded log chunk.
    pub fn push_log_chunk(&mut self, chunk: &[u8]) {
        self.start_item(LOGS);
        Writer::new(&mut self.bytes).bytes(chunk);
    }

    /// Appends an encoded profile chunk.
    pub fn push_profile_chunk(&mut self, chunk: &[u8]) {
        self.start_item(PROFILES);
        Writer::new(&mut self.bytes).bytes(chunk);
    }

    /// Appends the keys that deduplicate the batch's increments.
    pub fn push_idempotency_keys(&mut self, keys: &IdempotencyKeys) {
        self.start_item(IDEMPOTENCY_KEYS);
        let out = &mut Writer::new(&mut self.bytes);
        out.u64(keys.interval_ms);
        out.u64(keys.hashes.len() as u64);
        keys.hashes.iter().for_each(|hash| out.raw(&hash.to_le_bytes()));
    }

    /// Appends the end tag and returns the encoded batch.
    #[must_use]
    pub fn finish(mut self) -> Vec<u8> {
        self.start_item(END);
        self.bytes
    }
}

fn is_plain(sample: &Sample) -> bool {
    sample.start_ms == 0 && matches!(sample.value, SampleValue::Float(_))
}
