//! Tests of data that several servers of a federation have.

use anyhow::{Result, ensure};
use serde_json::json;
use tricord_runtime::now_ms;
use tricord_testkit::{SingleProcess, TestSpan, now_ns};

use super::{BINARY, EntryPoint, header, local_member, remote_member};

const TRACE_ID: &str = "000000000000000000000000000000a1";

#[tokio::test(flavor = "multi_thread")]
async fn span_in_two_members_is_returned_once() -> Result<()> {
    let mut remote = SingleProcess::start(BINARY).await?;
    let mut tempo = remote_member("old", &[&remote]);
    tempo["kind"] = "tempo".into();
    tempo["urls"] = json!([remote.client().url("/tempo")]);
    let entry = EntryPoint::start(&[local_member("hq"), tempo], &[]).await?;

    // The first span has its attributes in another order. The second differs in a value, so it is no copy.
    let start_ns = now_ns() - 1_000_000_000;
    let span = |id: u64| TestSpan::new(TRACE_ID, id, "call", start_ns, start_ns + 1000).with_parent(id - 1);
    for (client, attributes) in
        [(entry.client(), [("a", "1"), ("b", "2")]), (remote.client(), [("b", "2"), ("a", "1")])]
    {
        let spans = [span(1).with_attributes(&attributes), span(2).with_attributes(&attributes[..1])];
        client.export_spans(&[("service.name", "web")], &spans).await?;
    }

    let trace = entry.client().get_json(&format!("/jaeger/api/traces/{TRACE_ID}"), &[]).await?;
    ensure!(trace["data"][0]["spans"].as_array().map(Vec::len) == Some(3), "{trace}");

    let [start, end] = [-60, 60].map(|offset_s: i64| (now_ms() / 1000 + offset_s).to_string());
    let parameters = [("q", "{} | count_over_time()"), ("start", start.as_str()), ("end", end.as_str())];
    let count = entry.client().get("/tempo/api/metrics/query", &parameters).await?.success()?;
    ensure!(header(&count, "x-tricord-warning").contains("counts once for each"), "{:?}", count.headers);

    // A summary needs the member even if the query excludes it.
    let search = [("q", r#"{ resource.__cluster__ = "hq" }"#), parameters[1], parameters[2]];
    let found = entry.client().get_json("/tempo/api/search", &search).await?;
    ensure!(found["traces"][0]["serviceStats"]["web"]["spanCount"] == 3, "{found}");

    remote.kill().await?;
    let found = entry.client().get("/tempo/api/search", &search).await?.success()?;
    let warning = header(&found, "x-tricord-warning");
    ensure!(warning.contains("no span matches: partial result: cluster old is unavailable"), "{warning}");

    // A search that has already missed the member also warns about its summaries.
    let search = [("q", "{}"), ("partial_response", "allow"), parameters[1], parameters[2]];
    let found = entry.client().get("/tempo/api/search", &search).await?.success()?;
    ensure!(header(&found, "x-tricord-warning").contains("no span matches"), "{:?}", found.headers);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn prometheus_replica_fills_the_gap_of_the_other() -> Result<()> {
    let (first, mut second) = tokio::try_join!(SingleProcess::start(BINARY), SingleProcess::start(BINARY))?;
    let end_ms = now_ms();
    let line = |minutes: i64, offset_ms: i64| {
        format!("queue {} {}\n", if minutes == 5 { 900 } else { 20 }, end_ms - minutes * 60_000 + offset_ms)
    };
    first.client().import(&[9, 8, 7, 3, 2, 1].map(|minutes| line(minutes, 0)).concat()).await?;
    second.client().import(&[9, 8, 7, 6, 5, 4, 3, 2, 1].map(|minutes| line(minutes, 7_000)).concat()).await?;

    let mut pair = remote_member("pair", &[&first, &second]);
    pair["kind"] = "prometheus".into();
    let entry = EntryPoint::start(&[pair], &[]).await?;
    let client = entry.client();
    ensure!(client.value("max_over_time(queue[30m])", None).await? == 900.0);
    ensure!(client.value("count_over_time(queue[30m])", None).await? == 9.0);

    second.kill().await?;
    let response = client.get_json("/api/v1/query", &[("query", "queue")]).await?;
    ensure!(response["warnings"].to_string().contains("only 1 of 2 replicas"), "{response}");
    Ok(())
}
