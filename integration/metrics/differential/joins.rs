//! Runs random joins over churning series with and without time slices and join pushdown, and compares the responses.
//!
//! The parameter `stats=all` disables both, because its sample counts must be those of Prometheus.

use std::collections::BTreeSet;
use std::sync::Arc;

use anyhow::{Result, ensure};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};
use serde_json::Value;
use tricord_model::{FloatHistogram, Labels, STALE_NAN, Sample, SampleValue, SeriesPoints};
use tricord_testkit::{ClusterTopology, LocalCluster, SingleProcess, TestClient};

use crate::BINARY;

const SEED: u64 = 1;
const RANDOM_QUERIES: usize = 24;
const START_S: i64 = 1_700_000_000;
const SCRAPE_INTERVAL_S: i64 = 140;
const SCRAPES: i64 = 3 * 86_400 / SCRAPE_INTERVAL_S;
const WORKLOADS: usize = 30;
const FLAGS: [&str; 3] = ["--retention=0", "--own-telemetry=false", "--proxy-enable-admin-api=true"];
/// With this limit, the series of one metric do not fit in one slice.
const LOW_MEMORY_FLAG: &str = "--memory-limit=256MiB";
const NO_STATS: (&str, &str) = ("stats", "");
/// The web UI limits the number of series in every chart.
const LIMIT: (&str, &str) = ("limit", "2");

/// Queries whose errors or annotations a careless pushdown would lose.
const FIXED_QUERIES: [&str; 17] = [
    "sum by (kind) (memory * on (namespace, pod) group_left (kind) pod_info)",
    "sum by (pod) (memory)",
    // The duplicates have no match on the other side.
    r#"sum(memory{namespace="n1"} * on (pod) group_left (kind) repeated_info)"#,
    // The results that collide come from different shards.
    "count(replicated * on (pod) group_left (instance) pod_info)",
    "count(measured * on (pod) group_left pod_info)",
    r#"sum by (job) (memory * on (pod) group_left (job) pod_info{workload="w3"})"#,
    r#"sum(rate(memory[10m]) * on (pod) group_left pod_info{workload="none"})"#,
    "sum(cpu_total * on (pod) group_left rate(pod_info[10m]))",
    "max(latency * on (pod) group_left pod_info)",
    "sum by (kind) (latency * on (pod) group_left (kind) pod_info)",
    r#"memory / on (pod) pod_info{workload="w4"}"#,
    // Only a result of this size stays sparse.
    r#"latency or pod_info or label_replace(memory, "copy", "a", "", "") or label_replace(memory, "copy", "b", "", "")"#,
    // A fixed time, a subquery that every slice repeats, and a subquery that has its own slices.
    "sum by (kind) (memory * on (pod) group_left (kind) pod_info) and on (kind) topk(2, count by (kind) (pod_info @ end()))",
    "max_over_time(sum by (kind) (memory * on (pod) group_left (kind) pod_info)[20m:4m])",
    "count(avg_over_time((memory * on (pod) group_left (kind) pod_info)[6h:4m] offset 1h))",
    // Roots whose slices are not columns.
    "scalar(sum(memory * on (namespace, pod) group_left (kind) pod_info))",
    r#"count_values("v", round(memory * on (pod) group_left (kind) pod_info))"#,
];
const MANY_SIDES: [&str; 6] = [
    "memory",
    r#"memory{container="app"} offset 1h"#,
    "(memory > 500)",
    "rate(cpu_total[10m])",
    "max_over_time(memory[20m])",
    "sum by (namespace, pod, container) (irate(cpu_total[10m]))",
];
const ONE_SIDES: [&str; 5] = [
    "pod_info",
    r#"pod_info{workload="w7"}"#,
    r#"pod_info{namespace="n2"}"#,
    r#"topk by (pod) (1, max by (namespace, pod, kind) (repeated_info{workload=~"w1.?"}))"#,
    r#"(cpu_total{workload=~"w2."} + 1)"#,
];
/// `MANY` and `ONE` stand for the sides.
const JOINS: [&str; 7] = [
    "MANY * on (namespace, pod) group_left (kind) ONE",
    "ONE / on (pod) group_right MANY",
    "MANY > bool on (pod) group_left ONE",
    "ONE < on (pod, absent) group_right (kind) MANY",
    "MANY + ignoring (job, instance, container, kind, workload) group_left (kind) ONE",
    "MANY and on (namespace, pod) ONE",
    "MANY unless on (pod) ONE",
];
const AGGREGATIONS: [&str; 7] =
    ["sum by (kind)", "avg by (namespace)", "count", "max without (pod)", "stddev", "sum by (pod)", ""];

/// Returns the series of one pod that runs during `scrapes`.
fn pod_series(
    rng: &mut StdRng,
    workload: usize,
    scrapes: std::ops::Range<i64>,
) -> Vec<(Labels, SeriesPoints)> {
    let pod = format!("w{workload}.{}", scrapes.start);
    let namespace = format!("n{}", workload % 4);
    let name = format!("w{workload}");
    let kind = ["Deployment", "DaemonSet", "Job"][workload % 3];
    let node = format!("node-{}", rng.random_range(0..9));
    let has_stale_marker = rng.random_bool(0.5);

    let mut series = Vec::new();
    let mut add = |metric: &str, own: &[(&str, &str)], value: &mut dyn FnMut(i64) -> SampleValue| {
        let common = [("__name__", metric), ("namespace", &namespace), ("pod", &pod), ("workload", &name)];
        let sample = |scrape: i64, value| Sample {
            t_ms: (START_S + scrape * SCRAPE_INTERVAL_S) * 1000,
            start_ms: 0,
            value,
        };
        let mut points: SeriesPoints = scrapes.clone().map(|scrape| sample(scrape, value(scrape))).collect();
        if has_stale_marker && points.histograms.is_empty() {
            points.push(sample(scrapes.end, SampleValue::Float(STALE_NAN)));
        }
        series.push((Labels::from_pairs(common.into_iter().chain(own.iter().copied())), points));
    };

    let one = &mut |_| SampleValue::Float(1.0);
    let state = [("job", "state"), ("instance", "state"), ("kind", kind)];
    add("pod_info", &state, one);
    add("repeated_info", &state, one);
    if workload == 0 && scrapes.start > SCRAPES / 2 {
        add("repeated_info", &[("job", "state"), ("instance", "standby"), ("kind", kind)], one);
    }

    let target = [("job", "kubelet"), ("instance", &node), ("container", "app")];
    add("cpu_total", &target, &mut |scrape| SampleValue::Float((scrape * scrape % 9_000) as f64 / 7.0));
    for container in ["app", "sidecar"] {
        let labels = [target[0], target[1], ("container", container)];
        add("memory", &labels, &mut |_| SampleValue::Float(rng.random_range(0.0..1000.0)));
    }

    if workload == 1 {
        let histogram =
            |count: f64| FloatHistogram { count, zero_count: count, sum: 0.5, ..FloatHistogram::default() };
        add("latency", &target, &mut |scrape| SampleValue::Histogram(Arc::new(histogram(scrape as f64))));
    }
    if workload == 2 && scrapes.start > SCRAPES / 2 {
        for instance in ["a", "b"] {
            add("replicated", &[("job", "replica"), ("instance", instance)], one);
            add("measured", &[("__unit__", instance)], one);
        }
    }
    series
}

/// Writes workloads whose pod is replaced every few hours, and flushes the first half of them.
async fn write_pods(writer: &TestClient, admin: &TestClient) -> Result<()> {
    let rng = &mut StdRng::seed_from_u64(SEED);
    for workload in 0..WORKLOADS {
        let mut series = Vec::new();
        let mut first = 0;
        while first < SCRAPES {
            let end = SCRAPES.min(first + rng.random_range(20..110));
            series.extend(pod_series(rng, workload, first..end));
            first = end;
        }

        writer.remote_write_v2(&series).await?;
        if workload == WORKLOADS / 2 {
            admin.admin("merge").await?;
        }
    }
    Ok(())
}

fn random_query(rng: &mut StdRng) -> String {
    let join = JOINS.choose(rng).unwrap().replace("MANY", MANY_SIDES.choose(rng).unwrap());
    let join = join.replace("ONE", ONE_SIDES.choose(rng).unwrap());
    format!("{} ({join})", AGGREGATIONS.choose(rng).unwrap())
}

/// Sends a query over all days, and returns the response without its statistics.
async fn request(client: &TestClient, path: &str, query: &str, option: (&str, &str)) -> Result<Value> {
    let start = START_S.to_string();
    let end = (START_S + SCRAPES * SCRAPE_INTERVAL_S).to_string();
    let parameters = [("query", query), ("start", &start), ("end", &end), ("step", "240"), option];

    let mut response: Value = serde_json::from_str(&client.post_form(path, &parameters).await?.text())?;
    if let Some(data) = response.get_mut("data").and_then(Value::as_object_mut) {
        data.remove("stats");
    }
    Ok(response)
}

/// Returns the optimizations that `explain` reports for a query.
async fn explain_choices(client: &TestClient, query: &str) -> Result<BTreeSet<String>> {
    let data = &request(client, "/api/v1/explain", query, NO_STATS).await?["data"];
    let strategies = data["parts"].as_array().into_iter().flatten().filter_map(|part| part["join"].as_str());
    let slices = (data["slices"].as_u64() > Some(1)).then_some("slices");
    Ok(strategies.chain(slices).map(str::to_owned).collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn slices_and_join_pushdown_change_no_response() -> Result<()> {
    let low_memory_flags = || FLAGS.into_iter().chain([LOW_MEMORY_FLAG]).map(str::to_owned);
    let unlimited = SingleProcess::builder(BINARY).flags(FLAGS).flags(["--shards=1"]).start().await?;
    let limited =
        SingleProcess::builder(BINARY).flags(low_memory_flags()).flags(["--shards=7"]).start().await?;
    let topology =
        ClusterTopology { shards: 7, flags: low_memory_flags().collect(), ..ClusterTopology::default() };
    let cluster = LocalCluster::start(BINARY, &topology).await?;

    let systems = [
        ("one shard", unlimited.client()),
        ("little memory", limited.client()),
        ("cluster", cluster.proxy()?),
    ];
    write_pods(&systems[0].1, &systems[0].1).await?;
    write_pods(&systems[1].1, &systems[1].1).await?;
    write_pods(&cluster.ingester()?, &systems[2].1).await?;

    for (name, client) in &systems[1..] {
        let choices = |query| explain_choices(client, query);
        ensure!(choices(FIXED_QUERIES[0]).await? == ["operand", "slices"].map(String::from).into(), "{name}");
        ensure!(choices(FIXED_QUERIES[5]).await? == ["keys"].map(String::from).into(), "{name}");

        for &query in &FIXED_QUERIES[12..] {
            ensure!(choices(query).await?.contains("slices"), "{name}: {query}");
        }

        let limited = request(client, "/api/v1/explain", FIXED_QUERIES[12], LIMIT).await?;
        ensure!(limited["data"]["slices"].as_u64() > Some(1), "{name}: {limited}");

        let tree = &request(client, "/api/v1/explain", FIXED_QUERIES[0], NO_STATS).await?["data"]["tree"];
        let join = &tree["steps"][0];
        ensure!(tree["part"] == 0 && join["at"] == "data_nodes", "{name}: {tree}");
        ensure!(join["steps"][1]["does"] == "send operand", "{name}: {tree}");
    }

    let rng = &mut StdRng::seed_from_u64(SEED);
    let random_queries = (0..RANDOM_QUERIES).map(|_| random_query(rng));
    let mut outcomes = BTreeSet::new();
    for query in FIXED_QUERIES.map(String::from).into_iter().chain(random_queries) {
        let expected = request(&systems[0].1, "/api/v1/query_range", &query, ("stats", "all")).await?;
        outcomes.extend(["error", "infos", "data"].into_iter().filter(|key| !expected[key].is_null()));

        for (name, client) in &systems {
            let actual = request(client, "/api/v1/query_range", &query, NO_STATS).await?;
            ensure!(
                actual == expected,
                "{name}: {query}\n{:.600}\n{:.600}",
                actual.to_string(),
                expected.to_string()
            );
        }
    }
    ensure!(outcomes.len() == 3, "the queries have only these outcomes: {outcomes:?}");
    Ok(())
}
