//! A load that goes to Tricord and to peers by turns, then questions that all are asked: what that took.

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

/// Questions before those that count.
const UNCOUNTED: usize = 2;
/// Questions in a row by which the processor's share of one is told: so many, or as many as fit into this time.
const IN_A_ROW: u32 = 20;
const IN_A_ROW_FOR: Duration = Duration::from_secs(4);

/// The servers of a part that are there, each with a folder of its own.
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

    /// Writes everything to fresh servers, which leave their folders in order.
    ///
    /// # Errors
    /// When a server does not start, refuses the load or does not end.
    pub(crate) async fn write(&self, load: &Load, rounds: usize) -> Result<Vec<Written>> {
        let mut all = Vec::new();
        for round in 0..rounds {
            let count = self.recipes.len();
            // Whoever comes first is another one each time.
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

    /// All servers on what was written.
    ///
    /// # Errors
    /// When one does not start.
    pub(crate) async fn start_all(&self) -> Result<Vec<Peer>> {
        let mut servers = Vec::new();
        for recipe in &self.recipes {
            servers.push(Peer::start(recipe, self.folder(recipe)).await?);
        }
        Ok(servers)
    }
}

/// Ends servers in order.
///
/// # Errors
/// When one cannot be ended.
pub(crate) async fn stop_all(servers: Vec<Peer>) -> Result<()> {
    for server in servers {
        server.end().await?;
    }
    Ok(())
}

/// What is sent: the bodies of each sender, and how much they hold.
#[derive(Debug, Default)]
pub(crate) struct Load {
    pub(crate) name: String,
    pub(crate) senders: Vec<Arc<[Vec<u8>]>>,
    /// Lines or spans.
    pub(crate) items: u64,
    /// Of their text, or of their requests.
    pub(crate) bytes: u64,
}

/// What writing has shown.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Written {
    pub(crate) server: &'static str,
    pub(crate) load: String,
    pub(crate) items: u64,
    pub(crate) bytes: u64,
    pub(crate) wall_s: f64,
    /// Processor until all is acknowledged, and until everything is written out and in order.
    pub(crate) cpu_s: f64,
    pub(crate) settled_cpu_s: f64,
    pub(crate) ack_p50_ms: f64,
    pub(crate) ack_p99_ms: f64,
    pub(crate) highest_memory_bytes: u64,
    pub(crate) disk_bytes: u64,
    /// Processor that everything else on the machine used until all was acknowledged, the senders among it.
    pub(crate) others_s: f64,
}

/// What a question took.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Asked {
    pub(crate) query: &'static str,
    pub(crate) server: &'static str,
    pub(crate) load: String,
    pub(crate) wall_ms: Vec<f64>,
    /// Processor that the server used for one.
    pub(crate) cpu_ms: f64,
    pub(crate) said: Said,
    /// Whether the answer is that of the others.
    pub(crate) agrees: bool,
}

/// All that was measured.
#[derive(Debug, Default)]
pub(crate) struct Results {
    pub(crate) written: Vec<Written>,
    pub(crate) asked: Vec<Asked>,
}

/// Writes everything to a server, which leaves its folder in order.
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

/// Sends each sender's bodies over a connection of its own; answers how many milliseconds each request took.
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

/// Asks all servers the same by turns, then each in a row for the processor's share.
///
/// # Errors
/// When one does not answer, or in an unknown form.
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

/// Asks once; answers the milliseconds and the body.
///
/// # Errors
/// When the server does not answer, or refuses.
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
