//! `tricord rules`: files with recording and alerting rules, checked and tested as promtool does it, and their past
//! written.

mod backfill;
mod check;
mod test;

use std::io::Read;
use std::path::Path;
use std::process::ExitCode;

use anyhow::{Context, Result, bail};
use clap::{Args, Subcommand};

use crate::given::Given;

/// Checks and tests files with recording and alerting rules, and writes their past
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Check(check::Arguments),
    Test(test::Arguments),
    Backfill(Box<backfill::Arguments>),
}

/// Runs one of the commands.
pub(crate) async fn run(arguments: &Arguments, given: &Given) -> Result<ExitCode> {
    match &arguments.command {
        Command::Check(arguments) => check::run(arguments),
        Command::Test(arguments) => test::run(arguments),
        Command::Backfill(arguments) => {
            crate::log_for_commands()?;
            backfill::run(arguments, given, crate::on_signals()?).await
        }
    }
}

/// The largest file that is read.
const MAX_BYTES: u64 = 16 << 20;

/// Reads a file that is text.
pub(crate) fn read(path: &Path) -> Result<String> {
    let file = std::fs::File::open(path).with_context(|| format!("cannot read {}", path.display()))?;
    read_text(file).with_context(|| format!("cannot read {}", path.display()))
}

/// Reads a text to its end.
fn read_text(from: impl Read) -> Result<String> {
    let mut bytes = Vec::new();
    from.take(MAX_BYTES + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > MAX_BYTES {
        bail!("it has more than {MAX_BYTES} bytes");
    }
    Ok(tricord_yaml::decode(&bytes)?)
}
