//! Markdown tables for the log and trace benchmarks: medians, ratios to the peers, and whether Tricord meets
//! its targets.

use std::fmt::Write as _;

use super::{ComparisonResults, IngestResult, QueryTiming};
use crate::report::{format_number, format_ratio, median};

const MIB: f64 = 1_048_576.0;

/// The upper limit that Tricord should meet for a figure.
#[derive(Clone, Copy, Debug)]
pub(crate) enum PerformanceTarget {
    Unset,
    /// An absolute limit.
    AtMost(f64),
    /// A multiple of the figure of VictoriaLogs or VictoriaTraces.
    RatioToVictoria(f64),
    /// A multiple of the lowest figure among the peers.
    RatioToBestPeer(f64),
}

/// A row of the ingestion table: its name, the function that computes it, and its target.
pub(crate) type IngestFigure = (&'static str, fn(&IngestResult) -> f64, PerformanceTarget);

/// Figures that are reported for both logs and traces.
pub(crate) const COMMON_FIGURES: [IngestFigure; 3] = [
    ("peak memory, MiB", |result| result.highest_memory_bytes as f64 / MIB, PerformanceTarget::Unset),
    ("p50 write latency, ms", |result| result.ack_p50_ms, PerformanceTarget::Unset),
    ("p99 write latency, ms", |result| result.ack_p99_ms, PerformanceTarget::Unset),
];

/// The servers and ingestion figures that a part reports.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ComparisonTable<'a> {
    /// Tricord and its two peers.
    pub(crate) servers: [&'static str; 3],
    pub(crate) figures: &'a [IngestFigure],
}

/// Formats a progress line with a query's wall time and CPU time on each server.
pub(super) fn format_query_progress(query: &str, timings: &[QueryTiming]) -> String {
    let format_timing = |timing: &QueryTiming| {
        let wall = format_number(median(timing.wall_ms.iter().copied()));
        format!("{} {wall} ms, CPU {} ms", timing.server, format_number(Some(timing.cpu_ms)))
    };
    format!("{query}: {}", timings.iter().map(format_timing).collect::<Vec<_>>().join("; "))
}

impl ComparisonTable<'_> {
    /// Formats a progress line for one ingestion round.
    pub(crate) fn format_round_progress(&self, result: &IngestResult) -> String {
        let figures = self.figures.iter().chain(&COMMON_FIGURES);
        let figures = figures.map(|(name, figure, _)| format!("{name} {:.2}", figure(result)));
        let figures = figures.collect::<Vec<_>>().join("; ");
        let IngestResult { server, load, others_s, .. } = result;
        format!("{server}, {load}: {figures}; other processes {others_s:.1} CPU-s")
    }

    /// Appends a row with each server's figure, Tricord's ratios to the peers, the target and whether it is
    /// met.
    fn write_row(&self, out: &mut String, name: &str, figures: [Option<f64>; 3], target: PerformanceTarget) {
        let [tricord, first, second] = figures;
        let best = first.into_iter().chain(second).reduce(f64::min);
        let (limit, text) = match target {
            PerformanceTarget::Unset => (None, String::new()),
            PerformanceTarget::AtMost(limit) => (Some(limit), format_number(Some(limit))),
            PerformanceTarget::RatioToVictoria(factor) => {
                (first.map(|first| first * factor), format!("{factor} × {}", self.servers[1]))
            }
            PerformanceTarget::RatioToBestPeer(1.0) => (best, "best peer".to_owned()),
            PerformanceTarget::RatioToBestPeer(factor) => {
                (best.map(|best| best * factor), format!("{factor} × best peer"))
            }
        };
        let met =
            tricord.zip(limit).map_or("", |(tricord, limit)| if tricord <= limit { "yes" } else { "no" });
        let (to_first, to_second) = (format_ratio(tricord, first), format_ratio(tricord, second));
        let [tricord, first, second] = figures.map(format_number);
        let _ = writeln!(
            out,
            "| {name} | {tricord} | {first} | {second} | {to_first} | {to_second} | {text} | {met} |"
        );
    }

    fn format_header(&self, title: &str) -> String {
        let [tricord, first_peer, second_peer] = self.servers;
        let columns = format!(
            "{tricord} | {first_peer} | {second_peer} | × {first_peer} | × {second_peer} | target | met"
        );
        format!("| {title} | {columns} |\n|{}\n", "---|".repeat(8))
    }

    /// Renders an ingestion table and a query table for each load.
    pub(crate) fn render(&self, results: &ComparisonResults) -> String {
        let mut loads: Vec<&str> = results.ingest_results.iter().map(|result| result.load.as_str()).collect();
        loads.dedup();
        let mut out = String::new();
        for load in loads {
            out.push_str(&self.format_header(load));
            for (name, figure, target) in self.figures.iter().chain(&COMMON_FIGURES) {
                let median_for = |server: &str| {
                    let is_match =
                        |result: &&IngestResult| (result.server, result.load.as_str()) == (server, load);
                    median(results.ingest_results.iter().filter(is_match).map(figure))
                };
                self.write_row(&mut out, name, self.servers.map(median_for), *target);
            }
            out.push('\n');
            self.write_query_table(&mut out, results, load);
            out.push('\n');
        }
        out
    }

    /// Appends two rows per query: the median wall time and the CPU time. Queries whose results differ are
    /// marked, because their times are not comparable.
    fn write_query_table(&self, out: &mut String, results: &ComparisonResults, load: &str) {
        out.push_str(&self.format_header("warm query, ms"));
        let load_timings = || results.query_timings.iter().filter(|timing| timing.load == load);
        for QueryTiming { query, agrees, .. } in
            load_timings().filter(|timing| timing.server == self.servers[0])
        {
            let timing_for =
                |server| load_timings().find(|timing| (timing.server, timing.query) == (server, *query));
            let mark = if *agrees { "" } else { " (results differ)" };
            let wall = self.servers.map(|server| median(timing_for(server)?.wall_ms.iter().copied()));
            self.write_row(out, &format!("{query}{mark}"), wall, PerformanceTarget::RatioToBestPeer(1.0));
            let cpu = self.servers.map(|server| timing_for(server).map(|timing| timing.cpu_ms));
            self.write_row(out, "– CPU time", cpu, PerformanceTarget::Unset);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn row_shows_whether_target_is_met() {
        let (mut out, table) =
            (String::new(), ComparisonTable { servers: ["Own", "One", "Two"], figures: &[] });
        table.write_row(
            &mut out,
            "CPU",
            [Some(4.0), Some(10.0), None],
            PerformanceTarget::RatioToVictoria(0.5),
        );
        table.write_row(
            &mut out,
            "bytes",
            [Some(9.0), Some(12.0), Some(10.0)],
            PerformanceTarget::RatioToBestPeer(0.8),
        );
        table.write_row(&mut out, "of each", [Some(46.0), None, None], PerformanceTarget::AtMost(45.0));
        assert!(out.contains("| 0.40 | – | 0.5 × One | yes |"), "{out}");
        assert!(out.contains("| 0.75 | 0.90 | 0.8 × best peer | no |"), "{out}");
        assert!(out.contains("| – | – | 45.0 | no |"), "{out}");
    }
}
