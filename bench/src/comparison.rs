//! The shared driver of the log and trace benchmarks. It writes one load to Tricord and to each peer in turn,
//! then times the same queries on all of them. A peer is another backend that Tricord is compared with.

pub(crate) mod peer;
pub(crate) mod report;
pub(crate) mod result_digest;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use serde::Serialize;
use tokio::task::JoinSet;
use tricord_testkit::Client;

use self::peer::{Peer, Recipe};
use self::report::Table;
use self::result_digest::Said;
use crate::proc;
use crate::server::post;

/// Untimed runs of each query before the timed runs.
const UNCOUNTED: usize = 2;
/// CPU time per query is averaged over this many consecutive runs, or as many as fit in
/// `MAX_CPU_RUNS_DURATION`.
const IN_A_ROW: u32 = 20;
const IN_A_ROW_FOR: Duration = Duration::from_secs(4);

/// The servers that a part compares, each with its own data directory. Servers whose binary is missing are
/// skipped.
#[derive(Debug)]
pub(crate) struct Turns<'a> {
    recipes: Vec<Recipe>,
    dir: &'a Path,
    part: &'static str,
    table: Table<'static>,
}

impl<'a> Turns<'a> {
    pub(crate) fn new(
        recipes: [Recipe; 3],
        (part, dir): (&'static str, &'a Path),
        table: Table<'static>,
    ) -> Self {
        let (recipes, missing): (Vec<_>, Vec<_>) =
            recipes.into_iter().partition(|recipe| peer::is_there(&recipe.program));
        for recipe in missing {
            crate::say(&format!("{} is left out: its program is not there", recipe.name));
        }
        Self { recipes, dir, part, table }
    }

    fn folder(&self, recipe: &Recipe) -> PathBuf {
        self.dir.join(format!("{}-{}", self.part, recipe.name.to_lowercase()))
    }

    /// Writes the load to a new instance of each server, `rounds` times. The data of the last round stays on
    /// disk, flushed and compacted.
    ///
    /// # Errors
    /// Fails if a server does not start, rejects the load or does not shut down.
    pub(crate) async fn write(&self, load: &Load, rounds: usize) -> Result<Vec<Written>> {
        let mut all = Vec::new();
        for round in 0..rounds {
            let count = self.recipes.len();
            // Rotate the order, so that a different server goes first in each round.
            for recipe in self.recipes.iter().cycle().skip(round % count.max(1)).take(count) {
                crate::wait_for_idle::wait_for_quiet().await;
                let data = self.folder(recipe);
                peer::empty(&data)?;
                let written = write(Peer::start(recipe, data).await?, load).await?;
                crate::say(&self.table.line(&written));
                all.push(written);
            }
        }
        Ok(all)
    }

    /// Starts all servers on the data of the last round.
    ///
    /// # Errors
    /// Fails if a server does not start.
    pub(crate) async fn start_all(&self) -> Result<Vec<Peer>> {
        let mut servers = Vec::new();
        for recipe in &self.recipes {
            servers.push(Peer::start(recipe, self.folder(recipe)).await?);
        }
        Ok(servers)
    }
}

/// Shuts down all servers.
///
/// # Errors
/// Fails if a server can be neither terminated nor killed.
pub(crate) async fn stop_all(servers: Vec<Peer>) -> Result<()> {
    for server in servers {
        server.end().await?;
    }
    Ok(())
}

/// A load as encoded request bodies, with its total size.
#[derive(Debug, Default)]
pub(crate) struct Load {
    pub(crate) name: String,
    pub(crate) senders: Vec<Arc<[Vec<u8>]>>,
    /// Number of log lines or spans.
    pub(crate) items: u64,
    /// Total size of the log lines, or of the request bodies for spans.
    pub(crate) bytes: u64,
}

/// Measurements of writing one load to one server.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Written {
    pub(crate) server: &'static str,
    pub(crate) load: String,
    pub(crate) items: u64,
    pub(crate) bytes: u64,
    pub(crate) wall_s: f64,
    /// Server CPU time until the last acknowledgement. `settled_cpu_s` also includes the flush and
    /// compaction.
    pub(crate) cpu_s: f64,
    pub(crate) settled_cpu_s: f64,
    pub(crate) ack_p50_ms: f64,
    pub(crate) ack_p99_ms: f64,
    pub(crate) highest_memory_bytes: u64,
    pub(crate) disk_bytes: u64,
    /// CPU time of all other processes until the last acknowledgement, including the load generator.
    pub(crate) others_s: f64,
}

/// Timings of one query on one server.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Asked {
    pub(crate) query: &'static str,
    pub(crate) server: &'static str,
    pub(crate) load: String,
    pub(crate) wall_ms: Vec<f64>,
    /// Server CPU time per run.
    pub(crate) cpu_ms: f64,
    pub(crate) said: Said,
    /// Whether all servers returned the same result.
    pub(crate) agrees: bool,
}

/// All measurements of a part.
#[derive(Debug, Default)]
pub(crate) struct Results {
    pub(crate) written: Vec<Written>,
    pub(crate) asked: Vec<Asked>,
}

/// Writes the load to a server, flushes and compacts its data, and stops it.
async fn write(server: Peer, load: &Load) -> Result<Written> {
    let pid = server.pid();
    let (started, cpu, machine) = (Instant::now(), proc::cpu_s(pid)?, proc::machine_s());
    let mut taken = send(&server, load).await.with_context(|| server.process.log())?;
    let (wall_s, cpu_s) = (started.elapsed().as_secs_f64(), proc::cpu_s(pid)? - cpu);
    let others_s = proc::machine_s() - machine - cpu_s;
    server.settle().await?;
    let (settled_cpu_s, memory) = (proc::cpu_s(pid)? - cpu, proc::memory(pid)?);
    taken.sort_by(f64::total_cmp);
    let at = |share: f64| {
        let place = (taken.len().saturating_sub(1) as f64 * share).round() as usize;
        taken.get(place).copied().unwrap_or(f64::NAN)
    };
    Ok(Written {
        server: server.recipe.name,
        load: load.name.clone(),
        items: load.items,
        bytes: load.bytes,
        wall_s,
        cpu_s,
        settled_cpu_s,
        ack_p50_ms: at(0.5),
        ack_p99_ms: at(0.99),
        highest_memory_bytes: memory.highest,
        disk_bytes: server.stop().await?,
        others_s,
    })
}

/// Sends the bodies of all clients concurrently, and returns the latency of each request in milliseconds.
async fn send(server: &Peer, load: &Load) -> Result<Vec<f64>> {
    let (mut senders, mut taken) = (JoinSet::new(), Vec::new());
    for bodies in &load.senders {
        let ((client, path), bodies) = (server.door(), Arc::clone(bodies));
        senders.spawn(async move {
            let mut taken = Vec::with_capacity(bodies.len());
            for body in bodies.iter() {
                let started = Instant::now();
                post(&client, path, &[("Content-Type", "application/x-protobuf")], body.clone()).await?;
                taken.push(started.elapsed().as_secs_f64() * 1e3);
            }
            anyhow::Ok(taken)
        });
    }
    while let Some(sent) = senders.join_next().await {
        taken.extend(sent.context("a sender panicked")??);
    }
    Ok(taken)
}

/// Times a query on all servers and compares their results. Wall time is measured with the servers
/// interleaved, and CPU time over consecutive runs on each server.
///
/// # Errors
/// Fails if a query fails or its response cannot be parsed.
pub(crate) async fn ask_all(
    servers: &[Peer],
    (query, load, asks): (&'static str, &str, usize),
    ask: impl AsyncFn(&Peer) -> Result<(f64, Said)>,
) -> Result<Vec<Asked>> {
    let mut all: Vec<Asked> = Vec::new();
    for server in servers {
        let mut said = ask(server).await?.1;
        for _ in 1..UNCOUNTED {
            said = ask(server).await?.1;
        }
        let (server, load) = (server.recipe.name, load.to_owned());
        all.push(Asked { query, server, load, wall_ms: vec![], cpu_ms: 0.0, said, agrees: true });
    }
    for _ in 0..asks {
        for (server, asked) in servers.iter().zip(&mut all) {
            asked.wall_ms.push(ask(server).await?.0);
        }
    }
    for (server, asked) in servers.iter().zip(&mut all) {
        let pid = server.pid();
        let (before, started, mut times) = (proc::cpu_s(pid)?, Instant::now(), 0_u32);
        while times < IN_A_ROW && started.elapsed() < IN_A_ROW_FOR {
            ask(server).await?;
            times += 1;
        }
        asked.cpu_ms = (proc::cpu_s(pid)? - before) * 1e3 / f64::from(times);
    }
    let said: Vec<_> = all.iter().map(|asked| (asked.server, asked.said)).collect();
    if said.windows(2).any(|pair| !pair[0].1.agrees(pair[1].1)) {
        crate::say(&format!("{query}: the answers differ: {said:?}"));
        all.iter_mut().for_each(|asked| asked.agrees = false);
    }
    crate::say(&report::asked(query, &all));
    Ok(all)
}

/// Sends a GET request, and returns its latency in milliseconds and the response body.
///
/// # Errors
/// Fails if the request fails or the response has an error status.
pub(crate) async fn get(
    client: &Client,
    path: &str,
    parameters: &[(&str, String)],
) -> Result<(f64, Vec<u8>)> {
    let parameters: Vec<(&str, &str)> =
        parameters.iter().map(|(name, value)| (*name, value.as_str())).collect();
    let started = Instant::now();
    let answer = client.get(path, &parameters).await?;
    let taken = started.elapsed().as_secs_f64() * 1e3;
    Ok((taken, answer.success().with_context(|| path.to_owned())?.body))
}
