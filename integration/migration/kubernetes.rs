//! Compares Kubernetes discovery with Prometheus against a real API server. Both servers authenticate as the
//! service account of the `scraping` component, which also tests its RBAC rules.
//!
//! Debian builds Prometheus without Kubernetes discovery, so this uses version 2.34 from conda-forge. It
//! predates `discovery.k8s.io/v1` and `attach_metadata`, which are checked against expected labels instead.

pub(crate) mod control_plane;
mod operator;

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde_json::json;
use tempfile::TempDir;
use tricord_testkit::{SingleProcess, TestClient, eventually, free_ports};

use control_plane::{ControlPlane, start_program};

use crate::BINARY;

const TIMEOUT: Duration = Duration::from_secs(60);
const META_PREFIX: &str = "__meta_kubernetes_";
const SLICE_JOB: &str = "  - job_name: endpointslice
    kubernetes_sd_configs:
      - {role: endpointslice, kubeconfig_file: kubeconfig, attach_metadata: {node: true, namespace: true}}
    relabel_configs: *relabel
";
/// The meta labels of the test's objects that Prometheus added after 2.34. Only Tricord may have them.
const NEWER_LABELS: [&str; 6] = [
    "node_condition_ready",
    "node_provider_id",
    "pod_container_id",
    "pod_container_image",
    "pod_container_init",
    "service_port_number",
];
/// The meta labels that are checked for each endpoint slice target.
const SLICE_LABELS: [&str; 9] = [
    "endpointslice_port",
    "endpointslice_port_app_protocol",
    "endpointslice_endpoint_conditions_ready",
    "endpointslice_endpoint_zone",
    "pod_name",
    "pod_container_image",
    "service_label_tier",
    "node_label_topology_kubernetes_io_zone",
    "namespace_label_team",
];

type Labels = BTreeMap<String, String>;

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ActiveTarget {
    scrape_pool: String,
    scrape_url: String,
    labels: Labels,
    discovered_labels: Labels,
}

/// Returns the active targets, sorted by their labels.
async fn active_targets(client: &TestClient) -> Result<Vec<ActiveTarget>> {
    let mut data = client.get_data("/api/v1/targets", &[]).await?;
    let mut targets: Vec<ActiveTarget> = serde_json::from_value(data["activeTargets"].take())?;
    targets.sort_by(|left, right| left.labels.cmp(&right.labels));
    Ok(targets)
}

async fn compare(tricord: &TestClient, prometheus: &TestClient, count: usize) -> Result<()> {
    let expected = active_targets(prometheus).await?;
    ensure!(expected.len() == count, "Prometheus has {} targets instead of {count}", expected.len());
    let mut actual = active_targets(tricord).await?;
    actual.retain(|target| target.scrape_pool != "endpointslice");
    ensure!(actual.len() == count, "Tricord has {} targets instead of {count}: {actual:#?}", actual.len());
    for (mut actual, expected) in actual.into_iter().zip(expected) {
        actual.discovered_labels.retain(|name, _| {
            let is_newer = name.strip_prefix(META_PREFIX).is_some_and(|name| NEWER_LABELS.contains(&name));
            !is_newer || expected.discovered_labels.contains_key(name)
        });
        ensure!(
            actual.labels == expected.labels
                && actual.scrape_url == expected.scrape_url
                && actual.discovered_labels == expected.discovered_labels,
            "Tricord: {actual:#?}\nPrometheus: {expected:#?}"
        );
    }
    let expected = prometheus.get_data("/api/v1/alertmanagers", &[]).await?;
    let actual = tricord.get_data("/api/v1/alertmanagers", &[]).await?;
    ensure!(actual["activeAlertmanagers"] == expected["activeAlertmanagers"], "{actual} != {expected}");
    Ok(())
}

/// Checks the address and the [`SLICE_LABELS`] of each endpoint slice target.
async fn check_slices(tricord: &TestClient, expected: &[&str]) -> Result<()> {
    let mut actual = Vec::new();
    for target in active_targets(tricord).await?.iter().filter(|target| target.scrape_pool == "endpointslice")
    {
        let labels = &target.discovered_labels;
        let values =
            SLICE_LABELS.map(|name| labels.get(&format!("{META_PREFIX}{name}")).map_or("-", String::as_str));
        actual.push(format!("{} {}", labels["__address__"], values.join(" ")));
    }
    ensure!(actual == expected, "{actual:#?}");
    Ok(())
}

/// Creates the component's service account, and writes `token` and `kubeconfig` for it to `dir`.
async fn write_credentials(cluster: &ControlPlane, dir: &Path) -> Result<()> {
    cluster.apply(include_str!("../../deploy/kubernetes/components/scraping/rbac.yaml")).await?;
    let token = cluster.create_token("tricord", "tricord-scraping").await?;
    eventually(TIMEOUT, || cluster.get("/metrics", &token)).await?;
    write_kubeconfig(cluster, dir, &token)?;
    Ok(std::fs::write(dir.join("token"), token)?)
}

/// Writes `kubeconfig` to `dir`, which has the API server's certificate.
pub(crate) fn write_kubeconfig(cluster: &ControlPlane, dir: &Path, token: &str) -> Result<()> {
    let ca = STANDARD.encode(std::fs::read(dir.join("apiserver.crt"))?);
    let kubeconfig = json!({
        "current-context": "test",
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        "clusters": [{"name": "test", "cluster": {"server": cluster.url, "certificate-authority-data": ca}}],
        "users": [{"name": "test", "user": {"token": token}}],
    });
    Ok(std::fs::write(dir.join("kubeconfig"), kubeconfig.to_string())?)
}

#[tokio::test]
#[ignore = "needs Kubernetes"]
async fn targets_equal_those_of_prometheus_and_survive_an_api_outage() -> Result<()> {
    let temp = TempDir::new()?;
    let dir = temp.path();
    let mut cluster = ControlPlane::start(dir).await?;
    cluster.apply(include_str!("kubernetes/objects.yaml")).await?;
    write_credentials(&cluster, dir).await?;

    // Every target is relabeled to this listener, so neither server connects to a discovered address.
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let config = include_str!("kubernetes/prometheus.yml")
        .replace("$SERVER", &cluster.url)
        .replace("$TARGET", &listener.local_addr()?.to_string());
    std::fs::write(dir.join("prometheus.yml"), &config)?;
    std::fs::write(dir.join("tricord.yml"), config + SLICE_JOB)?;
    let [port] = free_ports::<1>()?;
    let args = [
        format!("--config.file={}/prometheus.yml", dir.display()),
        format!("--storage.tsdb.path={}/data", dir.display()),
        format!("--web.listen-address=127.0.0.1:{port}"),
    ];
    let _prometheus = start_program("kube-prometheus", "prometheus", &args, dir)?;
    let prometheus = TestClient::new(&format!("127.0.0.1:{port}"));
    let flag = format!("--scrape-config={}/tricord.yml", dir.display());
    let server = SingleProcess::builder(BINARY).flags([flag]).start().await?;
    let tricord = server.client();

    eventually(TIMEOUT, || compare(&tricord, &prometheus, 18)).await?;
    let alertmanagers = tricord.get_data("/api/v1/alertmanagers", &[]).await?;
    let expected = json!([{"url": "http://127.0.0.13:9093/api/v2/alerts"}]);
    ensure!(alertmanagers["activeAlertmanagers"] == expected, "{alertmanagers}");
    let slices = [
        "127.0.0.11:9100 - - - - web-1 web:1 front - sales",
        "192.0.2.1:8080 8080 http true east web-1 web:1 front east sales",
        "192.0.2.2:8080 8080 http false - web-2 web:1 front - sales",
    ];
    eventually(TIMEOUT, || check_slices(&tricord, &slices)).await?;

    for path in [
        "/api/v1/namespaces/shop/pods/web-2",
        "/api/v1/namespaces/tricord/pods/alertmanager",
        "/api/v1/nodes/node-b",
        "/api/v1/namespaces/shop/services/external",
        "/apis/networking.k8s.io/v1/namespaces/shop/ingresses/shop",
    ] {
        cluster.delete(path).await?;
    }
    // Both servers must see the deletions before the service change rebuilds the targets of the endpoints.
    eventually(TIMEOUT, || compare_pod_count(&tricord, &prometheus, 4)).await?;
    cluster.apply(include_str!("kubernetes/changes.yaml")).await?;
    eventually(TIMEOUT, || compare(&tricord, &prometheus, 13)).await?;
    let slices = [
        "127.0.0.11:9100 - - - - web-1 web:1 back - support",
        "192.0.2.1:8080 8080 http true east web-1 web:1 back east support",
        "192.0.2.2:8080 8080 http false - - - back - support",
    ];
    eventually(TIMEOUT, || check_slices(&tricord, &slices)).await?;

    let log_start = server.log().len();
    cluster.api_server.kill().await?;
    eventually(TIMEOUT, || async {
        let log = server.log();
        ensure!(log.get(log_start..).unwrap_or_default().contains("endpointslices"), "no failure was logged");
        Ok(())
    })
    .await?;
    check_slices(&tricord, &slices).await?;
    compare(&tricord, &prometheus, 13).await
}

/// Checks that both servers have `count` targets in the job `pod`.
async fn compare_pod_count(tricord: &TestClient, prometheus: &TestClient, count: usize) -> Result<()> {
    for client in [tricord, prometheus] {
        let targets = active_targets(client).await?;
        ensure!(targets.iter().filter(|target| target.scrape_pool == "pod").count() == count, "{targets:#?}");
    }
    Ok(())
}
