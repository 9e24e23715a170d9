//! `tricord cluster join|remove|replace`: changes the membership of the metadata group.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::Args;
use tricord_cli::table;
use tricord_metadata_client::ClusterHandle;
use tricord_wire::proto::metadata as pb;

use crate::cli::flags::MetadataOptions;

/// A member counts as unreachable if the leader has had no response from it for this many milliseconds. The
/// leader sends several heartbeats per second.
const UNREACHABLE_AFTER_MS: u64 = 3_000;

/// Adds a member to the metadata group
#[derive(Debug, Args)]
pub(crate) struct JoinArguments {
    /// The new member's --rpc-listen address
    #[arg(value_name = "HOST:PORT")]
    address: String,
    #[command(flatten)]
    connection: MetadataOptions,
}

/// Removes a member from the metadata group
#[derive(Debug, Args)]
pub(crate) struct RemoveArguments {
    /// ID of the member to remove, as shown by `cluster status`
    member: u64,
    #[command(flatten)]
    connection: MetadataOptions,
}

/// Replaces a metadata member, which may be lost, with a new member
#[derive(Debug, Args)]
pub(crate) struct ReplaceArguments {
    /// ID of the member to replace, as shown by `cluster status`
    member: u64,
    /// The new member's --rpc-listen address
    #[arg(value_name = "HOST:PORT")]
    address: String,
    #[command(flatten)]
    connection: MetadataOptions,
}

/// Adds a member. The process must run `tricord metadata` with an empty data directory.
pub(super) async fn join(cluster: &ClusterHandle, arguments: &JoinArguments) -> Result<()> {
    let JoinArguments { address, connection } = arguments;
    let request = pb::ChangeMemberRequest { rpc: address.clone(), ..Default::default() };
    let members = add_member(cluster, connection.timeout, request).await?;
    table::print(&format!("{address} joined the metadata group\n\n{}", render(&members)))
}

/// Removes a member, whose process can then be shut down.
pub(super) async fn remove(cluster: &ClusterHandle, arguments: &RemoveArguments) -> Result<()> {
    let RemoveArguments { member, connection } = *arguments;
    let members = remove_member(cluster, connection.timeout, member).await?;
    table::print(&format!("member {member} was removed\n\n{}", render(&members)))
}

/// Replaces a member, which may be lost. The new member may reuse the old member's address.
pub(super) async fn replace(cluster: &ClusterHandle, arguments: &ReplaceArguments) -> Result<()> {
    let (member, address, timeout) = (arguments.member, &arguments.address, arguments.connection.timeout);
    let request = pb::ChangeMemberRequest { rpc: address.clone(), member, remove: false };
    let mut members = add_member(cluster, timeout, request).await?;
    // The leader removes the old member only if it was a voter.
    if members.iter().any(|status| status.member == member) {
        members = remove_member(cluster, timeout, member).await?;
    }
    table::print(&format!("{address} replaced member {member}\n\n{}", render(&members)))
}

async fn add_member(
    cluster: &ClusterHandle,
    timeout: Duration,
    request: pb::ChangeMemberRequest,
) -> Result<Vec<pb::MemberStatus>> {
    let address = request.rpc.clone();
    let error_context = || {
        format!(
            "{address} did not join; check that `tricord metadata` runs there with an empty data \
             directory and advertises this address"
        )
    };
    let members = cluster.change_member(request, timeout).await.with_context(error_context)?;

    let is_voter = members.iter().any(|status| status.rpc == address && status.voter);
    ensure!(is_voter, "{address} did not become a voting member; run the command again");
    Ok(members)
}

async fn remove_member(
    cluster: &ClusterHandle,
    timeout: Duration,
    member: u64,
) -> Result<Vec<pb::MemberStatus>> {
    let request = pb::ChangeMemberRequest { remove: true, member, ..Default::default() };
    cluster.change_member(request, timeout).await.with_context(|| format!("cannot remove member {member}"))
}

/// Renders the members as a table, followed by their [`summary`].
pub(super) fn render(members: &[pb::MemberStatus]) -> String {
    let rows = members.iter().map(|member| {
        let kind = if member.voter { "voter" } else { "learner" };
        vec![member.member.to_string(), member.rpc.clone(), kind.to_owned()]
    });
    let table = table::render(&["metadata", "rpc", "kind"], &rows.collect::<Vec<_>>());
    format!("{table}\n{}", summary(members))
}

/// Describes how many more failures the group can tolerate and which voters are unreachable.
pub(super) fn summary(members: &[pb::MemberStatus]) -> String {
    let voters: Vec<_> = members.iter().filter(|member| member.voter).collect();
    let is_unreachable = |age_ms: Option<u64>| age_ms.is_none_or(|age_ms| age_ms > UNREACHABLE_AFTER_MS);
    let unreachable: Vec<_> = voters.iter().filter(|member| is_unreachable(member.heard_age_ms)).collect();
    let tolerated_failures = (voters.len().saturating_sub(1) / 2).saturating_sub(unreachable.len());
    let mut text = match (voters.len(), tolerated_failures) {
        (1, _) => "1 voting member; the group cannot tolerate a failure\n".to_owned(),
        (count, 0) => format!("{count} voting members; the group cannot tolerate a further failure\n"),
        (count, _) => {
            format!("{count} voting members; the group can tolerate the loss of {tolerated_failures}\n")
        }
    };
    for member in unreachable {
        let pb::MemberStatus { member, rpc, .. } = member;
        text.push_str(&format!(
            "member {member} at {rpc} is unreachable; start it, or run `tricord cluster replace \
             {member} HOST:PORT` if its disk is lost\n"
        ));
    }
    text
}
