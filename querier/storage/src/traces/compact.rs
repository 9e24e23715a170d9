//! Compacts spans. Blocks are copied unchanged, except that legacy blocks are converted to the columnar
//! format and pending sampling is applied. The trace indexes are merged.

use std::collections::BTreeSet;

use tricord_model::codec::{Reader as In, Writer as Out};
use tricord_model::{Tenant, TraceId};
use tricord_rocks::{Cursor, Rocks};

use super::block::{self, Cut};
use super::rollup;
use super::thinned::{Moved, thin};
use super::{Sampling, spans};
use crate::Error;
use crate::window::compact::{Builder, ShardSources};
use crate::window::disk::GenerationReader;
use crate::window::keys::{self, BLOCKS_PER_WINDOW, Section};

impl Builder<'_, '_> {
    /// Copies a tenant's span blocks. Each window keeps its own range of block numbers, because most searches
    /// cover a short time range. Traces that sampling drops are removed, but stay counted in the roll-ups.
    pub(crate) fn spans(&mut self, part: &ShardSources, tenant: &Tenant) -> Result<(), Error> {
        let prefix = keys::tenant(self.of, part.handle.id, tenant);
        let (core, rocks) = (self.core, &self.core.rocks);
        let mut used = vec![0u32; usize::from(self.plan.windows)];
        let mut rollups = vec![rollup::Sum::default(); usize::from(self.plan.windows)];
        let sampled_until_ms = part.handle.state.read().tombstones.sampled_until(tenant);
        let (mut sources, mut long_spans) = (Vec::new(), BTreeSet::new());
        for of in &part.sources {
            let first = self.plan.place(of.0, core.config.window_ms);
            let disk = GenerationReader::new(
                core.read_context(),
                &self.cache,
                *of,
                part.handle.id,
                tenant,
                &self.bytes,
            );
            if !disk.has_traces()? {
                continue;
            }
            disk.scan_long_spans(0, &mut |long| {
                long_spans.insert(long);
                true
            })?;
            let mut moved = Vec::new();
            for place in 0..of.1.windows {
                let window = first + usize::from(place);
                let (Some(used), Some(rollups)) = (used.get_mut(window), rollups.get_mut(window)) else {
                    return Err(Error::corrupt("spans lie outside their windows"));
                };
                let number = window as u32 * BLOCKS_PER_WINDOW + *used;
                let own = of.1.is_merged.then_some(place);
                let (from, to) = disk.block_range(Section::Spans, own);
                let start_ms = of.0.saturating_add(core.config.window_ms.saturating_mul(i64::from(place)));
                let until_ms = start_ms.saturating_add(core.config.window_ms - 1);
                let sampling = Sampling::new(part.deletes.iter(), tenant, of.1.deleted, start_ms, until_ms);
                rollups.add(&disk, own)?;
                let mut put = |number, encoded: block::Encoded| {
                    self.index.put(keys::block(&prefix, Section::SpanFilters, number), encoded.filter)?;
                    self.data.put(keys::block(&prefix, Section::Spans, number), encoded.block)?;
                    Builder::paced(&mut self.index, &mut self.data, self.pace)
                };
                let count = if sampling.is_empty() {
                    let mut count = 0;
                    rocks.scan::<Error>(keys::DATA, &from, &to, &mut |key, block| {
                        let encoded = match spans::is_older(block) {
                            true => block::encode(&spans::decode(block)?, Cut::MAYBE)?,
                            false => block::Encoded {
                                block: block.to_vec(),
                                filter: disk.span_filter(key)?,
                                failed: Vec::new(),
                            },
                        };
                        put(number + count, encoded)?;
                        count += 1;
                        Ok(true)
                    })?;
                    moved.push(Moved::By(window as u32 * BLOCKS_PER_WINDOW + *used));
                    count
                } else {
                    let thinned = thin(&disk, (&from, &to), &sampling, number, &mut put)?;
                    self.left_out_spans += thinned.left_out;
                    moved.push(thinned.moved);
                    thinned.blocks
                };
                if *used + count >= BLOCKS_PER_WINDOW {
                    return Err(Error::Invalid("a window has too many spans to be merged".to_owned()));
                }
                *used += count;
            }
            sources.push((TraceIds::new(rocks, &disk)?, moved));
        }
        for (window, mut sum) in rollups.into_iter().enumerate() {
            if sum.lacks_some() {
                // Without a roll-up, queries count and deduplicate the spans themselves. That is not possible
                // after sampling has dropped spans, so build the missing roll-up in that case.
                let start_ms = self.plan.start_ms.saturating_add(core.config.window_ms * window as i64);
                if sampled_until_ms.is_none_or(|until_ms| until_ms < start_ms) {
                    continue;
                }
                sum.complete(self.count_spans(part, tenant, window)?);
            }
            for (level, encoded) in sum.encode().into_iter().enumerate() {
                if let Some(encoded) = encoded {
                    self.data.put(rollup::key(&prefix, window as u16, level), encoded)?;
                }
            }
        }
        for window in 0..usize::from(self.plan.windows) {
            self.failed_spans(part, tenant, window)?;
        }
        for long in long_spans {
            self.index.put(long.key(&prefix), Vec::new())?;
        }
        self.traces(&prefix, sources)
    }

    fn traces(&mut self, prefix: &[u8], mut sources: Vec<(TraceIds<'_>, Vec<Moved>)>) -> Result<(), Error> {
        loop {
            let mut next: Option<Vec<u8>> = None;
            for (source, _) in &sources {
                next = source.id()?.into_iter().chain(next).min();
            }
            let Some(id) = next else { return Ok(()) };
            // A trace that sampling dropped keeps its index entry, with an empty block list.
            let mut value = Vec::new();
            for (source, moved) in &mut sources {
                if source.id()?.as_ref() != Some(&id) {
                    continue;
                }
                let (mut places, mut blocks) = (BTreeSet::new(), Vec::new());
                for first in source.take()? {
                    let (place, number) = (first / BLOCKS_PER_WINDOW, first % BLOCKS_PER_WINDOW);
                    match moved.get(place as usize) {
                        Some(Moved::By(base)) => blocks.push(base + number),
                        Some(Moved::To(_)) => drop(places.insert(place)),
                        None => return Err(Error::corrupt("a trace lies outside its windows")),
                    }
                }
                let trace = <[u8; 16]>::try_from(&id[..]).map(TraceId).unwrap_or_default();
                for place in places {
                    if let Some(Moved::To(begins)) = moved.get(place as usize) {
                        blocks.extend(begins.get(&trace).into_iter().flatten());
                    }
                }
                blocks.sort_unstable();
                blocks.into_iter().for_each(|number| Out::new(&mut value).u64(u64::from(number)));
            }
            let mut key = keys::section(prefix, Section::Traces);
            key.extend_from_slice(&id);
            self.index.put(key, value)?;
            Builder::paced(&mut self.index, &mut self.data, self.pace)?;
        }
    }
}

/// Cursor over a generation's trace index, in trace ID order.
pub(crate) struct TraceIds<'a> {
    cursor: Cursor<'a>,
    prefix: usize,
}

impl<'a> TraceIds<'a> {
    pub(crate) fn new(rocks: &'a Rocks, disk: &GenerationReader<'_>) -> Result<Self, Error> {
        let prefix = keys::section(disk.prefix(), Section::Traces);
        let cursor = rocks.cursor(keys::INDEX, &prefix, &keys::after(&prefix))?;
        Ok(Self { cursor, prefix: prefix.len() })
    }

    /// Returns the current trace ID, or `None` at the end.
    pub(crate) fn id(&self) -> Result<Option<Vec<u8>>, Error> {
        match self.cursor.item() {
            Some((key, _)) => Ok(Some(key.get(self.prefix..).unwrap_or_default().to_vec())),
            None => self.cursor.status().map(|()| None).map_err(Error::from),
        }
    }

    /// Returns the first block of each run of the current trace's spans, and advances the cursor.
    pub(crate) fn take(&mut self) -> Result<Vec<u32>, Error> {
        let mut firsts = Vec::new();
        if let Some((_, value)) = self.cursor.item() {
            let input = &mut In::new(value);
            while !input.is_empty() {
                firsts.push(input.u32()?);
            }
        }
        self.cursor.advance();
        Ok(firsts)
    }
}
