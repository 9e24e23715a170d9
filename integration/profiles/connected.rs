//! Tests that profiles appear in the catalog, related data, root causes and snapshots.

use anyhow::{Context, Result, ensure};
use prost::Message;
use serde_json::{Value, json};
use tricord_demo::{ENTRY_SERVICE, Scenario};
use tricord_runtime::now_ms;
use tricord_testkit::{
    ClusterTopology, LocalCluster, START_TIMEOUT, SingleProcess, TestClient, TestProfile, eventually, items,
    profile_push_body,
};

use super::clients::cpu_query;
use crate::BINARY;

const FLAMEGRAPH: &str = "/api/v1/profiles/flamegraph";
/// The length of the baseline, and of the window that follows it.
const PERIOD_S: i64 = 300;
const PROFILE_INTERVAL_S: usize = 10;

/// The traces of a healthy shop, and profiles in which `hash` of `payment` grows at `start_s`. At the same time,
/// all functions of `cart` grow equally.
struct Fixture {
    start_s: i64,
    traces: Vec<u8>,
    profiles: Vec<u8>,
    /// A span of `payment` in the window. It has the only sample of `audit`.
    trace_id: String,
    span_id: String,
}

impl Fixture {
    fn new() -> Result<Self> {
        let start_s = now_ms() / 60_000 * 60 - 2 * PERIOD_S;
        let scenario = Scenario::new(1, "production", start_s * 1_000, None);
        let range_ms = (start_s - PERIOD_S) * 1_000..(start_s + PERIOD_S) * 1_000;
        let traces = tricord_demo::generate(&scenario, range_ms).traces;
        let mut spans = traces.resource_spans.iter().flat_map(|pod| &pod.scope_spans[0].spans);
        let span = spans.find(|span| {
            span.name == "INSERT payments" && (span.start_time_unix_nano / 1_000_000_000) as i64 >= start_s
        });
        let span = span.context("no span of payment")?;
        let span_s = (span.start_time_unix_nano / 1_000_000_000) as i64;
        let (trace_id, span_id) = (hex::encode(&span.trace_id), hex::encode(&span.span_id));

        let mut profiles = Vec::new();
        for time_s in (start_s - PERIOD_S..start_s + PERIOD_S).step_by(PROFILE_INTERVAL_S) {
            let cpu = |serve_s: u64, hash_s: u64| {
                let stacks = format!("main;serve {serve_s}000000000\nmain;serve;hash {hash_s}000000000");
                TestProfile::cpu(time_s * 1_000).with_stacks(&stacks)
            };
            let (mut payment, cart) =
                if time_s < start_s { (cpu(3, 1), cpu(3, 1)) } else { (cpu(3, 7), cpu(9, 3)) };
            if (time_s..time_s + PROFILE_INTERVAL_S as i64).contains(&span_s) {
                payment = payment.with_labeled_stacks("main;audit 30", &[("span_id", span_id.as_str())]);
            }
            let heap = TestProfile::heap(time_s * 1_000).with_stacks("main;allocate 4096");
            for (service, profile) in
                [("payment", &payment), ("payment", &heap), ("cart", &cart), ("batch", &heap)]
            {
                profiles.extend(profile_push_body(&[("service_name", service)], profile));
            }
        }
        Ok(Self { start_s, traces: traces.encode_to_vec(), profiles, trace_id, span_id })
    }

    async fn write(&self, client: &TestClient) -> Result<()> {
        for (path, content_type, body) in [
            ("/v1/traces", "application/x-protobuf", &self.traces),
            ("/push.v1.PusherService/Push", "application/proto", &self.profiles),
        ] {
            let headers = [("Content-Type", content_type)];
            // A new cluster rejects writes until its shards have primaries.
            let write = || async { client.post(path, &headers, body.clone()).await?.success() };
            eventually(START_TIMEOUT, write).await.context(path)?;
        }
        Ok(())
    }

    /// Returns the start of the baseline, the start of the window and its end.
    fn times(&self) -> [String; 3] {
        [-PERIOD_S, 0, PERIOD_S].map(|offset_s| (self.start_s + offset_s).to_string())
    }

    async fn check_catalog(&self, client: &TestClient) -> Result<()> {
        let [start, _, end] = self.times();
        for (service, signals) in [("payment", json!(["traces", "profiles"])), ("batch", json!(["profiles"]))]
        {
            let parameters = [("service", service), ("start", start.as_str()), ("end", end.as_str())];
            let report = client.api("/api/v1/services", &parameters).await?;
            ensure!(items(&report["services"]).len() == 1, "{report}");
            ensure!(report["services"][0]["signals"] == signals, "{report}");
        }
        Ok(())
    }

    /// Returns the neighbors of the span.
    async fn check_neighbors(&self, client: &TestClient) -> Result<Value> {
        let parameters = [
            ("trace_id", self.trace_id.as_str()),
            ("span_id", self.span_id.as_str()),
            ("signals", "profiles"),
        ];
        let report = client.api("/api/v1/correlate", &parameters).await?;
        let neighbors = items(&report["neighbors"]);
        let relations: Vec<&str> =
            neighbors.iter().filter_map(|neighbor| neighbor["relation"].as_str()).collect();
        ensure!(relations == ["trace", "service"], "{report}");
        ensure!(neighbors[0]["span_id"] == self.span_id && neighbors[1].get("span_id").is_none(), "{report}");
        for (neighbor, function) in neighbors.iter().zip(["audit", "hash"]) {
            ensure!(neighbor["signal"] == "profiles" && neighbor["language"] == "pyroscope", "{neighbor}");
            ensure!(neighbor["query"] == cpu_query("payment"), "{neighbor}");
            let graph = fetch_flame_graph(client, neighbor).await?;
            ensure!(graph["profiles"] == neighbor["count"], "{neighbor}: {graph}");
            ensure!(graph["functions"][0]["name"] == function, "{neighbor}: {graph}");
        }

        let [_, time, _] = self.times();
        let parameters = [("series", r#"{service_name="batch"}"#), ("time", time.as_str())];
        let batch = client.api("/api/v1/correlate", &parameters).await?;
        let query = format!(r#"{}{{service_name="batch"}}"#, TestProfile::HEAP);
        ensure!(batch["neighbors"][0]["query"] == query, "{batch}");
        Ok(report["neighbors"].clone())
    }

    /// Returns the causes.
    async fn check_causes(&self, client: &TestClient) -> Result<Value> {
        let [baseline_start, start, end] = self.times();
        let parameters = [
            ("service", ENTRY_SERVICE),
            ("time", end.as_str()),
            ("baseline_start", baseline_start.as_str()),
            ("baseline_end", start.as_str()),
        ];
        let report = client.api("/api/v1/causes", &parameters).await?;
        let evidence = items(&report["causes"]).iter().flat_map(|cause| items(&cause["evidence"]));
        let evidence: Vec<&Value> = evidence.filter(|evidence| evidence["kind"] == "cpu_profile").collect();
        let expected = "function hash of shop/payment uses 0.70 cores (70% of the CPU time), compared with 0.10 \
                        (25%) in the baseline";
        ensure!(evidence.len() == 1 && evidence[0]["description"] == expected, "{report}");
        ensure!(evidence[0]["language"] == "pyroscope", "{report}");
        let graph = fetch_flame_graph(client, evidence[0]).await?;
        ensure!(graph["functions"][0]["name"] == "hash", "{graph}");
        Ok(report["causes"].clone())
    }

    /// Returns the size of a snapshot of `payment` in the window.
    async fn check_snapshot(&self, client: &TestClient) -> Result<Value> {
        let [_, start, end] = self.times();
        let range = [("start", start.as_str()), ("end", end.as_str())];
        let request = [range[0], range[1], ("name", "regression"), ("service", "payment")];
        let size = client.api("/api/v1/snapshots", &request).await?["size"].clone();
        // Two types, in the window and the two minutes before it.
        ensure!(size["profiles"] == 2 * (PERIOD_S + 120) / PROFILE_INTERVAL_S as i64, "{size}");

        let (payment, cart) = (cpu_query("payment"), cpu_query("cart"));
        let snapshot = ("snapshot", "regression");
        for filter in [None, Some(("span_id", self.span_id.as_str()))] {
            let mut parameters = vec![range[0], range[1], ("query", payment.as_str())];
            parameters.extend(filter);
            let live = client.api(FLAMEGRAPH, &parameters).await?;
            parameters.push(snapshot);
            let copied = client.api(FLAMEGRAPH, &parameters).await?;
            ensure!(live["total"] != 0 && copied == live, "expected {live}, got {copied}");
        }
        let other = client.api(FLAMEGRAPH, &[range[0], range[1], ("query", cart.as_str()), snapshot]).await?;
        ensure!(other["total"] == 0, "{other}");
        Ok(size)
    }

    /// Runs all checks, and returns the results that must not depend on the topology.
    async fn check(&self, client: &TestClient) -> Result<[Value; 3]> {
        self.check_catalog(client).await?;
        Ok([
            self.check_neighbors(client).await?,
            self.check_causes(client).await?,
            self.check_snapshot(client).await?,
        ])
    }
}

/// Runs the query of a neighbor or of a piece of evidence.
async fn fetch_flame_graph(client: &TestClient, source: &Value) -> Result<Value> {
    let (start, end) = (source["start"].to_string(), source["end"].to_string());
    let query = source["query"].as_str().context("no query")?;
    let mut parameters = vec![("query", query), ("start", start.as_str()), ("end", end.as_str())];
    parameters.extend(source["span_id"].as_str().map(|id| ("span_id", id)));
    client.api(FLAMEGRAPH, &parameters).await
}

#[tokio::test(flavor = "multi_thread")]
async fn correlation_apis_include_profiles_on_one_process_and_on_a_cluster() -> Result<()> {
    let fixture = Fixture::new()?;
    // Span metrics are written periodically, and their exemplars would add to the size of only a later snapshot.
    let flag = "--querier-span-metrics-enabled=false";
    let single = SingleProcess::builder(BINARY).flags([flag]).start().await?;
    fixture.write(&single.client()).await?;
    let expected = fixture.check(&single.client()).await?;

    let mut topology = ClusterTopology { metadata: 1, ..ClusterTopology::default() };
    topology.flags.push(flag.to_owned());
    let cluster = LocalCluster::start(BINARY, &topology).await?;
    fixture.write(&cluster.ingester()?).await?;
    assert_eq!(fixture.check(&cluster.proxy()?).await?, expected);
    Ok(())
}
