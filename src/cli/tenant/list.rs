//! `tricord tenant list`: shows each tenant's usage next to its limits.

use std::collections::BTreeMap;

use anyhow::Result;
use clap::Args;
use serde_json::json;
use tricord_cli::table;
use tricord_cluster_status::{deletion_state, describe_deletion};
use tricord_metadata_client::{ClusterHandle, TenantUse, convert};
use tricord_model::LimitOverrides;
use tricord_wire::proto::metadata as pb;

use crate::cli::flags::ConnectionOptions;

const HELP: &str = "\
Columns: `series` counts active series, `items/s` is the rate of samples, spans and log records over the last minute, and \
`rejected` counts recently rejected items by reason. A value after a slash is the override set with \
`tricord tenant limits`. Limits from the ingesters' settings are not shown. Deletions follow the table.";

/// Shows each tenant's active series, ingestion rate and rejected data
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct ListTenantsArguments {
    #[command(flatten)]
    connection: ConnectionOptions,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// A deletion in the JSON output.
#[derive(serde::Serialize)]
struct DeletionJson<'a> {
    tenant: &'a str,
    state: &'static str,
    remaining_grace_ms: u64,
    waits_for: &'a [String],
}

impl<'a> DeletionJson<'a> {
    fn new(deletion: &'a pb::TenantDeletion) -> Self {
        Self {
            tenant: &deletion.tenant,
            state: deletion_state(deletion),
            remaining_grace_ms: deletion.remaining_ms,
            waits_for: &deletion.waits_for,
        }
    }
}

/// Runs the command.
pub(super) async fn run(cluster: &ClusterHandle, arguments: &ListTenantsArguments) -> Result<()> {
    let status = cluster.status(arguments.connection.timeout).await?;
    let pb::ShardMap { limits, tenant_deletions, .. } = status.map.unwrap_or_default();
    let mut limits: BTreeMap<String, LimitOverrides> = limits
        .into_iter()
        .map(|entry| (entry.tenant, convert::limits_from_proto(&entry.limits.unwrap_or_default())))
        .collect();
    let mut tenants: Vec<(TenantUse, LimitOverrides)> = status
        .tenants
        .into_iter()
        .map(|usage| (usage.clone(), limits.remove(&usage.tenant).unwrap_or_default()))
        .collect();
    // Include tenants that have limit overrides but no recent activity.
    tenants.extend(
        limits
            .into_iter()
            .map(|(tenant, overrides)| (TenantUse { tenant, ..TenantUse::default() }, overrides)),
    );
    tenants.sort_by(|(a, _), (b, _)| a.tenant.cmp(&b.tenant));
    if arguments.json {
        let to_json = |(usage, limits): &(TenantUse, LimitOverrides)| {
            let rejected: BTreeMap<&str, u64> =
                usage.refused.iter().map(|rejected| (rejected.reason.as_str(), rejected.items)).collect();
            json!({
                "tenant": usage.tenant, "series": usage.series, "items_per_s": usage.items_per_s, "refused": rejected, "limits": limits,
            })
        };
        let tenants: Vec<_> = tenants.iter().map(to_json).collect();
        let deletions: Vec<_> = tenant_deletions.iter().map(DeletionJson::new).collect();
        return table::print(&format!("{:#}\n", json!({ "tenants": tenants, "deletions": deletions })));
    }
    let limit_suffix = |limit: Option<u64>| match limit {
        None | Some(0) => String::new(),
        Some(limit) => format!(" / {limit}"),
    };
    let row = |(usage, limits): &(TenantUse, LimitOverrides)| {
        let rejected = usage.refused.iter().map(|rejected| format!("{} {}", rejected.items, rejected.reason));
        vec![
            usage.tenant.clone(),
            format!("{}{}", usage.series, limit_suffix(limits.max_series)),
            format!("{:.0}{}", usage.items_per_s, limit_suffix(limits.rate)),
            rejected.collect::<Vec<_>>().join(", "),
        ]
    };
    let rows: Vec<Vec<String>> = tenants.iter().map(row).collect();

    let mut text = table::render(&["tenant", "series", "items/s", "rejected"], &rows);
    text.extend(tenant_deletions.iter().map(|deletion| describe_deletion(deletion) + "\n"));
    table::print(&text)
}
