//! Renders `explain` output as a human-readable tree. This module has the PromQL format and the shared tree
//! drawing.

mod logs;
mod spans;
mod subplans;

use std::fmt::Write as _;

use tricord_cluster_status::format_count;
use tricord_engine::plan::tree::{ExecutionSite, PlanStep};
use tricord_engine::promql::{JoinStrategy, QueryResult, QueryTimings, SubplanReport};
use tricord_engine::scatter::CallReport;
use tricord_fragment::{ColdReadStats, FragmentStats};
use tricord_model::format_timestamp;

pub use subplans::{SubplanExplainOutput, render_subplans};

/// The plan of a PromQL query, with its result if it was run.
#[derive(Clone, Copy, Debug)]
pub struct PromqlExplainOutput<'a> {
    /// The query text.
    pub query: &'a str,
    /// The number of evaluation steps.
    pub steps: usize,
    /// The plan.
    pub tree: &'a PlanStep,
    /// The result and its statistics, or `None` if the query was not run.
    pub result: Option<&'a QueryResult>,
    /// The total duration in microseconds.
    pub micros: u64,
}

/// Renders a summary of the query, followed by its plan as a tree.
#[must_use]
pub fn render_promql_plan(output: &PromqlExplainOutput<'_>) -> String {
    let mut out = format!("{}\n", output.query);
    let mut steps = if output.steps == 1 { "1 step".to_owned() } else { format!("{} steps", output.steps) };
    if let Some(result) = output.result.filter(|result| result.slice_count > 1) {
        let _ = write!(steps, " in {} time slices", result.slice_count);
    }
    match output.result {
        None => {
            let _ = writeln!(out, "{steps}; planned, not run\n");
        }
        Some(result) => {
            let QueryTimings {
                scatter: scatter_time, merge: merge_time, evaluation: evaluation_time, ..
            } = result.timings;
            let micros = |time: std::time::Duration| time.as_micros() as u64;
            let _ = writeln!(
                out,
                "{steps}; {} total: data nodes {}, merge {}, proxy evaluation {}\n{} of {}, {}{}\n",
                format_duration(output.micros),
                format_duration(micros(scatter_time)),
                format_duration(micros(merge_time)),
                format_duration(micros(evaluation_time)),
                format_count(result.stats.samples, "sample"),
                format_count(result.stats.series, "series"),
                format_bytes(result.stats.bytes, "decoded"),
                format_cold_reads(&result.stats),
            );
        }
    }
    write_step(&mut out, output.tree, &|step| annotate_step(step, output.result), "", "");
    let raw_calls = output.result.map_or(&[][..], |result| &result.raw_calls);
    for call in raw_calls {
        let _ = writeln!(out, "raw samples fetched by the proxy: {}", format_call(call));
    }
    out
}

/// Additional text for a node of the plan tree.
#[derive(Default)]
struct NodeAnnotations {
    /// Appended to the node's line.
    suffix: String,
    /// Printed as leaves after the node's children.
    detail_lines: Vec<String>,
}

fn annotate_step(step: &PlanStep, result: Option<&QueryResult>) -> NodeAnnotations {
    let (mut suffix, mut detail_lines) = (String::new(), Vec::new());
    let report: Option<&SubplanReport> = step.part.and_then(|id| result?.subplans.get(id));
    if let Some(report) = report {
        let _ = write!(suffix, "  [{}]", format_count(report.series_count, "series"));
        detail_lines.extend(report.join.map(|strategy| describe_join(strategy).to_owned()));
        detail_lines.extend(report.calls.iter().map(format_call));
    }
    if let Some(read) = &step.read {
        let _ = write!(suffix, "  {} to {}", format_timestamp(read.from_ms), format_timestamp(read.until_ms));
        if let Some(estimated) = read.estimated {
            let (samples, series) =
                (format_count(estimated.samples, "sample"), format_count(estimated.series, "series"));
            let _ = write!(suffix, "  [estimated {samples} of {series}]");
        }
    }
    NodeAnnotations { suffix, detail_lines }
}

fn describe_join(strategy: JoinStrategy) -> &'static str {
    match strategy {
        JoinStrategy::Proxy => "join: the proxy joined all series",
        JoinStrategy::Keys => "join: the keys of the other side narrowed the selector",
        JoinStrategy::Operand => "join: the data nodes received the other side, joined and aggregated",
    }
}

fn write_step<R>(
    out: &mut String,
    step: &PlanStep<R>,
    annotate: &dyn Fn(&PlanStep<R>) -> NodeAnnotations,
    first_prefix: &str,
    child_prefix: &str,
) {
    let site = if step.at == ExecutionSite::Proxy { "proxy" } else { "data nodes" };
    let NodeAnnotations { suffix, detail_lines } = annotate(step);
    let _ = writeln!(out, "{first_prefix}{site}: {}{suffix}", step.does);
    let last = (step.steps.len() + detail_lines.len()).saturating_sub(1);
    for (index, child) in step.steps.iter().enumerate() {
        let (branch, indent) = branch_prefixes(index == last);
        write_step(
            out,
            child,
            annotate,
            &format!("{child_prefix}{branch}"),
            &format!("{child_prefix}{indent}"),
        );
    }
    for (index, line) in detail_lines.iter().enumerate() {
        let (branch, _) = branch_prefixes(step.steps.len() + index == last);
        let _ = writeln!(out, "{child_prefix}{branch}{line}");
    }
}

fn branch_prefixes(is_last: bool) -> (&'static str, &'static str) {
    if is_last { ("└─ ", "   ") } else { ("├─ ", "│  ") }
}

/// Names the federation member, the data node and the number of shards. Other products have no nodes or shards.
fn format_call_target(call: &CallReport) -> String {
    let node = format!("node {}, {}", call.node.0, format_count(call.shards.len(), "shard"));
    match call.cluster {
        None => node,
        Some(cluster) if call.shards.is_empty() => format!("cluster {cluster}"),
        Some(cluster) => format!("cluster {cluster}, {node}"),
    }
}

fn format_call(call: &CallReport) -> String {
    format!(
        "{}: {} of {}, {}, {} on the node, {} round trip, {}{}",
        format_call_target(call),
        format_count(call.stats.samples, "sample"),
        format_count(call.stats.series, "series"),
        format_bytes(call.stats.bytes, "decoded"),
        format_duration(call.stats.micros),
        format_duration(call.latency_micros),
        format_bytes(call.bytes, "returned"),
        format_cold_reads(&call.stats),
    )
}

/// Formats the reads from cold storage as a suffix, which is empty if there were none.
fn format_cold_reads(stats: &FragmentStats) -> String {
    match stats.cold {
        ColdReadStats { requests: 0, cached_bytes: 0, .. } => String::new(),
        ColdReadStats { requests, bytes, cached_bytes, .. } => format!(
            "; cold storage: {}, {}, {}",
            format_count(requests, "request"),
            format_bytes(bytes, "downloaded"),
            format_bytes(cached_bytes, "read from the cache"),
        ),
    }
}

fn format_duration(micros: u64) -> String {
    match micros {
        0..1_000 => format!("{micros} µs"),
        1_000..1_000_000 => format!("{:.1} ms", micros as f64 / 1e3),
        _ => format!("{:.2} s", micros as f64 / 1e6),
    }
}

fn format_bytes(bytes: u64, suffix: &str) -> String {
    match bytes {
        0..1_024 => format!("{bytes} bytes {suffix}"),
        1_024..1_048_576 => format!("{:.1} KiB {suffix}", bytes as f64 / 1_024.0),
        _ => format!("{:.1} MiB {suffix}", bytes as f64 / 1_048_576.0),
    }
}

#[cfg(test)]
mod tests {
    use tricord_engine::plan::tree::SampleRead;
    use tricord_fragment::LabelQuery;

    use super::*;

    #[test]
    fn formats_counts_durations_and_sizes() {
        assert_eq!(format_count(1, "sample"), "1 sample");
        assert_eq!(format_count(1_234_567, "sample"), "1,234,567 samples");
        assert_eq!(format_count(123, "series"), "123 series");
        assert_eq!(
            (format_duration(999), format_duration(1_500), format_duration(2_500_000)),
            ("999 µs".into(), "1.5 ms".into(), "2.50 s".into())
        );
        assert_eq!(format_bytes(3 << 20, "returned"), "3.0 MiB returned");
    }

    #[test]
    fn read_step_shows_time_range() {
        let (from_ms, until_ms) = (1_797_829_935_220, 1_797_830_000_000);
        let query = LabelQuery { matchers: vec![], start_ms: from_ms, end_ms: until_ms, limit: 0 };
        let read = SampleRead { from_ms, until_ms, estimated: None, query };
        let tree = PlanStep {
            at: ExecutionSite::DataNodes,
            does: "read up".into(),
            part: None,
            read: Some(read),
            steps: vec![],
        };
        let text = render_promql_plan(&PromqlExplainOutput {
            query: "up",
            steps: 1,
            tree: &tree,
            result: None,
            micros: 0,
        });
        assert!(text.ends_with("read up  2026-12-21T05:12:15.22Z to 2026-12-21T05:13:20Z\n"), "{text}");
    }

    #[test]
    fn draws_tree_branches() {
        let step = |does: &str, steps| PlanStep {
            at: ExecutionSite::Proxy,
            does: does.into(),
            part: None,
            read: None,
            steps,
        };
        let tree = step("a", vec![step("b", vec![step("c", vec![])]), step("d", vec![])]);
        let text = render_promql_plan(&PromqlExplainOutput {
            query: "q",
            steps: 1,
            tree: &tree,
            result: None,
            micros: 0,
        });
        let expected = "q\n1 step; planned, not run\n\nproxy: a\n├─ proxy: b\n│  └─ proxy: c\n└─ proxy: d\n";
        assert_eq!(text, expected);
    }
}
