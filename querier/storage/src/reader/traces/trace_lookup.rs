//! Tests whether a source has spans of a trace, for queries that do so for many traces.
//!
//! Most traces are in only one source. After enough lookups in a generation's trace index, it is cheaper to read the
//! entire index once, and to keep the hashes of its IDs.

use std::cell::{Cell, OnceCell};
use std::sync::Arc;

use tricord_model::TraceId;
use xxhash_rust::xxh3::xxh3_64;

use super::source::SpanSource;
use crate::Error;
use crate::generation::CacheKeyKind;
use crate::reader::StoreReader;
use crate::signal::Signal;

/// The index is read after one lookup for this many spans of the generation.
const SPANS_PER_LOOKUP: u64 = 256;

/// The lookups of one scan in one source.
pub(super) struct TraceLookup<'a> {
    reader: &'a StoreReader,
    pub(super) source: &'a SpanSource<'a>,
    lookups: Cell<u64>,
    /// The sorted hashes of the generation's trace IDs.
    hashes: OnceCell<Arc<Vec<u32>>>,
}

fn hash_id(id: &TraceId) -> u32 {
    xxh3_64(&id.0) as u32
}

impl<'a> TraceLookup<'a> {
    pub(super) fn new(reader: &'a StoreReader, source: &'a SpanSource<'a>) -> Self {
        Self { reader, source, lookups: Cell::new(0), hashes: OnceCell::new() }
    }

    /// Like [`StoreReader::has_trace`].
    pub(super) fn has_trace(&self, id: &TraceId) -> Result<bool, Error> {
        let is_absent = self.hashes()?.is_some_and(|hashes| hashes.binary_search(&hash_id(id)).is_err());
        Ok(!is_absent && self.reader.has_trace(self.source, id)?)
    }

    /// Counts a lookup, and returns the hashes if they are cached or worth reading.
    fn hashes(&self) -> Result<Option<&Arc<Vec<u32>>>, Error> {
        let (None, Some((generation, _))) = (self.hashes.get(), self.source.generation()) else {
            return Ok(self.hashes.get());
        };

        let lookups = self.lookups.replace(self.lookups.get() + 1);
        let is_worth_reading = lookups * SPANS_PER_LOOKUP >= generation.1.records[Signal::Traces];
        if lookups > 0 && !is_worth_reading {
            return Ok(None);
        }

        let reader = self.reader.generation_reader(generation, self.source.handle.id);
        let key = reader.cache_key(CacheKeyKind::TraceHashes).finish();
        let read_hashes = || {
            let mut hashes = Vec::new();
            reader.visit_trace_ids(&mut |id| hashes.push(hash_id(&id)))?;
            hashes.sort_unstable();
            hashes.shrink_to_fit();
            Ok::<_, Error>(hashes)
        };

        let hashes = if is_worth_reading {
            Some(reader.cache.get_or_load(key, read_hashes)?)
        } else {
            reader.cache.get(key)
        };
        Ok(hashes.map(|hashes| self.hashes.get_or_init(|| hashes)))
    }
}
