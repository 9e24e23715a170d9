//! Starts servers with agent listeners, and reads the traces and metrics that the agents produce.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tricord_testkit::{SingleProcess, TestClient, eventually, free_ports};

pub(super) use crate::BINARY;
use crate::traces::span_metrics::SHORT_INTERVAL_FLAG;

/// The deadline for data that arrives asynchronously.
pub(super) const TIMEOUT: Duration = Duration::from_secs(60);

/// Returns a free loopback address.
pub(super) fn free_address() -> Result<String> {
    Ok(format!("127.0.0.1:{}", free_ports::<1>()?[0]))
}

/// Starts a single process that writes span metrics every second.
pub(super) async fn start_server(flags: &[&str]) -> Result<SingleProcess> {
    SingleProcess::builder(BINARY).flags([SHORT_INTERVAL_FLAG]).flags(flags.iter().copied()).start().await
}

/// Sends messages on one gRPC call, and returns the response messages. A failed call returns a
/// [`tonic::Status`]. `()` decodes any response.
pub(super) async fn call_grpc<Req, Resp>(
    address: &str,
    path: &str,
    metadata: &[(&'static str, &str)],
    messages: Vec<Req>,
) -> Result<Vec<Resp>>
where
    Req: prost::Message + Send + Sync + 'static,
    Resp: prost::Message + Default + Send + Sync + 'static,
{
    stream_grpc(address, path, metadata, futures::stream::iter(messages)).await
}

/// Like [`call_grpc`], but keeps the call open until the stream of messages ends.
pub(super) async fn stream_grpc<Resp: prost::Message + Default + 'static>(
    address: &str,
    path: &str,
    metadata: &[(&'static str, &str)],
    messages: impl futures::Stream<Item: prost::Message> + Send + 'static,
) -> Result<Vec<Resp>> {
    let channel = tonic::transport::Channel::from_shared(format!("http://{address}"))?.connect().await?;
    let mut client = tonic::client::Grpc::new(channel);
    client.ready().await?;
    let mut request = tonic::Request::new(messages);
    for (key, value) in metadata {
        request.metadata_mut().insert(*key, value.parse()?);
    }
    let response =
        client.streaming(request, path.parse()?, tonic_prost::ProstCodec::<_, Resp>::default()).await?;
    Ok(futures::TryStreamExt::try_collect(response.into_inner()).await?)
}

/// A span of a trace lookup. IDs are hexadecimal, and attribute values are converted to text.
#[derive(Clone, Debug)]
pub(super) struct TraceSpan {
    pub(super) id: String,
    /// Empty for a root.
    pub(super) parent_id: String,
    pub(super) service: String,
    pub(super) name: String,
    pub(super) start_ns: u64,
    pub(super) end_ns: u64,
    /// The attributes of the resource and of the span.
    pub(super) attributes: BTreeMap<String, String>,
    /// The span as OTLP JSON, for its kind, status, events and links.
    pub(super) json: Value,
}

fn items<'a>(object: &'a Value, key: &str) -> impl Iterator<Item = &'a Value> + use<'a> {
    object[key].as_array().into_iter().flatten()
}

fn attributes(owner: &Value) -> impl Iterator<Item = (String, String)> {
    items(owner, "attributes").filter_map(|attribute| {
        let value = attribute["value"].as_object()?.values().next()?;
        Some((
            attribute["key"].as_str()?.to_owned(),
            value.as_str().map_or_else(|| value.to_string(), str::to_owned),
        ))
    })
}

/// Looks up a trace by its hexadecimal or native ID, and returns its spans by start time.
pub(super) async fn fetch_trace(
    client: &TestClient,
    id: &str,
    parameters: &[(&str, &str)],
) -> Result<Vec<TraceSpan>> {
    let path = format!("/tempo/api/v2/traces/{}", id.replace('^', "%5E"));
    let response = client.get_json(&path, parameters).await?;
    let mut spans = Vec::new();
    for resource in items(&response["trace"], "resourceSpans") {
        for span in items(resource, "scopeSpans").flat_map(|scope| items(scope, "spans")) {
            let text = |key: &str| span[key].as_str().unwrap_or_default();
            let attributes: BTreeMap<_, _> =
                attributes(&resource["resource"]).chain(attributes(span)).collect();
            spans.push(TraceSpan {
                id: text("spanId").to_owned(),
                parent_id: text("parentSpanId").to_owned(),
                service: attributes.get("service.name").cloned().unwrap_or_default(),
                name: text("name").to_owned(),
                start_ns: text("startTimeUnixNano").parse()?,
                end_ns: text("endTimeUnixNano").parse()?,
                attributes,
                json: span.clone(),
            });
        }
    }
    spans.sort_by_key(|span| (span.start_ns, span.name.clone()));
    Ok(spans)
}

/// Waits until a trace has at least `count` spans.
pub(super) async fn wait_for_trace(client: &TestClient, id: &str, count: usize) -> Result<Vec<TraceSpan>> {
    eventually(TIMEOUT, || async {
        let spans = fetch_trace(client, id, &[]).await?;
        ensure!(spans.len() >= count, "expected {count} spans: {:#?}", tree_lines(&spans));
        Ok(spans)
    })
    .await
}

/// Waits until a TraceQL search finds a trace, and returns its ID.
pub(super) async fn wait_for_trace_id(client: &TestClient, query: &str) -> Result<String> {
    eventually(TIMEOUT, || async {
        let found = client.get_json("/tempo/api/search", &[("q", query)]).await?;
        let id = found["traces"][0]["traceID"].as_str().with_context(|| format!("{query}: {found}"))?;
        Ok(format!("{id:0>32}"))
    })
    .await
}

/// Returns the first span with a name.
pub(super) fn span_named<'a>(spans: &'a [TraceSpan], name: &str) -> Result<&'a TraceSpan> {
    spans
        .iter()
        .find(|span| span.name == name)
        .with_context(|| format!("no span {name:?} in {:#?}", tree_lines(spans)))
}

/// Returns a line `SERVICE: NAME` for each span, indented by two spaces per level. Spans whose parent is
/// missing are at the top level.
pub(super) fn tree_lines(spans: &[TraceSpan]) -> Vec<String> {
    let roots = spans.iter().filter(|span| !spans.iter().any(|parent| parent.id == span.parent_id));
    let (mut stack, mut lines): (Vec<_>, _) = (roots.rev().map(|span| (span, 0)).collect(), Vec::new());
    while let Some((span, depth)) = stack.pop() {
        lines.push(format!("{}{}: {}", "  ".repeat(depth), span.service, span.name));
        stack.extend(
            spans.iter().rev().filter(|child| child.parent_id == span.id).map(|child| (child, depth + 1)),
        );
    }
    lines
}

/// Waits until a PromQL query returns one sample with the expected value.
pub(super) async fn wait_for_value(client: &TestClient, query: &str, expected: f64) -> Result<()> {
    client.wait_for_value(TIMEOUT, query, expected).await
}

/// Waits until both services have span metrics, and the service graph has an edge between them. The two sides
/// of a call must arrive within the span metrics interval, so clients should make several calls.
pub(super) async fn wait_for_service_edge(client: &TestClient, caller: &str, callee: &str) -> Result<()> {
    let services = format!(
        r#"count(sum by (service) (traces_spanmetrics_calls_total{{service=~"{caller}|{callee}"}}) > 0)"#
    );
    wait_for_value(client, &services, 2.0).await?;
    let edge = format!(
        r#"sum(traces_service_graph_request_total{{client="{caller}", server="{callee}"}}) > bool 0"#
    );
    wait_for_value(client, &edge, 1.0).await
}
