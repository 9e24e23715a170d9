//! Drives the benchmark parts: chooses the servers and their order, and records the results. The measuring
//! code is in a separate module for each part.

pub(crate) mod cluster;

use std::fs::File;
use std::io::Write;
use std::path::PathBuf;

use anyhow::{Context, Result};
use serde::Serialize;

use self::cluster::Traffic;
use crate::comparison::Results;
use crate::ingest::Round;
use crate::load::{Scenario, Wire};
use crate::queries::Timing;
use crate::restart::Restart;
use crate::server::{Kind, Programs, Server};
use crate::wait_for_idle::wait_for_quiet;
use crate::{
    churn, ingest, label_queries, logs, queries, replication, report, restart, rules, say, tenants, traces,
};

/// The settings, output file and accumulated results of a benchmark run.
pub(crate) struct Bench {
    pub(crate) programs: Programs,
    pub(crate) dir: PathBuf,
    pub(crate) servers: Vec<Kind>,
    pub(crate) start_ms: i64,
    pub(crate) rounds: usize,
    pub(crate) asks: usize,
    pub(crate) keep: bool,
    pub(crate) raw: File,
    pub(crate) measured: Measured,
}

/// The measurements that the final summary table is built from.
#[derive(Default)]
pub(crate) struct Measured {
    pub(crate) rounds: Vec<Round>,
    pub(crate) timings: Vec<Timing>,
    pub(crate) restarts: Vec<Restart>,
    pub(crate) traffic: Vec<Traffic>,
}

impl Bench {
    /// Returns the metrics servers that a part uses.
    pub(crate) fn servers_of(&self, part: &str) -> Vec<Kind> {
        let without = |left_out| self.servers.iter().copied().filter(|kind| *kind != left_out).collect();
        match part {
            "ingest" | "query" | "cold" | "month" | "million" | "lists" | "churn" => self.servers.clone(),
            "window" => without(Kind::Prometheus),
            "rules" => without(Kind::Victoria),
            _ => vec![Kind::Tricord],
        }
    }

    /// Part `ingest`: runs the ingestion rounds for each scenario, protocol and server.
    pub(crate) async fn ingest(&mut self, scenarios: &[Scenario], wires: &[Wire]) -> Result<String> {
        let mut rounds: Vec<Round> = Vec::new();
        for number in 0..self.rounds {
            for (scenario, wire) in
                scenarios.iter().flat_map(|scenario| wires.iter().map(move |wire| (*scenario, *wire)))
            {
                let mut kinds: Vec<Kind> =
                    self.servers.iter().copied().filter(|kind| kind.takes(wire)).collect();
                // Reverse the order in every other round, so that no server always goes first.
                if number % 2 == 1 {
                    kinds.reverse();
                }
                for kind in kinds {
                    let (server, round) = self.write(kind, (scenario, wire), true).await?;
                    server.stop().await?;
                    rounds.push(round);
                }
            }
        }
        Ok(report::writing(&rounds))
    }

    async fn write(
        &mut self,
        kind: Kind,
        (scenario, wire): (Scenario, Wire),
        settle: bool,
    ) -> Result<(Server, Round)> {
        wait_for_quiet().await;
        let data = self.data(kind, scenario);
        let start_ms = self.start_ms - scenario.span_ms();
        let (server, round) =
            ingest::round(kind, &self.programs, &data, (scenario, wire), start_ms, settle).await?;
        say(&format!(
            "{} {} {}: {:.2} CPU-s per million samples, {:.0} samples/s, others {:.1} CPU-s, disk {:.2} B/sample",
            kind.name(),
            scenario.name,
            wire.name(),
            round.cpu_s_per_million,
            round.samples_per_s,
            round.others_s,
            round.disk_bytes_per_sample.unwrap_or(f64::NAN)
        ));
        self.note(&round)?;
        self.measured.rounds.push(round.clone());
        Ok((server, round))
    }

    fn data(&self, kind: Kind, scenario: Scenario) -> PathBuf {
        self.dir.join(format!("{}-{}", kind.name(), scenario.name.replace(' ', "-")))
    }

    /// Parts `query`, `cold` and `month`: writes a scenario to each server, then times the queries.
    pub(crate) async fn query(&mut self, scenario: Scenario, cold: bool) -> Result<String> {
        let mut servers = Vec::new();
        for kind in self.servers.clone() {
            let (server, _) = self.write(kind, (scenario, Wire::V1), true).await?;
            server.stop().await?;
            if !cold {
                servers.push(Server::start(kind, &self.programs, &self.data(kind, scenario)).await?);
            }
        }
        let mut timings: Vec<Timing> = Vec::new();
        for query in queries::of(scenario, self.start_ms - scenario.span_ms()) {
            let new = match cold {
                false => queries::warm(&servers, &query, self.asks).await?,
                true => {
                    let servers: Vec<_> =
                        self.servers.iter().map(|kind| (*kind, self.data(*kind, scenario))).collect();
                    queries::cold(&servers, &self.programs, &query, self.asks).await?
                }
            };
            if new.windows(2).any(|pair| pair[0].items != pair[1].items) {
                let items: Vec<_> = new.iter().map(|timing| (timing.server, timing.items)).collect();
                say(&format!("{}: the servers answer different numbers of items: {items:?}", query.name));
            }
            say(&format!("{} is asked", query.name));
            new.iter().try_for_each(|timing| self.note(timing))?;
            timings.extend(new);
        }
        for server in servers {
            server.stop().await?;
        }
        self.measured.timings.extend(timings.iter().cloned());
        Ok(report::asking(&timings, if cold { "cold" } else { "warm" }))
    }

    /// Part `million`: measures memory usage and restart time with a million series in the head.
    pub(crate) async fn million(&mut self) -> Result<String> {
        let scenario = Scenario::MILLION;
        let (mut rounds, mut restarts): (Vec<Round>, Vec<Restart>) = (Vec::new(), Vec::new());
        for kind in self.servers.clone() {
            let (server, round) = self.write(kind, (scenario, Wire::V1), false).await?;
            rounds.push(round);
            restarts.push(self.restart(server, scenario).await?);
        }
        Ok(format!("{}\n{}", report::writing(&rounds), report::restarts(&restarts)))
    }

    /// Part `window`: measures memory usage and restart time with a full window of a million series in the
    /// head.
    ///
    /// Prometheus is skipped, because writing the load would take half an hour. The size of a
    /// garbage-collected heap varies between measurements, so the part runs up to three rounds of about five
    /// minutes each.
    pub(crate) async fn window(&mut self) -> Result<String> {
        let (scenario, mut restarts) = (Scenario::WINDOW, Vec::new());
        let start_ms = self.start_ms - scenario.span_ms();
        for kind in self.servers_of("window").repeat(self.rounds.min(3)) {
            wait_for_quiet().await;
            let data = self.data(kind, scenario);
            let server = restart::fill(kind, &self.programs, &data, scenario, start_ms).await?;
            restarts.push(self.restart(server, scenario).await?);
        }
        Ok(report::restarts(&restarts))
    }

    /// Part `copies`: measures the ingestion cost of a cluster with one and with three replicas per shard.
    pub(crate) async fn copies(&mut self) -> Result<String> {
        let (scenario, mut all) = (Scenario::A, Vec::new());
        let start_ms = self.start_ms - scenario.span_ms();
        for _ in 0..self.rounds {
            for copies in [1, 3] {
                wait_for_quiet().await;
                let round = replication::round(&self.programs.tricord, copies, scenario, start_ms).await?;
                say(&format!("{copies} copies: {:.2} CPU-s per million samples", round.cpu_s_per_million));
                self.note(&round)?;
                all.push(round);
            }
        }
        Ok(report::copies(&all))
    }

    async fn restart(&mut self, server: Server, scenario: Scenario) -> Result<Restart> {
        let kind = server.kind;
        let restart = restart::measure(server, &self.programs, scenario, self.start_ms, self.keep).await?;
        self.note(&restart)?;
        self.measured.restarts.push(restart.clone());
        if !self.keep {
            std::fs::remove_dir_all(self.data(kind, scenario))?;
        }
        Ok(restart)
    }

    /// Part `lists`: times label and series queries over a day with `series` distinct series.
    pub(crate) async fn lists(&mut self, series: usize) -> Result<String> {
        let start_ms = self.start_ms - label_queries::span_ms();
        let questions = label_queries::questions(series, start_ms);
        let (mut days, mut all) = (Vec::new(), Vec::new());
        for kind in self.servers.clone() {
            wait_for_quiet().await;
            let data = self.dir.join(format!("{}-lists", kind.name()));
            let (server, day) = label_queries::write(kind, &self.programs, &data, series, start_ms).await?;
            say(&format!("{}: a day of {} series is written", day.server, day.series));
            self.note(&day)?;
            days.push(day);
            for query in &questions {
                let asked = label_queries::ask(&server, query, self.asks).await?;
                asked.iter().try_for_each(|asked| self.note(asked))?;
                all.extend(asked);
            }
            server.stop().await?;
        }
        // Group the timings by query, as the table expects.
        let place = |name: &str| questions.iter().position(|query| query.name == name);
        all.sort_by_key(|asked| place(asked.query));
        Ok(report::lists(&days, &all))
    }

    /// Part `churn`: simulates a day with stable hosts and with pods that are replaced every hour.
    pub(crate) async fn churn(&mut self) -> Result<String> {
        let (mut hours, mut quiet) = (Vec::new(), Vec::new());
        for kind in self.servers.clone() {
            wait_for_quiet().await;
            let (data, start_ms) =
                (self.dir.join(format!("{}-churn", kind.name())), self.start_ms - churn::span_ms());
            let (of_hours, of_quiet) = churn::run(kind, &self.programs, &data, start_ms, self.asks).await?;
            of_hours.iter().try_for_each(|hour| self.note(hour))?;
            of_quiet.iter().try_for_each(|one| self.note(one))?;
            hours.extend(of_hours);
            quiet.extend(of_quiet);
            say(&format!("{}: the day is written", kind.name()));
        }
        Ok(report::churn(&hours, &quiet))
    }

    /// Part `tenants`: measures one tenant's latency while another floods the server.
    pub(crate) async fn tenants(&mut self) -> Result<String> {
        wait_for_quiet().await;
        let (seen, floods) = tenants::run(&self.programs.tricord, self.rounds).await?;
        seen.iter().try_for_each(|seen| self.note(seen))?;
        floods.iter().try_for_each(|sent| self.note(sent))?;
        let table = tenants::table(&seen, &floods);
        tenants::check(&floods).inspect_err(|_| say(&table))?;
        Ok(table)
    }

    /// Part `rules`: measures the cost of evaluating 10,000 rules.
    pub(crate) async fn rules(&mut self) -> Result<String> {
        let mut costs = Vec::new();
        for kind in self.servers_of("rules") {
            wait_for_quiet().await;
            let data = self.dir.join(format!("{}-rules", kind.name()));
            costs.push(rules::run(kind, &self.programs, &data).await?);
        }
        costs.iter().try_for_each(|cost| self.note(cost))?;
        Ok(rules::table(&costs))
    }

    /// Part `logs`: compares Tricord with VictoriaLogs and Loki.
    pub(crate) async fn logs(
        &mut self,
        [victoria_logs, loki]: [PathBuf; 2],
        (megabytes, hours): (usize, usize),
        streams: Vec<usize>,
    ) -> Result<String> {
        let programs = [self.programs.tricord.clone(), victoria_logs, loki];
        let (dir, rounds, asks, start_ms) = (&self.dir, self.rounds, self.asks, self.start_ms);
        let plan = logs::Plan { programs, dir, megabytes, hours, streams, rounds, asks, start_ms };
        let results = logs::run(&plan).await?;
        self.note_all(&results)?;
        Ok(logs::TABLE.tables(&results))
    }

    /// Part `traces`: compares Tricord with VictoriaTraces and Tempo.
    pub(crate) async fn traces(
        &mut self,
        [victoria_traces, tempo]: [PathBuf; 2],
        spans: usize,
        services: Vec<usize>,
    ) -> Result<String> {
        let programs = [self.programs.tricord.clone(), victoria_traces, tempo];
        let (dir, rounds, asks, start_ms) = (&self.dir, self.rounds, self.asks, self.start_ms);
        let plan = traces::Plan { programs, dir, spans, services, rounds, asks, start_ms };
        let results = traces::run(&plan).await?;
        self.note_all(&results)?;
        Ok(traces::TABLE.tables(&results))
    }

    fn note_all(&mut self, results: &Results) -> Result<()> {
        results.written.iter().try_for_each(|written| self.note(written))?;
        results.asked.iter().try_for_each(|asked| self.note(asked))
    }

    /// Appends a measurement to `raw.jsonl`.
    pub(crate) fn note(&mut self, what: &impl Serialize) -> Result<()> {
        let mut line = serde_json::to_vec(what)?;
        line.push(b'\n');
        self.raw.write_all(&line).context("cannot write raw.jsonl")
    }
}
