//! Starts, flushes and stops the servers of the log and trace benchmarks.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tricord_testkit::{Client, Process, START_LIMIT, eventually, free_base_port};

use crate::proc;

/// Timeout for flushing and compacting all data.
const SETTLE_LIMIT: Duration = Duration::from_secs(600);
/// Time that an idle server gets to exit before it is killed.
const END_LIMIT: Duration = Duration::from_secs(20);
/// Timeout for a graceful shutdown.
const STOP_LIMIT: Duration = Duration::from_secs(300);
/// A server without a flush API has finished its background work when it uses less than 5% of a core for this
/// long.
const IDLE_FOR: Duration = Duration::from_secs(15);
/// Consecutive ports that are reserved for each server.
const PORTS: u16 = 10;

/// Returns whether a binary can be run, by calling it with `--version`.
pub(crate) fn is_there(program: &Path) -> bool {
    let mut command = Command::new(program);
    command.arg("--version").stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).status().is_ok()
}

/// Removes the data directory and the log file of an earlier run.
///
/// # Errors
/// Fails if the directory cannot be removed.
pub(crate) fn empty(data: &Path) -> Result<()> {
    if data.exists() {
        std::fs::remove_dir_all(data).with_context(|| format!("cannot remove {}", data.display()))?;
    }
    let _ = std::fs::remove_file(data.with_extension("log"));
    Ok(())
}

/// The vendor of a server, which determines its APIs. Each part compares Tricord with one VictoriaMetrics
/// product and one Grafana product.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Tricord,
    Victoria,
    Grafana,
}

/// Describes how to start a server, write to it and flush it.
#[derive(Clone, Debug)]
pub(crate) struct Recipe {
    pub(crate) role: Role,
    pub(crate) name: &'static str,
    pub(crate) program: PathBuf,
    /// Builds the command-line arguments from the data directory and the base port.
    pub(crate) args: fn(&Path, u16) -> Result<Vec<String>>,
    /// The offset from the base port, and the path, to which the load is sent.
    pub(crate) door: (u16, &'static str),
    /// For Grafana servers: the path that triggers a flush, and the line in `/metrics` that indicates
    /// completion. `None` if the server only flushes automatically.
    pub(crate) flush: Option<(&'static str, &'static str)>,
    /// The subdirectory of the data directory that counts as disk usage. Empty for the entire directory.
    pub(crate) kept: &'static str,
}

/// Returns the arguments for a single-process Tricord, with HTTP on `port` and OTLP over HTTP on `port + 3`.
fn tricord(data: &Path, port: u16) -> Result<Vec<String>> {
    Ok(vec![
        format!("--data-dir={}", data.display()),
        format!("--http-listen=127.0.0.1:{port}"),
        format!("--rpc-listen=127.0.0.1:{}", port + 1),
        format!("--otlp-grpc-listen=127.0.0.1:{}", port + 2),
        format!("--otlp-http-listen=127.0.0.1:{}", port + 3),
        "--own-telemetry=false".to_owned(),
        "--retention=0".to_owned(),
    ])
}

/// Returns the arguments for VictoriaLogs or VictoriaTraces.
pub(crate) fn victoria(data: &Path, port: u16) -> Vec<String> {
    vec![
        format!("-storageDataPath={}", data.display()),
        format!("-httpListenAddr=127.0.0.1:{port}"),
        "-retentionPeriod=1y".to_owned(),
    ]
}

/// Writes `config` next to the data directory, and returns the arguments for Loki or Tempo.
///
/// # Errors
/// Fails if the configuration file cannot be written.
pub(crate) fn grafana(data: &Path, config: &str) -> Result<Vec<String>> {
    let path = data.with_extension("yml");
    std::fs::write(&path, config).with_context(|| format!("cannot write {}", path.display()))?;
    Ok(vec![format!("-config.file={}", path.display())])
}

impl Recipe {
    /// Returns the spec of a Tricord server that receives the load at `ingest_endpoint`.
    pub(crate) fn tricord(program: PathBuf, door: (u16, &'static str)) -> Self {
        Self { role: Role::Tricord, name: "Tricord", program, args: tricord, door, flush: None, kept: "" }
    }
}

/// A running server.
#[derive(Debug)]
pub(crate) struct Peer {
    pub(crate) recipe: Recipe,
    pub(crate) process: Process,
    port: u16,
    data: PathBuf,
}

impl Peer {
    /// Starts a server on a data directory, and waits until it is ready.
    ///
    /// # Errors
    /// Fails if the server does not start or does not become ready.
    pub(crate) async fn start(recipe: &Recipe, data: PathBuf) -> Result<Self> {
        std::fs::create_dir_all(&data).with_context(|| format!("cannot make {}", data.display()))?;
        let (name, port) = (recipe.name, free_base_port(PORTS)?);
        let args = (recipe.args)(&data, port)?;
        let process = Process::start_as_given(name, &recipe.program, &args, &data.with_extension("log"))?;
        let peer = Self { recipe: recipe.clone(), process, port, data };
        let ready = match recipe.role {
            Role::Tricord => "/health/ready",
            Role::Victoria => "/health",
            Role::Grafana => "/ready",
        };
        let client = peer.client();
        eventually(START_LIMIT, || async { client.get(ready, &[]).await?.success() })
            .await
            .with_context(|| format!("{name} is not ready:\n{}", peer.process.log()))?;
        Ok(peer)
    }

    /// Returns a client for the base port.
    pub(crate) fn client(&self) -> Client {
        self.client_at(0)
    }

    fn client_at(&self, after: u16) -> Client {
        Client::new(&format!("127.0.0.1:{}", self.port + after)).without_compression().within(SETTLE_LIMIT)
    }

    /// Returns the client and the path for writing the load.
    pub(crate) fn door(&self) -> (Client, &'static str) {
        let (after, path) = self.recipe.door;
        (self.client_at(after), path)
    }

    pub(crate) fn pid(&self) -> u32 {
        self.process.pid()
    }

    /// Makes the server flush and compact its data, and waits for completion.
    ///
    /// # Errors
    /// Fails if the server rejects a request or does not finish within `COMPACTION_TIMEOUT`.
    pub(crate) async fn settle(&self) -> Result<()> {
        let client = self.client();
        match (self.recipe.role, self.recipe.flush) {
            (Role::Tricord, _) => {
                for path in ["/api/v1/admin/flush", "/api/v1/admin/merge"] {
                    client.post(path, &[], vec![]).await?.success()?;
                }
                Ok(())
            }
            (Role::Victoria, _) => {
                for path in ["/internal/force_flush", "/internal/force_merge"] {
                    client.get(path, &[]).await?.success()?;
                }
                eventually(SETTLE_LIMIT, || async {
                    ensure!(self.process.log().contains("has been successfully finished"), "still merging");
                    Ok(())
                })
                .await
            }
            (Role::Grafana, Some((path, done))) => {
                client.post(path, &[], vec![]).await?.success()?;
                eventually(SETTLE_LIMIT, || async {
                    let metrics = client.get("/metrics", &[]).await?.success()?.text();
                    ensure!(metrics.lines().any(|line| line == done), "still writing");
                    Ok(())
                })
                .await
            }
            (Role::Grafana, None) => {
                eventually(SETTLE_LIMIT, || async {
                    let before = proc::cpu_s(self.pid())?;
                    tokio::time::sleep(IDLE_FOR).await;
                    let used = proc::cpu_s(self.pid())? - before;
                    ensure!(used < IDLE_FOR.as_secs_f64() / 20.0, "still working");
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
        self.process.terminate(STOP_LIMIT).await?;
        Ok(proc::bytes_below(&self.data.join(self.recipe.kept)))
    }

    /// Stops the server after the last measurement, and kills it if it does not exit within `KILL_TIMEOUT`.
    ///
    /// # Errors
    /// Fails if the process cannot be killed.
    pub(crate) async fn end(mut self) -> Result<()> {
        match self.process.terminate(END_LIMIT).await {
            Ok(_) => Ok(()),
            Err(_) => self.process.kill().await,
        }
    }
}
