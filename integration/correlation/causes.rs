//! Tests `/api/v1/causes` against the ground truth of simulated incidents.

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;
use tricord_demo::{Culprit, ENTRY_SERVICE, FaultKind, Scenario, Telemetry};
use tricord_testkit::{
    ClusterTopology, HttpResponse, LocalCluster, START_TIMEOUT, SingleProcess, TestClient, env_number,
    eventually, items,
};

use crate::BINARY;
use crate::faults::oracle::now_ms;
use crate::faults::run_tricord;

const PATH: &str = "/api/v1/causes";
const BASELINE_S: i64 = 600;
/// The length of an incident, which is also the default window.
pub(super) const WINDOW_S: i64 = 300;

/// A simulated incident that ended about five minutes ago.
pub(super) struct Incident {
    pub(super) scenario: Scenario,
    pub(super) start_s: i64,
}

impl Incident {
    pub(super) fn new(seed: u64, fault: Option<FaultKind>) -> Self {
        let start_s = now_ms() / 60_000 * 60 - 2 * WINDOW_S;
        Self { scenario: Scenario::new(seed, "production", start_s * 1_000, fault), start_s }
    }

    /// Writes the baseline and the incident.
    pub(super) async fn write(&self, client: &TestClient) -> Result<()> {
        self.write_range(client, -BASELINE_S, WINDOW_S).await
    }

    /// Writes a time range that is given in seconds since the start of the incident.
    async fn write_range(&self, client: &TestClient, start_s: i64, end_s: i64) -> Result<()> {
        let range_ms = (self.start_s + start_s) * 1_000..(self.start_s + end_s) * 1_000;
        write_telemetry(client, &tricord_demo::generate(&self.scenario, range_ms)).await
    }

    /// Requests the causes with an explicit baseline and `extra` parameters.
    async fn request(&self, client: &TestClient, extra: &[(&str, &str)]) -> Result<HttpResponse> {
        let [baseline_start, baseline_end, time] =
            [-BASELINE_S, 0, WINDOW_S].map(|offset_s| (self.start_s + offset_s).to_string());
        let mut parameters = vec![
            ("service", ENTRY_SERVICE),
            ("time", time.as_str()),
            ("baseline_start", baseline_start.as_str()),
            ("baseline_end", baseline_end.as_str()),
        ];
        parameters.extend_from_slice(extra);
        client.get(PATH, &parameters).await
    }

    /// Returns the body of a response that must be complete and must have a cause.
    async fn body_with_causes(&self, client: &TestClient) -> Result<String> {
        let extra = [("environment", "production")];
        let response = self.request(client, &extra).await?.success()?;
        ensure!(response.json()?["data"]["verdict"] == "found", "{}", response.text());
        Ok(response.text())
    }
}

/// Writes the demo's traces, logs and metrics as OTLP protobuf.
pub(super) async fn write_telemetry(client: &TestClient, telemetry: &Telemetry) -> Result<()> {
    let headers = [("content-type", "application/x-protobuf")];
    let [traces, logs, metrics] = telemetry.encode();
    for (path, body) in [("/v1/traces", traces), ("/v1/logs", logs), ("/api/v1/otlp/v1/metrics", metrics)] {
        // A new cluster rejects writes until its shards have primaries.
        let write = || async { client.post(path, &headers, body.clone()).await?.success() };
        eventually(START_TIMEOUT, write).await.context(path)?;
    }
    Ok(())
}

/// Returns the rank of the culprit in a report, starting at 1.
fn rank(report: &Value, culprit: &Culprit) -> Option<usize> {
    let is_culprit = |cause: &Value| {
        culprit.services.iter().any(|service| cause["service"] == *service)
            && culprit.node.is_none_or(|node| cause["node"] == node)
    };
    items(&report["causes"]).iter().position(is_culprit).map(|index| index + 1)
}

/// Returns false for a TraceQL metrics series of zeros, which is the result if no span matches.
fn is_data(result: &Value) -> bool {
    let is_positive = |sample: &Value| sample["value"].as_f64().is_some_and(|value| value > 0.0);
    result.get("samples").is_none_or(|samples| items(samples).iter().any(is_positive))
}

/// Returns the number of spans or log lines that the query of a piece of evidence matches.
async fn count_matches(client: &TestClient, evidence: &Value) -> Result<f64> {
    let query = evidence["query"].as_str().context("no query")?;
    let [start, end] = ["start", "end"].map(|bound| evidence[bound].to_string());
    if evidence["language"] == "logql" {
        let parameters = [("query", query), ("start", &start), ("end", &end), ("limit", "5000")];
        let streams = client.api("/loki/api/v1/query_range", &parameters).await?;
        return Ok(items(&streams["result"])
            .iter()
            .map(|stream| items(&stream["values"]).len() as f64)
            .sum());
    }

    let parameters = [("q", &*format!("{query} | count_over_time()")), ("start", &start), ("end", &end)];
    let body = client.get_json("/tempo/api/metrics/query", &parameters).await?;
    body["series"][0]["value"].as_f64().with_context(|| body.to_string())
}

/// Checks that every cause has a summary and evidence, that every evidence query returns data, and that every count
/// equals the result of its query.
pub(super) async fn check_evidence(client: &TestClient, report: &Value) -> Result<()> {
    for cause in items(&report["causes"]) {
        ensure!(cause["summary"].as_str().is_some_and(|summary| !summary.is_empty()), "no summary: {cause}");
        ensure!(!items(&cause["evidence"]).is_empty(), "no evidence: {cause}");
        for evidence in items(&cause["evidence"]) {
            let query = evidence["query"].as_str().context("no query")?;
            let is_metrics_query = query.contains("rate()") || query.contains("_over_time(");
            let (path, parameter, results) = match evidence["language"].as_str() {
                Some("promql") => ("/api/v1/query_range", "query", "/data/result"),
                Some("logql") => ("/loki/api/v1/query_range", "query", "/data/result"),
                Some("traceql") if is_metrics_query => ("/tempo/api/metrics/query_range", "q", "/series"),
                Some("traceql") => ("/tempo/api/search", "q", "/traces"),
                Some("pyroscope") => ("/api/v1/profiles/totals", "query", "/data/series"),
                _ => bail!("unknown language: {evidence}"),
            };
            let (start, end) = (evidence["start"].to_string(), evidence["end"].to_string());
            let parameters = [(parameter, query), ("start", &start), ("end", &end), ("step", "15s")];
            let body =
                client.get(path, &parameters).await?.success().context(evidence.to_string())?.json()?;
            let has_data = body.pointer(results).is_some_and(|results| items(results).iter().any(is_data));
            ensure!(has_data, "no data for {evidence}: {body}");

            if let Some(count) = evidence["count"].as_f64() {
                let is_stated =
                    evidence["description"].as_str().is_some_and(|text| text.contains(&count.to_string()));
                ensure!(
                    is_stated && count_matches(client, evidence).await? == count,
                    "wrong count in {evidence}"
                );
            }
        }
    }
    Ok(())
}

/// `INCIDENT_FIRST_SEED` and `INCIDENT_SEEDS` select other seeds.
#[tokio::test(flavor = "multi_thread")]
async fn culprits_are_in_the_top_three_and_healthy_runs_are_inconclusive() -> Result<()> {
    let first_seed: u64 = env_number("INCIDENT_FIRST_SEED", 1);
    let seeds: u64 = env_number("INCIDENT_SEEDS", 1);
    let server = SingleProcess::start(BINARY).await?;
    let (mut ranks, mut false_alarms, mut evidence_errors) = (Vec::new(), 0, Vec::new());
    for seed in first_seed..first_seed + seeds {
        for fault in FaultKind::ALL.map(Some).into_iter().chain([None]) {
            let name = format!("{}-{seed}", fault.map_or("Healthy".to_owned(), |kind| format!("{kind:?}")));
            let (client, incident) = (server.client().with_tenant(&name), Incident::new(seed, fault));
            incident.write(&client).await?;
            let body = incident.request(&client, &[]).await?.success().context(name.clone())?.json()?;
            let report = &body["data"];
            ensure!(report["window"]["traces"] != 0 && report["baseline"]["traces"] != 0, "{name}: {body}");
            let describe = |cause: &Value| {
                format!("{} {} {}", cause["service"], cause["score"], cause["evidence"][0]["kind"])
            };
            let causes = items(&report["causes"]).iter().map(describe).collect::<Vec<_>>().join(", ");
            if let Some(culprit) = incident.scenario.culprit() {
                let rank = rank(report, &culprit);
                println!(
                    "{name}: {} has rank {rank:?} in [{causes}]",
                    culprit.node.unwrap_or(culprit.services[0])
                );
                ranks.push(rank);
            } else {
                println!("{name}: {} [{causes}]", report["verdict"]);
                false_alarms += u64::from(report["verdict"] != "inconclusive");
            }
            if let Err(error) = check_evidence(&client, report).await {
                evidence_errors.push(format!("{name}: {error:#}"));
            }
        }
    }
    let [top_1, top_3] = [1, 3].map(|limit| ranks.iter().flatten().filter(|rank| **rank <= limit).count());
    let faults = ranks.len();
    println!("top 1: {top_1}/{faults}, top 3: {top_3}/{faults}, false alarms: {false_alarms}/{seeds}");
    ensure!(evidence_errors.is_empty(), "{}", evidence_errors.join("\n"));
    ensure!(top_3 * 10 >= faults * 9, "only {top_3} of {faults} culprits are in the top three");
    ensure!(false_alarms == 0, "{false_alarms} of {seeds} healthy runs have a cause");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_cause_names_the_kind_of_suspect() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    for (fault, kind) in [
        (FaultKind::BadDeployment, "change"),
        (FaultKind::BadNode, "node"),
        (FaultKind::StarvedPod, "instance"),
        (FaultKind::SlowDatabase, "call"),
        (FaultKind::RetryStorm, "service"),
    ] {
        let (client, incident) = (server.client().with_tenant(kind), Incident::new(1, Some(fault)));
        incident.write(&client).await?;
        let body = incident.request(&client, &[]).await?.success()?.json()?;
        let (report, culprit) = (&body["data"], incident.scenario.culprit().context("no culprit")?);
        ensure!(rank(report, &culprit) == Some(1) && report["causes"][0]["kind"] == kind, "{kind}: {report}");
        ensure!(report["causes"][0]["change"].is_object() == (kind == "change"), "{report}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_silent_service_ranks_above_the_caller_that_retries() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    // With this seed, the service refuses connections.
    let (client, incident) = (server.client(), Incident::new(2000, Some(FaultKind::SilentService)));
    incident.write(&client).await?;
    let body = incident.request(&client, &[]).await?.success()?.json()?;
    let culprit = incident.scenario.culprit().context("no culprit")?;
    ensure!(rank(&body["data"], &culprit) == Some(1), "{body}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_returns_the_same_bytes_as_a_single_process() -> Result<()> {
    let single = SingleProcess::start(BINARY).await?;
    let topology = ClusterTopology { metadata: 1, ..ClusterTopology::default() };
    let mut cluster = LocalCluster::start(BINARY, &topology).await?;
    let metadata = cluster.metadata_addresses();
    run_tricord(&["tenant", "limits", "serial", "--max-concurrent-queries", "1", "--metadata", &metadata])
        .await?;
    // Restart the proxy, because a newly started proxy knows the tenant's limit as soon as it is ready.
    cluster.kill("proxy-1").await?;
    cluster.restart("proxy-1").await?;

    for (tenant, fault) in [
        ("errors", FaultKind::AttributeErrors),
        ("logs", FaultKind::LogOnlyException),
        ("metrics", FaultKind::MemoryLeak),
        ("serial", FaultKind::StarvedPod),
    ] {
        let incident = Incident::new(1, Some(fault));
        let (client, proxy) = (single.client().with_tenant(tenant), cluster.proxy()?.with_tenant(tenant));
        incident.write(&client).await?;
        incident.write(&cluster.ingester()?.with_tenant(tenant)).await?;
        assert_eq!(
            incident.body_with_causes(&proxy).await?,
            incident.body_with_causes(&client).await?,
            "{tenant}"
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn unavailable_shards_cause_a_warning_or_an_error() -> Result<()> {
    let topology = ClusterTopology { metadata: 1, replicas: 1, min_insync: 1, ..ClusterTopology::default() };
    let mut cluster = LocalCluster::start(BINARY, &topology).await?;
    let (incident, proxy) = (Incident::new(1, Some(FaultKind::SlowDatabase)), cluster.proxy()?);
    incident.write(&cluster.ingester()?).await?;
    incident.body_with_causes(&proxy).await?;

    cluster.kill("querier-2").await?;
    eventually(START_TIMEOUT, || async {
        let body = incident.request(&proxy, &[("partial_response", "allow")]).await?.success()?.json()?;
        ensure!(body["warnings"].to_string().contains("no live replica"), "{body}");
        Ok(())
    })
    .await?;
    let denied = incident.request(&proxy, &[]).await?;
    ensure!(denied.status == 503 && denied.text().contains("no live replica"), "{}", denied.text());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn other_tenants_and_environments_do_not_affect_the_result() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let (client, neighbor) = (server.client().with_tenant("shop"), server.client().with_tenant("neighbor"));
    let incident = Incident::new(1, Some(FaultKind::SlowDatabase));
    incident.write(&client).await?;
    let expected = incident.body_with_causes(&client).await?;

    let start_s = incident.start_s;
    // Between them, these faults affect every signal.
    for (seed, fault) in
        [(2, FaultKind::BadNode), (3, FaultKind::LogOnlyException), (4, FaultKind::MemoryLeak)]
    {
        for (writer, environment) in [(&neighbor, "production"), (&client, "staging")] {
            let scenario = Scenario::new(seed, environment, start_s * 1_000, Some(fault));
            Incident { scenario, start_s }.write(writer).await?;
            assert_eq!(incident.body_with_causes(&client).await?, expected, "{fault:?} in {environment}");
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn default_baseline_leaves_a_gap_that_fits_the_history() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let (client, incident) = (server.client(), Incident::new(1, Some(FaultKind::SlowDatabase)));
    let culprit = incident.scenario.culprit().context("no culprit")?;
    let time = (incident.start_s + WINDOW_S).to_string();
    // First there are only ten minutes of history. Then older data is added.
    for (start_s, end_s, gap_s) in [(-BASELINE_S, WINDOW_S, BASELINE_S / 2), (-2_700, -1_800, 1_800)] {
        incident.write_range(&client, start_s, end_s).await?;
        let report = client.api(PATH, &[("service", ENTRY_SERVICE), ("time", &time)]).await?;
        ensure!(report["window"]["start"] == incident.start_s, "{report}");
        let end_s = report["baseline"]["end"].as_f64().context("no baseline")?;
        // The history starts with the first request, which is up to a few seconds after the written range.
        ensure!((end_s - (incident.start_s - gap_s) as f64).abs() < 3.0, "{report}");
        ensure!(rank(&report, &culprit).is_some(), "{culprit:?} is not in {report}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_parameters_get_clear_errors() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let client = server.client();
    for (parameters, expected) in [
        ("service=cart&time=noon", "invalid parameter \"time\""),
        ("service=cart&time=10", "the window must be between the years 1970 and 2262"),
        ("service=cart&window=long", "invalid parameter \"window\""),
        ("service=cart&window=0", "the window must start before it ends"),
        ("service=cart&baseline_start=100", "set both baseline_start and baseline_end"),
        ("service=cart&baseline_start=200&baseline_end=100", "the baseline must start before it ends"),
        ("service=cart&time=1000&baseline_start=100&baseline_end=800", "must not overlap the window"),
    ] {
        let response = client.get(&format!("{PATH}?{parameters}"), &[]).await?;
        let is_clear = response.json()?["error"].as_str().is_some_and(|error| error.contains(expected));
        ensure!(response.status == 400 && is_clear, "{parameters}: {} {}", response.status, response.text());
    }

    let response = server.client().with_tenant("shop|pay").get(PATH, &[("service", "cart")]).await?;
    ensure!(response.status == 400 && response.text().contains("a single tenant"), "{}", response.text());

    let body = client.get_json(PATH, &[("service", "unknown")]).await?;
    ensure!(body["data"]["verdict"] == "inconclusive", "{body}");
    ensure!(body["warnings"].to_string().contains("no traces of service unknown"), "{body}");
    Ok(())
}
