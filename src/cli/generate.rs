//! `tricord generate`: generates man pages and shell completions for packages from the command line
//! definition, and writes the license notices of the web UI.

use std::fs::create_dir_all;
use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::{Args, Command};
use clap_complete::Shell;

use crate::cli;

/// Generates man pages, shell completions and third-party notices
#[derive(Debug, Args)]
pub(crate) struct GenerateArguments {
    /// Output directory; files are written to DIR/man/man1, DIR/completions and DIR/third-party-notices.txt
    #[arg(value_name = "DIR")]
    dir: PathBuf,
}

/// Uses each command's short usage line as its man page synopsis. The default synopsis would fill a page with
/// the flags of all settings.
fn with_short_usage(command: Command) -> Command {
    let mut command = command.mut_subcommands(with_short_usage);
    let usage = command.render_usage().to_string();
    command.override_usage(usage.trim_start_matches("Usage: ").to_owned())
}

/// Runs the command.
pub(crate) fn run(arguments: &GenerateArguments) -> Result<()> {
    let (man, completions) = (arguments.dir.join("man/man1"), arguments.dir.join("completions"));
    for dir in [&man, &completions] {
        create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
    }
    let mut command = cli::command();
    command.build();
    clap_mangen::generate_to(with_short_usage(command), &man).context("cannot write man pages")?;
    for shell in [Shell::Bash, Shell::Zsh, Shell::Fish] {
        clap_complete::generate_to(shell, &mut cli::command(), "tricord", &completions)
            .with_context(|| format!("cannot write completions for {shell}"))?;
    }
    if let Some(notices) = tricord_ui::third_party_notices() {
        let file = arguments.dir.join("third-party-notices.txt");
        std::fs::write(&file, notices).with_context(|| format!("cannot write {}", file.display()))?;
    }
    Ok(())
}
