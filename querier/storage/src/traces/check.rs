//! Verifies the spans and the trace index of a generation for `tricord check`.

use std::collections::{HashMap, HashSet};

use tricord_model::TraceId;

use super::compact::TraceIds;
use crate::Error;
use crate::recovery::check::StoredTenant;
use crate::window::keys::BLOCKS_PER_WINDOW;

/// Maximum number of blocks whose trace IDs are cached. Many index entries point to the same block.
const MAX_SPAN_BLOCKS: usize = 128;

/// Decodes all spans, verifies that each starts within its window, and returns their count.
pub(super) fn spans(of: &StoredTenant<'_>) -> Result<u64, Error> {
    let (disk, mut count) = (of.disk(), 0);
    for place in 0..of.listed.windows {
        let of_place = of.listed.is_merged.then_some(place);
        let start_ms = of.window_ms.saturating_add(of.window_len_ms.saturating_mul(i64::from(place)));
        let range = start_ms..start_ms.saturating_add(of.window_len_ms);
        disk.span_blocks(of_place, 0, u64::MAX, &mut |spans| {
            count += spans.len() as u64;
            match spans.iter().find(|span| !range.contains(&span.start_ms())) {
                Some(span) => {
                    Err(Error::corrupt(format!("a span of trace {} is at an impossible time", span.trace_id)))
                }
                None => Ok(true),
            }
        })?;
    }
    Ok(count)
}

/// Verifies that each block listed in the trace index contains the trace.
pub(super) fn traces(of: &StoredTenant<'_>) -> Result<(), Error> {
    let (disk, listed) = (of.disk(), of.listed);
    let mut blocks: HashMap<u32, HashSet<TraceId>> = HashMap::new();
    let mut traces = TraceIds::new(of.rocks(), &disk)?;
    while let Some(id) = traces.id()? {
        let id = id.try_into().map(TraceId).map_err(|_| Error::corrupt("a trace id is malformed"))?;
        for number in traces.take()? {
            if listed.is_merged && number / BLOCKS_PER_WINDOW >= u32::from(listed.windows) {
                return Err(Error::corrupt(format!("trace {id} lies outside its windows")));
            }
            if !blocks.contains_key(&number) {
                if blocks.len() >= MAX_SPAN_BLOCKS {
                    blocks.clear();
                }
                let ids = disk.spans_of_block(number)?.into_iter().map(|span| span.trace_id).collect();
                blocks.insert(number, ids);
            }
            if !blocks.get(&number).is_some_and(|ids| ids.contains(&id)) {
                return Err(Error::corrupt(format!("trace {id} is not where its index says")));
            }
        }
    }
    Ok(())
}
