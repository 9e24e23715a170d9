//! A child process with its log file, and the signals that tests send to it.

use std::fs::{self, OpenOptions};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::sync::mpsc::{Sender, channel};
use std::sync::{Mutex, OnceLock};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};
use tricord_platform::{ProcessState, process_state};

/// Number of bytes at the end of the log that are printed when a test fails.
const LOG_TAIL_BYTES: usize = 6_000;
/// Timeout for `SIGKILL` and `SIGSTOP` to take effect. A thread must first finish its disk I/O.
const SIGNAL_TIMEOUT: Duration = Duration::from_secs(20);

/// A process that the test started, either directly or through a local cluster.
#[derive(Debug)]
pub struct TestProcess {
    name: String,
    log: PathBuf,
    pid: Pid,
    /// `None` for a grandchild, which can be controlled only with signals.
    child: Option<Child>,
    is_running: bool,
}

impl TestProcess {
    /// Starts a Tricord process that exits when this process does. Its output is appended to `log`.
    ///
    /// # Errors
    /// Fails if the process cannot be started.
    pub fn start(name: &str, binary: &Path, args: &[String], log: &Path) -> Result<Self> {
        let mut args = args.to_vec();
        args.push(format!("--parent-pid={}", std::process::id()));
        Self::start_with_exact_args(name, binary, &args, log)
    }

    /// Starts a program with exactly the given arguments. Its output is appended to `log`.
    ///
    /// # Errors
    /// Fails if the process cannot be started.
    pub fn start_with_exact_args(name: &str, binary: &Path, args: &[String], log: &Path) -> Result<Self> {
        let open = || OpenOptions::new().create(true).append(true).open(log);
        let file = open().with_context(|| format!("cannot open log {}", log.display()))?;
        let mut command = Command::new(binary);
        command.args(args);
        command.stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file);
        // The developer's environment must not affect the tests.
        for (variable, _) in std::env::vars().filter(|(variable, _)| variable.starts_with("TRICORD_")) {
            command.env_remove(variable);
        }
        let child = spawn(command).with_context(|| format!("cannot start {}", binary.display()))?;
        let pid = Pid::from_raw(child.id().cast_signed()).context("child process has an invalid ID")?;
        Ok(Self { name: name.to_owned(), log: log.to_owned(), pid, child: Some(child), is_running: true })
    }

    /// Creates a handle for a process that another process started.
    ///
    /// # Errors
    /// Fails if `pid` is not a valid process ID.
    pub fn adopt(name: &str, pid: u32, log: &Path) -> Result<Self> {
        let pid =
            Pid::from_raw(pid.cast_signed()).with_context(|| format!("{pid} is not a valid process ID"))?;
        Ok(Self { name: name.to_owned(), log: log.to_owned(), pid, child: None, is_running: true })
    }

    /// Returns the process ID.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.pid.as_raw_nonzero().get().cast_unsigned()
    }

    /// Returns everything that the process has logged so far.
    #[must_use]
    pub fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.log).unwrap_or_default()).into_owned()
    }

    /// Sends a signal.
    ///
    /// # Errors
    /// Fails if the process no longer exists.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        kill_process(self.pid, signal)
            .with_context(|| format!("cannot send signal {signal:?} to {}", self.name))
    }

    /// Sends `SIGKILL` and waits for the process to exit.
    ///
    /// # Errors
    /// Fails if the process no longer exists or does not exit.
    pub async fn kill(&mut self) -> Result<()> {
        self.signal(Signal::KILL)?;
        self.wait_for_exit(SIGNAL_TIMEOUT).await.map(|_| ())
    }

    /// Sends `SIGSTOP` and waits until every thread has stopped. The process's connections stay open.
    ///
    /// # Errors
    /// Fails if the process no longer exists or does not stop.
    pub fn pause(&self) -> Result<()> {
        self.signal(Signal::STOP)?;

        let deadline = Instant::now() + SIGNAL_TIMEOUT;
        while process_state(self.pid()) != ProcessState::Stopped {
            ensure!(Instant::now() < deadline, "{} did not stop within {SIGNAL_TIMEOUT:?}", self.name);
            std::thread::sleep(Duration::from_millis(1));
        }
        Ok(())
    }

    /// Sends `SIGCONT`.
    ///
    /// # Errors
    /// Fails if the process no longer exists.
    pub fn resume(&self) -> Result<()> {
        self.signal(Signal::CONT)
    }

    /// Sends `SIGTERM` and waits for the process to exit. The exit status is available only for a direct
    /// child.
    ///
    /// # Errors
    /// Fails if the process no longer exists or does not exit within `timeout`.
    pub async fn terminate(&mut self, timeout: Duration) -> Result<Option<ExitStatus>> {
        self.signal(Signal::TERM)?;
        self.wait_for_exit(timeout).await
    }

    /// Returns whether the process has exited.
    pub fn has_exited(&mut self) -> bool {
        self.poll_exit().is_some()
    }

    /// Returns `Some` if the process has exited. The inner value is the exit status of a direct child.
    fn poll_exit(&mut self) -> Option<Option<ExitStatus>> {
        let exit = match &mut self.child {
            Some(child) => child.try_wait().ok().flatten().map(Some),
            None => (process_state(self.pid()) == ProcessState::Exited).then_some(None),
        };
        self.is_running &= exit.is_none();
        exit
    }

    /// Waits for the process to exit. The exit status is available only for a direct child.
    ///
    /// # Errors
    /// Fails if the process does not exit within `timeout`.
    pub async fn wait_for_exit(&mut self, timeout: Duration) -> Result<Option<ExitStatus>> {
        let deadline = Instant::now() + timeout;
        loop {
            if let Some(status) = self.poll_exit() {
                return Ok(status);
            }
            if Instant::now() > deadline {
                bail!("{} did not exit within {timeout:?}", self.name);
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
}

impl Drop for TestProcess {
    fn drop(&mut self) {
        // A destructor cannot detect that its test returns an error. With the default profile, nextest shows the
        // output of failed tests only.
        let is_output_captured = std::env::var("NEXTEST_PROFILE").is_ok_and(|profile| profile == "default");
        if is_output_captured || std::thread::panicking() {
            let log = self.log();
            let tail_start = log.len().saturating_sub(LOG_TAIL_BYTES);
            let tail = log.get(tail_start..).unwrap_or(&log);
            let _ = writeln!(std::io::stderr(), "--- log tail of {}\n{tail}\n---", self.name);
        }
        if let Some(child) = self.child.as_mut().filter(|_| self.is_running) {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

type SpawnResult = std::io::Result<Child>;
type SpawnRequest = (Command, Sender<SpawnResult>);

/// Spawns `command` from a thread that lives as long as this process. To leave no orphans, a child exits when
/// the thread that spawned it does, and the thread of a test would exit too early.
fn spawn(command: Command) -> SpawnResult {
    static SPAWNER: OnceLock<Mutex<Sender<SpawnRequest>>> = OnceLock::new();
    let spawner = SPAWNER.get_or_init(|| {
        let (requests, receiver) = channel::<SpawnRequest>();
        std::thread::spawn(move || {
            for (mut command, reply) in receiver {
                let _ = reply.send(command.spawn());
            }
        });
        Mutex::new(requests)
    });
    let (reply, result) = channel();
    let spawner_exited = || std::io::Error::other("the spawner thread has exited");
    spawner.lock().map_err(|_| spawner_exited())?.send((command, reply)).map_err(|_| spawner_exited())?;
    result.recv().map_err(|_| spawner_exited())?
}

/// Returns the stdout of a finished command, followed by its stderr.
#[must_use]
pub fn output_text(output: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}
