//! Incremental writer for encoded batches.

use std::borrow::Borrow;

use super::{
    END, HAS_EXEMPLARS, HEAD_BYTES, IS_DELTA, IS_KNOWN, IS_PLAIN, IS_SENT, LOGS, METADATA, PARTS, Parts,
    SERIES, SERIES_BYTES, SPANS, VERSION,
};
use crate::codec::Writer;
use crate::sample_codec::{encode_exemplars, encode_samples};
use crate::span_codec::SpansEncoder;
use crate::{
    Exemplar, Labels, MetricMetadata, ReceiptsWriter, Sample, SpanRecord, Value, encode_spans_with_note,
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

    fn item(&mut self, kind: u8) {
        if self.bytes.is_empty() {
            self.bytes.push(VERSION);
        }
        self.bytes.push(kind);
    }

    /// Appends a series and returns the fingerprint of its labels. The labels must be sorted by name, with no
    /// duplicate names and no empty values.
    pub fn series<'l>(
        &mut self,
        labels: impl ExactSizeIterator<Item = (&'l str, &'l str)>,
        data: &SeriesData<'_>,
    ) -> u128 {
        let is_plain = data.samples.iter().all(is_plain);
        self.head(data, is_plain, 0);
        // Reserve space for the fingerprint and the length, which are known only after the labels are
        // written.
        let head = self.bytes.len();
        self.bytes.extend_from_slice(&[0; HEAD_BYTES]);
        let start = self.bytes.len();
        Labels::encode_pairs(labels, &mut Writer::new(&mut self.bytes));
        let encoded = &self.bytes[start..];
        let (fingerprint, len) = (Labels::fingerprint_of_encoded(encoded), encoded.len() as u32);
        self.bytes[head..head + 16].copy_from_slice(&fingerprint.to_le_bytes());
        self.bytes[head + 16..start].copy_from_slice(&len.to_le_bytes());
        self.data(data, is_plain);
        fingerprint
    }

    /// Appends a series whose fingerprint is already known. `labels` is copied unchanged and must be in the
    /// remote write encoding that [`parse_wire_labels`] accepts.
    pub fn sent_series(&mut self, fingerprint: u128, labels: &[u8], data: &SeriesData<'_>) {
        let is_plain = data.samples.iter().all(is_plain);
        self.head(data, is_plain, IS_SENT);
        self.bytes.extend_from_slice(&fingerprint.to_le_bytes());
        self.bytes.extend_from_slice(&(labels.len() as u32).to_le_bytes());
        self.bytes.extend_from_slice(labels);
        self.data(data, is_plain);
    }

    /// Appends a series without its labels, which the data node has received before.
    #[inline]
    pub fn known_series(&mut self, fingerprint: u128, data: &SeriesData<'_>) {
        if let SeriesData { samples: [Sample { t_ms, start_ms: 0, value: Value::Float(value) }], .. } = *data
            && data.exemplars.is_empty()
            && !data.delta
        {
            self.known_sample(fingerprint, *t_ms, *value);
            return;
        }
        let is_plain = data.samples.iter().all(is_plain);
        self.head(data, is_plain, IS_KNOWN);
        self.bytes.extend_from_slice(&fingerprint.to_le_bytes());
        self.data(data, is_plain);
    }

    /// Fast path for the common case: a known series with one plain sample, appended with a single copy.
    #[inline]
    fn known_sample(&mut self, fingerprint: u128, t_ms: i64, value: f64) {
        if self.bytes.is_empty() {
            self.bytes.push(VERSION);
        }
        let mut row = [0; SERIES_BYTES];
        (row[0], row[1], row[18]) = (SERIES, IS_KNOWN | IS_PLAIN, 1);
        row[2..18].copy_from_slice(&fingerprint.to_le_bytes());
        row[19..27].copy_from_slice(&t_ms.to_le_bytes());
        row[27..].copy_from_slice(&value.to_bits().to_le_bytes());
        self.bytes.extend_from_slice(&row);
    }

    fn head(&mut self, data: &SeriesData<'_>, is_plain: bool, flags: u8) {
        self.item(SERIES);
        let flag = |set: bool, bit: u8| if set { bit } else { 0 };
        let flags = flags
            | flag(data.delta, IS_DELTA)
            | flag(!data.exemplars.is_empty(), HAS_EXEMPLARS)
            | flag(is_plain, IS_PLAIN);
        self.bytes.push(flags);
    }

    fn data(&mut self, data: &SeriesData<'_>, is_plain: bool) {
        let SeriesData { samples, exemplars, .. } = *data;
        let out = &mut Writer::new(&mut self.bytes);
        if is_plain {
            out.u64(samples.len() as u64);
            for sample in samples {
                let Value::Float(value) = sample.value else { continue };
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
    pub fn metadata(&mut self, family: &str, metadata: &MetricMetadata) {
        self.item(METADATA);
        let out = &mut Writer::new(&mut self.bytes);
        out.str(family);
        out.u8(metadata.kind as u8);
        out.str(&metadata.unit);
        out.str(&metadata.help);
    }

    /// Appends spans.
    pub fn spans<S: Borrow<SpanRecord>>(&mut self, spans: &[S]) {
        self.item(SPANS);
        let (encoder, out) = (SpansEncoder::new(spans), &mut Writer::new(&mut self.bytes));
        out.u64(encoder.encoded_len() as u64);
        encoder.write(out);
    }

    /// Appends span link receipts. They are encoded as the note of an empty span section, which older data
    /// nodes ignore.
    pub fn receipts(&mut self, receipts: &ReceiptsWriter) {
        self.item(SPANS);
        Writer::new(&mut self.bytes).bytes(&encode_spans_with_note(&[], receipts.bytes()));
    }

    /// Appends an encoded log chunk.
    pub fn logs(&mut self, chunk: &[u8]) {
        self.item(LOGS);
        Writer::new(&mut self.bytes).bytes(chunk);
    }

    /// Appends the keys that deduplicate the batch's increments.
    pub fn parts(&mut self, parts: &Parts) {
        self.item(PARTS);
        let out = &mut Writer::new(&mut self.bytes);
        out.u64(parts.over_ms);
        out.u64(parts.hashes.len() as u64);
        parts.hashes.iter().for_each(|hash| out.raw(&hash.to_le_bytes()));
    }

    /// Appends the end tag and returns the encoded batch.
    #[must_use]
    pub fn finish(mut self) -> Vec<u8> {
        self.item(END);
        self.bytes
    }
}

fn is_plain(sample: &Sample) -> bool {
    sample.start_ms == 0 && matches!(sample.value, Value::Float(_))
}
