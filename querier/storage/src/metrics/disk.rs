//! Reads the series of one generation: the label index, value and timestamp blocks, and exemplars.
//!
//! A series is identified by its *position*, which is its rank in the generation's order by metric name and
//! labels.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use roaring::RoaringBitmap;
use tricord_model::codec::Reader;
use tricord_model::{Exemplar, Labels, MatchOp, Matcher, decode_exemplars};

use super::cache::{CachedSeries, TimestampColumns, ValueLocation};
use super::flush::{INDEX_VERSION, SERIES_PER_INDEX_BLOCK};
use super::values;
use crate::Error;
use crate::catalog::CatalogBuilder;
use crate::codecs::{decompress_block, postings, times};
use crate::generation::catalog::CancelCheck;
use crate::generation::{CacheKeyKind, GenerationReader, StoredValue};
use crate::keys::{self, KeySection};
use crate::metrics::sample_runs::LoadedBlocks;

/// Maximum number of timestamp blocks that stay loaded during a scan of all series.
const MAX_LOADED_TIME_BLOCKS: usize = 64;

/// Receives a label value and its encoded postings. Returns whether to continue.
type LabelValueVisitor<'v> = &'v mut dyn FnMut(&str, &[u8]) -> Result<bool, Error>;
/// Receives a label name, a value and their encoded postings. Returns whether to continue.
type LabelPairVisitor<'v> = &'v mut dyn FnMut(&str, &str, &[u8]) -> Result<bool, Error>;

/// The series of a generation that match a selector.
pub(crate) enum SelectedSeries {
    /// The series with their decoded labels.
    Rows(Arc<Vec<CachedSeries>>),
    /// Only the series positions, because there are too many series to cache their labels.
    Positions(Arc<RoaringBitmap>),
}

/// A series in an index block: its labels and the location of its values.
#[derive(Clone, Copy, Debug)]
pub(crate) struct IndexedSeries<'b> {
    pub(crate) location: ValueLocation,
    /// The labels in the format of [`Labels::encode`].
    labels: &'b [u8],
}

impl IndexedSeries<'_> {
    /// Calls `visit` with each label name and value, without allocating.
    pub(crate) fn visit_labels(&self, visit: &mut dyn FnMut(&str, &str)) -> Result<(), Error> {
        let input = &mut Reader::new(self.labels);
        for _ in 0..input.count(2)? {
            visit(input.str()?, input.str()?);
        }
        Ok(())
    }

    pub(crate) fn fingerprint(&self) -> u128 {
        Labels::fingerprint_encoded(self.labels)
    }

    pub(crate) fn labels(&self) -> Result<Labels, Error> {
        Ok(Labels::decode(&mut Reader::new(self.labels))?)
    }

    /// Converts the series to a row. Decodes the labels only if `cached_labels` has none for their
    /// fingerprint.
    pub(crate) fn to_row_cached(
        self,
        cached_labels: &mut dyn FnMut(u128) -> Option<Labels>,
    ) -> Result<CachedSeries, Error> {
        let fingerprint = self.fingerprint();
        let labels = cached_labels(fingerprint).map_or_else(|| self.labels(), Ok)?;
        Ok(CachedSeries { fingerprint, labels, location: self.location })
    }

    /// Converts the series to a row, using labels that the caller has already decoded.
    pub(crate) fn to_row(self, labels: Labels) -> CachedSeries {
        let fingerprint = self.fingerprint();
        CachedSeries { fingerprint, labels, location: self.location }
    }
}

impl<'a> GenerationReader<'a> {
    /// Reads a value block through the cache.
    pub(crate) fn value_block(&self, number: u32) -> Result<Arc<values::ValueBlock>, Error> {
        let key = self.cache_key(CacheKeyKind::Block).number(u64::from(number)).finish();
        self.attribute_corruption(self.cache.get_or_load(key, || {
            let block =
                values::ValueBlock::open(&self.required_block(keys::DATA, KeySection::Values, number)?)?;
            self.bytes_read.fetch_add(block.bytes() as u64, Ordering::Relaxed);
            Ok(block)
        }))
    }

    /// Reads a timestamp block through the cache.
    pub(crate) fn time_block(&self, number: u32) -> Result<Arc<TimestampColumns>, Error> {
        let key = self.cache_key(CacheKeyKind::TimestampColumns).number(u64::from(number)).finish();
        let section = if self.is_compacted() { KeySection::LongTimes } else { KeySection::Times };
        self.attribute_corruption(
            self.cache
                .get_or_load(key, || times::decode(&self.required_block(keys::DATA, section, number)?)),
        )
    }

    /// Returns the number of columns in a timestamp block.
    pub(crate) fn columns_per_block(&self) -> usize {
        if self.is_compacted() { times::LONG_COLUMNS_PER_BLOCK } else { times::COLUMNS_PER_BLOCK }
    }

    /// Returns the series that satisfy all matchers, sorted by position. `cached_labels` looks up already
    /// decoded labels by fingerprint.
    ///
    /// If there are too many series to cache, their labels are not decoded, because most of them may have no
    /// samples in the query range.
    pub(crate) fn select_rows(
        &self,
        matchers: &[Matcher],
        mut cached_labels: impl FnMut(u128) -> Option<Labels>,
    ) -> Result<SelectedSeries, Error> {
        let key = self.selection_cache_key(CacheKeyKind::Series, matchers);
        if let Some(rows) = self.cache.get(key) {
            return Ok(SelectedSeries::Rows(rows));
        }

        let positions = self.select_cached(matchers)?;
        if positions.len() > self.cache.max_cached_series() {
            return Ok(SelectedSeries::Positions(positions));
        }

        let rows = self.cache.get_or_load(key, || {
            let mut rows = Vec::with_capacity(positions.len() as usize);
            self.scan_series(&positions, &mut |_, series| {
                rows.push(series.to_row_cached(&mut cached_labels)?);
                Ok(())
            })?;
            Ok(rows)
        });
        rows.map(SelectedSeries::Rows)
    }

    /// Returns the positions of the series that satisfy all matchers. This is a cached
    /// [`GenerationReader::select`].
    pub(crate) fn select_cached(&self, matchers: &[Matcher]) -> Result<Arc<RoaringBitmap>, Error> {
        self.cache.get_or_load(self.selection_cache_key(CacheKeyKind::Positions, matchers), || {
            self.select(matchers)
        })
    }

    /// Returns the positions of the series that have no samples in `[from_ms, until_ms]`.
    pub(crate) fn absent_series(&self, from_ms: i64, until_ms: i64) -> Result<Arc<RoaringBitmap>, Error> {
        let mut key = self.cache_key(CacheKeyKind::AbsentSeries);
        key.number(from_ms.cast_unsigned()).number(until_ms.cast_unsigned());

        self.cache.get_or_load(key.finish(), || {
            let mut absent = RoaringBitmap::new();
            let mut blocks = LoadedBlocks::default();
            self.scan_series(&self.select(&[])?, &mut |position, series| {
                blocks.release_blocks(MAX_LOADED_TIME_BLOCKS);
                if blocks.find_timestamps(self, series.location, from_ms, until_ms)?.is_empty() {
                    absent.insert(position);
                }
                Ok(())
            })?;
            Ok(absent)
        })
    }

    fn selection_cache_key(&self, kind: CacheKeyKind, matchers: &[Matcher]) -> u128 {
        let mut key = self.cache_key(kind);
        for matcher in matchers {
            key.matcher(matcher);
        }
        key.finish()
    }

    /// Returns the number of series in the generation.
    pub(crate) fn series_count(&self) -> Result<u32, Error> {
        let Some(header) = self.get(keys::INDEX, &keys::section(self.prefix(), KeySection::Header))? else {
            return Ok(0);
        };
        let input = &mut Reader::new(&header);
        if input.u8()? != INDEX_VERSION {
            return Err(Error::corrupt(
                "unknown index version; the data may have been written by a newer Tricord version",
            ));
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
            if let Some(selected) = narrowed {
                ids &= selected;
            }
            if ids.is_empty() {
                return Ok(ids);
            }
            narrowed = Some(ids);
        }

        let mut selected = match narrowed {
            Some(ids) => ids,
            None => {
                let mut selected = RoaringBitmap::new();
                selected.insert_range(0..self.series_count()?);
                selected
            }
        };

        // Matchers that require their label come next, because the others rarely empty the selection.
        let mut others = Vec::from_iter(matchers.iter().filter(|matcher| !is_equal(matcher)));
        others.sort_by_key(|matcher| matcher.matches_empty());
        for matcher in others {
            if selected.is_empty() {
                return Ok(selected);
            }

            // A missing label has the empty value. If the matcher accepts that, subtract the series that do
            // not match instead of intersecting with the series that do.
            let matches_empty = matcher.matches_empty();
            let mut differing = RoaringBitmap::new();
            self.scan_label_values(&matcher.name, &mut |value, ids| {
                if matcher.matches(value) != matches_empty {
                    differing |= postings::decode(ids)?;
                }
                Ok(true)
            })?;

            if matches_empty {
                selected -= differing;
            } else {
                selected &= differing;
            }
        }
        Ok(selected)
    }

    /// Visits the values of a label and their postings in sorted order.
    pub(crate) fn scan_label_values(&self, name: &str, visit: LabelValueVisitor<'_>) -> Result<(), Error> {
        let prefix = keys::label_name(self.prefix(), name);
        self.scan(keys::INDEX, &prefix, &keys::prefix_end(&prefix), &mut |key, ids| {
            let value = std::str::from_utf8(key.get(prefix.len()..).unwrap_or_default());
            visit(value.map_err(|_| Error::corrupt("label value is not valid UTF-8"))?, ids)
        })
    }

    /// Visits all label pairs and their postings in sorted order.
    pub(crate) fn scan_label_pairs(&self, visit: LabelPairVisitor<'_>) -> Result<(), Error> {
        let prefix = keys::section(self.prefix(), KeySection::Postings);
        self.scan(keys::INDEX, &prefix, &keys::prefix_end(&prefix), &mut |key, ids| {
            let pair = keys::parse_label(key.get(prefix.len()..).unwrap_or_default());
            let (name, value) = pair.ok_or_else(|| Error::corrupt("malformed index key"))?;
            visit(&name, value, ids)
        })
    }

    /// Visits the label names in sorted order until `visit` returns `false`. Seeks past the values of each
    /// label.
    pub(crate) fn scan_label_names(
        &self,
        visit: &mut dyn FnMut(&str) -> Result<bool, Error>,
    ) -> Result<(), Error> {
        let prefix = keys::section(self.prefix(), KeySection::Postings);
        // The visitor's errors are not corruption of this generation, so they bypass `attribute_corruption`.
        let mut visit_result = Ok(true);
        let scan_result =
            self.source()?.skip_scan(keys::INDEX, &prefix, &keys::prefix_end(&prefix), &mut |key| {
                let pair = keys::parse_label(key.get(prefix.len()..).unwrap_or_default());
                let (name, _) = pair.ok_or_else(|| Error::corrupt("malformed index key"))?;
                visit_result = visit(&name);
                Ok(matches!(visit_result, Ok(true))
                    .then(|| keys::prefix_end(&keys::label_name(self.prefix(), &name))))
            });
        self.attribute_corruption(scan_result)?;
        visit_result.map(|_| ())
    }

    /// Visits the series at the given positions in ascending order.
    pub(crate) fn scan_series(
        &self,
        ids: &RoaringBitmap,
        visit: &mut dyn FnMut(u32, IndexedSeries<'_>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut current: Option<(u32, StoredValue<'a>)> = None;
        for id in ids {
            let number = id / SERIES_PER_INDEX_BLOCK;
            let block = match current.take() {
                Some((loaded, block)) if loaded == number => block,
                _ => self.required_block(keys::INDEX, KeySection::Series, number)?,
            };
            visit(id, self.attribute_corruption(series_at(&block, (id % SERIES_PER_INDEX_BLOCK) as usize))?)?;
            current = Some((number, block));
        }
        Ok(())
    }

    /// Reads a block of the series index.
    pub(crate) fn series_block(&self, number: u32) -> Result<StoredValue<'a>, Error> {
        self.required_block(keys::INDEX, KeySection::Series, number)
    }

    /// Decodes the labels of the series at `position` from the index block that contains it.
    pub(crate) fn decode_labels(&self, block: &[u8], position: u32) -> Result<Labels, Error> {
        let series = series_at(block, (position % SERIES_PER_INDEX_BLOCK) as usize);
        self.attribute_corruption(series.and_then(|series| series.labels()))
    }

    /// Visits the exemplars of the series at the given positions in ascending order.
    pub(crate) fn scan_exemplars(
        &self,
        ids: &RoaringBitmap,
        visit: &mut dyn FnMut(u32, Vec<Exemplar>),
    ) -> Result<(), Error> {
        let prefix = keys::section(self.prefix(), KeySection::Exemplars);
        self.scan(keys::DATA, &prefix, &keys::prefix_end(&prefix), &mut |_, block| {
            self.bytes_read.fetch_add(block.len() as u64, Ordering::Relaxed);
            decode_exemplar_block(block)?
                .into_iter()
                .filter(|(id, _)| ids.contains(*id))
                .for_each(|(id, exemplars)| visit(id, exemplars));
            Ok(true)
        })
    }

    /// Derives catalog records from the labels and timestamps of all series. Values are not decoded.
    pub(crate) fn derive_series_records(
        &self,
        catalog: &mut CatalogBuilder,
        check_cancel: CancelCheck<'_>,
    ) -> Result<(), Error> {
        let mut positions = RoaringBitmap::new();
        let mut blocks = LoadedBlocks::default();
        positions.insert_range(0..self.series_count()?);
        self.scan_series(&positions, &mut |_, series| {
            check_cancel()?;
            blocks.release_blocks(MAX_LOADED_TIME_BLOCKS);
            if let Some(run) = blocks.find_run(self, series.location, i64::MIN, i64::MAX)? {
                catalog.add_series(&series.labels()?, blocks.times_number(run)?, blocks.timestamps(run)?);
            }
            Ok(())
        })
    }
}

/// Decodes an exemplar block into series positions, in ascending order, and their exemplars.
pub(crate) fn decode_exemplar_block(block: &[u8]) -> Result<Vec<(u32, Vec<Exemplar>)>, Error> {
    let body = decompress_block(INDEX_VERSION, block, "exemplar")?;
    let input = &mut Reader::new(&body);
    let mut exemplars = Vec::new();
    while !input.is_empty() {
        exemplars.push((input.u32()?, decode_exemplars(input)?));
    }
    Ok(exemplars)
}

/// Returns the series in a slot of an index block.
pub(crate) fn series_at(block: &[u8], slot: usize) -> Result<IndexedSeries<'_>, Error> {
    let malformed = || Error::corrupt("malformed index block");
    let (version, rest) = block.split_first().ok_or_else(malformed)?;
    if *version != INDEX_VERSION {
        return Err(Error::corrupt(
            "unknown index block version; the data may have been written by a newer Tricord version",
        ));
    }
    let (count, rest) = rest.split_first_chunk::<2>().ok_or_else(malformed)?;
    let count = usize::from(u16::from_le_bytes(*count));
    let (offsets, body) = rest.split_at_checked(count * 4).ok_or_else(malformed)?;
    let offset =
        |slot: usize| offsets.get(slot * 4..)?.first_chunk::<4>().map(|le| u32::from_le_bytes(*le) as usize);
    let from = offset(slot).ok_or_else(malformed)?;
    let to = offset(slot + 1).unwrap_or(body.len());
    let input = &mut Reader::new(body.get(from..to).ok_or_else(malformed)?);
    let location = ValueLocation { block: input.u32()?, slot: input.u32()? };
    Ok(IndexedSeries { location, labels: input.rest() })
}
