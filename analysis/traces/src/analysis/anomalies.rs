//! Reports lost spans, asynchronous spans, links to other traces and clock skew.

use std::cmp::Reverse;
use std::collections::HashMap;

use foldhash::fast::RandomState;
use tricord_api::types::trace_analysis::{
    AsyncReason, AsyncSpan, ClockShift, LostSpanSummary, SpanLinkSummary,
};

use super::TraceAnalyzer;
use super::parent_relation::ParentRelation;
use super::spans::StringId;
use super::summary::ListLimit;

/// Returns the lost spans, longest first.
pub(super) fn list_lost_spans(analyzer: &TraceAnalyzer<'_>, limit: &ListLimit) -> Vec<LostSpanSummary> {
    let lost = select_longest_first(analyzer, |index| analyzer.spans[index as usize].is_lost);
    let summarize = |index: u32| LostSpanSummary {
        span: analyzer.summarize_span(index),
        children: analyzer
            .tree
            .children(index)
            .iter()
            .filter(|child| !analyzer.spans[**child as usize].is_lost)
            .count(),
        assumed_parent_id: analyzer.tree.parent(index).map(|parent| analyzer.span_id_hex(parent)),
    };
    limit.truncate(lost).into_iter().map(summarize).collect()
}

/// Returns the asynchronous spans, longest first.
pub(super) fn list_async_spans(analyzer: &TraceAnalyzer<'_>, limit: &ListLimit) -> Vec<AsyncSpan> {
    let reason = |index: u32| match analyzer.relations[index as usize] {
        ParentRelation::Message => Some(AsyncReason::Message),
        ParentRelation::Outlives => Some(AsyncReason::OutlivesParent),
        ParentRelation::Abandoned => Some(AsyncReason::OutlivesClient),
        ParentRelation::Awaited | ParentRelation::Root => None,
    };
    let spans = select_longest_first(analyzer, |index| {
        !analyzer.spans[index as usize].is_lost && reason(index).is_some()
    });
    let summarize = |index: u32| {
        let parent_id = analyzer.span_id_hex(analyzer.tree.parent(index)?);
        Some(AsyncSpan { span: analyzer.summarize_span(index), parent_id, why: reason(index)? })
    };
    limit.truncate(spans).into_iter().filter_map(summarize).collect()
}

fn select_longest_first(analyzer: &TraceAnalyzer<'_>, is_selected: impl Fn(u32) -> bool) -> Vec<u32> {
    let mut spans: Vec<u32> = (0..analyzer.spans.len() as u32).filter(|index| is_selected(*index)).collect();
    spans.sort_by_key(|index| Reverse(analyzer.spans[*index as usize].duration_ns()));
    spans
}

/// Returns the links in span order.
pub(super) fn list_links(analyzer: &TraceAnalyzer<'_>, limit: &ListLimit) -> Vec<SpanLinkSummary> {
    let links = limit.truncate(analyzer.links.iter().collect());
    let summarize = |link: &super::spans::TraceLink| SpanLinkSummary {
        span: analyzer.summarize_span(link.span),
        linked_trace_id: hex::encode(&link.trace_id),
        linked_span_id: hex::encode(&link.span_id),
    };
    links.into_iter().map(summarize).collect()
}

/// Returns the pairs of services with clock skew, largest shift first.
pub(super) fn list_clock_shifts(analyzer: &TraceAnalyzer<'_>, limit: &ListLimit) -> Vec<ClockShift> {
    let mut shifts: HashMap<(StringId, StringId), (u64, i64), RandomState> = HashMap::default();
    for (index, span) in (0..).zip(&analyzer.spans).filter(|(_, span)| span.shifted_ns != 0) {
        let Some(parent) = analyzer.tree.parent(index) else { continue };
        let parent = &analyzer.spans[parent as usize];
        if parent.is_lost || !span.is_called_by(parent) || span.is_on_same_host(parent) {
            continue;
        }
        let (spans, max_shift_ns) = shifts.entry((parent.service, span.service)).or_default();
        *spans += 1;
        if span.shifted_ns.abs() > max_shift_ns.abs() {
            *max_shift_ns = span.shifted_ns;
        }
    }
    let mut shifts: Vec<_> = shifts.into_iter().collect();
    shifts.sort_by_key(|(services, (_, max_shift_ns))| (Reverse(max_shift_ns.abs()), *services));
    let summarize = |((from, to), (spans, shifted_ns))| ClockShift {
        from: analyzer.strings.get(from),
        to: analyzer.strings.get(to),
        spans,
        shifted_ns,
    };
    limit.truncate(shifts).into_iter().map(summarize).collect()
}
