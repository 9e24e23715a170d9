//! Tests of the pipelines that deliver telemetry in production, with the real programs. `make test-pipelines`
//! installs the programs and runs the tests.

mod collector;
pub(crate) mod collector_process;
mod java_agent;
mod java_service;
mod kafka;
mod kubernetes;
mod pyroscope_go;
mod telemetry;

use std::path::PathBuf;

use anyhow::{Result, ensure};

use crate::client_scripts::cached;

/// Returns the path of a pipeline program, such as `otelcol`, or of the directory `kafka` with the broker's jars.
fn pipeline_program(name: &str) -> Result<PathBuf> {
    let path = cached("pipelines")?.join(name);
    ensure!(path.exists(), "{} is missing; `make test-pipelines` installs it", path.display());
    Ok(path)
}
