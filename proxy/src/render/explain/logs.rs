//! Describes log scans in `explain` output.

use std::fmt::Write as _;

use tricord_cluster_status::format_count;
use tricord_fragment::FragmentStats;
use tricord_logql::pipeline::SearchNeedle;
use tricord_model::format_timestamp;
use tricord_proxy_engine::plan::logql::explain::LogRead;

use super::format_bytes;
use super::subplans::ExplainScan;

const NANOS_PER_MS: i64 = 1_000_000;

impl ExplainScan for LogRead {
    const RESULT_NOUN: &'static str = "lines";

    fn format_stats(stats: &FragmentStats) -> String {
        format!(
            "{} read, {}; {} skipped, {}",
            format_count(stats.lines, "line"),
            format_bytes(stats.bytes, "inflated"),
            format_count(stats.skipped_lines, "line"),
            format_bytes(stats.skipped_bytes, "of them"),
        )
    }

    fn suffix(&self) -> String {
        let ms = |time_ns: i64| format_timestamp(time_ns.div_euclid(NANOS_PER_MS));
        let mut suffix = format!("  {} to {}", ms(self.start_ns), ms(self.end_ns));
        if let Some(estimate) = self.estimated {
            let (lines, streams) =
                (format_count(estimate.lines, "line"), format_count(estimate.streams, "stream"));
            let _ = write!(suffix, "  [{lines} of {streams}, {}]", format_bytes(estimate.bytes, "there"));
        }
        suffix
    }

    fn detail_lines(&self) -> Vec<String> {
        let mut lines: Vec<String> = self.needles.iter().map(format_needle).collect();
        if self.needles.is_empty() {
            lines.push("reads every block: there is no text that each line needs".to_owned());
        }
        let metadata = match &self.metadata {
            None => "all metadata".to_owned(),
            Some(names) if names.is_empty() => "no metadata".to_owned(),
            Some(names) => format!("the metadata {}", names.join(", ")),
        };
        let text = if self.text { "texts" } else { "no texts" };
        lines.push(format!("reads {text} and {metadata}"));
        lines
    }
}

fn format_needle(needle: &SearchNeedle) -> String {
    // Escape the strings, which may contain terminal control characters.
    let alternatives: Vec<String> = needle.any.iter().map(|text| format!("{text:?}")).collect();
    let case = if needle.ignore_case { ", in any case" } else { "" };
    format!("each line needs {}{case}", alternatives.join(" or "))
}

#[cfg(test)]
mod tests {
    use tricord_model::{NodeId, ShardId};
    use tricord_proxy_engine::execution_stats::ExecutionStats;
    use tricord_proxy_engine::plan::logql::explain::StreamEstimate;
    use tricord_proxy_engine::plan::tree::{ExecutionSite, PlanStep};
    use tricord_proxy_engine::scatter::CallReport;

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
        let reading = PlanStep {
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
            steps: vec![reading],
        };
        let stats =
            FragmentStats { lines: 5, skipped_lines: 1995, micros: 7, bytes: 9, ..FragmentStats::default() };
        let call = CallReport {
            node: NodeId(3),
            shards: vec![ShardId(1)],
            stats: stats.clone(),
            micros: 8,
            bytes: 1,
        };
        let execution_stats =
            ExecutionStats { subplans: vec![vec![call]], stats, scatter_micros: 8, micros: 10 };
        let text = render_subplans(&SubplanExplainOutput {
            query: "q",
            steps: None,
            tree: &tree,
            execution_stats: Some(&execution_stats),
        });
        let costs = "5 lines read, 9 bytes inflated; 1,995 lines skipped, 0 bytes of them";
        let expected = format!(
            "q\nlines; 10 µs in all: data nodes 8 µs, merging and evaluating the rest 2 µs\n{costs}\n\n\
             proxy: part 0\n\
             ├─ data nodes: read {{}}  1970-01-01T00:00:00Z to 1970-01-01T00:01:00Z  \
             [2,000 lines of 1 stream, 4.0 KiB there]\n\
             │  ├─ each line needs \"time\\u{{1b}}out\", in any case\n\
             │  └─ reads no texts and the metadata level\n\
             └─ node 3, 1 shard: {costs}; 7 µs there, 8 µs with the way, 1 bytes answered\n"
        );
        assert_eq!(text, expected);
    }
}
