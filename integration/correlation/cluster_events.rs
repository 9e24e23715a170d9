//! Tests that Kubernetes events, as the Collector's `k8s_events` receiver sends them, become evidence and changes.

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tricord_testkit::{START_TIMEOUT, SingleProcess, TestClient, eventually, items};

use super::causes::check_evidence;
use super::library_app::{BASELINE_S, LibraryApp, LibraryFault, attributes};
use crate::BINARY;

const LOANS_POD: &str = "loans-7c9f8d6b5d-x2lqz";
const CRASH_LOOP: &str = "BackOff Back-off restarting failed container app";
const ROLLOUT: &str = "ScalingReplicaSet Scaled up replica set mailer-66d5c8f7b9 from 0 to 1";

/// The seconds since the start of the window, `KIND/NAMESPACE/NAME` of the object, and the reason with the message.
type Event<'a> = (i64, &'a str, &'a str);

async fn write_events(client: &TestClient, app: &LibraryApp, events: &[Event<'_>]) -> Result<()> {
    let encode = |(offset_s, object, text): &Event<'_>| {
        let object: Vec<&str> = object.split('/').collect();
        let (reason, message) = text.split_once(' ').unwrap_or_default();
        let resource = attributes(&[
            ("k8s.node.name", json!("")),
            ("k8s.object.kind", json!(object[0])),
            ("k8s.object.name", json!(object[2])),
            ("k8s.object.uid", json!("0c6f1a52")),
            ("k8s.object.fieldpath", json!("")),
            ("k8s.object.api_version", json!("v1")),
            ("k8s.object.resource_version", json!("417")),
        ]);
        let record = json!({
            "timeUnixNano": format!("{}000000000", app.start_s + offset_s),
            "severityNumber": 13,
            "severityText": "Warning",
            "body": { "stringValue": message },
            "attributes": attributes(&[
                ("k8s.event.reason", json!(reason)),
                ("k8s.event.action", json!("")),
                ("k8s.event.name", json!(format!("{}.1847", object[2]))),
                ("k8s.namespace.name", json!(object[1])),
                ("k8s.event.count", json!(1)),
            ]),
        });
        json!({ "resource": { "attributes": resource }, "scopeLogs": [{ "logRecords": [record] }] })
    };

    let resources: Vec<_> = events.iter().map(encode).collect();
    eventually(START_TIMEOUT, || client.export_logs(&resources)).await
}

/// Writes the metrics of two services. The name of `billing` differs from that of its Deployment.
async fn write_pods(client: &TestClient, app: &LibraryApp) -> Result<()> {
    let pods = [
        r#"app="billing",namespace="shop",pod="invoices-5d8f7c6b4d-q7x2m",node="node-1""#,
        r#"app="mailer",namespace="shop",pod="mailer-0",node="node-2""#,
    ];
    app.write_metrics(client, |_, _| pods.map(|pod| format!("up{{job=\"kubernetes-pods\",{pod}}} 1")).into())
        .await
}

async fn find_causes(client: &TestClient, app: &LibraryApp) -> Result<Vec<Value>> {
    let report = app.get(client, "/api/v1/causes", &[]).await?;
    check_evidence(client, &report).await?;
    Ok(items(&report["causes"]).to_vec())
}

#[tokio::test(flavor = "multi_thread")]
async fn events_point_to_their_service_or_node() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let app = LibraryApp::new(LibraryFault::None);
    let pod = "Pod/shop/invoices-5d8f7c6b4d-q7x2m";
    let chronic: Vec<Event<'_>> =
        (-BASELINE_S..300).step_by(60).map(|time_s| (time_s, pod, CRASH_LOOP)).collect();

    // The events, and the blamed entity with a part of its summary.
    let cases: [(&[Event<'_>], &str, &str); 10] = [
        (&[(60, pod, CRASH_LOOP)], "shop/billing", "a crash loop for pod invoices-5d8f7c6b4d-q7x2m"),
        (&[(60, pod, "Evicted The node was low on resource: memory.")], "shop/billing", "low on resource"),
        (&[(60, pod, "Killing Container app failed liveness probe")], "shop/billing", "failed probes"),
        (
            &[(60, "Pod/shop/invoices-66d5c8f7b9-zzzzz", "FailedScheduling 0/2 nodes are available")],
            "shop/billing",
            "Next: add nodes",
        ),
        (&[(60, "Pod/test/mailer-0", "BackOff Back-off pulling image \"a\"")], "test/mailer", "image pull"),
        (
            &[(60, "Node//node-2", "SystemOOM System OOM encountered")],
            "/node-2",
            "an OOM kill for node node-2",
        ),
        (
            &[(20, "Deployment/shop/mailer", ROLLOUT), (60, "Pod/shop/mailer-66d5c8f7b9-zzzzz", CRASH_LOOP)],
            "shop/mailer",
            "Next: roll back shop/mailer",
        ),
        (
            &[(20, "Deployment/shop/mailer", ROLLOUT), (30, "Pod/shop/mailer-0", "Unhealthy Readiness")],
            "",
            "",
        ),
        (&[(60, pod, "Killing Stopping container app")], "", ""),
        (&chronic, "", ""),
    ];

    for (index, (events, entity, phrase)) in cases.into_iter().enumerate() {
        let client = server.client().with_tenant(&format!("case-{index}"));
        write_pods(&client, &app).await?;
        write_events(&client, &app, events).await?;

        let causes = find_causes(&client, &app).await?;
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let name =
            |cause: &Value| [&cause["entity"]["namespace"], &cause["entity"]["name"]].map(text).join("/");
        ensure!(causes.iter().map(name).collect::<String>() == entity, "{events:?}: {causes:?}");
        ensure!(
            causes.iter().all(|cause| text(&cause["summary"]).contains(phrase)),
            "{events:?}: {causes:?}"
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn events_explain_failing_requests_and_rollouts_are_changes() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let client = server.client();
    let app = LibraryApp::new(LibraryFault::Exception);
    app.write(&client).await?;

    let pod = format!("Pod/shop/{LOANS_POD}");
    let events = [
        (-5, "Deployment/shop/loans", "ScalingReplicaSet Scaled up replica set loans-7c9f8d6b5d to 1"),
        (30, pod.as_str(), CRASH_LOOP),
        (40, "Node//node-1", "OOMKilling Memory cgroup out of memory: Killed process 7 (python)"),
        (50, "Pod/shop/unrelated-0", CRASH_LOOP),
        (60, "Deployment/shop/web", "ScalingReplicaSet Scaled up replica set web-7c9f8d6b5d from 2 to 3"),
        (70, "Deployment/shop/mailer", ROLLOUT),
    ];
    write_events(&client, &app, &events).await?;

    let causes = find_causes(&client, &app).await?;
    ensure!(
        causes.len() == 1 && causes[0]["service"] == "loans" && causes[0]["version"] == "2",
        "{causes:?}"
    );

    let time = (app.start_s + 300).to_string();
    let arguments = ["investigate", "--url", server.http(), "--time", &time];
    let output = tokio::process::Command::new(BINARY).args(arguments).output().await?;
    let report = String::from_utf8(output.stdout)?.split_whitespace().collect::<Vec<_>>().join(" ");
    let crash_loop = format!("a crash loop for pod {LOANS_POD} of loans");
    for phrase in [crash_loop.as_str(), "node node-1, where loans runs"] {
        ensure!(report.contains(phrase), "expected {phrase:?}: {report}");
    }

    let listed = client.get_json("/api/v1/changes", &[]).await?;
    let changes = items(&listed["data"]["changes"])
        .iter()
        .map(|one| json!([one["service"], one["sources"], one["description"]]));
    let expected = json!([
        ["mailer", ["event"], "Kubernetes rollout"],
        ["loans", ["event", "detected"], "deployment from version 1 to 2"],
    ]);
    ensure!(changes.collect::<Value>() == expected, "{listed}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn kube_state_metrics_show_that_restarts_are_oom_kills() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let app = LibraryApp::new(LibraryFault::None);
    let labels = format!(r#"job="kube-state-metrics",namespace="shop",pod="{LOANS_POD}",container="app""#);

    for (reason, next_step) in [("OOMKilled", "raise the memory limit"), ("Error", "read the logs")] {
        let client = server.client().with_tenant(reason);
        let series = |_, faulty_s: i64| {
            let restarts = format!("kube_pod_container_status_restarts_total{{{labels}}} {}", faulty_s / 60);
            let cause =
                format!("kube_pod_container_status_last_terminated_reason{{{labels},reason=\"{reason}\"}} 1");
            [restarts].into_iter().chain((faulty_s >= 60).then_some(cause)).collect()
        };
        app.write_metrics(&client, series).await?;

        let causes = find_causes(&client, &app).await?;
        let step = causes.first().and_then(|cause| cause["next_step"].as_str());
        ensure!(step.is_some_and(|step| step.starts_with(next_step)), "{reason}: {causes:?}");
    }
    Ok(())
}
