//! Old traces are sampled by rules: what these keep is whole, the rest is known to have been there, and counts stay.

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
/// Traces that a query pins.
const PINNED: std::ops::Range<u64> = 100..120;
const RULES: &str = "\
rules:
  - { name: errors, match: '{status = error}', keep: 1 }
  - { name: rest, keep: 0.2 }
";

/// An id like those that SDKs make: its end is random.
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

/// Traces of three spans, two a second.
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

/// How many spans a filter counts in the hour from a time on, and what the answer says of that.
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

/// How many traces are whole, how many are said to be left out, and whether all that failed are among the whole ones.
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
        // The log is kept until spans are counted.
        "--querier-span-metrics-interval=1s".to_owned(),
    ];
    let mut tricord = Single::builder(BINARY).flags(flags).start().await?;
    let client = tricord.client();
    let json = [("Content-Type", "application/json")];
    // Three days ago, in the middle of a day, and now.
    let day_ns = 86_400_000_000_000;
    let (old_ns, new_ns) = (now_ns() / day_ns * day_ns - 3 * day_ns + day_ns / 2, now_ns() - 600_000_000_000);
    client.post("/v1/traces", &json, traces(0, TRACES, old_ns)).await?.success()?;
    client.post("/v1/traces", &json, traces(TRACES, 20, new_ns - TRACES * 500_000_000)).await?.success()?;
    // Ten seconds of them.
    let (start_s, end_s) =
        (old_ns / 1_000_000_000 + PINNED.start / 2, old_ns / 1_000_000_000 + PINNED.end / 2);
    let (start_s, end_s) = (start_s.to_string(), end_s.to_string());
    let pin = async |query| {
        client.post_form("/api/v1/traces/pin", &[("q", query), ("start", &start_s), ("end", &end_s)]).await
    };
    ensure!(pin("{} | rate()").await?.status == 400);
    pin("{name = \"step 1\"}").await?.success()?;
    // Windows stay in memory for some minutes, and only what is on disk is old.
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
    // 40 that failed, 20 that were pinned, and a fifth of the others.
    ensure!((145..275).contains(&whole) && whole + left_out == TRACES, "{whole} traces are whole");

    // On disk too, and after a restart.
    eventually(LIMIT, || async {
        // Not before the log is no more needed for them.
        client.post("/api/v1/admin/tsdb/clean_tombstones", &[], String::new()).await?.success()
    })
    .await?;
    ensure!(kept(&client).await? == (whole, left_out, true), "cleaning has changed what is kept");
    tricord.terminate().await?;
    tricord.restart().await?;
    ensure!(kept(&client).await? == (whole, left_out, true), "a restart has changed what is kept");

    // Counts are exact where they need no spans, and say so where they are estimated.
    ensure!(counted(&client, "{}", old_ns).await? == ((TRACES * SPANS) as f64, String::new()));
    let roots = "{nestedSetParent < 0 && resource.service.name = \"shop\"}";
    ensure!(counted(&client, roots, old_ns).await? == (TRACES as f64, String::new()));
    let (estimate, message) = counted(&client, "{span.size = 7}", old_ns).await?;
    let wrong = (estimate / (TRACES * SPANS) as f64 - 1.0).abs();
    ensure!(wrong < 0.5 && message.contains("estimated"), "{estimate}: {message:?}");
    ensure!(counted(&client, "{span.size = 7}", new_ns).await? == ((20 * SPANS) as f64, String::new()));

    // What SDKs are told follows the file. Whether a trace fails is not known when it begins.
    ensure!(head_share(&client).await? == 1.0);
    fs::write(&file, "rules: [{ name: all, keep: 0.5 }]")?;
    eventually(LIMIT, || async {
        let share = head_share(&client).await?;
        ensure!(share == 0.5, "{share}");
        Ok(())
    })
    .await
}
