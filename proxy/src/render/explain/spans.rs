//! Describes span scans in `explain` output.

use tricord_cluster_status::format_count;
use tricord_engine::plan::traceql::{FullTraceReads, SpanRead};
use tricord_fragment::FragmentStats;
use tricord_model::format_timestamp;

use super::format_bytes;
use super::subplans::ExplainScan;

const NANOS_PER_MS: u64 = 1_000_000;

impl ExplainScan for SpanRead {
    const QUERY_KIND: &'static str = "trace search";

    fn format_stats(stats: &FragmentStats) -> String {
        format!("{} read, {}", format_count(stats.spans, "span"), format_bytes(stats.bytes, "decoded"))
    }

    fn suffix(&self) -> String {
        let ms = |time_ns: u64| format_timestamp((time_ns / NANOS_PER_MS) as i64);
        match (self.start_ns, self.end_ns) {
            (0, 0) => "  no time range".to_owned(),
            (start_ns, 0) => format!("  from {}", ms(start_ns)),
            (start_ns, end_ns) => format!("  {} to {}", ms(start_ns), ms(end_ns)),
        }
    }

    fn detail_lines(&self) -> Vec<String> {
        let filter = match &self.filter {
            Some(filter) => format!("span filter: {filter}"),
            None => "no span filter: every span is a candidate".to_owned(),
        };
        let reasons = self.because_of.join(", ");
        let traces = match self.whole_traces {
            FullTraceReads::None => "reads no full traces".to_owned(),
            FullTraceReads::Answered => "reads full traces only for the results".to_owned(),
            FullTraceReads::Candidates => {
                format!("reads the full trace of every matching span to evaluate {reasons}")
            }
        };
        vec![filter, traces]
    }
}
