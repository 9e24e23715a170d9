//! Starts, flushes and stops the servers of the metrics benchmarks: Tricord, VictoriaMetrics and Prometheus.

mod victoria;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use serde_json::Value;
use tricord_testkit::{START_TIMEOUT, TestClient, TestProcess, eventually, free_base_port};

use crate::load::WriteProtocol;
use crate::proc;

/// Maximum time to retry a write that the server rejects with 429 or 503.
const BACKPRESSURE_TIMEOUT: Duration = Duration::from_secs(300);
const RETRY_BACKOFF: Duration = Duration::from_millis(500);
/// Timeout for flushing and compacting all data.
pub(crate) const COMPACTION_TIMEOUT: Duration = Duration::from_secs(600);

/// A metrics backend.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ServerKind {
    Tricord,
    Victoria,
    Prometheus,
}

impl ServerKind {
    pub(crate) const ALL: [Self; 3] = [Self::Tricord, Self::Victoria, Self::Prometheus];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Tricord => "tricord",
            Self::Victoria => "victoria-metrics",
            Self::Prometheus => "prometheus",
        }
    }

    pub(crate) fn parse(name: &str) -> Result<Self> {
        let found = Self::ALL.into_iter().find(|kind| kind.name() == name);
        found.with_context(|| {
            format!("unknown server {name}; expected tricord, victoria-metrics or prometheus")
        })
    }

    /// Returns whether this server is benchmarked with `protocol`. The other servers receive only remote
    /// write 1.0.
    pub(crate) fn supports(self, protocol: WriteProtocol) -> bool {
        self == Self::Tricord || protocol == WriteProtocol::V1
    }

    /// Returns the query parameters that bypass the server's result cache.
    pub(crate) fn no_cache_parameters(self) -> &'static [(&'static str, &'static str)] {
        if self == Self::Prometheus { &[] } else { &[("nocache", "1")] }
    }
}

/// The binaries of the metrics servers. Each is a path, or a name to search for on `PATH`.
pub(crate) struct ServerBinaries {
    pub(crate) tricord: PathBuf,
    pub(crate) victoria: PathBuf,
    pub(crate) prometheus: PathBuf,
}

impl ServerBinaries {
    pub(crate) fn path_for(&self, kind: ServerKind) -> &Path {
        match kind {
            ServerKind::Tricord => &self.tricord,
            ServerKind::Victoria => &self.victoria,
            ServerKind::Prometheus => &self.prometheus,
        }
    }
}

/// A running metrics server.
pub(crate) struct MetricsServer {
    pub(crate) kind: ServerKind,
    pub(crate) process: TestProcess,
    pub(crate) data_dir: PathBuf,
    /// The time at which the process was started.
    pub(crate) started: Instant,
    /// A client that was created before the process started, so that its setup is not timed.
    pub(crate) probe: TestClient,
    http_address: String,
    otlp_address: String,
}

impl MetricsServer {
    /// Starts a server on a data directory, and waits until it is ready.
    ///
    /// # Errors
    /// Fails if the server does not start or does not become ready.
    pub(crate) async fn start(kind: ServerKind, binaries: &ServerBinaries, data_dir: &Path) -> Result<Self> {
        Self::start_with_rules(kind, binaries, data_dir, None).await
    }

    /// Like [`Self::start`], with an optional rule file. VictoriaMetrics ignores the file, because a separate
    /// program (vmalert) evaluates its rules.
    ///
    /// # Errors
    /// Fails if the server does not start or does not become ready.
    pub(crate) async fn start_with_rules(
        kind: ServerKind,
        binaries: &ServerBinaries,
        data_dir: &Path,
        rules: Option<&Path>,
    ) -> Result<Self> {
        Self::spawn(kind, binaries, data_dir, rules, &[])?.wait_until_ready().await
    }

    /// Waits until the server is ready.
    ///
    /// # Errors
    /// Fails if the startup timeout expires.
    pub(crate) async fn wait_until_ready(self) -> Result<Self> {
        eventually(START_TIMEOUT, || self.check_ready())
            .await
            .with_context(|| format!("{} is not ready:\n{}", self.kind.name(), self.process.log()))?;
        Ok(self)
    }

    /// Starts the process with additional `flags`, without waiting for it to become ready.
    ///
    /// # Errors
    /// Fails if the binary cannot be run.
    pub(crate) fn spawn(
        kind: ServerKind,
        binaries: &ServerBinaries,
        data_dir: &Path,
        rules: Option<&Path>,
        flags: &[String],
    ) -> Result<Self> {
        std::fs::create_dir_all(data_dir).with_context(|| format!("cannot create {}", data_dir.display()))?;
        let port = free_base_port(10)?;
        let (http_address, otlp_address) = (format!("127.0.0.1:{port}"), format!("127.0.0.1:{}", port + 3));
        let dir = data_dir.display();
        let mut args: Vec<String> = match kind {
            ServerKind::Tricord => vec![
                format!("--data-dir={dir}"),
                format!("--http-listen={http_address}"),
                format!("--rpc-listen=127.0.0.1:{}", port + 1),
                format!("--otlp-grpc-listen=127.0.0.1:{}", port + 2),
                format!("--otlp-http-listen={otlp_address}"),
                "--own-telemetry=false".to_owned(),
                "--retention=0".to_owned(),
            ],
            ServerKind::Victoria => vec![
                format!("-storageDataPath={dir}"),
                format!("-httpListenAddr={http_address}"),
                "-retentionPeriod=12".to_owned(),
                "-search.latencyOffset=0s".to_owned(),
                "-search.maxSeries=2000000".to_owned(),
                "-search.maxUniqueTimeseries=2000000".to_owned(),
            ],
            ServerKind::Prometheus => {
                let config = data_dir.with_extension("yml");
                let rules = rules.map(|rules| format!("rule_files: [{}]\n", rules.display()));
                let text = format!("global: {{scrape_interval: 15s}}\n{}", rules.unwrap_or_default());
                std::fs::write(&config, text)?;
                vec![
                    format!("--config.file={}", config.display()),
                    format!("--storage.tsdb.path={dir}"),
                    "--storage.tsdb.retention.time=1y".to_owned(),
                    format!("--web.listen-address={http_address}"),
                    "--web.enable-remote-write-receiver".to_owned(),
                    "--web.enable-admin-api".to_owned(),
                ]
            }
        };
        if let Some(rules) = rules.filter(|_| kind == ServerKind::Tricord) {
            args.push(format!("--rule-files={}", rules.display()));
        }
        args.extend_from_slice(flags);
        // Create the client first, so that its setup does not count as startup time.
        let (probe, started) = (TestClient::new(&http_address).without_compression(), Instant::now());
        let process = TestProcess::start_with_exact_args(
            kind.name(),
            binaries.path_for(kind),
            &args,
            &data_dir.with_extension("log"),
        )?;
        Ok(Self { kind, process, data_dir: data_dir.to_owned(), started, probe, http_address, otlp_address })
    }

    /// Sends one readiness check.
    ///
    /// # Errors
    /// Fails if the server is not ready.
    pub(crate) async fn check_ready(&self) -> Result<()> {
        let path = match self.kind {
            ServerKind::Tricord => "/health/ready",
            ServerKind::Victoria => "/health",
            ServerKind::Prometheus => "/-/ready",
        };
        self.probe.get(path, &[]).await?.success().map(drop)
    }

    pub(crate) fn client(&self) -> TestClient {
        TestClient::new(&self.http_address).without_compression()
    }

    pub(crate) fn pid(&self) -> u32 {
        self.process.pid()
    }

    /// Sends one write request and waits for its acknowledgement. Retries after 429 and 503 count toward the
    /// request's latency.
    ///
    /// # Errors
    /// Fails if the request is not acknowledged.
    pub(crate) async fn write(client: &TestClient, protocol: WriteProtocol, body: Vec<u8>) -> Result<()> {
        let (path, headers) = protocol.endpoint();
        post_with_retry(client, path, &headers, body).await
    }

    /// Returns a client for the port that receives `protocol`.
    pub(crate) fn write_client(&self, protocol: WriteProtocol) -> TestClient {
        TestClient::new(if protocol == WriteProtocol::Otlp { &self.otlp_address } else { &self.http_address })
    }

    /// Flushes the server's in-memory data to disk. Does nothing for Prometheus, which has no flush API.
    ///
    /// # Errors
    /// Fails if the server rejects the request.
    pub(crate) async fn flush(&self) -> Result<()> {
        let client = self.client().with_timeout(COMPACTION_TIMEOUT);
        match self.kind {
            ServerKind::Tricord => drop(client.post("/api/v1/admin/flush", &[], vec![]).await?.success()?),
            ServerKind::Victoria => drop(client.get("/internal/force_flush", &[]).await?.success()?),
            ServerKind::Prometheus => {}
        }
        Ok(())
    }

    /// Flushes and compacts all data, and returns the disk usage in bytes.
    ///
    /// # Errors
    /// Fails if the server rejects a request or does not finish in time.
    pub(crate) async fn flush_and_compact(&self) -> Result<u64> {
        let client = self.client().with_timeout(COMPACTION_TIMEOUT);
        match self.kind {
            ServerKind::Tricord => {
                client.post("/api/v1/admin/flush", &[], vec![]).await?.success()?;
                client.post("/api/v1/admin/merge", &[], vec![]).await?.success()?;
                Ok(proc::dir_size_bytes(&self.data_dir))
            }
            ServerKind::Victoria => victoria::flush_and_compact(self, &client).await,
            ServerKind::Prometheus => {
                // The Prometheus head cannot be flushed, but a snapshot writes all of it as blocks.
                let response =
                    client.post("/api/v1/admin/tsdb/snapshot", &[], vec![]).await?.success()?.json()?;
                let name = response
                    .pointer("/data/name")
                    .and_then(Value::as_str)
                    .context("the snapshot response has no name")?;
                let dir = self.data_dir.join("snapshots").join(name);
                let bytes = proc::dir_size_bytes(&dir);
                std::fs::remove_dir_all(&dir)?;
                Ok(bytes)
            }
        }
    }

    /// Shuts the server down gracefully.
    ///
    /// # Errors
    /// Fails if the server does not exit within a minute.
    pub(crate) async fn stop(mut self) -> Result<()> {
        self.process.terminate(Duration::from_secs(60)).await.map(drop)
    }
}

/// Reads a metric without labels from a server's `/metrics`. Returns `None` if the metric is absent.
///
/// # Errors
/// Fails if the request fails.
pub(crate) async fn fetch_metric(client: &TestClient, name: &str) -> Result<Option<f64>> {
    let metrics = client.get("/metrics", &[]).await?.success()?.text();
    Ok(metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.trim().parse().ok()))
}

/// Posts a request, and retries after 429 and 503 as real clients do.
///
/// # Errors
/// Fails on any other error, or if the server still rejects the request after `BACKPRESSURE_TIMEOUT`.
pub(crate) async fn post_with_retry(
    client: &TestClient,
    path: &str,
    headers: &[(&str, &str)],
    body: Vec<u8>,
) -> Result<()> {
    let deadline = Instant::now() + BACKPRESSURE_TIMEOUT;
    loop {
        let response = client.post(path, headers, body.clone()).await?;
        if !matches!(response.status, 429 | 503) || Instant::now() > deadline {
            return response.success().map(drop);
        }
        tokio::time::sleep(RETRY_BACKOFF).await;
    }
}
