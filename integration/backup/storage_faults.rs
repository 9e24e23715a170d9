//! Backup and restore against an S3 mock that returns errors and stalls requests.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use anyhow::{Result, ensure};
use axum::Router;
use axum::extract::{Query, State};
use axum::http::{Method, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use parking_lot::Mutex;
use tricord_testkit::{RemoteSeries, SingleProcess, output_text};

use super::{BINARY, cluster_command, run};
use crate::faults::oracle::now_ms;
use crate::mock_server::serve;

/// Consecutive errors that exhaust the storage client's own retries.
const OUTAGE_REQUESTS: usize = 11;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum S3Operation {
    List,
    Delete,
    PutPart,
    /// A restore reads each part twice: first to verify it, then to send it to a data node.
    VerifyPart,
    SendPart,
    Other,
}

#[derive(Clone, Copy, Debug)]
enum InjectedFault {
    Unavailable,
    Stall,
}

/// The state of a mock with one bucket.
#[derive(Default)]
struct MockBucket {
    objects: BTreeMap<String, Bytes>,
    downloaded: BTreeSet<String>,
    /// The faults for the next requests of each operation.
    faults: HashMap<S3Operation, VecDeque<InjectedFault>>,
}

impl MockBucket {
    fn next_fault(&mut self, method: &Method, key: &str) -> Option<InjectedFault> {
        let operation = match method.as_str() {
            "GET" if key.is_empty() => S3Operation::List,
            "DELETE" => S3Operation::Delete,
            _ if !key.ends_with(".part") => S3Operation::Other,
            "PUT" => S3Operation::PutPart,
            _ if self.downloaded.contains(key) => S3Operation::SendPart,
            _ => S3Operation::VerifyPart,
        };
        self.faults.get_mut(&operation)?.pop_front()
    }

    fn respond(
        &mut self,
        method: &Method,
        key: &str,
        query: &HashMap<String, String>,
        body: Bytes,
    ) -> Response {
        match method.as_str() {
            "GET" if key.is_empty() => {
                self.list(&query["prefix"], query.contains_key("delimiter")).into_response()
            }
            "PUT" => {
                self.objects.insert(key.to_owned(), body);
                ([("etag", "\"1\"")], "").into_response()
            }
            "DELETE" => {
                self.objects.remove(key);
                StatusCode::NO_CONTENT.into_response()
            }
            // Like some S3-compatible stores, the mock has no bulk delete.
            "POST" => StatusCode::METHOD_NOT_ALLOWED.into_response(),
            _ => {
                self.downloaded.insert(key.to_owned());
                self.objects.get(key).cloned().ok_or(StatusCode::NOT_FOUND).into_response()
            }
        }
    }

    fn list(&self, prefix: &str, has_delimiter: bool) -> String {
        let now = jiff::Timestamp::now();
        let mut entries = BTreeSet::new();
        for (key, data) in &self.objects {
            let Some(rest) = key.strip_prefix(prefix) else { continue };
            entries.insert(match rest.split_once('/').filter(|_| has_delimiter) {
                Some((directory, _)) => {
                    format!("<CommonPrefixes><Prefix>{prefix}{directory}/</Prefix></CommonPrefixes>")
                }
                None => format!(
                    "<Contents><Key>{key}</Key><Size>{}</Size><LastModified>{now}</LastModified></Contents>",
                    data.len()
                ),
            });
        }
        format!("<ListBucketResult>{}</ListBucketResult>", entries.into_iter().collect::<String>())
    }
}

async fn handle(
    State(bucket): State<Arc<Mutex<MockBucket>>>,
    Query(query): Query<HashMap<String, String>>,
    method: Method,
    uri: Uri,
    body: Bytes,
) -> Response {
    let key = uri.path().trim_start_matches("/bucket").trim_start_matches('/');
    let fault = bucket.lock().next_fault(&method, key);
    match fault {
        Some(InjectedFault::Unavailable) => StatusCode::SERVICE_UNAVAILABLE.into_response(),
        Some(InjectedFault::Stall) => std::future::pending::<Response>().await,
        None => bucket.lock().respond(&method, key, &query, body),
    }
}

async fn run_expecting_retries(mut command: Command, endpoint: &str) -> Result<()> {
    command
        .env("AWS_ENDPOINT", endpoint)
        .env("AWS_REGION", "us-east-1")
        .env("AWS_ACCESS_KEY_ID", "user")
        .env("AWS_SECRET_ACCESS_KEY", "secret")
        .env("NO_PROXY", "127.0.0.1");
    let output = run(command).await?;
    ensure!(output.status.success() && output_text(&output).contains("retrying"), "{}", output_text(&output));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn backup_and_restore_survive_errors_stalls_and_a_directory_marker() -> Result<()> {
    let outage = VecDeque::from([InjectedFault::Unavailable; OUTAGE_REQUESTS]);
    let stall = VecDeque::from([InjectedFault::Stall]);
    let bucket = Arc::new(Mutex::new(MockBucket {
        // The S3 console creates this object to represent a new directory.
        objects: BTreeMap::from([("prefix/".to_owned(), Bytes::new())]),
        faults: HashMap::from([
            (S3Operation::List, outage.clone()),
            (S3Operation::PutPart, stall.clone()),
            (S3Operation::Delete, outage.clone()),
            (S3Operation::VerifyPart, outage),
            (S3Operation::SendPart, stall),
        ]),
        ..MockBucket::default()
    }));
    let router = Router::new().fallback(handle).with_state(bucket.clone());
    let endpoint = format!("http://{}", serve(router).await?);

    let location = Path::new("s3://bucket/prefix");
    let source = SingleProcess::builder(BINARY).flags(["--shards=1"]).start().await?;
    let written_ms = now_ms();
    source
        .client()
        .remote_write(&[RemoteSeries::new("orders", &[("shop", "a")]).with_sample(written_ms, 7.0)])
        .await?;
    run_expecting_retries(cluster_command("backup", source.rpc(), "--into", location, &[]), &endpoint)
        .await?;

    let target = SingleProcess::builder(BINARY).flags(["--shards=1"]).start().await?;
    run_expecting_retries(cluster_command("restore", target.rpc(), "--from", location, &[]), &endpoint)
        .await?;
    ensure!(target.client().query("orders", Some(written_ms as f64 / 1000.0 + 1.0)).await?.len() == 1);

    let bucket = bucket.lock();
    ensure!(bucket.faults.values().all(VecDeque::is_empty), "unused faults: {:?}", bucket.faults);
    ensure!(!bucket.objects.keys().any(|key| key.ends_with("/running")), "a marker was not deleted");
    Ok(())
}
