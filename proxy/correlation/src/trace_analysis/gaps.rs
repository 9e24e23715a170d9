//! Call gaps: the time that calls between services spent in transit or in a queue, such as the part of a
//! client span that its server span does not cover.

use serde::Serialize;

use super::TraceAnalyzer;
use super::calls::{CallGap, collect_calls, group_calls};
use super::summary::{ListLimit, SharedStr};

/// The gaps of all calls between two services.
#[derive(Debug, Serialize)]
pub(super) struct GapSummary {
    from: SharedStr,
    to: SharedStr,
    /// `request` or `message`.
    kind: &'static str,
    calls: u64,
    total_ns: i64,
    longest: LongestGap,
}

#[derive(Debug, Serialize)]
struct LongestGap {
    /// The callee's span.
    span_id: String,
    /// Time from the caller's start (for a message, the producer's end) to the callee's start.
    before_ns: i64,
    /// Time from the callee's end until the caller resumed.
    after_ns: i64,
}

/// Returns the gaps per pair of services and call kind, sorted by total time, highest first.
pub(super) fn summarize_gaps(analyzer: &TraceAnalyzer<'_>, limit: &ListLimit) -> Vec<GapSummary> {
    let groups = group_calls(
        &collect_calls(analyzer),
        |call| (call.from, call.to, call.kind),
        |call| call.gap.map(CallGap::total_ns),
    );
    let summarize = |group: super::calls::CallGroup| {
        let CallGap { before_ns, after_ns } = group.longest.gap.unwrap_or_default();
        GapSummary {
            from: analyzer.strings.get(group.longest.from),
            to: analyzer.strings.get(group.longest.to),
            kind: group.longest.kind.name(),
            calls: group.calls,
            total_ns: group.total_ns,
            longest: LongestGap { span_id: analyzer.span_id_hex(group.longest.span), before_ns, after_ns },
        }
    };
    limit.truncate(groups).into_iter().map(summarize).collect()
}
