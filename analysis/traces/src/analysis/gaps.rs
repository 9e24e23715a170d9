//! Call gaps: the time that calls between services spent in transit or in a queue, such as the part of a
//! client span that its server span does not cover.

use tricord_api::types::trace_analysis::{GapSummary, LongestGap};

use super::TraceAnalyzer;
use super::calls::{CallGap, collect_calls, group_calls};
use super::summary::ListLimit;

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
            kind: group.longest.kind,
            calls: group.calls,
            total_ns: group.total_ns,
            longest: LongestGap { span_id: analyzer.span_id_hex(group.longest.span), before_ns, after_ns },
        }
    };
    limit.truncate(groups).into_iter().map(summarize).collect()
}
