//! Runs the real clients in `integration/clients` with the packages that `make test-all` installs.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use tricord_testkit::output_text;

pub(crate) fn client_file(name: &str) -> PathBuf {
    let workspace = std::env::var("CARGO_MANIFEST_DIR").expect("Cargo sets CARGO_MANIFEST_DIR");
    Path::new(&workspace).join("integration/clients").join(name)
}

/// Returns the path of a file that `scripts/install-deps.sh` installs.
pub(crate) fn cached(path: &str) -> Result<PathBuf> {
    let cache = std::env::var("TRICORD_CACHE").context("TRICORD_CACHE is not set; use scripts/test.sh")?;
    Ok(Path::new(&cache).join(path))
}

/// Returns the command for a Node.js script.
pub(crate) fn node_script(name: &str) -> Result<Command> {
    let mut command = Command::new("node");
    command.env("NODE_PATH", cached("node-clients/node_modules")?).arg(client_file(name));
    Ok(command)
}

/// Returns the command for a Python script. `environment` is `venv`, or `legacy-venv` for the clients that
/// need old libraries.
pub(crate) fn python_script(environment: &str, name: &str) -> Result<Command> {
    let mut command = Command::new(cached(environment)?.join("bin/python3"));
    command.arg(client_file(name));
    Ok(command)
}

/// Runs a command that must succeed, and returns its standard output.
pub(crate) fn run(command: &mut Command) -> Result<String> {
    let output =
        command.output().with_context(|| format!("cannot run {command:?}; `make test-all` installs it"))?;
    ensure!(output.status.success(), "{command:?} failed: {}", output_text(&output));
    Ok(String::from_utf8(output.stdout)?)
}
