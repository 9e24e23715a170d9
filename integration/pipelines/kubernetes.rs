//! Runs the Collector configurations of the Kubernetes manifests with their service accounts, against a real API server
//! and over files in the kubelet's layout.

use std::fs::OpenOptions;
use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use jiff::Timestamp;
use serde_json::{Value, json};
use tempfile::TempDir;
use tricord_testkit::{START_TIMEOUT, SingleProcess, TestClient, eventually};

use super::collector_process::CollectorProcess;
use crate::BINARY;
use crate::migration::kubernetes::control_plane::{ADMIN_TOKEN, ControlPlane};
use crate::migration::kubernetes::write_kubeconfig;

const AGENTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/deploy/helm/tricord/files/agents");
const RUNTIMES: [&str; 3] = ["containerd", "crio", "docker"];
/// Runtimes split lines that are longer than this.
const MAX_PART_BYTES: usize = 16_384;

/// Applies the manifests of the agent `name`, and starts its Collector. `dir` has the API server's certificate and the
/// directory `pods`. `component` is the section and the name of the component that calls the API server.
async fn start_agent(
    cluster: &ControlPlane,
    server: &SingleProcess,
    dir: &Path,
    name: &str,
    component: [&str; 2],
) -> Result<CollectorProcess> {
    let read = |file: &str| std::fs::read_to_string(format!("{AGENTS}/{file}.yaml"));
    cluster.apply(&read(name)?).await?;
    let token = cluster.create_token("tricord-agents", name).await?;
    let path = if name == "logs" { "/api/v1/pods" } else { "/api/v1/events" };
    eventually(START_TIMEOUT, || cluster.get(path, &token)).await?;
    write_kubeconfig(cluster, dir, &token)?;

    let dir = dir.display();
    let export = read("collector-export")?.replace("/var/lib/otelcol", "\"${env:COLLECTOR_DIR}\"");
    let own = read(&format!("collector-{name}"))?.replace("/var/log/pods", &format!("{dir}/pods"));
    let [section, component] = component;
    let access = json!({ section: { component: { "auth_type": "kubeConfig" } } }).to_string();
    // A percentage of the memory needs a container.
    let limit = "processors: {memory_limiter: {limit_mib: 1024}}";

    let endpoint = format!("http://{}", server.otlp_http());
    let kubeconfig = format!("{dir}/kubeconfig");
    let variables = [
        ("TRICORD_ENDPOINT", endpoint.as_str()),
        ("KUBECONFIG", kubeconfig.as_str()),
        ("NODE_NAME", "node-1"),
        ("POD_NAMESPACE", "tricord-agents"),
    ];
    CollectorProcess::start_with(&[&export, &own, &access, limit], &variables).await
}

/// Creates a pod of the Deployment `cart`, and returns the log file of its container.
async fn create_pod(cluster: &ControlPlane, dir: &Path, name: &str) -> Result<PathBuf> {
    let owner =
        json!({ "apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "cart-7c9f8d6b5d", "uid": "1" });
    let labels = json!({ "pod-template-hash": "7c9f8d6b5d" });
    let pod = json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": { "namespace": "default", "name": name, "labels": labels, "ownerReferences": [owner] },
        "spec": { "nodeName": "node-1", "containers": [{ "name": "app", "image": "cart:1" }] },
    });
    cluster.apply(&pod.to_string()).await?;

    let stored = cluster.get(&format!("/api/v1/namespaces/default/pods/{name}"), ADMIN_TOKEN).await?;
    let stored: Value = serde_json::from_str(&stored)?;
    let uid = stored["metadata"]["uid"].as_str().context("the pod has no UID")?;
    log_file(dir, &format!("default_{name}_{uid}/app"))
}

fn log_file(dir: &Path, container: &str) -> Result<PathBuf> {
    let directory = dir.join("pods").join(container);
    std::fs::create_dir_all(&directory)?;
    Ok(directory.join("0.log"))
}

fn append_line(file: &Path, runtime: &str, line: &str) -> Result<()> {
    let mut text = String::new();
    for start in (0..line.len()).step_by(MAX_PART_BYTES) {
        let end = line.len().min(start + MAX_PART_BYTES);
        let part = &line[start..end];
        let (tag, newline) = if end == line.len() { ("F", "\n") } else { ("P", "") };
        let time = format!("{:.9}", Timestamp::now());

        text += &match runtime {
            "containerd" => format!("{time} stdout {tag} {part}\n"),
            "crio" => format!("{} stdout {tag} {part}\n", time.replace('Z', "+00:00")),
            _ => format!(
                "{}\n",
                json!({ "log": format!("{part}{newline}"), "stream": "stdout", "time": time })
            ),
        };
    }
    Ok(OpenOptions::new().create(true).append(true).open(file)?.write_all(text.as_bytes())?)
}

/// The pods of one Deployment, one for each runtime, which all write the same lines.
struct Pods {
    files: Vec<PathBuf>,
    lines: Vec<String>,
}

impl Pods {
    fn write(&mut self, line: &str) -> Result<()> {
        self.lines.push(line.to_owned());
        self.files.iter().zip(RUNTIMES).try_for_each(|(file, runtime)| append_line(file, runtime, line))
    }

    fn rotate(&self, suffix: &str) -> Result<()> {
        for file in &self.files {
            std::fs::rename(file, file.with_extension(format!("log.{suffix}")))?;
        }
        Ok(())
    }

    /// Checks that the service has each line of each pod exactly once.
    async fn check_stored(&self, client: &TestClient) -> Result<()> {
        for runtime in RUNTIMES {
            let query =
                format!(r#"{{service_name="cart", k8s_pod_name="cart-{runtime}"}} | keep service_name"#);
            let data = client
                .api("/loki/api/v1/query_range", &[("query", query.as_str()), ("direction", "forward")])
                .await?;
            let values = data["result"][0]["values"].as_array().into_iter().flatten();
            let stored: Vec<&str> = values.filter_map(|value| value[1].as_str()).collect();

            let sizes: Vec<usize> = stored.iter().map(|line| line.len()).collect();
            ensure!(stored == self.lines, "{runtime} has lines of {sizes:?} bytes");
        }
        Ok(())
    }
}

async fn check_logs(cluster: &ControlPlane, server: &SingleProcess, dir: &Path) -> Result<()> {
    let client = server.client();
    let mut pods = Pods { files: Vec::new(), lines: Vec::new() };
    for runtime in RUNTIMES {
        pods.files.push(create_pod(cluster, dir, &format!("cart-{runtime}")).await?);
    }

    let own_file = log_file(dir, "tricord-agents_logs-x2lqz_49cc7c1fd3702c40b2686ea7486091d6/collector")?;
    append_line(&own_file, "containerd", "a line of the Collector")?;
    pods.write("before the first start")?;
    // Each part of this line ends with a space.
    pods.write(&format!("{}end", "abc ".repeat(10_000)))?;
    let mut collector = start_agent(cluster, server, dir, "logs", ["processors", "k8s_attributes"]).await?;
    eventually(START_TIMEOUT, || pods.check_stored(&client)).await?;

    pods.write("before a rotation")?;
    pods.rotate("20260101-100000")?;
    pods.write("after a rotation")?;
    eventually(START_TIMEOUT, || pods.check_stored(&client)).await?;

    collector.terminate().await?;
    pods.write("while stopped, before a rotation")?;
    pods.rotate("20260101-110000")?;
    pods.write("while stopped, after a rotation")?;
    collector.restart().await?;
    pods.write("after the restart")?;
    eventually(START_TIMEOUT, || pods.check_stored(&client)).await?;

    let labels = r#"job="kubelet",namespace="default",pod="cart-crio",container="app",image="cart:1""#;
    client.import(&format!("container_memory_rss{{{labels}}} 1")).await?;
    let data = client.api("/api/v1/services", &[]).await?;
    let services = data["services"].as_array().into_iter().flatten();
    let services: Value =
        services.map(|one| json!([one["namespace"], one["service"], one["signals"]])).collect();
    ensure!(services == json!([["default", "cart", ["metrics", "logs"]]]), "{data}");
    Ok(())
}

async fn check_events(cluster: &ControlPlane, server: &SingleProcess, dir: &Path) -> Result<()> {
    let client = server.client();
    let _collector = start_agent(cluster, server, dir, "events", ["receivers", "k8s_events"]).await?;

    // The receiver ignores events from before its watch, so the event repeats, as it does in a crash loop.
    eventually(START_TIMEOUT, || async {
        let event = json!({
            "apiVersion": "v1",
            "kind": "Event",
            "metadata": { "namespace": "default", "name": "crash" },
            "involvedObject": { "kind": "Pod", "namespace": "default", "name": "cart-docker" },
            "type": "Warning",
            "reason": "BackOff",
            "message": "Back-off restarting failed container app",
            "lastTimestamp": format!("{:.0}", Timestamp::now()),
        });
        cluster.apply(&event.to_string()).await?;

        let query = [("query", r#"{service_name="kubernetes-events"}"#)];
        let data = client.api("/loki/api/v1/query_range", &query).await?;
        ensure!(data["result"][0].is_object(), "no event is stored");
        Ok(())
    })
    .await?;

    eventually(START_TIMEOUT, || async {
        let report = client.api("/api/v1/causes", &[]).await?;
        let summary = report["causes"][0]["summary"].as_str().unwrap_or_default();
        ensure!(summary.contains("a crash loop for pod cart-docker of default/cart"), "{report}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the pipeline programs"]
async fn pod_logs_and_events_reach_the_service_of_their_pod() -> Result<()> {
    let dir = TempDir::new()?;
    let cluster = ControlPlane::start(dir.path()).await?;
    cluster.apply(include_str!("../../deploy/kubernetes/agents/namespace.yaml")).await?;
    eventually(START_TIMEOUT, || cluster.get("/api/v1/namespaces/default", ADMIN_TOKEN)).await?;
    let server = SingleProcess::start(BINARY).await?;

    check_logs(&cluster, &server, dir.path()).await?;
    check_events(&cluster, &server, dir.path()).await?;
    server.client().ensure_no_slow_paths().await
}
