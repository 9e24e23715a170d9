//! The final summary table, which compares the measurements of the selected parts with Tricord's performance
//! targets.

use std::fmt::Write as _;

use crate::ingest::IngestRound;
use crate::load::LoadScenario;
use crate::queries::MetricsQueryTiming;
use crate::report::{format_number, format_ratio, median};
use crate::restart::RestartStats;
use crate::server::ServerKind;
use crate::suites::Measurements;
use crate::suites::cluster::QueryTraffic;

/// Queries that get their own row in the summary.
const INDIVIDUALLY_REPORTED_QUERIES: [&str; 3] =
    ["one series, 30 d", "one metric of all hosts, 6 h", "all metrics of one host, 6 h"];

/// The upper limit that Tricord should meet for a figure.
#[derive(Clone, Copy)]
enum UpperLimit {
    /// No limit.
    Unset,
    /// A limit in the unit of the row.
    Absolute(f64),
    /// A multiple of VictoriaMetrics' figure.
    Ratio(f64),
}

use UpperLimit::{Absolute, Ratio, Unset};

/// One figure for each server, with the target that Tricord must meet and a stricter goal that it aims for.
struct SummaryRow {
    name: String,
    tricord: Option<f64>,
    victoria: Option<f64>,
    prometheus: Option<f64>,
    target: UpperLimit,
    stretch_goal: UpperLimit,
}

impl SummaryRow {
    fn new(
        name: String,
        (target, stretch_goal): (UpperLimit, UpperLimit),
        figure_for: impl Fn(ServerKind) -> Option<f64>,
    ) -> Self {
        let [tricord, victoria, prometheus] = ServerKind::ALL.map(figure_for);
        Self { name, tricord, victoria, prometheus, target, stretch_goal }
    }

    /// Creates a row for a figure that only exists for Tricord.
    fn tricord_only(
        name: String,
        (target, stretch_goal): (UpperLimit, UpperLimit),
        tricord: Option<f64>,
    ) -> Self {
        Self { name, tricord, victoria: None, prometheus: None, target, stretch_goal }
    }

    /// Formats two cells: the limit, and whether it is met. The second cell is empty if a required figure is
    /// missing.
    fn format_target(&self, limit: UpperLimit) -> String {
        let (text, max_value) = match limit {
            Unset => (String::new(), None),
            Absolute(max) => (max.to_string(), Some(max)),
            Ratio(factor) => (format!("{factor} ×"), self.victoria.map(|victoria| victoria * factor)),
        };
        let met = self
            .tricord
            .zip(max_value)
            .map_or("", |(tricord, max_value)| if tricord <= max_value { "yes" } else { "no" });
        format!("{text} | {met}")
    }
}

/// Returns the median of a figure over the rounds of one scenario, protocol and server.
fn median_over_rounds(
    measurements: &Measurements,
    (scenario, protocol): (LoadScenario, &str),
    server: ServerKind,
    figure: impl Fn(&IngestRound) -> Option<f64>,
) -> Option<f64> {
    let is_match = |round: &&IngestRound| {
        (round.scenario, round.protocol, round.server) == (scenario.name, protocol, server.name())
    };
    median(measurements.rounds.iter().filter(is_match).filter_map(figure))
}

fn ingest_rows(measurements: &Measurements) -> Vec<SummaryRow> {
    let row = |name: &str, load: (LoadScenario, &str), targets, figure: fn(&IngestRound) -> Option<f64>| {
        let name = format!("{name}, {} {}", load.0.name, load.1);
        SummaryRow::new(name, targets, |server| median_over_rounds(measurements, load, server, figure))
    };
    let cpu = |round: &IngestRound| Some(round.cpu_s_per_million);
    let write_latency = |round: &IngestRound| Some(round.ack_p50_ms);
    let disk = |round: &IngestRound| round.disk_bytes_per_sample;
    let new_series = |round: &IngestRound| Some(round.new_series_us);
    let mut rows = Vec::new();
    for (scenario, target, stretch_goal) in [(LoadScenario::A, 0.45, 0.3), (LoadScenario::B, 0.32, 0.25)] {
        let [v1, otlp] = ["v1", "otlp"]
            .map(|protocol| median_over_rounds(measurements, (scenario, protocol), ServerKind::Tricord, cpu));
        let otlp = otlp.zip(v1).map(|(otlp, v1)| otlp / v1);
        rows.extend([
            row("CPU-s per M samples", (scenario, "v1"), (Ratio(target), Ratio(stretch_goal)), cpu),
            row("CPU-s per M samples", (scenario, "v2"), (Unset, Unset), cpu),
            row("CPU-s per M samples", (scenario, "otlp"), (Unset, Unset), cpu),
            SummaryRow::tricord_only(
                format!("CPU ratio of otlp to v1, {}", scenario.name),
                (Absolute(2.0), Unset),
                otlp,
            ),
            row("bytes per sample on disk", (scenario, "v1"), (Ratio(0.8), Ratio(0.65)), disk),
        ]);
    }
    rows.extend([
        row("p50 write latency, ms", (LoadScenario::A, "v1"), (Ratio(1.0), Unset), write_latency),
        row(
            "CPU per new series, µs",
            (LoadScenario::MILLION, "v1"),
            (Absolute(20.0), Absolute(5.0)),
            new_series,
        ),
    ]);
    rows
}

/// Returns the median latency of a query in milliseconds.
fn median_wall_ms(
    measurements: &Measurements,
    (query, kind): (&str, &str),
    server: ServerKind,
) -> Option<f64> {
    let is_match = |timing: &&MetricsQueryTiming| {
        (timing.query, timing.kind, timing.server) == (query, kind, server.name())
    };
    measurements.timings.iter().find(is_match).and_then(|timing| median(timing.wall_ms.iter().copied()))
}

/// Summarizes the queries in two rows: the median and the worst ratio to VictoriaMetrics. The 30-day queries
/// are excluded.
fn query_rows(
    measurements: &Measurements,
    kind: &str,
    median_targets: (UpperLimit, UpperLimit),
    worst_target: UpperLimit,
) -> [SummaryRow; 2] {
    let mut names: Vec<&str> = measurements.timings.iter().map(|timing| timing.query).collect();
    names.sort_unstable();
    names.dedup();
    names.retain(|name| !name.ends_with("30 d"));
    let ratio_for = |name| {
        let figure_for = |server| median_wall_ms(measurements, (name, kind), server);
        Some((figure_for(ServerKind::Tricord)? / figure_for(ServerKind::Victoria)?, name))
    };
    let ratios: Vec<(f64, &str)> = names.into_iter().filter_map(ratio_for).collect();
    let median_ratio = median(ratios.iter().map(|(ratio, _)| *ratio));
    let (worst, name) = ratios.into_iter().max_by(|a, b| a.0.total_cmp(&b.0)).unzip();
    let name = name.unwrap_or_default();
    [
        SummaryRow::tricord_only(format!("queries, {kind}: median ratio"), median_targets, median_ratio),
        SummaryRow::tricord_only(
            format!("queries, {kind}: worst ratio ({name})"),
            (worst_target, Unset),
            worst,
        ),
    ]
}

/// Returns the rows for memory usage before a kill and for the restart after it.
fn restart_rows(measurements: &Measurements, scenario: LoadScenario) -> [SummaryRow; 5] {
    let row = |name: &str, targets, figure: fn(&RestartStats) -> f64| {
        SummaryRow::new(format!("{name}, {}", scenario.name), targets, |server| {
            let is_match = |restart: &&RestartStats| {
                (restart.server, restart.scenario) == (server.name(), scenario.name)
            };
            median(measurements.restarts.iter().filter(is_match).map(figure))
        })
    };
    let memory = |restart: &RestartStats| restart.anonymous_bytes as f64 / restart.series as f64;
    let lost = |restart: &RestartStats| {
        100.0 * (1.0 - restart.result.found as f64 / restart.result.acknowledged as f64)
    };
    [
        row("anonymous bytes per series", (Ratio(1.0), Ratio(0.7)), memory),
        row("ready after kill -9, s", (Absolute(1.0), Absolute(0.3)), |restart| restart.ready_s),
        row("first write after kill -9, s", (Unset, Unset), |restart| restart.first_write_s),
        row("first complete result after kill -9, s", (Unset, Unset), |restart| restart.result.after_s),
        row("acknowledged samples lost, %", (Absolute(0.0), Unset), lost),
    ]
}

fn all_rows(measurements: &Measurements) -> Vec<SummaryRow> {
    let mut rows = ingest_rows(measurements);
    rows.extend(query_rows(measurements, "warm", (Absolute(0.45), Absolute(0.3)), Absolute(0.9)));
    rows.extend(query_rows(measurements, "cold", (Unset, Absolute(0.5)), Absolute(1.1)));
    for query in INDIVIDUALLY_REPORTED_QUERIES {
        let figure_for = |server| median_wall_ms(measurements, (query, "warm"), server);
        rows.push(SummaryRow::new(format!("{query}, ms"), (Ratio(1.0), Unset), figure_for));
    }
    rows.extend(restart_rows(measurements, LoadScenario::MILLION));
    rows.extend(restart_rows(measurements, LoadScenario::WINDOW));
    let name = "bytes between proxy and data nodes, median % of raw samples".to_owned();
    let traffic_percent = median(measurements.traffic.iter().filter_map(QueryTraffic::socket_percent));
    rows.push(SummaryRow::tricord_only(name, (Absolute(5.0), Unset), traffic_percent));
    rows.retain(|row| row.tricord.is_some());
    rows
}

/// Renders the summary. Returns an empty string if none of its figures were measured.
pub(crate) fn render_table(measurements: &Measurements) -> String {
    let rows = all_rows(measurements);
    if rows.is_empty() {
        return String::new();
    }
    let mut out = String::from(
        "| measurement | Tricord | VictoriaMetrics | Prometheus | × VictoriaMetrics | target | met | \
         stretch goal | met |\n|",
    );
    let _ = writeln!(out, "{}", "---|".repeat(9));
    for row in rows {
        let figures = [row.tricord, row.victoria, row.prometheus].map(format_number).join(" | ");
        let (ratio, target, stretch_goal) = (
            format_ratio(row.tricord, row.victoria),
            row.format_target(row.target),
            row.format_target(row.stretch_goal),
        );
        let _ = writeln!(out, "| {} | {figures} | {ratio} | {target} | {stretch_goal} |", row.name);
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    fn timing(query: &'static str, server: ServerKind, ms: f64) -> MetricsQueryTiming {
        let server = server.name();
        MetricsQueryTiming { query, server, kind: "warm", wall_ms: vec![ms], cpu_ms: None, items: 1 }
    }

    #[test]
    fn reports_worst_ratio_even_for_fast_query() {
        let timings = [("quick", 1.0, 0.1), ("slow", 6.0, 5.0), ("good", 4.0, 8.0), ("long, 30 d", 9.0, 1.0)];
        let mut measurements = Measurements::default();
        for (query, tricord, victoria) in timings {
            measurements.timings.push(timing(query, ServerKind::Tricord, tricord));
            measurements.timings.push(timing(query, ServerKind::Victoria, victoria));
        }
        let text = render_table(&measurements);
        assert!(text.contains("worst ratio (quick) | 10.0 |"), "{text}");
        assert!(text.contains("| 0.9 | no |"), "{text}");
        assert!(text.contains("median ratio | 1.20 |"), "{text}");
        assert!(!text.contains("30 d"), "a 30-day query must appear only if it has its own row: {text}");
    }
}
