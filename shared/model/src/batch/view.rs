//! Zero-copy reader for encoded batches.

use bytes::Bytes;

use super::{
    END, HAS_EXEMPLARS, IS_DELTA, IS_KNOWN, IS_PLAIN, IS_SENT, LOGS, METADATA, OLD_VERSION, PARTS,
    PLAIN_BYTES, Parts, SERIES, SERIES_BYTES, SPANS, VERSION,
};
use crate::codec::{CodecError, Reader};
use crate::sample_codec::{decode_exemplars, decode_samples};
use crate::span_codec::decode_spans_with;
use crate::{Exemplar, Labels, MetricKind, MetricMetadata, Sample, SpanRecord, read_sent_labels, span_note};

/// A zero-copy view of an encoded batch. Samples and metadata are validated when it is read; labels, spans
/// and log records are not.
#[derive(Debug, Default)]
pub struct BatchView<'a> {
    /// Series with their samples.
    pub series: Vec<SeriesView<'a>>,
    /// Metadata by metric family.
    pub metadata: Vec<(String, MetricMetadata)>,
    /// Encoded span sections, not yet validated.
    pub spans: Vec<&'a [u8]>,
    /// Encoded span link receipts from consumer spans of other traces, not yet validated. Decode them with
    /// [`ReceiptReader`](crate::ReceiptReader).
    pub receipts: Vec<&'a [u8]>,
    /// Encoded log chunks, not yet validated.
    pub logs: Vec<&'a [u8]>,
    /// The keys that deduplicate the batch's increments, if it has any.
    pub parts: Option<Parts>,
}

/// A series in a [`BatchView`]. The struct is kept small because a request has thousands of series and is
/// scanned several times.
#[derive(Debug)]
pub struct SeriesView<'a> {
    /// The fingerprint of the labels, as claimed by the sender.
    pub fingerprint: u128,
    /// The labels, not yet validated.
    pub labels: LabelsView<'a>,
    plain: PlainSamples<'a>,
    rare: Option<Box<Rare>>,
}

/// Fields that few series need, boxed to keep [`SeriesView`] small.
#[derive(Debug, Default)]
struct Rare {
    /// The samples, if any of them is a histogram or has a start timestamp.
    samples: Option<Vec<Sample>>,
    exemplars: Vec<Exemplar>,
    is_delta: bool,
}

/// The labels of a [`SeriesView`].
#[derive(Clone, Copy, Debug)]
pub enum LabelsView<'a> {
    /// In the format of [`Labels::encode`].
    Encoded(&'a [u8]),
    /// In the remote write 1.0 encoding.
    Sent(&'a [u8]),
    /// Omitted because they were sent before.
    Known,
}

/// The samples of a [`SeriesView`].
#[derive(Clone, Copy, Debug)]
pub enum SamplesView<'a> {
    /// Floats without a start timestamp, which is the common case.
    Plain(PlainSamples<'a>),
    /// Decoded samples of any kind.
    Any(&'a [Sample]),
}

/// A zero-copy view of float samples without start timestamps.
#[derive(Clone, Copy, Debug, Default)]
pub struct PlainSamples<'a>(&'a [[u8; PLAIN_BYTES]]);

impl<'a> PlainSamples<'a> {
    /// Iterates over `(timestamp_ms, value)` pairs.
    #[inline]
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (i64, f64)> + use<'a> {
        self.0.iter().map(|bytes| {
            let both = u128::from_le_bytes(*bytes);
            (both as u64 as i64, f64::from_bits((both >> 64) as u64))
        })
    }
}

impl<'a> SamplesView<'a> {
    /// Returns the number of samples.
    #[must_use]
    #[inline]
    pub fn len(&self) -> usize {
        match self {
            Self::Plain(plain) => plain.0.len(),
            Self::Any(samples) => samples.len(),
        }
    }

    /// Returns whether there are no samples.
    #[must_use]
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Iterates over the samples.
    pub fn iter(&self) -> impl Iterator<Item = Sample> + use<'a> {
        let (plain, any) = match *self {
            Self::Plain(plain) => (plain, &[][..]),
            Self::Any(samples) => (PlainSamples::default(), samples),
        };
        let floats = plain.iter().map(|(t_ms, value)| Sample::float(t_ms, value));
        floats.chain(any.iter().cloned())
    }
}

impl SeriesView<'_> {
    /// Returns the samples in request order.
    #[must_use]
    #[inline]
    pub fn samples(&self) -> SamplesView<'_> {
        match self.rare.as_ref().and_then(|rare| rare.samples.as_deref()) {
            Some(samples) => SamplesView::Any(samples),
            None => SamplesView::Plain(self.plain),
        }
    }

    /// Returns the samples if they are all plain, are not increments, and have no exemplars.
    #[must_use]
    #[inline]
    pub fn only_plain(&self) -> Option<PlainSamples<'_>> {
        self.rare.is_none().then_some(self.plain)
    }

    /// Returns the exemplars.
    #[must_use]
    pub fn exemplars(&self) -> &[Exemplar] {
        self.rare.as_ref().map_or(&[], |rare| &rare.exemplars)
    }

    /// Returns whether the samples are increments.
    #[must_use]
    pub fn is_delta(&self) -> bool {
        self.rare.as_ref().is_some_and(|rare| rare.is_delta)
    }

    /// Decodes the labels and verifies that they match the claimed fingerprint.
    ///
    /// # Errors
    /// [`CodecError`] if the labels are omitted or malformed, or have a different fingerprint.
    pub fn decode_labels(&self) -> Result<Labels, CodecError> {
        let (labels, fingerprint) = match self.labels {
            LabelsView::Encoded(bytes) => (Labels::decode_all(bytes)?, Labels::fingerprint_of_encoded(bytes)),
            LabelsView::Sent(bytes) => {
                let mut pairs = Vec::new();
                if read_sent_labels(bytes, &mut pairs) < bytes.len() {
                    return Err(CodecError::Invalid("labels are not as senders write them"));
                }
                let labels = Labels::from_pairs(pairs);
                let fingerprint = labels.fingerprint();
                (labels, fingerprint)
            }
            LabelsView::Known => return Err(CodecError::Invalid("a series has no labels")),
        };
        if fingerprint != self.fingerprint {
            return Err(CodecError::Invalid("a series has another fingerprint than its labels"));
        }
        Ok(labels)
    }
}

impl<'a> BatchView<'a> {
    /// Parses the output of a [`BatchWriter`](super::BatchWriter).
    ///
    /// # Errors
    /// [`CodecError`] if the input is truncated, malformed or of an unsupported version.
    pub fn read(bytes: &'a [u8]) -> Result<Self, CodecError> {
        let input = &mut Reader::new(bytes);
        if !matches!(input.u8()?, VERSION | OLD_VERSION) {
            return Err(CodecError::Invalid("unknown version of a batch"));
        }
        let mut view = Self { series: Vec::with_capacity(bytes.len() / SERIES_BYTES), ..Self::default() };
        loop {
            match input.u8()? {
                END if input.is_empty() => return Ok(view),
                SERIES => view.series.push(read_series(input)?),
                METADATA => view.metadata.push(read_metadata(input)?),
                SPANS => {
                    let section = input.bytes()?;
                    view.receipts.extend(span_note(section));
                    view.spans.push(section);
                }
                LOGS => view.logs.push(input.bytes()?),
                PARTS if view.parts.is_none() => view.parts = Some(read_parts(input)?),
                _ => return Err(CodecError::Invalid("unknown item in a batch")),
            }
        }
    }
}

impl BatchView<'_> {
    /// Decodes the spans, copying their messages.
    ///
    /// # Errors
    /// [`CodecError`] if the spans are malformed.
    pub fn decode_spans(&self) -> Result<Vec<SpanRecord>, CodecError> {
        self.decode_spans_with(&Bytes::copy_from_slice)
    }

    /// Like [`BatchView::decode_spans`], but `make_bytes` decides whether each message is copied from the
    /// input or shares it.
    pub(super) fn decode_spans_with(
        &self,
        keep: &dyn Fn(&[u8]) -> Bytes,
    ) -> Result<Vec<SpanRecord>, CodecError> {
        let mut all = Vec::new();
        for section in &self.spans {
            let mut spans = decode_spans_with(section, keep)?;
            match all.is_empty() {
                true => all = spans,
                false => all.append(&mut spans),
            }
        }
        Ok(all)
    }
}

#[inline]
fn read_series<'a>(input: &mut Reader<'a>) -> Result<SeriesView<'a>, CodecError> {
    let flags = input.u8()?;
    let fingerprint = input.u128()?;
    let labels = if flags & IS_KNOWN != 0 { LabelsView::Known } else { read_labels(flags, input)? };
    let mut series = SeriesView { fingerprint, labels, plain: PlainSamples::default(), rare: None };
    let mut samples = None;
    if flags & IS_PLAIN != 0 {
        let count = input.count(PLAIN_BYTES)?;
        series.plain = PlainSamples(input.raw(count * PLAIN_BYTES)?.as_chunks::<PLAIN_BYTES>().0);
    } else {
        samples = Some(decode_samples(input)?);
    }
    if samples.is_some() || flags & (HAS_EXEMPLARS | IS_DELTA) != 0 {
        let exemplars = if flags & HAS_EXEMPLARS != 0 { decode_exemplars(input)? } else { Vec::new() };
        series.rare = Some(Box::new(Rare { samples, exemplars, is_delta: flags & IS_DELTA != 0 }));
    }
    Ok(series)
}

fn read_labels<'a>(flags: u8, input: &mut Reader<'a>) -> Result<LabelsView<'a>, CodecError> {
    let len = input.u32_le()?;
    let labels = input.raw(usize::try_from(len).map_err(|_| CodecError::Truncated)?)?;
    Ok(if flags & IS_SENT != 0 { LabelsView::Sent(labels) } else { LabelsView::Encoded(labels) })
}

fn read_parts(input: &mut Reader<'_>) -> Result<Parts, CodecError> {
    let over_ms = input.u64()?;
    let count = input.count(8)?;
    let hashes = input.raw(count * 8)?.as_chunks::<8>().0.iter().map(|hash| u64::from_le_bytes(*hash));
    Ok(Parts { hashes: hashes.collect(), over_ms })
}

fn read_metadata(input: &mut Reader<'_>) -> Result<(String, MetricMetadata), CodecError> {
    let family = input.str()?.to_owned();
    let kind = MetricKind::from_number(input.u8()?);
    Ok((family, MetricMetadata { kind, unit: input.str()?.to_owned(), help: input.str()?.to_owned() }))
}
