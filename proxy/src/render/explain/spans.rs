//! Describes span scans in `explain` output.

use tricord_cluster_status::format_count;
use tricord_fragment::FragmentStats;
use tricord_model::format_timestamp;
use tricord_proxy_engine::plan::traceql::{FullTraceReads, SpanRead};

use super::format_bytes;
use super::subplans::ExplainScan;

const NANOS_PER_MS: u64 = 1_000_000;

impl ExplainScan for SpanRead {
    const RESULT_NOUN: &'static str = "traces";

    fn format_stats(stats: &FragmentStats) -> String {
        format!("{} read, {}", format_count(stats.spans, "span"), format_bytes(stats.bytes, "inflated"))
    }

    fn suffix(&self) -> String {
        let ms = |time_ns: u64| format_timestamp((time_ns / NANOS_PER_MS) as i64);
        match (self.start_ns, self.end_ns) {
            (0, 0) => "  of any time".to_owned(),
            (start_ns, 0) => format!("  from {}", ms(start_ns)),
            (start_ns, end_ns) => format!("  {} to {}", ms(start_ns), ms(end_ns)),
        }
    }

    fn detail_lines(&self) -> Vec<String> {
        let filter = match &self.filter {
            Some(filter) => format!("each span alone is asked for {filter}"),
            None => "every span is taken: nothing is asked of spans alone".to_owned(),
        };
        let because_of = self.because_of.join(", ");
        let traces = match self.whole_traces {
            FullTraceReads::None => "no whole traces are needed".to_owned(),
            FullTraceReads::Answered => "whole traces are read for the answer only".to_owned(),
            FullTraceReads::Candidates => format!("the whole trace of each is needed for {because_of}"),
        };
        vec![filter, traces]
    }
}
