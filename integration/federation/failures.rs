//! Members that are stopped or hang are named, and requests fail over between the addresses of a member.

use anyhow::{Result, ensure};
use tricord_testkit::{SingleProcess, TestClient, eventually};

use super::{BINARY, EntryPoint, TIMEOUT, header, query_lines, remote_member};

const MISSING_HEADER: &str = "x-tricord-missing-clusters";
const WARNING: &str = "partial result: cluster us is unavailable";

async fn start_member(value: u32) -> Result<SingleProcess> {
    let server = SingleProcess::start(BINARY).await?;
    server.client().import(&format!("orders {value}\n")).await?;
    Ok(server)
}

async fn wait_for_health(client: &TestClient, member: usize, expected: bool) -> Result<()> {
    eventually(TIMEOUT, || async {
        let status = client.get_json("/api/v1/status/federation", &[]).await?;
        ensure!(status["data"]["members"][member]["healthy"] == expected, "{status}");
        Ok(())
    })
    .await
}

async fn wait_for_sum(client: &TestClient, expected: f64) -> Result<()> {
    eventually(TIMEOUT, || async {
        let response = client.get("/api/v1/query", &[("query", "sum(orders)")]).await?.success()?;
        let sum = response.json()?["data"]["result"][0]["value"][1]
            .as_str()
            .and_then(|sum| sum.parse::<f64>().ok());
        ensure!(sum == Some(expected) && header(&response, MISSING_HEADER).is_empty(), "{}", response.text());
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn stopped_member_is_named_by_every_api() -> Result<()> {
    let (eu, mut us) = tokio::try_join!(start_member(1), start_member(2))?;
    let entry = EntryPoint::start(&[remote_member("eu", &[&eu]), remote_member("us", &[&us])], &[]).await?;
    let client = entry.client();
    wait_for_sum(&client, 3.0).await?;
    eventually(TIMEOUT, || async {
        let tail =
            client.get("/api/v1/logs/tail", &[("query", r#"{app="web"}"#), ("duration", "1s")]).await?;
        ensure!(tail.text().contains("over 15 seconds late"), "{}", tail.text());
        Ok(())
    })
    .await?;
    us.kill().await?;

    for (path, parameter, has_warning_in_body) in [
        ("/api/v1/query", ("query", "sum(orders)"), true),
        ("/api/v1/series", ("match[]", "orders"), true),
        ("/api/v1/labels", ("match[]", "orders"), true),
        ("/loki/api/v1/query_range", ("query", r#"{app="web"}"#), true),
        ("/loki/api/v1/labels", ("query", r#"{app="web"}"#), true),
        ("/jaeger/api/services", ("limit", "1"), true),
        ("/tempo/api/search", ("q", "{}"), false),
        ("/tempo/api/metrics/query_range", ("q", "{} | rate()"), true),
    ] {
        let response = client.get(path, &[parameter, ("partial_response", "allow")]).await?.success()?;
        ensure!(header(&response, MISSING_HEADER) == "us", "{path}: {:?}", response.headers);
        ensure!(header(&response, "x-tricord-missing-shards").is_empty(), "{path}: {:?}", response.headers);
        ensure!(!has_warning_in_body || response.text().contains(WARNING), "{path}: {}", response.text());
        ensure!(!response.text().contains(us.http()), "{path} reveals the address: {}", response.text());
        let denied = client.get(path, &[parameter]).await?;
        ensure!(denied.status == 503 && denied.text().contains(WARNING), "{path}: {}", denied.text());
    }
    let export = [("query", r#"{app="web"}"#), ("partial_response", "allow")];
    let trailer = client.get("/api/v1/logs/export", &export).await?.success()?.text();
    ensure!(trailer.contains(WARNING), "{trailer}");
    let absent =
        client.get("/api/v1/query", &[("query", "absent(refunds)"), ("partial_response", "allow")]).await?;
    ensure!(absent.status == 503 && absent.text().contains(WARNING), "{}", absent.text());
    // The trace may exist in the missing member, so the response is not a 404.
    let lookup = client.get("/tempo/api/v2/traces/01", &[("partial_response", "allow")]).await?;
    ensure!(lookup.status == 503 && lookup.text().contains(WARNING), "{}", lookup.text());

    for (path, parameters) in [
        ("/api/v1/query", [("query", r#"absent(refunds{__cluster__="eu"})"#), ("clusters", "")]),
        ("/api/v1/query", [("query", "sum(orders)"), ("clusters", "eu")]),
        ("/loki/api/v1/query_range", [("query", r#"{app="web", __cluster__!="us"}"#), ("clusters", "")]),
        ("/tempo/api/search", [("q", r#"{ resource.__cluster__ = "eu" }"#), ("clusters", "")]),
    ] {
        client.get(path, &parameters).await?.success()?;
    }
    let metrics = client.metrics_text().await?;
    let counter = r#"tricord_proxy_federation_requests_total{member="us",outcome="unavailable"}"#;
    ensure!(metrics.contains(counter), "{counter} is missing");

    wait_for_health(&client, 1, false).await?;
    us.restart().await?;
    wait_for_sum(&client, 3.0).await?;
    wait_for_health(&client, 1, true).await
}

#[tokio::test(flavor = "multi_thread")]
async fn hanging_member_is_named_and_then_skipped() -> Result<()> {
    let (eu, mut us) = tokio::try_join!(start_member(1), start_member(2))?;
    let mut hanging = remote_member("us", &[&us]);
    hanging["timeout"] = "1s".into();
    let entry = EntryPoint::start(&[remote_member("eu", &[&eu]), hanging], &[]).await?;
    // Without the member's timeout, the client would give up before the query's timeout of two minutes.
    let client = entry.client();
    wait_for_sum(&client, 3.0).await?;
    us.process().pause()?;

    let check_named = || async {
        let response = client
            .get("/api/v1/query", &[("query", "sum(orders)"), ("partial_response", "allow")])
            .await?
            .success()?;
        let body = response.json()?;
        ensure!(body["warnings"][0] == WARNING && body["data"]["result"][0]["value"][1] == "1", "{body}");
        ensure!(header(&response, MISSING_HEADER) == "us", "{:?}", response.headers);
        anyhow::Ok(())
    };
    check_named().await?;
    wait_for_health(&client, 1, false).await?;
    check_named().await?;

    us.process().resume()?;
    wait_for_sum(&client, 3.0).await
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_fail_over_to_the_next_address() -> Result<()> {
    // The replicas have different values, which show the address that responded.
    let (mut first, mut second, third) = tokio::try_join!(start_member(1), start_member(2), start_member(3))?;
    let entry = EntryPoint::start(&[remote_member("eu", &[&first, &second, &third])], &[]).await?;
    let client = entry.client();
    let expected = |value: u32| [format!("orders{{__cluster__=\"eu\"}} {value}")];
    ensure!(query_lines(&client, "orders").await? == expected(1));
    first.kill().await?;
    ensure!(query_lines(&client, "orders").await? == expected(2));
    second.process().pause()?;
    ensure!(query_lines(&client, "orders").await? == expected(3));
    second.process().resume()
}
