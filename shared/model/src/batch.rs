//! Write batches: the series, metadata, spans, log records and profiles of one tenant that an ingester sends
//! to a shard's primary.
//!
//! An encoded batch is a sequence of tagged items. [`BatchWriter`] writes them and [`BatchView`] reads them
//! in place. Every series carries its fingerprint, but omits its labels if the data node has received them
//! before. If the data node does not recognize a fingerprint, it rejects the batch and the ingester resends
//! it with labels.

mod origin;
mod view;
mod writer;

use bytes::Bytes;

use crate::codec::{CodecError, Writer};
use crate::span_codec::SpansEncoder;
use crate::{Exemplar, Labels, MetricMetadata, Sample, SpanRecord};

pub use origin::{COLLISION_LABEL, Origin, OriginWriter};
pub use view::{BatchView, LabelsView, PlainSamples, SamplesView, SeriesView};
pub use writer::{BatchWriter, SeriesData};

/// The samples of one series in a request.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SeriesBatch {
    /// The labels that identify the series.
    pub labels: Labels,
    /// Samples in request order.
    pub samples: Vec<Sample>,
    /// Exemplars of the series.
    pub exemplars: Vec<Exemplar>,
    /// Whether the samples are increments (OTLP delta temporality) that the primary accumulates.
    pub delta: bool,
}

/// One tenant's decoded data for one shard. It has no log records or profiles, because those are only ever
/// read in encoded form.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Batch {
    /// Series with their samples.
    pub series: Vec<SeriesBatch>,
    /// Metadata by metric family.
    pub metadata: Vec<(String, MetricMetadata)>,
    /// Decoded spans.
    pub spans: Vec<SpanRecord>,
}

/// Deduplication keys for a batch of increments. Such a batch consists of parts, such as the span metrics of
/// one period. The keys ensure that each part is counted once, even if it is resent in a different batch.
///
/// In such a batch, a sample's timestamp field holds the index of its part in `hashes`. The data node skips
/// the parts that it has already seen and assigns the actual timestamp. It ignores the `delta` flags of the series.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IdempotencyKeys {
    /// A unique hash for each part.
    pub hashes: Vec<u64>,
    /// The interval that the increments cover, in milliseconds. A new series is treated as starting from 0
    /// one interval ago.
    pub interval_ms: u64,
}

/// Format version, the first byte of an encoded batch. Batches are only sent between processes, so the format
/// must be compatible only with adjacent releases.
const VERSION: u8 = 3;

/// Item tags. Without the end tag, a batch truncated between two items would look complete.
const END: u8 = 0;
const SERIES: u8 = 1;
const METADATA: u8 = 2;
const SPANS: u8 = 3;
const LOGS: u8 = 4;
const IDEMPOTENCY_KEYS: u8 = 5;
const PROFILES: u8 = 6;

/// The series' samples are increments.
const IS_DELTA: u8 = 1;
/// Exemplars follow the samples.
const HAS_EXEMPLARS: u8 = 2;
/// The labels are in the remote write 1.0 encoding.
const HAS_WIRE_LABELS: u8 = 8;
/// All samples are plain: floats without a start timestamp, encoded as an 8-byte timestamp and an 8-byte
/// value.
const IS_PLAIN: u8 = 4;

/// The labels are omitted; only the fingerprint identifies the series.
const OMITS_LABELS: u8 = 16;

/// Size of the fingerprint plus the length prefix of the labels.
const SERIES_HEADER_BYTES: usize = 20;
const PLAIN_SAMPLE_BYTES: usize = 16;
/// Encoded size of a series with omitted labels and one plain sample.
const KNOWN_SERIES_BYTES: usize = 2 + 16 + 1 + PLAIN_SAMPLE_BYTES;

impl Batch {
    /// Returns whether the batch has no series, metadata or spans.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.series.is_empty() && self.metadata.is_empty() && self.spans.is_empty()
    }

    /// Returns the number of float and histogram samples.
    #[must_use]
    pub fn sample_count(&self) -> usize {
        self.series.iter().map(|series| series.samples.len()).sum()
    }

    /// Encodes the batch.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = BatchWriter::default();
        for SeriesBatch { labels, samples, exemplars, delta } in &self.series {
            out.push_series(labels.iter(), &SeriesData { samples, exemplars, delta: *delta });
        }
        self.metadata.iter().for_each(|(family, metadata)| out.push_metadata(family, metadata));
        if !self.spans.is_empty() {
            out.push_spans(&self.spans);
        }
        out.finish()
    }

    /// Decodes the output of [`Batch::encode`] or a [`BatchWriter`].
    ///
    /// # Errors
    /// [`CodecError`] if the input is truncated, malformed or of an unsupported version, or if it contains
    /// log records, profiles or a series without labels.
    pub fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        let view = BatchView::read(bytes)?;
        if !view.logs.is_empty() {
            return Err(CodecError::Invalid("a batch with log records can only be read with BatchView"));
        }
        if !view.profiles.is_empty() {
            return Err(CodecError::Invalid("a batch with profiles can only be read with BatchView"));
        }
        let spans = view.decode_spans()?;
        let mut series = Vec::with_capacity(view.series.len());
        for series_view in view.series {
            let labels = series_view.decode_labels()?;
            let samples = series_view.samples().iter().collect();
            let (exemplars, delta) = (series_view.exemplars().to_vec(), series_view.is_delta());
            series.push(SeriesBatch { labels, samples, exemplars, delta });
        }
        Ok(Self { series, metadata: view.metadata, spans })
    }
}

/// Appends a length-prefixed batch that contains only spans. Equivalent to passing the output of
/// [`Batch::encode`] to [`Writer::bytes`], but without the intermediate copy.
pub fn write_spans_batch(spans: &[SpanRecord], out: &mut Writer<'_>) {
    if spans.is_empty() {
        return out.bytes(&[VERSION, END]);
    }
    let encoder = SpansEncoder::new(spans);
    let len = encoder.encoded_len();
    out.u64(Writer::bytes_len(len) as u64 + 3);
    out.raw(&[VERSION, SPANS]);
    out.u64(len as u64);
    encoder.write(out);
    out.u8(END);
}

/// Decodes the spans of `batch`, which must be a slice of `buffer`. The spans' messages share `buffer` and
/// keep all of it alive, so use this only if all spans are needed.
///
/// # Errors
/// Same as [`Batch::decode`].
pub fn decode_spans_batch(batch: &[u8], buffer: &Bytes) -> Result<Vec<SpanRecord>, CodecError> {
    BatchView::read(batch)?.decode_spans_with(&|slice| buffer.slice_ref(slice))
}

#[cfg(test)]
mod tests;
