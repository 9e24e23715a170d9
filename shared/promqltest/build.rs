//! Sets `cfg(upstream_cases)` if the Prometheus test scripts are available. Otherwise, the tests that need
//! them are reported as ignored.

#![allow(clippy::print_stdout, reason = "build scripts speak to cargo so")]

use std::env;
use std::path::PathBuf;

fn main() {
    println!("cargo::rustc-check-cfg=cfg(upstream_cases)");
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-env-changed=PROMQLTEST_DIR");
    let root = PathBuf::from(env::var_os("CARGO_MANIFEST_DIR").unwrap_or_default());
    let is_beside = root.ancestors().any(|folder| folder.join("shared/promqltest/functions.test").exists());
    if env::var_os("PROMQLTEST_DIR").is_some() || is_beside {
        println!("cargo::rustc-cfg=upstream_cases");
    }
}
