//! Verifies the spans and the trace index of a generation for `tricord check`.

use std::collections::{HashMap, HashSet};

use tricord_model::TraceId;

use super::compact::TraceIndexCursor;
use super::operations;
use crate::Error;
use crate::generation::{CheckStats, StoredTenant};
use crate::keys::BLOCKS_PER_WINDOW;

/// Maximum number of blocks whose trace IDs are cached. Many index entries point to the same block.
const MAX_CACHED_BLOCKS: usize = 128;

/// Verifies a tenant's traces in a generation, and returns the number of spans.
pub(crate) fn check(stored: &StoredTenant<'_>, stats: &mut CheckStats) -> Result<u64, Error> {
    let count = check_spans(stored)?;
    check_trace_index(stored)?;
    operations::check_index(&stored.reader())?;
    stats.spans += count;
    Ok(count)
}

/// Decodes all spans, verifies that each starts within its window, and returns their count.
fn check_spans(stored: &StoredTenant<'_>) -> Result<u64, Error> {
    let reader = stored.reader();
    let mut count = 0;
    for window_index in 0..stored.entry.window_count {
        let compacted_index = stored.entry.is_compacted.then_some(window_index);
        let start_ms =
            stored.window_ms.saturating_add(stored.window_len_ms.saturating_mul(i64::from(window_index)));
        let range = start_ms..start_ms.saturating_add(stored.window_len_ms);

        reader.scan_span_blocks(compacted_index, 0, u64::MAX, &mut |spans| {
            count += spans.len() as u64;
            match spans.iter().find(|span| !range.contains(&span.start_ms())) {
                Some(span) => Err(Error::corrupt(format!(
                    "a span of trace {} starts outside its window",
                    span.trace_id
                ))),
                None => Ok(true),
            }
        })?;
    }
    Ok(count)
}

/// Verifies that each block listed in the trace index contains the trace.
fn check_trace_index(stored: &StoredTenant<'_>) -> Result<(), Error> {
    let reader = stored.reader();
    let manifest_entry = stored.entry;
    let mut blocks: HashMap<u32, HashSet<TraceId>> = HashMap::new();
    let mut traces = TraceIndexCursor::new(reader.source()?, reader.prefix())?;
    while let Some(id) = traces.peek_id() {
        let id = id
            .try_into()
            .map(TraceId)
            .map_err(|_| Error::corrupt("malformed trace ID in the trace index"))?;

        for number in traces.take_first_blocks()? {
            if manifest_entry.is_compacted
                && number / BLOCKS_PER_WINDOW >= u32::from(manifest_entry.window_count)
            {
                return Err(Error::corrupt(format!(
                    "index entry for trace {id} points outside the generation's windows"
                )));
            }

            if !blocks.contains_key(&number) {
                if blocks.len() >= MAX_CACHED_BLOCKS {
                    blocks.clear();
                }
                let ids = reader.read_span_block(number)?.into_iter().map(|span| span.trace_id).collect();
                blocks.insert(number, ids);
            }
            if !blocks.get(&number).is_some_and(|ids| ids.contains(&id)) {
                return Err(Error::corrupt(format!(
                    "trace {id} is missing from the block that the trace index points to"
                )));
            }
        }
    }
    Ok(())
}
