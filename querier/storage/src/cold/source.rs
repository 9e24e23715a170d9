//! Reads the key-value pairs of a cold generation: finds the page descriptors in RocksDB and loads their pages.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use tricord_model::ShardId;
use tricord_rocks::{RangeCursor, RocksDb};

use super::object::ObjectPath;
use super::page::{Page, PageDescriptor, PageLocation, section_len};
use super::reads::{ColdGenerationId, ReaderColdState};
use super::{ColdConnection, not_configured};
use crate::Error;
use crate::keys::{self, SHARD_PREFIX_BYTES};
use crate::manifest::{ManifestEntry, RetentionClasses};

/// The store's resources that are needed to read cold generations.
#[derive(Clone, Copy)]
pub(crate) struct ColdReadContext<'a> {
    pub(crate) connection: &'a ColdConnection,
    pub(crate) classes: &'a RetentionClasses,
}

impl<'a> ColdReadContext<'a> {
    /// Returns the path of a generation's object, or `None` if the generation is local.
    pub(crate) fn path(&self, shard: ShardId, day_ms: i64, entry: &ManifestEntry) -> Option<ObjectPath<'a>> {
        let class = self.classes.name(entry.class).unwrap_or_default();
        entry.cold.map(|object| ObjectPath { shard, day_ms, class, object })
    }
}

/// Reads one cold generation. Keys have the same form as those of a local generation.
#[derive(Clone, Copy)]
pub(crate) struct ColdSource<'a> {
    pub(crate) rocks: &'a RocksDb,
    pub(crate) context: Option<ColdReadContext<'a>>,
    /// The state of the query. `None` for background work.
    pub(crate) reader: Option<&'a ReaderColdState>,
    pub(crate) generation: ColdGenerationId,
}

/// The descriptor at a cursor's position.
struct FoundPage<'c> {
    /// The key prefix of all pairs in the page, up to the section.
    prefix: &'c [u8],
    descriptor: PageDescriptor<'c>,
}

fn found_page<'c>(descriptors: &'c RangeCursor<'_>) -> Result<Option<FoundPage<'c>>, Error> {
    let Some((last_key, value)) = descriptors.item() else { return Ok(descriptors.status().map(|()| None)?) };
    let len = SHARD_PREFIX_BYTES + section_len(last_key.get(SHARD_PREFIX_BYTES..).unwrap_or_default())?;
    Ok(Some(FoundPage { prefix: &last_key[..len], descriptor: PageDescriptor::decode(value)? }))
}

/// Verifies that the page descriptors of a cold generation exist and decode, without reading its object.
pub(crate) fn check_descriptors(
    rocks: &RocksDb,
    shard_prefix: &[u8],
    entry: &ManifestEntry,
) -> Result<(), Error> {
    let mut descriptors = rocks.cursor(keys::INDEX, shard_prefix, &keys::prefix_end(shard_prefix))?;
    if entry.records.total() > 0 && found_page(&descriptors)?.is_none() {
        return Err(Error::corrupt("cold generation has no page descriptors"));
    }
    while found_page(&descriptors)?.is_some() {
        descriptors.advance();
    }
    Ok(())
}

impl<'a> ColdSource<'a> {
    /// Returns a cursor over the descriptors, starting with the first page that has keys from `key` on.
    fn descriptors_from(&self, key: &[u8]) -> Result<RangeCursor<'a>, Error> {
        let end = keys::prefix_end(key.get(..SHARD_PREFIX_BYTES).unwrap_or(key));
        Ok(self.rocks.cursor(keys::INDEX, key, &end)?)
    }

    pub(crate) fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        let descriptors = self.descriptors_from(key)?;
        let Some(found) = found_page(&descriptors)? else { return Ok(None) };
        match key.strip_prefix(found.prefix).filter(|suffix| found.descriptor.may_contain(suffix)) {
            Some(suffix) => Ok(self.load(&found, key)?.get(suffix)),
            None => Ok(None),
        }
    }

    /// Returns a cursor over the pairs in `[from, to)`.
    pub(crate) fn cursor(&self, from: &[u8], to: &[u8]) -> Result<ColdCursor<'a>, Error> {
        let descriptors = self.descriptors_from(from)?;
        let end = to.to_vec();
        let key = from.to_vec();
        let page = None;
        let mut cursor = ColdCursor { source: *self, descriptors, end, key, prefix_len: 0, page };
        cursor.open_page()?;
        Ok(cursor)
    }

    /// Loads a page, in which the caller looks for `key` or the keys after it.
    fn load(&self, found: &FoundPage<'_>, key: &[u8]) -> Result<Arc<Page>, Error> {
        let (range, checksum) = match &found.descriptor.location {
            PageLocation::Inline(page) => return Ok(Arc::new(Page::decode(Bytes::copy_from_slice(page))?)),
            PageLocation::Remote(range, checksum) => (range.clone(), *checksum),
        };

        let context = self.context.ok_or_else(not_configured)?;
        let (shard, day_ms, entry) = self.generation;
        let (fetcher, path) =
            context.connection.get().zip(context.path(shard, day_ms, &entry)).ok_or_else(not_configured)?;

        let load = || {
            if let (Some(reader), Some(section)) = (self.reader, found.prefix.last())
                && !fetcher.is_cached(&path, &range)
            {
                let others = reader.predictor.lock().record_miss(path.object.id.get(), day_ms, *section);
                let same_page = |other| self.same_page_in(context, other, found.prefix, key);
                let mut pages: Vec<_> = others.into_iter().filter_map(same_page).collect();
                if !pages.is_empty() {
                    pages.push((path, range.clone()));
                    fetcher.prefetch(&pages, reader)?;
                }
            }
            fetcher.page(&path, (range.clone(), checksum), self.reader)
        };

        load().inspect_err(|error| {
            if let (Error::Cold(error), Some(reader)) = (error, self.reader) {
                reader.record_failure(path.object.id.get(), error);
            }
        })
    }

    /// Returns the page of another generation that has `key`, or the next key in the section with `prefix`.
    fn same_page_in(
        &self,
        context: ColdReadContext<'a>,
        (shard, day_ms, entry): ColdGenerationId,
        prefix: &[u8],
        key: &[u8],
    ) -> Option<(ObjectPath<'a>, Range<u64>)> {
        let other_prefix = keys::shard(entry.generation(day_ms), shard);
        let descriptors =
            self.descriptors_from(&[&other_prefix, key.get(SHARD_PREFIX_BYTES..)?].concat()).ok()?;
        let found = found_page(&descriptors).ok()??;

        match found.descriptor.location {
            PageLocation::Remote(range, _)
                if found.prefix[SHARD_PREFIX_BYTES..] == prefix[SHARD_PREFIX_BYTES..] =>
            {
                Some((context.path(shard, day_ms, &entry)?, range))
            }
            _ => None,
        }
    }
}

/// A cursor over a key range of a cold generation.
pub(crate) struct ColdCursor<'a> {
    source: ColdSource<'a>,
    /// Positioned at the current page.
    descriptors: RangeCursor<'a>,
    end: Vec<u8>,
    /// The current key, whose first `prefix_len` bytes are the same throughout the page.
    key: Vec<u8>,
    prefix_len: usize,
    /// The current page and the position in it, or `None` at the end.
    page: Option<(Arc<Page>, usize)>,
}

impl ColdCursor<'_> {
    pub(crate) fn item(&self) -> Option<(&[u8], &[u8])> {
        let (page, position) = self.page.as_ref()?;
        Some((&self.key, page.pair(*position)?.1))
    }

    pub(crate) fn advance(&mut self) -> Result<(), Error> {
        match self.page.take() {
            Some((page, position)) if page.pair(position + 1).is_some() => self.move_to(page, position + 1),
            Some(_) => {
                self.descriptors.advance();
                self.open_page()?;
            }
            None => {}
        }
        Ok(())
    }

    /// Moves to the first pair of the current page whose key is not less than `self.key`.
    fn open_page(&mut self) -> Result<(), Error> {
        let Some(found) = found_page(&self.descriptors)? else { return Ok(()) };
        let first_key = [found.prefix, found.descriptor.first_key].concat();
        if first_key >= self.end {
            return Ok(());
        }
        if first_key > self.key {
            self.key = first_key;
        }
        self.prefix_len = found.prefix.len();
        let page = self.source.load(&found, &self.key)?;
        let position = page.seek(self.key.get(self.prefix_len..).unwrap_or_default());
        self.move_to(page, position);
        Ok(())
    }

    fn move_to(&mut self, page: Arc<Page>, position: usize) {
        let Some((suffix, _)) = page.pair(position) else { return };
        self.key.truncate(self.prefix_len);
        self.key.extend_from_slice(suffix);
        self.page = (self.key < self.end).then_some((page, position));
    }
}
