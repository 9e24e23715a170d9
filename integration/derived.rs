//! Seeded differential test: every derived form of the data must agree with a ledger of what was sent.
//!
//! Each generator adds the traffic of a seed to the [`Ledger`], with the figures that queries must return for it. The
//! seeds of a batch share three servers and their restarts, and differ in the tenant or in the label `seed`. Gaps and
//! age are expressed by timestamps, so the test waits only for restarts, span metrics and roll-ups.

mod check;
mod downsampling;
mod federation;
mod ledger;
mod profiles;
mod rollups;
mod samples;
mod spans;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result};
use rand::SeedableRng;
use rand::rngs::StdRng;
use tempfile::TempDir;
use tricord_runtime::now_ms;
use tricord_testkit::{SingleProcess, TestClient, eventually};

use crate::BINARY;
use crate::metrics::differential::parse_seeds;
use crate::rules::write_file;
use crate::traces::span_metrics::SHORT_INTERVAL_FLAG;
use ledger::{Ledger, ROUNDS};

const DEFAULT_SEEDS: &str = "1..7";
const SEEDS_PER_BATCH: usize = 125;
const TIMEOUT: Duration = Duration::from_secs(120);
const MAX_CONCURRENT_REQUESTS: usize = 8;

/// The entry point and a member are killed during this round.
const KILL_ROUND: usize = 1;
/// The entry point restarts during this round, and then rolls up and downsamples the samples of the earlier rounds.
const HISTORY_ROUND: usize = 3;

/// Adds the traffic and the checks of a seed.
type Generator = fn(u64, &mut StdRng, &mut Ledger);

const GENERATORS: [Generator; 5] =
    [spans::generate, rollups::generate, downsampling::generate, profiles::generate, federation::generate];

const FLAGS: [&str; 2] = ["--shards=3", "--rules-inspection-interval=0s"];
const ENTRY_POINT_FLAGS: [&str; 4] = [
    SHORT_INTERVAL_FLAG,
    "--querier-span-metrics-histograms=native",
    "--metadata-service-rule-lease=2s",
    "--proxy-enable-admin-api=true",
];

/// The servers of a batch.
struct Servers {
    /// Gets all queries, and all data except that of the remote members.
    entry_point: SingleProcess,
    member: SingleProcess,
    /// Forms an HA pair with `member`.
    replica: SingleProcess,
    config: PathBuf,
    _dir: TempDir,
}

impl Servers {
    async fn start(seeds: &[u64]) -> Result<Self> {
        let builder = || SingleProcess::builder(BINARY).flags(FLAGS);
        let (member, replica) = tokio::try_join!(builder().start(), builder().start())?;

        let dir = tempfile::tempdir()?;
        let config = write_file(dir.path(), "tricord.yaml", "retention: 30d\n")?;
        let members = write_file(dir.path(), "members.yaml", &federation::config(seeds, &member, &replica))?;
        let files = [format!("--config={}", config.display()), format!("--federation={}", members.display())];
        let entry_point = builder().flags(ENTRY_POINT_FLAGS).flags(files).start().await?;
        Ok(Self { entry_point, member, replica, config, _dir: dir })
    }

    /// Returns the clients, in the order of [`ledger::Server`].
    fn clients(&self) -> [TestClient; 3] {
        [&self.entry_point, &self.member, &self.replica].map(SingleProcess::client)
    }

    async fn apply_faults(&mut self, round: usize) -> Result<()> {
        if round == KILL_ROUND {
            tokio::try_join!(self.entry_point.kill(), self.member.kill())?;
            tokio::try_join!(self.entry_point.restart(), self.member.restart())?;
        } else if round == HISTORY_ROUND {
            std::fs::write(&self.config, downsampling::CONFIG)?;
            self.entry_point.terminate().await?;
            self.entry_point.restart().await?;
        }
        Ok(())
    }
}

/// `DERIVED_SEEDS` selects the seeds.
#[tokio::test(flavor = "multi_thread")]
async fn derived_data_agrees_with_the_ledger() -> Result<()> {
    let selected = std::env::var("DERIVED_SEEDS").ok();
    let seeds = parse_seeds(selected.as_deref().unwrap_or(DEFAULT_SEEDS))?;

    for batch in seeds.chunks(SEEDS_PER_BATCH) {
        let name = format!("seeds {}..{}", batch[0], batch[0] + batch.len() as u64);
        run_batch(batch).await.with_context(|| name.clone())?;
        println!("{name} agree with the ledger");
    }
    Ok(())
}

async fn run_batch(seeds: &[u64]) -> Result<()> {
    let mut servers = Servers::start(seeds).await?;
    let clients = servers.clients();
    let entry_point = &clients[0];

    let mut ledger = Ledger::new(now_ms());
    for seed in seeds {
        let mut rng = StdRng::seed_from_u64(*seed);
        for generate in GENERATORS {
            generate(*seed, &mut rng, &mut ledger);
        }
    }

    for round in 0..ROUNDS {
        rollups::prepare_round(entry_point, &ledger, round).await?;
        tokio::try_join!(ledger.send_round(round, &clients), servers.apply_faults(round))?;
    }
    ledger.verify(entry_point).await.context("before the cleanup")?;

    // The second comparison reads rewritten data, and finds a count that kept rising after it was correct.
    eventually(TIMEOUT, || async {
        entry_point.flush().await?;
        entry_point.post("/api/v1/admin/tsdb/clean_tombstones", &[], "").await?.success()
    })
    .await?;
    ledger.verify(entry_point).await.context("after the cleanup")
}
