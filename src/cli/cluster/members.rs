//! `tricord cluster join|remove|replace`: changes the membership of the metadata group.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use tricord_metadata_client::Cluster;
use tricord_wire::proto::metadata as pb;

use crate::cli::TimeoutArguments;
use crate::cli::table;

/// A member counts as unreachable if the leader has had no response from it for this many milliseconds. The
/// leader sends several heartbeats per second.
const SILENT_AFTER_MS: u64 = 3_000;

/// Adds a member to the metadata group
#[derive(Debug, Args)]
pub(crate) struct JoinArguments {
    /// The new member's --rpc-listen address
    #[arg(value_name = "HOST:PORT")]
    address: String,
    #[command(flatten)]
    patience: TimeoutArguments,
}

/// Removes a member from the metadata group
#[derive(Debug, Args)]
pub(crate) struct RemoveArguments {
    /// ID of the member to remove, as shown by `cluster status`
    member: u64,
    #[command(flatten)]
    patience: TimeoutArguments,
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
    patience: TimeoutArguments,
}

/// Adds a member. The process must run `tricord metadata` with an empty data directory.
pub(super) async fn join(cluster: &Cluster, arguments: &JoinArguments) -> Result<()> {
    let JoinArguments { address, patience } = arguments;
    let request = pb::ChangeMemberRequest { rpc: address.clone(), ..Default::default() };
    let members = add(cluster, patience.timeout, request).await?;
    ensure!(stands(&members, address, None), "{address} did not become a member that votes: ask again");
    table::print(&format!("{address} is a member now\n\n{}", render(&members)))
}

/// Removes a member, whose process can then be shut down.
pub(super) async fn remove(cluster: &Cluster, arguments: &RemoveArguments) -> Result<()> {
    let RemoveArguments { member, patience } = *arguments;
    let members = take_out(cluster, patience.timeout, member).await?;
    table::print(&format!("member {member} is gone\n\n{}", render(&members)))
}

/// Replaces a member, which may be lost. The new member may reuse the old member's address.
pub(super) async fn replace(cluster: &Cluster, arguments: &ReplaceArguments) -> Result<()> {
    let (member, address, limit) = (arguments.member, &arguments.address, arguments.patience.timeout);
    let request = pb::ChangeMemberRequest { rpc: address.clone(), member, remove: false };
    let mut members = add(cluster, limit, request).await?;
    // A leader with an older version only adds members, and mistakes an existing member at this address for
    // the new member.
    if !stands(&members, address, Some(member)) {
        bail!(
            "nothing was replaced: the metadata member that leads is of an older build, which cannot put a new member at \
             the address of an old one. Upgrade all members first, or give the new one another address"
        );
    }
    if members.iter().any(|one| one.member == member) {
        members = take_out(cluster, limit, member).await?;
    }
    table::print(&format!("{address} is in the place of member {member}\n\n{}", render(&members)))
}

/// Returns whether a member other than `replaced` is a voter at `address`.
fn stands(members: &[pb::MemberStatus], address: &str, replaced: Option<u64>) -> bool {
    members.iter().any(|one| one.rpc == address && one.voter && Some(one.member) != replaced)
}

async fn add(
    cluster: &Cluster,
    limit: Duration,
    request: pb::ChangeMemberRequest,
) -> Result<Vec<pb::MemberStatus>> {
    let address = request.rpc.clone();
    let why = || {
        format!(
            "{address} did not join; `tricord metadata` must run there, on an empty directory, and advertise this address"
        )
    };
    cluster.change_member(request, limit).await.with_context(why)
}

async fn take_out(cluster: &Cluster, limit: Duration, member: u64) -> Result<Vec<pb::MemberStatus>> {
    let request = pb::ChangeMemberRequest { remove: true, member, ..Default::default() };
    cluster.change_member(request, limit).await.with_context(|| format!("member {member} was not removed"))
}

/// Renders the members as a table, followed by their [`summary`].
pub(super) fn render(members: &[pb::MemberStatus]) -> String {
    let rows = members.iter().map(|member| {
        let votes = if member.voter { "voter" } else { "learner" };
        vec![member.member.to_string(), member.rpc.clone(), votes.to_owned()]
    });
    let table = table::render(&["metadata", "rpc", "kind"], &rows.collect::<Vec<_>>());
    format!("{table}\n{}", summary(members))
}

/// Describes how many more failures the group can tolerate and which voters are unreachable.
pub(super) fn summary(members: &[pb::MemberStatus]) -> String {
    let voters: Vec<_> = members.iter().filter(|member| member.voter).collect();
    // Older versions do not report when each member last responded.
    let tells = members.iter().any(|member| member.heard_age_ms.is_some());
    let is_silent = |age_ms: Option<u64>| tells && age_ms.is_none_or(|age_ms| age_ms > SILENT_AFTER_MS);
    let silent: Vec<_> = voters.iter().filter(|member| is_silent(member.heard_age_ms)).collect();
    let spare = (voters.len().saturating_sub(1) / 2).saturating_sub(silent.len());
    let mut text = match (voters.len(), spare) {
        (1, _) => "1 member votes, and it must not be lost\n".to_owned(),
        (count, 0) => format!("{count} members vote, and none of those that answer may be lost\n"),
        (count, _) => format!("{count} members vote, and {spare} may be lost\n"),
    };
    for member in silent {
        let pb::MemberStatus { member, rpc, .. } = member;
        text.push_str(&format!(
            "member {member} at {rpc} does not answer: start it, or, if its disk is lost, run `tricord cluster replace \
             {member} HOST:PORT`\n"
        ));
    }
    text
}
