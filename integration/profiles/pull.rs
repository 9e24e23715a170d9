//! Tests pulling profiles from scrape targets, periodically and for incidents.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, Uri};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tricord_model::protobuf::put;
use tricord_runtime::now_ms;
use tricord_testkit::{
    ClusterTopology, LocalCluster, START_TIMEOUT, SingleProcess, TestClient, TestProcess, TestProfile,
    eventually, free_ports,
};

use crate::BINARY;
use crate::client_scripts::{client_file, run};
use crate::mock_server::serve;

const ALLOCATED: &str = "memory:alloc_space:bytes:space:bytes";
const GOROUTINES: &str = "goroutines:goroutine:count:goroutine:count";
const MUTEX_DELAY: &str = "mutex:delay:nanoseconds:contentions:count";
const BLOCK_DELAY: &str = "block:delay:nanoseconds:contentions:count";

/// Encodes a profile with one sample. `period` and the sample types are written as `type/unit`.
fn encode_profile(period: &str, values: &[(&str, u64)], has_duration: bool) -> Vec<u8> {
    let mut profile = Vec::new();
    let mut sample = Vec::new();
    put::bytes(6, b"", &mut profile);

    let types = values.iter().map(|(name, _)| (1, *name)).chain([(11, period)]);
    for (index, (field, name)) in (0_u64..).zip(types) {
        let mut value_type = Vec::new();
        for (number, text) in (1_u32..).zip(name.split('/')) {
            put::bytes(6, text.as_bytes(), &mut profile);
            put::varint(number, 2 * index + u64::from(number), &mut value_type);
        }
        put::bytes(field, &value_type, &mut profile);
    }

    values.iter().for_each(|(_, value)| put::varint(2, *value, &mut sample));
    put::bytes(2, &sample, &mut profile);
    put::varint(10, u64::from(has_duration) * 1_000_000_000, &mut profile);
    profile
}

/// Responds like `net/http/pprof` below any path, and requires a bearer token.
#[derive(Default)]
struct MockPprofServer {
    /// The path of each request for a profile.
    requests: Mutex<Vec<String>>,
    cpu_profiler: tokio::sync::Mutex<()>,
}

impl MockPprofServer {
    async fn start() -> Result<(Arc<Self>, String)> {
        let server = Arc::new(Self::default());
        let router = axum::Router::new().fallback(Self::respond).with_state(server.clone());
        let address = serve(router).await?.to_string();
        Ok((server, address))
    }

    fn count(&self, prefix: &str) -> usize {
        self.requests.lock().iter().filter(|path| path.starts_with(prefix)).count()
    }

    async fn respond(
        State(server): State<Arc<Self>>,
        uri: Uri,
        headers: HeaderMap,
    ) -> Result<Vec<u8>, StatusCode> {
        if headers.get("authorization").is_none_or(|value| value != "Bearer secret") {
            return Err(StatusCode::UNAUTHORIZED);
        }
        if uri.path() == "/metrics" {
            return Ok(b"queue_length 1\n".to_vec());
        }
        server.requests.lock().push(uri.path().to_owned());

        let (base, endpoint) = uri.path().rsplit_once('/').unwrap_or_default();
        let is_delta = uri.query().is_some() && base != "/cumulative";
        let growth = if is_delta { 100 } else { 1_000_000 };
        let in_use = if is_delta { 7 } else { 4096 };
        Ok(match (base, endpoint) {
            ("/missing", _) => return Err(StatusCode::NOT_FOUND),
            ("/large", _) => vec![0; 2 << 20],
            (_, "profile") => {
                // The first profile outlasts the interval.
                if base == "/debug/pprof" {
                    let profiler = server.cpu_profiler.try_lock();
                    if profiler.is_err() {
                        server.requests.lock().push("overlap".to_owned());
                    }
                    while server.count("/debug/pprof/mutex") < 2 {
                        tokio::time::sleep(Duration::from_millis(200)).await;
                    }
                }
                encode_profile("cpu/nanoseconds", &[("cpu/nanoseconds", 100)], true)
            }
            (_, "heap" | "allocs") => encode_profile(
                "space/bytes",
                &[("alloc_space/bytes", growth), ("inuse_space/bytes", in_use)],
                is_delta,
            ),
            (_, "goroutine") => encode_profile("goroutine/count", &[("goroutine/count", 12)], false),
            _ => encode_profile("contentions/count", &[("delay/nanoseconds", growth)], is_delta),
        })
    }
}

fn target_labels(instance: &str, types: &str, path: &str, interval: &str) -> Value {
    json!({
        "instance": instance,
        "__profiles__": types,
        "__profiles_path__": path,
        "__profiles_interval__": interval,
    })
}

/// Writes a job with one target for each label set, and returns the path of the file.
fn write_config(dir: &Path, address: &str, targets: &[Value]) -> Result<String> {
    let groups: Vec<Value> =
        targets.iter().map(|labels| json!({"targets": [address], "labels": labels})).collect();
    let token = json!({"credentials": "secret"});
    let job = json!({"job_name": "shop/cart", "authorization": token, "static_configs": groups});

    let path = dir.join("prometheus.yml");
    std::fs::write(&path, json!({"global": {"scrape_interval": "1s"}, "scrape_configs": [job]}).to_string())?;
    Ok(path.display().to_string())
}

async fn flame_graph(client: &TestClient, query: &str) -> Result<Value> {
    client.api("/api/v1/profiles/flamegraph", &[("query", query), ("max_functions", "1000")]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn only_targets_that_opt_in_are_profiled_and_failures_do_not_affect_scrapes() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let (mock, address) = MockPprofServer::start().await?;
    let target = |instance, types, path| target_labels(instance, types, path, "2s");
    let targets = [
        target("a", "true", ""),
        target("twin-of-a", "true", ""),
        target("b", "", "/private"),
        target("c", "cpu", "/missing"),
        target("d", "cpu", "/large"),
        target("e", "mutex", "/cumulative"),
        target("f", "threads", "/private"),
    ];
    let config = write_config(dir.path(), &address, &targets)?;
    let flags = [format!("--scrape-config={config}"), "--ingester-max-profile-bytes=1MiB".to_owned()];
    let server = SingleProcess::builder(BINARY).flags(flags).start().await?;
    let client = server.client();

    for (profile_type, value, is_level) in [
        (TestProfile::CPU, 100, false),
        (ALLOCATED, 100, false),
        (MUTEX_DELAY, 100, false),
        (BLOCK_DELAY, 100, false),
        (TestProfile::HEAP, 4096, true),
        (GOROUTINES, 12, true),
    ] {
        let (graph, count) = eventually(START_TIMEOUT, || async {
            let graph = flame_graph(&client, profile_type).await?;
            let count = graph["profiles"].as_u64().filter(|count| *count >= 2).context("too few profiles")?;
            Ok((graph, count))
        })
        .await?;
        ensure!(graph["total"] == if is_level { value } else { value * count }, "{profile_type}: {graph}");
    }

    eventually(START_TIMEOUT, || async {
        let warnings = client.get("/api/v1/targets", &[]).await?.json()?["warnings"].to_string();
        for reason in
            ["404 Not Found", "ingester.max_profile_bytes", "ignores the parameter seconds", "threads"]
        {
            ensure!(warnings.contains(reason), "no {reason:?} in {warnings}");
        }
        ensure!(client.value("sum(up)", None).await? == targets.len() as f64, "a target is down");
        Ok(())
    })
    .await?;
    assert_eq!([mock.count("/private"), mock.count("overlap")], [0, 0]);

    let services = client.api("/api/v1/services", &[]).await?["services"].clone();
    ensure!(services[0]["signals"] == json!(["metrics", "profiles"]) && services[1].is_null(), "{services}");
    Ok(())
}

/// Writes half an hour of instances of which the first has had no free file descriptors for 10 minutes.
async fn write_exhaustion(client: &TestClient, instances: &[&str]) -> Result<()> {
    let now_s = now_ms() / 1000;
    let mut text = String::new();
    for offset_s in (-1800..=300).step_by(15) {
        for (index, instance) in instances.iter().enumerate() {
            let labels = format!(r#"{{job="shop/cart",instance="{instance}"}}"#);
            let open = if index == 0 && offset_s > -600 { 1000 } else { 10 };
            let time_ms = (now_s + offset_s) * 1000;
            text += &format!(
                "process_open_fds{labels} {open} {time_ms}\nprocess_max_fds{labels} 1000 {time_ms}\n"
            );
        }
    }
    eventually(START_TIMEOUT, || client.import(&text)).await
}

/// Inspects a time, and returns the first open incident.
async fn inspect(client: &TestClient, time_s: i64) -> Result<Value> {
    let response = client.post_form("/api/v1/incidents", &[("time", &time_s.to_string())]).await?;
    Ok(response.success()?.json()?["data"]["incidents"][0].clone())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_incident_gets_the_profiles_of_its_instance_and_keeps_them_in_its_snapshot() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let (mock, address) = MockPprofServer::start().await?;
    let targets = [target_labels("a", "true", "/a", "0"), target_labels("b", "true", "/b", "0")];
    let mut topology = ClusterTopology {
        metadata: 1,
        data_nodes: 1,
        ingesters: 2,
        shards: 4,
        replicas: 1,
        min_insync: 1,
        ..ClusterTopology::default()
    };
    topology.flags.push(format!("--scrape-config=shop@{}", write_config(dir.path(), &address, &targets)?));
    topology.flags.push("--rules-inspection-interval=0s".to_owned());
    let mut cluster = LocalCluster::start(BINARY, &topology).await?;

    // The incident is old enough for a snapshot. That of another tenant names an instance with equal labels.
    let time_s = now_ms() / 1000 - 360;
    write_exhaustion(&cluster.ingester()?, &["b", "a"]).await?;
    write_exhaustion(&cluster.ingester()?.with_tenant("shop"), &["a", "b"]).await?;
    let proxy = cluster.proxy()?.with_tenant("shop");
    proxy.wait_for_value(START_TIMEOUT, "sum(up)", 2.0).await?;
    assert_eq!(inspect(&cluster.proxy()?, time_s).await?["cause"]["instance"], "b");

    let incident = eventually(START_TIMEOUT, || async {
        let incident = inspect(&proxy, time_s).await?;
        ensure!(incident["profiles"].as_array().map(Vec::len) == Some(5), "{incident}");
        Ok(incident)
    })
    .await?;
    assert_eq!(mock.count("/b"), 0);

    let path = format!("/api/v1/incidents/{}", incident["id"].as_str().context("no ID")?);
    let markdown = proxy.get(&path, &[("format", "markdown")]).await?.text();
    ensure!(markdown.contains("CPU time of cart on a"), "{markdown}");

    cluster.kill("proxy-1").await?;
    cluster.restart_with("proxy-1", &[], &["--rules-inspection-interval=1s"]).await?;
    let snapshot = eventually(START_TIMEOUT, || async {
        proxy.get(&path, &[]).await?.json()?["data"]["snapshot"]
            .as_str()
            .map(str::to_owned)
            .context("no snapshot")
    })
    .await?;

    let cpu = &incident["profiles"][0];
    let [start, end] = ["start", "end"].map(|name| cpu[name].to_string());
    let query = cpu["query"].as_str().context("no query")?;
    let parameters =
        [("query", query), ("start", start.as_str()), ("end", end.as_str()), ("snapshot", snapshot.as_str())];
    let graph = proxy.api("/api/v1/profiles/flamegraph", &parameters).await?;
    ensure!(graph["total"].as_u64() >= Some(100), "{graph}");
    Ok(())
}

/// Returns the total of a function, including its callees.
async fn function_total(client: &TestClient, profile_type: &str, function: &str) -> Result<u64> {
    let graph = flame_graph(client, profile_type).await?;
    let mut functions = graph["functions"].as_array().into_iter().flatten();
    Ok(functions.find(|one| one["name"] == function).and_then(|one| one["total"].as_u64()).unwrap_or(0))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Go"]
async fn totals_of_a_go_program_exclude_its_startup_also_after_a_restart() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let program = dir.path().join("server");
    run(Command::new("go").args(["build", "-o"]).arg(&program).arg(client_file("go_pprof_server.go")))?;
    let arguments = free_ports::<1>()?.map(|port| format!("127.0.0.1:{port}"));
    let target = TestClient::new(&arguments[0]);

    let labels = target_labels("a", "true", "", "2s");
    let config = write_config(dir.path(), &arguments[0], &[labels])?;
    let server = SingleProcess::builder(BINARY).flags([format!("--scrape-config={config}")]).start().await?;
    let client = server.client();

    for _ in 0..2 {
        let mut process =
            TestProcess::start_with_exact_args("go", &program, &arguments, &dir.path().join("go.log"))?;
        let before = function_total(&client, ALLOCATED, "main.allocateForRequest").await?;

        // Work that precedes the first pull is in no profile, so it is repeated.
        eventually(START_TIMEOUT, || async {
            target.get("/work", &[]).await?.success()?;
            for (profile_type, function, previous) in [
                (ALLOCATED, "main.allocateForRequest", before),
                (TestProfile::CPU, "main.spin", 0),
                (MUTEX_DELAY, "sync.(*Mutex).Unlock", 0),
                (BLOCK_DELAY, "main.contend", 0),
                (GOROUTINES, "main.main", 0),
            ] {
                ensure!(function_total(&client, profile_type, function).await? > previous, "no {function}");
            }
            Ok(())
        })
        .await?;

        // Whole MiB are compared, because a sample may hit a small allocation of the runtime.
        let requested_mib = function_total(&client, ALLOCATED, "main.allocateForRequest").await? >> 20;
        let startup_mib = function_total(&client, ALLOCATED, "main.allocateAtStartup").await? >> 20;
        let retained_mib = function_total(&client, TestProfile::HEAP, "main.retain").await? >> 20;
        assert_eq!([requested_mib % 4, startup_mib, retained_mib], [0, 0, 8]);
        process.kill().await?;
    }
    Ok(())
}
