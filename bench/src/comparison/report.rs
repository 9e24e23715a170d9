//! Markdown tables for the log and trace benchmarks: medians, ratios to the peers, and whether Tricord meets
//! its targets.

use std::fmt::Write as _;

use super::{Asked, Results, Written};
use crate::report::{median, number, ratio};

const MIB: f64 = 1_048_576.0;

/// The upper limit that Tricord should meet for a figure.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Must {
    Nothing,
    /// An absolute limit.
    Most(f64),
    /// A multiple of the figure of VictoriaLogs or VictoriaTraces.
    First(f64),
    /// A multiple of the lowest figure among the peers.
    Best(f64),
}

/// A row of the ingestion table: its name, the function that computes it, and its target.
pub(crate) type Figure = (&'static str, fn(&Written) -> f64, Must);

/// Figures that are reported for both logs and traces.
pub(crate) const COMMON: [Figure; 3] = [
    ("memory at most, MiB", |written| written.highest_memory_bytes as f64 / MIB, Must::Nothing),
    ("ack p50, ms", |written| written.ack_p50_ms, Must::Nothing),
    ("ack p99, ms", |written| written.ack_p99_ms, Must::Nothing),
];

/// The servers and ingestion figures that a part reports.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Table<'a> {
    /// Tricord and its two peers.
    pub(crate) servers: [&'static str; 3],
    pub(crate) figures: &'a [Figure],
}

/// Formats a progress line with a query's wall time and CPU time on each server.
pub(super) fn asked(query: &str, all: &[Asked]) -> String {
    let of = |asked: &Asked| {
        let wall = number(median(asked.wall_ms.iter().copied()));
        format!("{} {wall} ms, processor {} ms", asked.server, number(Some(asked.cpu_ms)))
    };
    format!("{query}: {}", all.iter().map(of).collect::<Vec<_>>().join("; "))
}

impl Table<'_> {
    /// Formats a progress line for one ingestion round.
    pub(crate) fn line(&self, written: &Written) -> String {
        let figures = self.figures.iter().chain(&COMMON);
        let figures = figures.map(|(name, figure, _)| format!("{name} {:.2}", figure(written)));
        let figures = figures.collect::<Vec<_>>().join("; ");
        let Written { server, load, others_s, .. } = written;
        format!("{server}, {load}: {figures}; others {others_s:.1} CPU-s")
    }

    /// Appends a row with each server's figure, Tricord's ratios to the peers, the target and whether it is
    /// met.
    fn row(&self, out: &mut String, name: &str, figures: [Option<f64>; 3], must: Must) {
        let [own, first, second] = figures;
        let best = first.into_iter().chain(second).reduce(f64::min);
        let (limit, text) = match must {
            Must::Nothing => (None, String::new()),
            Must::Most(limit) => (Some(limit), number(Some(limit))),
            Must::First(times) => {
                (first.map(|first| first * times), format!("{times} × {}", self.servers[1]))
            }
            Must::Best(1.0) => (best, "the better of both".to_owned()),
            Must::Best(times) => (best.map(|best| best * times), format!("{times} × the better")),
        };
        let met = own.zip(limit).map_or("", |(own, limit)| if own <= limit { "yes" } else { "no" });
        let (to_first, to_second) = (ratio(own, first), ratio(own, second));
        let [own, first, second] = figures.map(number);
        let _ = writeln!(
            out,
            "| {name} | {own} | {first} | {second} | {to_first} | {to_second} | {text} | {met} |"
        );
    }

    fn head(&self, first: &str) -> String {
        let [own, one, two] = self.servers;
        let columns = format!("{own} | {one} | {two} | × {one} | × {two} | must be at most | met");
        format!("| {first} | {columns} |\n|{}\n", "---|".repeat(8))
    }

    /// Renders an ingestion table and a query table for each load.
    pub(crate) fn tables(&self, results: &Results) -> String {
        let mut loads: Vec<&str> = results.written.iter().map(|written| written.load.as_str()).collect();
        loads.dedup();
        let mut out = String::new();
        for load in loads {
            out.push_str(&self.head(load));
            for (name, figure, must) in self.figures.iter().chain(&COMMON) {
                let of_rounds = |server: &str| {
                    let is_it =
                        |written: &&Written| (written.server, written.load.as_str()) == (server, load);
                    median(results.written.iter().filter(is_it).map(figure))
                };
                self.row(&mut out, name, self.servers.map(of_rounds), *must);
            }
            out.push('\n');
            self.questions(&mut out, results, load);
            out.push('\n');
        }
        out
    }

    /// Appends two rows per query: the median wall time and the CPU time. Queries whose results differ are
    /// marked, because their times are not comparable.
    fn questions(&self, out: &mut String, results: &Results, load: &str) {
        out.push_str(&self.head("warm, ms"));
        let of_load = || results.asked.iter().filter(|asked| asked.load == load);
        for Asked { query, agrees, .. } in of_load().filter(|asked| asked.server == self.servers[0]) {
            let by = |server| of_load().find(|asked| (asked.server, asked.query) == (server, *query));
            let mark = if *agrees { "" } else { " (answers differ)" };
            let wall = self.servers.map(|server| median(by(server)?.wall_ms.iter().copied()));
            self.row(out, &format!("{query}{mark}"), wall, Must::Best(1.0));
            let processor = self.servers.map(|server| by(server).map(|asked| asked.cpu_ms));
            self.row(out, "– processor", processor, Must::Nothing);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_says_whether_it_is_enough() {
        let (mut out, table) = (String::new(), Table { servers: ["Own", "One", "Two"], figures: &[] });
        table.row(&mut out, "CPU", [Some(4.0), Some(10.0), None], Must::First(0.5));
        table.row(&mut out, "bytes", [Some(9.0), Some(12.0), Some(10.0)], Must::Best(0.8));
        table.row(&mut out, "of each", [Some(46.0), None, None], Must::Most(45.0));
        assert!(out.contains("| 0.40 | – | 0.5 × One | yes |"), "{out}");
        assert!(out.contains("| 0.75 | 0.90 | 0.8 × the better | no |"), "{out}");
        assert!(out.contains("| – | – | 45.0 | no |"), "{out}");
    }
}
