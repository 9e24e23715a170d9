//! Tests the definitions of each system with the cases in `conditions/`.
//!
//! A case starts with `CHECK: ENTITY`, or with `quiet: REASON`. Each further line has a series, its healthy value and its
//! bad value. A value is a number, `+N` for a rise per minute, `@N` for the sample's time plus N seconds, or `_` for no sample.
//! If the reason starts with `a single`, the case is also inspected shortly after its event.
//! The metric `frequent` always has a sample every minute.

use std::fmt::Write;

use anyhow::{Context, Result, ensure};
use serde_json::json;
use tricord_testkit::{SingleProcess, TestClient};

use super::inspection::find_problems;
use crate::BINARY;
use crate::faults::oracle::now_ms;

/// The length of the healthy part, and of the bad part.
const PART_S: i64 = 70 * 60;

fn generate_samples(lines: &str, onset_s: i64, interval_s: i64) -> Result<String> {
    let mut text = String::new();
    for line in lines.lines() {
        let (rest, bad) = line.rsplit_once(' ').context("no bad value")?;
        let (series, healthy) = rest.rsplit_once(' ').context("no healthy value")?;

        let mut value = 0.0;
        for time_s in (onset_s - PART_S..=onset_s + PART_S).step_by(60) {
            let rule = if time_s <= onset_s { healthy } else { bad };
            value = match rule.split_at(1) {
                ("_", _) => continue,
                ("+", rise) => value + rise.parse::<f64>()?,
                ("@", offset_s) => time_s as f64 + offset_s.parse::<f64>()?,
                _ => rule.parse()?,
            };
            // The last of the rare samples is four minutes old at each inspected time.
            if (time_s - onset_s - 60) % interval_s == 0 || series.starts_with("frequent{") {
                writeln!(text, "{series} {value} {time_s}000")?;
            }
        }
    }
    Ok(text)
}

async fn check_case(client: &TestClient, case: &str, interval_s: i64) -> Result<()> {
    let (header, lines) = case.split_once('\n').context("no series")?;
    let (check, entity) = header.split_once(": ").context("no entity")?;
    let onset_s = now_ms() / 1000 - PART_S - 60;
    client.import(&generate_samples(lines, onset_s, interval_s)?).await?;

    let before = find_problems(client, onset_s).await?;
    ensure!(before.is_empty(), "{header}, while healthy: {}", json!(before));

    if header.starts_with("quiet: a single") {
        let soon = find_problems(client, onset_s + 10 * 60).await?;
        ensure!(soon.is_empty(), "{header}, after 10 minutes: {}", json!(soon));
    }

    let after = find_problems(client, onset_s + PART_S).await?;
    let is_found =
        after.iter().any(|finding| finding["check"] == check && finding["entity"]["name"] == entity);
    ensure!(if check == "quiet" { after.is_empty() } else { is_found }, "{header}: {}", json!(after));

    let summaries = Vec::from_iter(after.iter().map(|finding| finding["summary"].to_string())).concat();
    ensure!(!summaries.contains('$') && !summaries.contains("(unnamed)"), "{header}: {summaries}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_states_are_found_and_intended_ones_are_not() -> Result<()> {
    check_all_cases(60).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sample_every_five_minutes_is_enough() -> Result<()> {
    check_all_cases(300).await
}

async fn check_all_cases(interval_s: i64) -> Result<()> {
    let server = SingleProcess::builder(BINARY).flags(["--rules-inspection-interval=0s"]).start().await?;

    let mut cases = Vec::new();
    for file in std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/integration/correlation/conditions"))?
    {
        cases.extend(std::fs::read_to_string(file?.path())?.split("\n\n").map(str::to_owned));
    }

    let mut failures = Vec::new();
    for (index, case) in cases.iter().enumerate() {
        let client = server.client().with_tenant(&format!("case-{index}"));
        failures.extend(check_case(&client, case, interval_s).await.err().map(|error| error.to_string()));
    }
    ensure!(!cases.is_empty() && failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}
