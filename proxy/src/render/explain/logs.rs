//! Describes log scans in `explain` output.

use std::fmt::Write as _;

use tricord_cluster_status::format_count;
use tricord_engine::plan::logql::explain::LogRead;
use tricord_fragment::FragmentStats;
use tricord_logql::pipeline::SearchNeedle;
use tricord_model::format_timestamp;
use tricord_model::time_units::NANOS_PER_MS;

use super::format_bytes;
use super::subplans::ExplainScan;

impl ExplainScan for LogRead {
    const QUERY_KIND: &'static str = "log query";

    fn format_stats(stats: &FragmentStats) -> String {
        format!(
            "{} read, {}; {} skipped, {}",
            format_count(stats.lines, "line"),
            format_bytes(stats.bytes, "decoded"),
            format_count(stats.skipped_lines, "line"),
            format_bytes(stats.skipped_bytes, "skipped"),
        )
    }

    fn suffix(&self) -> String {
        let ms = |time_ns: i64| format_timestamp(time_ns.div_euclid(NANOS_PER_MS));
        let mut suffix = format!("  {} to {}", ms(self.start_ns), ms(self.end_ns));
        if let Some(estimate) = self.estimated {
            let (lines, streams) =
                (format_count(estimate.lines, "line"), format_count(estimate.streams, "stream"));
            let _ = write!(suffix, "  [{lines} of {streams}, {}]", format_bytes(estimate.bytes, "in total"));
        }
        suffix
    }

    fn detail_lines(&self) -> Vec<String> {
        let mut lines: Vec<String> = self.needles.iter().map(format_needle).collect();
        if self.needles.is_empty() {
            lines.push("reads every block: the query requires no particular string".to_owned());
        }
        let metadata = match &self.metadata {
            None => "all metadata".to_owned(),
            Some(names) if names.is_empty() => "no metadata".to_owned(),
            Some(names) => format!("metadata {}", names.join(", ")),
        };
        let text = if self.text { "line text" } else { "no line text" };
        lines.push(format!("reads {text} and {metadata}"));
        lines
    }
}

fn format_needle(needle: &SearchNeedle) -> String {
    // Escape the strings, which may contain terminal control characters.
    let alternatives: Vec<String> = needle.any.iter().map(|text| format!("{text:?}")).collect();
    let case = if needle.ignore_case { " (case-insensitive)" } else { "" };
    format!("line must contain {}{case}", alternatives.join(" or "))
}

#[cfg(test)]
mod tests {
    use tricord_engine::execution_stats::ExecutionStats;
    use tricord_engine::plan::logql::explain::StreamEstimate;
    use tricord_engine::plan::tree::{ExecutionSite, PlanStep};
    use tricord_engine::scatter::CallReport;
    use tricord_model::{NodeId, ShardId};

    use super::super::{SubplanExplainOutput, render_subplans};
    use super::*;

    #[test]
    fn shows_search_strings_and_scan_statistics() {
        let needle = |text: &str, ignore_case| SearchNeedle {
            any: vec![text.to_owned()],
            ignore_case,
            may_be_label: false,
        };
        let read = LogRead {
            start_ns: 0,
            end_ns: 60_000_000_000,
            estimated: Some(StreamEstimate { streams: 1, lines: 2000, bytes: 4096 }),
            needles: vec![needle("time\u{1b}out", true)],
            text: false,
            metadata: Some(vec!["level".to_owned()]),
            matchers: vec![],
        };
        let read_step = PlanStep {
            at: ExecutionSite::DataNodes,
            does: "read {}".into(),
            part: None,
            read: Some(read),
            steps: vec![],
        };
        let tree = PlanStep {
            at: ExecutionSite::Proxy,
            does: "part 0".into(),
            part: Some(0),
            read: None,
            steps: vec![read_step],
        };
        let stats =
            FragmentStats { lines: 5, skipped_lines: 1995, micros: 7, bytes: 9, ..FragmentStats::default() };
        let call = CallReport {
            cluster: None,
            cluster_shards: 0,
            node: NodeId(3),
            shards: vec![ShardId(1)],
            stats: stats.clone(),
            latency_micros: 8,
            bytes: 1,
        };
        let execution_stats =
            ExecutionStats { subplans: vec![vec![call]], stats, scatter_micros: 8, total_micros: 10 };
        let text = render_subplans(&SubplanExplainOutput {
            query: "q",
            steps: None,
            tree: &tree,
            execution_stats: Some(&execution_stats),
        });
        let scan_stats = "5 lines read, 9 bytes decoded; 1,995 lines skipped, 0 bytes skipped";
        let expected = format!(
            "q\nlog query; 10 µs total: data nodes 8 µs, merge and proxy evaluation 2 µs\n{scan_stats}\n\n\
             proxy: part 0\n\
             ├─ data nodes: read {{}}  1970-01-01T00:00:00Z to 1970-01-01T00:01:00Z  \
             [2,000 lines of 1 stream, 4.0 KiB in total]\n\
             │  ├─ line must contain \"time\\u{{1b}}out\" (case-insensitive)\n\
             │  └─ reads no line text and metadata level\n\
             └─ node 3, 1 shard: {scan_stats}; 7 µs on the node, 8 µs round trip, 1 bytes returned\n"
        );
        assert_eq!(text, expected);
    }
}
