//! Differential test: runs random queries over random data on Tricord and Debian's Prometheus, and compares
//! the results.
//!
//! Data and queries are generated from seeds. A difference fails the test unless [`known_differences`]
//! attributes it to a change between Prometheus 2.42 and 3.14 or to a deliberate deviation. An unexplained
//! difference is shrunk, first the query and then the data. `make test` runs a few seeds;
//! `make fuzz-promql SEEDS=1..100 QUERIES=500` runs many.

mod compare;
mod data;
mod grammar;
mod known_differences;
mod mutate;
mod query_case;
mod run;
mod servers;
mod shrink;
mod wire;

use anyhow::{Context, Result, ensure};
use tricord_testkit::Single;

const BINARY: &str = env!("CARGO_BIN_EXE_tricord");

/// The seeds that `make test` runs.
const SEEDS: &str = "1..5";
const QUERIES: usize = 200;

/// Parses one seed (`3`) or a range with an exclusive end (`1..5`).
fn seeds(text: &str) -> Result<Vec<u64>> {
    let (from, until) = text.split_once("..").unwrap_or((text, ""));
    let from: u64 = from.trim().parse().with_context(|| format!("seeds {text:?} are not like 3 or 1..5"))?;
    let until = match until.trim() {
        "" => from + 1,
        until => until.parse().with_context(|| format!("seeds {text:?} are not like 3 or 1..5"))?,
    };
    ensure!(from < until && until - from <= 1_000_000, "seeds {text:?} are none or too many");
    Ok((from..until).collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn random_queries_are_answered_as_prometheus_answers_them() -> Result<()> {
    let setting = |name: &str| std::env::var(name).ok().filter(|text| !text.is_empty());
    let seeds = seeds(setting("FUZZ_SEEDS").as_deref().unwrap_or(SEEDS))?;
    let queries = setting("FUZZ_QUERIES").map_or(Ok(QUERIES), |text| text.parse()).context("FUZZ_QUERIES")?;
    let tricord = Single::builder(BINARY).flags(["--retention=0"]).start().await?;
    let report = run::run(&tricord.client(), &seeds, queries).await?;
    println!("{report}");
    ensure!(report.answered > report.asked / 2, "most queries were refused: the grammar is off\n{report}");
    ensure!(report.differences.is_empty(), "{} differences", report.differences.len());
    Ok(())
}
