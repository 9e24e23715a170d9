//! Three federated clusters return the same bytes as one server whose data has the cluster label.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tricord_testkit::remote_read::{ReadQuery, SAMPLES, remote_read_body};
use tricord_testkit::{SingleProcess, TestClient, TestProfile, TestSpan, TestStream, resource_spans};

use super::{BINARY, EntryPoint, header, local_member, remote_member};

const QUERIES: &str = include_str!("queries.txt");
const SQL_QUERIES: &str = include_str!("queries.sql");
const CLUSTERS: [&str; 3] = ["hq", "eu", "us"];
/// Replaces the cluster label in the profiles of the single server, which cannot store a reserved name.
const PROFILE_LABEL: &str = "Cluster";
const DURATION_S: u64 = 300;
const NANOS: u64 = 1_000_000_000;

/// The data of one cluster. All clusters have the same series and streams, with different values.
struct ClusterData {
    index: u64,
    /// The value of the stored cluster label, if there is one.
    label: Option<&'static str>,
    start_s: u64,
}

impl ClusterData {
    async fn write(&self, client: &TestClient) -> Result<()> {
        client.import(&self.metrics()).await?;
        client.push_logs(&self.logs()).await?;
        client.export_traces(&[self.traces()]).await?;

        let mut labels = vec![("service_name", "shop")];
        labels.extend(self.label.map(|name| (PROFILE_LABEL, name)));
        let time_ms = (self.start_s + 10) as i64 * 1000;
        let stacks = format!("main;sort {}\nmain;step{} 7", 10 + self.index, self.index);
        for profile in [TestProfile::cpu(time_ms), TestProfile::heap(time_ms)] {
            client.push_profile(&labels, &profile.with_stacks(&stacks)).await?;
        }
        Ok(())
    }

    fn metrics(&self) -> String {
        let cluster = self.label.map(|name| format!(",__cluster__=\"{name}\"")).unwrap_or_default();
        let mut text = String::new();
        for (target, (job, instance)) in (0..).zip([("web", 0), ("web", 1), ("db", 0)]) {
            let labels = format!("job=\"{job}\",instance=\"{instance}\"{cluster}");
            let factor = 1 + target + 3 * self.index;
            for step in 0..=DURATION_S / 15 {
                let time_ms = (self.start_s + 15 * step) * 1000;
                // These values have no exact sum as floats.
                let load = factor as f64 / 7.0 + step as f64 * 0.1;
                writeln!(text, "load{{{labels}}} {load} {time_ms}").unwrap();
                writeln!(text, "requests_total{{{labels}}} {} {time_ms}", factor * (1 + step % 13)).unwrap();
                for (le, count) in [("0.1", step), ("1", step * (factor + 1)), ("+Inf", step * (factor + 2))]
                {
                    writeln!(text, "latency_bucket{{{labels},le=\"{le}\"}} {count} {time_ms}").unwrap();
                }
            }
        }
        text
    }

    fn logs(&self) -> [TestStream; 2] {
        let stream = |(offset, app): (u64, &str)| {
            let mut labels = vec![("app", app)];
            labels.extend(self.label.map(|name| ("__cluster__", name)));
            let line = |number: u64| {
                // The order of lines with equal timestamps depends on the stored labels, so there are none.
                let time_ns = (self.start_s + 1 + 29 * number) * NANOS + 10 * self.index + offset;
                let outcome = if (number + self.index) % 3 == 1 { "error" } else { "done" };
                (time_ns, format!("outcome={outcome} took={}", 7 * number + self.index))
            };
            TestStream::new(&labels).with_lines((0..10).map(line))
        };
        [(0, "web"), (1, "db")].map(stream)
    }

    fn traces(&self) -> Value {
        let span = |trace: u64, id: u64, parent: u64, start_s: u64| {
            let start_ns = start_s * NANOS + id * 1000;
            let name = if parent == 0 { "request" } else { "query" };
            TestSpan::new(trace, id, name, start_ns, start_ns + (trace + 10 - id) * 1_000_000)
                .with_parent(parent)
                .with_error(parent != 0 && trace % 2 == 1)
        };
        // The spans of this trace form a chain through all clusters. It is older than the searched range.
        let mut spans = vec![span(0xff, self.index + 1, self.index, self.start_s - 600)];
        for number in 1..=4 {
            let (trace, start_s) = (10 * self.index + number, self.start_s + 50 * number + self.index);
            spans.extend([span(trace, 1, 0, start_s), span(trace, 2, 1, start_s)]);
        }

        let mut resource = vec![("service.name", "shop")];
        resource.extend(self.label.map(|name| ("__cluster__", name)));
        resource_spans(&resource, &spans)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn federation_returns_the_same_bytes_as_one_server_with_the_label() -> Result<()> {
    let start = || SingleProcess::start(BINARY);
    let (eu, us, single) = tokio::try_join!(start(), start(), start())?;
    let members = [local_member("hq"), remote_member("eu", &[&eu]), remote_member("us", &[&us])];
    let entry = EntryPoint::start(&members, &[]).await?;
    let start_s = (tricord_runtime::now_ms() as u64 / 60_000 - 10) * 60;
    for ((index, name), client) in (0..).zip(CLUSTERS).zip([entry.client(), eu.client(), us.client()]) {
        ClusterData { index, label: None, start_s }.write(&client).await?;
        ClusterData { index, label: Some(name), start_s }.write(&single.client()).await?;
    }
    let (federated, single) = (entry.client(), single.client());
    compare_queries(&federated, &single, start_s).await?;
    if cfg!(feature = "sql") {
        compare_sql(&federated, &single).await?;
    }

    let query =
        ReadQuery::for_metric("load", 0, tricord_runtime::now_ms()).with_matcher(1, "__cluster__", "eu");
    let body = remote_read_body(&[query], &[SAMPLES])?;
    let expected = single.post("/api/v1/read", &[], body.clone()).await?.success()?;
    ensure!(federated.post("/api/v1/read", &[], body).await?.body == expected.body, "remote read differs");

    let (start, end) = (start_s.to_string(), (start_s + DURATION_S).to_string());
    let structural = [("q", "{} >> {}"), ("start", start.as_str()), ("end", end.as_str())];
    let response = federated.get("/tempo/api/search", &structural).await?.success()?;
    ensure!(
        header(&response, "x-tricord-warning").contains("its own part of a trace"),
        "{:?}",
        response.headers
    );

    // One span of the chain matches, but its summary covers all clusters.
    let chain_start = (start_s - 900).to_string();
    for query in ["{ duration = 262ms }", r#"{ resource.__cluster__ = "eu" }"#] {
        let search = [("q", query), ("start", chain_start.as_str()), ("end", end.as_str())];
        let expected = query_single_server(&single, "/tempo/api/search", &search).await?;
        let actual = federated.get("/tempo/api/search", &search).await?.text();
        ensure!(actual == expected && actual.contains(r#""spanCount":3"#), "{actual}\n{expected}");
    }

    let explain = [("query", "sum(load)"), ("time", end.as_str())];
    let text = federated.get("/api/v1/explain", &explain).await?.success()?.text();
    ensure!(text.contains(r#""cluster":"eu""#) && text.contains("cluster us, node"), "{text}");
    Ok(())
}

/// Returns the name of the cluster label in the data that a path or a query reads from the single server.
fn stored_label(request: &str) -> &'static str {
    if request.contains("profiles") { PROFILE_LABEL } else { "__cluster__" }
}

async fn query_single_server(single: &TestClient, path: &str, parameters: &[(&str, &str)]) -> Result<String> {
    let label = stored_label(path);
    let values: Vec<String> =
        parameters.iter().map(|(_, value)| value.replace("__cluster__", label)).collect();
    let renamed: Vec<(&str, &str)> =
        parameters.iter().zip(&values).map(|(pair, value)| (pair.0, value.as_str())).collect();

    let response = single.get(&path.replace("__cluster__", label), &renamed).await?.success()?;
    Ok(response.text().replace(label, "__cluster__"))
}

async fn compare_sql(federated: &TestClient, single: &TestClient) -> Result<()> {
    for query in SQL_QUERIES.lines().filter(|line| !line.is_empty() && !line.starts_with("--")) {
        let stored = query.replace("__cluster__", stored_label(query));
        let expected = single.api("/api/v1/sql", &[("query", stored.as_str())]).await?;
        ensure!(expected["rows"] != json!([]), "{query} has no rows");

        for pushdown in ["true", "false"] {
            let parameters = [("query", query), ("pushdown", pushdown)];
            let actual = federated.api("/api/v1/sql", &parameters).await?;
            ensure!(
                actual["rows"] == expected["rows"],
                "{query}, pushdown={pushdown}:\n{actual}\n{expected}"
            );
        }
    }
    Ok(())
}

async fn compare_queries(federated: &TestClient, single: &TestClient, start_s: u64) -> Result<()> {
    let (start, end) = (start_s.to_string(), (start_s + DURATION_S).to_string());
    let (mut path, mut differences) = ("", Vec::new());
    for line in QUERIES.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        if line.starts_with('/') {
            path = line;
            continue;
        }
        let mut parameters: Vec<(&str, &str)> =
            line.split(" & ").filter_map(|pair| pair.split_once('=')).collect();
        if !path.contains("/traces/") {
            parameters.extend([("start", start.as_str()), ("end", end.as_str()), ("time", end.as_str())]);
            parameters.push(("step", "60"));
        }
        let expected = query_single_server(single, path, &parameters).await?;
        let should_be_empty = line.contains(r#"total{__cluster__="nowhere"}"#)
            || line.contains(r#"absent(load{__cluster__="eu"#);
        let is_empty = [r#""result":[]"#, r#""data":[]"#, r#""traces":[]"#, r#""series":[]"#]
            .iter()
            .any(|empty| expected.contains(empty));
        let actual = federated.get(path, &parameters).await?.text();
        if actual != expected || is_empty != should_be_empty {
            differences
                .push(format!("{path} {line}\n  expected {expected:.1500}\n  actual   {actual:.1500}"));
        }
    }
    ensure!(differences.is_empty(), "{}", differences.join("\n"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn export_cursors_distinguish_identical_lines_of_several_clusters() -> Result<()> {
    let (eu, us) = tokio::try_join!(SingleProcess::start(BINARY), SingleProcess::start(BINARY))?;
    let entry = EntryPoint::start(&[remote_member("eu", &[&eu]), remote_member("us", &[&us])], &[]).await?;
    let time_ns = (tricord_runtime::now_ms() - 5000) * 1_000_000;
    let streams = [TestStream::new(&[("app", "web")]).with_line(time_ns, "a").with_line(time_ns, "b")];
    for client in [entry.client(), eu.client(), us.client()] {
        client.push_logs(&streams).await?;
    }
    for direction in ["forward", "backward"] {
        let query = [("query", r#"{app="web"}"#), ("direction", direction)];
        let all = entry.client().get("/api/v1/logs/export", &query).await?.success()?.text();
        let lines: Vec<Value> = all.lines().map(serde_json::from_str).collect::<Result<_, _>>()?;
        let cursors: Vec<&str> = lines
            .iter()
            .filter(|line| line["line"].is_string())
            .filter_map(|line| line["cursor"].as_str())
            .collect();
        ensure!(cursors.iter().collect::<BTreeSet<_>>().len() == 6, "{all}");
        for pair in cursors.windows(2) {
            let resumed = [query[0], query[1], ("cursor", pair[0]), ("limit", "1")];
            let next = entry.client().get("/api/v1/logs/export", &resumed).await?.success()?.text();
            let first: Value = serde_json::from_str(next.lines().next().unwrap_or_default())?;
            ensure!(first["cursor"] == pair[1], "{direction} after {}: {next}\n{all}", pair[0]);
        }
    }
    Ok(())
}
