//! Tests the backfill command against a mock server that injects failures.

use std::collections::BTreeMap;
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

use super::*;

const RULES: &str = "groups: [{name: g, interval: 1s, rules: [{record: a, expr: x}, {alert: B, expr: a}]}]";

const KNOWN: &str =
    r#"{"data":{"groups":[{"name":"g","file":"/etc/a.yaml","interval":1,"phase":0.25,"queryOffset":0}]}}"#;

/// Serves one series that ends at `series_end_ms`. Throttles the first range query, and fails every query
/// whose range includes `fail_at_ms`.
#[derive(Default)]
struct Server {
    fails_ms: i64,
    ends_ms: i64,
    was_busy: AtomicBool,
    written: Mutex<BTreeMap<(String, i64), u64>>,
}

async fn range(State(server): State<Arc<Server>>, form: String) -> Response {
    if !server.was_busy.swap(true, Ordering::Relaxed) {
        return (StatusCode::TOO_MANY_REQUESTS, [("retry-after", "0")], "busy").into_response();
    }
    let url = reqwest::Url::parse(&format!("http://server/?{form}")).unwrap();
    let form: BTreeMap<String, String> = url.query_pairs().into_owned().collect();
    assert!(
        form["partial_response"] == "deny" && form["step"] == "1000ms" && form["query"] == "x",
        "{form:?}"
    );
    let [start_ms, end_ms] = ["start", "end"].map(|name| query::time(&form[name]).unwrap().as_millisecond());
    if (start_ms..=end_ms).contains(&server.fails_ms) {
        return (StatusCode::UNPROCESSABLE_ENTITY, r#"{"error":"many-to-many"}"#).into_response();
    }
    let times = (start_ms..=end_ms.min(server.ends_ms)).step_by(1000);
    let values: Vec<String> = times.map(|at| format!("[{}.{:03},\"1\"]", at / 1000, at % 1000)).collect();
    matrix(&format!(r#"{{"metric":{{"__name__":"x"}},"values":[{}]}}"#, values.join(",")))
}

fn matrix(series: &str) -> Response {
    format!(r#"{{"status":"success","data":{{"resultType":"matrix","result":[{series}]}}}}"#).into_response()
}

async fn write(State(server): State<Arc<Server>>, body: Bytes) -> StatusCode {
    let read = remote_write::read(&body).into_iter().map(|(name, t_ms, bits)| ((name, t_ms), bits));
    server.written.lock().extend(read);
    StatusCode::NO_CONTENT
}

async fn start(server: Arc<Server>) -> String {
    let routes = Router::new()
        .route("/api/v1/rules", get(async || KNOWN))
        .route("/api/v1/status/runtimeinfo", get(async || r#"{"data":{"storageRetention":"30d"}}"#))
        .route("/api/v1/query", post(async || matrix("")))
        .route("/api/v1/query_range", post(range))
        .route("/api/v1/write", post(write))
        .with_state(server);
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async { axum::serve(listener, routes).await.unwrap() });
    format!("http://{address}")
}

async fn backfill(line: &[&str]) -> Result<ExitCode> {
    let command = Arguments::augment_args(clap::Command::new("backfill").no_binary_name(true));
    let arguments = Arguments::from_arg_matches(&command.try_get_matches_from(line)?)?;
    run(&arguments, &CliOverrides::default(), Shutdown::new()).await
}

#[tokio::test]
async fn a_round_that_fails_takes_no_other_with_it_and_series_end_where_they_do() {
    let _ = tricord_auth::crypto().install_default();
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("a.yaml");
    std::fs::write(&file, RULES).unwrap();
    let file = file.display().to_string();
    let start_s = now_ms() / 1000 - 100;
    let at = |round: i64| (start_s + round) * 1000 + 250;
    let server = Arc::new(Server { fails_ms: at(40), ends_ms: at(60), ..Server::default() });
    let url = start(Arc::clone(&server)).await;
    let (start, end) = (start_s.to_string(), (start_s + 90).to_string());
    let line = ["--url", &url, "--start", &start, "--end", &end, &file];

    let planned = backfill(&[&line[..], &["--dry-run"]].concat()).await.unwrap();
    assert_eq!(format!("{planned:?}"), format!("{:?}", ExitCode::SUCCESS));
    assert!(server.written.lock().is_empty());

    let done = backfill(&line).await.unwrap();
    assert_eq!(format!("{done:?}"), format!("{:?}", ExitCode::FAILURE), "a round has failed");
    let one = |round| (("a".to_owned(), at(round)), 1.0_f64.to_bits());
    let mut expected: BTreeMap<_, _> = (0..=60).filter(|round| *round != 40).map(one).collect();
    expected.insert(("a".to_owned(), at(61)), STALE_NAN.to_bits());
    assert_eq!(*server.written.lock(), expected);
}

#[tokio::test]
async fn times_that_make_no_sense_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("a.yaml");
    std::fs::write(&file, RULES).unwrap();
    let file = file.display().to_string();
    for (times, why) in [
        (["--start", "yesterday", "--end", "7"], "--start"),
        (["--start", "99999999999", "--end", "7"], "future"),
        (["--start", "7", "--end", "7"], "--end"),
    ] {
        let error = format!("{:#}", backfill(&[&times[..], &[&file]].concat()).await.unwrap_err());
        assert!(error.contains(why), "{error}");
    }
}
