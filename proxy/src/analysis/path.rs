//! The critical path: the spans that determine the duration of a trace. The search walks backward in time
//! from the end of the main span. It descends into the child that ended last, returns to the parent at that
//! child's start, and repeats with the last child that ended before that point.

use std::cmp::Reverse;
use std::collections::HashMap;

use foldhash::fast::RandomState;
use serde::Serialize;

use super::shown::{Limit, Shown, SpanLine, is_empty, is_false};
use super::spans::Text;
use super::waits::is_slight;
use super::{Own, Reading};

/// A span on the critical path, with the self time that it contributes to the path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Step {
    pub(super) span: u32,
    /// Number of ancestors of the span.
    pub(super) depth: u32,
    pub(super) self_ns: i64,
}

/// The part of a span's time range that is on the critical path.
#[derive(Clone, Copy)]
struct Part {
    span: u32,
    depth: u32,
    from_ns: i64,
    until_ns: i64,
}

/// Returns the critical path, parents before children. The self times of the steps add up to the duration of
/// the main span.
pub(super) fn critical_path(reading: &Reading<'_>) -> Vec<Step> {
    let main = reading.tree.tops.first().map(|main| {
        let span = &reading.spans[*main as usize];
        Part { span: *main, depth: 0, from_ns: span.start_ns, until_ns: span.end_ns }
    });
    let (mut steps, mut parts) = (Vec::new(), Vec::from_iter(main));
    while let Some(part) = parts.pop() {
        let self_ns = go_through(reading, part, &mut parts);
        steps.push(Step { span: part.span, depth: part.depth, self_ns });
    }
    steps
}

/// Pushes the parts of `segment` that were spent waiting for children onto `pending`, and returns the
/// remaining self time.
fn go_through(reading: &Reading<'_>, part: Part, parts: &mut Vec<Part>) -> i64 {
    let mut children: Vec<u32> = reading.waited_for(part.span).collect();
    // Among children that end at the same time, the longest is on the path.
    children.sort_by_key(|child| {
        let child = &reading.spans[*child as usize];
        (Reverse(child.end_ns), child.start_ns)
    });
    let (mut at_ns, mut self_ns) = (part.until_ns, 0);
    for child in children {
        let span = &reading.spans[child as usize];
        // A child that outlives the segment counts only until the segment ends.
        let end_ns = span.end_ns.min(part.until_ns);
        if end_ns <= part.from_ns {
            break;
        }
        // Skip a child that ran concurrently with the next span on the path: it did not delay the parent.
        let (until_ns, from_ns) = (end_ns.min(at_ns), span.start_ns.max(part.from_ns));
        if !is_slight(end_ns - at_ns, span.duration_ns()) || from_ns >= until_ns {
            continue;
        }
        self_ns += at_ns - until_ns;
        parts.push(Part { span: child, depth: part.depth + 1, from_ns, until_ns });
        at_ns = from_ns;
    }
    self_ns + at_ns - part.from_ns
}

/// The `critical_path` field of the response.
#[derive(Debug, Serialize)]
pub(super) struct CriticalPath {
    /// Duration of the main span.
    duration_ns: i64,
    /// The spans on the path, in tree order. If they exceed the limit, the spans with the most self time are
    /// kept.
    steps: Vec<StepLine>,
    /// Self time on the path by operation, highest first.
    operations: Vec<Operation>,
}

#[derive(Debug, Serialize)]
struct StepLine {
    depth: u32,
    #[serde(flatten)]
    span: SpanLine,
    self_ns: i64,
    /// Whether the self time was spent in transit between a client and its server.
    #[serde(skip_serializing_if = "is_false")]
    gap: bool,
}

#[derive(Debug, Serialize)]
struct Operation {
    #[serde(skip_serializing_if = "is_empty")]
    service: Shown,
    #[serde(skip_serializing_if = "is_empty")]
    name: Shown,
    spans: u64,
    self_ns: i64,
}

impl CriticalPath {
    pub(super) fn new(reading: &Reading<'_>, limit: &Limit) -> Self {
        let steps = critical_path(reading);
        let duration_ns = steps.iter().map(|step| step.self_ns).sum();
        let mut operations: HashMap<(Text, Text), (u64, i64), RandomState> = HashMap::default();
        for step in steps.iter().filter(|step| step.self_ns > 0) {
            let span = &reading.spans[step.span as usize];
            let (spans, self_ns) = operations.entry((span.service, span.name)).or_default();
            *spans += 1;
            *self_ns += step.self_ns;
        }
        let mut operations: Vec<_> = operations.into_iter().collect();
        operations.sort_by_key(|(names, (_, self_ns))| (Reverse(*self_ns), *names));
        let operation = |((service, name), (spans, self_ns))| Operation {
            service: reading.texts.get(service),
            name: reading.texts.get(name),
            spans,
            self_ns,
        };
        let mut steps: Vec<(usize, Step)> = steps.into_iter().enumerate().collect();
        steps.sort_by_key(|(_, step)| Reverse(step.self_ns));
        let mut steps = limit.of(steps);
        steps.sort_by_key(|(place, _)| *place);
        let step = |(_, step): (usize, Step)| StepLine {
            depth: step.depth,
            span: reading.line(step.span),
            self_ns: step.self_ns,
            gap: reading.owner(step.span) == Own::Gap,
        };
        Self {
            duration_ns,
            steps: steps.into_iter().map(step).collect(),
            operations: limit.of(operations).into_iter().map(operation).collect(),
        }
    }
}
