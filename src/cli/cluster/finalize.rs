//! `tricord cluster finalize`: ends the period in which an upgrade can be rolled back.

use anyhow::Result;
use clap::Args;
use tricord_cli::table;
use tricord_metadata_client::ClusterHandle;

use crate::cli::flags::rpc_flags;

const HELP: &str = "\
Until an upgrade is finalized, the cluster writes only what the previous release can read, and rejects features that need \
a newer format. Afterwards, the previous release can neither open the data nor restore new backups. This cannot be undone, \
and the command asks for no confirmation. Upgrade all processes first. Without this command, the upgrade is finalized \
after metadata_service.finalize_after.";

/// Finalizes an upgrade, which ends the possibility of a rollback to the previous release
#[derive(Debug, Args)]
#[command(after_help = HELP, args = rpc_flags(&["metadata", "rpc_listen"]))]
pub(crate) struct FinalizeArguments {}

/// Runs the command.
pub(super) async fn run(cluster: &ClusterHandle) -> Result<()> {
    let has_changed = cluster.finalize_upgrade().await?;

    table::print(if has_changed {
        "the upgrade is now finalized; a rollback to the previous release is no longer possible\n"
    } else {
        "the upgrade was already finalized\n"
    })
}
