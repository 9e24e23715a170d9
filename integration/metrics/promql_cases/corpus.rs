//! Finds the promqltest scripts and splits them into independent fixtures.

use std::path::PathBuf;

use anyhow::{Context, Result};
use tricord_promqltest::{EvalCommand, LoadCommand, ScriptCommand, parse_script};

/// A directory of `.test` scripts.
pub(super) struct ScriptDir {
    /// The name shown in reports.
    pub(super) name: &'static str,
    path: PathBuf,
}

/// The data loaded at one point of a script, and the `eval` commands that run against it.
pub(super) struct ScriptFixture {
    /// The directory and script name, such as `upstream/functions`.
    pub(super) script: String,
    /// A tenant that only this fixture uses.
    pub(super) tenant: String,
    /// The `load` commands, in the order in which they must be written.
    pub(super) loads: Vec<LoadCommand>,
    pub(super) evals: Vec<EvalCommand>,
}

/// Returns the directory of the project's scripts.
pub(super) fn own_scripts() -> ScriptDir {
    ScriptDir { name: "own", path: "integration/cases".into() }
}

/// Returns the directory of Prometheus' scripts.
pub(super) fn upstream_scripts() -> ScriptDir {
    let path = std::env::var_os("PROMQLTEST_DIR").unwrap_or_else(|| "../shared/promqltest".into());
    ScriptDir { name: "upstream", path: path.into() }
}

/// Parses the scripts in a directory into fixtures. A `load` after an `eval` starts a new fixture, which
/// contains everything loaded since the last `clear`. All fixtures can therefore be written first, flushed
/// once and queried in any order.
pub(super) fn read_fixtures(dir: &ScriptDir) -> Result<Vec<ScriptFixture>> {
    let entries = std::fs::read_dir(&dir.path).with_context(|| dir.path.display().to_string())?;
    let mut paths: Vec<PathBuf> = entries.map(|entry| Ok(entry?.path())).collect::<Result<_>>()?;
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "test"));
    paths.sort();
    let mut fixtures = Vec::new();
    for path in paths {
        let stem = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        let text = std::fs::read_to_string(&path)?;
        let commands = parse_script(&text).with_context(|| path.display().to_string())?;
        split_into_fixtures(dir.name, &stem, commands, &mut fixtures);
    }
    Ok(fixtures)
}

fn split_into_fixtures(
    dir_name: &str,
    stem: &str,
    commands: Vec<ScriptCommand>,
    fixtures: &mut Vec<ScriptFixture>,
) {
    let mut loads: Vec<LoadCommand> = Vec::new();
    let mut evals: Vec<EvalCommand> = Vec::new();
    let mut finish = |loads: &[LoadCommand], evals: &mut Vec<EvalCommand>| {
        if !evals.is_empty() {
            fixtures.push(ScriptFixture {
                script: format!("{dir_name}/{stem}"),
                tenant: format!("{dir_name}-{stem}-{}", fixtures.len()),
                loads: loads.to_vec(),
                evals: std::mem::take(evals),
            });
        }
    };
    for command in commands {
        match command {
            ScriptCommand::Clear => {
                finish(&loads, &mut evals);
                loads.clear();
            }
            ScriptCommand::Load(load) => {
                finish(&loads, &mut evals);
                loads.push(load);
            }
            ScriptCommand::Eval(eval) => evals.push(*eval),
        }
    }
    finish(&loads, &mut evals);
}
