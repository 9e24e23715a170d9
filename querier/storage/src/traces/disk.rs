//! Reads the spans of one generation, by trace ID or by time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use tricord_model::codec::Reader as In;
use tricord_model::{SpanRecord, TraceId};

use super::block::Wanted;
use super::spans;
use crate::Error;
use crate::window::cache::{Kind, SpanFilters};
use crate::window::disk::GenerationReader;
use crate::window::keys::{self, Section};

impl GenerationReader<'_> {
    /// Visits the spans of a trace, block by block.
    pub(crate) fn trace(
        &self,
        id: &TraceId,
        visit: &mut dyn FnMut(Vec<SpanRecord>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let Some(firsts) = self.get(keys::INDEX, &keys::trace(self.prefix(), id))? else { return Ok(()) };
        // Sampling dropped the trace.
        if firsts.is_empty() {
            return Ok(());
        }
        let mut is_found = false;
        let mut firsts = In::new(&firsts);
        while !firsts.is_empty() {
            self.trace_from(id, firsts.u32()?, &mut |spans| {
                is_found |= !spans.is_empty();
                visit(spans)
            })?;
        }
        match is_found {
            true => Ok(()),
            false => Err(self.damaged(format!("the spans of trace {id} are not where its index says"))),
        }
    }

    /// Visits the spans of the given traces, grouped by block, until `visit` returns `false`. Returns whether
    /// it visited them all.
    pub(crate) fn traces(
        &self,
        ids: &BTreeSet<TraceId>,
        visit: &mut dyn FnMut(Vec<SpanRecord>) -> Result<bool, Error>,
    ) -> Result<bool, Error> {
        let mut blocks: BTreeMap<u32, BTreeSet<TraceId>> = BTreeMap::new();
        for id in ids {
            let Some(firsts) = self.get(keys::INDEX, &keys::trace(self.prefix(), id))? else { continue };
            let mut firsts = In::new(&firsts);
            while !firsts.is_empty() {
                blocks.entry(firsts.u32()?).or_default().insert(*id);
            }
        }
        for (number, ids) in blocks {
            let stored = self.block(keys::DATA, Section::Spans, number)?;
            let (spans, going_on) = self.told(spans::decode_traces(&stored, &ids))?;
            let mut goes_on = visit(spans)?;
            if let Some(id) = going_on.filter(|_| goes_on) {
                self.trace_from(&id, number, &mut |spans| {
                    goes_on = goes_on && visit(spans)?;
                    Ok(())
                })?;
            }
            if !goes_on {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Visits a trace's spans in `first_block` and in the subsequent blocks into which the trace continues.
    fn trace_from(
        &self,
        id: &TraceId,
        first: u32,
        visit: &mut dyn FnMut(Vec<SpanRecord>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let block = |number| self.get(keys::DATA, &keys::block(self.prefix(), Section::Spans, number));
        let mut number = first;
        while let Some(stored) = block(number)? {
            let (spans, goes_on) = self.told(spans::decode_trace(&stored, id, number > first))?;
            visit(spans)?;
            if !goes_on {
                break;
            }
            number += 1;
        }
        Ok(())
    }

    /// Returns the Bloom filter of the block at `key`. Blocks from older versions get an empty filter, which
    /// matches everything.
    pub(super) fn span_filter(&self, key: &[u8]) -> Result<Vec<u8>, Error> {
        let number = keys::block_number(key)?;
        let filter = self.get(keys::INDEX, &keys::block(self.prefix(), Section::SpanFilters, number))?;
        Ok(filter.map(|filter| filter.to_vec()).unwrap_or_default())
    }

    /// Returns the numbers of the blocks whose Bloom filters match. Returns `None` if all blocks must be
    /// read, because the predicate has no attributes or the blocks have no filters.
    pub(super) fn blocks_with(&self, wanted: &Wanted, place: Option<u16>) -> Result<Option<Vec<u32>>, Error> {
        if !wanted.has_texts() {
            return Ok(None);
        }
        let mut key = self.key(Kind::SpanFilters);
        let key = key.number(place.map_or(u64::MAX, u64::from)).finish();
        let filters = self.cache.span_filters(key, || {
            let ((from, to), mut filters) =
                (self.block_range(Section::SpanFilters, place), SpanFilters::default());
            self.scan(keys::INDEX, &from, &to, &mut |key, filter| {
                self.bytes.fetch_add(filter.len() as u64, Ordering::Relaxed);
                filters.push(keys::block_number(key)?, filter);
                Ok(true)
            })?;
            // Older versions wrote no filters.
            filters.lacks_some = filters.iter().next().is_none() && self.has_spans(place)?;
            Ok::<_, Error>(filters)
        })?;
        let found = filters.iter().filter(|(_, filter)| wanted.may_be_in(filter)).map(|(block, _)| block);
        Ok((!filters.lacks_some).then(|| found.collect()))
    }

    /// Returns whether the generation has spans. `window_index` selects a window of a compacted generation.
    pub(super) fn has_spans(&self, place: Option<u16>) -> Result<bool, Error> {
        self.has_block(Section::Spans, place)
    }

    /// Returns whether a section has at least one block.
    pub(super) fn has_block(&self, section: Section, place: Option<u16>) -> Result<bool, Error> {
        let number = u32::from(place.unwrap_or(0)) * keys::BLOCKS_PER_WINDOW;
        self.get(keys::DATA, &keys::block(self.prefix(), section, number)).map(|first| first.is_some())
    }

    /// Returns whether the trace index has any entries.
    pub(crate) fn has_traces(&self) -> Result<bool, Error> {
        let (from, mut has_any) = (keys::section(self.prefix(), Section::Traces), false);
        self.scan(keys::INDEX, &from, &keys::after(&from), &mut |_, _| {
            has_any = true;
            Ok(false)
        })?;
        Ok(has_any)
    }

    /// Returns the sorted IDs of the traces that a compacted generation stores in more than one run of
    /// blocks.
    pub(crate) fn scattered(&self) -> Result<Arc<Vec<TraceId>>, Error> {
        let from = keys::section(self.prefix(), Section::Traces);
        self.cache.traces(self.key(Kind::Scattered).finish(), || {
            let mut found = Vec::new();
            self.scan(keys::INDEX, &from, &keys::after(&from), &mut |key, firsts| {
                let firsts = &mut In::new(firsts);
                if !firsts.is_empty() && firsts.u32().is_ok() && !firsts.is_empty() {
                    let id = key.get(from.len()..).and_then(|id| id.try_into().ok());
                    found.push(TraceId(
                        id.ok_or_else(|| Error::corrupt("the id of a trace has another length"))?,
                    ));
                }
                Ok(true)
            })?;
            Ok::<_, Error>(found)
        })
    }

    /// Decodes all spans of a block.
    pub(crate) fn spans_of_block(&self, number: u32) -> Result<Vec<SpanRecord>, Error> {
        self.told(spans::decode(&self.block(keys::DATA, Section::Spans, number)?))
    }

    /// Visits the blocks whose start times overlap `[start_ns, end_ns]`, until `visit` returns `false`.
    /// `window_index` selects a window of a compacted generation.
    pub(crate) fn span_blocks(
        &self,
        place: Option<u16>,
        start_ns: u64,
        end_ns: u64,
        visit: &mut dyn FnMut(Vec<SpanRecord>) -> Result<bool, Error>,
    ) -> Result<(), Error> {
        let (from, to) = self.block_range(Section::Spans, place);
        self.scan(keys::DATA, &from, &to, &mut |_, block| {
            let bounds = spans::bounds(block)?;
            if bounds.max_ns < start_ns || bounds.min_ns > end_ns {
                return Ok(true);
            }
            self.bytes.fetch_add(block.len() as u64, Ordering::Relaxed);
            visit(spans::decode(block)?)
        })
    }
}
