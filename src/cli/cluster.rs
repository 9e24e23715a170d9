//! `tricord cluster …`: cluster administration through the metadata group.

mod drain;
mod gone;
mod init;
pub(crate) mod limits;
mod members;
mod recover;
mod status;

use std::time::Duration;

use anyhow::{Result, bail};
use clap::{Args, Subcommand};
use tokio::time::timeout;
use tricord_metadata_client::{Cluster, Dial, Tcp};
use tricord_wire::ErrorKind;
use tricord_wire::proto::metadata as pb;

use crate::cli::{backup, client};
use crate::config::Settings;

/// Timeout for a metadata member to respond to the reachability probe.
const CONNECT_LIMIT: Duration = Duration::from_secs(3);

/// Creates, inspects, changes, backs up and restores a cluster
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    Init(init::Arguments),
    Status(status::Arguments),
    Backup(backup::create::BackupArguments),
    Backups(backup::list::ListArguments),
    Restore(backup::restore::RestoreArguments),
    Recover(recover::Arguments),
    Limits(limits::Arguments),
    Gone(gone::Arguments),
    Join(members::JoinArguments),
    Remove(members::RemoveArguments),
    Replace(members::ReplaceArguments),
    Drain(drain::Arguments),
}

/// Runs a `cluster` subcommand.
pub(crate) async fn run(command: Command, settings: &Settings) -> Result<()> {
    let addresses = addresses(settings);
    match &command {
        Command::Backup(arguments) if !arguments.data_nodes.is_empty() => {
            return backup::create::run_without_metadata(arguments).await;
        }
        // Scheduled backups retry while the metadata group is unreachable, so they skip the probe.
        Command::Backup(arguments) if arguments.schedule.every.is_some() => {
            return backup::schedule::run(&Cluster::connect(&addresses)?, arguments, settings).await;
        }
        Command::Backups(arguments) => return backup::list::run(arguments).await,
        // `init` waits for the members, which may still be starting.
        Command::Init(_) => {}
        _ => anybody_there(&addresses).await?,
    }
    let cluster = Cluster::connect(&addresses)?;
    match command {
        Command::Init(arguments) => init::run(&cluster, settings, addresses, &arguments).await,
        Command::Status(arguments) => status::run(&cluster, &arguments).await,
        Command::Backup(arguments) => backup::create::run(&cluster, &arguments).await,
        Command::Backups(arguments) => backup::list::run(&arguments).await,
        Command::Restore(arguments) => backup::restore::run(&cluster, &arguments).await,
        Command::Recover(arguments) => recover::run(&cluster, addresses, &arguments).await,
        Command::Limits(arguments) => limits::run(&cluster, &arguments).await,
        Command::Gone(arguments) => gone::run(&cluster, &arguments).await,
        Command::Join(arguments) => members::join(&cluster, &arguments).await,
        Command::Remove(arguments) => members::remove(&cluster, &arguments).await,
        Command::Replace(arguments) => members::replace(&cluster, &arguments).await,
        Command::Drain(arguments) => drain::run(&cluster, &arguments).await,
    }
}

/// Returns the addresses of the metadata members: `--metadata` if set, otherwise the RPC address of a single
/// process.
fn addresses(settings: &Settings) -> Vec<String> {
    match settings.metadata.as_slice() {
        [] => vec![client::listener(&settings.rpc_listen)],
        given => given.to_vec(),
    }
}

/// Connects to the configured metadata group. Fails if no member is reachable.
pub(crate) async fn connect(settings: &Settings) -> Result<Cluster> {
    let addresses = addresses(settings);
    anybody_there(&addresses).await?;
    Ok(Cluster::connect(&addresses)?)
}

/// Probes the members and fails if none responds, so that commands do not wait for their full timeout.
async fn anybody_there(addresses: &[String]) -> Result<()> {
    let mut reasons = Vec::new();
    for address in addresses {
        let member = Tcp.metadata(address)?;
        // A member responds to this request in any state. An older version rejects it as invalid, which also
        // shows that it is reachable.
        let who = pb::RaftRequest { kind: pb::raft_request::Kind::Who.into(), ..Default::default() };
        match timeout(CONNECT_LIMIT, member.raft(who)).await {
            Ok(Ok(_)) => return Ok(()),
            Ok(Err(error)) if error.kind == ErrorKind::Invalid => return Ok(()),
            Ok(Err(error)) => reasons.push(format!("{address}: {error}")),
            Err(_) => reasons.push(format!("{address}: no answer within {} s", CONNECT_LIMIT.as_secs())),
        }
    }
    let reasons = reasons.join("; ");
    bail!("no metadata member answers ({reasons}): give their --rpc-listen with --metadata HOST:PORT,…")
}
