//! Drives the benchmark parts: chooses the servers and their order, and records the results. The measuring
//! code is in a separate module for each part.

pub(crate) mod cluster;
pub(crate) mod live_queries;

use std::fs::File;
use std::io::Write;
use std::path::PathBuf;

use anyhow::{Context, Result};
use serde::Serialize;

use crate::ingest::IngestRound;
use crate::load::{LoadScenario, WriteProtocol};
use crate::queries::MetricsQueryTiming;
use crate::restart::RestartStats;
use crate::server::{MetricsServer, ServerBinaries, ServerKind};
use crate::wait_for_idle::wait_for_idle_machine;
use crate::{
    churn, ingest, label_queries, print_progress, queries, replication, report, restart, rules, tenants,
};

/// The settings and output file of a benchmark run.
pub(crate) struct BenchRunner {
    pub(crate) binaries: ServerBinaries,
    pub(crate) dir: PathBuf,
    pub(crate) servers: Vec<ServerKind>,
    /// The time at which the run started, rounded down to a minute. Most loads end at this time.
    pub(crate) start_ms: i64,
    pub(crate) rounds: usize,
    pub(crate) query_runs: usize,
    pub(crate) keep_data: bool,
    pub(crate) raw_file: File,
}

impl BenchRunner {
    /// Returns the metrics servers that a part uses.
    pub(crate) fn servers_for(&self, part: &str) -> Vec<ServerKind> {
        let without = |excluded| self.servers.iter().copied().filter(|kind| *kind != excluded).collect();
        match part {
            "ingest" | "small" | "query" | "cold" | "month" | "million" | "lists" | "churn" => {
                self.servers.clone()
            }
            "window" => without(ServerKind::Prometheus),
            "rules" => without(ServerKind::Victoria),
            _ => vec![ServerKind::Tricord],
        }
    }

    /// Part `ingest`: runs the ingestion rounds for each scenario, protocol and server.
    pub(crate) async fn run_ingest(
        &mut self,
        scenarios: &[LoadScenario],
        protocols: &[WriteProtocol],
    ) -> Result<String> {
        let mut rounds: Vec<IngestRound> = Vec::new();
        for round_index in 0..self.rounds {
            for (scenario, protocol) in scenarios
                .iter()
                .flat_map(|scenario| protocols.iter().map(move |protocol| (*scenario, *protocol)))
            {
                let mut kinds: Vec<ServerKind> =
                    self.servers.iter().copied().filter(|kind| kind.supports(protocol)).collect();
                // Reverse the order in every other round, so that no server always goes first.
                if round_index % 2 == 1 {
                    kinds.reverse();
                }
                for kind in kinds {
                    let (server, round) = self.run_ingest_round(kind, (scenario, protocol), true).await?;
                    server.stop().await?;
                    rounds.push(round);
                }
            }
        }
        Ok(report::ingest_table(&rounds))
    }

    async fn run_ingest_round(
        &mut self,
        kind: ServerKind,
        (scenario, protocol): (LoadScenario, WriteProtocol),
        should_compact: bool,
    ) -> Result<(MetricsServer, IngestRound)> {
        wait_for_idle_machine().await;
        let data_dir = self.data_dir(kind, scenario);
        let start_ms = self.start_ms - scenario.duration_ms();
        let (server, round) = ingest::run_round(
            kind,
            &self.binaries,
            &data_dir,
            (scenario, protocol),
            start_ms,
            should_compact,
        )
        .await?;
        print_progress(&format!(
            "{} {} {}: {:.2} CPU-s per million samples, {:.0} samples/s, other processes {:.1} CPU-s, \
             disk {:.2} B/sample",
            kind.name(),
            scenario.name,
            protocol.name(),
            round.cpu_s_per_million,
            round.samples_per_s,
            round.others_s,
            round.disk_bytes_per_sample.unwrap_or(f64::NAN)
        ));
        self.record(&round)?;
        Ok((server, round))
    }

    fn data_dir(&self, kind: ServerKind, scenario: LoadScenario) -> PathBuf {
        self.dir.join(format!("{}-{}", kind.name(), scenario.name.replace(' ', "-")))
    }

    /// Parts `cold`, `month`, and `query` with `--flushed`: writes a scenario to each server, compacts it and
    /// restarts the server, then times the queries.
    pub(crate) async fn run_queries(&mut self, scenario: LoadScenario, is_cold: bool) -> Result<String> {
        let mut servers = Vec::new();
        for kind in self.servers.clone() {
            let (server, _) = self.run_ingest_round(kind, (scenario, WriteProtocol::V1), true).await?;
            server.stop().await?;
            if !is_cold {
                servers
                    .push(MetricsServer::start(kind, &self.binaries, &self.data_dir(kind, scenario)).await?);
            }
        }
        let mut timings: Vec<MetricsQueryTiming> = Vec::new();
        for query in queries::build_queries(scenario, self.start_ms - scenario.duration_ms()) {
            let query_timings = match is_cold {
                false => queries::time_warm(&servers, &query, self.query_runs).await?,
                true => {
                    let servers: Vec<_> =
                        self.servers.iter().map(|kind| (*kind, self.data_dir(*kind, scenario))).collect();
                    queries::time_cold(&servers, &self.binaries, &query, self.query_runs).await?
                }
            };
            self.record_query(query.name, &query_timings)?;
            timings.extend(query_timings);
        }
        for server in servers {
            server.stop().await?;
        }
        Ok(report::query_table(&timings, if is_cold { "cold" } else { "warm" }))
    }

    /// Records each server's timings of a query, and warns if their results differ in size.
    fn record_query(&mut self, name: &str, timings: &[MetricsQueryTiming]) -> Result<()> {
        if timings.windows(2).any(|pair| pair[0].items != pair[1].items) {
            let items: Vec<_> = timings.iter().map(|timing| (timing.server, timing.items)).collect();
            print_progress(&format!("{name}: the servers returned different numbers of items: {items:?}"));
        }

        print_progress(&format!("measured query: {name}"));
        timings.iter().try_for_each(|timing| self.record(timing))
    }

    /// Part `million`: measures memory usage and restart time with a million series in the head.
    pub(crate) async fn run_million(&mut self) -> Result<String> {
        let scenario = LoadScenario::MILLION;
        let (mut rounds, mut restarts): (Vec<IngestRound>, Vec<RestartStats>) = (Vec::new(), Vec::new());
        for kind in self.servers.clone() {
            let (server, round) = self.run_ingest_round(kind, (scenario, WriteProtocol::V1), false).await?;
            rounds.push(round);
            restarts.push(self.measure_restart(server, scenario).await?);
        }
        Ok(format!("{}\n{}", report::ingest_table(&rounds), report::restart_table(&restarts)))
    }

    /// Part `window`: measures memory usage and restart time with a full window of a million series in the
    /// head.
    ///
    /// Prometheus is skipped, because writing the load would take half an hour. The size of a
    /// garbage-collected heap varies between measurements, so the part runs up to three rounds of about five
    /// minutes each.
    pub(crate) async fn run_window(&mut self) -> Result<String> {
        let (scenario, mut restarts) = (LoadScenario::WINDOW, Vec::new());
        let start_ms = self.start_ms - scenario.duration_ms();
        for kind in self.servers_for("window").repeat(self.rounds.min(3)) {
            wait_for_idle_machine().await;
            let data_dir = self.data_dir(kind, scenario);
            let server = restart::start_and_fill(kind, &self.binaries, &data_dir, scenario, start_ms).await?;
            restarts.push(self.measure_restart(server, scenario).await?);
        }
        Ok(report::restart_table(&restarts))
    }

    /// Part `copies`: measures the ingestion cost of a cluster with one and with three replicas per shard.
    pub(crate) async fn run_replication(&mut self) -> Result<String> {
        let (scenario, mut rounds) = (LoadScenario::A, Vec::new());
        let start_ms = self.start_ms - scenario.duration_ms();
        for _ in 0..self.rounds {
            for replicas in [1, 3] {
                wait_for_idle_machine().await;
                let round =
                    replication::run_round(&self.binaries.tricord, replicas, scenario, start_ms).await?;
                print_progress(&format!(
                    "{replicas} replicas: {:.2} CPU-s per million samples",
                    round.cpu_s_per_million
                ));
                self.record(&round)?;
                rounds.push(round);
            }
        }
        Ok(report::replication_table(&rounds))
    }

    async fn measure_restart(
        &mut self,
        server: MetricsServer,
        scenario: LoadScenario,
    ) -> Result<RestartStats> {
        let kind = server.kind;
        let restart =
            restart::measure(server, &self.binaries, scenario, self.start_ms, self.keep_data).await?;
        self.record(&restart)?;
        if !self.keep_data {
            std::fs::remove_dir_all(self.data_dir(kind, scenario))?;
        }
        Ok(restart)
    }

    /// Part `lists`: times label and series queries over a day with `series` distinct series.
    pub(crate) async fn run_label_queries(&mut self, series: usize) -> Result<String> {
        let start_ms = self.start_ms - label_queries::duration_ms();
        let queries = label_queries::build_queries(series, start_ms);
        let (mut days, mut timings) = (Vec::new(), Vec::new());
        for kind in self.servers.clone() {
            wait_for_idle_machine().await;
            let data_dir = self.dir.join(format!("{}-lists", kind.name()));
            let (server, day) =
                label_queries::write_day(kind, &self.binaries, &data_dir, series, start_ms).await?;
            print_progress(&format!("{}: wrote one day with {} series", day.server, day.series));
            self.record(&day)?;
            days.push(day);
            for query in &queries {
                let timing = label_queries::time_query(&server, query, self.query_runs).await?;
                timing.iter().try_for_each(|timing| self.record(timing))?;
                timings.extend(timing);
            }
            server.stop().await?;
        }
        // Group the timings by query, as the table expects.
        let position = |name: &str| queries.iter().position(|query| query.name == name);
        timings.sort_by_key(|timing| position(timing.query));
        Ok(report::label_query_table(&days, &timings))
    }

    /// Part `churn`: simulates a day with stable hosts and with pods that are replaced every hour.
    pub(crate) async fn run_churn(&mut self) -> Result<String> {
        let (mut hours, mut timings) = (Vec::new(), Vec::new());
        for kind in self.servers.clone() {
            wait_for_idle_machine().await;
            let (data_dir, start_ms) =
                (self.dir.join(format!("{}-churn", kind.name())), self.start_ms - churn::duration_ms());
            let (server_hours, server_timings) =
                churn::run(kind, &self.binaries, &data_dir, start_ms, self.query_runs).await?;
            server_hours.iter().try_for_each(|hour| self.record(hour))?;
            server_timings.iter().try_for_each(|timing| self.record(timing))?;
            hours.extend(server_hours);
            timings.extend(server_timings);
            print_progress(&format!("{}: wrote one day", kind.name()));
        }
        Ok(report::churn_table(&hours, &timings))
    }

    /// Part `tenants`: measures one tenant's latency while another floods the server.
    pub(crate) async fn run_tenants(&mut self) -> Result<String> {
        wait_for_idle_machine().await;
        let (latencies, floods) = tenants::run(&self.binaries.tricord, self.rounds).await?;
        latencies.iter().try_for_each(|latencies| self.record(latencies))?;
        floods.iter().try_for_each(|stats| self.record(stats))?;
        let table = tenants::render_table(&latencies, &floods);
        tenants::check_floods(&floods).inspect_err(|_| print_progress(&table))?;
        Ok(table)
    }

    /// Part `rules`: measures the cost of evaluating 10,000 rules.
    pub(crate) async fn run_rules(&mut self) -> Result<String> {
        let mut costs = Vec::new();
        for kind in self.servers_for("rules") {
            wait_for_idle_machine().await;
            let data_dir = self.dir.join(format!("{}-rules", kind.name()));
            costs.push(rules::run(kind, &self.binaries, &data_dir).await?);
        }
        costs.iter().try_for_each(|cost| self.record(cost))?;
        Ok(rules::render_table(&costs))
    }

    /// Appends a measurement to `raw.jsonl`.
    pub(crate) fn record(&mut self, measurement: &impl Serialize) -> Result<()> {
        let mut line = serde_json::to_vec(measurement)?;
        line.push(b'\n');
        self.raw_file.write_all(&line).context("cannot write raw.jsonl")
    }
}
