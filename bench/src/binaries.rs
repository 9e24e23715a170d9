//! Version detection for the benchmarked binaries.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

/// The first line that a program prints for `--version`.
///
/// # Errors
/// When it cannot be run; `name` is that of its flag.
pub(crate) fn version(name: &str, program: &Path) -> Result<String> {
    let output = Command::new(program).arg("--version").output().with_context(|| {
        format!("cannot run {}: give its path with --{name}, or leave it out of --servers", program.display())
    })?;
    // VictoriaMetrics prints it to standard error, and an empty line where its build was given no version.
    let printed = [output.stdout, output.stderr].concat();
    let text = String::from_utf8_lossy(&printed);
    let line = text.lines().map(str::trim).find(|line| !line.is_empty()).filter(|_| output.status.success());
    Ok(line.unwrap_or("unknown: this build prints none").to_owned())
}
