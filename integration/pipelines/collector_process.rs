//! Runs a real OpenTelemetry Collector.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use tempfile::TempDir;
use tricord_testkit::{START_TIMEOUT, TestProcess};

use super::pipeline_program;

/// The Collector logs this message after all of its components have started.
const READY_MESSAGE: &str = "Everything is ready";
/// By default, the Collector serves its own metrics on a fixed port.
const NO_OWN_METRICS: &str = "service: {telemetry: {metrics: {level: none}}}";

/// A running Collector, killed when dropped. It prints the end of its log if the test fails.
pub(crate) struct CollectorProcess {
    // Declared before `dir`, so that the process is killed before its files are deleted.
    process: TestProcess,
    /// The arguments of `env`: the variables, then the Collector's command line.
    args: Vec<String>,
    dir: TempDir,
}

impl CollectorProcess {
    /// Starts a Collector with the YAML in `config`, and waits until it is ready.
    pub(crate) async fn start(config: &str) -> Result<Self> {
        Self::start_with(&[config], &[]).await
    }

    /// Like [`Self::start`], but merges several configurations in order, and sets environment variables for
    /// `${env:NAME}`. `${env:COLLECTOR_DIR}` is always a temporary directory that survives restarts.
    pub(crate) async fn start_with(configs: &[&str], variables: &[(&str, &str)]) -> Result<Self> {
        let dir = TempDir::new()?;
        let mut args = vec![format!("COLLECTOR_DIR={}", dir.path().display())];
        args.extend(variables.iter().map(|(name, value)| format!("{name}={value}")));
        args.push(pipeline_program("otelcol")?.display().to_string());

        for (index, config) in configs.iter().chain([&NO_OWN_METRICS]).enumerate() {
            let file = dir.path().join(format!("config-{index}.yaml"));
            std::fs::write(&file, config)?;
            args.push(format!("--config={}", file.display()));
        }

        let process = spawn(&args, dir.path())?;
        let mut collector = Self { process, args, dir };
        collector.wait_for_log(READY_MESSAGE, 1).await?;
        Ok(collector)
    }

    /// Sends `SIGKILL` and waits for the process to exit.
    pub(crate) async fn kill(&mut self) -> Result<()> {
        self.process.kill().await
    }

    /// Sends `SIGTERM` and waits for the process to exit.
    pub(crate) async fn terminate(&mut self) -> Result<()> {
        self.process.terminate(START_TIMEOUT).await.map(drop)
    }

    /// Starts the stopped Collector with the same configuration and files, and waits until it is ready.
    pub(crate) async fn restart(&mut self) -> Result<()> {
        let starts = self.log().matches(READY_MESSAGE).count();
        self.process = spawn(&self.args, self.dir.path())?;
        self.wait_for_log(READY_MESSAGE, starts + 1).await
    }

    /// Returns everything that the Collector has logged, including before restarts.
    pub(crate) fn log(&self) -> String {
        self.process.log()
    }

    /// Waits until the log contains `text` at least `count` times.
    pub(crate) async fn wait_for_log(&mut self, text: &str, count: usize) -> Result<()> {
        let deadline = Instant::now() + START_TIMEOUT;
        while self.log().matches(text).count() < count {
            let can_wait = !self.process.has_exited() && Instant::now() < deadline;
            ensure!(can_wait, "the Collector did not log {text:?}:\n{}", self.log());
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        Ok(())
    }
}

fn spawn(args: &[String], dir: &Path) -> Result<TestProcess> {
    TestProcess::start_with_exact_args("collector", Path::new("env"), args, &dir.join("collector.log"))
}
