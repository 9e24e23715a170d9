//! Builds the span tree of a trace. A parent that is referenced but never arrived gets a placeholder, which
//! is attached to the span that best fits its time range.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap, HashSet};

use foldhash::fast::RandomState;
use tricord_traceql::spans::{SpanHeader, find_parents};
use tricord_traceql::value::Kind;

use super::enclosing_interval::{TimeInterval, find_shortest_enclosing};
use super::spans::AnalyzedSpan;
use crate::union_find::UnionFind;

/// Maximum number of client spans that are considered as the parent of one lost span.
const MAX_CANDIDATES: usize = 8;

/// The parent-child relationships between the spans of a trace, by span index.
#[derive(Debug)]
pub(super) struct SpanTree {
    parents: Vec<Option<u32>>,
    /// The offset of each span's children in `children`, followed by the length of `children`.
    child_offsets: Vec<u32>,
    children: Vec<u32>,
    /// All spans in breadth-first order, so parents precede their children.
    pub(super) order: Vec<u32>,
    /// The spans without a parent. The first is the main span, from which the analysis starts: the longest
    /// root span or, if the trace has none, the longest span without a parent.
    pub(super) roots: Vec<u32>,
}

impl SpanTree {
    /// Builds the tree and appends placeholders for lost spans to `spans`. The parents of lost spans are
    /// unknown, so they start as roots.
    pub(super) fn new(spans: &mut Vec<AnalyzedSpan>, headers: &[SpanHeader]) -> Self {
        let mut parents = find_parents(headers);
        add_lost_spans(spans, headers, &mut parents);
        infer_lost_services(spans, &parents);
        let mut subtrees = UnionFind::new(spans.len());
        for (index, parent) in (0..).zip(&mut parents) {
            // Drop the edge that would close a cycle.
            *parent = parent.filter(|parent| subtrees.union(index, *parent));
        }
        let mut roots: Vec<u32> =
            (0..).zip(&parents).filter(|(_, parent)| parent.is_none()).map(|(index, _)| index).collect();
        let duration = |index: &u32| spans[*index as usize].duration_ns();
        let longest = roots.iter().copied().max_by_key(|index| (duration(index), Reverse(*index)));
        let stored_roots = (0..headers.len()).filter(|index| {
            headers[*index].parent_id == [0; 8] && parents[*index].is_none() && !spans[*index].is_lost
        });
        let main =
            stored_roots.max_by_key(|index| headers[*index].root_rank()).map(|root| root as u32).or(longest);
        roots.sort_by_key(|index| (Some(*index) != main, Reverse(duration(index)), *index));
        Self::from_parents(parents, roots)
    }

    /// Attaches each lost span to a parent that fits its time range. The caller must have corrected the known
    /// clock skew in `spans`.
    pub(super) fn with_lost_spans_attached(self, spans: &[AnalyzedSpan]) -> Self {
        let Self { mut parents, mut roots, .. } = self;
        let Some(main) = roots.first().copied() else { return Self::from_parents(parents, roots) };
        let mut subtrees = UnionFind::new(spans.len());
        for (index, parent) in (0..).zip(&parents) {
            parent.map(|parent| subtrees.union(index, parent));
        }
        attach_lost_spans(spans, &mut parents, &mut subtrees, main);
        roots.retain(|index| parents[*index as usize].is_none());
        Self::from_parents(parents, roots)
    }

    fn from_parents(parents: Vec<Option<u32>>, roots: Vec<u32>) -> Self {
        let mut child_offsets = vec![0; parents.len() + 1];
        parents.iter().flatten().for_each(|parent| child_offsets[*parent as usize + 1] += 1);
        for index in 1..child_offsets.len() {
            child_offsets[index] += child_offsets[index - 1];
        }
        let (mut next, mut children) = (child_offsets.clone(), vec![0; parents.iter().flatten().count()]);
        for (index, parent) in (0..).zip(&parents) {
            if let Some(parent) = parent {
                let slot = &mut next[*parent as usize];
                children[*slot as usize] = index;
                *slot += 1;
            }
        }
        let mut tree = Self { parents, child_offsets, children, order: roots.clone(), roots };
        let mut visited = 0;
        while let Some(index) = tree.order.get(visited).copied() {
            let child_range = tree.child_range(index);
            tree.order.extend_from_slice(&tree.children[child_range]);
            visited += 1;
        }
        tree
    }

    fn child_range(&self, span: u32) -> std::ops::Range<usize> {
        self.child_offsets[span as usize] as usize..self.child_offsets[span as usize + 1] as usize
    }

    pub(super) fn parent(&self, span: u32) -> Option<u32> {
        self.parents[span as usize]
    }

    /// Returns the direct children of `span`, ordered by uncorrected start time.
    pub(super) fn children(&self, span: u32) -> &[u32] {
        &self.children[self.child_range(span)]
    }
}

/// Adds a placeholder for each missing parent, with the time range that its children cover.
fn add_lost_spans(spans: &mut Vec<AnalyzedSpan>, headers: &[SpanHeader], parents: &mut Vec<Option<u32>>) {
    let ids: HashSet<[u8; 8], RandomState> = headers.iter().map(|header| header.id).collect();
    let mut lost: HashMap<[u8; 8], u32, RandomState> = HashMap::default();
    for (index, header) in headers.iter().enumerate() {
        if header.parent_id == [0; 8] || ids.contains(&header.parent_id) {
            continue;
        }
        let child = spans[index];
        let lost_index = *lost.entry(header.parent_id).or_insert_with(|| {
            spans.push(AnalyzedSpan::new_lost(header.parent_id, &child));
            parents.push(None);
            parents.len() as u32 - 1
        });
        parents[index] = Some(lost_index);
        // A consumer can outlive its producer, so only its start time is used.
        let end_ns = if child.kind == Kind::Consumer { child.start_ns } else { child.end_ns };
        let parent = &mut spans[lost_index as usize];
        parent.start_ns = parent.start_ns.min(child.start_ns);
        parent.end_ns = parent.end_ns.max(end_ns);
    }
}

/// Gives each placeholder, including those from trace repair, the service of a child in the same process.
fn infer_lost_services(spans: &mut [AnalyzedSpan], parents: &[Option<u32>]) {
    for (index, parent) in parents.iter().enumerate() {
        if let Some(parent) = parent.map(|parent| parent as usize)
            && spans[parent].is_lost
            && matches!(spans[index].kind, Kind::Internal | Kind::Client | Kind::Producer)
        {
            spans[parent].service = spans[index].service;
        }
    }
}

/// Client spans without children, ordered by duration.
struct UnmatchedClientSpans(BTreeSet<(i64, u32)>);

impl UnmatchedClientSpans {
    fn new(spans: &[AnalyzedSpan], parents: &[Option<u32>]) -> Self {
        let mut calls: BTreeSet<(i64, u32)> = (0..)
            .zip(spans)
            .filter(|(_, span)| span.kind == Kind::Client)
            .map(|(index, span)| (span.duration_ns(), index))
            .collect();
        for parent in parents.iter().flatten() {
            calls.remove(&(spans[*parent as usize].duration_ns(), *parent));
        }
        Self(calls)
    }

    /// Removes and returns a client span of another service that took as long as `lost`, or up to 25% longer.
    fn take_match(&mut self, spans: &[AnalyzedSpan], lost: &AnalyzedSpan) -> Option<u32> {
        let min_ns = lost.duration_ns();
        let candidates = self.0.range((min_ns, 0)..=(min_ns.saturating_add(min_ns / 4), u32::MAX));
        let matching =
            candidates.take(MAX_CANDIDATES).find(|(_, index)| lost.is_called_by(&spans[*index as usize]));
        let entry = *matching?;
        self.0.remove(&entry);
        Some(entry.1)
    }
}

/// Attaches each lost span to the shortest span that covers its time range. If no span does, the clocks must
/// have undetected skew, and the parent is an unmatched client span of similar duration, or else the main
/// span.
fn attach_lost_spans(
    spans: &[AnalyzedSpan],
    parents: &mut [Option<u32>],
    subtrees: &mut UnionFind,
    main: u32,
) {
    let mut lost: Vec<u32> =
        (0..).zip(spans).filter(|(_, span)| span.is_lost).map(|(index, _)| index).collect();
    lost.retain(|index| *index != main && parents[*index as usize].is_none());
    if lost.is_empty() {
        return;
    }
    lost.sort_by_key(|index| (Reverse(spans[*index as usize].duration_ns()), *index));
    let mut to_interval = |index: u32| {
        let AnalyzedSpan { start_ns, end_ns, .. } = spans[index as usize];
        TimeInterval { start_ns, end_ns, group: subtrees.find(index) }
    };
    let intervals: Vec<TimeInterval> = (0..spans.len() as u32).map(&mut to_interval).collect();
    let lost_intervals: Vec<TimeInterval> = lost.iter().copied().map(to_interval).collect();
    let mut unmatched = UnmatchedClientSpans::new(spans, parents);
    for (index, candidate) in lost.into_iter().zip(find_shortest_enclosing(&intervals, &lost_intervals)) {
        let candidate = candidate.or_else(|| unmatched.take_match(spans, &spans[index as usize]));
        // Reject a parent that has since become a descendant, which would create a cycle.
        let candidate = candidate.filter(|parent| subtrees.union(index, *parent));
        parents[index as usize] = candidate.or_else(|| subtrees.union(index, main).then_some(main));
    }
}
