//! A wall clock for child processes that a test can shift. The monotonic clock is not affected.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result};
use tempfile::TempDir;

const OFFSET_FILE: &str = "offset";

/// A wall clock with an adjustable offset from the real time. It must outlive the processes that use it.
///
/// Pass it to [`SingleProcessBuilder::clock`](crate::SingleProcessBuilder::clock), or pass
/// [`FakeClock::wrapper`] to [`LocalCluster::restart_with`](crate::LocalCluster::restart_with). Mark the test
/// with `#[ignore = "needs faketime"]`.
#[derive(Debug)]
pub struct FakeClock {
    dir: TempDir,
    wrapper: Vec<String>,
}

impl FakeClock {
    /// Creates a clock that shows the real time.
    ///
    /// # Errors
    /// Fails if libfaketime is not installed.
    pub fn new() -> Result<Self> {
        let dir = TempDir::new().context("cannot create a temporary directory")?;
        let wrapper = vec![
            "env".to_owned(),
            format!("LD_PRELOAD={}", find_libfaketime()?.display()),
            format!("FAKETIME_TIMESTAMP_FILE={}", dir.path().join(OFFSET_FILE).display()),
            "FAKETIME_DONT_FAKE_MONOTONIC=1".to_owned(),
            "FAKETIME_FORCE_MONOTONIC_FIX=0".to_owned(),
            "FAKETIME_NO_CACHE=1".to_owned(),
        ];

        let clock = Self { dir, wrapper };
        clock.set_offset(0)?;
        Ok(clock)
    }

    /// Sets the clock to the real time plus `offset_s` seconds. Running processes see the jump immediately.
    ///
    /// # Errors
    /// Fails if the offset file cannot be written.
    pub fn set_offset(&self, offset_s: i64) -> Result<()> {
        // The rename prevents a process from reading a partially written file.
        let staged = self.dir.path().join("staged");
        fs::write(&staged, format!("{offset_s:+}\n"))?;
        fs::rename(staged, self.dir.path().join(OFFSET_FILE)).context("cannot set the clock offset")
    }

    /// Returns the command-line prefix that runs a program with this clock.
    #[must_use]
    pub fn wrapper(&self) -> Vec<&str> {
        self.wrapper.iter().map(String::as_str).collect()
    }
}

fn find_libfaketime() -> Result<PathBuf> {
    fs::read_dir("/usr/lib")?
        .flatten()
        .map(|entry| entry.path().join("faketime/libfaketimeMT.so.1"))
        .find(|path| path.exists())
        .context("libfaketime is missing: make test-all installs it (Debian's package faketime)")
}
