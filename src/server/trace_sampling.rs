//! Publishes the trace rules to the data node, and to OpenTelemetry SDKs through Jaeger's remote sampling
//! API.

use std::sync::Arc;

use axum::extract::Query;
use axum::http::{HeaderMap, StatusCode};
use axum::routing::get;
use axum::{Json, Router};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::watch;
use tricord_model::Tenant;
use tricord_querier::TraceRules;

use crate::config::TraceRulesFile;
use crate::server::process::ProcessContext;

/// Receives the trace rules after each reload.
type TraceRulesReceiver = watch::Receiver<Arc<TraceRules>>;

/// Watches the file until shutdown and publishes its rules to the returned receiver.
pub(crate) fn watch_rules(file: TraceRulesFile, process: &mut ProcessContext) -> TraceRulesReceiver {
    let (sender, receiver) = watch::channel(Arc::new(TraceRules::default()));
    let publish = move |rules| drop(sender.send_replace(Arc::new(rules)));
    file.watch(process, "tricord_trace_rules_last_reload_successful", publish);
    receiver
}

#[derive(Deserialize)]
struct SamplingParams {
    #[serde(default)]
    service: String,
}

/// Returns the route `GET /sampling?service=NAME`, which serves head sampling rates in the format of a Jaeger
/// agent.
pub(crate) fn routes(rules: Option<TraceRulesReceiver>) -> Router {
    let handler = |Query(SamplingParams { service }): Query<SamplingParams>, headers: HeaderMap| async move {
        let bad_request = |message: String| (StatusCode::BAD_REQUEST, Json(json!({ "error": message })));
        if service.is_empty() {
            return bad_request("missing service parameter; use /sampling?service=NAME".to_owned());
        }
        let name = headers.get(Tenant::HEADER).map_or(Ok(Tenant::DEFAULT), |name| name.to_str());
        let tenant = match name.map_err(|error| error.to_string()).map(Tenant::new) {
            Ok(Ok(tenant)) => tenant,
            Ok(Err(error)) => return bad_request(error.to_string()),
            Err(error) => return bad_request(error),
        };
        let sampling_rate = rules.map_or(1.0, |rules| rules.borrow().head_sampling_ratio(&tenant, &service));
        (StatusCode::OK, Json(probabilistic_strategy(sampling_rate)))
    };
    Router::new().route("/sampling", get(handler))
}

fn probabilistic_strategy(sampling_rate: f64) -> Value {
    json!({ "strategyType": "PROBABILISTIC", "probabilisticSampling": { "samplingRate": sampling_rate } })
}
