//! Tests of profiles in SQL and in the MCP tool `get_profile`.

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tricord_runtime::now_ms;
use tricord_testkit::{SingleProcess, TestClient, TestProfile};

use crate::BINARY;
use crate::mcp::McpClient;

const UPLOAD_ID: &str = "01234567-89ab-cdef-0123-456789abcdef";
const SPAN_ID: &str = "00000000000000a1";

/// Writes a CPU profile of `cart` at `start_ms`, and the other profiles ten minutes later.
async fn write_profiles(client: &TestClient, start_ms: i64) -> Result<()> {
    let later_ms = start_ms + 600_000;
    let old = TestProfile::cpu(start_ms).with_id(UPLOAD_ID).with_stacks("main;sort@a.py:7 90\nmain;hash 10");
    let new = TestProfile::cpu(later_ms)
        .with_stacks("main;sort@a.py:7 60")
        .with_labeled_stacks("main;hash 40", &[("span_id", SPAN_ID)]);
    for (service, pod, profile) in [
        ("cart", "a", old),
        ("cart", "b", new),
        ("cart", "b", TestProfile::heap(later_ms).with_stacks("main;load 100")),
        ("cart", "b", TestProfile::heap(later_ms + 10_000).with_stacks("main;load 300")),
        ("pay", "c", TestProfile::cpu(later_ms).with_generated_stacks(1, 500, 0)),
    ] {
        client.push_profile(&[("service_name", service), ("pod", pod)], &profile).await?;
    }
    Ok(())
}

async fn check_sql(client: &TestClient, start_ms: i64) -> Result<()> {
    let (cpu, heap, start_ns) = (TestProfile::CPU, TestProfile::HEAP, start_ms * 1_000_000);
    let stacks = |query: &str, length_s: i64| {
        format!("profile_stacks('{query}', {}, {})", start_ms / 1000, start_ms / 1000 + length_s)
    };
    let cart = format!("{cpu}{{service_name=\"cart\"}}");
    let count = |condition: &str| format!("SELECT count(*) FROM profiles WHERE {condition}");
    let columns = "duration_ns, service_name, profile_type, profile_id, total, labels->>'pod'";
    let cases = [
        (
            format!("SELECT {columns} FROM profiles WHERE time_ns = {start_ns}"),
            json!([[10_000_000_000_u64, "cart", cpu, UPLOAD_ID, 100, "a"]]),
        ),
        (count("true"), json!([[5]])),
        (count(&format!("time_ns > {start_ns}")), json!([[4]])),
        (count("time > now() - interval '15 minutes' AND service_name IN ('cart', 'x')"), json!([[3]])),
        (count("time > now() AND time < now() - interval '1 hour'"), json!([[0]])),
        (count("profile_type LIKE 'memory:%'"), json!([[2]])),
        (count("(labels->>'pod') = 'c' AND (labels->>'__profile_type__') IS NULL"), json!([[1]])),
        (count(&format!("profile_id = '{UPLOAD_ID}'")), json!([[1]])),
        (count("profile_id = 'none'"), json!([[0]])),
        (
            format!("SELECT stack, function, file, line, value FROM {} ORDER BY 1", stacks(&cart, 900)),
            json!([["main;hash", "hash", null, null, 50], ["main;sort", "sort", "a.py", 7, 150]]),
        ),
        (format!("SELECT sum(value) FROM {}", stacks(&cart, 599)), json!([[100]])),
        (format!("SELECT function, value FROM {}", stacks(heap, 900)), json!([["load", 200]])),
        (
            format!(
                "SELECT sum(total) = (SELECT sum(value) FROM {}) FROM profiles WHERE profile_type = '{cpu}'",
                stacks(cpu, 900)
            ),
            json!([[true]]),
        ),
    ];
    for (query, expected) in cases {
        let data = client.api("/api/v1/sql", &[("query", query.as_str())]).await?;
        assert_eq!(data["rows"], expected, "{query}");
    }
    let other_tenant = client.clone().with_tenant("other");
    let data = other_tenant.api("/api/v1/sql", &[("query", count("true").as_str())]).await?;
    assert_eq!(data["rows"], json!([[0]]));
    for invalid in ["{}", "{pod="] {
        let query = format!("SELECT * FROM {}", stacks(invalid, 900));
        let response = client.post_form("/api/v1/sql", &[("query", query.as_str())]).await?;
        ensure!(response.status == 400, "{query}: {}", response.text());
    }
    Ok(())
}

async fn check_mcp(client: &McpClient, start_ms: i64) -> Result<()> {
    let (cart, middle_ms) = (json!({"service": "cart"}), start_ms + 300_000);
    let sort = json!({"name": "sort", "file": "a.py", "line": 7, "self": 150, "total": 150, "share": 0.75});
    let diff =
        json!({"service": "cart", "start": middle_ms, "baseline_start": start_ms, "baseline_end": middle_ms});
    let growth =
        json!({"path": "hash < main", "self": 40, "share": 0.4, "baseline_self": 10, "baseline_share": 0.1});
    // The span is within its profile, which started before this range.
    let span_ms = start_ms + 605_000;
    let span = json!({"service": "cart", "span_id": SPAN_ID, "start": span_ms, "end": span_ms + 1000});
    let cases: [(Value, &str, Value); 11] = [
        (json!({}), "/types/1/services", json!(["cart", "pay"])),
        (cart.clone(), "/functions/0", sort),
        (cart.clone(), "/hot_paths/0/path", json!("sort < main")),
        (cart, "/other_types", json!([TestProfile::HEAP])),
        (json!({"service": "cart", "type": "inuse_space"}), "/total", json!(200)),
        (json!({"service": "cart", "type": "wall"}), "/types/0/id", json!(TestProfile::HEAP)),
        (json!({"service": "un\"known"}), "/types", json!([])),
        (json!({"query": format!("{}{{pod=\"a\"}}", TestProfile::CPU)}), "/total", json!(100)),
        (span, "/total", json!(40)),
        (diff.clone(), "/functions/0/name", json!("hash")),
        (diff, "/hot_paths/0", growth),
    ];
    for (arguments, pointer, expected) in cases {
        let result = client.call("get_profile", arguments.clone()).await?;
        assert_eq!(result["data"].pointer(pointer), Some(&expected), "{arguments} {pointer}: {result}");
        ensure!(result["ui"].as_str().is_some_and(|link| link.contains("/ui/profiles?")), "{result}");
    }
    let result = client.call("get_profile", json!({"service": "cart", "span_id": "b2"})).await?;
    ensure!(result["hint"].as_str().is_some_and(|hint| hint.contains("local root")), "{result}");
    let result = client.call("get_profile", json!({"service": "pay", "max_bytes": 2048})).await?;
    ensure!(result.to_string().len() <= 2048 && result["data"]["functions"][0].is_object(), "{result}");
    ensure!(result["omitted"]["functions"].as_u64() > Some(0), "{result}");
    for arguments in [json!({"service": "cart", "query": "{}"}), json!({"query": "{pod="})] {
        let error = client.call_failing("get_profile", arguments).await?;
        client.call("get_profile", error["example"].clone()).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn sql_and_mcp_read_profiles() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let start_ms = (now_ms() / 1000 - 1200) * 1000;
    write_profiles(&server.client(), start_ms).await?;
    if cfg!(feature = "sql") {
        check_sql(&server.client(), start_ms).await?;
    }
    check_mcp(&McpClient::new(server.client(), &[]), start_ms).await
}
