//! The final summary table, which compares the measurements of the selected parts with Tricord's performance
//! targets.

use std::fmt::Write as _;

use crate::ingest::Round;
use crate::load::Scenario;
use crate::queries::Timing;
use crate::report::{median, number, ratio};
use crate::restart::Restart;
use crate::server::Kind;
use crate::suites::Measured;
use crate::suites::cluster::Traffic;

/// Queries that get their own row in the summary.
const ALONE: [&str; 3] = ["one series, 30 d", "one metric of all hosts, 6 h", "all metrics of one host, 6 h"];

/// The upper limit that Tricord should meet for a figure.
#[derive(Clone, Copy)]
enum Target {
    /// No limit.
    Open,
    /// A limit in the unit of the row.
    Value(f64),
    /// A multiple of VictoriaMetrics' figure.
    Times(f64),
}

use Target::{Open, Times, Value};

/// One figure for each server, with the target that Tricord must meet and a stricter goal that it aims for.
struct Line {
    what: String,
    own: Option<f64>,
    victoria: Option<f64>,
    prometheus: Option<f64>,
    must: Target,
    aim: Target,
}

impl Line {
    fn new(what: String, (must, aim): (Target, Target), by: impl Fn(Kind) -> Option<f64>) -> Self {
        let [own, victoria, prometheus] = Kind::ALL.map(by);
        Self { what, own, victoria, prometheus, must, aim }
    }

    /// Creates a row for a figure that only exists for Tricord.
    fn alone(what: String, (must, aim): (Target, Target), own: Option<f64>) -> Self {
        Self { what, own, victoria: None, prometheus: None, must, aim }
    }

    /// Formats two cells: the limit, and whether it is met. The second cell is empty if a required figure is
    /// missing.
    fn cells(&self, target: Target) -> String {
        let (text, bound) = match target {
            Open => (String::new(), None),
            Value(most) => (most.to_string(), Some(most)),
            Times(times) => (format!("{times} ×"), self.victoria.map(|victoria| victoria * times)),
        };
        let met = self.own.zip(bound).map_or("", |(own, bound)| if own <= bound { "yes" } else { "no" });
        format!("{text} | {met}")
    }
}

/// Returns the median of a figure over the rounds of one scenario, protocol and server.
fn of_rounds(
    measured: &Measured,
    (scenario, wire): (Scenario, &str),
    server: Kind,
    figure: impl Fn(&Round) -> Option<f64>,
) -> Option<f64> {
    let is_it =
        |round: &&Round| (round.scenario, round.wire, round.server) == (scenario.name, wire, server.name());
    median(measured.rounds.iter().filter(is_it).filter_map(figure))
}

fn writing(measured: &Measured) -> Vec<Line> {
    let line = |what: &str, of: (Scenario, &str), targets, figure: fn(&Round) -> Option<f64>| {
        let what = format!("{what}, {} {}", of.0.name, of.1);
        Line::new(what, targets, |server| of_rounds(measured, of, server, figure))
    };
    let cpu = |round: &Round| Some(round.cpu_s_per_million);
    let ack = |round: &Round| Some(round.ack_p50_ms);
    let disk = |round: &Round| round.disk_bytes_per_sample;
    let new = |round: &Round| Some(round.new_series_us);
    let mut lines = Vec::new();
    for (scenario, must, aim) in [(Scenario::A, 0.45, 0.3), (Scenario::B, 0.32, 0.25)] {
        let [v1, otlp] = ["v1", "otlp"].map(|wire| of_rounds(measured, (scenario, wire), Kind::Tricord, cpu));
        let otlp = otlp.zip(v1).map(|(otlp, v1)| otlp / v1);
        lines.extend([
            line("CPU-s per M samples", (scenario, "v1"), (Times(must), Times(aim)), cpu),
            line("CPU-s per M samples", (scenario, "v2"), (Open, Open), cpu),
            line("CPU-s per M samples", (scenario, "otlp"), (Open, Open), cpu),
            Line::alone(format!("CPU of otlp over that of v1, {}", scenario.name), (Value(2.0), Open), otlp),
            line("bytes per sample on disk", (scenario, "v1"), (Times(0.8), Times(0.65)), disk),
        ]);
    }
    lines.extend([
        line("acknowledgement p50, ms", (Scenario::A, "v1"), (Times(1.0), Open), ack),
        line("CPU of a new series, µs", (Scenario::MILLION, "v1"), (Value(20.0), Value(5.0)), new),
    ]);
    lines
}

/// Returns the median latency of a query in milliseconds.
fn wall(measured: &Measured, (query, kind): (&str, &str), server: Kind) -> Option<f64> {
    let is_it = |timing: &&Timing| (timing.query, timing.kind, timing.server) == (query, kind, server.name());
    measured.timings.iter().find(is_it).and_then(|timing| median(timing.wall_ms.iter().copied()))
}

/// Summarizes the queries in two rows: the median and the worst ratio to VictoriaMetrics. The 30-day queries
/// are excluded.
fn asking(measured: &Measured, kind: &str, of_median: (Target, Target), of_worst: Target) -> [Line; 2] {
    let mut names: Vec<&str> = measured.timings.iter().map(|timing| timing.query).collect();
    names.sort_unstable();
    names.dedup();
    names.retain(|name| !name.ends_with("30 d"));
    let of = |name| {
        let by = |server| wall(measured, (name, kind), server);
        Some((by(Kind::Tricord)? / by(Kind::Victoria)?, name))
    };
    let ratios: Vec<(f64, &str)> = names.into_iter().filter_map(of).collect();
    let middle = median(ratios.iter().map(|(ratio, _)| *ratio));
    let (worst, name) = ratios.into_iter().max_by(|a, b| a.0.total_cmp(&b.0)).unzip();
    let name = name.unwrap_or_default();
    [
        Line::alone(format!("queries, {kind}: median ratio"), of_median, middle),
        Line::alone(format!("queries, {kind}: worst ratio ({name})"), (of_worst, Open), worst),
    ]
}

/// Returns the rows for memory usage before a kill and for the restart after it.
fn restarting(measured: &Measured, scenario: Scenario) -> [Line; 5] {
    let line = |what: &str, targets, figure: fn(&Restart) -> f64| {
        Line::new(format!("{what}, {}", scenario.name), targets, |server| {
            let is_it = |of: &&Restart| (of.server, of.scenario) == (server.name(), scenario.name);
            median(measured.restarts.iter().filter(is_it).map(figure))
        })
    };
    let memory = |of: &Restart| of.anonymous_bytes as f64 / of.series as f64;
    let lost = |of: &Restart| 100.0 * (1.0 - of.answer.found as f64 / of.answer.acknowledged as f64);
    [
        line("anonymous bytes per series", (Times(1.0), Times(0.7)), memory),
        line("ready after kill -9, s", (Value(1.0), Value(0.3)), |of| of.ready_s),
        line("first write after kill -9, s", (Open, Open), |of| of.first_write_s),
        line("first complete answer after kill -9, s", (Open, Open), |of| of.answer.after_s),
        line("acknowledged samples lost, %", (Value(0.0), Open), lost),
    ]
}

fn lines(measured: &Measured) -> Vec<Line> {
    let mut lines = writing(measured);
    lines.extend(asking(measured, "warm", (Value(0.45), Value(0.3)), Value(0.9)));
    lines.extend(asking(measured, "cold", (Open, Value(0.5)), Value(1.1)));
    for query in ALONE {
        let by = |server| wall(measured, (query, "warm"), server);
        lines.push(Line::new(format!("{query}, ms"), (Times(1.0), Open), by));
    }
    lines.extend(restarting(measured, Scenario::MILLION));
    lines.extend(restarting(measured, Scenario::WINDOW));
    let what = "bytes between proxy and data nodes, median % of raw samples".to_owned();
    let moved = median(measured.traffic.iter().filter_map(Traffic::socket_percent));
    lines.push(Line::alone(what, (Value(5.0), Open), moved));
    lines.retain(|line| line.own.is_some());
    lines
}

/// Renders the summary. Returns an empty string if none of its figures were measured.
pub(crate) fn table(measured: &Measured) -> String {
    let lines = lines(measured);
    if lines.is_empty() {
        return String::new();
    }
    let mut out = String::from(
        "| what | Tricord | VictoriaMetrics | Prometheus | × VictoriaMetrics | must be at most | met | aim | met |\n|",
    );
    let _ = writeln!(out, "{}", "---|".repeat(9));
    for line in lines {
        let figures = [line.own, line.victoria, line.prometheus].map(number).join(" | ");
        let (ratio, must, aim) =
            (ratio(line.own, line.victoria), line.cells(line.must), line.cells(line.aim));
        let _ = writeln!(out, "| {} | {figures} | {ratio} | {must} | {aim} |", line.what);
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    fn timing(query: &'static str, server: Kind, ms: f64) -> Timing {
        let server = server.name();
        Timing { query, server, kind: "warm", wall_ms: vec![ms], cpu_ms: None, items: 1 }
    }

    #[test]
    fn the_worst_ratio_is_told_however_short_the_query() {
        let timings = [("quick", 1.0, 0.1), ("slow", 6.0, 5.0), ("good", 4.0, 8.0), ("long, 30 d", 9.0, 1.0)];
        let mut measured = Measured::default();
        for (query, own, victoria) in timings {
            measured.timings.push(timing(query, Kind::Tricord, own));
            measured.timings.push(timing(query, Kind::Victoria, victoria));
        }
        let text = table(&measured);
        assert!(text.contains("worst ratio (quick) | 10.0 |"), "{text}");
        assert!(text.contains("| 0.9 | no |"), "{text}");
        assert!(text.contains("median ratio | 1.20 |"), "{text}");
        assert!(!text.contains("30 d"), "only the one that is told by itself: {text}");
    }
}
