//! Reads the series of one generation: the label index, value and timestamp blocks, and exemplars.
//!
//! A series is identified by its *position*, which is its rank in the generation's order by metric name and
//! labels.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use roaring::RoaringBitmap;
use tricord_model::codec::Reader as In;
use tricord_model::{Exemplar, Labels, MatchOp, Matcher};

use super::flush::{SERIES_PER_INDEX_BLOCK, VERSION};
use super::values;
use crate::Error;
use crate::block::{postings, times, unpack};
use crate::shard::payload::decode_exemplars;
use crate::window::cache::{Kind, Place, Row, Times};
use crate::window::disk::GenerationReader;
use crate::window::keys::{self, Section};
use crate::window::source::StoredValue;

/// Receives a label value and its encoded postings. Returns whether to continue.
type VisitValue<'v> = &'v mut dyn FnMut(&str, &[u8]) -> Result<bool, Error>;
/// Receives a label name, a value and their encoded postings. Returns whether to continue.
type VisitPair<'v> = &'v mut dyn FnMut(&str, &str, &[u8]) -> Result<bool, Error>;

/// The series of a generation that match a selector.
pub(crate) enum Chosen {
    /// The series with their decoded labels.
    Rows(Arc<Vec<Row>>),
    /// Only the series positions, because there are too many series to cache their labels.
    Many(Arc<RoaringBitmap>),
}

/// A series in an index block: its labels and the location of its values.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Found<'b> {
    pub(crate) place: Place,
    /// The labels in the format of [`Labels::encode`].
    labels: &'b [u8],
}

impl Found<'_> {
    /// Calls `visit` with each label name and value, without allocating.
    pub(crate) fn pairs(&self, visit: &mut dyn FnMut(&str, &str)) -> Result<(), Error> {
        let input = &mut In::new(self.labels);
        for _ in 0..input.count(2)? {
            visit(input.str()?, input.str()?);
        }
        Ok(())
    }

    pub(crate) fn labels(&self) -> Result<Labels, Error> {
        Ok(Labels::decode(&mut In::new(self.labels))?)
    }

    /// Converts the series to a row. Decodes the labels only if `cached_labels` has none for their
    /// fingerprint.
    pub(crate) fn row_with(&self, known: &mut dyn FnMut(u128) -> Option<Labels>) -> Result<Row, Error> {
        let fingerprint = Labels::fingerprint_of_encoded(self.labels);
        let labels = known(fingerprint).map_or_else(|| self.labels(), Ok)?;
        Ok(Row { fingerprint, labels, place: self.place })
    }

    /// Converts the series to a row, using labels that the caller has already decoded.
    pub(crate) fn row(&self, labels: Labels) -> Row {
        let fingerprint = Labels::fingerprint_of_encoded(self.labels);
        Row { fingerprint, labels, place: self.place }
    }
}

impl<'a> GenerationReader<'a> {
    /// Reads a value block through the cache.
    pub(crate) fn value_block(&self, number: u32) -> Result<Arc<values::Block>, Error> {
        let key = self.key(Kind::Block).number(u64::from(number)).finish();
        self.told(self.cache.block(key, || {
            let block = values::Block::open(&self.block(keys::DATA, Section::Values, number)?)?;
            self.bytes.fetch_add(block.bytes() as u64, Ordering::Relaxed);
            Ok(block)
        }))
    }

    /// Reads a timestamp block through the cache.
    pub(crate) fn time_block(&self, number: u32) -> Result<Arc<Times>, Error> {
        let key = self.key(Kind::Times).number(u64::from(number)).finish();
        let section = if self.is_merged() { Section::LongTimes } else { Section::Times };
        self.told(self.cache.times(key, || times::decode(&self.block(keys::DATA, section, number)?)))
    }

    /// Returns the number of columns in a timestamp block.
    pub(crate) fn columns_per_block(&self) -> usize {
        if self.is_merged() { times::LONG_COLUMNS_PER_BLOCK } else { times::COLUMNS_PER_BLOCK }
    }

    /// Returns the series that satisfy all matchers, sorted by position. `cached_labels` looks up already
    /// decoded labels by fingerprint.
    ///
    /// If there are too many series to cache, their labels are not decoded, because most of them may have no
    /// samples in the query range.
    pub(crate) fn rows(
        &self,
        matchers: &[Matcher],
        mut known: impl FnMut(u128) -> Option<Labels>,
    ) -> Result<Chosen, Error> {
        let key = self.chosen(Kind::Rows, matchers);
        if let Some(rows) = self.cache.known_rows(key) {
            return Ok(Chosen::Rows(rows));
        }
        let places = self.places(matchers)?;
        if places.len() > self.cache.most_rows() {
            return Ok(Chosen::Many(places));
        }
        let rows = self.cache.rows(key, || {
            let mut rows = Vec::with_capacity(places.len() as usize);
            self.series(&places, &mut |_, found| {
                rows.push(found.row_with(&mut known)?);
                Ok(())
            })?;
            Ok(rows)
        });
        rows.map(Chosen::Rows)
    }

    /// Returns the positions of the series that satisfy all matchers. This is a cached
    /// [`GenerationReader::select`].
    pub(crate) fn places(&self, matchers: &[Matcher]) -> Result<Arc<RoaringBitmap>, Error> {
        self.cache.places(self.chosen(Kind::Places, matchers), || self.select(matchers))
    }

    fn chosen(&self, kind: Kind, matchers: &[Matcher]) -> u128 {
        let mut key = self.key(kind);
        for matcher in matchers {
            key.matcher(matcher);
        }
        key.finish()
    }

    /// Returns the number of series in the generation.
    pub(crate) fn series_count(&self) -> Result<u32, Error> {
        let Some(header) = self.get(keys::INDEX, &keys::section(self.prefix(), Section::Header))? else {
            return Ok(0);
        };
        let input = &mut In::new(&header);
        if input.u8()? != VERSION {
            return Err(Error::corrupt("an index has an unknown version: it may be of a newer build"));
        }
        Ok(input.u32()?)
    }

    /// Returns the positions of the series that satisfy all matchers.
    pub(crate) fn select(&self, matchers: &[Matcher]) -> Result<RoaringBitmap, Error> {
        // Apply equality matchers first, because they are the cheapest and most selective.
        let is_equal = |matcher: &&Matcher| matcher.op == MatchOp::Equal && !matcher.value.is_empty();
        let mut narrowed: Option<RoaringBitmap> = None;
        for matcher in matchers.iter().filter(is_equal) {
            let key = keys::label_value(self.prefix(), &matcher.name, &matcher.value);
            let Some(ids) = self.get(keys::INDEX, &key)? else { return Ok(RoaringBitmap::new()) };
            let mut ids = postings::decode(&ids)?;
            if let Some(all) = narrowed {
                ids &= all;
            }
            if ids.is_empty() {
                return Ok(ids);
            }
            narrowed = Some(ids);
        }
        let mut all = match narrowed {
            Some(ids) => ids,
            None => {
                let mut all = RoaringBitmap::new();
                all.insert_range(0..self.series_count()?);
                all
            }
        };
        let others = matchers.iter().filter(|matcher| !is_equal(matcher));
        for matcher in others {
            if all.is_empty() {
                return Ok(all);
            }
            // A missing label has the empty value. If the matcher accepts that, subtract the series that do
            // not match instead of intersecting with the series that do.
            let takes_empty = matcher.matches_empty();
            let mut touched = RoaringBitmap::new();
            self.values(&matcher.name, &mut |value, ids| {
                if matcher.matches(value) != takes_empty {
                    touched |= postings::decode(ids)?;
                }
                Ok(true)
            })?;
            if takes_empty {
                all -= touched;
            } else {
                all &= touched;
            }
        }
        Ok(all)
    }

    /// Visits the values of a label and their postings in sorted order.
    pub(crate) fn values(&self, name: &str, visit: VisitValue<'_>) -> Result<(), Error> {
        let prefix = keys::label_name(self.prefix(), name);
        self.scan(keys::INDEX, &prefix, &keys::after(&prefix), &mut |key, ids| {
            let value = std::str::from_utf8(key.get(prefix.len()..).unwrap_or_default());
            visit(value.map_err(|_| Error::corrupt("a label value is not UTF-8"))?, ids)
        })
    }

    /// Visits all label pairs and their postings in sorted order.
    pub(crate) fn pairs(&self, visit: VisitPair<'_>) -> Result<(), Error> {
        let prefix = keys::section(self.prefix(), Section::Postings);
        self.scan(keys::INDEX, &prefix, &keys::after(&prefix), &mut |key, ids| {
            let pair = keys::parse_label(key.get(prefix.len()..).unwrap_or_default());
            let (name, value) = pair.ok_or_else(|| Error::corrupt("a key of the index is malformed"))?;
            visit(&name, value, ids)
        })
    }

    /// Visits the label names in sorted order until `visit` returns `false`. Seeks past the values of each
    /// label.
    pub(crate) fn names(&self, visit: &mut dyn FnMut(&str) -> Result<bool, Error>) -> Result<(), Error> {
        let prefix = keys::section(self.prefix(), Section::Postings);
        // The visitor's errors are not corruption of this generation, so they bypass `told`.
        let mut visited = Ok(true);
        let scanned = self.source()?.skip_scan(keys::INDEX, &prefix, &keys::after(&prefix), &mut |key| {
            let pair = keys::parse_label(key.get(prefix.len()..).unwrap_or_default());
            let (name, _) = pair.ok_or_else(|| Error::corrupt("a key of the index is malformed"))?;
            visited = visit(&name);
            Ok(matches!(visited, Ok(true)).then(|| keys::after(&keys::label_name(self.prefix(), &name))))
        });
        self.told(scanned)?;
        visited.map(|_| ())
    }

    /// Visits the series at the given positions in ascending order.
    pub(crate) fn series(
        &self,
        ids: &RoaringBitmap,
        visit: &mut dyn FnMut(u32, Found<'_>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut open: Option<(u32, StoredValue<'a>)> = None;
        for id in ids {
            let number = id / SERIES_PER_INDEX_BLOCK;
            let block = match open.take() {
                Some((open, block)) if open == number => block,
                _ => self.block(keys::INDEX, Section::Series, number)?,
            };
            visit(id, self.told(series_in(&block, (id % SERIES_PER_INDEX_BLOCK) as usize))?)?;
            open = Some((number, block));
        }
        Ok(())
    }

    /// Reads a block of the series index.
    pub(crate) fn series_block(&self, number: u32) -> Result<StoredValue<'a>, Error> {
        self.block(keys::INDEX, Section::Series, number)
    }

    /// Decodes the labels of the series at `position` from the index block that contains it.
    pub(crate) fn labels_in(&self, block: &[u8], place: u32) -> Result<Labels, Error> {
        let found = series_in(block, (place % SERIES_PER_INDEX_BLOCK) as usize);
        self.told(found.and_then(|found| found.labels()))
    }

    /// Visits the exemplars of the series at the given positions in ascending order.
    pub(crate) fn exemplars(
        &self,
        ids: &RoaringBitmap,
        visit: &mut dyn FnMut(u32, Vec<Exemplar>),
    ) -> Result<(), Error> {
        let prefix = keys::section(self.prefix(), Section::Exemplars);
        self.scan(keys::DATA, &prefix, &keys::after(&prefix), &mut |_, block| {
            self.bytes.fetch_add(block.len() as u64, Ordering::Relaxed);
            exemplars_in(block)?
                .into_iter()
                .filter(|(id, _)| ids.contains(*id))
                .for_each(|(id, of)| visit(id, of));
            Ok(true)
        })
    }
}

/// Decodes an exemplar block into series positions, in ascending order, and their exemplars.
pub(crate) fn exemplars_in(block: &[u8]) -> Result<Vec<(u32, Vec<Exemplar>)>, Error> {
    let body = unpack(VERSION, block, "exemplar")?;
    let input = &mut In::new(&body);
    let mut all = Vec::new();
    while !input.is_empty() {
        all.push((input.u32()?, decode_exemplars(input)?));
    }
    Ok(all)
}

/// Returns the series in a slot of an index block.
pub(crate) fn series_in(block: &[u8], at: usize) -> Result<Found<'_>, Error> {
    let damaged = || Error::corrupt("a block of the index is malformed");
    let (version, rest) = block.split_first().ok_or_else(damaged)?;
    if *version != VERSION {
        return Err(Error::corrupt(
            "a block of the index has an unknown version: it may be of a newer build",
        ));
    }
    let (count, rest) = rest.split_first_chunk::<2>().ok_or_else(damaged)?;
    let count = usize::from(u16::from_le_bytes(*count));
    let (offsets, body) = rest.split_at_checked(count * 4).ok_or_else(damaged)?;
    let offset =
        |at: usize| offsets.get(at * 4..)?.first_chunk::<4>().map(|le| u32::from_le_bytes(*le) as usize);
    let from = offset(at).ok_or_else(damaged)?;
    let to = offset(at + 1).unwrap_or(body.len());
    let input = &mut In::new(body.get(from..to).ok_or_else(damaged)?);
    let place = Place { block: input.u32()?, slot: input.u32()? };
    Ok(Found { place, labels: input.rest() })
}
