//! Zero-copy reader for encoded batches.

use bytes::Bytes;

use super::{
    END, HAS_EXEMPLARS, HAS_WIRE_LABELS, IDEMPOTENCY_KEYS, IS_DELTA, IS_PLAIN, IdempotencyKeys,
    KNOWN_SERIES_BYTES, LOGS, METADATA, OMITS_LABELS, PLAIN_SAMPLE_BYTES, PROFILES, SERIES, SPANS, VERSION,
};
use crate::codec::{CodecError, Reader};
use crate::sample_codec::{decode_exemplars, decode_samples};
use crate::span_codec::decode_spans_with;
use crate::{Exemplar, Labels, MetricKind, MetricMetadata, Sample, SpanRecord, parse_wire_labels, span_note};

/// A zero-copy view of an encoded batch. Samples and metadata are validated when it is read; labels, spans,
/// log records and profiles are not.
#[derive(Debug, Default)]
pub struct BatchView<'a> {
    /// Series with their samples.
    pub series: Vec<SeriesView<'a>>,
    /// The origins of the series, for [`Origin::decode_all`](super::Origin::decode_all). The caller sets them.
    pub origins: &'a [u8],
    /// Metadata by metric family.
    pub metadata: Vec<(String, MetricMetadata)>,
    /// Encoded span sections, not yet validated.
    pub spans: Vec<&'a [u8]>,
    /// Encoded span link receipts from consumer spans of other traces, not yet validated. Decode them with
    /// [`ReceiptReader`](crate::ReceiptReader).
    pub receipts: Vec<&'a [u8]>,
    /// Encoded log chunks, not yet validated.
    pub logs: Vec<&'a [u8]>,
    /// Encoded profile chunks, not yet validated. The crate `tricord-profile` decodes them.
    pub profiles: Vec<&'a [u8]>,
    /// The keys that deduplicate the batch's increments, if it has any.
    pub idempotency_keys: Option<IdempotencyKeys>,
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
    extras: Option<Box<SeriesExtras>>,
}

/// Fields that few series need, boxed to keep [`SeriesView`] small.
#[derive(Debug, Default)]
struct SeriesExtras {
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
    Wire(&'a [u8]),
    /// Omitted because they were sent before.
    Omitted,
}

/// The samples of a [`SeriesView`].
#[derive(Clone, Copy, Debug)]
pub enum SamplesView<'a> {
    /// Floats without a start timestamp, which is the common case.
    Plain(PlainSamples<'a>),
    /// Decoded samples of any kind.
    Decoded(&'a [Sample]),
}

/// A zero-copy view of float samples without start timestamps.
#[derive(Clone, Copy, Debug, Default)]
pub struct PlainSamples<'a>(&'a [[u8; PLAIN_SAMPLE_BYTES]]);

impl<'a> PlainSamples<'a> {
    /// Iterates over `(timestamp_ms, value)` pairs.
    #[inline]
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (i64, f64)> + use<'a> {
        self.0.iter().map(|bytes| {
            let bits = u128::from_le_bytes(*bytes);
            (bits as u64 as i64, f64::from_bits((bits >> 64) as u64))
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
            Self::Decoded(samples) => samples.len(),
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
        let (plain, decoded) = match *self {
            Self::Plain(plain) => (plain, &[][..]),
            Self::Decoded(samples) => (PlainSamples::default(), samples),
        };
        let floats = plain.iter().map(|(t_ms, value)| Sample::float(t_ms, value));
        floats.chain(decoded.iter().cloned())
    }
}

impl SeriesView<'_> {
    /// Returns the samples in request order.
    #[must_use]
    #[inline]
    pub fn samples(&self) -> SamplesView<'_> {
        match self.extras.as_ref().and_then(|extras| extras.samples.as_deref()) {
            Some(samples) => SamplesView::Decoded(samples),
            None => SamplesView::Plain(self.plain),
        }
    }

    /// Returns the samples if they are all plain, are not increments, and have no exemplars.
    #[must_use]
    #[inline]
    pub fn as_plain_samples(&self) -> Option<PlainSamples<'_>> {
        self.extras.is_none().then_some(self.plain)
    }

    /// Returns the exemplars.
    #[must_use]
    pub fn exemplars(&self) -> &[Exemplar] {
        self.extras.as_ref().map_or(&[], |extras| &extras.exemplars)
    }

    /// Returns whether the samples are increments.
    #[must_use]
    pub fn is_delta(&self) -> bool {
        self.extras.as_ref().is_some_and(|extras| extras.is_delta)
    }

    /// Decodes the labels and verifies that they match the claimed fingerprint.
    ///
    /// # Errors
    /// [`CodecError`] if the labels are omitted or malformed, or have a different fingerprint.
    pub fn decode_labels(&self) -> Result<Labels, CodecError> {
        let (labels, fingerprint) = match self.labels {
            LabelsView::Encoded(bytes) => (Labels::decode_all(bytes)?, Labels::fingerprint_encoded(bytes)),
            LabelsView::Wire(bytes) => {
                let mut pairs = Vec::new();
                if parse_wire_labels(bytes, &mut pairs) < bytes.len() {
                    return Err(CodecError::Invalid("malformed remote write labels"));
                }
                let labels = Labels::from_pairs(pairs);
                let fingerprint = labels.fingerprint();
                (labels, fingerprint)
            }
            LabelsView::Omitted => return Err(CodecError::Invalid("series has no labels")),
        };
        if fingerprint != self.fingerprint {
            return Err(CodecError::Invalid("series fingerprint does not match its labels"));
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
        if input.u8()? != VERSION {
            return Err(CodecError::Invalid("unsupported batch version"));
        }
        let mut view =
            Self { series: Vec::with_capacity(bytes.len() / KNOWN_SERIES_BYTES), ..Self::default() };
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
                PROFILES => view.profiles.push(input.bytes()?),
                IDEMPOTENCY_KEYS if view.idempotency_keys.is_none() => {
                    view.idempotency_keys = Some(read_idempotency_keys(input)?)
                }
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
        make_bytes: &dyn Fn(&[u8]) -> Bytes,
    ) -> Result<Vec<SpanRecord>, CodecError> {
        let mut all_spans = Vec::new();
        for section in &self.spans {
            let mut spans = decode_spans_with(section, make_bytes)?;
            if all_spans.is_empty() { all_spans = spans } else { all_spans.append(&mut spans) }
        }
        Ok(all_spans)
    }
}

#[inline]
fn read_series<'a>(input: &mut Reader<'a>) -> Result<SeriesView<'a>, CodecError> {
    let flags = input.u8()?;
    let fingerprint = input.u128()?;
    let labels = if flags & OMITS_LABELS != 0 { LabelsView::Omitted } else { read_labels(flags, input)? };
    let mut series = SeriesView { fingerprint, labels, plain: PlainSamples::default(), extras: None };
    let mut samples = None;
    if flags & IS_PLAIN != 0 {
        let count = input.count(PLAIN_SAMPLE_BYTES)?;
        series.plain =
            PlainSamples(input.raw(count * PLAIN_SAMPLE_BYTES)?.as_chunks::<PLAIN_SAMPLE_BYTES>().0);
    } else {
        samples = Some(decode_samples(input)?);
    }
    if samples.is_some() || flags & (HAS_EXEMPLARS | IS_DELTA) != 0 {
        let exemplars = if flags & HAS_EXEMPLARS != 0 { decode_exemplars(input)? } else { Vec::new() };
        series.extras = Some(Box::new(SeriesExtras { samples, exemplars, is_delta: flags & IS_DELTA != 0 }));
    }
    Ok(series)
}

fn read_labels<'a>(flags: u8, input: &mut Reader<'a>) -> Result<LabelsView<'a>, CodecError> {
    let len = input.u32_le()?;
    let labels = input.raw(usize::try_from(len).map_err(|_| CodecError::Truncated)?)?;
    Ok(if flags & HAS_WIRE_LABELS != 0 { LabelsView::Wire(labels) } else { LabelsView::Encoded(labels) })
}

fn read_idempotency_keys(input: &mut Reader<'_>) -> Result<IdempotencyKeys, CodecError> {
    let interval_ms = input.u64()?;
    let count = input.count(8)?;
    let hashes = input.raw(count * 8)?.as_chunks::<8>().0.iter().map(|hash| u64::from_le_bytes(*hash));
    Ok(IdempotencyKeys { hashes: hashes.collect(), interval_ms })
}

fn read_metadata(input: &mut Reader<'_>) -> Result<(String, MetricMetadata), CodecError> {
    let family = input.str()?.to_owned();
    let kind = MetricKind::from_number(input.u8()?);
    Ok((family, MetricMetadata { kind, unit: input.str()?.to_owned(), help: input.str()?.to_owned() }))
}
