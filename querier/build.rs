//! Sets `cfg(jaeger_fixtures)` if the fixtures of Jaeger's storage test suite are present. Without them, the
//! tests that need them are reported as ignored.

#![allow(clippy::print_stdout, reason = "build scripts communicate with Cargo through stdout")]

use std::env;
use std::path::PathBuf;

fn main() {
    println!("cargo::rustc-check-cfg=cfg(jaeger_fixtures)");
    println!("cargo::rerun-if-changed=build.rs");
    let root = PathBuf::from(env::var_os("CARGO_MANIFEST_DIR").unwrap_or_default());
    if root.join("../../shared/jaeger-fixtures/queries.json").exists() {
        println!("cargo::rustc-cfg=jaeger_fixtures");
    }
}
