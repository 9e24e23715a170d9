//! Finds the calls between services in a trace, and the time that each call spent in transit.

use std::collections::HashMap;
use std::hash::Hash;

use foldhash::fast::RandomState;
use tricord_api::types::trace_analysis::{CallKind, CallSummary, ServiceCalls};
use tricord_traceql::value::Kind;

use super::TraceAnalyzer;
use super::spans::StringId;
use super::summary::ListLimit;

/// One call from a service to another service or to an external system.
#[derive(Clone, Copy, Debug)]
pub(super) struct ServiceCall {
    /// The calling service. Empty at the entry point of the trace, or if the caller's span is lost and its
    /// service is unknown.
    pub(super) from: StringId,
    pub(super) to: StringId,
    pub(super) operation: StringId,
    pub(super) kind: CallKind,
    /// The callee's span, or the caller's span if the callee has none.
    pub(super) span: u32,
    pub(super) is_failed: bool,
    pub(super) gap: Option<CallGap>,
}

/// The part of a call that was spent in transit or in a queue, when neither side was working.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct CallGap {
    /// Time before the callee started.
    pub(super) before_ns: i64,
    /// Time after the callee ended.
    pub(super) after_ns: i64,
}

impl CallGap {
    pub(super) fn total_ns(self) -> i64 {
        self.before_ns + self.after_ns
    }
}

/// Returns all calls of the trace in breadth-first order.
pub(super) fn collect_calls(analyzer: &TraceAnalyzer<'_>) -> Vec<ServiceCall> {
    let mut calls = Vec::new();
    // A client span with several server spans has only one gap.
    let mut has_gap = vec![false; analyzer.spans.len()];
    for index in analyzer.tree.order.iter().copied() {
        let span = &analyzer.spans[index as usize];
        let parent_index = analyzer.tree.parent(index);
        let parent = parent_index.map(|parent| &analyzer.spans[parent as usize]);
        let call = ServiceCall {
            from: parent.map_or(StringId::default(), |parent| parent.service),
            to: span.service,
            operation: span.name,
            kind: if span.kind == Kind::Consumer { CallKind::Message } else { CallKind::Request },
            span: index,
            is_failed: span.is_failed()
                || parent.is_some_and(|parent| parent.is_call() && parent.is_failed()),
            gap: None,
        };
        if parent.map_or(!span.is_lost, |parent| span.is_called_by(parent)) {
            let caller =
                parent_index.filter(|parent| !std::mem::replace(&mut has_gap[*parent as usize], true));
            let gap = match call.kind {
                CallKind::Message => parent_index.and_then(|parent| queue_gap(analyzer, parent, index)),
                _ => caller.and_then(|caller| transit_gap(analyzer, caller, index)),
            };
            calls.push(ServiceCall { gap, ..call });
        }
        if span.is_call() && analyzer.find_callee(index).is_none() {
            let is_failed = span.is_failed();
            calls.push(ServiceCall {
                from: span.service,
                to: span.peer,
                kind: CallKind::External,
                is_failed,
                ..call
            });
        }
    }
    calls
}

fn transit_gap(analyzer: &TraceAnalyzer<'_>, client: u32, server: u32) -> Option<CallGap> {
    let (caller, callee) = (&analyzer.spans[client as usize], &analyzer.spans[server as usize]);
    if caller.kind != Kind::Client || callee.is_lost {
        return None;
    }
    let total_ns = analyzer.self_times_ns[client as usize];
    let before_ns = (callee.start_ns - caller.start_ns).clamp(0, total_ns);
    Some(CallGap { before_ns, after_ns: total_ns - before_ns })
}

fn queue_gap(analyzer: &TraceAnalyzer<'_>, producer: u32, consumer: u32) -> Option<CallGap> {
    let (sender, receiver) = (&analyzer.spans[producer as usize], &analyzer.spans[consumer as usize]);
    let before_ns = (receiver.start_ns - sender.end_ns).max(0);
    (sender.kind == Kind::Producer).then_some(CallGap { before_ns, after_ns: 0 })
}

/// Totals of calls that are reported as one entry.
#[derive(Clone, Copy, Debug)]
pub(super) struct CallGroup {
    /// The call with the longest measured time.
    pub(super) longest: ServiceCall,
    pub(super) longest_ns: i64,
    pub(super) total_ns: i64,
    pub(super) calls: u64,
    pub(super) errors: u64,
}

/// Groups calls by `key` and sorts the groups by total time, highest first. `measure` returns the time to add
/// for a call, or `None` to skip the call.
pub(super) fn group_calls<K: Eq + Hash>(
    calls: &[ServiceCall],
    key: impl Fn(&ServiceCall) -> K,
    measure: impl Fn(&ServiceCall) -> Option<i64>,
) -> Vec<CallGroup> {
    let mut group_indexes: HashMap<K, usize, RandomState> = HashMap::default();
    let mut groups: Vec<CallGroup> = Vec::new();
    for call in calls {
        let Some(ns) = measure(call) else { continue };
        let index = *group_indexes.entry(key(call)).or_insert(groups.len());
        if index == groups.len() {
            groups.push(CallGroup { longest: *call, longest_ns: ns, total_ns: 0, calls: 0, errors: 0 });
        }
        let group = &mut groups[index];
        if ns > group.longest_ns {
            (group.longest, group.longest_ns) = (*call, ns);
        }
        group.total_ns = group.total_ns.saturating_add(ns);
        group.calls += 1;
        group.errors += u64::from(call.is_failed);
    }
    groups.sort_by_key(|group| std::cmp::Reverse(group.total_ns));
    groups
}

/// Builds the report, with the entries sorted by total time, highest first.
#[must_use]
pub fn summarize_calls(analyzer: &TraceAnalyzer<'_>, limit: &ListLimit) -> ServiceCalls {
    let key = |call: &ServiceCall| (call.from, call.to, call.operation, call.kind);
    let groups = group_calls(&collect_calls(analyzer), key, |call| {
        Some(analyzer.spans[call.span as usize].duration_ns())
    });
    let name_if_known =
        |service: StringId| (service != StringId::default()).then(|| analyzer.strings.get(service));
    let summarize = |group: CallGroup| CallSummary {
        from: name_if_known(group.longest.from),
        to: name_if_known(group.longest.to),
        name: analyzer.strings.get(group.longest.operation),
        kind: group.longest.kind,
        calls: group.calls,
        errors: group.errors,
        total_ns: group.total_ns,
        longest_ns: group.longest_ns,
        longest_span_id: analyzer.span_id_hex(group.longest.span),
    };
    ServiceCalls {
        overview: analyzer.overview(),
        calls: limit.truncate(groups).into_iter().map(summarize).collect(),
    }
}
