//! Builds the span tree of a trace. A parent that is referenced but never arrived gets a placeholder, which
//! is attached to the span that best fits its time range.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap, HashSet};

use foldhash::fast::RandomState;
use tricord_traceql::ast::{Attribute, Scope};
use tricord_traceql::spans::{Head, Spans as Known, Tree as KnownTree, Values};
use tricord_traceql::value::Kind;

use super::cover::{Stretch, shortest};
use super::spans::Span;

/// Maximum number of client spans that are considered as the parent of one lost span.
const MOST_TRIED: usize = 8;

/// The parent-child relationships between the spans of a trace, by span index.
#[derive(Debug)]
pub(super) struct Tree {
    parents: Vec<Option<u32>>,
    /// The offset of each span's children in `children`, followed by the length of `children`.
    begins: Vec<u32>,
    children: Vec<u32>,
    /// All spans in breadth-first order, so parents precede their children.
    pub(super) order: Vec<u32>,
    /// The spans without a parent. The first is the main span, from which the analysis starts: the longest
    /// root span or, if the trace has none, the longest span without a parent.
    pub(super) tops: Vec<u32>,
}

/// Presents span heads, without attributes, to the TraceQL tree builder.
struct Heads<'a>(&'a [Head]);

impl Known for Heads<'_> {
    fn count(&self) -> usize {
        self.0.len()
    }

    fn head(&self, span: usize) -> Head {
        self.0[span]
    }

    fn members(&self, _: usize, _: Scope) -> usize {
        0
    }

    fn values(&self, _: usize, _: &Attribute, _: usize) -> Values<'_> {
        Values::default()
    }

    fn names(&self, _: usize, _: Scope) -> Vec<&str> {
        Vec::new()
    }
}

/// Union-find structure that tracks which spans are in the same tree.
struct Pieces(Vec<u32>);

impl Pieces {
    fn new(count: usize) -> Self {
        Self((0..count as u32).collect())
    }

    /// Returns the representative of the set that contains `span`.
    fn of(&mut self, span: u32) -> u32 {
        let mut at = span as usize;
        while self.0[at] as usize != at {
            let above = self.0[at] as usize;
            self.0[at] = self.0[above];
            at = above;
        }
        at as u32
    }

    /// Merges the sets of `a` and `b`. Returns `false` if they were already one set.
    fn join(&mut self, a: u32, b: u32) -> bool {
        let (a, b) = (self.of(a), self.of(b));
        self.0[a as usize] = b;
        a != b
    }
}

impl Tree {
    /// Builds the tree and appends placeholders for lost spans to `spans`. The parents of lost spans are
    /// unknown, so they start as roots.
    pub(super) fn new(spans: &mut Vec<Span>, heads: &[Head]) -> Self {
        let known = KnownTree::new(&Heads(heads));
        let mut parents: Vec<Option<u32>> =
            (0..heads.len()).map(|at| known.parent(at).map(|parent| parent as u32)).collect();
        add_lost(spans, heads, &mut parents);
        let mut pieces = Pieces::new(spans.len());
        for (at, parent) in (0..).zip(&mut parents) {
            // Drop the edge that would close a cycle.
            *parent = parent.filter(|parent| pieces.join(at, *parent));
        }
        let mut tops: Vec<u32> =
            (0..).zip(&parents).filter(|(_, parent)| parent.is_none()).map(|(at, _)| at).collect();
        let length = |at: &u32| spans[*at as usize].duration_ns();
        let longest = tops.iter().copied().max_by_key(|at| (length(at), Reverse(*at)));
        let main = known.root().map(|root| root as u32).or(longest);
        tops.sort_by_key(|at| (Some(*at) != main, Reverse(length(at)), *at));
        Self::hung(parents, tops)
    }

    /// Attaches each lost span to a parent that fits its time range. The caller must have corrected the known
    /// clock skew in `spans`.
    pub(super) fn with_lost_placed(self, spans: &[Span]) -> Self {
        let Self { mut parents, mut tops, .. } = self;
        let Some(main) = tops.first().copied() else { return Self::hung(parents, tops) };
        let mut pieces = Pieces::new(spans.len());
        for (at, parent) in (0..).zip(&parents) {
            parent.map(|parent| pieces.join(at, parent));
        }
        place_lost(spans, &mut parents, &mut pieces, main);
        tops.retain(|at| parents[*at as usize].is_none());
        Self::hung(parents, tops)
    }

    fn hung(parents: Vec<Option<u32>>, tops: Vec<u32>) -> Self {
        let mut begins = vec![0; parents.len() + 1];
        parents.iter().flatten().for_each(|parent| begins[*parent as usize + 1] += 1);
        for at in 1..begins.len() {
            begins[at] += begins[at - 1];
        }
        let (mut next, mut children) = (begins.clone(), vec![0; parents.iter().flatten().count()]);
        for (at, parent) in (0..).zip(&parents) {
            if let Some(parent) = parent {
                let place = &mut next[*parent as usize];
                children[*place as usize] = at;
                *place += 1;
            }
        }
        let mut tree = Self { parents, begins, children, order: tops.clone(), tops };
        let mut done = 0;
        while let Some(at) = tree.order.get(done).copied() {
            let below = tree.range(at);
            tree.order.extend_from_slice(&tree.children[below]);
            done += 1;
        }
        tree
    }

    fn range(&self, span: u32) -> std::ops::Range<usize> {
        self.begins[span as usize] as usize..self.begins[span as usize + 1] as usize
    }

    pub(super) fn parent(&self, span: u32) -> Option<u32> {
        self.parents[span as usize]
    }

    /// Returns the direct children of `span`, ordered by uncorrected start time.
    pub(super) fn children(&self, span: u32) -> &[u32] {
        &self.children[self.range(span)]
    }
}

/// Adds a placeholder for each missing parent, with the time range that its children cover.
fn add_lost(spans: &mut Vec<Span>, heads: &[Head], parents: &mut Vec<Option<u32>>) {
    let ids: HashSet<[u8; 8], RandomState> = heads.iter().map(|head| head.id).collect();
    let mut lost: HashMap<[u8; 8], u32, RandomState> = HashMap::default();
    for (at, head) in heads.iter().enumerate() {
        if head.parent == [0; 8] || ids.contains(&head.parent) {
            continue;
        }
        let child = spans[at];
        let place = *lost.entry(head.parent).or_insert_with(|| {
            spans.push(Span::lost(head.parent, &child));
            parents.push(None);
            parents.len() as u32 - 1
        });
        parents[at] = Some(place);
        // A consumer can outlive its producer, so only its start time is used.
        let end_ns = if child.kind == Kind::Consumer { child.start_ns } else { child.end_ns };
        let parent = &mut spans[place as usize];
        if matches!(child.kind, Kind::Internal | Kind::Client | Kind::Producer) {
            parent.service = child.service;
        }
        parent.start_ns = parent.start_ns.min(child.start_ns);
        parent.end_ns = parent.end_ns.max(end_ns);
    }
}

/// Client spans without children, ordered by duration.
struct Unanswered(BTreeSet<(i64, u32)>);

impl Unanswered {
    fn new(spans: &[Span], parents: &[Option<u32>]) -> Self {
        let mut calls: BTreeSet<(i64, u32)> = (0..)
            .zip(spans)
            .filter(|(_, span)| span.kind == Kind::Client)
            .map(|(at, span)| (span.duration_ns(), at))
            .collect();
        for parent in parents.iter().flatten() {
            calls.remove(&(spans[*parent as usize].duration_ns(), *parent));
        }
        Self(calls)
    }

    /// Removes and returns a client span of another service that took as long as `lost`, or up to 25% longer.
    fn take(&mut self, spans: &[Span], lost: &Span) -> Option<u32> {
        let least_ns = lost.duration_ns();
        let fitting = self.0.range((least_ns, 0)..=(least_ns.saturating_add(least_ns / 4), u32::MAX));
        let others = fitting.take(MOST_TRIED).find(|(_, at)| lost.is_called_by(&spans[*at as usize]));
        let found = *others?;
        self.0.remove(&found);
        Some(found.1)
    }
}

/// Attaches each lost span to the shortest span that covers its time range. If no span does, the clocks must
/// have undetected skew, and the parent is an unmatched client span of similar duration, or else the main
/// span.
fn place_lost(spans: &[Span], parents: &mut [Option<u32>], pieces: &mut Pieces, main: u32) {
    let mut lost: Vec<u32> = (0..).zip(spans).filter(|(_, span)| span.is_lost).map(|(at, _)| at).collect();
    lost.retain(|at| *at != main);
    if lost.is_empty() {
        return;
    }
    lost.sort_by_key(|at| (Reverse(spans[*at as usize].duration_ns()), *at));
    let mut stretch = |at: u32| {
        let Span { start_ns, end_ns, .. } = spans[at as usize];
        Stretch { start_ns, end_ns, group: pieces.of(at) }
    };
    let all: Vec<Stretch> = (0..spans.len() as u32).map(&mut stretch).collect();
    let gaps: Vec<Stretch> = lost.iter().copied().map(stretch).collect();
    let mut unanswered = Unanswered::new(spans, parents);
    for (at, found) in lost.into_iter().zip(shortest(&all, &gaps)) {
        let found = found.or_else(|| unanswered.take(spans, &spans[at as usize]));
        // Reject a parent that has since become a descendant, which would create a cycle.
        let found = found.filter(|parent| pieces.join(at, *parent));
        parents[at as usize] = found.or_else(|| pieces.join(at, main).then_some(main));
    }
}
