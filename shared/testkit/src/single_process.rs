//! Runs `tricord` with all roles in one process, or on three hosts with a balancer if `THREE_HOSTS=1` is set.

use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use rustix::process::Signal;
use tempfile::TempDir;

use crate::client::TestClient;
use crate::fake_clock::FakeClock;
use crate::ports::free_ports;
use crate::process::TestProcess;
use crate::three_hosts::{self, EXCLUSION_HINT, ThreeHosts};
use crate::wait::{START_TIMEOUT, eventually};

const LOG_FILE: &str = "tricord.log";
const STOP_TIMEOUT: Duration = Duration::from_secs(60);

/// Builder for a [`SingleProcess`].
#[derive(Debug)]
pub struct SingleProcessBuilder {
    binary: PathBuf,
    /// Arguments before the subcommand, if `binary` is a wrapper that runs Tricord.
    wrapper_args: Vec<String>,
    flags: Vec<String>,
}

impl SingleProcessBuilder {
    /// Adds command-line flags, such as `["--retention=1h"]`.
    #[must_use]
    pub fn flags<T: Into<String>>(mut self, flags: impl IntoIterator<Item = T>) -> Self {
        self.flags.extend(flags.into_iter().map(Into::into));
        self
    }

    /// Runs the process with `clock` as its wall clock, also after restarts.
    #[must_use]
    pub fn clock(mut self, clock: &FakeClock) -> Self {
        self.wrapper_args = clock.wrapper().into_iter().map(str::to_owned).collect();
        self.wrapper_args.push(self.binary.display().to_string());
        self.binary = PathBuf::from(self.wrapper_args.remove(0));
        self
    }

    /// Starts the process and waits until it is ready.
    ///
    /// # Errors
    /// Fails if the process exits or is not ready in time. The error includes its log.
    pub async fn start(self) -> Result<SingleProcess> {
        let dir = TempDir::new().context("cannot create a temporary directory")?;
        let ports = free_ports::<4>()?;
        let addresses = ports.map(|port| format!("127.0.0.1:{port}"));
        let listen_flags = ["--http-listen", "--otlp-grpc-listen", "--otlp-http-listen", "--rpc-listen"];
        let mut args: Vec<String> =
            listen_flags.iter().zip(&addresses).map(|(name, address)| format!("{name}={address}")).collect();
        args.extend(self.flags);

        let server = if three_hosts::is_selected() {
            ensure!(self.wrapper_args.is_empty(), "a fake clock {EXCLUSION_HINT}");
            let mut hosts = ThreeHosts::create(&self.binary, dir.path(), ports[0], ports[3]).await?;
            hosts.start(&args).await?;
            Server::ThreeHosts(hosts)
        } else {
            let command = vec!["all".to_owned(), format!("--data-dir={}", dir.path().join("data").display())];
            args = [self.wrapper_args, command, args].concat();
            let mut process = TestProcess::start("tricord", &self.binary, &args, &dir.path().join(LOG_FILE))?;
            wait_ready(&mut process, &addresses[0]).await?;
            Server::Process(process)
        };
        Ok(SingleProcess { server, binary: self.binary, args, addresses, dir })
    }
}

#[derive(Debug)]
enum Server {
    Process(TestProcess),
    ThreeHosts(ThreeHosts),
}

/// A running `tricord` process with a temporary directory, which is deleted on drop.
///
/// With `THREE_HOSTS=1`, the client-facing addresses belong to a balancer, and stops and restarts apply to all hosts.
#[derive(Debug)]
pub struct SingleProcess {
    // Declared before `dir`, so that the process is killed before its files are deleted.
    server: Server,
    binary: PathBuf,
    args: Vec<String>,
    /// The listen addresses, in the order HTTP, OTLP gRPC, OTLP HTTP and internal RPC.
    addresses: [String; 4],
    dir: TempDir,
}

impl SingleProcess {
    /// Returns a builder for a process with extra flags. Self-monitoring is off unless a flag enables it.
    #[must_use]
    pub fn builder(binary: impl Into<PathBuf>) -> SingleProcessBuilder {
        SingleProcessBuilder {
            binary: binary.into(),
            wrapper_args: Vec::new(),
            flags: vec!["--own-telemetry=false".to_owned()],
        }
    }

    /// Starts a process with the default settings and waits until it is ready.
    ///
    /// # Errors
    /// Same as [`SingleProcessBuilder::start`].
    pub async fn start(binary: impl Into<PathBuf>) -> Result<Self> {
        Self::builder(binary).start().await
    }

    /// Returns the `host:port` of the HTTP listener.
    #[must_use]
    pub fn http(&self) -> &str {
        &self.addresses[0]
    }

    /// Returns the `host:port` of the OTLP gRPC listener.
    #[must_use]
    pub fn otlp_grpc(&self) -> &str {
        &self.addresses[1]
    }

    /// Returns the `host:port` of the OTLP HTTP listener.
    #[must_use]
    pub fn otlp_http(&self) -> &str {
        &self.addresses[2]
    }

    /// Returns the `host:port` of the internal RPC listener, which other roles and `tricord cluster` use. Three hosts
    /// have a comma-separated list, and commands also need the [`rpc_tls_flag`](crate::rpc_tls_flag).
    #[must_use]
    pub fn rpc(&self) -> &str {
        match &self.server {
            Server::Process(_) => &self.addresses[3],
            Server::ThreeHosts(hosts) => hosts.metadata(),
        }
    }

    /// Returns a client for the HTTP listener.
    #[must_use]
    pub fn client(&self) -> TestClient {
        TestClient::new(self.http())
    }

    /// Returns the data directory.
    ///
    /// # Panics
    /// Panics on three hosts.
    #[must_use]
    #[track_caller]
    pub fn data_dir(&self) -> PathBuf {
        assert!(matches!(self.server, Server::Process(_)), "the data directory {EXCLUSION_HINT}");
        self.dir.path().join("data")
    }

    /// Returns the temporary directory that contains the data directory and the log.
    #[must_use]
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Returns the process, for example to send it signals.
    ///
    /// # Panics
    /// Panics on three hosts.
    #[track_caller]
    pub fn process(&mut self) -> &mut TestProcess {
        match &mut self.server {
            Server::Process(process) => process,
            Server::ThreeHosts(_) => panic!("the process {EXCLUSION_HINT}"),
        }
    }

    /// Returns everything that the process has logged so far, or the logs of three hosts one after the other.
    #[must_use]
    pub fn log(&self) -> String {
        match &self.server {
            Server::Process(process) => process.log(),
            Server::ThreeHosts(hosts) => hosts.log(),
        }
    }

    /// Waits until the log contains `text`.
    ///
    /// # Errors
    /// Fails if `timeout` elapses.
    pub async fn wait_for_log(&self, timeout: Duration, text: &str) -> Result<()> {
        eventually(timeout, || async {
            let log = self.log();
            ensure!(log.contains(text), "no {text:?} in the log: {log}");
            Ok(())
        })
        .await
    }

    /// Sends `SIGKILL` and waits for the process to exit.
    ///
    /// # Errors
    /// Fails if the process no longer exists.
    pub async fn kill(&mut self) -> Result<()> {
        match &mut self.server {
            Server::Process(process) => process.kill().await,
            Server::ThreeHosts(hosts) => hosts.stop(Signal::KILL, STOP_TIMEOUT).await.map(|_| ()),
        }
    }

    /// Sends `SIGTERM` and waits until the process has drained, flushed and exited.
    ///
    /// # Errors
    /// Fails if the process no longer exists or the shutdown takes longer than a minute.
    pub async fn terminate(&mut self) -> Result<ExitStatus> {
        match &mut self.server {
            Server::Process(process) => {
                process.terminate(STOP_TIMEOUT).await?.context("missing exit status of a direct child")
            }
            Server::ThreeHosts(hosts) => hosts.stop(Signal::TERM, STOP_TIMEOUT).await,
        }
    }

    /// Restarts the stopped process with the same flags, ports and data, and waits until it is ready.
    ///
    /// # Errors
    /// Same as [`SingleProcessBuilder::start`].
    pub async fn restart(&mut self) -> Result<()> {
        self.restart_with(&[]).await
    }

    /// Like [`SingleProcess::restart`], but adds `flags`, which also apply to later restarts.
    ///
    /// # Errors
    /// Same as [`SingleProcessBuilder::start`].
    pub async fn restart_with(&mut self, flags: &[&str]) -> Result<()> {
        self.args.extend(flags.iter().map(|flag| (*flag).to_owned()));
        match &mut self.server {
            Server::Process(process) => {
                let log = self.dir.path().join(LOG_FILE);
                *process = TestProcess::start("tricord", &self.binary, &self.args, &log)?;
                wait_ready(process, &self.addresses[0]).await
            }
            Server::ThreeHosts(hosts) => hosts.start(&self.args).await,
        }
    }
}

async fn wait_ready(process: &mut TestProcess, http: &str) -> Result<()> {
    let client = TestClient::new(http);
    let deadline = std::time::Instant::now() + START_TIMEOUT;
    loop {
        // Poll in short rounds, so that an early exit is detected before the deadline.
        let ready = eventually(Duration::from_secs(1), || client.ready()).await;
        match ready {
            Ok(()) => return Ok(()),
            Err(_) if process.has_exited() => bail!("tricord exited during startup:\n{}", process.log()),
            Err(error) if std::time::Instant::now() > deadline => {
                return Err(error.context(format!("tricord is not ready; its log:\n{}", process.log())));
            }
            Err(_) => {}
        }
    }
}
