//! Reads the spans of one generation, by trace ID or by time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use tricord_model::codec::Reader as ByteReader;
use tricord_model::{SpanRecord, TraceId};

use super::block::{self, BlockPredicate, to_columnar};
use super::cache::SpanFilters;
use super::spans::{self, StoredBlock};
use crate::Error;
use crate::catalog::{CatalogBuilder, ONLY_TENANT};
use crate::generation::catalog::CancelCheck;
use crate::generation::{CacheKeyKind, GenerationReader};
use crate::keys::{self, KeySection};
use crate::traces::SpanBlock;

impl GenerationReader<'_> {
    /// Visits the spans of a trace, block by block.
    pub(crate) fn visit_trace(
        &self,
        id: &TraceId,
        visit: &mut dyn FnMut(Vec<SpanRecord>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let Some(first_blocks) = self.get(keys::INDEX, &keys::trace(self.prefix(), id))? else {
            return Ok(());
        };
        // Sampling dropped the trace.
        if first_blocks.is_empty() {
            return Ok(());
        }

        let mut is_found = false;
        let mut first_blocks = ByteReader::new(&first_blocks);
        while !first_blocks.is_empty() {
            self.visit_trace_from(id, first_blocks.u32()?, &mut |spans| {
                is_found |= !spans.is_empty();
                visit(spans)
            })?;
        }

        if is_found {
            Ok(())
        } else {
            Err(self.report_corruption(format!(
                "trace {id} is missing from the blocks that the trace index points to"
            )))
        }
    }

    /// Visits the spans of the given traces, grouped by block, until `visit` returns `false`. Returns whether
    /// it visited them all.
    pub(crate) fn visit_traces(
        &self,
        ids: &BTreeSet<TraceId>,
        visit: &mut dyn FnMut(Vec<SpanRecord>) -> Result<bool, Error>,
    ) -> Result<bool, Error> {
        let mut blocks: BTreeMap<u32, BTreeSet<TraceId>> = BTreeMap::new();
        for id in ids {
            let Some(first_blocks) = self.get(keys::INDEX, &keys::trace(self.prefix(), id))? else {
                continue;
            };
            let mut first_blocks = ByteReader::new(&first_blocks);
            while !first_blocks.is_empty() {
                blocks.entry(first_blocks.u32()?).or_default().insert(*id);
            }
        }

        for (number, ids) in blocks {
            let stored = self.required_block(keys::DATA, KeySection::Spans, number)?;
            let (mut spans, last) = self.decode_traces(number, &stored, |id| ids.contains(id))?;
            let continuing_trace = last.filter(|id| ids.contains(id));
            spans.retain(|span| Some(span.trace_id) != continuing_trace);

            let mut should_continue = visit(spans)?;
            if let Some(id) = continuing_trace.filter(|_| should_continue) {
                self.visit_trace_from(&id, number, &mut |spans| {
                    should_continue = should_continue && visit(spans)?;
                    Ok(())
                })?;
            }
            if !should_continue {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Visits a trace's spans in `first_block` and in the subsequent blocks into which the trace continues.
    fn visit_trace_from(
        &self,
        id: &TraceId,
        first_block: u32,
        visit: &mut dyn FnMut(Vec<SpanRecord>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let block = |number| self.get(keys::DATA, &keys::block(self.prefix(), KeySection::Spans, number));
        let mut number = first_block;
        while let Some(stored) = block(number)? {
            let (spans, continuing_trace) = self.decode_traces(number, &stored, |other| other == id)?;
            visit(spans)?;
            if continuing_trace != Some(*id) {
                break;
            }
            number += 1;
        }
        Ok(())
    }

    /// Calls [`StoredBlock::decode_traces`] with the block's cached index.
    fn decode_traces(
        &self,
        number: u32,
        bytes: &[u8],
        is_wanted: impl Fn(&TraceId) -> bool,
    ) -> Result<(Vec<SpanRecord>, Option<TraceId>), Error> {
        let bytes = &*self.attribute_corruption(to_columnar(bytes))?;
        let index = self.attribute_corruption(self.block_index(KeySection::Spans, number, bytes))?;
        self.attribute_corruption(StoredBlock { bytes, index: Some(&index) }.decode_traces(is_wanted))
    }

    /// Returns the numbers of the blocks that may contain the given traces, in ascending order.
    /// `window_index` selects a window of a compacted generation.
    pub(crate) fn trace_blocks(
        &self,
        ids: &BTreeSet<TraceId>,
        window_index: Option<u16>,
    ) -> Result<Vec<u32>, Error> {
        let mut pending = BTreeSet::new();
        for id in ids {
            let Some(first_blocks) = self.get(keys::INDEX, &keys::trace(self.prefix(), id))? else {
                continue;
            };
            let mut first_blocks = ByteReader::new(&first_blocks);
            while !first_blocks.is_empty() {
                let number = self.attribute_corruption(first_blocks.u32().map_err(Error::from))?;
                if window_index.is_none_or(|index| number / keys::BLOCKS_PER_WINDOW == u32::from(index)) {
                    pending.insert(number);
                }
            }
        }

        let mut numbers = Vec::new();
        let indexed = pending.clone();
        while let Some(number) = pending.pop_first() {
            let stored = self.get(keys::DATA, &keys::block(self.prefix(), KeySection::Spans, number))?;
            // If an indexed block is missing, the caller reports that when it reads the block.
            if stored.is_some() || indexed.contains(&number) {
                numbers.push(number);
            }
            if stored.is_some_and(|stored| block::may_continue_in_next(&stored)) {
                pending.insert(number + 1);
            }
        }
        Ok(numbers)
    }

    /// Visits the IDs in the trace index.
    pub(crate) fn visit_trace_ids(&self, visit: &mut dyn FnMut(TraceId)) -> Result<(), Error> {
        let from = keys::section(self.prefix(), KeySection::Traces);
        self.scan(keys::INDEX, &from, &keys::prefix_end(&from), &mut |key, _| {
            let id = key.get(from.len()..).and_then(|id| <[u8; 16]>::try_from(id).ok());
            visit(TraceId(
                id.ok_or_else(|| Error::corrupt("trace ID in the trace index has an invalid length"))?,
            ));
            Ok(true)
        })
    }

    /// Returns whether the generation has spans of a trace. A trace that sampling dropped has an empty block list.
    pub(crate) fn has_trace(&self, id: &TraceId) -> Result<bool, Error> {
        Ok(self.get(keys::INDEX, &keys::trace(self.prefix(), id))?.is_some_and(|blocks| !blocks.is_empty()))
    }

    /// Returns the Bloom filter of the block at `key`. Blocks from older versions get an empty filter, which
    /// matches everything.
    pub(super) fn span_filter(&self, key: &[u8]) -> Result<Vec<u8>, Error> {
        let number = keys::block_number(key)?;
        let filter = self.get(keys::INDEX, &keys::block(self.prefix(), KeySection::SpanFilters, number))?;
        Ok(filter.map(|filter| filter.to_vec()).unwrap_or_default())
    }

    /// Returns whether a block has an empty Bloom filter, which a compaction would replace.
    pub(crate) fn has_empty_span_filter(&self) -> Result<bool, Error> {
        let (from, to) = self.block_range(KeySection::SpanFilters, None);
        let mut is_found = false;
        self.scan(keys::INDEX, &from, &to, &mut |_, filter| {
            is_found = filter.is_empty();
            Ok(!is_found)
        })?;
        Ok(is_found)
    }

    /// Returns the numbers of the blocks whose Bloom filters match. Returns `None` if all blocks must be
    /// read, because the predicate has no attributes or the blocks have no filters.
    pub(crate) fn candidate_blocks(
        &self,
        predicate: &BlockPredicate,
        window_index: Option<u16>,
    ) -> Result<Option<Vec<u32>>, Error> {
        if !predicate.has_attributes() {
            return Ok(None);
        }

        let mut key = self.cache_key(CacheKeyKind::SpanFilters);
        let key = key.number(window_index.map_or(u64::MAX, u64::from)).finish();
        let filters = self.cache.get_or_load(key, || {
            let (from, to) = self.block_range(KeySection::SpanFilters, window_index);
            let mut filters = SpanFilters::default();
            self.scan(keys::INDEX, &from, &to, &mut |key, filter| {
                self.bytes_read.fetch_add(filter.len() as u64, Ordering::Relaxed);
                filters.push(keys::block_number(key)?, filter);
                Ok(true)
            })?;
            // Older versions wrote no filters.
            filters.is_incomplete = filters.iter().next().is_none() && self.has_spans(window_index)?;
            Ok::<_, Error>(filters)
        })?;

        let found = filters.iter().filter(|(_, filter)| predicate.may_match(filter)).map(|(block, _)| block);
        Ok((!filters.is_incomplete).then(|| found.collect()))
    }

    /// Returns whether the generation has spans. `window_index` selects a window of a compacted generation.
    pub(super) fn has_spans(&self, window_index: Option<u16>) -> Result<bool, Error> {
        self.has_block(KeySection::Spans, window_index)
    }

    /// Returns whether a section has at least one block.
    pub(crate) fn has_block(&self, section: KeySection, window_index: Option<u16>) -> Result<bool, Error> {
        let number = u32::from(window_index.unwrap_or(0)) * keys::BLOCKS_PER_WINDOW;
        self.get(keys::DATA, &keys::block(self.prefix(), section, number))
            .map(|first_block| first_block.is_some())
    }

    /// Returns whether the trace index has any entries.
    pub(crate) fn has_traces(&self) -> Result<bool, Error> {
        let from = keys::section(self.prefix(), KeySection::Traces);
        let mut has_any = false;
        self.scan(keys::INDEX, &from, &keys::prefix_end(&from), &mut |_, _| {
            has_any = true;
            Ok(false)
        })?;
        Ok(has_any)
    }

    /// Returns the sorted IDs of the traces that a compacted generation stores in more than one run of
    /// blocks.
    pub(crate) fn scattered_traces(&self) -> Result<Arc<Vec<TraceId>>, Error> {
        let from = keys::section(self.prefix(), KeySection::Traces);
        self.cache.get_or_load(self.cache_key(CacheKeyKind::ScatteredTraces).finish(), || {
            let mut found = Vec::new();
            self.scan(keys::INDEX, &from, &keys::prefix_end(&from), &mut |key, first_blocks| {
                let first_blocks = &mut ByteReader::new(first_blocks);
                if !first_blocks.is_empty() && first_blocks.u32().is_ok() && !first_blocks.is_empty() {
                    let id = key.get(from.len()..).and_then(|id| id.try_into().ok());
                    found.push(TraceId(id.ok_or_else(|| {
                        Error::corrupt("trace ID in the trace index has an invalid length")
                    })?));
                }
                Ok(true)
            })?;
            Ok::<_, Error>(found)
        })
    }

    /// Decodes all spans of a block.
    pub(crate) fn read_span_block(&self, number: u32) -> Result<Vec<SpanRecord>, Error> {
        self.attribute_corruption(spans::decode(&self.required_block(
            keys::DATA,
            KeySection::Spans,
            number,
        )?))
    }

    /// Visits the blocks whose start times overlap `[start_ns, end_ns]`, until `visit` returns `false`.
    /// `window_index` selects a window of a compacted generation.
    pub(crate) fn scan_span_blocks(
        &self,
        window_index: Option<u16>,
        start_ns: u64,
        end_ns: u64,
        visit: &mut dyn FnMut(Vec<SpanRecord>) -> Result<bool, Error>,
    ) -> Result<(), Error> {
        let (from, to) = self.block_range(KeySection::Spans, window_index);
        self.scan(keys::DATA, &from, &to, &mut |_, block| {
            let bounds = spans::bounds(block)?;
            if bounds.max_ns < start_ns || bounds.min_ns > end_ns {
                return Ok(true);
            }
            self.bytes_read.fetch_add(block.len() as u64, Ordering::Relaxed);
            visit(spans::decode(block)?)
        })
    }

    /// Derives catalog records from the resources and start times of all span blocks.
    pub(crate) fn derive_span_records(
        &self,
        catalog: &mut CatalogBuilder,
        check_cancel: CancelCheck<'_>,
    ) -> Result<(), Error> {
        let (from, to) = self.block_range(KeySection::Spans, None);
        self.scan(keys::DATA, &from, &to, &mut |_, block| {
            check_cancel()?;
            let bytes = to_columnar(block)?;
            let block = SpanBlock::read(&bytes)?;
            let contexts = block.contexts().iter();
            let ids: Vec<_> =
                contexts.map(|context| catalog.resource_record(ONLY_TENANT, context.catalog_key())).collect();
            for header in block.headers(block.rows()) {
                catalog.add_time(ids[header.context as usize], (header.start_ns / 1_000_000) as i64);
            }
            Ok(true)
        })
    }
}
