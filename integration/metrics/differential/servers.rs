//! The two servers under comparison. Each data set gets its own Tricord tenant and its own Prometheus
//! process.

use std::time::Duration;

use anyhow::{Context, Result};
use serde_json::Value;
use tempfile::TempDir;
use tricord_testkit::{TestClient, TestProcess, free_ports};

use super::compare::QueryOutcome;
use super::data::DataSet;
use super::remote_write::encode_write_request;
use crate::prometheus_process::spawn_prometheus;

/// Evaluation time of a query, in Unix seconds.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum EvalTime {
    Instant(i64),
    Range { start_s: i64, end_s: i64, step_s: i64 },
}

/// A Tricord tenant and a Prometheus process with the same data.
pub(super) struct ServerPair {
    tricord: TestClient,
    prometheus: TestClient,
    _process: TestProcess,
    _dir: TempDir,
}

impl ServerPair {
    /// Starts a Prometheus process and writes `data` to both servers.
    pub(super) async fn start(tricord: &TestClient, tenant: &str, data: &DataSet) -> Result<Self> {
        let dir = TempDir::new()?;
        let [port] = free_ports::<1>()?;
        let file = dir.path().join("prometheus.yml");
        std::fs::write(&file, "global: {}\n")?;
        let flags = [
            "--web.enable-remote-write-receiver",
            "--enable-feature=native-histograms",
            "--storage.tsdb.retention.time=100y",
            "--log.level=warn",
        ];
        let (process, prometheus) = spawn_prometheus(&file, port, &flags)?;
        let ready = || async { prometheus.get("/-/ready", &[]).await?.success().map(|_| ()) };
        tricord_testkit::eventually(Duration::from_secs(60), ready).await.context("prometheus")?;
        let tricord = tricord.clone().with_tenant(tenant);
        for server in [&tricord, &prometheus] {
            let headers = [
                ("Content-Type", "application/x-protobuf"),
                ("Content-Encoding", "snappy"),
                ("X-Prometheus-Remote-Write-Version", "0.1.0"),
            ];
            server.post("/api/v1/write", &headers, encode_write_request(data)?).await?.success()?;
        }
        Ok(Self { tricord, prometheus, _process: process, _dir: dir })
    }

    /// Returns the responses of Tricord and Prometheus, in that order.
    pub(super) async fn query_both(
        &self,
        query: &str,
        time: EvalTime,
    ) -> Result<(QueryOutcome, QueryOutcome)> {
        let ours = run_query(&self.tricord, query, time);
        let theirs = run_query(&self.prometheus, query, time);
        let (ours, theirs) = tokio::join!(ours, theirs);
        Ok((ours.context("tricord")?, theirs.context("prometheus")?))
    }
}

async fn run_query(client: &TestClient, query: &str, time: EvalTime) -> Result<QueryOutcome> {
    let (path, time_parameters) = match time {
        EvalTime::Instant(time_s) => ("/api/v1/query", vec![("time", time_s)]),
        EvalTime::Range { start_s, end_s, step_s } => {
            ("/api/v1/query_range", vec![("start", start_s), ("end", end_s), ("step", step_s)])
        }
    };
    let time_parameters: Vec<_> =
        time_parameters.into_iter().map(|(name, value)| (name, value.to_string())).collect();
    let mut parameters = vec![("query", query)];
    parameters.extend(time_parameters.iter().map(|(name, value)| (*name, value.as_str())));
    let response: Value = client.post_form(path, &parameters).await?.json()?;
    QueryOutcome::from_json(&response)
}
