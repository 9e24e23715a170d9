//! `tricord check-web-config`: validates the files for `--web-config` and `--access`.

use std::fmt::Write as _;
use std::path::PathBuf;

use anyhow::Result;
use clap::Args;
use tricord_cli::table;

use crate::config::{AccessFile, WebConfigFile};

const HELP: &str = "\
Examples:
  tricord check-web-config web.yaml
  tricord check-web-config web.yaml --access access.yaml";

/// Validates --web-config and --access files, including the certificates that they reference
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct CheckWebConfigArguments {
    /// Web configuration file (--web-config)
    file: PathBuf,
    /// Access file (--access) to validate together with the web configuration
    #[arg(long, value_name = "FILE")]
    access: Option<PathBuf>,
}

/// Runs the command.
pub(crate) fn run(arguments: &CheckWebConfigArguments) -> Result<()> {
    let rules = WebConfigFile::load(&arguments.file)?.parsed;
    let tls = if rules.has_tls() { "TLS" } else { "no TLS" };
    let authentication =
        if rules.requires_authentication() { "authentication required" } else { "no authentication" };
    let web_config = arguments.file.display();
    let mut output = format!("{web_config}: {tls}, {authentication}, no errors\n");
    if let Some(path) = &arguments.access {
        let authorized_users = AccessFile::load(path)?.parsed.user_names();
        let (access, users_with_password) = (path.display(), rules.user_names());
        let _ = writeln!(output, "{access}: no errors");
        for name in users_with_password.difference(&authorized_users) {
            let _ = writeln!(output, "user {name} has no permissions: not listed in {access}");
        }
        for name in authorized_users.difference(&users_with_password) {
            let _ = writeln!(output, "user {name} cannot authenticate: no password in {web_config}");
        }
    }
    table::print(&output)
}
