//! Checks that SQL is read-only, stays within its tenant, and cannot exhaust the server.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::json;
use tricord_testkit::{HttpResponse, SingleProcess, TestClient, eventually};

use super::support::{BINARY, query_rows, send_query, write_logs};

const FILE_CONTENT: &str = "text-of-a-local-file";
/// One million distinct values of 200 bytes, which is three times the query budget of the test's server.
const PAIRS: &str = "WITH pairs AS (SELECT a.line || b.line AS pair FROM logs a CROSS JOIN logs b)";

/// Returns whether the response is a client error with a message.
fn is_rejection(response: &HttpResponse) -> bool {
    let has_message = response.json().is_ok_and(|body| body["error"].is_string());
    [400, 413, 422].contains(&response.status) && has_message
}

/// Sends all queries, and reports every query that is not rejected.
async fn check_rejected(client: &TestClient, queries: &[String]) -> Result<()> {
    let mut failures = Vec::new();
    for query in queries {
        let response = send_query(client, query, &[]).await.with_context(|| format!("{query:.200}"))?;
        let text = response.text();
        if !is_rejection(&response) || text.contains(FILE_CONTENT) {
            failures.push(format!("{query:.200}: status {}: {text:.300}", response.status));
        }
    }
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

async fn check_only_queries_run(server: &SingleProcess) -> Result<()> {
    let dir = server.dir().join("files");
    std::fs::create_dir(&dir)?;
    std::fs::write(dir.join("input.csv"), format!("value\n{FILE_CONTENT}\n"))?;
    let path = dir.display();
    let statements = [
        format!("COPY (SELECT 1) TO '{path}/output.csv'"),
        format!("COPY logs TO '{path}/output' STORED AS ARROW"),
        format!("COPY logs FROM '{path}/input.csv'"),
        format!("CREATE EXTERNAL TABLE input STORED AS CSV LOCATION '{path}/input.csv'"),
        format!("SELECT * FROM '{path}/input.csv'"),
        format!("SELECT * FROM \"file://{path}/input.csv\""),
        format!("SELECT * FROM read_csv('{path}/input.csv')"),
    ];
    let other_statements = [
        "CREATE TABLE copied AS SELECT 1",
        "CREATE VIEW copied AS SELECT 1",
        "CREATE SCHEMA copied",
        "CREATE FUNCTION one() RETURNS INT RETURN 1",
        "SELECT 1 AS one INTO copied",
        "WITH one AS (SELECT 1 AS one INTO copied) SELECT * FROM one",
        "DROP TABLE logs",
        "TRUNCATE TABLE logs",
        "INSERT INTO logs SELECT * FROM logs",
        "WITH one AS (SELECT 1) INSERT INTO logs SELECT * FROM logs",
        "UPDATE logs SET line = ''",
        "DELETE FROM logs",
        "SET datafusion.execution.batch_size = 1",
        "SHOW ALL",
        "PREPARE one AS SELECT 1",
        "SELECT 1; SELECT 2",
        "SELECT 1; DROP TABLE logs",
        "SELECT * FROM information_schema.df_settings",
    ];
    let mut queries = Vec::new();
    for statement in statements.iter().map(String::as_str).chain(other_statements) {
        queries.extend(["", "EXPLAIN ", "EXPLAIN ANALYZE "].map(|prefix| format!("{prefix}{statement}")));
    }
    check_rejected(&server.client(), &queries).await?;
    ensure!(std::fs::read_dir(&dir)?.count() == 1, "a query created a file");
    Ok(())
}

async fn check_oversized_queries(client: &TestClient) -> Result<()> {
    let nest = |open: &str, inner: &str, close: &str| {
        format!("{}{inner}{}", open.repeat(5_000), close.repeat(5_000))
    };
    let mut queries = vec![
        format!("SELECT {}", nest("(", "1", ")")),
        format!("SELECT {}", nest("abs(", "1", ")")),
        format!("SELECT {}", nest("ARRAY[", "1", "]")),
        format!("SELECT {}", nest("CASE WHEN true THEN ", "1", " END")),
        nest("SELECT * FROM (", "SELECT 1", ") AS t"),
        format!("SELECT '{}'", "x".repeat(300 * 1024)),
        // The optimizer would double these at every level.
        format!("SELECT {}time_ns{} FROM logs", "coalesce(".repeat(24), ", 0) + 1".repeat(24)),
        format!(
            "SELECT * FROM {}(SELECT time_ns AS x FROM logs){} WHERE x > 0",
            "(SELECT x + x + x + x AS x FROM ".repeat(14),
            ")".repeat(14)
        ),
        format!("SELECT 1 FROM logs GROUP BY CUBE ({}line)", "time, ".repeat(24)),
        // Rewrites would copy these.
        format!("SELECT {}line{} FROM logs", "(SELECT key FROM json_each(".repeat(14), "))".repeat(14)),
        format!("SELECT {}1{}", "(SELECT DISTINCT ON (1, 1, 1, 1, 1, 1) ".repeat(10), ")".repeat(10)),
        format!("SELECT {}1{}", "ARRAY(SELECT ".repeat(14), ")".repeat(14)),
        format!("SELECT concat({}1) GROUP BY {}1", "1, ".repeat(20_000), "1, ".repeat(20_000)),
        (1..30).fold("SELECT * FROM (SELECT time_ns AS x0 FROM logs) t0".to_owned(), |query, n| {
            format!("{query}, LATERAL (SELECT x{0} + x{0} AS x{n}) t{n}", n - 1)
        }),
    ];
    let huge_values = [
        "SELECT repeat('x', 2000000000)",
        "SELECT length(repeat(repeat('x', 40000), 40000))",
        "SELECT max(repeat(line, 10000000)) FROM logs",
        "SELECT lpad('x', 2000000000, 'y')",
        "SELECT rpad('x', 2000000000)",
        "SELECT replace(repeat('x', 40000), 'x', repeat('y', 40000))",
        "SELECT array_repeat(1, 2000000000)",
        "SELECT range(1, 2000000000)",
        "SELECT generate_series(1, 2000000000)",
        "SELECT count(*) FROM generate_series(1, 1000000000000)",
        "SELECT repeat('x', 100000) FROM range(8192)",
        "SELECT line ~ repeat('\\w', 2000000 + time_ns % 2) FROM logs",
        "SELECT jsonb_pretty(repeat('[', 99) || repeat('1,', 100000) || '1' || repeat(']', 99))",
        "SELECT string_agg(line, ',') OVER () FROM logs",
        "SELECT strpos((SELECT string_agg(repeat(line, 100), ',') FROM logs), line) FROM logs",
    ];
    queries.extend(huge_values.map(str::to_owned));
    check_rejected(client, &queries).await?;

    // Planning these must not take exponential time.
    let joins: String = (1..20).map(|n| format!(" FULL JOIN (SELECT 1 AS id) t{n} USING (id)")).collect();
    let nullifs = format!(
        "{}time_ns % 2 * interval '1 hour'{}",
        "nullif(".repeat(26),
        ", interval '1 day')".repeat(26)
    );
    for query in [
        format!("SELECT id FROM (SELECT 1 AS id) t0{joins}"),
        format!("SELECT {nullifs} FROM logs"),
        format!("SELECT time_ns{} FROM logs", " / 3::numeric".repeat(30)),
    ] {
        query_rows(client, &query).await?;
    }

    // The parser builds these chains in a loop, so its recursion limit does not apply to their depth.
    for (query, expected) in [
        (format!("SELECT 0{}", "+1".repeat(100_000)), 100_000),
        (format!("SELECT 1{}", "::int".repeat(40_000)), 1),
        (format!("SELECT 1 WHERE true{}", " OR false".repeat(25_000)), 1),
        (format!("SELECT 1{}", " UNION SELECT 1".repeat(15_000)), 1),
    ] {
        let response = send_query(client, &query, &[]).await.with_context(|| format!("{query:.100}"))?;
        let is_correct = response.json()?["data"]["rows"] == json!([[expected]]);
        ensure!(is_correct || is_rejection(&response), "{query:.100}: {:.300}", response.text());
    }
    Ok(())
}

async fn check_tenant_isolation(server: &SingleProcess) -> Result<()> {
    let tenant = |name: &str| server.client().with_tenant(name);
    write_logs(&tenant("red"), "red", 1, 3).await?;
    write_logs(&tenant("blue"), "blue", 1, 5).await?;
    tenant("red").import("only_red 1").await?;
    tenant("red").request("PUT", "/api/v1/tags/owners", "service,team\nred,storefront\n").await?.success()?;

    let lines = "SELECT service_name, count(*) FROM logs GROUP BY 1";
    assert_eq!(query_rows(&tenant("red"), lines).await?, json!([["red", 3]]));
    assert_eq!(query_rows(&tenant("blue"), lines).await?, json!([["blue", 5]]));
    for query in [
        "SELECT count(*) FROM samples WHERE name = 'only_red'",
        "SELECT count(*) FROM promql('only_red', now())",
        "SELECT count(*) FROM information_schema.tables WHERE table_name = 'owners'",
    ] {
        assert_eq!(query_rows(&tenant("red"), query).await?, json!([[1]]), "{query}");
        assert_eq!(query_rows(&tenant("blue"), query).await?, json!([[0]]), "{query}");
    }
    check_rejected(&tenant("blue"), &["SELECT * FROM tables.owners".to_owned()]).await?;
    check_rejected(&tenant("red|blue"), &[lines.to_owned()]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn queries_are_read_only_bounded_and_confined_to_their_tenant() -> Result<()> {
    let server = SingleProcess::builder(BINARY).flags(["--shards=4"]).start().await?;
    let client = server.client();
    write_logs(&client, "shop", 2, 5).await?;
    check_only_queries_run(&server).await?;
    check_oversized_queries(&client).await?;
    check_tenant_isolation(&server).await?;
    assert_eq!(query_rows(&client, "SELECT count(*) FROM logs WHERE line <> ''").await?, json!([[10]]));
    Ok(())
}

async fn check_memory_limit(client: &TestClient) -> Result<()> {
    let is_memory_error =
        |response: &HttpResponse| response.status == 422 && response.text().contains("memory");
    let join = format!(
        "{PAIRS}, triples AS (SELECT pair || line AS triple FROM pairs CROSS JOIN logs) \
         SELECT count(*) FROM triples a JOIN triples b ON a.triple = b.triple"
    );
    let response = send_query(client, &join, &[]).await?;
    ensure!(is_memory_error(&response), "status {}: {}", response.status, response.text());

    let sort = "SELECT value FROM generate_series(1, 3000000) ORDER BY value % 1000 OFFSET 2999999";
    assert_eq!(query_rows(client, sort).await?, json!([[2_999_999]]));
    let plan = query_rows(client, &format!("EXPLAIN ANALYZE {sort}")).await?.to_string();
    ensure!(
        plan.contains("spill_count=") && !plan.contains("spill_count=0"),
        "the sort did not spill: {plan}"
    );

    for query in [
        "SELECT count(*) FROM (SELECT pair FROM pairs GROUP BY pair) AS grouped",
        "SELECT max(place) FROM (SELECT row_number() OVER (ORDER BY pair) AS place FROM pairs) AS sorted",
    ] {
        let response = send_query(client, &format!("{PAIRS} {query}"), &[]).await?;
        let is_correct = response.json()?["data"]["rows"] == json!([[1_000_000]]);
        ensure!(is_correct || is_memory_error(&response), "{query}: {} {}", response.status, response.text());
    }
    Ok(())
}

/// Returns the CPU time of a process in hundredths of a second.
fn cpu_ticks(pid: u32) -> Result<u64> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat"))?;
    let (_, fields) = stat.rsplit_once(')').context("no process name")?;
    let mut ticks = 0;
    for field in fields.split_whitespace().skip(11).take(2) {
        ticks += field.parse::<u64>()?;
    }
    Ok(ticks)
}

async fn check_timeout(client: &TestClient, pid: u32) -> Result<()> {
    let endless = "SELECT count(*) FROM logs a, logs b, logs c, logs d \
                   WHERE a.time_ns % 7 + b.time_ns % 7 + c.time_ns % 7 + d.time_ns % 7 = 99";
    let started = Instant::now();
    let response = send_query(client, endless, &[("timeout", "500ms")]).await?;
    ensure!(response.json()?["errorType"] == "timeout", "{}", response.text());
    ensure!(started.elapsed() < Duration::from_secs(15), "the timeout took {:?}", started.elapsed());
    eventually(Duration::from_secs(20), || async {
        let before = cpu_ticks(pid)?;
        tokio::time::sleep(Duration::from_millis(500)).await;
        ensure!(cpu_ticks(pid)? - before < 5, "the query is still running");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak test: sorts and joins millions of rows, which times out without optimization"]
async fn expensive_queries_spill_or_fail_while_writes_continue() -> Result<()> {
    let mut server =
        SingleProcess::builder(BINARY).flags(["--shards=4", "--memory-limit=256MiB"]).start().await?;
    let client = server.client();
    write_logs(&client, "shop", 10, 100).await?;

    let is_done = AtomicBool::new(false);
    let queries = async {
        check_memory_limit(&client).await?;
        is_done.store(true, Ordering::Relaxed);
        anyhow::Ok(())
    };
    let writes = async {
        let mut count = 0_u64;
        while !is_done.load(Ordering::Relaxed) {
            client.import(&format!("probe{{number=\"{count}\"}} 1")).await?;
            count += 1;
        }
        anyhow::Ok(count)
    };
    let ((), written) = tokio::try_join!(queries, writes)?;
    check_timeout(&client, server.process().pid()).await?;
    assert_eq!(
        query_rows(&client, "SELECT count(*) FROM samples WHERE name = 'probe'").await?,
        json!([[written]])
    );
    Ok(())
}
