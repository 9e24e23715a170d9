//! Where the programs that are measured are, and which versions they say they are. `server` starts them.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::server::Kind;

/// The servers of metrics: each a path, or a name that is looked for on `PATH`.
pub(crate) struct Programs {
    pub(crate) tricord: PathBuf,
    pub(crate) victoria: PathBuf,
    pub(crate) prometheus: PathBuf,
}

impl Programs {
    pub(crate) fn of(&self, kind: Kind) -> &Path {
        match kind {
            Kind::Tricord => &self.tricord,
            Kind::Victoria => &self.victoria,
            Kind::Prometheus => &self.prometheus,
        }
    }
}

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
