//! Call gaps: the time that calls between services spent in transit or in a queue, such as the part of a
//! client span that its server span does not cover.

use serde::Serialize;

use super::Reading;
use super::calls::{Gap, calls, merged};
use super::shown::{Limit, Shown};

/// The gaps of all calls between two services.
#[derive(Debug, Serialize)]
pub(super) struct GapLine {
    from: Shown,
    to: Shown,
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
pub(super) fn gaps(reading: &Reading<'_>, limit: &Limit) -> Vec<GapLine> {
    let rows =
        merged(&calls(reading), |call| (call.from, call.to, call.way), |call| call.gap.map(Gap::total_ns));
    let line = |row: super::calls::Merged| {
        let Gap { before_ns, after_ns } = row.longest.gap.unwrap_or_default();
        GapLine {
            from: reading.texts.get(row.longest.from),
            to: reading.texts.get(row.longest.to),
            kind: row.longest.way.name(),
            calls: row.calls,
            total_ns: row.total_ns,
            longest: LongestGap { span_id: reading.id(row.longest.span), before_ns, after_ns },
        }
    };
    limit.of(rows).into_iter().map(line).collect()
}
