//! Tests that sampling rules keep the right share of traces whose IDs are not random.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use serde_json::json;
use tricord_model::{TraceId, agent_ids};
use tricord_testkit::{TestClient, TestSpan, eventually, now_ns};

use super::{send_spans, span};
use crate::agents::fixture::{TIMEOUT, start_server};

const TRACES_PER_KIND: u64 = 400;
const KINDS: [&str; 5] = ["low suffix", "high suffix", "mixed", "zeros", "head sampled"];

/// Returns the two spans of a trace.
fn trace(kind: &str, number: u64, start_ns: u64) -> [TestSpan; 2] {
    let suffix: u64 = match kind {
        "low suffix" => 0x11,
        "high suffix" => u64::MAX,
        "mixed" => 0x22,
        "zeros" => 0,
        // Evenly spread over the upper half, which the head sampler kept.
        _ => (1 << 55) + (1 << 55) / TRACES_PER_KIND * number + 1000,
    };
    let id = TraceId(((u128::from(number + 1) << 64) | u128::from(suffix)).to_be_bytes());
    [1, 2].map(|index| {
        let trace_state = match (kind, index) {
            ("zeros", _) | ("mixed", 1) => json!(""),
            ("head sampled", _) => json!("ot=th:8"),
            _ => json!(agent_ids::randomness_trace_state(id)),
        };
        span(&id.to_string(), [index, index - 1], start_ns, ("origin", kind))
            .with_field("traceState", trace_state)
    })
}

/// Checks that a quarter of the original traces remain, complete and with the weight of the dropped traces.
async fn count_kept(client: &TestClient, start_s: u64) -> Result<BTreeMap<&'static str, usize>> {
    let (start, end) = ((start_s - 60).to_string(), (start_s + 60).to_string());
    let get = async |path: &str, query: &str| {
        let parameters = [("q", query), ("start", &start), ("end", &end), ("limit", "1000")];
        client.get_json(path, &parameters).await
    };
    let mut counts = BTreeMap::new();
    for kind in KINDS {
        let query = format!(r#"{{ span.origin = "{kind}" }}"#);
        let found = get("/tempo/api/search", &query).await?;
        let traces = found["traces"].as_array().context("no traces")?;
        let expected = if kind == "head sampled" { 200..=200 } else { 70..=130 };
        ensure!(expected.contains(&traces.len()), "{kind}: {} traces remain", traces.len());
        ensure!(traces.iter().all(|trace| trace["spanSets"][0]["matched"] == 2), "{kind}: {found}");
        let estimate = get("/tempo/api/metrics/query", &format!("{query} | count_over_time()")).await?;
        ensure!(estimate["series"][0]["value"] == (2 * 4 * traces.len()) as f64, "{kind}: {estimate}");
        counts.insert(kind, traces.len());
    }
    Ok(counts)
}

#[tokio::test]
async fn rules_keep_their_share_of_traces_with_constant_id_suffixes() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let file = dir.path().join("rules.yaml");
    std::fs::write(&file, "rules: [{ name: all, keep: 0.25 }]")?;
    let mut server = start_server(&[&format!("--trace-rules={}", file.display())]).await?;
    let (client, start_s) = (server.client(), (now_ns() / 1_000_000_000 / 86_400 - 3) * 86_400 + 45_000);
    for kind in KINDS {
        let traces = (0..TRACES_PER_KIND).flat_map(|number| trace(kind, number, start_s * 1_000_000_000));
        send_spans(&client, &traces.collect::<Vec<_>>()).await?;
    }

    // Only flushed spans are due for sampling.
    client.flush().await?;
    let counts = eventually(TIMEOUT, || count_kept(&client, start_s)).await?;

    // The restart reads the decisions from disk.
    server.terminate().await?;
    server.restart().await?;
    assert_eq!(eventually(TIMEOUT, || count_kept(&client, start_s)).await?, counts);
    Ok(())
}
