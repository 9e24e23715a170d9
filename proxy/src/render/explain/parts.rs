//! An explained query whose parts data nodes fold, as a tree of text. What it reads is told by its language: see [`Told`].

use std::fmt::Write as _;

use tricord_fragment::FragmentStats;
use tricord_proxy_engine::execution_stats::ExecutionStats;
use tricord_proxy_engine::plan::tree::Step;
use tricord_proxy_engine::scatter::CallReport;
use tricord_view::many;

use super::{Beside, bytes, time, write_step};

/// What is told of such a query.
#[derive(Clone, Copy, Debug)]
pub struct ExplainedParts<'a, R> {
    /// The query.
    pub query: &'a str,
    /// At how many times it is evaluated; none where it does not make series.
    pub steps: Option<u64>,
    /// The plan.
    pub tree: &'a Step<R>,
    /// What running it took; nothing where it was only planned.
    pub ran: Option<&'a ExecutionStats>,
}

/// What a data node reads for a query, in words.
pub trait Told {
    /// What the query finds where it does not make series.
    const FOUND: &'static str;

    /// What counts of what was read.
    fn costs(stats: &FragmentStats) -> String;

    /// What stands behind the reading step.
    fn behind(&self) -> String;

    /// What stands below it.
    fn below(&self) -> Vec<String>;
}

/// The tree as lines.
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
