//! Tests `compare` and `impact` against the ground truth of a simulated incident, in one process, in a cluster
//! and in a snapshot.

use std::collections::{BTreeMap, HashSet};

use anyhow::{Context, Result, ensure};
use opentelemetry_proto::tonic::common::v1::any_value;
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, Span};
use serde_json::Value;
use tricord_demo::FaultKind;
use tricord_testkit::{ClusterTopology, LocalCluster, SingleProcess, TestClient, items};

use super::causes::{Incident, WINDOW_S};
use crate::BINARY;

fn belongs_to(pod: &ResourceSpans, service: &str) -> bool {
    let name = Some(any_value::Value::StringValue(service.to_owned()));
    let mut attributes = pod.resource.iter().flat_map(|resource| &resource.attributes);
    attributes.any(|one| one.key == "service.name" && one.value.as_ref().is_some_and(|one| one.value == name))
}

fn spans(pod: &ResourceSpans) -> impl Iterator<Item = &Span> {
    pod.scope_spans.iter().flat_map(|scope| &scope.spans)
}

/// Counts the requests of the incident in which a span of `service` failed, by endpoint.
fn count_failed_requests(incident: &Incident, service: &str) -> BTreeMap<String, u64> {
    let range_ms = incident.start_s * 1_000..(incident.start_s + WINDOW_S) * 1_000;
    let pods = tricord_demo::generate(&incident.scenario, range_ms).traces.resource_spans;
    let has_failed = |span: &&Span| span.status.as_ref().is_some_and(|one| one.code() == StatusCode::Error);
    let own_spans = pods.iter().filter(|pod| belongs_to(pod, service)).flat_map(spans);
    let failed: HashSet<&Vec<u8>> = own_spans.filter(has_failed).map(|span| &span.trace_id).collect();
    let mut counts = BTreeMap::new();
    for span in pods.iter().flat_map(spans) {
        if span.parent_span_id.is_empty() && failed.contains(&span.trace_id) {
            *counts.entry(span.name.clone()).or_default() += 1;
        }
    }
    counts
}

/// Returns the results of `compare` and `impact` for the failures of `service`.
async fn analyze(
    client: &TestClient,
    incident: &Incident,
    service: &str,
    extra: &[(&str, &str)],
) -> Result<[Value; 2]> {
    let [start, end] = [0, WINDOW_S].map(|offset_s| (incident.start_s + offset_s).to_string());
    let baseline = format!(r#"{{ resource.service.name = "{service}" && kind = server }}"#);
    let compare = [
        ("signal", "traces"),
        ("selection", "{ status = error }"),
        ("baseline", &baseline),
        ("start", &start),
        ("end", &end),
    ];
    let impact = [("service", service), ("failed", "true"), ("by", "customer.tier"), ("time", &end)];
    Ok([
        client.api("/api/v1/compare", &[&compare, extra].concat()).await?,
        client.api("/api/v1/impact", &[&impact, extra].concat()).await?,
    ])
}

fn affected_endpoints(impact: &Value) -> BTreeMap<String, u64> {
    let row =
        |endpoint: &Value| Some((endpoint["name"].as_str()?.to_owned(), endpoint["affected"].as_u64()?));
    items(&impact["endpoints"]).iter().filter_map(row).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn compare_and_impact_match_the_ground_truth() -> Result<()> {
    let single = SingleProcess::start(BINARY).await?;
    let topology = ClusterTopology { metadata: 1, ..ClusterTopology::default() };
    let cluster = LocalCluster::start(BINARY, &topology).await?;
    for seed in 1..=3 {
        let (tenant, incident) =
            (format!("seed-{seed}"), Incident::new(seed, Some(FaultKind::AttributeErrors)));
        let (client, proxy) = (single.client().with_tenant(&tenant), cluster.proxy()?.with_tenant(&tenant));
        incident.write(&client).await?;
        incident.write(&cluster.ingester()?.with_tenant(&tenant)).await?;
        let culprit = incident.scenario.culprit().context("no culprit")?;
        let (service, region) = (culprit.services[0], culprit.region.context("no region")?);

        let results = analyze(&client, &incident, service, &[]).await?;
        let [compare, impact] = &results;
        let first = &compare["findings"][0];
        ensure!(first["attribute"] == "span.customer.region" && first["value"] == region, "{compare}");
        let expected = count_failed_requests(&incident, service);
        ensure!(!expected.is_empty() && affected_endpoints(impact) == expected, "{expected:?}: {impact}");
        assert_eq!(analyze(&proxy, &incident, service, &[]).await?, results);

        let start = incident.start_s.to_string();
        proxy
            .api("/api/v1/snapshots", &[("name", "incident"), ("service", service), ("start", &start)])
            .await?;
        let [kept_compare, kept_impact] =
            analyze(&proxy, &incident, service, &[("snapshot", "incident")]).await?;
        assert_eq!((&kept_compare, affected_endpoints(&kept_impact)), (compare, expected));
    }
    Ok(())
}
