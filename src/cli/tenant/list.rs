//! `tricord tenant list`: shows each tenant's usage next to its limits.

use std::collections::BTreeMap;

use anyhow::Result;
use clap::Args;
use serde_json::json;
use tricord_metadata_client::{Cluster, TenantUse, convert};
use tricord_model::LimitOverrides;

use crate::cli::TimeoutArguments;
use crate::cli::table;

const HELP: &str = "\
Series are those in use now, items are samples, spans and log records of the last minute, and refused is what was refused in the \
last minutes. Behind a stroke is what `tricord tenant limits` allows; what ingesters' settings say holds beside that.";

/// Shows each tenant's active series, ingestion rate and rejected data
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Arguments {
    #[command(flatten)]
    patience: TimeoutArguments,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// Runs the command.
pub(super) async fn run(cluster: &Cluster, arguments: &Arguments) -> Result<()> {
    let status = cluster.status(arguments.patience.timeout).await?;
    let limits = status.map.unwrap_or_default().limits;
    let mut limits: BTreeMap<String, LimitOverrides> = limits
        .into_iter()
        .map(|of| (of.tenant, convert::limits_from_proto(&of.limits.unwrap_or_default())))
        .collect();
    let mut tenants: Vec<(TenantUse, LimitOverrides)> = status
        .tenants
        .into_iter()
        .map(|of| (of.clone(), limits.remove(&of.tenant).unwrap_or_default()))
        .collect();
    // Include tenants that have limit overrides but no recent activity.
    tenants.extend(limits.into_iter().map(|(tenant, of)| (TenantUse { tenant, ..TenantUse::default() }, of)));
    tenants.sort_by(|(one, _), (other, _)| one.tenant.cmp(&other.tenant));
    if arguments.json {
        let value = |(of, limits): &(TenantUse, LimitOverrides)| {
            let refused: BTreeMap<&str, u64> =
                of.refused.iter().map(|refused| (refused.reason.as_str(), refused.items)).collect();
            json!({
                "tenant": of.tenant, "series": of.series, "items_per_s": of.items_per_s, "refused": refused, "limits": limits,
            })
        };
        let tenants: Vec<_> = tenants.iter().map(value).collect();
        return table::print(&format!("{:#}\n", json!({ "tenants": tenants })));
    }
    let allowed = |limit: Option<u64>| match limit {
        None | Some(0) => String::new(),
        Some(limit) => format!(" / {limit}"),
    };
    let row = |(of, limits): &(TenantUse, LimitOverrides)| {
        let refused = of.refused.iter().map(|refused| format!("{} {}", refused.items, refused.reason));
        vec![
            of.tenant.clone(),
            format!("{}{}", of.series, allowed(limits.max_series)),
            format!("{:.0}{}", of.items_per_s, allowed(limits.rate)),
            refused.collect::<Vec<_>>().join(", "),
        ]
    };
    let rows: Vec<Vec<String>> = tenants.iter().map(row).collect();
    table::print(&table::render(&["tenant", "series", "items/s", "refused"], &rows))
}
