//! Completes a trace with the network and system spans that DeepFlow captured.
//!
//! DeepFlow records a *capture* of a request at every point that it observes: in the client and server processes,
//! and on the network interfaces between them. Captures of a request with a trace header are siblings in that
//! trace. Every other capture is a separate trace, on any shard.
//!
//! Correlation finds the related captures in rounds, by the keys and rules in `capture`. `link` then computes their
//! parents as a pure function of the spans. Nothing is stored.

pub mod capture;
mod link;
mod span_forest;
#[cfg(test)]
mod tests;

use tricord_model::SpanRecord;

use crate::repair::repair_spans;
pub use link::link_captures;

/// The maximum number of captures that are linked. It bounds the pairwise comparisons.
pub const MAX_CAPTURES: usize = 1000;

/// Repairs the spans that the search appended, which may include an application trace, and links all spans.
pub fn repair_and_link(
    mut spans: Vec<SpanRecord>,
    repaired_count: usize,
    rpc_id_attribute: &str,
) -> Vec<SpanRecord> {
    let mut added = spans.split_off(repaired_count);
    repair_spans(&mut added, rpc_id_attribute);
    spans.extend(added);
    link_captures(spans)
}
