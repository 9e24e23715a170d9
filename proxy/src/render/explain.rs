//! Renders `explain` output as a human-readable tree. This module has the PromQL format and the shared tree
//! drawing.

mod logs;
mod parts;
mod spans;

use std::fmt::Write as _;

use tricord_model::moment;
use tricord_proxy_engine::plan::tree::{ExecutionSite, Step};
use tricord_proxy_engine::promql::{PartReport, QueryResult, Timings};
use tricord_proxy_engine::scatter::CallReport;
use tricord_view::many;

pub use parts::{ExplainedParts, explain_parts};

/// The plan of a PromQL query, with its result if it was run.
#[derive(Clone, Copy, Debug)]
pub struct Explained<'a> {
    /// The query text.
    pub query: &'a str,
    /// The number of evaluation steps.
    pub steps: usize,
    /// The plan.
    pub tree: &'a Step,
    /// The result and its statistics, or `None` if the query was not run.
    pub answer: Option<&'a QueryResult>,
    /// The total duration in microseconds.
    pub micros: u64,
}

/// Renders a summary of the query, followed by its plan as a tree.
#[must_use]
pub fn explain_text(explained: &Explained<'_>) -> String {
    let mut out = format!("{}\n", explained.query);
    let steps =
        if explained.steps == 1 { "one instant".to_owned() } else { format!("{} steps", explained.steps) };
    match explained.answer {
        None => {
            let _ = writeln!(out, "{steps}; planned, not run\n");
        }
        Some(answer) => {
            let Timings { scattered, merged, evaluated, .. } = answer.timings;
            let micros = |time: std::time::Duration| time.as_micros() as u64;
            let _ = writeln!(
                out,
                "{steps}; {} in all: data nodes {}, merging {}, evaluating the rest {}\n{} of {}, {}\n",
                time(explained.micros),
                time(micros(scattered)),
                time(micros(merged)),
                time(micros(evaluated)),
                many(answer.stats.samples, "sample"),
                many(answer.stats.series, "series"),
                bytes(answer.stats.bytes, "inflated"),
            );
        }
    }
    write_step(&mut out, explained.tree, &|step| beside(step, explained.answer), "", "");
    let raw = explained.answer.map_or(&[][..], |answer| &answer.raw);
    for call in raw {
        let _ = writeln!(out, "raw samples for the proxy: {}", call_text(call));
    }
    out
}

/// Additional text for a node of the plan tree.
#[derive(Default)]
struct Beside {
    /// Appended to the node's line.
    behind: String,
    /// Printed as leaves after the node's children.
    below: Vec<String>,
}

fn beside(step: &Step, answer: Option<&QueryResult>) -> Beside {
    let (mut behind, mut below) = (String::new(), Vec::new());
    let report: Option<&PartReport> = step.part.and_then(|id| answer?.parts.get(id));
    if let Some(report) = report {
        let _ = write!(behind, "  [{}]", many(report.columns, "series"));
        below.extend(report.calls.iter().map(call_text));
    }
    if let Some(read) = &step.read {
        let _ = write!(behind, "  {} to {}", moment(read.from_ms), moment(read.until_ms));
        if let Some(estimated) = read.estimated {
            let (samples, series) = (many(estimated.samples, "sample"), many(estimated.series, "series"));
            let _ = write!(behind, "  [estimated {samples} of {series}]");
        }
    }
    Beside { behind, below }
}

fn write_step<R>(
    out: &mut String,
    step: &Step<R>,
    beside: &dyn Fn(&Step<R>) -> Beside,
    first: &str,
    rest: &str,
) {
    let at = if step.at == ExecutionSite::Proxy { "proxy" } else { "data nodes" };
    let Beside { behind, below } = beside(step);
    let _ = writeln!(out, "{first}{at}: {}{behind}", step.does);
    let last = (step.steps.len() + below.len()).saturating_sub(1);
    for (at, inner) in step.steps.iter().enumerate() {
        let (branch, under) = branches(at == last);
        write_step(out, inner, beside, &format!("{rest}{branch}"), &format!("{rest}{under}"));
    }
    for (at, line) in below.iter().enumerate() {
        let (branch, _) = branches(step.steps.len() + at == last);
        let _ = writeln!(out, "{rest}{branch}{line}");
    }
}

fn branches(is_last: bool) -> (&'static str, &'static str) {
    if is_last { ("└─ ", "   ") } else { ("├─ ", "│  ") }
}

fn call_text(call: &CallReport) -> String {
    format!(
        "node {}, {}: {} of {}, {}, {} there, {} with the way, {}",
        call.node.0,
        many(call.shards.len(), "shard"),
        many(call.stats.samples, "sample"),
        many(call.stats.series, "series"),
        bytes(call.stats.bytes, "inflated"),
        time(call.stats.micros),
        time(call.micros),
        bytes(call.bytes, "answered"),
    )
}

fn time(micros: u64) -> String {
    match micros {
        0..1_000 => format!("{micros} µs"),
        1_000..1_000_000 => format!("{:.1} ms", micros as f64 / 1e3),
        _ => format!("{:.2} s", micros as f64 / 1e6),
    }
}

fn bytes(bytes: u64, what: &str) -> String {
    match bytes {
        0..1_024 => format!("{bytes} bytes {what}"),
        1_024..1_048_576 => format!("{:.1} KiB {what}", bytes as f64 / 1_024.0),
        _ => format!("{:.1} MiB {what}", bytes as f64 / 1_048_576.0),
    }
}

#[cfg(test)]
mod tests {
    use tricord_fragment::LabelQuery;
    use tricord_proxy_engine::plan::tree::Read;

    use super::*;

    #[test]
    fn numbers_are_readable() {
        assert_eq!(many(1, "sample"), "1 sample");
        assert_eq!(many(1_234_567, "sample"), "1,234,567 samples");
        assert_eq!(many(123, "series"), "123 series");
        assert_eq!(
            (time(999), time(1_500), time(2_500_000)),
            ("999 µs".into(), "1.5 ms".into(), "2.50 s".into())
        );
        assert_eq!(bytes(3 << 20, "answered"), "3.0 MiB answered");
    }

    #[test]
    fn what_is_read_has_its_times() {
        let (from_ms, until_ms) = (1_797_829_935_220, 1_797_830_000_000);
        let query = LabelQuery { matchers: vec![], start_ms: from_ms, end_ms: until_ms, limit: 0 };
        let read = Read { from_ms, until_ms, estimated: None, query };
        let tree = Step {
            at: ExecutionSite::DataNodes,
            does: "read up".into(),
            part: None,
            read: Some(read),
            steps: vec![],
        };
        let text = explain_text(&Explained { query: "up", steps: 1, tree: &tree, answer: None, micros: 0 });
        assert!(text.ends_with("read up  2026-12-21T05:12:15.22Z to 2026-12-21T05:13:20Z\n"), "{text}");
    }

    #[test]
    fn a_tree_has_branches() {
        let step = |does: &str, steps| Step {
            at: ExecutionSite::Proxy,
            does: does.into(),
            part: None,
            read: None,
            steps,
        };
        let tree = step("a", vec![step("b", vec![step("c", vec![])]), step("d", vec![])]);
        let text = explain_text(&Explained { query: "q", steps: 1, tree: &tree, answer: None, micros: 0 });
        let expected =
            "q\none instant; planned, not run\n\nproxy: a\n├─ proxy: b\n│  └─ proxy: c\n└─ proxy: d\n";
        assert_eq!(text, expected);
    }
}
