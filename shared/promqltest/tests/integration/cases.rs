//! Locates Tricord's test scripts and the upstream scripts from Prometheus.

use std::path::{Path, PathBuf};

/// Returns the name and contents of each Prometheus script, or an empty list if the scripts are unavailable.
pub(crate) fn upstream() -> Vec<(String, String)> {
    let given = std::env::var_os("PROMQLTEST_DIR").map(PathBuf::from);
    let beside = || {
        let mut above =
            crate_dir().ancestors().map(|folder| folder.join("shared/promqltest")).collect::<Vec<_>>();
        above.retain(|folder| folder.join("functions.test").exists());
        above.into_iter().next()
    };
    given.or_else(beside).map(|folder| scripts(&folder)).unwrap_or_default()
}

/// Returns the name and contents of each script in `integration/cases`.
pub(crate) fn own() -> Vec<(String, String)> {
    scripts(&crate_dir().join("../../integration/cases"))
}

/// Returns the crate's directory. It is read at run time, because several checkouts may share a build cache.
fn crate_dir() -> PathBuf {
    PathBuf::from(std::env::var_os("CARGO_MANIFEST_DIR").unwrap())
}

fn scripts(folder: &Path) -> Vec<(String, String)> {
    let mut files: Vec<(String, String)> = std::fs::read_dir(folder)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "test"))
        .map(|path| {
            (path.file_stem().unwrap().to_string_lossy().into_owned(), std::fs::read_to_string(path).unwrap())
        })
        .collect();
    files.sort();
    files
}
