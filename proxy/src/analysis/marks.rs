//! Reports lost spans, asynchronous spans, links to other traces and clock skew.

use std::cmp::Reverse;
use std::collections::HashMap;

use foldhash::fast::RandomState;
use serde::Serialize;

use super::Reading;
use super::shown::{Limit, Shown, SpanLine};
use super::spans::Text;
use super::waits::Bond;

/// A span that never arrived, with the time range that its children cover.
#[derive(Debug, Serialize)]
pub(super) struct LostSpan {
    #[serde(flatten)]
    span: SpanLine,
    children: usize,
    /// The parent that the analysis guessed from the span's time range.
    #[serde(skip_serializing_if = "Option::is_none")]
    assumed_parent_id: Option<String>,
}

impl LostSpan {
    /// Returns the lost spans, longest first.
    pub(super) fn all(reading: &Reading<'_>, limit: &Limit) -> Vec<Self> {
        let lost = longest_first(reading, |at| reading.spans[at as usize].is_lost);
        let line = |at: u32| Self {
            span: reading.line(at),
            children: reading
                .tree
                .children(at)
                .iter()
                .filter(|child| !reading.spans[**child as usize].is_lost)
                .count(),
            assumed_parent_id: reading.tree.parent(at).map(|parent| reading.id(parent)),
        };
        limit.of(lost).into_iter().map(line).collect()
    }
}

/// A span that its parent did not wait for, or stopped waiting for before it ended.
#[derive(Debug, Serialize)]
pub(super) struct Asynchronous {
    #[serde(flatten)]
    span: SpanLine,
    parent_id: String,
    why: &'static str,
}

impl Asynchronous {
    /// Returns the asynchronous spans, longest first.
    pub(super) fn all(reading: &Reading<'_>, limit: &Limit) -> Vec<Self> {
        let why = |at: u32| match reading.bonds[at as usize] {
            Bond::Message => Some("message"),
            Bond::Outlives => Some("outlives its parent"),
            Bond::GivenUp => Some("outlives its client"),
            Bond::Waited | Bond::Top => None,
        };
        let found = longest_first(reading, |at| !reading.spans[at as usize].is_lost && why(at).is_some());
        let line = |at: u32| {
            let parent_id = reading.id(reading.tree.parent(at)?);
            Some(Self { span: reading.line(at), parent_id, why: why(at)? })
        };
        limit.of(found).into_iter().filter_map(line).collect()
    }
}

fn longest_first(reading: &Reading<'_>, is_meant: impl Fn(u32) -> bool) -> Vec<u32> {
    let mut found: Vec<u32> = (0..reading.spans.len() as u32).filter(|at| is_meant(*at)).collect();
    found.sort_by_key(|at| Reverse(reading.spans[*at as usize].duration_ns()));
    found
}

/// A link to another trace.
#[derive(Debug, Serialize)]
pub(super) struct LinkLine {
    #[serde(flatten)]
    span: SpanLine,
    linked_trace_id: String,
    linked_span_id: String,
}

impl LinkLine {
    /// Returns the links in span order.
    pub(super) fn all(reading: &Reading<'_>, limit: &Limit) -> Vec<Self> {
        let links = limit.of(reading.links.iter().collect());
        let line = |link: &super::spans::Link| Self {
            span: reading.line(link.span),
            linked_trace_id: hex::encode(&link.trace_id),
            linked_span_id: hex::encode(&link.span_id),
        };
        links.into_iter().map(line).collect()
    }
}

/// Clock skew between two services, detected from the calls between them.
#[derive(Debug, Serialize)]
pub(super) struct ClockShift {
    from: Shown,
    to: Shown,
    /// Number of callee spans that were shifted.
    spans: u64,
    /// The shift with the largest magnitude.
    shifted_ns: i64,
}

impl ClockShift {
    /// Returns the pairs of services with clock skew, largest shift first.
    pub(super) fn all(reading: &Reading<'_>, limit: &Limit) -> Vec<Self> {
        let mut shifts: HashMap<(Text, Text), (u64, i64), RandomState> = HashMap::default();
        for (at, span) in (0..).zip(&reading.spans).filter(|(_, span)| span.shifted_ns != 0) {
            let Some(parent) = reading.tree.parent(at) else { continue };
            let parent = &reading.spans[parent as usize];
            if parent.is_lost || !span.is_called_by(parent) || span.is_on_same_host(parent) {
                continue;
            }
            let (spans, most_ns) = shifts.entry((parent.service, span.service)).or_default();
            *spans += 1;
            if span.shifted_ns.abs() > most_ns.abs() {
                *most_ns = span.shifted_ns;
            }
        }
        let mut shifts: Vec<_> = shifts.into_iter().collect();
        shifts.sort_by_key(|(services, (_, most_ns))| (Reverse(most_ns.abs()), *services));
        let line = |((from, to), (spans, shifted_ns))| Self {
            from: reading.texts.get(from),
            to: reading.texts.get(to),
            spans,
            shifted_ns,
        };
        limit.of(shifts).into_iter().map(line).collect()
    }
}
