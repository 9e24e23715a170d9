//! Tests of federation: queries and rules over several Tricord clusters and other servers.

mod access;
mod causes;
mod copies;
mod equivalence;
mod failures;
mod foreign;
mod rules;
mod sampling;
#[cfg(feature = "sql")]
mod warnings;

use std::time::Duration;

use anyhow::Result;
use serde_json::{Value, json};
use tempfile::TempDir;
use tricord_testkit::{HttpResponse, SingleProcess, TestClient};

use crate::BINARY;

const TIMEOUT: Duration = Duration::from_secs(60);

/// The entry point of a federation.
struct EntryPoint {
    server: SingleProcess,
    /// Contains `federation.yaml`.
    dir: TempDir,
}

impl EntryPoint {
    async fn start(members: &[Value], flags: &[String]) -> Result<Self> {
        let dir = tempfile::tempdir()?;
        let file = dir.path().join("federation.yaml");
        std::fs::write(&file, json!({ "members": members }).to_string())?;
        let builder = SingleProcess::builder(BINARY).flags([format!("--federation={}", file.display())]);
        Ok(Self { server: builder.flags(flags.iter().cloned()).start().await?, dir })
    }

    fn client(&self) -> TestClient {
        self.server.client()
    }
}

fn local_member(name: &str) -> Value {
    json!({ "name": name, "local": true, "tenants": { "default": "default" } })
}

fn remote_member(name: &str, replicas: &[&SingleProcess]) -> Value {
    let urls: Vec<String> = replicas.iter().map(|server| format!("http://{}", server.http())).collect();
    json!({ "name": name, "urls": urls, "tenants": { "default": "default" } })
}

/// Returns a response header, or an empty string if it is not set.
fn header<'a>(response: &'a HttpResponse, name: &str) -> &'a str {
    response.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

/// Returns the result of an instant query as `labels value` lines.
async fn query_lines(client: &TestClient, query: &str) -> Result<Vec<String>> {
    let results = client.query(query, None).await?;
    Ok(results.into_iter().map(|(labels, value)| format!("{labels} {value}")).collect())
}
