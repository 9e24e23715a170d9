//! Checks the expected results in `results/*.sql` through the HTTP API.
//!
//! An entry is a query on one line, followed by `-- rows: JSON` or `-- error: PART OF THE MESSAGE`. The
//! differential test checks the same entries against PostgreSQL, except for the deliberate differences, which
//! start with `-- tricord rows:` or `-- tricord error:`.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;
use tricord_testkit::{SingleProcess, TestClient};

use super::support::{BINARY, query_rows, send_query};

/// Compares JSON values, and treats `2` and `2.0` as equal.
fn is_equal(left: &Value, right: &Value) -> bool {
    match (left, right) {
        (Value::Array(left), Value::Array(right)) => {
            left.len() == right.len() && left.iter().zip(right).all(|(left, right)| is_equal(left, right))
        }
        _ if left.is_f64() || right.is_f64() => left.as_f64() == right.as_f64(),
        _ => left == right,
    }
}

async fn check_entry(client: &TestClient, query: &str, expectation: &str) -> Result<()> {
    let expectation = expectation.strip_prefix("-- ").context("the query has no expected result")?;
    match expectation.trim_start_matches("tricord ").split_once(": ") {
        Some(("rows", expected)) => {
            let rows = query_rows(client, query).await?;
            ensure!(is_equal(&rows, &serde_json::from_str(expected)?), "expected {expected}, got {rows}");
        }
        Some(("error", expected)) => {
            let body = send_query(client, query, &[]).await?.json()?;
            let is_match = body["error"].as_str().is_some_and(|message| message.contains(expected));
            ensure!(is_match, "expected an error with {expected:?}, got {body}");
        }
        _ => bail!("the query has no expected result"),
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn queries_return_the_expected_rows_and_errors() -> Result<()> {
    let tricord = SingleProcess::builder(BINARY).start().await?;
    let client = tricord.client();
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("integration/sql/results");

    let mut entries = 0;
    let mut failures = Vec::new();
    for file in fs::read_dir(directory)? {
        let path = file?.path();
        let text = fs::read_to_string(&path)?;
        let mut lines = text.lines();
        while let Some(query) = lines.find(|line| !line.is_empty() && !line.starts_with("--")) {
            entries += 1;
            if let Err(error) = check_entry(&client, query, lines.next().unwrap_or_default()).await {
                failures.push(format!("{}: {query}\n{error:#}", path.display()));
            }
        }
    }

    let fields = "SELECT extract(hour FROM t), extract(hour FROM t) / 2 FROM (SELECT time '17:05' AS t) v";
    assert_eq!(query_rows(&client, fields).await?.to_string(), "[[17,8.5]]");

    ensure!(entries > 0, "found no entries");
    ensure!(failures.is_empty(), "{}", failures.join("\n\n"));
    Ok(())
}
