//! The payload format of a WAL entry: the accepted part of a batch, with series identified by their ID in the
//! shard.
//!
//! The first entry that uses a series in an epoch *introduces* it by including its labels. Later entries have
//! only the ID. Series are encoded one at a time during validation, and decoded one at a time while the entry
//! is applied.

use std::borrow::Cow;

use bytes::Bytes;
use tricord_model::codec::{Reader, Writer};
use tricord_model::{
    Exemplar, Labels, MetricKind, MetricMetadata, PlainSamples, Sample, Tenant, decode_samples,
    decode_samples_into, encode_samples,
};
pub(crate) use tricord_model::{decode_exemplars, encode_exemplars};

use crate::Error;
use crate::signal::EVENTS;

/// The payload format version. Version 2 denotes a delete entry.
const VERSION: u8 = 3;
/// The format of entries that older versions left in the WAL. It has no [`IS_NEXT_ID`], [`IS_PLAIN`] or
/// [`IS_SINGLE`].
const OLD_VERSION: u8 = 1;
const HAS_LABELS: u8 = 1;
const IS_DELTA: u8 = 2;
const HAS_EXEMPLARS: u8 = 4;
/// The series ID is the previous ID plus one, and is omitted.
const IS_NEXT: u8 = 8;
/// The samples are floats without start timestamps.
const IS_PLAIN: u8 = 16;
/// The series has one plain sample. Its timestamp is omitted, and equals the first timestamp of the preceding
/// plain series.
const IS_SINGLE: u8 = 32;
/// The approximate encoded size of a series, which is usually its flags and one value.
const SERIES_BYTES: usize = 12;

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
    previous: i64,
    /// The first timestamp of the last plain series.
    t_ms: i64,
}

/// The contents of an entry other than its series.
#[derive(Debug, Default)]
pub(crate) struct Others<'a> {
    /// IDs of the series to evict. They are idle, and all of their data is flushed.
    pub(crate) evicted: Vec<u32>,
    /// New or changed metadata by metric family.
    pub(crate) metadata: Vec<(String, MetricMetadata)>,
    /// One section for each of the signals in [`EVENTS`].
    pub(crate) events: [Pieces<'a>; EVENTS.len()],
}

/// One signal's section of an entry, as chunks that are concatenated when the payload is encoded.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Pieces<'a>(pub(crate) Vec<Cow<'a, [u8]>>);

impl From<Vec<u8>> for Pieces<'_> {
    fn from(bytes: Vec<u8>) -> Self {
        Self(vec![bytes.into()])
    }
}

impl Pieces<'_> {
    pub(crate) fn len(&self) -> usize {
        self.0.iter().map(|piece| piece.len()).sum()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the bytes of a decoded section, which always consists of a single chunk.
    pub(crate) fn whole(&self) -> &[u8] {
        self.0.first().map_or(&[], |piece| piece)
    }
}

impl PayloadWriter {
    /// Creates a writer with capacity for about `series` series.
    pub(crate) fn with_capacity(series: usize) -> Self {
        Self { series: Vec::with_capacity(series * SERIES_BYTES), ..Self::default() }
    }

    /// Returns whether no series has been written.
    pub(crate) fn is_empty(&self) -> bool {
        self.count == 0
    }

    #[inline]
    fn head(&mut self, id: u32, labels: Option<&Labels>, flags: u8) -> Writer<'_> {
        self.count += 1;
        let step = i64::from(id) - self.previous;
        self.previous = i64::from(id);
        let next = if step == 1 { IS_NEXT } else { 0 };
        let mut out = Writer::new(&mut self.series);
        out.u8(flags | next | if labels.is_some() { HAS_LABELS } else { 0 });
        if next == 0 {
            out.i64(step);
        }
        if let Some(labels) = labels {
            labels.encode(&mut out);
        }
        out
    }

    /// Appends a series that has only plain float samples. There must be at least one.
    #[inline]
    pub(crate) fn plain(&mut self, id: u32, labels: Option<&Labels>, samples: PlainSamples<'_>) {
        let mut all = samples.iter();
        if let (1, Some((t_ms, value))) = (all.len(), all.next())
            && t_ms == self.t_ms
        {
            self.head(id, labels, IS_SINGLE).f64(value);
            return;
        }
        let mut previous = self.t_ms;
        let mut out = self.head(id, labels, IS_PLAIN);
        out.u64(samples.iter().len() as u64);
        for (t_ms, value) in samples.iter() {
            out.i64(t_ms.wrapping_sub(previous));
            out.f64(value);
            previous = t_ms;
        }
        self.t_ms = samples.iter().next().map_or(self.t_ms, |(t_ms, _)| t_ms);
    }

    /// Appends a series of any kind.
    pub(crate) fn series(&mut self, series: &PayloadSeries<'_>) {
        let PayloadSeries { id, labels, samples, increments, exemplars } = *series;
        let flag = |set: bool, bit: u8| if set { bit } else { 0 };
        let flags = flag(increments.is_some(), IS_DELTA) | flag(!exemplars.is_empty(), HAS_EXEMPLARS);
        let mut out = self.head(id, labels, flags);
        encode_samples(samples, &mut out);
        if let Some(increments) = increments {
            encode_samples(increments, &mut out);
        }
        if !exemplars.is_empty() {
            encode_exemplars(exemplars, &mut out);
        }
    }

    /// Returns the complete payload.
    pub(crate) fn finish(self, tenant: &Tenant, others: &Others<'_>) -> Bytes {
        let Others { evicted, metadata, events } = others;
        let events_len: usize = events.iter().map(Pieces::len).sum();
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
        // Omit trailing empty sections, so that older versions with fewer signals can still decode the entry.
        let sections = events.iter().rposition(|section| !section.is_empty()).map_or(1, |last| last + 1);
        for section in events.iter().take(sections) {
            out.u64(section.len() as u64);
            section.0.iter().for_each(|piece| out.raw(piece));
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
    left: usize,
    previous: i64,
    t_ms: i64,
    is_old: bool,
}

/// A series decoded from a payload. Its samples are returned separately.
#[derive(Debug, Default)]
pub(crate) struct AppliedSeries<'a> {
    /// The series ID in the shard.
    pub(crate) id: u32,
    /// The labels in the format of [`Labels::encode`], if this entry introduces the series.
    pub(crate) labels: Option<&'a [u8]>,
    /// For a delta series, the increments that were added, with their start and end times.
    pub(crate) increments: Option<Vec<Sample>>,
    pub(crate) exemplars: Vec<Exemplar>,
}

/// One float sample of a known series, without a start timestamp.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Single {
    /// The series ID in the shard.
    pub(crate) id: u32,
    pub(crate) t_ms: i64,
    pub(crate) value: f64,
}

impl<'a> PayloadReader<'a> {
    /// Decodes the fields that precede the series.
    pub(crate) fn new(bytes: &'a [u8]) -> Result<Self, Error> {
        let mut input = Reader::new(bytes);
        let is_old = match input.u8()? {
            VERSION => false,
            OLD_VERSION => true,
            _ => return Err(Error::corrupt("an entry has an unknown version: it may be of a newer build")),
        };
        let tenant = Tenant::new(input.str()?).map_err(|error| Error::corrupt(error.to_string()))?;
        let mut evicted = Vec::new();
        for _ in 0..input.count(1)? {
            evicted.push(input.u32()?);
        }
        let left = input.count(2)?;
        Ok(Self { tenant, evicted, input, left, previous: 0, t_ms: 0, is_old })
    }

    /// Decodes the next series if it has no labels and one plain sample, as most do. Returns `None` if no
    /// series remains or [`PayloadReader::next`] must decode it. This avoids building a [`DecodedSeries`],
    /// which would cost more than the decoding.
    #[inline]
    pub(crate) fn single(&mut self) -> Result<Option<Single>, Error> {
        let Some(left) = self.left.checked_sub(1) else { return Ok(None) };
        let mut input = self.input.clone();
        let flags = input.u8()?;
        if self.is_old || flags & !IS_NEXT != IS_SINGLE {
            return Ok(None);
        }
        let step = if flags == IS_SINGLE { input.i64()? } else { 1 };
        let value = input.f64()?;
        (self.input, self.left) = (input, left);
        Ok(Some(Single { id: self.step(step)?, t_ms: self.t_ms, value }))
    }

    /// Adds `id_delta` to the previous series ID and returns the result.
    #[inline]
    fn step(&mut self, step: i64) -> Result<u32, Error> {
        self.previous = self.previous.wrapping_add(step);
        u32::try_from(self.previous).map_err(|_| Error::corrupt("a series id is out of range"))
    }

    /// Decodes the next series and replaces the contents of `samples` with its samples.
    #[inline]
    pub(crate) fn next(&mut self, samples: &mut Vec<Sample>) -> Result<Option<AppliedSeries<'a>>, Error> {
        let Some(left) = self.left.checked_sub(1) else { return Ok(None) };
        self.left = left;
        let (id, flags) = self.read_head()?;
        let input = &mut self.input;
        let labels = if flags & HAS_LABELS != 0 { Some(Labels::skip(input)?) } else { None };
        samples.clear();
        if flags & IS_SINGLE != 0 {
            samples.push(Sample::float(self.t_ms, input.f64()?));
        } else if flags & IS_PLAIN != 0 {
            read_plain(input, &mut self.t_ms, samples)?;
        } else {
            decode_samples_into(input, samples)?;
        }
        let increments = if flags & IS_DELTA != 0 { Some(decode_samples(input)?) } else { None };
        let exemplars = if flags & HAS_EXEMPLARS != 0 { decode_exemplars(input)? } else { Vec::new() };
        Ok(Some(AppliedSeries { id, labels, increments, exemplars }))
    }

    /// Decodes the ID and flags of the next series.
    #[inline]
    fn read_head(&mut self) -> Result<(u32, u8), Error> {
        let input = &mut self.input;
        let (step, flags) = if self.is_old {
            (input.i64()?, input.u8()? & (HAS_LABELS | IS_DELTA | HAS_EXEMPLARS))
        } else {
            let flags = input.u8()?;
            (if flags & IS_NEXT != 0 { 1 } else { input.i64()? }, flags)
        };
        Ok((self.step(step)?, flags))
    }

    /// Decodes the sections that follow the series. All series must have been read.
    pub(crate) fn finish(mut self) -> Result<Others<'a>, Error> {
        let input = &mut self.input;
        let mut others = Others { evicted: self.evicted, ..Others::default() };
        for _ in 0..input.count(4)? {
            others.metadata.push(decode_metadata(input)?);
        }
        for (section, at) in others.events.iter_mut().zip(0..) {
            if at == 0 || !input.is_empty() {
                *section = Pieces(vec![input.bytes()?.into()]);
            }
        }
        if self.left == 0 && input.is_empty() {
            Ok(others)
        } else {
            Err(Error::corrupt("bytes follow the end of an entry"))
        }
    }
}

/// Decodes plain float samples and sets `base_ms` to the timestamp of the first.
fn read_plain(input: &mut Reader<'_>, t_ms: &mut i64, samples: &mut Vec<Sample>) -> Result<(), Error> {
    let count = input.count(9)?;
    let mut previous = *t_ms;
    samples.reserve(count);
    for _ in 0..count {
        previous = previous.wrapping_add(input.i64()?);
        samples.push(Sample::float(previous, input.f64()?));
    }
    *t_ms = samples.first().map_or(*t_ms, |first| first.t_ms);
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
    type Series = Vec<(u32, Option<Labels>, Vec<Sample>)>;

    fn read(bytes: &[u8]) -> Result<(Series, Others<'_>), Error> {
        let mut payload = PayloadReader::new(bytes)?;
        let (mut all, mut samples) = (Vec::new(), Vec::new());
        loop {
            while let Some(Single { id, t_ms, value }) = payload.single()? {
                all.push((id, None, vec![Sample::float(t_ms, value)]));
            }
            let Some(series) = payload.next(&mut samples)? else { break };
            let labels = series.labels.map(Labels::decode_all).transpose()?;
            all.push((series.id, labels, samples.clone()));
        }
        Ok((all, payload.finish()?))
    }

    fn example() -> (Vec<u8>, Series) {
        let labels = Labels::from_pairs([("__name__", "up"), ("long", &"x".repeat(300))]);
        let floats = vec![Sample::float(-7, -0.0), Sample::float(1_700_000_000_000, 2.5)];
        let started = vec![Sample { start_ms: 4, ..Sample::float(9, 1.0) }];
        let batch = Batch {
            series: vec![SeriesBatch { samples: floats.clone(), ..SeriesBatch::default() }],
            ..Batch::default()
        };
        let encoded = batch.encode();
        let view = BatchView::read(&encoded).unwrap();
        let plain = view.series[0].only_plain().unwrap();
        let mut out = PayloadWriter::with_capacity(1);
        out.plain(900, Some(&labels), plain);
        out.plain(3, None, plain);
        let exemplar = Exemplar { labels: labels.clone(), t_ms: 5, value: 1.0 };
        out.series(&PayloadSeries {
            id: 4,
            labels: None,
            samples: &started,
            increments: Some(&started),
            exemplars: &[exemplar],
        });
        let metadata = vec![("up".to_owned(), MetricMetadata::default())];
        let others = Others { evicted: vec![1, 70_000], metadata, ..Others::default() };
        let bytes = out.finish(&Tenant::default(), &others).to_vec();
        let expected = vec![(900, Some(labels), floats.clone()), (3, None, floats), (4, None, started)];
        (bytes, expected)
    }

    #[test]
    fn series_of_one_scrape_take_nine_bytes_each() {
        let sample =
            |value| SeriesBatch { samples: vec![Sample::float(70_000, value)], ..SeriesBatch::default() };
        let series = (0..100).map(|n| sample(f64::from(n))).collect();
        let encoded = Batch { series, ..Batch::default() }.encode();
        let mut out = PayloadWriter::with_capacity(100);
        for (id, one) in BatchView::read(&encoded).unwrap().series.iter().enumerate() {
            out.plain(id as u32, None, one.only_plain().unwrap());
        }
        let bytes = out.finish(&Tenant::default(), &Others::default());
        assert!(bytes.len() < 100 * 9 + 40, "{}", bytes.len());
        let (series, _) = read(&bytes).unwrap();
        let expected = (0..100).map(|n| (n, None, vec![Sample::float(70_000, f64::from(n))]));
        assert_eq!(series, expected.collect::<Vec<_>>());
    }

    #[test]
    fn entries_of_older_builds_are_read() {
        let mut bytes = Vec::new();
        let out = &mut Writer::new(&mut bytes);
        out.u8(1);
        out.str("default");
        out.u64(0);
        out.u64(2);
        let samples = [Sample::float(5, 1.5), Sample { start_ms: 3, ..Sample::float(9, 2.5) }];
        for step in [7, 1] {
            out.i64(step);
            out.u8(0);
            encode_samples(&samples, out);
        }
        out.u64(0);
        out.bytes(&[]);
        let (series, _) = read(&bytes).unwrap();
        assert_eq!(series, [(7, None, samples.to_vec()), (8, None, samples.to_vec())]);
    }

    #[test]
    fn an_entry_comes_back_as_it_was() {
        let (bytes, expected) = example();
        let (series, others) = read(&bytes).unwrap();
        assert_eq!(series, expected);
        assert_eq!((others.evicted, others.metadata.len(), others.events[0].len()), (vec![1, 70_000], 1, 0));
    }

    #[test]
    fn every_cut_is_noticed_and_no_damage_is_a_panic() {
        let (bytes, _) = example();
        for at in 0..bytes.len() {
            assert!(read(&bytes[..at]).is_err(), "cut at {at}");
            for bits in [1, 0x80, 0xff] {
                let mut damaged = bytes.clone();
                damaged[at] ^= bits;
                let _ = read(&damaged);
            }
        }
    }
}
