//! Reads a window from its roll-ups instead of its spans, if they have enough detail for the query.

use tricord_model::SpanRecord;

use super::source::{SourceStorage, SpanSource};
use crate::Error;
use crate::reader::StoreReader;
use crate::traces::rollup::{self, ExistingSpans};
use crate::traces::{BlockPredicate, RollupResolution, SpanRollup};

/// One shard's data in a window, divided into parts that have no span in common.
#[derive(Default)]
pub(super) struct WindowRollups<'s, 'a> {
    pub(super) rollups: Vec<SpanRollup>,
    /// The segments whose blocks must be read.
    pub(super) segments: Vec<&'s SpanSource<'a>>,
    /// The new spans of the segments that also have duplicates.
    pub(super) spans: Vec<SpanRecord>,
}

impl StoreReader {
    /// Returns the roll-ups of one shard's sources in a window, or `None` if the caller must read their spans.
    /// Without `uses_segments`, only the roll-ups on disk are returned.
    pub(super) fn window_rollups<'s, 'a>(
        &self,
        sources: &'s [SpanSource<'a>],
        resolution: &RollupResolution,
        uses_segments: bool,
    ) -> Result<Option<WindowRollups<'s, 'a>>, Error> {
        self.check_cancel()?;
        for source in sources {
            if self.has_erased_traces(source)? {
                return Ok(None);
            }
        }

        let mut window = WindowRollups::default();

        // Pending sampling is ignored, because roll-ups also count the dropped spans.
        for (index, source) in sources.iter().enumerate() {
            match &source.storage {
                SourceStorage::Generation(generation, window_index) => {
                    let reader = self.generation_reader(*generation, source.handle.id);
                    let Some(rollup) = reader.rollup_for(*window_index, resolution)? else { return Ok(None) };
                    window.rollups.push(rollup);
                }
                SourceStorage::Segment(segment, _) => {
                    if let Some(repeated) = self.repeated_traces(source, &sources[..index])? {
                        let predicate = BlockPredicate::default()
                            .with_trace_ids(Some(repeated.iter().copied().collect()));
                        self.add_new_spans(source, &sources[..index], &predicate, &mut window.spans)?;
                    } else if uses_segments
                        && let Some(rollup) = rollup::decode_best_level(&segment.rollups, resolution)?
                    {
                        window.rollups.push(rollup);
                    } else {
                        window.segments.push(source);
                    }
                }
            }
        }
        Ok(Some(window))
    }

    /// Appends the spans of `source` that no earlier source has. `repeated` selects the traces to compare.
    fn add_new_spans(
        &self,
        source: &SpanSource<'_>,
        earlier: &[SpanSource<'_>],
        repeated: &BlockPredicate,
        out: &mut Vec<SpanRecord>,
    ) -> Result<(), Error> {
        let mut existing = ExistingSpans::default();
        for other in earlier {
            self.visit_span_blocks(&other.without_sampling(), (0, u64::MAX), repeated, true, &mut |block| {
                let (spans, _) =
                    block.decode_traces(|id| repeated.trace_ids().is_some_and(|ids| ids.contains(id)))?;
                for span in &spans {
                    existing.insert(span);
                }
                Ok(true)
            })?;
        }

        let source = source.without_sampling();
        self.visit_span_blocks(&source, (0, u64::MAX), &BlockPredicate::default(), true, &mut |block| {
            out.extend(block.decode()?.into_iter().filter(|span| !existing.contains(span)));
            Ok(true)
        })?;
        Ok(())
    }
}
