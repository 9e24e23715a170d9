//! `/health/live`, `/health/ready` and `/metrics` for every role. Roles register named readiness checks.

use std::collections::HashMap;
use std::sync::Arc;

use axum::Router;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, get};
use parking_lot::RwLock;
use serde_json::{Map, Value, json};
use tricord_runtime::Metrics;

type ReadinessCheck = Box<dyn Fn() -> Result<(), String> + Send + Sync>;

/// The readiness checks of a process, shared by clones.
#[derive(Clone, Default)]
pub struct HealthChecks(Arc<RwLock<Vec<(String, ReadinessCheck)>>>);

/// The results of all readiness checks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadinessReport {
    /// The name of each check, with the reason why it fails or `None` if it passes.
    pub checks: Vec<(String, Option<String>)>,
}

impl ReadinessReport {
    /// Returns whether every check passes.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.checks.iter().all(|(_, failure)| failure.is_none())
    }
}

impl HealthChecks {
    /// Creates an instance without checks, which is ready immediately.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a check. It runs on every probe, so it must be fast. Its error describes what the process is
    /// waiting for.
    pub fn add_check(
        &self,
        name: impl Into<String>,
        check: impl Fn() -> Result<(), String> + Send + Sync + 'static,
    ) {
        self.0.write().push((name.into(), Box::new(check)));
    }

    /// Runs all checks.
    #[must_use]
    pub fn readiness(&self) -> ReadinessReport {
        let checks = self.0.read();
        ReadinessReport { checks: checks.iter().map(|(name, check)| (name.clone(), check().err())).collect() }
    }

    /// Returns the router for `/health/live`, `/health/ready` and `/metrics`, and for Prometheus' paths of
    /// the first two. If a check fails, `/health/ready` responds with 503 and the reason.
    pub fn router(&self, metrics: &Metrics) -> Router {
        let (health, metrics) = (self.clone(), metrics.clone());
        let live: MethodRouter = get(async || "live\n");
        let ready: MethodRouter = get(async move || readiness_response(&health.readiness()));

        Router::new()
            .route("/health/live", live.clone())
            .route("/-/healthy", live.clone())
            .route("/prometheus/-/healthy", live)
            .route("/health/ready", ready.clone())
            .route("/-/ready", ready.clone())
            .route("/prometheus/-/ready", ready)
            .route("/metrics", get(async move |headers: HeaderMap| metrics_response(&metrics, &headers)))
    }
}

fn readiness_response(readiness: &ReadinessReport) -> Response {
    let is_ready = readiness.is_ready();
    let checks: Map<String, Value> = readiness
        .checks
        .iter()
        .map(|(name, failure)| (name.clone(), json!(failure.as_deref().unwrap_or("ok"))))
        .collect();
    let status = if is_ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    (status, axum::Json(json!({ "ready": is_ready, "checks": checks }))).into_response()
}

/// Responds with OpenMetrics if the client accepts it, and with the Prometheus text format otherwise.
fn metrics_response(metrics: &Metrics, headers: &HeaderMap) -> Response {
    let accepted = headers.get(header::ACCEPT).and_then(|accept| accept.to_str().ok()).unwrap_or_default();
    let (content_type, text) = if accepted.contains("application/openmetrics-text") {
        ("application/openmetrics-text; version=1.0.0; charset=utf-8", metrics.encode())
    } else {
        ("text/plain; version=0.0.4; charset=utf-8", to_prometheus_text(&metrics.encode()))
    };
    ([(header::CONTENT_TYPE, content_type)], text).into_response()
}

/// Converts OpenMetrics to the Prometheus text format. That format has fewer metric types, and its `# TYPE`
/// and `# HELP` lines include the `_total` or `_info` suffix of the name.
fn to_prometheus_text(text: &str) -> String {
    let mut suffixes = HashMap::new();
    for line in text.lines() {
        let Some((name, kind)) = line.strip_prefix("# TYPE ").and_then(|rest| rest.split_once(' ')) else {
            continue;
        };
        match kind {
            "counter" => suffixes.insert(name, "_total"),
            "info" => suffixes.insert(name, "_info"),
            _ => None,
        };
    }
    let mut out = String::with_capacity(text.len());
    for line in text.lines().filter(|line| !line.starts_with("# EOF") && !line.starts_with("# UNIT")) {
        let metadata =
            ["# TYPE ", "# HELP "].into_iter().find_map(|prefix| Some((prefix, line.strip_prefix(prefix)?)));
        match metadata.and_then(|(prefix, rest)| Some((prefix, rest.split_once(' ')?))) {
            None => out.push_str(line),
            Some((prefix, (name, rest))) => {
                let suffix = suffixes.get(name).copied().unwrap_or_default();
                let rest = match rest {
                    "info" if prefix == "# TYPE " => "gauge",
                    "unknown" if prefix == "# TYPE " => "untyped",
                    rest => rest,
                };
                out.extend([prefix, name, suffix, " ", rest]);
            }
        }
        out.push('\n');
    }
    out
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use http_body_util::BodyExt;
    use tower::ServiceExt;

    use super::*;

    #[tokio::test]
    async fn readiness_response_names_failing_check() {
        let health = HealthChecks::new();
        let joined = Arc::new(AtomicBool::new(false));
        let is_joined = joined.clone();
        health.add_check("shards", move || {
            if is_joined.load(Ordering::SeqCst) {
                Ok(())
            } else {
                Err("3 of 64 shards are not in sync".to_owned())
            }
        });
        let router = health.router(&Metrics::new());
        let probe = async || {
            let request = axum::http::Request::get("/health/ready").body(axum::body::Body::empty()).unwrap();
            let response = router.clone().oneshot(request).await.unwrap();
            let status = response.status();
            (
                status,
                String::from_utf8(response.into_body().collect().await.unwrap().to_bytes().to_vec()).unwrap(),
            )
        };
        let (status, body) = probe().await;
        assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE);
        assert!(body.contains(r#""shards":"3 of 64 shards are not in sync""#), "{body}");
        joined.store(true, Ordering::SeqCst);
        assert_eq!(probe().await.0, StatusCode::OK);
    }

    #[test]
    fn converts_openmetrics_to_prometheus_text() {
        let text = "# HELP a What a is.\n# TYPE a counter\na_total 1\n# TYPE b info\nb_info{x=\"y\"} 1\n# TYPE c gauge\n\
                    # UNIT c bytes\nc 2\n# EOF\n";
        let expected = "# HELP a_total What a is.\n# TYPE a_total counter\na_total 1\n# TYPE b_info gauge\n\
                    b_info{x=\"y\"} 1\n# TYPE c gauge\nc 2\n";
        assert_eq!(to_prometheus_text(text), expected);
    }
}
