//! Encodes span blocks.
//!
//! A block starts with a preamble:
//!
//! - the earliest and latest start time, as in version 1 (eight bytes each, little-endian);
//! - the version byte, `2` or `3`;
//! - the latest end time (eight bytes);
//! - boundary flags: 1 if the first trace starts in the previous block, 2 if the last trace continues in the
//!   next;
//! - a zero byte, where older versions stored the Bloom filter;
//! - in version `3` only, the sampling weight of each trace, as length-prefixed varints.
//!
//! Four frames follow:
//!
//! 1. Headers: the trace count and each trace's row count, the power of 1,000 that divides all times (one
//!    byte), and the earliest start. Then four integer columns, each as a width and byte planes: parents,
//!    starts, durations and contexts.
//! 2. IDs: trace IDs, span IDs, and the IDs of parents that are not in the block.
//! 3. Contexts: each resource and scope with their schema URLs.
//! 4. Remainders, the fields that are not in columns: their lengths, then their bytes.
//!
//! The string columns come last, in the layout of [`metadata`](crate::columns::metadata).
//!
//! A parent is encoded as 0 for a root, 1 if it is not in the block, and otherwise as its distance in rows
//! plus one. A start is a zigzag delta from the parent's start, or from the earliest start if there is no
//! parent row. A row without column values holds a verbatim message in its remainder.

use std::borrow::Borrow;
use std::collections::HashMap;

use smallvec::SmallVec;
use tricord_model::codec::Writer;
use tricord_model::logs::frame;
use tricord_model::{SpanContexts, SpanRecord, TraceId};

use super::filter::Builder;
use super::messages::Messages;
use super::{Cut, LEVEL, SAMPLED, VERSION};
use crate::Error;
use crate::block::integers::fold;
use crate::columns::frame_builder::{FrameBuilder, byte_width};

type FastMap<K, V> = HashMap<K, V, foldhash::fast::RandomState>;

/// Parent code of a root span.
pub(super) const ROOT: u64 = 0;
/// Parent code of a span whose parent has no earlier row in the block.
pub(super) const LOST: u64 = 1;

/// An encoded span block and its Bloom filter. The filter is stored separately, so that a search can skip the
/// block.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Encoded {
    pub(crate) block: Vec<u8>,
    pub(crate) filter: Vec<u8>,
    /// Input indexes of the spans with error status. The spans of a trace are adjacent.
    pub(crate) failed: Vec<u32>,
}

/// Encodes spans as a block. The spans of each trace must be adjacent.
pub(crate) fn encode<S: Borrow<SpanRecord>>(spans: &[S], cut: Cut) -> Result<Encoded, Error> {
    encode_sampled(spans, cut, &|_| 1)
}

/// Like [`encode`], but also stores the sampling weight of each trace.
pub(crate) fn encode_sampled<S: Borrow<SpanRecord>>(
    spans: &[S],
    cut: Cut,
    count: &dyn Fn(&TraceId) -> u32,
) -> Result<Encoded, Error> {
    let spans: Vec<&SpanRecord> = spans.iter().map(Borrow::borrow).collect();
    let spans = &spans[..];
    let messages = Messages::of(spans);
    let (order, parents) = tree_order(spans, &messages);
    let named: Vec<&[u8]> = order.iter().map(|at| messages.parent(*at)).collect();
    let starts = spans.iter().map(|span| span.start_ns);
    let (min, max) = (starts.clone().min().unwrap_or(0), starts.max().unwrap_or(0));
    let mut block = Vec::new();
    block.extend_from_slice(&min.to_le_bytes());
    block.extend_from_slice(&max.to_le_bytes());
    let traces = spans.chunk_by(|a, b| a.trace_id == b.trace_id);
    let counts: Vec<u32> = traces.map(|trace| count(&trace[0].trace_id)).collect();
    let is_sampled = counts.iter().any(|count| *count != 1);
    block.push(if is_sampled { SAMPLED } else { VERSION });
    let latest = spans.iter().map(|span| span.end_ns).max().unwrap_or(0);
    block.extend_from_slice(&latest.to_le_bytes());
    block.push(u8::from(cut.before) | u8::from(cut.behind) << 1);
    let rows: Vec<&SpanRecord> = order.iter().map(|at| spans[*at as usize]).collect();
    let (mut texts, mut filter) = (Vec::new(), Builder::default());
    messages.write(&order, &mut filter, &mut texts);
    let (contexts, places) = contexts(&rows, &mut filter);
    // Older versions stored the Bloom filter here.
    Writer::new(&mut block).bytes(&[]);
    if is_sampled {
        let mut bytes = Vec::new();
        counts.iter().for_each(|count| Writer::new(&mut bytes).u64(u64::from(*count)));
        Writer::new(&mut block).bytes(&bytes);
    }
    heads(&rows, (&parents, &named), &places, min).write(&mut block);
    ids(&rows, (&parents, &named), &mut block);
    frame::write(LEVEL, &contexts, &mut block);
    block.extend_from_slice(&texts);
    Ok(Encoded { block, filter: filter.finish(), failed: messages.failed() })
}

/// Orders each trace depth-first, with siblings by start time. Returns the input index and the parent row of
/// each output row.
fn tree_order(spans: &[&SpanRecord], messages: &Messages<'_>) -> (Vec<u32>, Vec<Option<u32>>) {
    let (mut order, mut parents) = (Vec::with_capacity(spans.len()), Vec::with_capacity(spans.len()));
    let mut first = 0;
    for trace in spans.chunk_by(|a, b| a.trace_id == b.trace_id) {
        let by_id: FastMap<[u8; 8], u32> =
            trace.iter().enumerate().rev().map(|(at, span)| (span.span_id, at as u32)).collect();
        let parent = |(at, span): (u32, &&SpanRecord)| {
            let id = <[u8; 8]>::try_from(messages.parent(at)).ok()?;
            by_id.get(&id).copied().filter(|_| id != span.span_id)
        };
        let of: Vec<Option<u32>> = (first..).zip(trace).map(parent).collect();
        let mut children: Vec<SmallVec<[u32; 4]>> = vec![SmallVec::new(); trace.len()];
        let mut tops: SmallVec<[u32; 4]> = SmallVec::new();
        for (parent, at) in of.iter().zip(0..) {
            match parent {
                Some(parent) => children[*parent as usize].push(at),
                None => tops.push(at),
            }
        }
        // Sort in descending order, because the traversal pops from a stack.
        let latest_first = |list: &mut SmallVec<[u32; 4]>| {
            list.sort_unstable_by_key(|at| {
                let span = trace[*at as usize];
                std::cmp::Reverse((span.start_ns, span.span_id, *at))
            });
        };
        latest_first(&mut tops);
        children.iter_mut().for_each(latest_first);
        let mut places = vec![None; trace.len()];
        let mut place = |top: u32, order: &mut Vec<u32>, parents: &mut Vec<Option<u32>>| {
            let mut next: SmallVec<[u32; 16]> = SmallVec::from_slice(&[top]);
            while let Some(at) = next.pop() {
                if places[at as usize].is_some() {
                    continue;
                }
                places[at as usize] = Some(order.len() as u32);
                order.push(first + at);
                parents.push(of[at as usize].and_then(|parent| places[parent as usize]));
                next.extend_from_slice(&children[at as usize]);
            }
        };
        tops.iter().rev().for_each(|top| place(*top, &mut order, &mut parents));
        // Any remaining spans have cyclic parent references.
        (0..trace.len() as u32).for_each(|at| place(at, &mut order, &mut parents));
        first += trace.len() as u32;
    }
    (order, parents)
}

/// Encodes the distinct resources and scopes. Also returns the context index of each row.
fn contexts(rows: &[&SpanRecord], filter: &mut Builder) -> (Vec<u8>, Vec<u64>) {
    let contexts = SpanContexts::of(rows.iter().copied());
    let mut content = Vec::new();
    for (resource, resource_url, scope, scope_url) in contexts.all {
        let to = &mut Writer::new(&mut content);
        filter.add_resource(resource);
        to.bytes(resource);
        to.str(resource_url);
        to.bytes(scope);
        to.str(scope_url);
    }
    (content, contexts.places)
}

/// The parent row and the parent ID of each row.
type Parents<'a> = (&'a [Option<u32>], &'a [&'a [u8]]);

fn heads(rows: &[&SpanRecord], (parents, named): Parents<'_>, contexts: &[u64], min: u64) -> FrameBuilder {
    let mut content = FrameBuilder::default();
    let to = &mut content.writer();
    let traces: Vec<_> = rows.chunk_by(|a, b| a.trace_id == b.trace_id).map(<[_]>::len).collect();
    to.u64(traces.len() as u64);
    traces.iter().for_each(|rows| to.u64(*rows as u64));
    let power = unit(rows);
    let unit = 1000u64.pow(power);
    to.u8(power as u8);
    to.u64(min);
    let above = |(at, parent): (usize, &Option<u32>)| match parent {
        Some(parent) => at as u64 - u64::from(*parent) + 1,
        None if named[at].is_empty() => ROOT,
        None => LOST,
    };
    let start = |(row, parent): (&&SpanRecord, &Option<u32>)| {
        let from = parent.map_or(min, |parent| rows[parent as usize].start_ns);
        fold((row.start_ns / unit).wrapping_sub(from / unit) as i64)
    };
    let duration = |row: &&SpanRecord| fold((row.end_ns / unit).wrapping_sub(row.start_ns / unit) as i64);
    let columns: [Vec<u64>; 4] = [
        parents.iter().enumerate().map(above).collect(),
        rows.iter().zip(parents).map(start).collect(),
        rows.iter().map(duration).collect(),
        contexts.to_vec(),
    ];
    for numbers in columns {
        let width = byte_width(&numbers);
        content.writer().u8(width);
        content.planes(&numbers, width);
    }
    content
}

/// Returns the highest power of 1,000 that divides all times, up to 2 (milliseconds).
fn unit(rows: &[&SpanRecord]) -> u32 {
    let mut power = 2;
    for row in rows {
        while power > 0 && [row.start_ns, row.end_ns].iter().any(|time| time % 1000u64.pow(power) != 0) {
            power -= 1;
        }
    }
    power
}

fn ids(rows: &[&SpanRecord], (parents, named): Parents<'_>, out: &mut Vec<u8>) {
    let mut content = Vec::with_capacity(rows.len() * 12);
    let mut last: Option<TraceId> = None;
    for row in rows {
        if last.replace(row.trace_id) != Some(row.trace_id) {
            content.extend_from_slice(&row.trace_id.0);
        }
    }
    rows.iter().for_each(|row| content.extend_from_slice(&row.span_id));
    for (id, _) in named.iter().zip(parents).filter(|(id, parent)| parent.is_none() && !id.is_empty()) {
        // A span whose parent ID is not eight bytes long is stored verbatim, so zeros suffice here.
        content.extend_from_slice(&<[u8; 8]>::try_from(*id).unwrap_or_default());
    }
    frame::write(LEVEL, &content, out);
}
