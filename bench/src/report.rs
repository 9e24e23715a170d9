//! Markdown tables for the metrics benchmarks: medians, and ratios to VictoriaMetrics.

use std::fmt::Write as _;

use crate::churn::{HourlyStats, StableSeriesTiming};
use crate::ingest::IngestRound;
use crate::label_queries::{DayIngestStats, LabelQueryTiming};
use crate::queries::MetricsQueryTiming;
use crate::replication::ReplicationRound;
use crate::restart::{FirstCompleteResult, RestartStats};
use crate::server::ServerKind;

/// Returns the median, or `None` if there are no values.
pub(crate) fn median(values: impl IntoIterator<Item = f64>) -> Option<f64> {
    let mut values: Vec<f64> = values.into_iter().collect();
    values.sort_by(f64::total_cmp);
    let middle = values.len() / 2;
    let upper = *values.get(middle)?;
    Some(if values.len() % 2 == 1 { upper } else { (values[middle - 1] + upper) / 2.0 })
}

pub(crate) fn format_number(value: Option<f64>) -> String {
    match value {
        None => "–".to_owned(),
        Some(value) if value.abs() >= 100.0 => format!("{value:.0}"),
        Some(value) if value.abs() >= 10.0 => format!("{value:.1}"),
        Some(value) => format!("{value:.2}"),
    }
}

pub(crate) fn format_ratio(value: Option<f64>, baseline: Option<f64>) -> String {
    format_number(
        value.zip(baseline).filter(|(_, baseline)| *baseline > 0.0).map(|(value, baseline)| value / baseline),
    )
}

/// A column of the ingestion table: its header, and the function that extracts its value.
type IngestColumn = (&'static str, fn(&IngestRound) -> Option<f64>);

const COLUMNS: [IngestColumn; 8] = [
    ("CPU-s per M samples", |round| Some(round.cpu_s_per_million)),
    ("samples/s", |round| Some(round.samples_per_s)),
    ("p50 write ms", |round| Some(round.ack_p50_ms)),
    ("p99 write ms", |round| Some(round.ack_p99_ms)),
    ("peak memory MiB", |round| Some(round.highest_memory_bytes as f64 / 1_048_576.0)),
    ("anonymous B/series", |round| Some(round.anonymous_bytes_per_series)),
    ("new series µs", |round| Some(round.new_series_us)),
    ("disk B/sample", |round| round.disk_bytes_per_sample),
];

/// Renders the medians over all rounds of each scenario, protocol and server.
pub(crate) fn ingest_table(rounds: &[IngestRound]) -> String {
    let mut out = String::from("| scenario | protocol | server | rounds |");
    for (header, _) in COLUMNS {
        let _ = write!(out, " {header} |");
    }
    let _ = writeln!(out, "\n|{}", "---|".repeat(4 + COLUMNS.len()));
    let mut keys: Vec<_> =
        rounds.iter().map(|round| (round.scenario, round.protocol, round.server)).collect();
    keys.sort_unstable();
    keys.dedup();
    for key in keys {
        let rounds_for = |server| {
            rounds
                .iter()
                .filter(move |round| (round.scenario, round.protocol, round.server) == (key.0, key.1, server))
        };
        let _ = write!(out, "| {} | {} | {} | {} |", key.0, key.1, key.2, rounds_for(key.2).count());
        for (_, value) in COLUMNS {
            let median_for = |server| median(rounds_for(server).filter_map(value));
            let (value, victoria) = (median_for(key.2), median_for(ServerKind::Victoria.name()));
            let ratio_suffix = match key.2 == ServerKind::Victoria.name() || victoria.is_none() {
                true => String::new(),
                false => format!(" (×{})", format_ratio(value, victoria)),
            };
            let _ = write!(out, " {}{ratio_suffix} |", format_number(value));
        }
        out.push('\n');
    }
    out
}

/// Renders the median latency of each query in milliseconds, and Tricord's ratios to VictoriaMetrics and
/// Prometheus.
pub(crate) fn query_table(timings: &[MetricsQueryTiming], kind: &str) -> String {
    let mut out = format!(
        "| query, {kind} | tricord ms | victoria-metrics ms | prometheus ms | × victoria-metrics | × \
         victoria-metrics CPU | × prometheus |\n|{}\n",
        "---|".repeat(7)
    );
    let mut names: Vec<&str> = Vec::new();
    for timing in timings.iter().filter(|timing| timing.kind == kind) {
        if !names.contains(&timing.query) {
            names.push(timing.query);
        }
    }
    let (mut wall_ratios, mut cpu_ratios) = (Vec::new(), Vec::new());
    for name in names {
        let timing_for = |server: ServerKind| {
            timings
                .iter()
                .find(|timing| (timing.query, timing.kind, timing.server) == (name, kind, server.name()))
        };
        let wall = |server| timing_for(server).and_then(|timing| median(timing.wall_ms.iter().copied()));
        let cpu = |server| timing_for(server).and_then(|timing| timing.cpu_ms);
        let (tricord, victoria, prometheus) =
            (wall(ServerKind::Tricord), wall(ServerKind::Victoria), wall(ServerKind::Prometheus));
        wall_ratios.extend(tricord.zip(victoria).map(|(tricord, victoria)| tricord / victoria));
        let cpu = (cpu(ServerKind::Tricord), cpu(ServerKind::Victoria));
        cpu_ratios.extend(
            cpu.0
                .zip(cpu.1)
                .filter(|(_, victoria)| *victoria > 0.0)
                .map(|(tricord, victoria)| tricord / victoria),
        );
        let _ = writeln!(
            out,
            "| {name} | {} | {} | {} | {} | {} | {} |",
            format_number(tricord),
            format_number(victoria),
            format_number(prometheus),
            format_ratio(tricord, victoria),
            format_ratio(cpu.0, cpu.1),
            format_ratio(tricord, prometheus)
        );
    }

    let worst = |ratios: &[f64]| format_number(ratios.iter().copied().reduce(f64::max));
    let _ = writeln!(
        out,
        "| worst ratio | | | | {} | {} | |",
        worst(wall_ratios.as_slice()),
        worst(cpu_ratios.as_slice())
    );
    let _ = writeln!(
        out,
        "| median of the ratios | | | | {} | {} | |",
        format_number(median(wall_ratios)),
        format_number(median(cpu_ratios))
    );
    out
}

/// Renders the measurements of restarts after `kill -9`.
pub(crate) fn restart_table(restarts: &[RestartStats]) -> String {
    let mut out = format!(
        "| restart after kill -9 | series | unflushed samples | anonymous B/series | peak MiB before \
         kill | ready s | first write s | first complete result s | acknowledged samples | peak MiB \
         during restart |\n|{}\n",
        "---|".repeat(10)
    );
    for restart in restarts {
        let mib = |bytes: u64| format_number(Some(bytes as f64 / 1_048_576.0));
        let _ = writeln!(
            out,
            "| {} | {} | {} | {} | {} | {:.3} | {:.3} | {:.3} | {} | {} |",
            restart.server,
            restart.series,
            restart.samples,
            format_number(Some(restart.anonymous_bytes as f64 / restart.series as f64)),
            mib(restart.peak_before_kill_bytes),
            restart.ready_s,
            restart.first_write_s,
            restart.result.after_s,
            describe_sample_loss(restart.result),
            mib(restart.highest_memory_bytes)
        );
    }
    out
}

/// Describes how many of the samples that were acknowledged before the kill are missing.
fn describe_sample_loss(
    FirstCompleteResult { acknowledged, found, incomplete_before, .. }: FirstCompleteResult,
) -> String {
    let state = match acknowledged.saturating_sub(found) {
        0 => "none lost".to_owned(),
        lost => format!("lost {lost} of the {acknowledged} queried"),
    };
    match incomplete_before {
        0 => state,
        count => format!("{state}, after {count} incomplete results"),
    }
}

/// Renders the median ingestion cost of a cluster with one and with three replicas.
pub(crate) fn replication_table(rounds: &[ReplicationRound]) -> String {
    let mut out = format!(
        "| replicas | rounds | CPU-s per M samples | data nodes' share | samples/s | p50 write ms | p99 \
         write ms |\n|{}\n",
        "---|".repeat(7)
    );
    for replicas in [1, 3] {
        let matching_rounds = || rounds.iter().filter(move |round| round.replicas == replicas);
        let median =
            |figure: fn(&ReplicationRound) -> f64| format_number(median(matching_rounds().map(figure)));
        let _ = writeln!(
            out,
            "| {replicas} | {} | {} | {} | {} | {} | {} |",
            matching_rounds().count(),
            median(|round| round.cpu_s_per_million),
            median(|round| round.data_nodes_s_per_million),
            median(|round| round.samples_per_s),
            median(|round| round.ack_p50_ms),
            median(|round| round.ack_p99_ms)
        );
    }
    out
}

/// Renders the tables of part `lists`: the ingestion cost, then each query's result size, first and median
/// latency, and memory growth.
pub(crate) fn label_query_table(days: &[DayIngestStats], timings: &[LabelQueryTiming]) -> String {
    let mib = |bytes: u64| format_number(Some(bytes as f64 / 1_048_576.0));
    let mut out = format!(
        "| one day | series | samples | CPU-s | peak memory MiB | final anonymous MiB | disk MiB |\n|{}\n",
        "---|".repeat(7)
    );
    for day in days {
        let _ = writeln!(
            out,
            "| {} | {} | {} | {} | {} | {} | {} |",
            day.server,
            day.series,
            day.samples,
            format_number(Some(day.cpu_s)),
            mib(day.highest_memory_bytes),
            mib(day.anonymous_bytes),
            mib(day.disk_bytes)
        );
    }
    out.push_str("\n| query |");
    for day in days {
        let _ = write!(out, " {} items | first ms | median ms | memory +MiB |", day.server);
    }
    let _ = writeln!(out, "\n|{}", "---|".repeat(1 + 4 * days.len()));
    let mut names: Vec<&str> = timings.iter().map(|timing| timing.query).collect();
    names.dedup();
    for name in names {
        let _ = write!(out, "| {name} |");
        for day in days {
            match timings.iter().find(|timing| (timing.query, timing.server) == (name, day.server)) {
                None => out.push_str(" – | – | – | – |"),
                Some(timing) => {
                    let (first, warm) =
                        (format_number(Some(timing.first_ms)), median(timing.wall_ms.iter().copied()));
                    let growth_mib = mib(timing.memory_growth_bytes);
                    let _ =
                        write!(out, " {} | {first} | {} | {growth_mib} |", timing.items, format_number(warm));
                }
            }
        }
        out.push('\n');
    }
    out
}

/// The simulated hours after which the churn table reports memory usage.
const REPORTED_HOURS: [i64; 5] = [1, 6, 12, 18, 24];

/// Renders the tables of part `churn`: memory over the day, and the latency of queries of the stable series.
pub(crate) fn churn_table(hours: &[HourlyStats], timings: &[StableSeriesTiming]) -> String {
    let mib = |bytes: u64| format_number(Some(bytes as f64 / 1_048_576.0));
    let mut servers: Vec<&str> = hours.iter().map(|hour| hour.server).collect();
    servers.dedup();
    let mut out = String::from("| anonymous MiB after hour |");
    for hour in REPORTED_HOURS {
        let _ = write!(out, " {hour} |");
    }
    let _ = writeln!(out, " peak MiB | CPU-s |\n|{}", "---|".repeat(3 + REPORTED_HOURS.len()));
    for server in &servers {
        let _ = write!(out, "| {server} |");
        let server_hours = || hours.iter().filter(|hour| hour.server == *server);
        for reported_hour in REPORTED_HOURS {
            let found = server_hours().find(|hour| hour.hour == reported_hour);
            let _ = write!(out, " {} |", found.map_or("–".to_owned(), |hour| mib(hour.anonymous_bytes)));
        }
        if let Some(last) = server_hours().next_back() {
            let _ =
                writeln!(out, " {} | {} |", mib(last.highest_memory_bytes), format_number(Some(last.cpu_s)));
        }
    }
    for server in &servers {
        let stats_for = |hour: i64| hours.iter().find(|stats| (stats.server, stats.hour) == (*server, hour));
        let counts = REPORTED_HOURS.map(|hour| stats_for(hour).and_then(|stats| stats.series_in_memory));
        if counts.iter().any(Option::is_some) {
            let _ = write!(out, "| {server}: series in memory |");
            for count in counts {
                let _ = write!(out, " {} |", count.map_or("–".to_owned(), |count| count.to_string()));
            }
            out.push_str(" | |\n");
        }
    }
    out.push_str("\n| query of stable series |");
    for server in &servers {
        let _ = write!(out, " {server}, hour 1 ms | hour 24 ms | ratio |");
    }
    let _ = writeln!(out, "\n|{}", "---|".repeat(1 + 3 * servers.len()));
    let mut names: Vec<&str> = Vec::new();
    timings.iter().for_each(|timing| {
        if !names.contains(&timing.query) {
            names.push(timing.query);
        }
    });
    for name in names {
        let _ = write!(out, "| {name} |");
        for server in &servers {
            let median_ms = |is_last: bool| {
                let mut found = timings.iter().filter(|timing| {
                    (timing.query, timing.server) == (name, *server) && (timing.hour > 1) == is_last
                });
                found.next().and_then(|timing| median(timing.wall_ms.iter().copied()))
            };
            let (before, after) = (median_ms(false), median_ms(true));
            let _ = write!(
                out,
                " {} | {} | {} |",
                format_number(before),
                format_number(after),
                format_ratio(after, before)
            );
        }
        out.push('\n');
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn median_handles_odd_even_and_empty_input() {
        assert_eq!(median([3.0, 1.0, 2.0]), Some(2.0));
        assert_eq!(median([4.0, 1.0, 2.0, 3.0]), Some(2.5));
        assert_eq!(median([]), None);
    }

    #[test]
    fn query_table_shows_ratios_to_peers() {
        let timing = |server: ServerKind, ms: f64| MetricsQueryTiming {
            query: "q",
            server: server.name(),
            kind: "warm",
            wall_ms: vec![ms, ms + 1.0, ms + 2.0],
            cpu_ms: Some(ms),
            items: 1,
        };
        let text =
            query_table(&[timing(ServerKind::Tricord, 1.0), timing(ServerKind::Victoria, 3.0)], "warm");
        assert!(text.contains("| q | 2.00 | 4.00 | – | 0.50 | 0.33 | – |"), "{text}");
        assert!(text.contains("| worst ratio | | | | 0.50 | 0.33 | |"), "{text}");
        assert!(text.ends_with("| median of the ratios | | | | 0.50 | 0.33 | |\n"), "{text}");
    }
}
