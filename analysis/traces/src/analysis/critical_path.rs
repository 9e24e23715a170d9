//! The critical path: the spans that determine the duration of a trace. The search walks backward in time
//! from the end of the main span. It descends into the child that ended last, returns to the parent at that
//! child's start, and repeats with the last child that ended before that point.

use std::cmp::Reverse;
use std::collections::HashMap;

use foldhash::fast::RandomState;
use tricord_api::types::trace_analysis::{CriticalPath, OperationTime, PathStepSummary};

use super::parent_relation::is_negligible_overlap;
use super::spans::StringId;
use super::summary::ListLimit;
use super::{SelfTimeOwner, TraceAnalyzer};

/// A span on the critical path, with the self time that it contributes to the path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PathStep {
    pub(super) span: u32,
    /// Number of ancestors of the span.
    pub(super) depth: u32,
    pub(super) self_ns: i64,
}

/// The part of a span's time range that is on the critical path.
#[derive(Clone, Copy)]
struct PathSegment {
    span: u32,
    depth: u32,
    from_ns: i64,
    until_ns: i64,
}

/// Returns the critical path, parents before children. The self times of the steps add up to the duration of
/// the main span.
pub(super) fn find_critical_path(analyzer: &TraceAnalyzer<'_>) -> Vec<PathStep> {
    let main = analyzer.tree.roots.first().map(|main| {
        let span = &analyzer.spans[*main as usize];
        PathSegment { span: *main, depth: 0, from_ns: span.start_ns, until_ns: span.end_ns }
    });
    let (mut steps, mut pending) = (Vec::new(), Vec::from_iter(main));
    while let Some(segment) = pending.pop() {
        let self_ns = push_child_segments(analyzer, segment, &mut pending);
        steps.push(PathStep { span: segment.span, depth: segment.depth, self_ns });
    }
    steps
}

/// Pushes the parts of `segment` that were spent waiting for children onto `pending`, and returns the
/// remaining self time.
fn push_child_segments(
    analyzer: &TraceAnalyzer<'_>,
    segment: PathSegment,
    pending: &mut Vec<PathSegment>,
) -> i64 {
    let mut children: Vec<u32> = analyzer.awaited_children(segment.span).collect();
    // Among children that end at the same time, the longest is on the path.
    children.sort_by_key(|child| {
        let child = &analyzer.spans[*child as usize];
        (Reverse(child.end_ns), child.start_ns)
    });
    let (mut cursor_ns, mut self_ns) = (segment.until_ns, 0);
    for child in children {
        let span = &analyzer.spans[child as usize];
        // A child that outlives the segment counts only until the segment ends.
        let end_ns = span.end_ns.min(segment.until_ns);
        if end_ns <= segment.from_ns {
            break;
        }
        // Skip a child that ran concurrently with the next span on the path: it did not delay the parent.
        let (until_ns, from_ns) = (end_ns.min(cursor_ns), span.start_ns.max(segment.from_ns));
        if !is_negligible_overlap(end_ns - cursor_ns, span.duration_ns()) || from_ns >= until_ns {
            continue;
        }
        self_ns += cursor_ns - until_ns;
        pending.push(PathSegment { span: child, depth: segment.depth + 1, from_ns, until_ns });
        cursor_ns = from_ns;
    }
    self_ns + cursor_ns - segment.from_ns
}

pub(super) fn summarize_critical_path(analyzer: &TraceAnalyzer<'_>, limit: &ListLimit) -> CriticalPath {
    let steps = find_critical_path(analyzer);
    let duration_ns = steps.iter().map(|step| step.self_ns).sum();
    let mut operations: HashMap<(StringId, StringId), (u64, i64), RandomState> = HashMap::default();
    for step in steps.iter().filter(|step| step.self_ns > 0) {
        let span = &analyzer.spans[step.span as usize];
        let (spans, self_ns) = operations.entry((span.service, span.name)).or_default();
        *spans += 1;
        *self_ns += step.self_ns;
    }
    let mut operations: Vec<_> = operations.into_iter().collect();
    operations.sort_by_key(|(names, (_, self_ns))| (Reverse(*self_ns), *names));
    let operation = |((service, name), (spans, self_ns))| OperationTime {
        service: analyzer.strings.get(service),
        name: analyzer.strings.get(name),
        spans,
        self_ns,
    };
    let mut steps: Vec<(usize, PathStep)> = steps.into_iter().enumerate().collect();
    steps.sort_by_key(|(_, step)| Reverse(step.self_ns));
    let mut steps = limit.truncate(steps);
    steps.sort_by_key(|(position, _)| *position);
    let step = |(_, step): (usize, PathStep)| PathStepSummary {
        depth: step.depth,
        span: analyzer.summarize_span(step.span),
        self_ns: step.self_ns,
        gap: analyzer.self_time_owner(step.span) == SelfTimeOwner::Gap,
    };
    CriticalPath {
        duration_ns,
        steps: steps.into_iter().map(step).collect(),
        operations: limit.truncate(operations).into_iter().map(operation).collect(),
    }
}
