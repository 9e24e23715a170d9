//! Sets a `cfg` flag if the recorded responses from a real Loki server are available. Otherwise, the tests
//! that need them are reported as ignored.

#![allow(clippy::print_stdout, reason = "build scripts send instructions to cargo on stdout")]

use std::path::Path;

fn main() {
    println!("cargo::rustc-check-cfg=cfg(recorded_answers)");
    println!("cargo::rerun-if-changed=build.rs");
    let cases = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../shared/logql/cases.jsonl");
    if cases.exists() {
        println!("cargo::rerun-if-changed={}", cases.display());
        println!("cargo::rustc-cfg=recorded_answers");
    }
}
