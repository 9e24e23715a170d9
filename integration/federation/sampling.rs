//! Tests of the warnings about traces that a member samples.

use anyhow::{Result, ensure};
use tricord_testkit::{SingleProcess, TestSpan, eventually, now_ns};

use super::{BINARY, EntryPoint, TIMEOUT, header, local_member, remote_member};

const TRACE_ID: &str = "000000000000000000000000000000a1";
const WARNING: &str = "the sampling rules in cluster us dropped a part of trace";

#[tokio::test(flavor = "multi_thread")]
async fn lookup_names_the_member_that_dropped_its_part() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let file = dir.path().join("rules.yaml");
    std::fs::write(
        &file,
        "rules: [{name: errors, match: '{status = error}', keep: 1}, {name: rest, keep: 0}]",
    )?;
    let flags = [format!("--trace-rules={}", file.display()), "--proxy-enable-admin-api".to_owned()];
    let member = SingleProcess::builder(BINARY).flags(flags).start().await?;

    let start_ns = now_ns() - 4 * 86_400_000_000_000;
    let span = |id: u64| TestSpan::new(TRACE_ID, id, "call", start_ns, start_ns + 1000).with_parent(id - 1);
    member.client().export_spans(&[("service.name", "web")], &[span(1)]).await?;
    member.client().flush().await?;

    let entry = EntryPoint::start(&[local_member("eu"), remote_member("us", &[&member])], &[]).await?;
    let client = entry.client();
    client.export_spans(&[("service.name", "pay")], &[span(2).with_error(true)]).await?;

    eventually(TIMEOUT, || async {
        for path in ["/tempo/api/v2/traces", "/jaeger/api/traces"] {
            let response = client.get(&format!("{path}/{TRACE_ID}"), &[]).await?.success()?;
            ensure!(header(&response, "x-tricord-warning").contains(WARNING), "{path}: no warning header");
            ensure!(response.text().contains(WARNING), "{path}: {}", response.text());
        }
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn counts_of_spans_have_the_warnings_of_the_members() -> Result<()> {
    const SAMPLED: &str = "cluster us: a Jaeger sampler";
    const OUTAGE: &str = "shard was unavailable";

    let member = SingleProcess::start(BINARY).await?;
    let now_s = now_ns() / 1_000_000_000;
    for (cause, time_s) in [("root_sampled", now_s), ("outage_intervals", now_s - 3 * 86_400)] {
        member.client().import(&format!("traces_spanmetrics_{cause}_total 1 {time_s}000\n")).await?;
    }
    let start_ns = now_ns() - 60_000_000_000;
    let span = TestSpan::new(TRACE_ID, 1, "call", start_ns, start_ns + 1000);
    member.client().export_spans(&[("service.name", "web")], &[span]).await?;

    let entry = EntryPoint::start(&[local_member("eu"), remote_member("us", &[&member])], &[]).await?;
    let client = entry.client();

    let mut cases = vec![
        ("/api/v1/query", ("query", "sum(rate(traces_spanmetrics_calls_total[4d]))"), OUTAGE, true),
        ("/api/v1/query", ("query", "sum(rate(traces_spanmetrics_calls_total[5m]))"), OUTAGE, false),
        ("/api/v1/query", ("query", "traces_spanmetrics_calls_total[5m]"), SAMPLED, true),
        ("/api/v1/query", ("query", r#"traces_spanmetrics_calls_total{__cluster__="eu"}"#), SAMPLED, false),
        ("/api/v1/query", ("query", "up"), SAMPLED, false),
        ("/tempo/api/metrics/query_range", ("q", "{} | rate()"), SAMPLED, true),
        ("/api/v1/services", ("clusters", "us"), SAMPLED, true),
    ];
    if cfg!(feature = "sql") {
        cases.push(("/api/v1/sql", ("query", "SELECT count(*) FROM spans"), SAMPLED, true));
    }

    for (path, parameter, warning, is_expected) in cases {
        eventually(TIMEOUT, || async {
            let response = client.get(path, &[parameter]).await?.success()?;
            let text = format!("{} {}", header(&response, "x-tricord-warning"), response.text());
            ensure!(text.contains(warning) == is_expected, "{path} {parameter:?}: {text}");
            Ok(())
        })
        .await?;
    }
    Ok(())
}
