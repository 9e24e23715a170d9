//! Sets `cfg(upstream_cases)` if the Prometheus test scripts are available. Otherwise, the tests that need
//! them are reported as ignored.

#![allow(clippy::print_stdout, reason = "build scripts send instructions to cargo on stdout")]

use std::env;
use std::path::PathBuf;

fn main() {
    println!("cargo::rustc-check-cfg=cfg(upstream_cases)");
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-env-changed=PROMQLTEST_DIR");
    let root = PathBuf::from(env::var_os("CARGO_MANIFEST_DIR").unwrap_or_default());
    let has_upstream_cases =
        root.ancestors().any(|dir| dir.join("shared/promqltest/functions.test").exists());
    if env::var_os("PROMQLTEST_DIR").is_some() || has_upstream_cases {
        println!("cargo::rustc-cfg=upstream_cases");
    }
}
