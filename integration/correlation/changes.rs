//! Tests `/api/v1/changes`, deployment verdicts and `tricord changes`, with simulated deployments.

use std::ops::Range;

use anyhow::{Context, Result, ensure};
use opentelemetry_proto::tonic::common::v1::any_value;
use opentelemetry_proto::tonic::resource::v1::Resource;
use serde_json::{Value, json};
use tricord_demo::{ENTRY_SERVICE, FaultKind, Regression, Rollout, Scenario};
use tricord_testkit::{
    ClusterTopology, LocalCluster, START_TIMEOUT, SingleProcess, SpanKind, TestClient, TestSpan, env_number,
    eventually, items, log_record, resource_logs,
};

use super::causes::{check_evidence, write_telemetry};
use crate::BINARY;
use crate::faults::oracle::now_ms;
use crate::faults::run_tricord;

const CHANGES: &str = "/api/v1/changes";
const VERDICT: &str = "/api/v1/changes/verdict";
const JSON: [(&str, &str); 1] = [("content-type", "application/json")];
const DAY_S: i64 = 86_400;
/// The simulated time around a deployment, in seconds.
const RANGE_S: Range<i64> = -900..310;
/// A minute of the day in which the load rises steeply.
const MORNING: u32 = 492;

/// Returns a whole minute about ten minutes ago.
fn recent_s() -> i64 {
    now_ms() / 60_000 * 60 - 600
}

/// Sends a write, which a new cluster rejects until its shards have primaries.
async fn post(client: &TestClient, path: &str, headers: &[(&str, &str)], body: Vec<u8>) -> Result<String> {
    let write = || async { client.post(path, headers, body.clone()).await?.success() };
    Ok(eventually(START_TIMEOUT, write).await.with_context(|| path.to_owned())?.text())
}

/// Checks that the query of each piece of evidence returns data.
async fn check_queries(client: &TestClient, evidence: Vec<Value>) -> Result<()> {
    check_evidence(client, &json!({ "causes": [{ "summary": "changes", "evidence": evidence }] })).await
}

struct Deployment {
    scenario: Scenario,
    service: &'static str,
    start_s: i64,
}

impl Deployment {
    fn new(seed: u64, rollout: Rollout, regression: Option<Regression>, minute_of_day: u32) -> Self {
        let start_s = recent_s();
        let scenario = Scenario::from_deployment(seed, "production", start_s * 1_000, rollout, regression)
            .with_daily_traffic(minute_of_day);
        Self { service: scenario.deployed_services()[0], scenario, start_s }
    }

    /// Writes the time around the deployment, and the same time on the previous day.
    async fn write(&self, client: &TestClient) -> Result<()> {
        self.write_range(client, RANGE_S.start - DAY_S..RANGE_S.end - DAY_S).await?;
        self.write_range(client, RANGE_S).await
    }

    /// Writes only the deployed service's telemetry, to save time. The range is relative to the deployment.
    async fn write_range(&self, client: &TestClient, range_s: Range<i64>) -> Result<()> {
        let range_ms = (self.start_s + range_s.start) * 1_000..(self.start_s + range_s.end) * 1_000;
        let mut telemetry = tricord_demo::generate(&self.scenario, range_ms);
        let name = any_value::Value::StringValue(self.service.to_owned());
        let is_deployed = |resource: Option<&Resource>| {
            let mut attributes = resource.into_iter().flat_map(|resource| &resource.attributes);
            let service = attributes.find(|attribute| attribute.key == "service.name");
            service.and_then(|attribute| attribute.value.as_ref()?.value.as_ref()) == Some(&name)
        };
        telemetry.traces.resource_spans.retain(|pod| is_deployed(pod.resource.as_ref()));
        telemetry.logs.resource_logs.retain(|pod| is_deployed(pod.resource.as_ref()));
        telemetry.metrics.resource_metrics.retain(|pod| is_deployed(pod.resource.as_ref()));
        write_telemetry(client, &telemetry).await
    }

    async fn verdict(&self, client: &TestClient) -> Result<Value> {
        client.get_data(VERDICT, &[("service", self.service)]).await
    }
}

/// Writes log records of the service `cart`, each with a time and attributes such as `a=b c=d`.
async fn write_records(client: &TestClient, records: &[(i64, &str)]) -> Result<()> {
    let record = |(time_s, text): &(i64, &str)| {
        let attributes: Vec<(&str, &str)> = text.split(' ').filter_map(|pair| pair.split_once('=')).collect();
        log_record(time_s * 1_000_000_000, "text", &attributes)
    };
    let records: Vec<Value> = records.iter().map(record).collect();

    let resources = [resource_logs(&[("service.name", "cart")], &records)];
    eventually(START_TIMEOUT, || client.export_logs(&resources)).await
}

/// Lists the changes as `SECONDS SOURCES DESCRIPTION`, with times relative to `start_s`, and checks their queries.
async fn list(client: &TestClient, start_s: i64) -> Result<Vec<String>> {
    let data = client.get_data(CHANGES, &[]).await?;
    let mut lines = Vec::new();
    for change in items(&data["changes"]) {
        check_queries(client, vec![change["evidence"].clone()]).await?;
        let offset_s = change["time"].as_f64().context("no time")? as i64 - start_s;
        let sources: Vec<&str> = items(&change["sources"]).iter().filter_map(Value::as_str).collect();
        let description = change["description"].as_str().context("no description")?;
        lines.push(format!("{offset_s} {} {description}", sources.join("+")));
    }
    Ok(lines)
}

/// `INCIDENT_FIRST_SEED` and `INCIDENT_SEEDS` select other seeds.
#[tokio::test(flavor = "multi_thread")]
async fn verdicts_flag_bad_deployments_and_pass_harmless_ones() -> Result<()> {
    let first_seed: u64 = env_number("INCIDENT_FIRST_SEED", 1);
    let seeds: u64 = env_number("INCIDENT_SEEDS", 1);
    let server = SingleProcess::start(BINARY).await?;
    let (mut bad, mut harmless) = (Vec::new(), Vec::new());
    for seed in first_seed..first_seed + seeds {
        for (regression, index) in Regression::ALL.map(Some).into_iter().chain([None; 5]).zip(0_u64..) {
            let case = seed * 10 + index;
            let rollout = Rollout::ALL[case as usize % Rollout::ALL.len()];
            // Half of the deployments happen while the load rises.
            let minute = if (seed + index) & 1 == 0 { MORNING } else { (case * 397 % 1_440) as u32 };
            let deployment = Deployment::new(case, rollout, regression, minute);
            let client = server.client().with_tenant(&format!("case-{case}"));
            deployment.write(&client).await?;
            let report = deployment.verdict(&client).await?;
            let name =
                format!("{case}: {regression:?} in {} ({rollout:?}, minute {minute})", deployment.service);
            println!("{name}: {} {}", report["verdict"], report["summary"]);
            let method = if rollout == Rollout::Canary { "versions" } else { "before_after" };
            ensure!(report["method"] == method && report["verdict"] != "not_enough_data", "{name}: {report}");
            let outcomes = if regression.is_some() { &mut bad } else { &mut harmless };
            outcomes.push(report["verdict"] == "bad");
        }
    }
    let [found, false_alarms] =
        [&bad, &harmless].map(|outcomes| outcomes.iter().filter(|is_bad| **is_bad).count());
    println!("flagged: {found}/{} bad, {false_alarms}/{} harmless", bad.len(), harmless.len());
    ensure!(found * 10 >= bad.len() * 9, "only {found} of {} bad deployments are flagged", bad.len());
    ensure!(false_alarms * 20 <= harmless.len(), "{false_alarms} harmless deployments are flagged");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn failing_dependency_does_not_make_a_deployment_bad() -> Result<()> {
    let (server, start_ms) = (SingleProcess::start(BINARY).await?, recent_s() * 1_000);
    for fault in [FaultKind::AttributeErrors, FaultKind::SlowDatabase, FaultKind::SilentService] {
        let mut scenarios = (1..1_000).map(|seed| Scenario::new(seed, "production", start_ms, Some(fault)));
        let scenario = scenarios.find(|scenario| {
            scenario.deployed_services() == [ENTRY_SERVICE]
                && scenario.culprit().is_some_and(|culprit| culprit.services == ["catalog"])
        });
        let scenario = scenario.context("no seed deploys a caller of the faulty service")?;
        let client = server.client().with_tenant(&format!("{fault:?}"));
        for minute in (-33..7_i64).step_by(10) {
            let range_ms = start_ms + minute * 60_000..start_ms + (minute + 10) * 60_000;
            write_telemetry(&client, &tricord_demo::generate(&scenario, range_ms)).await?;
        }
        let report = client.get_data(VERDICT, &[("service", ENTRY_SERVICE)]).await?;
        let summary = report["summary"].as_str().context("no summary")?;
        ensure!(
            report["verdict"] == "not_enough_data" && summary.contains("dependency shop/catalog"),
            "{fault:?}: {report}"
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn previous_days_explain_the_morning_rise() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let (client, deployment) = (server.client(), Deployment::new(1, Rollout::AllAtOnce, None, 495));
    deployment.write_range(&client, RANGE_S).await?;
    let report = deployment.verdict(&client).await?;
    let latency = |report: &Value| {
        let measurement = items(&report["measurements"]).iter().find(|one| one["kind"] == "latency")?;
        Some(measurement["expected"].as_f64()? / measurement["baseline"].as_f64()?)
    };
    ensure!(report["control_days"] == 0 && latency(&report) == Some(1.0), "{report}");

    deployment.write_range(&client, RANGE_S.start - DAY_S..RANGE_S.end - DAY_S).await?;
    let report = deployment.verdict(&client).await?;
    ensure!(
        report["verdict"] == "good" && report["control_days"] == 1 && latency(&report) > Some(1.1),
        "{report}"
    );

    let mut evidence = Vec::new();
    for measurement in items(&report["measurements"]) {
        for (query, period) in [("query", &report["window"]), ("baseline_query", &report["baseline"])] {
            let (language, query) = (&measurement["language"], &measurement[query]);
            evidence.push(json!({ "language": language, "query": query, "start": period["start"], "end": period["end"] }));
        }
    }
    ensure!(evidence.len() == 2 * 7, "a measurement is missing: {report}");
    check_queries(&client, evidence).await?;

    let report = client.get_data(VERDICT, &[("service", deployment.service), ("window", "1h")]).await?;
    ensure!(report["verdict"] != "good", "the window has not passed: {report}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn repeated_requests_record_one_change_for_one_tenant() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let (client, start_s) = (server.client().with_tenant("shop"), recent_s());
    let body =
        json!({ "service": "c\"art", "kind": "config", "time": start_s, "description": "larger pool" });
    let first = post(&client, CHANGES, &JSON, body.to_string().into_bytes()).await?;
    assert_eq!(post(&client, CHANGES, &JSON, body.to_string().into_bytes()).await?, first);
    assert_eq!(list(&client, start_s).await?, ["0 api larger pool"]);

    let form = [("service", "pay"), ("version", "2")];
    let first = client.api(CHANGES, &form).await?;
    assert_eq!(client.api(CHANGES, &form).await?, first);
    assert_eq!(client.get_data(CHANGES, &[("service", "pay")]).await?["changes"], json!([first]));
    assert_eq!(client.get_data(VERDICT, &form).await?["verdict"], "not_enough_data");
    let lines = client
        .get_data("/loki/api/v1/query", &[("query", r#"sum(count_over_time({tricord_event="change"}[1h]))"#)])
        .await?;
    ensure!(lines["result"][0]["value"][1] == "2", "{lines}");
    ensure!(list(&server.client().with_tenant("neighbor"), start_s).await?.is_empty());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn events_are_changes_and_ordinary_records_are_not() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let (client, start_s) = (server.client(), recent_s());
    let ordinary = "deployment.id=6 vcs.ref.head.revision=abc";
    let mut records: Vec<(i64, &str)> = (0..300).map(|second| (start_s + second, ordinary)).collect();
    write_records(&client, &records).await?;
    // The data node skips a chunk or block without event metadata.
    ensure!(list(&client, start_s).await?.is_empty());
    client.flush().await?;
    ensure!(list(&client, start_s).await?.is_empty());

    let flag = "event.name=feature_flag.evaluation feature_flag.key=beta feature_flag.result.variant=on";
    records = (100..300).map(|second| (start_s + second, flag)).collect();
    records.extend([
        (
            start_s + 10,
            "event.name=cicd.pipeline.finished cicd.pipeline.name=build cicd.pipeline.result=success",
        ),
        (start_s + 20, "event.name=deployment.started deployment.id=7"),
        (start_s + 50, "deployment.id=7 deployment.status=succeeded"),
        (start_s + 60, "event.name=user.login deployment.id=7"),
    ]);
    write_records(&client, &records).await?;
    let expected = [
        "100 event feature flag beta is on",
        "20 event deployment 7: succeeded",
        "10 event pipeline build: success",
    ];
    assert_eq!(list(&client, start_s).await?, expected);
    client.flush().await?;
    assert_eq!(list(&client, start_s).await?, expected);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn new_images_and_rollbacks_are_detected_and_merged_with_records() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let (client, start_s) = (server.client(), recent_s() - 3_600);
    let mut samples = String::new();
    for (pod, tag, minutes) in [("a", 1, 0..20_i64), ("b", 2, 20..30), ("c", 1, 30..50)] {
        for time_s in minutes.map(|minute| start_s + minute * 60) {
            let labels = format!(
                r#"job="cart",instance="{pod}",container_image_name="cart",container_image_tag="{tag}""#
            );
            samples.push_str(&format!("target_info{{{labels}}} 1 {time_s}000\n"));
        }
    }
    client.import(&samples).await?;
    let rollback = "1800 detected rollback from image cart:2 to cart:1";
    assert_eq!(
        list(&client, start_s).await?,
        [rollback, "1200 detected deployment from image cart:1 to cart:2"]
    );

    let time = (start_s + 1_170).to_string();
    let form =
        [("service", "cart"), ("version", "v2"), ("time", time.as_str()), ("description", "new checkout")];
    client.api(CHANGES, &form).await?;
    assert_eq!(list(&client, start_s).await?, [rollback, "1170 api+detected new checkout"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn deployment_is_detected_from_the_array_of_image_tags() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let (client, start_s) = (server.client(), recent_s() - 3_600);
    let mut groups = Vec::new();
    for minute in 0..40_i64 {
        let tag = if minute < 20 { "1" } else { "2" };
        let tags = json!({ "values": [{ "stringValue": "latest" }, { "stringValue": tag }] });
        let attributes = json!([
            { "key": "service.name", "value": { "stringValue": "cart" } },
            { "key": "container.image.name", "value": { "stringValue": "cart" } },
            { "key": "container.image.tags", "value": { "arrayValue": tags } },
        ]);
        let time_ns = (start_s + minute * 60) * 1_000_000_000;
        let span = TestSpan::new(minute + 1, 1, "order", time_ns, time_ns).with_kind(SpanKind::Server);
        groups.push(json!({ "resource": { "attributes": attributes }, "scopeSpans": [{ "spans": [span] }] }));
    }
    client.export_traces(&groups).await?;

    assert_eq!(list(&client, start_s).await?, ["1200 detected deployment from image cart:1 to cart:2"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_returns_the_same_bytes_as_a_single_process() -> Result<()> {
    let single = SingleProcess::start(BINARY).await?;
    let topology = ClusterTopology { metadata: 1, ..ClusterTopology::default() };
    let cluster = LocalCluster::start(BINARY, &topology).await?;
    for (tenant, rollout) in [("rolling", Rollout::Rolling), ("canary", Rollout::Canary)] {
        let deployment = Deployment::new(1, rollout, Some(Regression::ErrorLogs), MORNING);
        let change =
            json!({ "service": deployment.service, "revision": "abc", "time": deployment.start_s - 30 });
        let mut bodies = Vec::new();
        for (writer, reader) in [(single.client(), single.client()), (cluster.ingester()?, cluster.proxy()?)]
        {
            let (writer, reader) = (writer.with_tenant(tenant), reader.with_tenant(tenant));
            deployment.write(&writer).await?;
            write_records(&writer, &[(deployment.start_s, "event.name=vcs.merge vcs.change.id=12")]).await?;
            post(&reader, CHANGES, &JSON, change.to_string().into_bytes()).await?;
            let changes = reader.get_data(CHANGES, &[]).await?;
            let verdict = deployment.verdict(&reader).await?;
            ensure!(
                items(&changes["changes"]).len() == 2 && verdict["verdict"] == "bad",
                "{changes} {verdict}"
            );
            bodies.push(format!("{changes} {verdict}"));
        }
        assert_eq!(bodies[0], bodies[1]);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn command_records_lists_and_rates() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let (url, deployment) =
        (server.http(), Deployment::new(1, Rollout::Rolling, Some(Regression::Memory), 0));
    deployment.write_range(&server.client(), RANGE_S).await?;
    run_tricord(&[
        "changes",
        "record",
        "db",
        "--kind",
        "migration",
        "--description",
        "add index",
        "--url",
        url,
    ])
    .await?;
    let table = run_tricord(&["changes", "--url", url]).await?;
    ensure!(table.contains("add index") && table.contains("deployment from version"), "{table}");
    let body = run_tricord(&["changes", "list", "--kind", "migration", "--json", "--url", url]).await?;
    ensure!(items(&serde_json::from_str::<Value>(&body)?["data"]["changes"]).len() == 1, "{body}");

    for (service, status, expected) in
        [("db", 3, "not_enough_data"), (deployment.service, 1, "bad  the memory usage per process")]
    {
        let arguments = ["changes", "verdict", service, "--url", url];
        let output = tokio::process::Command::new(BINARY).args(arguments).output().await?;
        let report = String::from_utf8(output.stdout)?;
        ensure!(output.status.code() == Some(status) && report.contains(expected), "{report}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_requests_get_clear_errors() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let client = server.client();
    let form = [("content-type", "application/x-www-form-urlencoded")];
    let response = client.post(CHANGES, &form, "service=cart&verison=2").await?;
    ensure!(response.status == 400 && response.text().contains("unknown field"), "{}", response.text());
    for (body, expected) in [
        (json!({ "version": "2" }), "a service name is required"),
        (json!({ "service": "cart", "verison": "2" }), "unknown field"),
        (json!({ "service": ["cart"] }), "must be a string"),
        (json!({ "service": "cart", "time": recent_s() + DAY_S }), "at most 10 minutes in the future"),
        (json!({ "service": "cart", "description": "x".repeat(5_000) }), "exceed the maximum of 4096"),
    ] {
        let response = client.post(CHANGES, &JSON, body.to_string()).await?;
        ensure!(response.status == 400 && response.text().contains(expected), "{}", response.text());
    }
    let response = client.get(VERDICT, &[("service", "cart"), ("window", "90s")]).await?;
    ensure!(
        response.status == 400 && response.text().contains("whole number of minutes"),
        "{}",
        response.text()
    );
    Ok(())
}
