//! Tests the backfill command against a mock server that injects failures.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::Router;
use axum::body::Bytes;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use clap::FromArgMatches;
use parking_lot::Mutex;
use tricord_model::STALE_NAN;
use tricord_notifications::TenantConfig;

use super::*;

struct NoServerConfig;

impl ServerConfig for NoServerConfig {
    fn server_url(&self) -> Result<Option<String>> {
        Ok(None)
    }

    fn load_notification_config(&self, _: &Path, _: Option<&Path>) -> Result<TenantConfig> {
        anyhow::bail!("a backfill reads no notification files")
    }
}

const RULES: &str = "groups: [{name: g, interval: 1s, rules: [{record: a, expr: x}, {alert: B, expr: a}]}]";

const RULES_RESPONSE: &str =
    r#"{"data":{"groups":[{"name":"g","file":"/etc/a.yaml","interval":1,"phase":0.25,"queryOffset":0}]}}"#;

/// Serves one series that ends at `series_end_ms`. Throttles the first range query, and fails every query
/// whose range includes `fail_at_ms`.
#[derive(Default)]
struct MockServer {
    fail_at_ms: i64,
    series_end_ms: i64,
    has_throttled: AtomicBool,
    written: Mutex<BTreeMap<(String, i64), u64>>,
}

async fn handle_query_range(State(server): State<Arc<MockServer>>, form: String) -> Response {
    if !server.has_throttled.swap(true, Ordering::Relaxed) {
        return (StatusCode::TOO_MANY_REQUESTS, [("retry-after", "0")], "busy").into_response();
    }
    let url = reqwest::Url::parse(&format!("http://server/?{form}")).unwrap();
    let form: BTreeMap<String, String> = url.query_pairs().into_owned().collect();
    assert!(
        form["partial_response"] == "deny" && form["step"] == "1000ms" && form["query"] == "x",
        "{form:?}"
    );
    let [start_ms, end_ms] =
        ["start", "end"].map(|name| query::parse_time(&form[name]).unwrap().as_millisecond());
    if (start_ms..=end_ms).contains(&server.fail_at_ms) {
        return (StatusCode::UNPROCESSABLE_ENTITY, r#"{"error":"many-to-many"}"#).into_response();
    }
    let times = (start_ms..=end_ms.min(server.series_end_ms)).step_by(1000);
    let values: Vec<String> =
        times.map(|time_ms| format!("[{}.{:03},\"1\"]", time_ms / 1000, time_ms % 1000)).collect();
    matrix_response(&format!(r#"{{"metric":{{"__name__":"x"}},"values":[{}]}}"#, values.join(",")))
}

fn matrix_response(series: &str) -> Response {
    format!(r#"{{"status":"success","data":{{"resultType":"matrix","result":[{series}]}}}}"#).into_response()
}

async fn handle_write(State(server): State<Arc<MockServer>>, body: Bytes) -> StatusCode {
    let samples =
        crate::remote_write::decode_request(&body).into_iter().map(|(name, t_ms, bits)| ((name, t_ms), bits));
    server.written.lock().extend(samples);
    StatusCode::NO_CONTENT
}

async fn start_server(server: Arc<MockServer>) -> String {
    let routes = Router::new()
        .route("/api/v1/rules", get(async || RULES_RESPONSE))
        .route("/api/v1/status/runtimeinfo", get(async || r#"{"data":{"storageRetention":"30d"}}"#))
        .route("/api/v1/query", post(async || matrix_response("")))
        .route("/api/v1/query_range", post(handle_query_range))
        .route("/api/v1/write", post(handle_write))
        .with_state(server);
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async { axum::serve(listener, routes).await.unwrap() });
    format!("http://{address}")
}

async fn backfill(args: &[&str]) -> Result<ExitCode> {
    let command = BackfillArguments::augment_args(clap::Command::new("backfill").no_binary_name(true));
    let arguments = BackfillArguments::from_arg_matches(&command.try_get_matches_from(args)?)?;
    run(&arguments, &NoServerConfig, Shutdown::new()).await
}

#[tokio::test]
async fn isolates_failed_evaluation_and_writes_staleness_marker() {
    let _ = tricord_auth::crypto_provider().install_default();
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("a.yaml");
    std::fs::write(&file, RULES).unwrap();
    let file = file.display().to_string();
    let start_s = now_ms() / 1000 - 100;
    let eval_time_ms = |step: i64| (start_s + step) * 1000 + 250;
    let server = Arc::new(MockServer {
        fail_at_ms: eval_time_ms(40),
        series_end_ms: eval_time_ms(60),
        ..MockServer::default()
    });
    let url = start_server(Arc::clone(&server)).await;
    let (start, end) = (start_s.to_string(), (start_s + 90).to_string());
    let args = ["--url", &url, "--start", &start, "--end", &end, &file];

    let dry_run_code = backfill(&[&args[..], &["--dry-run"]].concat()).await.unwrap();
    assert_eq!(format!("{dry_run_code:?}"), format!("{:?}", ExitCode::SUCCESS));
    assert!(server.written.lock().is_empty());

    let exit_code = backfill(&args).await.unwrap();
    assert_eq!(format!("{exit_code:?}"), format!("{:?}", ExitCode::FAILURE), "one evaluation failed");
    let sample = |step| (("a".to_owned(), eval_time_ms(step)), 1.0_f64.to_bits());
    let mut expected: BTreeMap<_, _> = (0..=60).filter(|step| *step != 40).map(sample).collect();
    expected.insert(("a".to_owned(), eval_time_ms(61)), STALE_NAN.to_bits());
    assert_eq!(*server.written.lock(), expected);
}

#[tokio::test]
async fn rejects_invalid_time_ranges() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("a.yaml");
    std::fs::write(&file, RULES).unwrap();
    let file = file.display().to_string();
    for (times, expected) in [
        (["--start", "yesterday", "--end", "7"], "--start"),
        (["--start", "99999999999", "--end", "7"], "future"),
        (["--start", "7", "--end", "7"], "--end"),
    ] {
        let error = format!("{:#}", backfill(&[&times[..], &[&file]].concat()).await.unwrap_err());
        assert!(error.contains(expected), "{error}");
    }
}
