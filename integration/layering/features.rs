//! Checks that tests reuse the libraries that `make run` has compiled.

use std::collections::BTreeSet;

use super::cargo;

/// Returns each dependency with its enabled features. Build-time and run-time copies of a crate are listed
/// separately.
fn dependencies(selection: &str) -> BTreeSet<(String, String)> {
    // Without an explicit target, `cargo tree` merges the two copies.
    let version = cargo("--version --verbose");
    let host = version.lines().find_map(|line| line.strip_prefix("host: ")).unwrap();
    let tree =
        cargo(&format!("tree --locked --target {host} --prefix none --format {{p}}|{{f}} {selection}"));
    let lines = tree.lines().filter_map(|line| line.trim_end_matches(" (*)").split_once('|'));
    lines.map(|(package, features)| (package.to_owned(), features.to_owned())).collect()
}

/// If a test dependency enables an additional feature of a library, Cargo compiles that library and all its
/// dependents a second time. Enable the feature for the binary too, or avoid the dependency.
#[test]
fn test_dependencies_do_not_change_the_features_of_the_binary() {
    let built = dependencies("--package tricord --edges no-dev");
    let tested = dependencies("--workspace");
    assert!(built.len() > 100, "cargo tree lists too few crates: {built:?}");
    assert_eq!(built.difference(&tested).collect::<Vec<_>>(), Vec::<&(String, String)>::new());
}
