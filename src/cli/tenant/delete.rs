//! `tricord tenant delete`: schedules or cancels the deletion of a tenant, or releases its name.

use std::io::BufRead;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::Args;
use tricord_cli::table;
use tricord_cluster_status::describe_deletion;
use tricord_metadata_client::ClusterHandle;
use tricord_model::{HumanDuration, Tenant};
use tricord_wire::proto::metadata as pb;
use tricord_wire::proto::metadata::delete_tenant_request::Action;
use tricord_wire::proto::metadata::tenant_deletion::Phase;

use crate::cli::flags::ConnectionOptions;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The time within which the nodes report a tenant after its first write.
const USAGE_TIMEOUT: Duration = Duration::from_secs(6);

const HELP: &str = "\
During the grace period, the tenant works as usual and --cancel loses nothing. Afterwards, its writes and queries are \
rejected, and its data and configuration are removed from all nodes and from cold storage. `tricord tenant list` shows \
when the bytes are gone. Backups and settings files are not changed.";

/// Deletes a tenant's data and configuration after a grace period
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct DeleteArguments {
    /// Name of the tenant
    tenant: String,
    /// Time during which the deletion can be canceled. Repeating the command restarts it
    #[arg(long, value_name = "DURATION", default_value = "1d")]
    grace: HumanDuration,
    /// Do not ask for the tenant's name as confirmation
    #[arg(long, short = 'y')]
    yes: bool,
    /// Print the progress, and return when the bytes are gone
    #[arg(long)]
    wait: bool,
    /// Cancel the deletion during its grace period
    #[arg(long, conflicts_with_all = ["grace", "wait", "release"])]
    cancel: bool,
    /// Allow the name of a deleted tenant to be used again
    #[arg(long, conflicts_with_all = ["grace", "wait"])]
    release: bool,
    #[command(flatten)]
    connection: ConnectionOptions,
}

/// Runs the command.
pub(super) async fn run(cluster: &ClusterHandle, arguments: &DeleteArguments) -> Result<()> {
    let tenant = Tenant::new(&arguments.tenant)?;
    let timeout = arguments.connection.timeout;
    let request = |action: Action| pb::DeleteTenantRequest {
        tenant: tenant.to_string(),
        action: action.into(),
        grace_ms: arguments.grace.as_millis(),
    };

    if arguments.cancel {
        cluster.delete_tenant(request(Action::Cancel), timeout).await?;
        return table::print(&format!("the deletion of tenant {tenant} is canceled\n"));
    }
    if arguments.release {
        cluster.delete_tenant(request(Action::Release), timeout).await?;
        return table::print(&format!("the name {tenant} can be used again\n"));
    }

    let usage = find_usage(cluster, arguments).await?;
    if usage.is_none() {
        table::print(&format!(
            "warning: no node reports data of tenant {tenant}; check the name in `tricord tenant list`\n"
        ))?;
    }
    if !arguments.yes {
        confirm(usage, arguments).await?;
    }

    cluster.delete_tenant(request(Action::Schedule), timeout).await?;
    print_progress(cluster, arguments).await
}

/// Returns the usage that the nodes report for the tenant.
async fn find_usage(cluster: &ClusterHandle, arguments: &DeleteArguments) -> Result<Option<pb::TenantUse>> {
    let started = Instant::now();
    loop {
        let status = cluster.status(arguments.connection.timeout).await?;
        let usage = status.tenants.into_iter().find(|usage| usage.tenant == arguments.tenant);

        if usage.is_some() || started.elapsed() > USAGE_TIMEOUT {
            return Ok(usage);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Reads the tenant's name from standard input.
async fn confirm(usage: Option<pb::TenantUse>, arguments: &DeleteArguments) -> Result<()> {
    let DeleteArguments { tenant, grace, .. } = arguments;
    let usage = match usage {
        Some(usage) => {
            format!("has {} active series and writes {:.0} items/s", usage.series, usage.items_per_s)
        }
        None => "has no reported data; check its spelling".to_owned(),
    };
    table::print(&format!(
        "Tenant {tenant} {usage}.\nAll of its data and configuration will be deleted permanently after {grace}.\n\
         Type the tenant's name to confirm:\n"
    ))?;

    let line = tricord_runtime::blocking(|| std::io::stdin().lock().lines().next()).await.transpose()?;
    let is_confirmed = line.is_some_and(|line| line.trim() == tenant.as_str());
    ensure!(
        is_confirmed,
        "the input is not the tenant's name, so nothing is deleted; in a script, use --yes"
    );
    Ok(())
}

/// Prints the state of the deletion and, with `--wait`, each change until the bytes are gone.
async fn print_progress(cluster: &ClusterHandle, arguments: &DeleteArguments) -> Result<()> {
    let mut printed = String::new();
    loop {
        let map = cluster.status(arguments.connection.timeout).await?.map.unwrap_or_default();
        let deletion = map.tenant_deletions.iter().find(|deletion| deletion.tenant == arguments.tenant);
        let deletion = deletion.context("another command has canceled the deletion or released the name")?;

        let description = describe_deletion(deletion);
        if description != printed {
            table::print(&format!("{description}\n"))?;
            printed = description;
        }

        if !arguments.wait || deletion.phase() == Phase::Deleted {
            return Ok(());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
