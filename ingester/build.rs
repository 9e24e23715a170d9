//! Sets a `cfg` flag for each external fixture that exists, so that tests are reported as ignored if theirs
//! is missing.

#![allow(clippy::print_stdout, reason = "build scripts pass instructions to Cargo on stdout")]

use std::env;
use std::path::PathBuf;

/// Each flag with a file that it requires, relative to the `shared` directory next to the checkout.
const FIXTURES: [(&str, &str); 2] =
    [("otlp_examples", "otlp-examples/trace.json"), ("recorded_answers", "logql/cases.jsonl")];

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let shared = PathBuf::from(env::var_os("CARGO_MANIFEST_DIR").unwrap_or_default()).join("../../shared");
    for (flag, file) in FIXTURES {
        println!("cargo::rustc-check-cfg=cfg({flag})");
        if shared.join(file).exists() {
            println!("cargo::rustc-cfg={flag}");
        }
    }
}
