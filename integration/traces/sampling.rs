//! Tests of rule-based sampling of old traces. Kept traces are complete, lookups of dropped traces report the
//! reason, and span counts are preserved.

use std::fs;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tricord_testkit::{Client, Single, eventually};

use crate::traces::apis::now_ns;

const BINARY: &str = env!("CARGO_BIN_EXE_tricord");
const LIMIT: Duration = Duration::from_secs(60);
const TRACES: u64 = 800;
const SPANS: u64 = 3;
/// Traces that the test pins with a query.
const PINNED: std::ops::Range<u64> = 100..120;
const RULES: &str = "\
rules:
  - { name: errors, match: '{status = error}', keep: 1 }
  - { name: rest, keep: 0.2 }
";

/// Returns a trace ID with pseudorandom low bits, like the IDs that SDKs generate.
fn id(trace: u64) -> String {
    let mixed = |salt: u64| {
        let mut number = trace.wrapping_add(salt).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        number = (number ^ number >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        number = (number ^ number >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        number ^ number >> 31
    };
    format!("{:016x}{:016x}", mixed(1) | 1, mixed(1000) | 1)
}

fn fails(trace: u64) -> bool {
    trace.is_multiple_of(20)
}

/// Returns an OTLP request with `count` traces of three spans each, starting 500 ms apart.
fn traces(from: u64, count: u64, start_ns: u64) -> String {
    let span = |trace: u64, at: u64| {
        let start = start_ns + trace * 500_000_000 + at;
        json!({
            "traceId": id(trace), "spanId": format!("{:016x}", at + 1), "name": format!("step {at}"), "kind": 2,
            "parentSpanId": if at == 0 { String::new() } else { format!("{at:016x}") },
            "startTimeUnixNano": start.to_string(), "endTimeUnixNano": (start + 1_000_000).to_string(),
            "status": { "code": if fails(trace) && at == 2 { 2 } else { 0 } },
            "attributes": [{ "key": "size", "value": { "intValue": "7" } }],
        })
    };
    let spans: Vec<Value> =
        (from..from + count).flat_map(|trace| (0..SPANS).map(move |at| span(trace, at))).collect();
    let resource = json!({ "attributes": [{ "key": "service.name", "value": { "stringValue": "shop" } }] });
    json!({ "resourceSpans": [{ "resource": resource, "scopeSpans": [{ "spans": spans }] }] }).to_string()
}

/// Returns the number of spans that match `filter` in the hour from `start_ns`, and the response's message.
async fn counted(client: &Client, filter: &str, start_ns: u64) -> Result<(f64, String)> {
    let start_s = start_ns / 1_000_000_000;
    let (start, end) = ((start_s - 60).to_string(), (start_s + 3600).to_string());
    let query = format!("{filter} | count_over_time()");
    let asked = [("q", query.as_str()), ("start", &start), ("end", &end), ("step", "60s")];
    let answer = client.get("/tempo/api/metrics/query_range", &asked).await?.success()?.json()?;
    let samples = answer["series"][0]["samples"].as_array().context("no series")?;
    let sum = samples.iter().filter_map(|sample| sample["value"].as_f64()).sum();
    Ok((sum, answer["message"].as_str().unwrap_or_default().to_owned()))
}

/// Returns the numbers of kept and dropped traces, and whether every trace with an error was kept. Kept
/// traces must be complete.
async fn kept(client: &Client) -> Result<(u64, u64, bool)> {
    let (mut whole, mut left_out, mut has_errors) = (0, 0, true);
    for trace in 0..TRACES {
        let answer = client.get(&format!("/tempo/api/v2/traces/{}", id(trace)), &[]).await?;
        if answer.status == 404 {
            ensure!(answer.text().contains("left out by the rules"), "{}", answer.text());
            left_out += 1;
            has_errors &= !fails(trace);
            continue;
        }
        let found = answer.success()?.json()?;
        let resources = found["trace"]["resourceSpans"].as_array().context("no spans")?;
        let scopes = resources.iter().flat_map(|of| of["scopeSpans"].as_array().into_iter().flatten());
        let spans: usize = scopes.filter_map(|of| of["spans"].as_array()).map(Vec::len).sum();
        ensure!(spans as u64 == SPANS, "a trace has {spans} spans");
        whole += 1;
    }
    Ok((whole, left_out, has_errors))
}

async fn head_share(client: &Client) -> Result<Value> {
    let answer = client.get("/sampling", &[("service", "shop")]).await?.success()?.json()?;
    ensure!(answer["strategyType"] == "PROBABILISTIC", "{answer}");
    Ok(answer["probabilisticSampling"]["samplingRate"].clone())
}

#[tokio::test(flavor = "multi_thread")]
async fn old_traces_are_sampled_and_their_counts_stay() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let file = dir.path().join("rules.yaml");
    fs::write(&file, RULES)?;
    let flags = [
        format!("--trace-rules={}", file.display()),
        "--proxy-enable-admin-api=true".to_owned(),
        // The WAL is retained until span metrics have counted its spans.
        "--querier-span-metrics-interval=1s".to_owned(),
    ];
    let mut tricord = Single::builder(BINARY).flags(flags).start().await?;
    let client = tricord.client();
    let json = [("Content-Type", "application/json")];
    // Write old traces at noon three days ago, and a few recent traces.
    let day_ns = 86_400_000_000_000;
    let (old_ns, new_ns) = (now_ns() / day_ns * day_ns - 3 * day_ns + day_ns / 2, now_ns() - 600_000_000_000);
    client.post("/v1/traces", &json, traces(0, TRACES, old_ns)).await?.success()?;
    client.post("/v1/traces", &json, traces(TRACES, 20, new_ns - TRACES * 500_000_000)).await?.success()?;
    // Pin ten seconds of traces.
    let (start_s, end_s) =
        (old_ns / 1_000_000_000 + PINNED.start / 2, old_ns / 1_000_000_000 + PINNED.end / 2);
    let (start_s, end_s) = (start_s.to_string(), end_s.to_string());
    let pin = async |query| {
        client.post_form("/api/v1/traces/pin", &[("q", query), ("start", &start_s), ("end", &end_s)]).await
    };
    ensure!(pin("{} | rate()").await?.status == 400);
    pin("{name = \"step 1\"}").await?.success()?;
    // Only flushed windows are sampled, and windows stay in memory for several minutes. A graceful restart
    // flushes them.
    tricord.terminate().await?;
    tricord.restart().await?;

    let is_sampled = || async {
        let metrics = client.get("/metrics", &[]).await?.success()?.text();
        let of = |line: &&str| line.starts_with("tricord_querier_sampled_traces_total");
        let counts =
            metrics.lines().filter(of).filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok());
        let all: u64 = counts.sum();
        ensure!(all == TRACES, "{all} traces are judged");
        Ok(())
    };
    eventually(LIMIT, is_sampled).await?;
    for trace in PINNED {
        client.get(&format!("/tempo/api/v2/traces/{}", id(trace)), &[]).await?.success()?;
    }
    let (whole, left_out, has_errors) = kept(&client).await?;
    ensure!(has_errors, "a trace that failed is gone");
    // Expect 40 traces with errors, 20 pinned traces, and about a fifth of the rest.
    ensure!((145..275).contains(&whole) && whole + left_out == TRACES, "{whole} traces are whole");

    // The same traces remain after the dropped ones are removed from disk, and after a restart.
    eventually(LIMIT, || async {
        // Cleaning fails until the WAL entries of these traces are no longer needed.
        client.post("/api/v1/admin/tsdb/clean_tombstones", &[], String::new()).await?.success()
    })
    .await?;
    ensure!(kept(&client).await? == (whole, left_out, true), "cleaning has changed what is kept");
    tricord.terminate().await?;
    tricord.restart().await?;
    ensure!(kept(&client).await? == (whole, left_out, true), "a restart has changed what is kept");

    // Counts from roll-ups are exact. Counts that need the spans are estimates, and the response reports
    // that.
    ensure!(counted(&client, "{}", old_ns).await? == ((TRACES * SPANS) as f64, String::new()));
    let roots = "{nestedSetParent < 0 && resource.service.name = \"shop\"}";
    ensure!(counted(&client, roots, old_ns).await? == (TRACES as f64, String::new()));
    let (estimate, message) = counted(&client, "{span.size = 7}", old_ns).await?;
    let wrong = (estimate / (TRACES * SPANS) as f64 - 1.0).abs();
    ensure!(wrong < 0.5 && message.contains("estimated"), "{estimate}: {message:?}");
    ensure!(counted(&client, "{span.size = 7}", new_ns).await? == ((20 * SPANS) as f64, String::new()));

    // The head sampling rate for SDKs follows the rule file. It is 1 while a rule keeps all errors, because
    // an SDK decides before it knows whether a trace will fail.
    ensure!(head_share(&client).await? == 1.0);
    fs::write(&file, "rules: [{ name: all, keep: 0.5 }]")?;
    eventually(LIMIT, || async {
        let share = head_share(&client).await?;
        ensure!(share == 0.5, "{share}");
        Ok(())
    })
    .await
}
