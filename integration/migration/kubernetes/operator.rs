//! Loads ServiceMonitors, PodMonitors and PrometheusRules from a real API server.

use anyhow::{Result, ensure};
use axum::Router;
use axum::http::HeaderMap;
use axum::routing::get;
use serde_json::{Value, json};
use tempfile::TempDir;
use tricord_testkit::{ClusterTopology, LocalCluster, SingleProcess, TestClient, eventually};

use super::{ControlPlane, TIMEOUT, active_targets, write_kubeconfig};
use crate::BINARY;
use crate::migration::scrape_staleness::wait_for_count;
use crate::mock_server::serve;

const TENANT: &str = "team";
const KINDS: [&str; 3] = ["ServiceMonitor", "PodMonitor", "PrometheusRule"];

/// An API server with workloads, and an exporter to which all targets are relabeled.
struct Fixture {
    dir: TempDir,
    kubernetes: ControlPlane,
    exporter: String,
}

impl Fixture {
    async fn start() -> Result<Self> {
        let dir = TempDir::new()?;
        let kubernetes = ControlPlane::start(dir.path()).await?;
        kubernetes.apply(include_str!("operator-cluster.yaml")).await?;
        let token = kubernetes.create_token("guest", "tricord").await?;
        eventually(TIMEOUT, || kubernetes.get("/api/v1/pods", &token)).await?;
        write_kubeconfig(&kubernetes, dir.path(), &token)?;

        let metrics = get(|headers: HeaderMap| async move {
            let header = headers.get("authorization").and_then(|value| value.to_str().ok());
            format!("seen{{authorization=\"{}\"}} 1\nnoise 1\n", header.unwrap_or_default())
        });
        let exporter = serve(Router::new().fallback(metrics)).await?.to_string();
        Ok(Self { dir, kubernetes, exporter })
    }

    fn path(&self, name: &str) -> String {
        self.dir.path().join(name).display().to_string()
    }

    /// Writes a `prometheus.yml` whose job `static` has `targets` targets.
    fn write_scrape_config(&self, interval: &str, targets: usize) -> Result<()> {
        let group =
            |index: usize| json!({"targets": [self.exporter], "labels": {"index": index.to_string()}});
        let config = json!({
            "global": {"scrape_interval": interval, "evaluation_interval": "1s"},
            "scrape_configs": [{"job_name": "static", "static_configs": Vec::from_iter((0..targets).map(group))}],
        });
        Ok(std::fs::write(self.path("prometheus.yml"), config.to_string())?)
    }

    fn flags(&self) -> Vec<String> {
        vec![
            "--operator-enabled".to_owned(),
            format!("--operator-kubeconfig={}", self.path("kubeconfig")),
            format!("--scrape-config={TENANT}@{}", self.path("prometheus.yml")),
        ]
    }

    async fn install_definitions(&self) -> Result<()> {
        for kind in KINDS {
            let plural = kind.to_lowercase() + "s";
            let schema =
                json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
            let definition = json!({
                "apiVersion": "apiextensions.k8s.io/v1",
                "kind": "CustomResourceDefinition",
                "metadata": {"name": format!("{plural}.monitoring.coreos.com")},
                "spec": {
                    "group": "monitoring.coreos.com",
                    "scope": "Namespaced",
                    "names": {"kind": kind, "plural": plural},
                    "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}],
                },
            });
            self.kubernetes.apply(&definition.to_string()).await?;
        }
        Ok(())
    }

    /// Applies the object `NAMESPACE/NAME`. In `spec`, `LOCAL` is the relabeling rule that leads to the exporter.
    async fn apply(&self, kind: &str, id: &str, spec: &str) -> Result<()> {
        let (namespace, name) = id.split_once('/').unwrap();
        let local = format!("{{targetLabel: __address__, replacement: '{}'}}", self.exporter);
        let object = json!({
            "apiVersion": "monitoring.coreos.com/v1",
            "kind": kind,
            "metadata": {"namespace": namespace, "name": name, "labels": {"name": name}},
            "spec": tricord_yaml::from_str::<Value>(&spec.replace("LOCAL", &local))?,
        });
        let text = object.to_string();
        // A new definition is not served immediately.
        eventually(TIMEOUT, || self.kubernetes.apply(&text)).await
    }

    /// Applies a PodMonitor for the port `http` in the namespace `shop`, with further endpoint `fields`.
    async fn apply_pod_monitor(&self, id: &str, fields: &str) -> Result<()> {
        let spec = format!(
            "{{selector: {{}}, namespaceSelector: {{matchNames: [shop]}}, \
             podMetricsEndpoints: [{{port: http, relabelings: [LOCAL], {fields}}}]}}"
        );
        self.apply("PodMonitor", id, &spec).await
    }

    async fn apply_alert(&self, id: &str, group_fields: &str, expression: &str) -> Result<()> {
        let spec =
            format!("groups: [{{name: main, rules: [{{alert: A, expr: '{expression}'}}], {group_fields}}}]");
        self.apply("PrometheusRule", id, &spec).await
    }

    async fn apply_token(&self, token: &str) -> Result<()> {
        let metadata = json!({"namespace": "shop", "name": "login"});
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": {"token": token}});
        self.kubernetes.apply(&secret.to_string()).await
    }
}

/// Waits until the warnings of an API are as many as `expected` and contain each of its strings.
async fn wait_for_warnings(client: &TestClient, path: &str, expected: &[&str]) -> Result<()> {
    eventually(TIMEOUT, || async {
        let warnings = client.get_json(path, &[]).await?["warnings"].take();
        let has_all = expected.iter().all(|text| warnings.to_string().contains(text));
        ensure!(has_all && warnings.as_array().map_or(0, Vec::len) == expected.len(), "{warnings:#}");
        Ok(())
    })
    .await
}

/// Returns the pool and the labels, except for `instance`, of each target of a monitor.
async fn monitor_targets(client: &TestClient) -> Result<Vec<String>> {
    let mut lines = Vec::new();
    for mut target in
        active_targets(client).await?.into_iter().filter(|target| target.scrape_pool != "static")
    {
        target.labels.remove("instance");
        let labels: Vec<String> =
            target.labels.iter().map(|(name, value)| format!("{name}={value}")).collect();
        lines.push(format!("{} {}", target.scrape_pool, labels.join(" ")));
    }
    lines.sort();
    Ok(lines)
}

/// Waits until `count` groups have a firing alert, and returns the file, name and start time of each.
async fn wait_for_alerts(client: &TestClient, count: usize) -> Result<Vec<[Value; 3]>> {
    eventually(TIMEOUT, || async {
        let groups: Vec<Value> =
            serde_json::from_value(client.get_json("/api/v1/rules", &[]).await?["data"]["groups"].take())?;
        let is_firing = |group: &Value| group["rules"][0]["state"] == "firing" && group["interval"] == 1;
        ensure!(groups.len() == count && groups.iter().all(is_firing), "{groups:#?}");

        let start = |group: &Value| group["rules"][0]["alerts"][0]["activeAt"].clone();
        Ok(groups.iter().map(|group| [group["file"].clone(), group["name"].clone(), start(group)]).collect())
    })
    .await
}

async fn check_target_labels(fixture: &Fixture, client: &TestClient) -> Result<()> {
    let service = "
        selector: {matchLabels: {app: web}}
        targetLabels: [tier]
        podTargetLabels: [app.kubernetes.io/version]
        sampleLimit: 10
        endpoints:
          - {port: metrics, relabelings: [LOCAL], metricRelabelings: [{action: Drop, sourceLabels: [__name__], regex: noise}]}
          - {targetPort: 9090, relabelings: [LOCAL, {targetLabel: container, replacement: ''}]}";
    fixture.apply("ServiceMonitor", "shop/web", service).await?;
    let slices = "{selector: {}, jobLabel: tier, namespaceSelector: {any: true}, serviceDiscoveryRole: EndpointSlice, \
        endpoints: [{port: metrics, relabelings: [LOCAL], bearerTokenSecret: {key: ''}}]}";
    fixture.apply("ServiceMonitor", "guest/slices", slices).await?;
    fixture.apply_pod_monitor("default/unselected-namespace", "").await?;
    fixture.apply_pod_monitor("shop/unselected", "").await?;
    fixture.apply_pod_monitor("shop/pods", "").await?;

    let expected = [
        "podMonitor/shop/pods/0 container=server endpoint=http job=shop/pods namespace=shop pod=web-1",
        "serviceMonitor/guest/slices/0 container=server endpoint=metrics job=front namespace=shop pod=web-1 service=web",
        "serviceMonitor/shop/web/0 app_kubernetes_io_version=v7 container=server endpoint=metrics job=web \
         namespace=shop pod=web-1 service=web tier=front",
        "serviceMonitor/shop/web/0 endpoint=metrics job=web namespace=shop node=node-a service=web tier=front",
        "serviceMonitor/shop/web/1 app_kubernetes_io_version=v7 endpoint=9090 job=web namespace=shop pod=web-1 \
         service=web tier=front",
    ];
    eventually(TIMEOUT, || async {
        let targets = monitor_targets(client).await?;
        ensure!(targets == expected, "{targets:#?}");
        Ok(())
    })
    .await?;
    wait_for_count(client, r#"seen{job="web"}"#, 3).await?;
    wait_for_count(client, r#"noise{job="web"}"#, 1).await
}

async fn check_credentials(fixture: &Fixture, client: &TestClient) -> Result<()> {
    let secret = "authorization: {credentials: {name: login, key: token}}";
    fixture.apply_pod_monitor("shop/secret", secret).await?;
    for token in ["first", "second"] {
        fixture.apply_token(&format!("{token}\n")).await?;
        wait_for_count(client, &format!(r#"seen{{job="shop/secret", authorization="Bearer {token}"}}"#), 1)
            .await?;
    }

    std::fs::write(fixture.path("token"), "from-file")?;
    let file = format!("bearerTokenFile: {}", fixture.path("token"));
    fixture.apply_pod_monitor("shop/file", &file).await?;
    wait_for_count(client, r#"seen{authorization="Bearer from-file"}"#, 1).await?;

    fixture.apply_pod_monitor("guest/file", &file).await?;
    fixture.apply_pod_monitor("guest/secret", secret).await?;
    fixture.apply_pod_monitor("shop/timing", "interval: 1s, scrapeTimeout: 2s").await?;
    let expected = [
        "PodMonitor guest/file is rejected: endpoint 0: bearerTokenFile: access to Tricord's files",
        "PodMonitor guest/secret is rejected: endpoint 0: authorization.credentials: Secret \\\"login\\\" does not exist",
        "PodMonitor shop/timing is rejected: endpoint 0: scrape_timeout 2s is greater",
    ];
    wait_for_warnings(client, "/api/v1/targets", &expected).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Kubernetes"]
async fn objects_load_independently_and_survive_reloads_and_outages() -> Result<()> {
    let mut fixture = Fixture::start().await?;
    fixture.write_scrape_config("1s", 1)?;
    let flags = [
        "--operator-selector=name!=unselected".to_owned(),
        "--operator-namespace-selector=monitored".to_owned(),
        "--operator-secret-namespaces=*".to_owned(),
        "--operator-file-namespaces=shop".to_owned(),
        format!("--operator-files={}", fixture.path("token")),
    ];
    let server = SingleProcess::builder(BINARY).flags(fixture.flags()).flags(flags).start().await?;
    let client = server.client().with_tenant(TENANT);

    wait_for_warnings(&client, "/api/v1/targets", &["servicemonitors", "podmonitors"]).await?;
    fixture.install_definitions().await?;
    check_target_labels(&fixture, &client).await?;
    check_credentials(&fixture, &client).await?;

    fixture.apply_alert("shop/a", "", r#"up{job="shop/pods"}"#).await?;
    fixture.apply_alert("shop/b", "", r#"up{job="static"}"#).await?;
    fixture.apply_alert("guest/syntax", "", "up(").await?;
    fixture.apply_alert("guest/tenants", "source_tenants: [other]", "up").await?;
    let expected = ["guest/syntax is rejected: group", "guest/tenants is rejected: source_tenants"];
    wait_for_warnings(&client, "/api/v1/rules", &expected).await?;
    wait_for_warnings(&server.client(), "/api/v1/rules", &[]).await?;
    let alerts = wait_for_alerts(&client, 2).await?;
    ensure!(alerts[0][0] == "prometheusRule/shop/a" && alerts[1][1] == "main", "{alerts:?}");
    eventually(TIMEOUT, || async {
        let metrics = client.metrics_text().await?;
        ensure!(
            metrics.contains(r#"tricord_operator_objects{kind="PodMonitor",state="rejected"} 3"#),
            "{metrics}"
        );
        Ok(())
    })
    .await?;

    fixture.kubernetes.delete("/apis/monitoring.coreos.com/v1/namespaces/shop/servicemonitors/web").await?;
    wait_for_count(&client, r#"up{job="web"}"#, 0).await?;
    let targets = monitor_targets(&client).await?;

    // The new global interval applies to the monitors, although they cannot be read again.
    fixture.kubernetes.api_server.kill().await?;
    wait_for_warnings(&client, "/api/v1/rules", &[expected[0], expected[1], "prometheusrules", "namespaces"])
        .await?;
    fixture.write_scrape_config("2s", 1)?;
    client.request("POST", "/-/reload", "").await?.success()?;
    eventually(TIMEOUT, || async {
        let active = active_targets(&client).await?;
        ensure!(
            active.iter().all(|target| target.discovered_labels["__scrape_interval__"] == "2s"),
            "{active:?}"
        );
        Ok(())
    })
    .await?;
    ensure!(monitor_targets(&client).await? == targets);
    ensure!(wait_for_alerts(&client, 2).await? == alerts);
    ensure!(server.log().matches("scrape_timeout 2s").count() == 1, "{}", server.log());
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Kubernetes"]
async fn restarted_processes_take_no_work_until_they_have_listed_the_objects() -> Result<()> {
    const OBJECTS: usize = 30;
    let fixture = Fixture::start().await?;
    fixture.write_scrape_config("1s", OBJECTS)?;
    fixture.install_definitions().await?;
    for index in 0..OBJECTS {
        fixture.apply_pod_monitor(&format!("shop/m{index}"), "").await?;
        fixture.apply_alert(&format!("shop/r{index}"), "", &format!(r#"up{{index="{index}"}}"#)).await?;
    }

    let mut topology = ClusterTopology {
        metadata: 1,
        data_nodes: 1,
        ingesters: 2,
        proxies: 2,
        shards: 2,
        replicas: 1,
        min_insync: 1,
        ..ClusterTopology::default()
    };
    topology.flags.extend(fixture.flags());
    let mut cluster = LocalCluster::start(BINARY, &topology).await?;
    let connect = |name: &str| anyhow::Ok(TestClient::new(&cluster.member(name)?.http).with_tenant(TENANT));
    let proxy = connect("proxy-1")?;
    let running = connect("ingester-1")?;
    let restarted = connect("ingester-2")?;

    let late_kubeconfig = fixture.path("late-kubeconfig");
    for name in ["proxy-2", "ingester-2"] {
        cluster.process(name)?.terminate(TIMEOUT).await?;
        wait_for_alerts(&proxy, OBJECTS).await?;
        cluster.restart_with(name, &[], &[&format!("--operator-kubeconfig={late_kubeconfig}")]).await?;
    }

    // After four rounds of scrapes of the file's targets, a process would usually have taken over its share.
    eventually(TIMEOUT, || async {
        let targets = active_targets(&restarted).await?.len();
        let metrics = restarted.metrics_text().await?;
        let scrapes = metrics.lines().find_map(|line| line.strip_prefix("tricord_scrapes_total "));
        ensure!(targets > 0 && scrapes.unwrap_or_default().parse::<usize>()? > 4 * targets, "{scrapes:?}");
        ensure!(monitor_targets(&running).await?.len() == OBJECTS);
        Ok(())
    })
    .await?;
    wait_for_alerts(&proxy, OBJECTS).await?;

    std::fs::copy(fixture.path("kubeconfig"), late_kubeconfig)?;
    eventually(TIMEOUT, || async {
        let shares = [monitor_targets(&running).await?.len(), monitor_targets(&restarted).await?.len()];
        ensure!(shares[0] + shares[1] == OBJECTS && shares[1] > 0, "{shares:?}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Kubernetes"]
async fn invalid_edit_keeps_the_last_valid_version() -> Result<()> {
    let fixture = Fixture::start().await?;
    fixture.write_scrape_config("1s", 1)?;
    fixture.install_definitions().await?;
    let server = SingleProcess::builder(BINARY).flags(fixture.flags()).start().await?;
    let client = server.client().with_tenant(TENANT);

    fixture.apply_alert("shop/a", "", "vector(1)").await?;
    fixture.apply_pod_monitor("shop/pods", "newField: true").await?;
    wait_for_warnings(
        &client,
        "/api/v1/targets",
        &["shop/pods has unknown fields, which are ignored: newField"],
    )
    .await?;
    let alerts = wait_for_alerts(&client, 1).await?;

    for expression in ["up(", "down("] {
        fixture.apply_alert("shop/a", "", expression).await?;
        wait_for_warnings(&client, "/api/v1/rules", &["its last valid version still runs"]).await?;
    }
    fixture.apply_alert("shop/b", "", "vector(1)").await?;
    ensure!(wait_for_alerts(&client, 2).await?[0] == alerts[0]);

    fixture.kubernetes.delete("/apis/monitoring.coreos.com/v1/namespaces/shop/prometheusrules/a").await?;
    ensure!(wait_for_alerts(&client, 1).await? != alerts);
    Ok(())
}
