//! Supervises the child processes of a local cluster. Each child has its own log file and is restarted when
//! it exits. On shutdown, the roles stop in an order that loses no data.

use std::fs::{File, OpenOptions};
use std::io::{Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};

use super::nodes::DrainedNodes;
use super::plan::{self, ChildProcess};
use super::restart::RestartBackoff;

/// Timeout for a graceful shutdown, after which the process is killed.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(30);
/// The child processes of a local cluster.
pub(super) struct ChildSupervisor {
    dir: PathBuf,
    binary: PathBuf,
    processes: Vec<ChildProcess>,
    /// Parallel to `processes`. `None` if the process has exited.
    running: Vec<Option<Child>>,
    /// Parallel to `processes`.
    restarts: Vec<RestartBackoff>,
}

impl ChildSupervisor {
    /// Creates a supervisor without children. Dropping it kills all children that were added.
    pub(super) fn new(dir: &Path) -> Result<Self> {
        let binary = std::env::current_exe().context("cannot find the path of the current executable")?;
        let (processes, running, restarts) = (Vec::new(), Vec::new(), Vec::new());
        Ok(Self { dir: dir.to_owned(), binary, processes, running, restarts })
    }

    /// Starts a process and adds it to the supervised children.
    pub(super) fn add(&mut self, mut process: ChildProcess) -> Result<()> {
        let child = spawn(&self.binary, &process, &self.dir)?;
        process.pid = child.id();
        self.processes.push(process);
        self.running.push(Some(child));
        self.restarts.push(RestartBackoff::new(Instant::now()));
        Ok(())
    }

    pub(super) fn processes(&self) -> &[ChildProcess] {
        &self.processes
    }

    pub(super) fn processes_mut(&mut self) -> &mut [ChildProcess] {
        &mut self.processes
    }

    /// Returns the RPC addresses of the processes with `role`.
    pub(super) fn rpc_addresses(&self, role: &str) -> Vec<String> {
        self.processes.iter().filter(|process| process.role == role).filter_map(|p| p.rpc.clone()).collect()
    }

    /// Fails if a process has exited. The error includes the tail of its log.
    pub(super) fn fail_if_exited(&mut self) -> Result<()> {
        for (process, running) in self.processes.iter().zip(&mut self.running) {
            let Some(status) = take_exit_status(running) else { continue };
            let log = plan::log_file(&self.dir, &process.name);
            bail!(
                "{} exited with {status}; last lines of {}:\n{}",
                process.name,
                log.display(),
                log_tail(&log)
            );
        }
        Ok(())
    }

    /// Returns whether a data node has exited and has not been restarted.
    pub(super) fn has_stopped_data_node(&self) -> bool {
        let mut entries = self.processes.iter().zip(&self.running);
        entries.any(|(process, running)| process.role == "querier" && running.is_none())
    }

    /// Logs the processes that have exited since the last call and, if `restart` is set, restarts them after
    /// a backoff. Drained data nodes stay stopped, and the other processes keep running. Returns whether any
    /// PID changed.
    pub(super) fn poll(&mut self, restart: bool, drained: &DrainedNodes) -> bool {
        let now = Instant::now();
        let mut changed = false;
        let entries = self.processes.iter_mut().zip(&mut self.running).zip(&mut self.restarts);
        for ((process, running), restarts) in entries {
            if let Some(status) = take_exit_status(running) {
                let log = plan::log_file(&self.dir, &process.name);
                tracing::warn!(process = process.name, %status, log = %log.display(), "child process exited");
                if restart {
                    let seconds = restarts.record_exit(now).as_secs_f64();
                    tracing::info!(process = process.name, seconds, "restarting child process after backoff");
                }
            }
            if running.is_none() && drained.contains(process) {
                if process.pid.take().is_some() {
                    tracing::info!(process = process.name, "not restarting drained data node");
                    changed = true;
                }
                continue;
            }
            if !restarts.take_if_due(now) {
                continue;
            }
            match spawn(&self.binary, process, &self.dir) {
                Ok(child) => {
                    process.pid = child.id();
                    *running = Some(child);
                    changed = true;
                }
                Err(error) => {
                    restarts.record_exit(now);
                    tracing::error!(
                        process = process.name,
                        error = format!("{error:#}"),
                        "cannot restart child process"
                    );
                }
            }
        }
        changed
    }

    /// Sends a signal to the running processes that `is_selected` accepts.
    pub(super) fn send_signal(&self, signal: Signal, is_selected: impl Fn(&ChildProcess) -> bool) {
        for (process, running) in self.processes.iter().zip(&self.running) {
            let pid = running.as_ref().and_then(Child::id).and_then(|pid| Pid::from_raw(pid.cast_signed()));
            if let Some(pid) = pid.filter(|_| is_selected(process)) {
                // The signal fails if the process has already exited, which is fine.
                let _ = kill_process(pid, signal);
            }
        }
    }

    /// Stops all processes: first the ingesters and proxies, then the data nodes, then the metadata members.
    pub(super) async fn stop(&mut self) {
        for roles in [&["ingester", "proxy"][..], &["querier"], &["metadata"]] {
            let is_in_stage = |process: &ChildProcess| roles.contains(&process.role);
            self.send_signal(Signal::TERM, is_in_stage);
            for (process, running) in self.processes.iter().zip(&mut self.running) {
                if !is_in_stage(process) {
                    continue;
                }
                let Some(mut child) = running.take() else { continue };
                if tokio::time::timeout(SHUTDOWN_TIMEOUT, child.wait()).await.is_err() {
                    tracing::warn!(process = process.name, "shutdown timed out; killing child process");
                    let _ = child.kill().await;
                }
            }
        }
    }
}

fn take_exit_status(running: &mut Option<Child>) -> Option<std::process::ExitStatus> {
    let status = running.as_mut()?.try_wait().ok()??;
    *running = None;
    Some(status)
}

fn spawn(binary: &Path, process: &ChildProcess, dir: &Path) -> Result<Child> {
    let path = plan::log_file(dir, &process.name);
    let open = || OpenOptions::new().create(true).append(true).open(&path);
    let log = open().with_context(|| format!("cannot open {}", path.display()))?;
    std::fs::create_dir_all(plan::process_dir(dir, &process.name))?;
    Command::new(binary)
        .args(&process.args)
        .arg(format!("--parent-pid={}", std::process::id()))
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(log)
        // Use a separate process group so that Ctrl-C reaches only the parent, which stops its children in
        // order.
        .process_group(0)
        .kill_on_drop(true)
        .spawn()
        .with_context(|| format!("cannot start {}", process.name))
}

/// Returns the end of a log file for use in an error message.
fn log_tail(path: &Path) -> String {
    const TAIL_BYTES: u64 = 2_000;
    let mut text = Vec::new();
    let result = File::open(path).and_then(|mut file| {
        let length = file.metadata()?.len();
        file.seek(SeekFrom::Start(length.saturating_sub(TAIL_BYTES)))?;
        file.read_to_end(&mut text)
    });
    match result {
        Ok(_) => String::from_utf8_lossy(&text).into_owned(),
        Err(error) => error.to_string(),
    }
}
