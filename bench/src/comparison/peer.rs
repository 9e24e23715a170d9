//! A server beside others: how it is started on a folder, told to put its data in order, and ended.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tricord_testkit::{Client, Process, START_LIMIT, eventually, free_base_port};

use crate::proc;

/// How long putting data in order may take.
const SETTLE_LIMIT: Duration = Duration::from_secs(600);
/// How long a server may take to end that has nothing left to do.
const END_LIMIT: Duration = Duration::from_secs(20);
/// How long ending in order may take.
const STOP_LIMIT: Duration = Duration::from_secs(300);
/// A server that puts its files in order by itself has done so when it uses next to no processor for so long.
const IDLE_FOR: Duration = Duration::from_secs(15);
/// Ports in a row for one server.
const PORTS: u16 = 10;

/// Whether a program is there. Each prints its version.
pub(crate) fn is_there(program: &Path) -> bool {
    let mut command = Command::new(program);
    command.arg("--version").stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).status().is_ok()
}

/// Removes the data of an earlier run, and the log beside it.
///
/// # Errors
/// When it cannot be removed.
pub(crate) fn empty(data: &Path) -> Result<()> {
    if data.exists() {
        std::fs::remove_dir_all(data).with_context(|| format!("cannot remove {}", data.display()))?;
    }
    let _ = std::fs::remove_file(data.with_extension("log"));
    Ok(())
}

/// Who a server is among those of a part: the first peer is one of VictoriaMetrics', the second one of Grafana's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Tricord,
    Victoria,
    Grafana,
}

/// How a server is run and told what to do.
#[derive(Clone, Debug)]
pub(crate) struct Recipe {
    pub(crate) role: Role,
    pub(crate) name: &'static str,
    pub(crate) program: PathBuf,
    /// Its arguments for a folder and the first of its ports.
    pub(crate) args: fn(&Path, u16) -> Result<Vec<String>>,
    /// Where it takes the load: how many ports after the first, and the path.
    pub(crate) door: (u16, &'static str),
    /// Of Grafana's: what has it write out what it holds in memory, and the metric that says when that is done. Without one it
    /// does so by itself.
    pub(crate) flush: Option<(&'static str, &'static str)>,
    /// Where below its folder all lies that it keeps.
    pub(crate) kept: &'static str,
}

/// Arguments of a Tricord on one process: HTTP on the port, OTLP by HTTP on the third after it.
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

/// Arguments of a server of VictoriaMetrics.
pub(crate) fn victoria(data: &Path, port: u16) -> Vec<String> {
    vec![
        format!("-storageDataPath={}", data.display()),
        format!("-httpListenAddr=127.0.0.1:{port}"),
        "-retentionPeriod=1y".to_owned(),
    ]
}

/// Arguments of a server of Grafana, whose configuration goes beside its folder.
///
/// # Errors
/// When it cannot be written.
pub(crate) fn grafana(data: &Path, config: &str) -> Result<Vec<String>> {
    let path = data.with_extension("yml");
    std::fs::write(&path, config).with_context(|| format!("cannot write {}", path.display()))?;
    Ok(vec![format!("-config.file={}", path.display())])
}

impl Recipe {
    /// Tricord, which takes the load at a door.
    pub(crate) fn tricord(program: PathBuf, door: (u16, &'static str)) -> Self {
        Self { role: Role::Tricord, name: "Tricord", program, args: tricord, door, flush: None, kept: "" }
    }
}

/// A server that runs.
#[derive(Debug)]
pub(crate) struct Peer {
    pub(crate) recipe: Recipe,
    pub(crate) process: Process,
    port: u16,
    data: PathBuf,
}

impl Peer {
    /// Starts a server on a folder, and waits until it is ready.
    ///
    /// # Errors
    /// When it does not start.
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

    /// For its first port.
    pub(crate) fn client(&self) -> Client {
        self.client_at(0)
    }

    fn client_at(&self, after: u16) -> Client {
        Client::new(&format!("127.0.0.1:{}", self.port + after)).without_compression().within(SETTLE_LIMIT)
    }

    /// Where it takes the load.
    pub(crate) fn door(&self) -> (Client, &'static str) {
        let (after, path) = self.recipe.door;
        (self.client_at(after), path)
    }

    pub(crate) fn pid(&self) -> u32 {
        self.process.pid()
    }

    /// Has it write out what it holds in memory, and put its files in order.
    ///
    /// # Errors
    /// When it refuses, or does not come to an end.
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

    /// Ends it in order; answers the bytes that it leaves on disk.
    ///
    /// # Errors
    /// When it does not end within some minutes.
    pub(crate) async fn stop(mut self) -> Result<u64> {
        self.process.terminate(STOP_LIMIT).await?;
        Ok(proc::bytes_below(&self.data.join(self.recipe.kept)))
    }

    /// Ends it when all is measured, by force where it does not end soon.
    ///
    /// # Errors
    /// When that cannot be.
    pub(crate) async fn end(mut self) -> Result<()> {
        match self.process.terminate(END_LIMIT).await {
            Ok(_) => Ok(()),
            Err(_) => self.process.kill().await,
        }
    }
}
