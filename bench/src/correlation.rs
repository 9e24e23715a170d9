//! Part `correlation`: writes metrics, logs and traces of the same services, then times `/api/v1/correlate`
//! from each starting point, and the catalog's routes.

mod telemetry;

use std::time::Instant;

use anyhow::{Context, Result, ensure};
use futures::{StreamExt, TryStreamExt, stream};
use serde_json::{Value, json};
use tricord_testkit::TestClient;

use self::telemetry::{FleetTelemetry, RequestIds};
use crate::load::WriteProtocol;
use crate::print_progress;
use crate::report::{format_number, median};
use crate::server::{MetricsServer, ServerKind, post_with_retry};
use crate::suites::BenchRunner;
use crate::wait_for_idle::wait_for_idle_machine;

/// Number of concurrent writes.
const CLIENTS: usize = 4;
const CORRELATE_PATH: &str = "/api/v1/correlate";
const PROTOBUF: [(&str, &str); 1] = [("Content-Type", "application/x-protobuf")];

/// The amount of data to write.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LoadSize {
    series: usize,
    spans: usize,
}

impl LoadSize {
    /// Returns a percentage of 1 M series and 10 M spans. Each span has 1 kB of logs.
    pub(crate) fn scaled(percent: usize) -> Self {
        Self { series: 10_000 * percent, spans: 100_000 * percent }
    }
}

/// A request to time: its name, path and parameters.
type TimedRequest = (&'static str, &'static str, Vec<(&'static str, String)>);

/// Writes the load, times the requests, and returns the result table.
///
/// # Errors
/// Fails if the server does not start, if a write or request fails, or if a signal has no neighbor.
pub(crate) async fn run(bench: &mut BenchRunner, size: LoadSize) -> Result<String> {
    let data_dir = bench.dir.join("tricord-correlation");
    if data_dir.exists() {
        std::fs::remove_dir_all(&data_dir)?;
    }
    let server = MetricsServer::start(ServerKind::Tricord, &bench.binaries, &data_dir).await?;
    let (client, fleet) = (server.client(), FleetTelemetry::new(size, bench.start_ms));
    write_load(&client, fleet).await?;
    server.flush().await?;
    wait_for_idle_machine().await;

    let mut table = String::from("| Request | First, ms | Median, ms | Neighbors |\n|---|---|---|---|\n");
    for (name, path, parameters) in list_requests(&fleet.sample_request()) {
        let (first_ms, body) = timed_get(&client, path, &parameters).await?;
        let response: Value = serde_json::from_slice(&body)?;
        let neighbors = response["data"]["neighbors"].as_array();
        for signal in ["metrics", "logs", "traces"] {
            let has_signal =
                neighbors.is_none_or(|all| all.iter().any(|neighbor| neighbor["signal"] == signal));
            ensure!(has_signal, "{name} found no {signal}: {response}");
        }
        let mut latencies_ms = Vec::new();
        for _ in 0..bench.query_runs {
            latencies_ms.push(timed_get(&client, path, &parameters).await?.0);
        }
        bench.record(&json!({ "request": name, "first_ms": first_ms, "latencies_ms": latencies_ms }))?;
        let [first, warm] = [Some(first_ms), median(latencies_ms)].map(format_number);
        let count = neighbors.map_or_else(|| "–".to_owned(), |all| all.len().to_string());
        table.push_str(&format!("| {name} | {first} | {warm} | {count} |\n"));
    }
    server.stop().await?;
    Ok(table)
}

/// Sends a GET request, and returns its latency in milliseconds and the response body.
async fn timed_get(client: &TestClient, path: &str, parameters: &[(&str, String)]) -> Result<(f64, Vec<u8>)> {
    let parameters: Vec<(&str, &str)> =
        parameters.iter().map(|(name, value)| (*name, value.as_str())).collect();

    let started = Instant::now();
    let response = client.get(path, &parameters).await?;
    let latency_ms = started.elapsed().as_secs_f64() * 1e3;

    Ok((latency_ms, response.success().with_context(|| path.to_owned())?.body))
}

/// Generates each request just before it is sent, because the whole load does not fit in memory.
async fn write_load(client: &TestClient, fleet: FleetTelemetry) -> Result<()> {
    print_progress("correlation: writing spans and logs");
    let writes = (0..fleet.batches()).map(|batch| async move {
        let (spans, logs) = tokio::task::spawn_blocking(move || fleet.encode_batch(batch)).await?;
        post_with_retry(client, "/v1/traces", &PROTOBUF, spans).await?;
        post_with_retry(client, "/v1/logs", &PROTOBUF, logs).await
    });
    stream::iter(writes).buffer_unordered(CLIENTS).try_collect::<()>().await?;

    print_progress("correlation: writing series");
    let writes = (0..telemetry::PODS).map(|pod| async move {
        let body = tokio::task::spawn_blocking(move || fleet.encode_series(pod)).await??;
        MetricsServer::write(client, WriteProtocol::V1, body).await
    });
    stream::iter(writes).buffer_unordered(CLIENTS).try_collect::<()>().await
}

fn list_requests(request: &RequestIds) -> Vec<TimedRequest> {
    let RequestIds { time_s, service, pod, trace_id, span_id, order_id } = request;
    let (time, trace) = (("time", time_s.to_string()), ("trace_id", trace_id.clone()));
    let series = ("series", json!({ "job": service, "instance": pod }).to_string());
    let exemplar = json!({ "trace_id": trace_id, "span_id": span_id }).to_string();
    let log =
        json!({ "service_name": service, "service_instance_id": pod, "trace_id": trace_id }).to_string();
    vec![
        (
            "correlate: alert",
            CORRELATE_PATH,
            vec![("alert", json!({ "job": service }).to_string()), time.clone()],
        ),
        ("correlate: series", CORRELATE_PATH, vec![series.clone(), time.clone()]),
        ("correlate: exemplar", CORRELATE_PATH, vec![("exemplar", exemplar), series]),
        ("correlate: trace", CORRELATE_PATH, vec![trace.clone()]),
        ("correlate: span", CORRELATE_PATH, vec![trace, ("span_id", span_id.clone())]),
        ("correlate: log line", CORRELATE_PATH, vec![("log", log), time.clone()]),
        ("correlate: order ID", CORRELATE_PATH, vec![("id", format!("order.id={order_id}")), time]),
        ("services", "/api/v1/services", Vec::new()),
        ("resources", "/api/v1/resources", Vec::new()),
    ]
}
