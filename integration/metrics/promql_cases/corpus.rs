//! Finds the promqltest scripts and splits them into independent fixtures.

use std::path::PathBuf;

use anyhow::{Context, Result};
use tricord_promqltest::{Command, Eval, Load, parse_script};

/// A directory of `.test` scripts.
pub(super) struct Folder {
    /// The name shown in reports.
    pub(super) name: &'static str,
    path: PathBuf,
}

/// The data loaded at one point of a script, and the `eval` commands that run against it.
pub(super) struct State {
    /// The directory and script name, such as `upstream/functions`.
    pub(super) script: String,
    /// A tenant that only this fixture uses.
    pub(super) tenant: String,
    /// The `load` commands, in the order in which they must be written.
    pub(super) loads: Vec<Load>,
    pub(super) evals: Vec<Eval>,
}

/// Returns the directory of the project's scripts and, if found, the directory of the upstream scripts:
/// `PROMQLTEST_DIR`, or `shared/promqltest` in the checkout or one of its ancestors.
pub(super) fn folders() -> Vec<Folder> {
    let root = PathBuf::from(std::env::var_os("CARGO_MANIFEST_DIR").expect("cargo sets it"));
    let mut folders = vec![Folder { name: "own", path: root.join("integration/cases") }];
    let given = std::env::var("PROMQLTEST_DIR").ok().map(PathBuf::from);
    let beside = || {
        let mut above = root.ancestors().map(|folder| folder.join("shared/promqltest"));
        above.find(|folder| folder.join("functions.test").exists())
    };
    folders.extend(given.or_else(beside).map(|path| Folder { name: "upstream", path }));
    folders
}

/// Parses the scripts in a directory into fixtures. A `load` after an `eval` starts a new fixture, which
/// contains everything loaded since the last `clear`. All fixtures can therefore be written first, flushed
/// once and queried in any order.
pub(super) fn states(folder: &Folder) -> Result<Vec<State>> {
    let entries = std::fs::read_dir(&folder.path).with_context(|| folder.path.display().to_string())?;
    let mut paths: Vec<PathBuf> = entries.map(|entry| Ok(entry?.path())).collect::<Result<_>>()?;
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "test"));
    paths.sort();
    let mut states = Vec::new();
    for path in paths {
        let stem = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        let text = std::fs::read_to_string(&path)?;
        let commands = parse_script(&text).with_context(|| path.display().to_string())?;
        of_script(folder.name, &stem, commands, &mut states);
    }
    Ok(states)
}

fn of_script(folder: &str, stem: &str, commands: Vec<Command>, states: &mut Vec<State>) {
    let mut loads: Vec<Load> = Vec::new();
    let mut evals: Vec<Eval> = Vec::new();
    let mut finish = |loads: &[Load], evals: &mut Vec<Eval>| {
        if !evals.is_empty() {
            states.push(State {
                script: format!("{folder}/{stem}"),
                tenant: format!("{folder}-{stem}-{}", states.len()),
                loads: loads.to_vec(),
                evals: std::mem::take(evals),
            });
        }
    };
    for command in commands {
        match command {
            Command::Clear => {
                finish(&loads, &mut evals);
                loads.clear();
            }
            Command::Load(load) => {
                finish(&loads, &mut evals);
                loads.push(load);
            }
            Command::Eval(eval) => evals.push(*eval),
        }
    }
    finish(&loads, &mut evals);
}
