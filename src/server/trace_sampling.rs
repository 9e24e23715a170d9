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
use crate::server::process::Process;

/// Receives the trace rules after each reload.
type TraceRulesReceiver = watch::Receiver<Arc<TraceRules>>;

/// Watches the file until shutdown and publishes its rules to the returned receiver.
pub(crate) fn follow(file: TraceRulesFile, process: &mut Process) -> TraceRulesReceiver {
    let (current, receiver) = watch::channel(Arc::new(TraceRules::default()));
    let put_in_force = move |rules| drop(current.send_replace(Arc::new(rules)));
    file.follow(process, "tricord_trace_rules_last_reload_successful", put_in_force);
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
    let answer = |Query(SamplingParams { service }): Query<SamplingParams>, headers: HeaderMap| async move {
        let wrong = |why: String| (StatusCode::BAD_REQUEST, Json(json!({ "error": why })));
        if service.is_empty() {
            return wrong("say for which service: /sampling?service=NAME".to_owned());
        }
        let name = headers.get(Tenant::HEADER).map_or(Ok(Tenant::DEFAULT), |name| name.to_str());
        let tenant = match name.map_err(|error| error.to_string()).map(Tenant::new) {
            Ok(Ok(tenant)) => tenant,
            Ok(Err(error)) => return wrong(error.to_string()),
            Err(error) => return wrong(error),
        };
        let share = rules.map_or(1.0, |rules| rules.borrow().at_head(&tenant, &service));
        (StatusCode::OK, Json(strategy(share)))
    };
    Router::new().route("/sampling", get(answer))
}

fn strategy(share: f64) -> Value {
    json!({ "strategyType": "PROBABILISTIC", "probabilisticSampling": { "samplingRate": share } })
}
