//! `tricord check-web-config`: validates the files for `--web-config` and `--access`.

use std::fmt::Write as _;
use std::path::PathBuf;

use anyhow::Result;
use clap::Args;

use crate::cli::table;
use crate::config::{AccessFile, WebConfigFile};

const HELP: &str = "\
Examples:
  tricord check-web-config web.yaml
  tricord check-web-config web.yaml --access access.yaml";

/// Validates --web-config and --access files, including the certificates that they reference
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Arguments {
    /// Web configuration file (--web-config)
    file: PathBuf,
    /// Access file (--access) to validate together with the web configuration
    #[arg(long, value_name = "FILE")]
    access: Option<PathBuf>,
}

/// Runs the command.
pub(crate) fn run(arguments: &Arguments) -> Result<()> {
    let rules = WebConfigFile::load(&arguments.file)?.rules;
    let tls = if rules.has_tls() { "TLS" } else { "no TLS" };
    let who = if rules.asks_who() { "clients say who they are" } else { "everybody may come in" };
    let web = arguments.file.display();
    let mut said = format!("{web}: {tls}, {who}, no errors\n");
    if let Some(path) = &arguments.access {
        let names = AccessFile::load(path)?.rules.user_names();
        let (access, with_password) = (path.display(), rules.user_names());
        let _ = writeln!(said, "{access}: no errors");
        for name in with_password.difference(&names) {
            let _ = writeln!(said, "{name} may do nothing: {access} does not name them");
        }
        for name in names.difference(&with_password) {
            let _ = writeln!(said, "{name} cannot come in: {web} has no password for them");
        }
    }
    table::print(&said)
}
