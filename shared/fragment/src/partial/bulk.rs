//! The binary encoding of lists, and of raw samples and exemplars with their labels.

use tricord_model::codec::{CodecError, Reader, Writer};
use tricord_model::downsampling::DownsamplingInfo;
use tricord_model::{Exemplar, Labels, Sample, SeriesPoints, allocation, decode_samples, encode_samples};

/// Writes the result type tag, the item count and the items.
pub(super) fn write_list<T>(
    kind: u8,
    items: &[T],
    out: &mut Writer<'_>,
    mut write_item: impl FnMut(&T, &mut Writer<'_>),
) {
    out.u8(kind);
    out.u64(items.len() as u64);
    for item in items {
        allocation::checkpoint();
        write_item(item, out);
    }
}

/// Reads the output of [`write_list`], after the caller has consumed the tag.
pub(super) fn read_list<T>(
    input: &mut Reader<'_>,
    mut read_item: impl FnMut(&mut Reader<'_>) -> Result<T, CodecError>,
) -> Result<Vec<T>, CodecError> {
    let count = input.count(1)?;
    (0..count).inspect(|_| allocation::checkpoint()).map(|_| read_item(input)).collect()
}

pub(super) fn encode_raw((labels, points): &(Labels, SeriesPoints), out: &mut Writer<'_>) {
    labels.encode(out);
    let samples: Vec<Sample> = points.iter().collect();
    encode_samples(&samples, out);
}

pub(super) fn decode_raw(input: &mut Reader<'_>) -> Result<(Labels, SeriesPoints), CodecError> {
    Ok((Labels::decode(input)?, decode_samples(input)?.into_iter().collect()))
}

/// Like [`encode_raw`], followed by the downsampling information, which is empty for a raw series.
pub(super) fn encode_downsampled(series: &(Labels, SeriesPoints), out: &mut Writer<'_>) {
    encode_raw(series, out);
    series.1.downsampling.as_deref().unwrap_or(&DownsamplingInfo::default()).encode(out);
}

pub(super) fn decode_downsampled(input: &mut Reader<'_>) -> Result<(Labels, SeriesPoints), CodecError> {
    let (labels, mut points) = decode_raw(input)?;
    let info = DownsamplingInfo::decode(input)?;
    points.downsampling = (!info.ranges.is_empty()).then(|| Box::new(info));
    Ok((labels, points))
}

pub(super) fn encode_exemplars((labels, exemplars): &(Labels, Vec<Exemplar>), out: &mut Writer<'_>) {
    labels.encode(out);
    tricord_model::encode_exemplars(exemplars, out);
}

pub(super) fn decode_exemplars(input: &mut Reader<'_>) -> Result<(Labels, Vec<Exemplar>), CodecError> {
    Ok((Labels::decode(input)?, tricord_model::decode_exemplars(input)?))
}
