//! Renders `explain` output for LogQL and TraceQL, whose subplans run on data nodes. Each language describes
//! its scans by implementing [`Told`].

use std::fmt::Write as _;

use tricord_fragment::FragmentStats;
use tricord_proxy_engine::execution_stats::ExecutionStats;
use tricord_proxy_engine::plan::tree::Step;
use tricord_proxy_engine::scatter::CallReport;
use tricord_view::many;

use super::{Beside, bytes, time, write_step};

/// The plan of a LogQL or TraceQL query, with its statistics if it was run.
#[derive(Clone, Copy, Debug)]
pub struct ExplainedParts<'a, R> {
    /// The query text.
    pub query: &'a str,
    /// The number of evaluation steps, or `None` if this is not a metric query.
    pub steps: Option<u64>,
    /// The plan.
    pub tree: &'a Step<R>,
    /// The execution statistics, or `None` if the query was not run.
    pub ran: Option<&'a ExecutionStats>,
}

/// Describes a data node's scan in `explain` output.
pub trait Told {
    /// The plural noun for the results of a non-metric query, such as `lines`.
    const FOUND: &'static str;

    /// Formats the statistics that are relevant to this kind of scan.
    fn costs(stats: &FragmentStats) -> String;

    /// Returns the text to append to the scan's line in the tree.
    fn behind(&self) -> String;

    /// Returns the lines to print below the scan.
    fn below(&self) -> Vec<String>;
}

/// Renders a summary of the query, followed by its plan as a tree.
#[must_use]
pub fn explain_parts<R: Told>(explained: &ExplainedParts<'_, R>) -> String {
    let mut out = format!("{}\n", explained.query);
    let _ = match explained.steps {
        None => write!(out, "{}", R::FOUND),
        Some(1) => write!(out, "one instant"),
        Some(steps) => write!(out, "{}", many(steps, "step")),
    };
    match &explained.ran {
        None => out.push_str("; planned, not run\n\n"),
        Some(ran) => {
            let rest = ran.micros.saturating_sub(ran.scattered_micros);
            let _ = writeln!(
                out,
                "; {} in all: data nodes {}, merging and evaluating the rest {}\n{}\n",
                time(ran.micros),
                time(ran.scattered_micros),
                time(rest),
                R::costs(&ran.stats),
            );
        }
    }
    let parts = explained.ran.map_or(&[][..], |ran| &ran.parts);
    let beside = |step: &Step<R>| {
        let calls = step.part.and_then(|id| parts.get(id)).into_iter().flatten();
        let below = calls.map(call_text::<R>).chain(step.read.iter().flat_map(Told::below));
        Beside { behind: step.read.as_ref().map(Told::behind).unwrap_or_default(), below: below.collect() }
    };
    write_step(&mut out, explained.tree, &beside, "", "");
    out
}

fn call_text<R: Told>(call: &CallReport) -> String {
    format!(
        "node {}, {}: {}; {} there, {} with the way, {}",
        call.node.0,
        many(call.shards.len(), "shard"),
        R::costs(&call.stats),
        time(call.stats.micros),
        time(call.micros),
        bytes(call.bytes, "answered"),
    )
}
