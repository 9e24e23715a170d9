//! `tricord generate`: man pages and completions for packages, made from the command line itself.

use std::fs::create_dir_all;
use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::{Args, Command};
use clap_complete::Shell;

use crate::cli;

/// Writes man pages and completions of shells
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// Where to: DIR/man/man1 and DIR/completions
    #[arg(value_name = "DIR")]
    dir: PathBuf,
}

/// Gives commands the short usage of their help: the flags of all settings would fill a page before anything is said.
fn with_usage(command: Command) -> Command {
    let mut command = command.mut_subcommands(with_usage);
    let usage = command.render_usage().to_string();
    command.override_usage(usage.trim_start_matches("Usage: ").to_owned())
}

/// Runs the command.
pub(crate) fn run(arguments: &Arguments) -> Result<()> {
    let (man, completions) = (arguments.dir.join("man/man1"), arguments.dir.join("completions"));
    for dir in [&man, &completions] {
        create_dir_all(dir).with_context(|| format!("cannot make {}", dir.display()))?;
    }
    let mut command = cli::command();
    command.build();
    clap_mangen::generate_to(with_usage(command), &man).context("cannot write man pages")?;
    for shell in [Shell::Bash, Shell::Zsh, Shell::Fish] {
        clap_complete::generate_to(shell, &mut cli::command(), "tricord", &completions)
            .with_context(|| format!("cannot write completions for {shell}"))?;
    }
    Ok(())
}
