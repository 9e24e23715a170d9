//! Runs the fragment of one tenant on the members of a federation, concurrently.

use futures::future::{try_join, try_join_all};
use tricord_fragment::sql::StoredTable;
use tricord_fragment::{Fragment, FragmentBody, PartialBody};
use tricord_model::Tenant;

use super::{TenantFanout, combine_results, label_result};
use crate::error::Error;
use crate::federation::{
    FederatedQuery, Member, MemberClient, MemberError, MemberKind, MemberRequest, SkippedMemberPolicy,
    has_signal, needs_tricord,
};
use crate::merge::span_copies::remove_span_copies;
use crate::plan::virtual_label::stored::split_by_stored_label;
use crate::plan::virtual_label::{CLUSTER_LABEL, LabeledSource, SourceFragment, rewrite_fragment};
use crate::scatter::{MemberGap, MissingShard, ScatterResult, ShardSelection, describe_missing};

const SPAN_COPIES_WARNING: &str = "a span that was sent to several clusters counts once for each of them";

/// Runs `body` on the local cluster and on the remote members of `tenant` that the query does not exclude.
pub(super) async fn fetch_members(
    fanout: &TenantFanout<'_>,
    query: &FederatedQuery,
    tenant: &Tenant,
    body: FragmentBody,
) -> Result<ScatterResult, Error> {
    query.check_selection(&fanout.context.tenants)?;
    let members = || query.federation().members_for(tenant);

    // The local cluster is read even if it is not a member, because rules store their results there.
    let local_name =
        members().find(|member| member.client.is_none()).map_or("", |member| member.name.as_str());
    let mut local_runs = Vec::new();
    let local =
        LabeledSource { label: CLUSTER_LABEL, value: local_name.to_owned(), index: 0, is_foreign: false };
    for (source, fragment) in split_by_stored_label(local, body.clone(), query.selection())? {
        local_runs.push(async move {
            let result = fanout.fetch_local(tenant, fragment.body).await?;
            if query.requires_local_shards && !result.missing.is_empty() {
                return Err(Error::Unavailable(describe_missing(&result.missing)));
            }
            Ok::<_, Error>(label_result(result, source, fragment.labeling).await)
        });
    }

    let mut remote_runs = Vec::new();
    let mut clusters_with_traces = usize::from(!local_name.is_empty() && query.is_selected(local_name));
    let has_local_positions = matches!(&body, FragmentBody::LogLines(lines) if lines.arrived.is_some());
    for (position, member) in members().enumerate() {
        let Some(client) = member.client.as_deref() else { continue };
        if has_local_positions || !query.reads(member) || !has_signal(member.kind, &body) {
            continue;
        }
        clusters_with_traces += usize::from(matches!(member.kind, MemberKind::Tricord | MemberKind::Tempo));

        let is_foreign = member.kind != MemberKind::Tricord;
        let source = LabeledSource {
            label: CLUSTER_LABEL,
            value: member.name.to_string(),
            index: position + 1,
            is_foreign,
        };

        // A sample of the shards only provides optional exemplars, and other products cannot read one.
        if is_foreign && matches!(fanout.shards, ShardSelection::EveryNth(_)) {
            continue;
        }
        if let Some(SourceFragment { body, labeling }) = rewrite_fragment(&source, body.clone())? {
            remote_runs.push(async move {
                let result = fetch_remote(fanout, query, tenant, member, client, body).await?;
                Ok::<_, Error>(label_result(result, source, labeling).await)
            });
        }
    }

    if clusters_with_traces > 1 {
        fanout.warn_about_split_traces(&body, "cluster");
    }

    // The remote requests start first, because a local fragment may run on this thread.
    let (remote, mut results) = try_join(try_join_all(remote_runs), try_join_all(local_runs)).await?;
    results.extend(remote);
    if clusters_with_traces > 1 && results.iter().filter(|result| counts_spans(&body, result)).count() > 1 {
        fanout.context.warn(SPAN_COPIES_WARNING);
    }

    let mut combined = combine_results(results, &body);
    remove_span_copies(&mut combined.partials);
    Ok(combined)
}

/// Returns whether `result` has aggregates or rows of spans, in which copies cannot be recognized.
fn counts_spans(body: &FragmentBody, result: &ScatterResult) -> bool {
    result.partials.iter().any(|partial| match (&partial.body, body) {
        (PartialBody::SpanSeries(states), _) => states.keys().next().is_some(),
        (PartialBody::Sql(rows), FragmentBody::Sql(sql)) => {
            sql.scan.table == StoredTable::Spans && !rows.streams.is_empty()
        }
        _ => false,
    })
}

/// Runs a rewritten fragment on a remote member. A member that does not respond is reported as missing.
async fn fetch_remote(
    fanout: &TenantFanout<'_>,
    query: &FederatedQuery,
    tenant: &Tenant,
    member: &Member,
    client: &dyn MemberClient,
    body: FragmentBody,
) -> Result<ScatterResult, Error> {
    let context = fanout.context;
    let name = member.name;
    let without_data = |gap| ScatterResult {
        missing: vec![MissingShard::from_member(name, gap)],
        ..ScatterResult::default()
    };
    if query.skips_remote_members() {
        return match query.skipped_member_policy {
            SkippedMemberPolicy::Missing => Ok(without_data(MemberGap::Skipped)),
            SkippedMemberPolicy::Warn => {
                context.warn(describe_missing(&without_data(MemberGap::Skipped).missing));
                Ok(ScatterResult::default())
            }
            SkippedMemberPolicy::Reject => Err(Error::BadData(format!(
                "the result depends on cluster {name}, but tag tables apply only to the local cluster; select \
                 the local cluster with a __cluster__ matcher"
            ))),
        };
    }
    if needs_tricord(&body) && member.kind != MemberKind::Tricord {
        // The member's data is never part of a SQL table, so the result is not partial.
        context.warn(format!("the result does not include cluster {name}, which is not a Tricord cluster"));
        return Ok(ScatterResult::default());
    }

    let Some(remote_tenant) = member.tenants.get(tenant) else { return Ok(ScatterResult::default()) };
    let request = MemberRequest {
        tenant: remote_tenant.clone(),
        // The member applies its own retention.
        fragment: Fragment {
            now_ms: context.now_ms,
            horizon_ms: i64::MIN,
            expired_logs: Vec::new(),
            limits: context.limits,
            body,
        },
        shard_stride: match fanout.shards {
            ShardSelection::EveryNth(stride) => Some(stride),
            _ => None,
        },
        deadline: context.deadline,
        memory: fanout.engine.memory().clone(),
    };

    let mut response = match client.execute(request).await {
        Ok(response) => response,
        Err(MemberError::Unavailable(_)) => return Ok(without_data(MemberGap::Unavailable)),
        Err(MemberError::Query(Error::BadData(reason))) => {
            return Err(Error::BadData(format!("cluster {name}: {reason}")));
        }
        Err(MemberError::Query(Error::Execution(reason))) => {
            return Err(Error::Execution(format!("cluster {name}: {reason}")));
        }
        Err(MemberError::Query(error)) => return Err(error),
    };

    response.calls.iter_mut().for_each(|call| call.cluster = Some(name));
    response.missing.iter_mut().for_each(|missing| missing.cluster = Some(name));
    if response.is_incomplete {
        response.missing.push(MissingShard::from_member(name, MemberGap::Incomplete));
    }
    response.warnings.iter().for_each(|warning| context.add_member_warning(name.as_str(), warning));

    // Entry points often list each other, and then cover each other's members.
    let is_listed =
        |other: &str| query.federation().members_for(tenant).any(|member| member.name.as_str() == other);
    if let Some(other) = response.omitted_members.iter().find(|other| !is_listed(other)) {
        context.warn(format!("cluster {name} is an entry point, but does not return the data of its own members, such as {other:.63}"));
    }

    Ok(ScatterResult {
        partials: response.partials,
        missing: response.missing,
        calls: response.calls,
        resources: response.resources,
    })
}
