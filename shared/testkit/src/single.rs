//! Runs `tricord` with all roles in one process.

use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use tempfile::TempDir;

use crate::client::Client;
use crate::ports::free_ports;
use crate::process::Process;
use crate::wait::{START_LIMIT, eventually};

/// Builder for a [`SingleProcess`].
#[derive(Debug)]
pub struct SingleBuilder {
    binary: PathBuf,
    flags: Vec<String>,
}

impl SingleBuilder {
    /// Adds command-line flags, such as `["--retention=1h"]`.
    #[must_use]
    pub fn flags<T: Into<String>>(mut self, flags: impl IntoIterator<Item = T>) -> Self {
        self.flags.extend(flags.into_iter().map(Into::into));
        self
    }

    /// Starts the process and waits until it is ready.
    ///
    /// # Errors
    /// Fails if the process exits or is not ready in time. The error includes its log.
    pub async fn start(self) -> Result<Single> {
        let dir = TempDir::new().context("a folder for the test")?;
        let ports = free_ports::<4>()?.map(|port| format!("127.0.0.1:{port}"));
        let names = ["--http-listen", "--otlp-grpc-listen", "--otlp-http-listen", "--rpc-listen"];
        let mut args = vec!["all".to_owned(), format!("--data-dir={}", dir.path().join("data").display())];
        args.extend(names.iter().zip(&ports).map(|(name, address)| format!("{name}={address}")));
        args.extend(self.flags);
        let log = dir.path().join("tricord.log");
        let process = Process::start("tricord", &self.binary, &args, &log)?;
        let mut single = Single { dir, binary: self.binary, args, ports, process };
        single.wait_ready().await?;
        Ok(single)
    }
}

/// A running `tricord` process with a temporary directory, which is deleted on drop.
#[derive(Debug)]
pub struct Single {
    // Declared before `dir`, so that the process is killed before its files are deleted.
    process: Process,
    binary: PathBuf,
    args: Vec<String>,
    /// The listen addresses, in the order HTTP, OTLP gRPC, OTLP HTTP and internal RPC.
    ports: [String; 4],
    dir: TempDir,
}

impl Single {
    /// Returns a builder for a process with extra flags. Self-monitoring is off unless a flag enables it.
    #[must_use]
    pub fn builder(binary: impl Into<PathBuf>) -> SingleBuilder {
        SingleBuilder { binary: binary.into(), flags: vec!["--own-telemetry=false".to_owned()] }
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
        &self.ports[0]
    }

    /// Returns the `host:port` of the OTLP gRPC listener.
    #[must_use]
    pub fn otlp_grpc(&self) -> &str {
        &self.ports[1]
    }

    /// Returns the `host:port` of the OTLP HTTP listener.
    #[must_use]
    pub fn otlp_http(&self) -> &str {
        &self.ports[2]
    }

    /// Returns the `host:port` of the internal RPC listener, which other roles and `tricord cluster` use.
    #[must_use]
    pub fn rpc(&self) -> &str {
        &self.ports[3]
    }

    /// Returns a client for the HTTP listener.
    #[must_use]
    pub fn client(&self) -> Client {
        Client::new(self.http())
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
    pub fn process(&mut self) -> &mut Process {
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
        self.process.terminate(Duration::from_secs(60)).await?.context("an own child has an exit status")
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
        self.process = Process::start("tricord", &self.binary, &self.args, &log)?;
        self.wait_ready().await
    }

    async fn wait_ready(&mut self) -> Result<()> {
        let client = self.client();
        let deadline = std::time::Instant::now() + START_LIMIT;
        loop {
            // Poll in short rounds, so that an early exit is detected before the deadline.
            let ready = eventually(Duration::from_secs(1), || client.ready()).await;
            match ready {
                Ok(()) => return Ok(()),
                Err(_) if self.process.has_ended() => bail!("tricord ended at its start:\n{}", self.log()),
                Err(error) if std::time::Instant::now() > deadline => {
                    return Err(error.context(format!("tricord is not ready; its log:\n{}", self.log())));
                }
                Err(_) => {}
            }
        }
    }
}
