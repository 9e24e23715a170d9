//! Locates Tricord's test scripts and the upstream scripts from Prometheus.

use std::path::{Path, PathBuf};

/// Returns the name and contents of each Prometheus script, or an empty list if the scripts are unavailable.
pub(crate) fn upstream_scripts() -> Vec<(String, String)> {
    let from_env = std::env::var_os("PROMQLTEST_DIR").map(PathBuf::from);
    let find_in_ancestors = || {
        let mut candidates =
            crate_dir().ancestors().map(|dir| dir.join("shared/promqltest")).collect::<Vec<_>>();
        candidates.retain(|dir| dir.join("functions.test").exists());
        candidates.into_iter().next()
    };
    from_env.or_else(find_in_ancestors).map(|dir| read_scripts(&dir)).unwrap_or_default()
}

/// Returns the name and contents of each script in `integration/cases`.
pub(crate) fn tricord_scripts() -> Vec<(String, String)> {
    read_scripts(&crate_dir().join("../../integration/cases"))
}

/// Returns the crate's directory. It is read at run time, because several checkouts may share a build cache.
fn crate_dir() -> PathBuf {
    PathBuf::from(std::env::var_os("CARGO_MANIFEST_DIR").unwrap())
}

fn read_scripts(dir: &Path) -> Vec<(String, String)> {
    let mut files: Vec<(String, String)> = std::fs::read_dir(dir)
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
