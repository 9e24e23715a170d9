//! Differential test: runs random queries over random data on Tricord and Debian's Prometheus, and compares
//! the results.
//!
//! Data and queries are generated from seeds. A difference fails the test unless [`known_differences`]
//! attributes it to a change between Prometheus 2.42 and 3.14 or to a deliberate deviation. An unexplained
//! difference is shrunk, first the query and then the data. `make test-all` runs a few seeds;
//! `make fuzz-promql SEEDS=1..100 QUERIES=500` runs many.

mod compare;
mod data;
mod grammar;
mod joins;
mod known_differences;
mod mutate;
mod query_case;
mod remote_write;
mod run;
mod servers;
mod shrink;

use anyhow::{Context, Result, ensure};
use tricord_testkit::SingleProcess;

use crate::BINARY;

/// The seeds that `make test-all` runs.
const DEFAULT_SEEDS: &str = "1..5";
const DEFAULT_QUERIES_PER_SEED: usize = 200;

/// Parses one seed (`3`) or a range with an exclusive end (`1..5`).
pub(crate) fn parse_seeds(text: &str) -> Result<Vec<u64>> {
    let (start, end) = text.split_once("..").unwrap_or((text, ""));
    let start: u64 = start.trim().parse().with_context(|| {
        format!("invalid seeds {text:?}; expected a number such as 3 or a range such as 1..5")
    })?;
    let end = match end.trim() {
        "" => start + 1,
        end => end.parse().with_context(|| {
            format!("invalid seeds {text:?}; expected a number such as 3 or a range such as 1..5")
        })?,
    };
    ensure!(start < end && end - start <= 1_000_000, "seed range {text:?} must contain 1 to 1000000 seeds");
    Ok((start..end).collect())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus"]
async fn random_queries_match_prometheus() -> Result<()> {
    let env_var = |name: &str| std::env::var(name).ok().filter(|text| !text.is_empty());
    let seeds = parse_seeds(env_var("FUZZ_SEEDS").as_deref().unwrap_or(DEFAULT_SEEDS))?;
    let queries = env_var("FUZZ_QUERIES")
        .map_or(Ok(DEFAULT_QUERIES_PER_SEED), |text| text.parse())
        .context("FUZZ_QUERIES")?;
    let tricord = SingleProcess::builder(BINARY).flags(["--retention=0"]).start().await?;
    let report = run::run(&tricord.client(), &seeds, queries).await?;
    println!("{report}");
    ensure!(
        report.succeeded > report.total / 2,
        "most queries were rejected; check the query generator\n{report}"
    );
    ensure!(report.differences.is_empty(), "{} differences", report.differences.len());
    Ok(())
}
