//! Checks `deploy/grafana/datasources.yaml` against a server: its URLs respond and its links lead to data.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tricord_testkit::{SingleProcess, TestClient, TestProfile, now_ns, otlp_attributes, resource_logs};

use crate::BINARY;
use crate::traces::apis::{TRACE_ID, write_test_trace};

const PROVISIONING: &str = include_str!("../../deploy/grafana/datasources.yaml");
const JSON: &[(&str, &str)] = &[("Content-Type", "application/json")];

/// Returns the data source that `link` refers to, which must be of type `kind`.
fn link_target<'a>(sources: &'a [Value], link: &Value, kind: &str) -> Result<&'a Value> {
    let target = sources.iter().find(|source| source["uid"] == link["datasourceUid"]);
    target.filter(|source| source["type"] == kind).with_context(|| format!("{link} is not a link to {kind}"))
}

/// Sends a request to `path` below the URL of a data source, as its tenant.
async fn get(client: &TestClient, source: &Value, path: &str, parameters: &[(&str, &str)]) -> Result<Value> {
    let prefix = source["url"].as_str().and_then(|url| url.strip_prefix("http://127.0.0.1:7300"));
    let path = format!("{}{path}", prefix.context("unexpected data source URL")?);
    let has_tenant = source["jsonData"]["httpHeaderName1"] == "X-Scope-OrgID";
    let tenant = source["secureJsonData"]["httpHeaderValue1"].as_str().filter(|_| has_tenant);
    client.clone().with_tenant(tenant.unwrap_or("default")).get_json(&path, parameters).await
}

/// Writes the trace [`TRACE_ID`], and a log record, an exemplar and a profile that refer to it.
async fn write_linked_signals(client: &TestClient) -> Result<()> {
    let time_ns = now_ns() - 5_000_000_000;
    write_test_trace(client, time_ns).await?;
    let (time, span_id) = (time_ns.to_string(), "eee19b7ec3c1b174");
    let resource = [("service.name", "shop/cart")];
    let record = json!({ "timeUnixNano": time, "body": { "stringValue": "paid" }, "traceId": TRACE_ID, "spanId": span_id });
    client.export_logs(&[resource_logs(&resource, &[record])]).await?;
    let exemplar = json!({ "timeUnixNano": time, "asDouble": 1.0, "traceId": TRACE_ID, "spanId": span_id });
    let point = json!({ "timeUnixNano": time, "asDouble": 1.0, "exemplars": [exemplar] });
    let sum = json!({ "dataPoints": [point], "aggregationTemporality": 2, "isMonotonic": true });
    let scope = json!({ "metrics": [{ "name": "orders", "sum": sum }] });
    let resource = json!({ "attributes": otlp_attributes(&resource) });
    let metrics = json!({ "resourceMetrics": [{ "resource": resource, "scopeMetrics": [scope] }] });
    client.post_json("/v1/metrics", &metrics).await?.success()?;
    let profile =
        TestProfile::cpu((time_ns / 1_000_000) as i64).with_labeled_stacks("pay 7", &[("span_id", span_id)]);
    client.push_profile(&[("service_name", "shop/cart")], &profile).await
}

#[tokio::test(flavor = "multi_thread")]
async fn provisioned_data_sources_and_links_work() -> Result<()> {
    let file: Value = tricord_yaml::from_str(PROVISIONING)?;
    let sources = file["datasources"].as_array().context("no data sources")?;
    let tricord = SingleProcess::start(BINARY).await?;
    let client = tricord.client();
    write_linked_signals(&client).await?;

    for source in sources {
        ensure!(
            sources.iter().filter(|other| other["uid"] == source["uid"]).count() == 1,
            "duplicate uid: {source}"
        );
        let path = match source["type"].as_str() {
            Some("prometheus") => "/api/v1/labels",
            Some("loki") => "/loki/api/v1/labels",
            Some("grafana-pyroscope-datasource") => "/api/v1/profiles/types",
            _ => "/api/v2/search/tags",
        };
        get(&client, source, path, &[]).await?;
    }

    // Metrics to traces.
    let metrics =
        sources.iter().find(|source| source["isDefault"] == true).context("no default data source")?;
    let links = metrics["jsonData"]["exemplarTraceIdDestinations"].as_array().context("no exemplar links")?;
    let link = |name: &str| links.iter().find(|link| link["name"] == name).context("missing exemplar link");
    let traces = link_target(sources, link("trace_id")?, "tempo")?;
    ensure!(link_target(sources, link("traceID")?, "tempo")? == traces);
    let now_s = now_ns() / 1_000_000_000;
    let (start, end) = ((now_s - 300).to_string(), (now_s + 300).to_string());
    let parameters = [("query", "orders_total"), ("start", start.as_str()), ("end", end.as_str())];
    let exemplars = get(&client, metrics, "/api/v1/query_exemplars", &parameters).await?;
    ensure!(exemplars["data"][0]["exemplars"][0]["labels"]["trace_id"] == TRACE_ID, "{exemplars}");
    let trace = get(&client, traces, &format!("/api/v2/traces/{TRACE_ID}"), &[]).await?;
    ensure!(link_target(sources, &traces["jsonData"]["serviceMap"], "prometheus")? == metrics);
    ensure!(traces["jsonData"]["streamingEnabled"]["search"] == true);

    // Traces to logs. Grafana selects streams by the mapped tag, then searches lines and labels for the trace
    // ID.
    let to_logs = &traces["jsonData"]["tracesToLogsV2"];
    let logs = link_target(sources, to_logs, "loki")?;
    let tag = &to_logs["tags"][0];
    let attributes =
        trace["trace"]["resourceSpans"][0]["resource"]["attributes"].as_array().context("no resource")?;
    let attribute =
        attributes.iter().find(|pair| pair["key"] == tag["key"]).context("no mapped attribute")?;
    let (label, value) = (tag["value"].as_str().context("no label")?, &attribute["value"]["stringValue"]);
    let query = format!(
        "{{{label}={value}}} | label_format in_line=`{{{{ contains \"{TRACE_ID}\" __line__ }}}}` | in_line=\"true\" or trace_id=\"{TRACE_ID}\""
    );
    let found = get(&client, logs, "/loki/api/v1/query_range", &[("query", query.as_str())]).await?;
    let stream = &found["data"]["result"][0];
    ensure!(stream["values"][0][1] == "paid", "{query}: {found}");

    // Traces to profiles, by the same tag.
    let to_profiles = &traces["jsonData"]["tracesToProfiles"];
    link_target(sources, to_profiles, "grafana-pyroscope-datasource")?;
    ensure!(to_profiles["tags"][0] == *tag, "{to_profiles}");
    let request = json!({
        "profileTypeID": to_profiles["profileTypeId"],
        "labelSelector": format!("{{{label}={value}}}"),
        "spanSelector": ["eee19b7ec3c1b174"],
    });
    let path = "/querier.v1.QuerierService/SelectMergeSpanProfile";
    let profile = client.post(path, JSON, request.to_string()).await?.success()?.json()?;
    ensure!(profile["flamegraph"]["total"] == "7", "{profile}");

    // Logs to traces.
    let fields = logs["jsonData"]["derivedFields"].as_array().context("no derived fields")?;
    for field in fields {
        ensure!(
            link_target(sources, field, "tempo")? == traces && field["url"] == "$${__value.raw}",
            "{field}"
        );
    }
    let by_label = fields.iter().find(|field| field["matcherType"] == "label").context("no link by label")?;
    ensure!(stream["stream"][by_label["matcherRegex"].as_str().context("no label")?] == TRACE_ID, "{stream}");
    ensure!(logs["jsonData"]["manageAlerts"] == false, "Grafana would list every rule twice");
    Ok(())
}
