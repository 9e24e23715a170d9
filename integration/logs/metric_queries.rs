//! LogQL metric queries return the same results from memory, where entire lines are parsed, and from disk,
//! where only the required columns are read.

use std::time::SystemTime;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tricord_testkit::{SingleProcess, TestClient, TestStream};

use crate::BINARY;

const SECOND_NS: i64 = 1_000_000_000;
const LINES: i64 = 4_000;

/// Returns request log line `n` as logfmt or JSON. In some JSON lines, `took` is not a number. The stream
/// `taken` also has a `took` label, which collides with the extracted field.
fn line(line_format: &str, n: i64) -> String {
    let (path, took) = (["/", "/cart", "/pay"][n as usize % 3], n * 7919 % 3600);
    let (bytes, cost) = (n * 104_729 % 9_000_000, format!("{}.{:02}", n % 90, n * 31 % 100));
    let took_json = if n % 50 == 7 { "\"never\"".to_owned() } else { took.to_string() };
    match line_format {
        "logfmt" => format!(
            "msg=\"served {n} times\" path={path} took={took} spent={cost}s size={bytes}B cost={cost} user=u{}",
            n % 700
        ),
        _ => format!(
            r#"{{"msg":"served {n} times","path":"{path}","took":{took_json},"spent":"{took}ms","size":"{bytes}","cost":-{cost},"user":"u{}"}}"#,
            n % 700
        ),
    }
}

const QUERIES: [&str; 18] = [
    r#"sum by (path) (count_over_time({form="json"} | json path="path", ms="took" | ms > 2000 | __error__="" [1h]))"#,
    r#"sum by (path) (count_over_time({form="json"} | json | took >= 100 and took < 2000 | path != "/" | __error__="" [1h]))"#,
    r#"sum by (path) (count_over_time({form="json"} | json | spent > 1s | __error__="" [1h]))"#,
    r#"sum by (path) (sum_over_time({form="json"} | json | unwrap took | __error__="" [1h]))"#,
    r#"sum by (path) (sum_over_time({form="json"} | json | spent < 3s | unwrap duration(spent) [1h]))"#,
    r#"sum(sum_over_time({form="json"} | json | unwrap cost [1h]))"#,
    r#"max by (path) (max_over_time({form="json"} | json cost, path | unwrap cost | cost < -1.5 [10m]))"#,
    r#"sum by (a) (sum_over_time({form="json"} | json a="took", b="took" | b > 10 | unwrap b | __error__="" [1h]))"#,
    r#"sum by (path) (count_over_time({form="logfmt"} | logfmt | size > 4MB [1h]))"#,
    r#"sum by (path) (sum_over_time({form="logfmt"} | logfmt path, took | unwrap took [10m]))"#,
    r#"sum by (path) (sum_over_time({form="logfmt"} | logfmt | unwrap duration_seconds(spent) [10m]))"#,
    r#"sum by (path) (sum_over_time({form="logfmt"} | logfmt | unwrap bytes(size) | size > 1KB [1h]))"#,
    r#"quantile_over_time(0.9, {form="logfmt"} | logfmt | unwrap cost [1h]) by (path)"#,
    r#"sum by (user) (count_over_time({form="logfmt"} | logfmt | took > 3500 or path = "/" [1h]))"#,
    r#"sum by (path) (count_over_time({form="taken"} | json | took > 5 [1h]))"#,
    r#"sum by (path) (sum_over_time({form="taken"} | json | unwrap took_extracted | __error__="" [1h]))"#,
    r#"sum by (path) (sum_over_time({form=~".+"} |= "9" | json | unwrap took | __error__="" [1h]))"#,
    r#"sum by (path) (last_over_time({form="json"} | json | unwrap size [1h]))"#,
];

async fn run_queries(client: &TestClient, end_ns: i64) -> Result<Vec<Value>> {
    let mut results = Vec::new();
    for query in QUERIES {
        let time = end_ns.to_string();
        let response = client.get("/loki/api/v1/query", &[("query", query), ("time", &time)]).await?;
        let response: Value = serde_json::from_str(&response.success().context(query)?.text())?;
        ensure!(response["data"]["result"][0]["value"][1].is_string(), "{query}: {response}");
        results.push(response["data"]["result"].clone());
    }
    Ok(results)
}

#[tokio::test(flavor = "multi_thread")]
async fn metric_queries_match_between_memory_and_disk() -> Result<()> {
    let single = SingleProcess::start(BINARY).await?;
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH)?.as_secs() as i64;
    let first_ns = (now - 3_000) * SECOND_NS;
    let streams = ["json", "logfmt", "taken"].map(|line_format| {
        let mut labels = vec![("form", line_format)];
        if line_format == "taken" {
            labels.push(("took", "6"));
        }
        let lines = (0..LINES).map(|n| (first_ns + n * SECOND_NS / 2, line(line_format, n)));
        TestStream::new(&labels).with_lines(lines)
    });
    let client = single.client();
    client.push_logs(&streams).await?;

    let end_ns = first_ns + LINES * SECOND_NS / 2;
    let before = run_queries(&client, end_ns).await?;
    // Compute one result independently, in case both read paths have the same bug.
    let expected = (0..LINES).filter(|n| n % 50 != 7 && n * 7919 % 3600 > 2000 && n % 3 == 1).count();
    let series =
        before[0].as_array().into_iter().flatten().find(|series| series["metric"]["path"] == "/cart");
    let count = series.and_then(|pair| pair["value"][1].as_str()?.parse::<usize>().ok());
    ensure!(count == Some(expected), "expected {expected} lines for /cart: {}", before[0]);

    for operation in ["flush", "merge"] {
        client.post(&format!("/api/v1/admin/{operation}"), &[], "").await?.success()?;
        for ((query, before), after) in QUERIES.iter().zip(&before).zip(run_queries(&client, end_ns).await?) {
            ensure!(*before == after, "after {operation}, {query}:\n{before}\n{after}");
        }
    }
    Ok(())
}
