//! The libFuzzer driver. `scripts/fuzz.sh` builds it with coverage instrumentation and runs it.
//!
//! libFuzzer owns the command line, so the driver is configured through the environment:
//!
//! - `FUZZ_TARGET` names the target. Without it, the driver prints the names of all targets and exits.
//! - `FUZZ_CORPUS` names a directory to which the target's seeds are written before libFuzzer loads its corpus.
//! - `FUZZ_SCRATCH` names an empty directory for temporary files.

#![no_main]
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "a command-line tool")]

use std::path::PathBuf;
use std::sync::OnceLock;
use std::{env, fs, process};

use anyhow::{Context, Result};
use tricord_fuzz::{FuzzTarget, targets};

static TARGET: OnceLock<&FuzzTarget> = OnceLock::new();

libfuzzer_sys::fuzz_target!(init: initialize(), |input: &[u8]| run(input));

fn initialize() {
    let name = env::var("FUZZ_TARGET").unwrap_or_default();
    if name.is_empty() {
        targets().for_each(|target| println!("{}", target.name));
        process::exit(0);
    }
    if let Err(error) = select_target(&name) {
        eprintln!("tricord-fuzz: {error:#}");
        process::exit(2);
    }
}

fn select_target(name: &str) -> Result<()> {
    let target = targets().find(|target| target.name == name);
    let target =
        target.with_context(|| format!("unknown target {name:?}; unset FUZZ_TARGET to list the targets"))?;
    let seeds = (target.seeds)();
    if let Some(dir) = env::var_os("FUZZ_CORPUS").map(PathBuf::from) {
        let context = || format!("cannot write seeds to {}", dir.display());
        fs::create_dir_all(&dir).with_context(context)?;
        for (index, seed) in seeds.iter().enumerate() {
            fs::write(dir.join(format!("seed-{index}")), seed).with_context(context)?;
        }
    }
    TARGET.get_or_init(|| target);
    Ok(())
}

fn run(input: &[u8]) {
    if let Some(target) = TARGET.get() {
        target.run(input);
    }
}
