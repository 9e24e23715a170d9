//! Version detection for the benchmarked binaries.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

/// Returns the first non-empty line that a binary prints for `--version`. `name` is the flag that sets the
/// binary's path.
///
/// # Errors
/// Fails if the binary cannot be run, or if it is a development build and `ALLOW_DEV_BUILD` is not 1.
pub(crate) fn version(name: &str, binary: &Path) -> Result<String> {
    let output = Command::new(binary).arg("--version").output().with_context(|| {
        format!("cannot run {}; set its path with --{name}, or remove it from --servers", binary.display())
    })?;
    // VictoriaMetrics prints its version to stderr, and prints an empty line if it was built without a
    // version.
    let printed = [output.stdout, output.stderr].concat();
    let text = String::from_utf8_lossy(&printed);

    let allows_dev_build = std::env::var("ALLOW_DEV_BUILD").is_ok_and(|value| value == "1");
    ensure!(
        allows_dev_build || !text.contains("development build"),
        "{} is a development build; run make build",
        binary.display()
    );

    let line = text.lines().map(str::trim).find(|line| !line.is_empty()).filter(|_| output.status.success());
    Ok(line.unwrap_or("unknown (the binary reports no version)").to_owned())
}
