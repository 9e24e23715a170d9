//! `tricord cluster …`: cluster administration through the metadata group.

mod certificates;
mod confirm_expiry;
mod demote;
mod drain;
mod finalize;
mod gone;
mod init;
pub(crate) mod limits;
mod members;
mod node_name;
mod recover;
mod set;
mod status;

use std::time::Duration;

use anyhow::{Result, bail};
use clap::{Args, Subcommand};
use tokio::time::timeout;
use tricord_cli::client;
use tricord_metadata_client::{ClusterHandle, Dialer, TcpDialer};
use tricord_routing::{PREVIOUS_FORMAT_LEVEL, check_peer_level};
use tricord_wire::proto::metadata as pb;

use crate::cli::backup;
use crate::config::Settings;
use crate::server::rpc_secret;

/// Timeout for a metadata member to respond to the reachability probe.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// Creates, inspects, changes, backs up and restores a cluster
#[derive(Debug, Args)]
pub(crate) struct ClusterArguments {
    #[command(subcommand)]
    pub(crate) command: ClusterCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    Certificates(certificates::CertificatesArguments),
    Init(init::InitArguments),
    Status(status::StatusArguments),
    Set(set::SetArguments),
    Backup(backup::create::BackupArguments),
    Backups(backup::list::ListArguments),
    Restore(backup::restore::RestoreArguments),
    Recover(recover::RecoverArguments),
    Limits(limits::LimitsArguments),
    Gone(gone::GoneArguments),
    Join(members::JoinArguments),
    Remove(members::RemoveArguments),
    Replace(members::ReplaceArguments),
    Demote(demote::DemoteArguments),
    Drain(drain::DrainArguments),
    ConfirmExpiry(confirm_expiry::ConfirmExpiryArguments),
    Finalize(finalize::FinalizeArguments),
}

/// Runs a `cluster` subcommand.
pub(crate) async fn run(command: ClusterCommand, settings: &Settings) -> Result<()> {
    let addresses = metadata_addresses(settings);
    match &command {
        ClusterCommand::Backup(arguments) if !arguments.data_nodes.is_empty() => {
            rpc_secret::discover(&arguments.data_nodes).await;
            return backup::create::run_without_metadata(arguments).await;
        }
        // Scheduled backups retry while the metadata group is unreachable, so they skip the probe.
        ClusterCommand::Backup(arguments) if arguments.schedule.every.is_some() => {
            return backup::schedule::run(&ClusterHandle::connect(&addresses)?, arguments, settings).await;
        }
        ClusterCommand::Backups(arguments) => return backup::list::run(arguments).await,
        ClusterCommand::Certificates(arguments) => return certificates::run(arguments),
        // `init` waits for the members, which may still be starting.
        ClusterCommand::Init(_) => rpc_secret::discover(&addresses).await,
        _ => ensure_metadata_reachable(&addresses).await?,
    }
    let cluster = ClusterHandle::connect(&addresses)?;
    match command {
        ClusterCommand::Certificates(arguments) => certificates::run(&arguments),
        ClusterCommand::Init(arguments) => init::run(&cluster, settings, addresses, &arguments).await,
        ClusterCommand::Status(arguments) => status::run(&cluster, &addresses, &arguments).await,
        ClusterCommand::Set(arguments) => set::run(&cluster, &arguments).await,
        ClusterCommand::Backup(arguments) => backup::create::run(&cluster, &arguments).await,
        ClusterCommand::Backups(arguments) => backup::list::run(&arguments).await,
        ClusterCommand::Restore(arguments) => backup::restore::run(&cluster, &arguments).await,
        ClusterCommand::Recover(arguments) => recover::run(&cluster, addresses, &arguments).await,
        ClusterCommand::Limits(arguments) => limits::run(&cluster, &arguments).await,
        ClusterCommand::Gone(arguments) => gone::run(&cluster, &arguments).await,
        ClusterCommand::Join(arguments) => members::join(&cluster, &arguments).await,
        ClusterCommand::Remove(arguments) => members::remove(&cluster, &arguments).await,
        ClusterCommand::Replace(arguments) => members::replace(&cluster, &arguments).await,
        ClusterCommand::Demote(arguments) => demote::run(&cluster, &arguments).await,
        ClusterCommand::Drain(arguments) => drain::run(&cluster, &arguments).await,
        ClusterCommand::ConfirmExpiry(arguments) => confirm_expiry::run(&cluster, &arguments).await,
        ClusterCommand::Finalize(_) => finalize::run(&cluster).await,
    }
}

/// Returns the addresses of the metadata members: `--metadata` if set, otherwise the RPC address of a single
/// process.
pub(crate) fn metadata_addresses(settings: &Settings) -> Vec<String> {
    match settings.metadata.as_slice() {
        [] => vec![client::connect_address(&settings.rpc_listen)],
        configured => configured.to_vec(),
    }
}

/// Connects to the configured metadata group. Fails if no member is reachable.
pub(crate) async fn connect(settings: &Settings) -> Result<ClusterHandle> {
    let addresses = metadata_addresses(settings);
    ensure_metadata_reachable(&addresses).await?;
    Ok(ClusterHandle::connect(&addresses)?)
}

/// Returns why a member does not respond, or `None` if it does. Fails if its release is too old.
async fn find_unreachable_reason(address: &str) -> Result<Option<String>> {
    let member = TcpDialer.metadata(address)?;
    // A member responds to this request in any state.
    let probe = async {
        rpc_secret::discover(&[address.to_owned()]).await;
        member.raft(identity_request()).await
    };
    let identity = match timeout(CONNECT_TIMEOUT, probe).await {
        Ok(Ok(identity)) => identity,
        Ok(Err(error)) => return Ok(Some(error.to_string())),
        Err(_) => return Ok(Some(format!("timed out after {} s", CONNECT_TIMEOUT.as_secs()))),
    };

    let name = format!("metadata member {address}");
    check_peer_level(&name, identity.format_level, PREVIOUS_FORMAT_LEVEL).map_err(anyhow::Error::msg)?;
    Ok(None)
}

/// Probes the members and fails if none responds, so that commands do not wait for their full timeout.
async fn ensure_metadata_reachable(addresses: &[String]) -> Result<()> {
    let mut reasons = Vec::new();
    for address in addresses {
        match find_unreachable_reason(address).await? {
            None => return Ok(()),
            Some(reason) => reasons.push(format!("{address}: {reason}")),
        }
    }
    let reasons = reasons.join("; ");
    bail!(
        "no metadata member is reachable ({reasons}); set --metadata HOST:PORT,… to the members' \
         --rpc-listen addresses, and --rpc-tls to a file with an admin certificate if they use mutual TLS"
    )
}

fn identity_request() -> pb::RaftRequest {
    pb::RaftRequest { kind: pb::raft_request::Kind::Who.into(), ..Default::default() }
}
