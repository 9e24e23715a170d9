//! The payload format of a WAL entry: the accepted part of a batch, with series identified by their ID in the
//! shard.
//!
//! The first entry that uses a series in an epoch *introduces* it by including its labels. Later entries have
//! only the ID. Series are encoded one at a time during validation, and decoded one at a time while the entry
//! is applied.

use bytes::Bytes;
use tricord_model::codec::{Reader, Writer};
use tricord_model::{
    Exemplar, Labels, MetricKind, MetricMetadata, PlainSamples, Sample, Tenant, decode_exemplars,
    decode_samples, decode_samples_into, encode_exemplars, encode_samples,
};

use crate::Error;
use crate::ingest::SectionChunks;
use crate::metrics::table::SingleSample;

/// The payload format version. Version 2 denotes a delete entry.
const VERSION: u8 = 3;
const HAS_LABELS: u8 = 1;
const IS_DELTA: u8 = 2;
const HAS_EXEMPLARS: u8 = 4;
/// The series ID is the previous ID plus one, and is omitted.
const IS_NEXT_ID: u8 = 8;
/// The samples are floats without start timestamps.
const IS_PLAIN: u8 = 16;
/// The series has one plain sample. Its timestamp is omitted, and equals the first timestamp of the preceding
/// plain series.
const IS_SINGLE: u8 = 32;
/// The approximate encoded size of a series, which is usually its flags and one value.
const TYPICAL_SERIES_BYTES: usize = 12;

/// A series to encode in a payload.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PayloadSeries<'a> {
    /// The series ID in the shard.
    pub(crate) id: u32,
    /// The labels, if this entry introduces the series.
    pub(crate) labels: Option<&'a Labels>,
    /// The samples. For a delta series, these are the resulting totals.
    pub(crate) samples: &'a [Sample],
    /// For a delta series, the increments that were added, with their start and end times.
    pub(crate) increments: Option<&'a [Sample]>,
    pub(crate) exemplars: &'a [Exemplar],
}

/// Encodes the payload of an entry, one series at a time.
#[derive(Debug, Default)]
pub(crate) struct PayloadWriter {
    series: Vec<u8>,
    count: u64,
    previous_id: i64,
    /// The first timestamp of the last plain series.
    base_ms: i64,
}

/// The contents of an entry other than its series.
#[derive(Debug, Default)]
pub(crate) struct NonSeriesSections<'a> {
    /// IDs of the series to evict. They are idle, and all of their data is flushed.
    pub(crate) evicted: Vec<u32>,
    /// New or changed metadata by metric family.
    pub(crate) metadata: Vec<(String, MetricMetadata)>,
    /// The sections of traces, logs and profiles, in this order.
    pub(crate) events: [SectionChunks<'a>; 3],
}

impl NonSeriesSections<'_> {
    /// Returns whether the entry has nothing but series.
    pub(crate) fn is_empty(&self) -> bool {
        let Self { evicted, metadata, events } = self;
        evicted.is_empty() && metadata.is_empty() && events.iter().all(SectionChunks::is_empty)
    }
}

impl PayloadWriter {
    /// Creates a writer with capacity for about `series` series.
    pub(crate) fn with_capacity(series: usize) -> Self {
        Self { series: Vec::with_capacity(series * TYPICAL_SERIES_BYTES), ..Self::default() }
    }

    /// Returns whether no series has been written.
    pub(crate) fn is_empty(&self) -> bool {
        self.count == 0
    }

    #[inline]
    fn write_header(&mut self, id: u32, labels: Option<&Labels>, flags: u8) -> Writer<'_> {
        self.count += 1;
        let id_delta = i64::from(id) - self.previous_id;
        self.previous_id = i64::from(id);
        let next_id_flag = if id_delta == 1 { IS_NEXT_ID } else { 0 };
        let mut out = Writer::new(&mut self.series);
        out.u8(flags | next_id_flag | if labels.is_some() { HAS_LABELS } else { 0 });
        if next_id_flag == 0 {
            out.i64(id_delta);
        }
        if let Some(labels) = labels {
            labels.encode(&mut out);
        }
        out
    }

    /// Appends a series that has only plain float samples. There must be at least one.
    #[inline]
    pub(crate) fn write_plain(&mut self, id: u32, labels: Option<&Labels>, samples: PlainSamples<'_>) {
        let mut iter = samples.iter();
        if let (1, Some((t_ms, value))) = (iter.len(), iter.next())
            && t_ms == self.base_ms
        {
            self.write_header(id, labels, IS_SINGLE).f64(value);
            return;
        }
        let mut previous_ms = self.base_ms;
        let mut out = self.write_header(id, labels, IS_PLAIN);
        out.u64(samples.iter().len() as u64);
        for (t_ms, value) in samples.iter() {
            out.i64(t_ms.wrapping_sub(previous_ms));
            out.f64(value);
            previous_ms = t_ms;
        }
        self.base_ms = samples.iter().next().map_or(self.base_ms, |(t_ms, _)| t_ms);
    }

    /// Appends a series of any kind.
    pub(crate) fn write_series(&mut self, series: &PayloadSeries<'_>) {
        let PayloadSeries { id, labels, samples, increments, exemplars } = *series;
        let flag = |set: bool, bit: u8| if set { bit } else { 0 };
        let flags = flag(increments.is_some(), IS_DELTA) | flag(!exemplars.is_empty(), HAS_EXEMPLARS);
        let mut out = self.write_header(id, labels, flags);
        encode_samples(samples, &mut out);
        if let Some(increments) = increments {
            encode_samples(increments, &mut out);
        }
        if !exemplars.is_empty() {
            encode_exemplars(exemplars, &mut out);
        }
    }

    /// Returns the complete payload.
    pub(crate) fn finish(self, tenant: &Tenant, sections: &NonSeriesSections<'_>) -> Bytes {
        let NonSeriesSections { evicted, metadata, events } = sections;
        let events_len: usize = events.iter().map(SectionChunks::len).sum();
        let mut bytes = Vec::with_capacity(self.series.len() + events_len + tenant.as_str().len() + 64);
        let out = &mut Writer::new(&mut bytes);
        out.u8(VERSION);
        out.str(tenant.as_str());

        out.u64(evicted.len() as u64);
        evicted.iter().for_each(|id| out.u64(u64::from(*id)));
        out.u64(self.count);
        out.raw(&self.series);
        out.u64(metadata.len() as u64);
        for (family, metadata) in metadata {
            encode_metadata(family, metadata, out);
        }

        // Omit trailing empty sections, which the reader treats as empty.
        let section_count = events.iter().rposition(|section| !section.is_empty()).map_or(1, |last| last + 1);
        for section in events.iter().take(section_count) {
            out.u64(section.len() as u64);
            section.0.iter().for_each(|chunk| out.raw(chunk));
        }
        Bytes::from(bytes)
    }
}

/// Decodes a payload that a [`PayloadWriter`] encoded.
pub(crate) struct PayloadReader<'a> {
    /// The tenant that owns the data.
    pub(crate) tenant: Tenant,
    evicted: Vec<u32>,
    input: Reader<'a>,
    remaining_series: usize,
    previous_id: i64,
    base_ms: i64,
}

/// A series decoded from a payload. Its samples are returned separately.
#[derive(Debug, Default)]
pub(crate) struct DecodedSeries<'a> {
    /// The series ID in the shard.
    pub(crate) id: u32,
    /// The labels in the format of [`Labels::encode`], if this entry introduces the series.
    pub(crate) labels: Option<&'a [u8]>,
    /// For a delta series, the increments that were added, with their start and end times.
    pub(crate) increments: Option<Vec<Sample>>,
    pub(crate) exemplars: Vec<Exemplar>,
}

impl<'a> PayloadReader<'a> {
    /// Decodes the fields that precede the series.
    pub(crate) fn new(bytes: &'a [u8]) -> Result<Self, Error> {
        let mut input = Reader::new(bytes);
        if input.u8()? != VERSION {
            return Err(Error::corrupt(
                "WAL entry has an unknown format version; it may have been written by a newer release",
            ));
        }

        let tenant =
            Tenant::from_internal_name(input.str()?).map_err(|error| Error::corrupt(error.to_string()))?;
        let mut evicted = Vec::new();
        for _ in 0..input.count(1)? {
            evicted.push(input.u32()?);
        }
        let remaining_series = input.count(2)?;
        Ok(Self { tenant, evicted, input, remaining_series, previous_id: 0, base_ms: 0 })
    }

    /// Decodes the next series if it has no labels and one plain sample, as most do. Returns `None` if no
    /// series remains or [`PayloadReader::next`] must decode it. This avoids building a [`DecodedSeries`],
    /// which would cost more than the decoding.
    // A result that is returned through memory stalls store forwarding in the caller's loop.
    #[inline(always)]
    pub(crate) fn next_single_sample(&mut self) -> Result<Option<SingleSample>, Error> {
        let Some(remaining_series) = self.remaining_series.checked_sub(1) else { return Ok(None) };
        let mut input = self.input.clone();
        let flags = input.u8()?;
        if !matches!(flags & !IS_NEXT_ID, IS_SINGLE | IS_PLAIN) {
            return Ok(None);
        }

        let id_delta = if flags & IS_NEXT_ID == 0 { input.i64()? } else { 1 };
        if flags & IS_PLAIN != 0 {
            let 1 = input.u64()? else { return Ok(None) };
            self.base_ms = self.base_ms.wrapping_add(input.i64()?);
        }
        let value = input.f64()?;
        (self.input, self.remaining_series) = (input, remaining_series);
        Ok(Some(SingleSample { id: self.advance_id(id_delta)?, t_ms: self.base_ms, value }))
    }

    /// Adds `id_delta` to the previous series ID and returns the result.
    #[inline]
    fn advance_id(&mut self, id_delta: i64) -> Result<u32, Error> {
        self.previous_id = self.previous_id.wrapping_add(id_delta);
        u32::try_from(self.previous_id).map_err(|_| Error::corrupt("series ID is out of range"))
    }

    /// Decodes the next series and replaces the contents of `samples` with its samples.
    #[inline]
    pub(crate) fn next(&mut self, samples: &mut Vec<Sample>) -> Result<Option<DecodedSeries<'a>>, Error> {
        let Some(remaining_series) = self.remaining_series.checked_sub(1) else { return Ok(None) };
        self.remaining_series = remaining_series;
        let (id, flags) = self.read_header()?;
        let input = &mut self.input;
        let labels = if flags & HAS_LABELS != 0 { Some(Labels::skip(input)?) } else { None };
        samples.clear();
        if flags & IS_SINGLE != 0 {
            samples.push(Sample::float(self.base_ms, input.f64()?));
        } else if flags & IS_PLAIN != 0 {
            read_plain(input, &mut self.base_ms, samples)?;
        } else {
            decode_samples_into(input, samples)?;
        }
        let increments = if flags & IS_DELTA != 0 { Some(decode_samples(input)?) } else { None };
        let exemplars = if flags & HAS_EXEMPLARS != 0 { decode_exemplars(input)? } else { Vec::new() };
        Ok(Some(DecodedSeries { id, labels, increments, exemplars }))
    }

    /// Like [`PayloadReader::next`], but first skips the series that [`PayloadReader::next_single_sample`]
    /// decodes.
    pub(crate) fn next_skipping_single_samples(
        &mut self,
        samples: &mut Vec<Sample>,
    ) -> Result<Option<DecodedSeries<'a>>, Error> {
        while self.next_single_sample()?.is_some() {}
        self.next(samples)
    }

    /// Decodes the ID and flags of the next series.
    #[inline]
    fn read_header(&mut self) -> Result<(u32, u8), Error> {
        let flags = self.input.u8()?;
        let id_delta = if flags & IS_NEXT_ID != 0 { 1 } else { self.input.i64()? };
        Ok((self.advance_id(id_delta)?, flags))
    }

    /// Decodes the sections that follow the series. All series must have been read.
    pub(crate) fn finish(mut self) -> Result<NonSeriesSections<'a>, Error> {
        let input = &mut self.input;
        let mut sections = NonSeriesSections { evicted: self.evicted, ..NonSeriesSections::default() };
        for _ in 0..input.count(4)? {
            sections.metadata.push(decode_metadata(input)?);
        }
        for (section, index) in sections.events.iter_mut().zip(0..) {
            if index == 0 || !input.is_empty() {
                *section = SectionChunks(vec![input.bytes()?.into()]);
            }
        }
        if self.remaining_series == 0 && input.is_empty() {
            Ok(sections)
        } else {
            Err(Error::corrupt("trailing bytes after WAL entry payload"))
        }
    }
}

/// Decodes plain float samples and sets `base_ms` to the timestamp of the first.
fn read_plain(input: &mut Reader<'_>, base_ms: &mut i64, samples: &mut Vec<Sample>) -> Result<(), Error> {
    let count = input.count(9)?;
    let mut previous_ms = *base_ms;
    samples.reserve(count);
    for _ in 0..count {
        previous_ms = previous_ms.wrapping_add(input.i64()?);
        samples.push(Sample::float(previous_ms, input.f64()?));
    }
    *base_ms = samples.first().map_or(*base_ms, |first| first.t_ms);
    Ok(())
}

/// Encodes the metadata of a metric family.
pub(crate) fn encode_metadata(family: &str, metadata: &MetricMetadata, out: &mut Writer<'_>) {
    out.str(family);
    out.u8(metadata.kind as u8);
    out.str(&metadata.unit);
    out.str(&metadata.help);
}

/// Decodes the output of [`encode_metadata`].
pub(crate) fn decode_metadata(input: &mut Reader<'_>) -> Result<(String, MetricMetadata), Error> {
    let family = input.str()?.to_owned();
    let kind = MetricKind::from_number(input.u8()?);
    Ok((family, MetricMetadata { kind, unit: input.str()?.to_owned(), help: input.str()?.to_owned() }))
}

#[cfg(test)]
mod tests {
    use tricord_model::{Batch, BatchView, SeriesBatch};

    use super::*;

    /// The ID, labels (if the series is introduced) and samples of each series.
    type TestSeries = Vec<(u32, Option<Labels>, Vec<Sample>)>;

    fn read(bytes: &[u8]) -> Result<(TestSeries, NonSeriesSections<'_>), Error> {
        let mut payload = PayloadReader::new(bytes)?;
        let (mut all_series, mut samples) = (Vec::new(), Vec::new());
        loop {
            while let Some(SingleSample { id, t_ms, value }) = payload.next_single_sample()? {
                all_series.push((id, None, vec![Sample::float(t_ms, value)]));
            }
            let Some(series) = payload.next(&mut samples)? else { break };
            let labels = series.labels.map(Labels::decode_all).transpose()?;
            all_series.push((series.id, labels, samples.clone()));
        }
        Ok((all_series, payload.finish()?))
    }

    fn example() -> (Vec<u8>, TestSeries) {
        let labels = Labels::from_pairs([("__name__", "up"), ("long", &"x".repeat(300))]);
        let floats = vec![Sample::float(-7, -0.0), Sample::float(1_700_000_000_000, 2.5)];
        let with_start = vec![Sample { start_ms: 4, ..Sample::float(9, 1.0) }];
        let batch = Batch {
            series: vec![SeriesBatch { samples: floats.clone(), ..SeriesBatch::default() }],
            ..Batch::default()
        };
        let encoded = batch.encode();
        let view = BatchView::read(&encoded).unwrap();
        let plain = view.series[0].as_plain_samples().unwrap();
        let mut out = PayloadWriter::with_capacity(1);
        out.write_plain(900, Some(&labels), plain);
        out.write_plain(3, None, plain);
        let exemplar = Exemplar { labels: labels.clone(), t_ms: 5, value: 1.0 };
        out.write_series(&PayloadSeries {
            id: 4,
            labels: None,
            samples: &with_start,
            increments: Some(&with_start),
            exemplars: &[exemplar],
        });
        let metadata = vec![("up".to_owned(), MetricMetadata::default())];
        let sections =
            NonSeriesSections { evicted: vec![1, 70_000], metadata, ..NonSeriesSections::default() };
        let bytes = out.finish(&Tenant::default(), &sections).to_vec();
        let expected = vec![(900, Some(labels), floats.clone()), (3, None, floats), (4, None, with_start)];
        (bytes, expected)
    }

    #[test]
    fn series_of_one_scrape_use_nine_bytes_each() {
        let sample =
            |value| SeriesBatch { samples: vec![Sample::float(70_000, value)], ..SeriesBatch::default() };
        let series = (0..100).map(|n| sample(f64::from(n))).collect();
        let encoded = Batch { series, ..Batch::default() }.encode();
        let mut out = PayloadWriter::with_capacity(100);
        for (id, view) in BatchView::read(&encoded).unwrap().series.iter().enumerate() {
            out.write_plain(id as u32, None, view.as_plain_samples().unwrap());
        }
        let bytes = out.finish(&Tenant::default(), &NonSeriesSections::default());
        assert!(bytes.len() < 100 * 9 + 40, "{}", bytes.len());
        let (series, _) = read(&bytes).unwrap();
        let expected = (0..100).map(|n| (n, None, vec![Sample::float(70_000, f64::from(n))]));
        assert_eq!(series, expected.collect::<Vec<_>>());
    }

    #[test]
    fn payload_round_trips() {
        let (bytes, expected) = example();
        let (series, sections) = read(&bytes).unwrap();
        assert_eq!(series, expected);
        assert_eq!(
            (sections.evicted, sections.metadata.len(), sections.events[0].len()),
            (vec![1, 70_000], 1, 0)
        );
    }

    #[test]
    fn rejects_truncation_and_never_panics_on_corruption() {
        let (bytes, _) = example();
        for offset in 0..bytes.len() {
            assert!(read(&bytes[..offset]).is_err(), "truncated to {offset} bytes");
            for bits in [1, 0x80, 0xff] {
                let mut corrupted = bytes.clone();
                corrupted[offset] ^= bits;
                let _ = read(&corrupted);
            }
        }
    }
}
