//! Starts, flushes and stops the servers of the metrics benchmarks: Tricord, VictoriaMetrics and Prometheus.

mod victoria;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use serde_json::Value;
use tricord_testkit::{Client, Process, START_LIMIT, eventually, free_base_port};

use crate::load::Wire;
use crate::proc;

/// Maximum time to retry a write that the server rejects with 429 or 503.
const NO_ROOM_LIMIT: Duration = Duration::from_secs(300);
const ASK_AGAIN_AFTER: Duration = Duration::from_millis(500);
/// Timeout for flushing and compacting all data.
pub(crate) const SETTLE_LIMIT: Duration = Duration::from_secs(600);

/// A metrics backend.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Tricord,
    Victoria,
    Prometheus,
}

impl Kind {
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
        found.with_context(|| format!("no server named {name}: tricord, victoria-metrics or prometheus"))
    }

    /// Returns whether this server is benchmarked with `protocol`. The other servers receive only remote
    /// write 1.0.
    pub(crate) fn takes(self, wire: Wire) -> bool {
        self == Self::Tricord || wire == Wire::V1
    }

    /// Returns the query parameters that bypass the server's result cache.
    pub(crate) fn uncached(self) -> &'static [(&'static str, &'static str)] {
        if self == Self::Victoria { &[("nocache", "1")] } else { &[] }
    }
}

/// The binaries of the metrics servers. Each is a path, or a name to search for on `PATH`.
pub(crate) struct Programs {
    pub(crate) tricord: PathBuf,
    pub(crate) victoria: PathBuf,
    pub(crate) prometheus: PathBuf,
}

impl Programs {
    pub(crate) fn of(&self, kind: Kind) -> &Path {
        match kind {
            Kind::Tricord => &self.tricord,
            Kind::Victoria => &self.victoria,
            Kind::Prometheus => &self.prometheus,
        }
    }
}

/// A running metrics server.
pub(crate) struct Server {
    pub(crate) kind: Kind,
    pub(crate) process: Process,
    pub(crate) data: PathBuf,
    /// The time at which the process was started.
    pub(crate) started: Instant,
    /// A client that was created before the process started, so that its setup is not timed.
    pub(crate) probe: Client,
    http: String,
    otlp: String,
}

impl Server {
    /// Starts a server on a data directory, and waits until it is ready.
    ///
    /// # Errors
    /// Fails if the server does not start or does not become ready.
    pub(crate) async fn start(kind: Kind, programs: &Programs, data: &Path) -> Result<Self> {
        Self::start_with_rules(kind, programs, data, None).await
    }

    /// Like [`Self::start`], with an optional rule file. VictoriaMetrics ignores the file, because a separate
    /// program (vmalert) evaluates its rules.
    ///
    /// # Errors
    /// Fails if the server does not start or does not become ready.
    pub(crate) async fn start_with_rules(
        kind: Kind,
        programs: &Programs,
        data: &Path,
        rules: Option<&Path>,
    ) -> Result<Self> {
        Self::spawn(kind, programs, data, rules, &[])?.once_ready().await
    }

    /// Waits until the server is ready.
    ///
    /// # Errors
    /// Fails if the startup timeout expires.
    pub(crate) async fn once_ready(self) -> Result<Self> {
        eventually(START_LIMIT, || self.ready())
            .await
            .with_context(|| format!("{} is not ready:\n{}", self.kind.name(), self.process.log()))?;
        Ok(self)
    }

    /// Starts the process with additional `flags`, without waiting for it to become ready.
    ///
    /// # Errors
    /// Fails if the binary cannot be run.
    pub(crate) fn spawn(
        kind: Kind,
        programs: &Programs,
        data: &Path,
        rules: Option<&Path>,
        flags: &[String],
    ) -> Result<Self> {
        std::fs::create_dir_all(data).with_context(|| format!("cannot make {}", data.display()))?;
        let port = free_base_port(10)?;
        let (http, otlp) = (format!("127.0.0.1:{port}"), format!("127.0.0.1:{}", port + 3));
        let folder = data.display();
        let mut args: Vec<String> = match kind {
            Kind::Tricord => vec![
                format!("--data-dir={folder}"),
                format!("--http-listen={http}"),
                format!("--rpc-listen=127.0.0.1:{}", port + 1),
                format!("--otlp-grpc-listen=127.0.0.1:{}", port + 2),
                format!("--otlp-http-listen={otlp}"),
                "--own-telemetry=false".to_owned(),
                "--retention=0".to_owned(),
            ],
            Kind::Victoria => vec![
                format!("-storageDataPath={folder}"),
                format!("-httpListenAddr={http}"),
                "-retentionPeriod=12".to_owned(),
                "-search.latencyOffset=0s".to_owned(),
                "-search.maxSeries=2000000".to_owned(),
                "-search.maxUniqueTimeseries=2000000".to_owned(),
            ],
            Kind::Prometheus => {
                let config = data.with_extension("yml");
                let rules = rules.map(|rules| format!("rule_files: [{}]\n", rules.display()));
                let text = format!("global: {{scrape_interval: 15s}}\n{}", rules.unwrap_or_default());
                std::fs::write(&config, text)?;
                vec![
                    format!("--config.file={}", config.display()),
                    format!("--storage.tsdb.path={folder}"),
                    "--storage.tsdb.retention.time=1y".to_owned(),
                    format!("--web.listen-address={http}"),
                    "--web.enable-remote-write-receiver".to_owned(),
                    "--web.enable-admin-api".to_owned(),
                ]
            }
        };
        if let Some(rules) = rules.filter(|_| kind == Kind::Tricord) {
            args.push(format!("--rule-files={}", rules.display()));
        }
        args.extend_from_slice(flags);
        // Create the client first, so that its setup does not count as startup time.
        let (probe, started) = (Client::new(&http).without_compression(), Instant::now());
        let process =
            Process::start_as_given(kind.name(), programs.of(kind), &args, &data.with_extension("log"))?;
        Ok(Self { kind, process, data: data.to_owned(), started, probe, http, otlp })
    }

    /// Sends one readiness check.
    ///
    /// # Errors
    /// Fails if the server is not ready.
    pub(crate) async fn ready(&self) -> Result<()> {
        let path = match self.kind {
            Kind::Tricord => "/health/ready",
            Kind::Victoria => "/health",
            Kind::Prometheus => "/-/ready",
        };
        self.probe.get(path, &[]).await?.success().map(drop)
    }

    pub(crate) fn client(&self) -> Client {
        Client::new(&self.http).without_compression()
    }

    pub(crate) fn pid(&self) -> u32 {
        self.process.pid()
    }

    /// Sends one write request and waits for its acknowledgement. Retries after 429 and 503 count toward the
    /// request's latency.
    ///
    /// # Errors
    /// Fails if the request is not acknowledged.
    pub(crate) async fn write(client: &Client, wire: Wire, body: Vec<u8>) -> Result<()> {
        let (path, headers) = wire.endpoint();
        post(client, path, &headers, body).await
    }

    /// Returns a client for the port that receives `protocol`.
    pub(crate) fn writer(&self, wire: Wire) -> Client {
        Client::new(if wire == Wire::Otlp { &self.otlp } else { &self.http })
    }

    /// Flushes the server's in-memory data to disk. Does nothing for Prometheus, which has no flush API.
    ///
    /// # Errors
    /// Fails if the server rejects the request.
    pub(crate) async fn write_out(&self) -> Result<()> {
        let client = self.client().within(SETTLE_LIMIT);
        match self.kind {
            Kind::Tricord => drop(client.post("/api/v1/admin/flush", &[], vec![]).await?.success()?),
            Kind::Victoria => drop(client.get("/internal/force_flush", &[]).await?.success()?),
            Kind::Prometheus => {}
        }
        Ok(())
    }

    /// Flushes and compacts all data, and returns the disk usage in bytes.
    ///
    /// # Errors
    /// Fails if the server rejects a request or does not finish in time.
    pub(crate) async fn settle(&self) -> Result<u64> {
        let client = self.client().within(SETTLE_LIMIT);
        match self.kind {
            Kind::Tricord => {
                client.post("/api/v1/admin/flush", &[], vec![]).await?.success()?;
                client.post("/api/v1/admin/merge", &[], vec![]).await?.success()?;
                Ok(proc::bytes_below(&self.data))
            }
            Kind::Victoria => victoria::settle(self, &client).await,
            Kind::Prometheus => {
                // The Prometheus head cannot be flushed, but a snapshot writes all of it as blocks.
                let answer =
                    client.post("/api/v1/admin/tsdb/snapshot", &[], vec![]).await?.success()?.json()?;
                let name =
                    answer.pointer("/data/name").and_then(Value::as_str).context("a snapshot's name")?;
                let folder = self.data.join("snapshots").join(name);
                let bytes = proc::bytes_below(&folder);
                std::fs::remove_dir_all(&folder)?;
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
pub(crate) async fn metric(client: &Client, name: &str) -> Result<Option<f64>> {
    let metrics = client.get("/metrics", &[]).await?.success()?.text();
    Ok(metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.trim().parse().ok()))
}

/// Posts a request, and retries after 429 and 503 as real clients do.
///
/// # Errors
/// Fails on any other error, or if the server still rejects the request after `BACKPRESSURE_TIMEOUT`.
pub(crate) async fn post(client: &Client, path: &str, headers: &[(&str, &str)], body: Vec<u8>) -> Result<()> {
    let deadline = Instant::now() + NO_ROOM_LIMIT;
    loop {
        let answer = client.post(path, headers, body.clone()).await?;
        if !matches!(answer.status, 429 | 503) || Instant::now() > deadline {
            return answer.success().map(drop);
        }
        tokio::time::sleep(ASK_AGAIN_AFTER).await;
    }
}
