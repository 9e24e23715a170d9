//! Runs the queries of the manual against the demo.

use std::path::Path;

use anyhow::{Result, ensure};
use tricord_testkit::TestClient;

use super::support::query_rows;
use crate::server::demo::LocalDemo;

#[tokio::test(flavor = "multi_thread")]
async fn documented_queries_return_rows_from_the_demo() -> Result<()> {
    let demo = LocalDemo::start(&[]).await?;
    let client = TestClient::new(&demo.address);
    let mut failures = Vec::new();
    for (page, min_queries) in [("docs/query/sql.md", 1), ("docs/reference/sql-cookbook.md", 12)] {
        let markdown = std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(page))?;
        let queries: Vec<&str> =
            markdown.split("```").filter_map(|block| block.strip_prefix("sql\n")).collect();
        ensure!(queries.len() >= min_queries, "{page} has only {} queries", queries.len());
        for query in queries {
            match query_rows(&client, query).await {
                Ok(rows) if rows[0].is_array() => {}
                Ok(_) => failures.push(format!("{query}returned no rows")),
                Err(error) => failures.push(format!("{error:#}")),
            }
        }
    }
    ensure!(failures.is_empty(), "{}", failures.join("\n\n"));
    Ok(())
}
