//! Version detection for the benchmarked binaries.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

/// Returns the first non-empty line that a binary prints for `--version`. `name` is the flag that sets the
/// binary's path.
///
/// # Errors
/// Fails if the binary cannot be run.
pub(crate) fn version(name: &str, binary: &Path) -> Result<String> {
    let output = Command::new(binary).arg("--version").output().with_context(|| {
        format!("cannot run {}; set its path with --{name}, or remove it from --servers", binary.display())
    })?;
    // VictoriaMetrics prints its version to stderr, and prints an empty line if it was built without a
    // version.
    let printed = [output.stdout, output.stderr].concat();
    let text = String::from_utf8_lossy(&printed);
    let line = text.lines().map(str::trim).find(|line| !line.is_empty()).filter(|_| output.status.success());
    Ok(line.unwrap_or("unknown (the binary reports no version)").to_owned())
}
