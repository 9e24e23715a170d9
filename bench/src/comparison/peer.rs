//! Starts, flushes and stops the servers of the log and trace benchmarks.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tricord_testkit::{START_TIMEOUT, TestClient, TestProcess, eventually, free_base_port};

use crate::proc;

/// Timeout for flushing and compacting all data.
const COMPACTION_TIMEOUT: Duration = Duration::from_secs(600);
/// Time that an idle server gets to exit before it is killed.
const KILL_TIMEOUT: Duration = Duration::from_secs(20);
/// Timeout for a graceful shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(300);
/// A server without a flush API has finished its background work when it uses less than 5% of a core for this
/// long.
const IDLE_PERIOD: Duration = Duration::from_secs(15);
/// Consecutive ports that are reserved for each server.
const PORTS_PER_SERVER: u16 = 10;

/// Returns whether a binary can be run, by calling it with `--version`.
pub(crate) fn is_installed(binary: &Path) -> bool {
    let mut command = Command::new(binary);
    command.arg("--version").stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).status().is_ok()
}

/// Removes the data directory and the log file of an earlier run.
///
/// # Errors
/// Fails if the directory cannot be removed.
pub(crate) fn remove_data(data_dir: &Path) -> Result<()> {
    if data_dir.exists() {
        std::fs::remove_dir_all(data_dir).with_context(|| format!("cannot remove {}", data_dir.display()))?;
    }
    let _ = std::fs::remove_file(data_dir.with_extension("log"));
    Ok(())
}

/// The vendor of a server, which determines its APIs. Each part compares Tricord with one VictoriaMetrics
/// product and one Grafana product.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ServerVendor {
    Tricord,
    Victoria,
    Grafana,
}

/// Describes how to start a server, write to it and flush it.
#[derive(Clone, Debug)]
pub(crate) struct ServerSpec {
    pub(crate) vendor: ServerVendor,
    pub(crate) name: &'static str,
    pub(crate) binary: PathBuf,
    /// Builds the command-line arguments from the data directory and the base port.
    pub(crate) args: fn(&Path, u16) -> Result<Vec<String>>,
    /// The endpoint that receives the load: its port as an offset from the base port, and its URL path.
    pub(crate) ingest_endpoint: (u16, &'static str),
    /// For Grafana servers: the path that triggers a flush, and the line in `/metrics` that indicates
    /// completion. `None` if the server only flushes automatically.
    pub(crate) flush: Option<(&'static str, &'static str)>,
    /// The subdirectory of the data directory that counts as disk usage. Empty for the entire directory.
    pub(crate) storage_subdir: &'static str,
}

/// Returns the arguments for a single-process Tricord, with HTTP on `port` and OTLP over HTTP on `port + 3`.
fn tricord_args(data_dir: &Path, port: u16) -> Result<Vec<String>> {
    Ok(vec![
        format!("--data-dir={}", data_dir.display()),
        format!("--http-listen=127.0.0.1:{port}"),
        format!("--rpc-listen=127.0.0.1:{}", port + 1),
        format!("--otlp-grpc-listen=127.0.0.1:{}", port + 2),
        format!("--otlp-http-listen=127.0.0.1:{}", port + 3),
        "--own-telemetry=false".to_owned(),
        "--retention=0".to_owned(),
    ])
}

/// Returns the arguments for VictoriaLogs or VictoriaTraces.
pub(crate) fn victoria_args(data_dir: &Path, port: u16) -> Vec<String> {
    vec![
        format!("-storageDataPath={}", data_dir.display()),
        format!("-httpListenAddr=127.0.0.1:{port}"),
        "-retentionPeriod=1y".to_owned(),
    ]
}

/// Writes `config` next to the data directory, and returns the arguments for Loki or Tempo.
///
/// # Errors
/// Fails if the configuration file cannot be written.
pub(crate) fn grafana_args(data_dir: &Path, config: &str) -> Result<Vec<String>> {
    let path = data_dir.with_extension("yml");
    std::fs::write(&path, config).with_context(|| format!("cannot write {}", path.display()))?;
    Ok(vec![format!("-config.file={}", path.display())])
}

impl ServerSpec {
    /// Returns the spec of a Tricord server that receives the load at `ingest_endpoint`.
    pub(crate) fn tricord(binary: PathBuf, ingest_endpoint: (u16, &'static str)) -> Self {
        Self {
            vendor: ServerVendor::Tricord,
            name: "Tricord",
            binary,
            args: tricord_args,
            ingest_endpoint,
            flush: None,
            storage_subdir: "",
        }
    }
}

/// A running server.
#[derive(Debug)]
pub(crate) struct ServerProcess {
    pub(crate) spec: ServerSpec,
    pub(crate) process: TestProcess,
    base_port: u16,
    data_dir: PathBuf,
}

impl ServerProcess {
    /// Starts a server on a data directory, and waits until it is ready.
    ///
    /// # Errors
    /// Fails if the server does not start or does not become ready.
    pub(crate) async fn start(spec: &ServerSpec, data_dir: PathBuf) -> Result<Self> {
        std::fs::create_dir_all(&data_dir)
            .with_context(|| format!("cannot create {}", data_dir.display()))?;
        let (name, port) = (spec.name, free_base_port(PORTS_PER_SERVER)?);
        let args = (spec.args)(&data_dir, port)?;
        let process =
            TestProcess::start_with_exact_args(name, &spec.binary, &args, &data_dir.with_extension("log"))?;
        let server = Self { spec: spec.clone(), process, base_port: port, data_dir };
        let ready_path = match spec.vendor {
            ServerVendor::Tricord => "/health/ready",
            ServerVendor::Victoria => "/health",
            ServerVendor::Grafana => "/ready",
        };
        let client = server.client();
        eventually(START_TIMEOUT, || async { client.get(ready_path, &[]).await?.success() })
            .await
            .with_context(|| format!("{name} is not ready:\n{}", server.process.log()))?;
        Ok(server)
    }

    /// Returns a client for the base port.
    pub(crate) fn client(&self) -> TestClient {
        self.client_at(0)
    }

    fn client_at(&self, port_offset: u16) -> TestClient {
        TestClient::new(&format!("127.0.0.1:{}", self.base_port + port_offset))
            .without_compression()
            .with_timeout(COMPACTION_TIMEOUT)
    }

    /// Returns the client and the path for writing the load.
    pub(crate) fn ingest_client(&self) -> (TestClient, &'static str) {
        let (port_offset, path) = self.spec.ingest_endpoint;
        (self.client_at(port_offset), path)
    }

    pub(crate) fn pid(&self) -> u32 {
        self.process.pid()
    }

    /// Makes the server flush and compact its data, and waits for completion.
    ///
    /// # Errors
    /// Fails if the server rejects a request or does not finish within `COMPACTION_TIMEOUT`.
    pub(crate) async fn flush_and_compact(&self) -> Result<()> {
        let client = self.client();
        match (self.spec.vendor, self.spec.flush) {
            (ServerVendor::Tricord, _) => {
                for path in ["/api/v1/admin/flush", "/api/v1/admin/merge"] {
                    client.post(path, &[], vec![]).await?.success()?;
                }
                Ok(())
            }
            (ServerVendor::Victoria, _) => {
                for path in ["/internal/force_flush", "/internal/force_merge"] {
                    client.get(path, &[]).await?.success()?;
                }
                eventually(COMPACTION_TIMEOUT, || async {
                    ensure!(
                        self.process.log().contains("has been successfully finished"),
                        "the forced merge has not finished"
                    );
                    Ok(())
                })
                .await
            }
            (ServerVendor::Grafana, Some((path, done_metric))) => {
                client.post(path, &[], vec![]).await?.success()?;
                eventually(COMPACTION_TIMEOUT, || async {
                    let metrics = client.get("/metrics", &[]).await?.success()?.text();
                    ensure!(metrics.lines().any(|line| line == done_metric), "the flush has not finished");
                    Ok(())
                })
                .await
            }
            (ServerVendor::Grafana, None) => {
                eventually(COMPACTION_TIMEOUT, || async {
                    let cpu_before = proc::cpu_s(self.pid())?;
                    tokio::time::sleep(IDLE_PERIOD).await;
                    let cpu_used = proc::cpu_s(self.pid())? - cpu_before;
                    ensure!(cpu_used < IDLE_PERIOD.as_secs_f64() / 20.0, "the server is not idle yet");
                    Ok(())
                })
                .await
            }
        }
    }

    /// Shuts the server down gracefully, and returns its disk usage in bytes.
    ///
    /// # Errors
    /// Fails if the server does not exit within `SHUTDOWN_TIMEOUT`.
    pub(crate) async fn stop(mut self) -> Result<u64> {
        self.process.terminate(SHUTDOWN_TIMEOUT).await?;
        Ok(proc::dir_size_bytes(&self.data_dir.join(self.spec.storage_subdir)))
    }

    /// Stops the server after the last measurement, and kills it if it does not exit within `KILL_TIMEOUT`.
    ///
    /// # Errors
    /// Fails if the process cannot be killed.
    pub(crate) async fn stop_or_kill(mut self) -> Result<()> {
        match self.process.terminate(KILL_TIMEOUT).await {
            Ok(_) => Ok(()),
            Err(_) => self.process.kill().await,
        }
    }
}
