//! Renders `explain` output for LogQL and TraceQL, whose subplans run on data nodes. Each language describes
//! its scans by implementing [`ExplainScan`].

use std::fmt::Write as _;

use tricord_cluster_status::format_count;
use tricord_engine::execution_stats::ExecutionStats;
use tricord_engine::plan::tree::PlanStep;
use tricord_engine::scatter::CallReport;
use tricord_fragment::FragmentStats;

use super::{
    NodeAnnotations, format_bytes, format_call_target, format_cold_reads, format_duration, write_step,
};

/// The plan of a LogQL or TraceQL query, with its statistics if it was run.
#[derive(Clone, Copy, Debug)]
pub struct SubplanExplainOutput<'a, R> {
    /// The query text.
    pub query: &'a str,
    /// The number of evaluation steps, or `None` if this is not a metric query.
    pub steps: Option<u64>,
    /// The plan.
    pub tree: &'a PlanStep<R>,
    /// The execution statistics, or `None` if the query was not run.
    pub execution_stats: Option<&'a ExecutionStats>,
}

/// Describes a data node's scan in `explain` output.
pub trait ExplainScan {
    /// The description of a non-metric query in the summary line, such as `log query`.
    const QUERY_KIND: &'static str;

    /// Formats the statistics that are relevant to this kind of scan.
    fn format_stats(stats: &FragmentStats) -> String;

    /// Returns the text to append to the scan's line in the tree.
    fn suffix(&self) -> String;

    /// Returns the lines to print below the scan.
    fn detail_lines(&self) -> Vec<String>;
}

/// Renders a summary of the query, followed by its plan as a tree.
#[must_use]
pub fn render_subplans<R: ExplainScan>(output: &SubplanExplainOutput<'_, R>) -> String {
    let mut out = format!("{}\n", output.query);
    let _ = match output.steps {
        None => write!(out, "{}", R::QUERY_KIND),
        Some(1) => write!(out, "1 step"),
        Some(steps) => write!(out, "{}", format_count(steps, "step")),
    };
    match &output.execution_stats {
        None => out.push_str("; planned, not run\n\n"),
        Some(execution_stats) => {
            let proxy_micros = execution_stats.total_micros.saturating_sub(execution_stats.scatter_micros);
            let _ = writeln!(
                out,
                "; {} total: data nodes {}, merge and proxy evaluation {}\n{}{}\n",
                format_duration(execution_stats.total_micros),
                format_duration(execution_stats.scatter_micros),
                format_duration(proxy_micros),
                R::format_stats(&execution_stats.stats),
                format_cold_reads(&execution_stats.stats),
            );
        }
    }
    let subplans = output.execution_stats.map_or(&[][..], |execution_stats| &execution_stats.subplans);
    let annotate = |step: &PlanStep<R>| {
        let calls = step.part.and_then(|id| subplans.get(id)).into_iter().flatten();
        let details = calls.map(format_call::<R>).chain(step.read.iter().flat_map(ExplainScan::detail_lines));
        NodeAnnotations {
            suffix: step.read.as_ref().map(ExplainScan::suffix).unwrap_or_default(),
            detail_lines: details.collect(),
        }
    };
    write_step(&mut out, output.tree, &annotate, "", "");
    out
}

fn format_call<R: ExplainScan>(call: &CallReport) -> String {
    format!(
        "{}: {}; {} on the node, {} round trip, {}{}",
        format_call_target(call),
        R::format_stats(&call.stats),
        format_duration(call.stats.micros),
        format_duration(call.latency_micros),
        format_bytes(call.bytes, "returned"),
        format_cold_reads(&call.stats),
    )
}
