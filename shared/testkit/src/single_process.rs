//! Runs `tricord` with all roles in one process.

use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use tempfile::TempDir;

use crate::client::TestClient;
use crate::fake_clock::FakeClock;
use crate::ports::free_ports;
use crate::process::TestProcess;
use crate::wait::{START_TIMEOUT, eventually};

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
        let addresses = free_ports::<4>()?.map(|port| format!("127.0.0.1:{port}"));
        let listen_flags = ["--http-listen", "--otlp-grpc-listen", "--otlp-http-listen", "--rpc-listen"];
        let mut args = self.wrapper_args;
        args.extend(["all".to_owned(), format!("--data-dir={}", dir.path().join("data").display())]);
        args.extend(listen_flags.iter().zip(&addresses).map(|(name, address)| format!("{name}={address}")));
        args.extend(self.flags);
        let log = dir.path().join("tricord.log");
        let process = TestProcess::start("tricord", &self.binary, &args, &log)?;
        let mut single = SingleProcess { dir, binary: self.binary, args, addresses, process };
        single.wait_ready().await?;
        Ok(single)
    }
}

/// A running `tricord` process with a temporary directory, which is deleted on drop.
#[derive(Debug)]
pub struct SingleProcess {
    // Declared before `dir`, so that the process is killed before its files are deleted.
    process: TestProcess,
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

    /// Returns the `host:port` of the internal RPC listener, which other roles and `tricord cluster` use.
    #[must_use]
    pub fn rpc(&self) -> &str {
        &self.addresses[3]
    }

    /// Returns a client for the HTTP listener.
    #[must_use]
    pub fn client(&self) -> TestClient {
        TestClient::new(self.http())
    }

    /// Returns the data directory.
    #[must_use]
    pub fn data_dir(&self) -> PathBuf {
        self.dir.path().join("data")
    }

    /// Returns the temporary directory that contains the data directory and the log.
    #[must_use]
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Returns the process, for example to send it signals.
    pub fn process(&mut self) -> &mut TestProcess {
        &mut self.process
    }

    /// Returns everything that the process has logged so far.
    #[must_use]
    pub fn log(&self) -> String {
        self.process.log()
    }

    /// Sends `SIGKILL` and waits for the process to exit.
    ///
    /// # Errors
    /// Fails if the process no longer exists.
    pub async fn kill(&mut self) -> Result<()> {
        self.process.kill().await
    }

    /// Sends `SIGTERM` and waits until the process has drained, flushed and exited.
    ///
    /// # Errors
    /// Fails if the process no longer exists or the shutdown takes longer than a minute.
    pub async fn terminate(&mut self) -> Result<ExitStatus> {
        self.process
            .terminate(Duration::from_secs(60))
            .await?
            .context("missing exit status of a direct child")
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
        let log = self.dir.path().join("tricord.log");
        self.process = TestProcess::start("tricord", &self.binary, &self.args, &log)?;
        self.wait_ready().await
    }

    async fn wait_ready(&mut self) -> Result<()> {
        let client = self.client();
        let deadline = std::time::Instant::now() + START_TIMEOUT;
        loop {
            // Poll in short rounds, so that an early exit is detected before the deadline.
            let ready = eventually(Duration::from_secs(1), || client.ready()).await;
            match ready {
                Ok(()) => return Ok(()),
                Err(_) if self.process.has_exited() => {
                    bail!("tricord exited during startup:\n{}", self.log())
                }
                Err(error) if std::time::Instant::now() > deadline => {
                    return Err(error.context(format!("tricord is not ready; its log:\n{}", self.log())));
                }
                Err(_) => {}
            }
        }
    }
}
