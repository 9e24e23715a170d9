//! Checks of the dependency rules in ARCHITECTURE.md.

mod crates;
mod features;
mod modules;

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

/// Maps each crate or module to the crates or modules that it imports.
type DependencyGraph = BTreeMap<String, BTreeSet<String>>;

/// Runs Cargo in the workspace and returns its output.
fn cargo(args: &str) -> String {
    let workspace = std::env::var("CARGO_MANIFEST_DIR").expect("Cargo sets CARGO_MANIFEST_DIR");
    let output = Command::new(env!("CARGO")).args(args.split(' ')).current_dir(workspace).output().unwrap();
    assert!(output.status.success(), "cargo {args}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

fn metadata() -> serde_json::Value {
    serde_json::from_str(&cargo("metadata --no-deps --format-version 1")).unwrap()
}

/// Returns the packages of the workspace as `cargo metadata` describes them.
fn packages() -> Vec<serde_json::Value> {
    metadata()["packages"].as_array().unwrap().clone()
}

/// Returns a package's name without `tricord-`. The root package has the empty name.
fn short_name(package: &serde_json::Value) -> String {
    package["name"].as_str().unwrap().strip_prefix("tricord-").unwrap_or_default().to_owned()
}
