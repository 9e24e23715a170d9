//! Trace queries. This file reads traces by ID and spans by time range. `source` lists the segments and
//! generations that a query reads.

mod contexts;
mod distinct_spans;
mod duplicates;
mod exact_counts;
mod long_spans;
mod operations;
mod requests;
mod rollups;
mod source;
pub(crate) mod span_batches;
mod stored_copies;
mod trace_lookup;
mod truncate;

use std::ops::ControlFlow;

use tricord_model::{SpanRecord, TraceId};

use crate::manifest::ManifestEntry;
use crate::reader::StoreReader;
use crate::signal::Signal;
use crate::traces::BlockPredicate;
use crate::{Error, keys};
use source::SpanSource;
use truncate::EarliestSpans;

pub(super) fn range_to_ms(start_ns: u64, end_ns: u64) -> (i64, i64) {
    ((start_ns / 1_000_000) as i64, (end_ns / 1_000_000) as i64)
}

impl StoreReader {
    /// Returns the spans of a trace that start in `[start_ns, end_ns]`, deduplicated and sorted by start time
    /// and span ID.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if stored data is corrupt, or [`Error::Cancelled`].
    pub fn trace(&self, id: &TraceId, start_ns: u64, end_ns: u64) -> Result<Vec<SpanRecord>, Error> {
        self.trace_with_limit(id, start_ns, end_ns, u64::MAX).map(|(spans, _)| spans)
    }

    /// Like [`StoreReader::trace`], but returns only the earliest spans that fit into `max_bytes`, and the
    /// number of omitted spans.
    ///
    /// # Errors
    /// See [`StoreReader::trace`].
    pub fn trace_with_limit(
        &self,
        id: &TraceId,
        start_ns: u64,
        end_ns: u64,
        max_bytes: u64,
    ) -> Result<(Vec<SpanRecord>, u64), Error> {
        let mut earliest = EarliestSpans::new(max_bytes);
        self.visit_trace_spans(id, start_ns, end_ns, &mut |spans| {
            earliest.add(spans);
            Ok(())
        })?;
        Ok(earliest.finish())
    }

    /// Visits the spans of a trace that start in `[start_ns, end_ns]`, in storage order and a few megabytes
    /// at a time. Duplicates are not removed.
    ///
    /// # Errors
    /// The errors of [`StoreReader::trace`], or the visitor's error.
    pub fn visit_trace_spans(
        &self,
        id: &TraceId,
        start_ns: u64,
        end_ns: u64,
        visit: &mut dyn FnMut(Vec<SpanRecord>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let (from_ms, until_ms) = range_to_ms(start_ns, end_ns);
        let Some(range) = self.retained_range(from_ms, until_ms) else { return Ok(()) };
        let mut visit = |mut spans: Vec<SpanRecord>| {
            self.check_cancel()?;
            spans.retain(|span| self.is_visible(span.start_ns, start_ns, end_ns));
            if spans.is_empty() { Ok(()) } else { visit(spans) }
        };

        for handle in self.handles.iter() {
            let (head, generations) = {
                let shard = self.lock_shard(handle)?;
                let head = self.head_spans(&shard, range);
                let generations =
                    self.generations(&shard, range, |entry| entry.records[Signal::Traces] > 0)?;
                let with_sampling = |generation: (i64, ManifestEntry)| {
                    (generation, self.pending_sampling(&shard, generation))
                };
                (head, generations.into_iter().map(with_sampling).collect::<Vec<_>>())
            };

            // The shard lock is released here, so the visitor does not block writes.
            for memtable in head {
                for segment in
                    memtable.list.read(|chunk| chunk.trace_ids().any(|buffered| buffered == *id))?
                {
                    segment.visit_trace(id, &mut |mut spans| {
                        memtable.sampling.retain(&mut spans);
                        visit(spans)
                    })?;
                }
            }

            for (generation, sampling) in generations {
                self.generation_reader(generation, handle.id).visit_trace(id, &mut |mut spans| {
                    sampling.retain(&mut spans);
                    visit(spans)
                })?;
            }
        }
        Ok(())
    }

    /// Returns whether any of the traces has spans.
    pub(super) fn has_any_trace(&self, ids: &[TraceId]) -> Result<bool, Error> {
        let mut is_found = false;
        for id in ids {
            self.visit_trace_spans(id, 0, u64::MAX, &mut |_| {
                is_found = true;
                Ok(())
            })?;
            if is_found {
                break;
            }
        }
        Ok(is_found)
    }

    /// Returns whether sampling dropped spans of a trace from a generation that overlaps the time range.
    ///
    /// # Errors
    /// See [`StoreReader::trace`].
    pub fn is_sampled_out(&self, id: &TraceId, start_ns: u64, end_ns: u64) -> Result<bool, Error> {
        let (from_ms, until_ms) = range_to_ms(start_ns, end_ns);

        for handle in self.handles.iter() {
            let generations: Vec<_> = {
                let shard = self.lock_shard(handle)?;
                let Some(sampled_ms) = shard.tombstones.sampled_until(&self.tenant) else { continue };
                let Some(range) = self.retained_range(from_ms, until_ms.min(sampled_ms)) else { continue };
                let all = self.generations(&shard, range, |_| true)?.into_iter();
                all.map(|generation| (generation, self.pending_sampling(&shard, generation))).collect()
            };

            for (generation, sampling) in generations {
                let reader = self.generation_reader(generation, handle.id);
                let first_blocks = reader.get(keys::INDEX, &keys::trace(reader.prefix(), id))?;
                let mut is_dropped = first_blocks.is_some_and(|first_blocks| first_blocks.is_empty());

                // A decision may cover only a part of the generation, in which the trace has no spans.
                if sampling.drops_trace(id) {
                    reader.visit_trace(id, &mut |spans| {
                        is_dropped |= spans.iter().any(|span| !sampling.keeps(id, span.start_ns));
                        Ok(())
                    })?;
                }
                if is_dropped {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Returns the earliest span start time that is within retention.
    pub(super) fn horizon_ns(&self) -> u64 {
        u64::try_from(self.horizon_ms).unwrap_or(0).saturating_mul(1_000_000)
    }

    fn is_visible(&self, span_start_ns: u64, start_ns: u64, end_ns: u64) -> bool {
        (start_ns..=end_ns).contains(&span_start_ns) && span_start_ns >= self.horizon_ns()
    }

    /// Visits the deduplicated spans that start in `[start_ns, end_ns]`, until the visitor breaks. Windows
    /// are visited newest first, and the spans of a window in storage order.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if stored data is corrupt, or [`Error::Cancelled`].
    pub fn scan_spans(
        &self,
        start_ns: u64,
        end_ns: u64,
        visit: &mut dyn FnMut(&SpanRecord) -> ControlFlow<()>,
    ) -> Result<(), Error> {
        let range = (start_ns, end_ns);
        let predicate = BlockPredicate::default();
        let windows = self.span_sources(range, &predicate)?;

        for sources in windows.values().rev().flat_map(|sources| sources.chunk_by(SpanSource::is_same_shard))
        {
            let mut duplicates = self.duplicate_filter(sources, None)?;
            for source in sources {
                let should_continue =
                    self.visit_span_blocks(source, range, &predicate, false, &mut |block| {
                        let spans = block.decode()?;
                        let mut visible =
                            spans.iter().filter(|span| self.is_visible(span.start_ns, start_ns, end_ns));
                        Ok(!visible.any(|span| duplicates.insert(span) && visit(span).is_break()))
                    })?;
                if !should_continue {
                    return Ok(());
                }
            }
        }
        Ok(())
    }
}
