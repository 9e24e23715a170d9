//! Finds the calls between services in a trace, and the time that each call spent in transit.

use std::collections::HashMap;
use std::hash::Hash;

use foldhash::fast::RandomState;
use serde::Serialize;
use tricord_traceql::value::Kind;

use super::Reading;
use super::shown::{Limit, Overview, Shown};
use super::spans::Text;

/// The kind of a call between services.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Way {
    /// From a client to a server.
    Request,
    /// Through a queue.
    Message,
    /// To a system that sends no spans, such as a database.
    Outside,
}

impl Way {
    /// Returns the value of `kind` in responses.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Request => "request",
            Self::Message => "message",
            Self::Outside => "outside",
        }
    }
}

/// One call from a service to another service or to an external system.
#[derive(Clone, Copy, Debug)]
pub(super) struct Call {
    /// The calling service. Empty at the entry point of the trace, or if the caller's span is lost and its
    /// service is unknown.
    pub(super) from: Text,
    pub(super) to: Text,
    pub(super) operation: Text,
    pub(super) way: Way,
    /// The callee's span, or the caller's span if the callee has none.
    pub(super) span: u32,
    pub(super) is_failed: bool,
    pub(super) gap: Option<Gap>,
}

/// The part of a call that was spent in transit or in a queue, when neither side was working.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Gap {
    /// Time before the callee started.
    pub(super) before_ns: i64,
    /// Time after the callee ended.
    pub(super) after_ns: i64,
}

impl Gap {
    pub(super) fn total_ns(self) -> i64 {
        self.before_ns + self.after_ns
    }
}

/// Returns all calls of the trace in breadth-first order.
pub(super) fn calls(reading: &Reading<'_>) -> Vec<Call> {
    let mut calls = Vec::new();
    // A client span with several server spans has only one gap.
    let mut has_gap = vec![false; reading.spans.len()];
    for at in reading.tree.order.iter().copied() {
        let span = &reading.spans[at as usize];
        let parent_at = reading.tree.parent(at);
        let parent = parent_at.map(|parent| &reading.spans[parent as usize]);
        let call = Call {
            from: parent.map_or(Text::default(), |parent| parent.service),
            to: span.service,
            operation: span.name,
            way: if span.kind == Kind::Consumer { Way::Message } else { Way::Request },
            span: at,
            is_failed: span.is_failed()
                || parent.is_some_and(|parent| parent.is_call() && parent.is_failed()),
            gap: None,
        };
        if parent.map_or(!span.is_lost, |parent| span.is_called_by(parent)) {
            let caller = parent_at.filter(|parent| !std::mem::replace(&mut has_gap[*parent as usize], true));
            let gap = match call.way {
                Way::Message => parent_at.and_then(|parent| in_queue(reading, parent, at)),
                _ => caller.and_then(|caller| on_its_way(reading, caller, at)),
            };
            calls.push(Call { gap, ..call });
        }
        if span.is_call() && reading.other_side(at).is_none() {
            let is_failed = span.is_failed();
            calls.push(Call { from: span.service, to: span.peer, way: Way::Outside, is_failed, ..call });
        }
    }
    calls
}

fn on_its_way(reading: &Reading<'_>, client: u32, server: u32) -> Option<Gap> {
    let (caller, called) = (&reading.spans[client as usize], &reading.spans[server as usize]);
    if caller.kind != Kind::Client || called.is_lost {
        return None;
    }
    let total_ns = reading.own_ns[client as usize];
    let before_ns = (called.start_ns - caller.start_ns).clamp(0, total_ns);
    Some(Gap { before_ns, after_ns: total_ns - before_ns })
}

fn in_queue(reading: &Reading<'_>, producer: u32, consumer: u32) -> Option<Gap> {
    let (sender, receiver) = (&reading.spans[producer as usize], &reading.spans[consumer as usize]);
    let before_ns = (receiver.start_ns - sender.end_ns).max(0);
    (sender.kind == Kind::Producer).then_some(Gap { before_ns, after_ns: 0 })
}

/// Totals of calls that are reported as one entry.
#[derive(Clone, Copy, Debug)]
pub(super) struct Merged {
    /// The call with the longest measured time.
    pub(super) longest: Call,
    pub(super) longest_ns: i64,
    pub(super) total_ns: i64,
    pub(super) calls: u64,
    pub(super) errors: u64,
}

/// Groups calls by `key` and sorts the groups by total time, highest first. `measure` returns the time to add
/// for a call, or `None` to skip the call.
pub(super) fn merged<K: Eq + Hash>(
    calls: &[Call],
    key: impl Fn(&Call) -> K,
    measure: impl Fn(&Call) -> Option<i64>,
) -> Vec<Merged> {
    let mut places: HashMap<K, usize, RandomState> = HashMap::default();
    let mut merged: Vec<Merged> = Vec::new();
    for call in calls {
        let Some(ns) = measure(call) else { continue };
        let place = *places.entry(key(call)).or_insert(merged.len());
        if place == merged.len() {
            merged.push(Merged { longest: *call, longest_ns: ns, total_ns: 0, calls: 0, errors: 0 });
        }
        let row = &mut merged[place];
        if ns > row.longest_ns {
            (row.longest, row.longest_ns) = (*call, ns);
        }
        row.total_ns = row.total_ns.saturating_add(ns);
        row.calls += 1;
        row.errors += u64::from(call.is_failed);
    }
    merged.sort_by_key(|row| std::cmp::Reverse(row.total_ns));
    merged
}

/// Report on the calls between services. All calls from one service to the same operation of another form one
/// entry.
#[derive(Debug, Serialize)]
pub struct ServiceCalls {
    #[serde(flatten)]
    overview: Overview,
    calls: Vec<CallLine>,
}

#[derive(Debug, Serialize)]
struct CallLine {
    /// `None` at the entry point of the trace, or if the caller is unknown.
    from: Option<Shown>,
    to: Option<Shown>,
    name: Shown,
    kind: &'static str,
    calls: u64,
    errors: u64,
    total_ns: i64,
    longest_ns: i64,
    longest_span_id: String,
}

impl ServiceCalls {
    /// Builds the report, with the entries sorted by total time, highest first.
    #[must_use]
    pub fn new(reading: &Reading<'_>, limit: &Limit) -> Self {
        let key = |call: &Call| (call.from, call.to, call.operation, call.way);
        let rows = merged(&calls(reading), key, |call| Some(reading.spans[call.span as usize].duration_ns()));
        let known = |service: Text| (service != Text::default()).then(|| reading.texts.get(service));
        let line = |row: Merged| CallLine {
            from: known(row.longest.from),
            to: known(row.longest.to),
            name: reading.texts.get(row.longest.operation),
            kind: row.longest.way.name(),
            calls: row.calls,
            errors: row.errors,
            total_ns: row.total_ns,
            longest_ns: row.longest_ns,
            longest_span_id: reading.id(row.longest.span),
        };
        Self { overview: reading.overview(), calls: limit.of(rows).into_iter().map(line).collect() }
    }
}
