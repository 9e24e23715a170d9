//! `tricord tenant limits`, also available as `tricord cluster limits`: shows and sets per-tenant overrides
//! of the configured limits.

use anyhow::{Result, bail};
use clap::Args;
use serde_json::{Value, json};
use tricord_cli::table;
use tricord_metadata_client::{ClusterHandle, convert};
use tricord_model::{ByteSize, HumanDuration, LimitOverrides};
use tricord_wire::proto::metadata as pb;

use crate::cli::flags::ConnectionOptions;

const HELP: &str = "\
Ingesters apply changes within about a second, and keep them while the metadata group is unavailable. Limits without an \
override come from ingester.limits in the ingester's settings. The retention class cannot be overridden.

Examples:
  tricord tenant limits                                    (list all overrides)
  tricord tenant limits shop --rate 50000 --burst 1000000
  tricord tenant limits shop --clear                       (revert to the configured limits)";

/// Shows and sets per-tenant limit overrides
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct LimitsArguments {
    /// Tenant ID [default: show all tenants]
    tenant: Option<String>,
    /// Sustained ingestion rate in samples, spans and log records per second; 0 for unlimited
    #[arg(long, value_name = "N", requires = "tenant")]
    rate: Option<u64>,
    /// Burst size allowed in addition to the sustained ingestion rate
    #[arg(long, value_name = "N", requires = "tenant")]
    burst: Option<u64>,
    /// Maximum number of labels per series, including the metric name
    #[arg(long, value_name = "N", requires = "tenant")]
    max_labels: Option<u64>,
    /// Maximum length of a label name
    #[arg(long, value_name = "BYTES", requires = "tenant")]
    max_label_name_bytes: Option<ByteSize>,
    /// Maximum length of a label value
    #[arg(long, value_name = "BYTES", requires = "tenant")]
    max_label_value_bytes: Option<ByteSize>,
    /// Maximum number of active series across the cluster; 0 for unlimited
    #[arg(long, value_name = "N", requires = "tenant")]
    max_series: Option<u64>,
    /// Sustained ingestion rate in spans per second; 0 for unlimited
    #[arg(long, value_name = "N", requires = "tenant")]
    span_rate: Option<u64>,
    /// Sustained ingestion rate in log records per second; 0 for unlimited
    #[arg(long, value_name = "N", requires = "tenant")]
    log_rate: Option<u64>,
    /// Sustained ingestion rate in profiles per second; 0 for unlimited
    #[arg(long, value_name = "N", requires = "tenant")]
    profile_rate: Option<u64>,
    /// Maximum number of concurrent queries per proxy
    #[arg(long, value_name = "N", requires = "tenant")]
    max_concurrent_queries: Option<u64>,
    /// Maximum number of raw samples that a query may load into memory
    #[arg(long, value_name = "N", requires = "tenant")]
    max_query_samples: Option<u64>,
    /// Maximum size of a data node's response to one query fragment
    #[arg(long, value_name = "BYTES", requires = "tenant")]
    max_query_bytes: Option<ByteSize>,
    /// Query timeout
    #[arg(long, value_name = "DURATION", requires = "tenant")]
    max_query_time: Option<HumanDuration>,
    /// Remove all overrides of the tenant
    #[arg(long, requires = "tenant")]
    clear: bool,
    #[command(flatten)]
    connection: ConnectionOptions,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

impl LimitsArguments {
    fn to_overrides(&self) -> LimitOverrides {
        LimitOverrides {
            rate: self.rate,
            burst: self.burst,
            max_labels: self.max_labels,
            max_label_name_bytes: self.max_label_name_bytes.map(ByteSize::as_u64),
            max_label_value_bytes: self.max_label_value_bytes.map(ByteSize::as_u64),
            max_series: self.max_series,
            span_rate: self.span_rate,
            log_rate: self.log_rate,
            profile_rate: self.profile_rate,
            max_concurrent_queries: self.max_concurrent_queries,
            max_query_samples: self.max_query_samples,
            max_query_bytes: self.max_query_bytes.map(ByteSize::as_u64),
            max_query_ms: self.max_query_time.map(HumanDuration::as_millis),
        }
    }
}

/// Applies the requested changes, if any, and prints the overrides of one tenant or all tenants.
pub(crate) async fn run(cluster: &ClusterHandle, arguments: &LimitsArguments) -> Result<()> {
    let (requested, tenant, clear) = (arguments.to_overrides(), arguments.tenant.as_ref(), arguments.clear);
    let timeout = arguments.connection.timeout;
    if clear && !requested.is_empty() {
        bail!(
            "--clear cannot be combined with limit values; run --clear first to remove the other \
             overrides, or omit --clear to keep them"
        );
    }
    let mut limits = match tenant {
        Some(tenant) if clear || !requested.is_empty() => {
            let request = pb::SetLimitsRequest {
                tenant: tenant.clone(),
                limits: Some(convert::limits_to_proto(&requested)),
                clear,
            };
            let limits = cluster.set_limits(request, timeout).await?.limits;
            vec![pb::TenantLimits { tenant: tenant.clone(), limits }]
        }
        _ => cluster.status(timeout).await?.map.unwrap_or_default().limits,
    };
    limits.retain(|entry| tenant.is_none_or(|tenant| *tenant == entry.tenant) && entry.limits.is_some());
    let limits: Vec<(String, LimitOverrides)> = limits
        .into_iter()
        .map(|entry| (entry.tenant, convert::limits_from_proto(&entry.limits.unwrap_or_default())))
        .collect();
    table::print(&if arguments.json { render_json(&limits)? } else { render_text(tenant, &limits) })
}

fn render_json(limits: &[(String, LimitOverrides)]) -> Result<String> {
    let tenants = limits.iter().map(|(tenant, limits)| Ok((tenant.clone(), serde_json::to_value(limits)?)));
    let tenants: serde_json::Map<String, Value> = tenants.collect::<Result<_>>()?;
    Ok(format!("{:#}\n", json!({ "tenants": tenants })))
}

fn render_text(tenant: Option<&String>, limits: &[(String, LimitOverrides)]) -> String {
    if limits.is_empty() {
        let subject = tenant.map_or("no tenant has".to_owned(), |tenant| format!("tenant {tenant} has no"));
        let object = if tenant.is_some() { "overrides" } else { "limit overrides" };
        return format!("{subject} {object}; the limits from the ingester.limits setting apply\n");
    }
    // Print one row per override, because a tenant usually overrides only a few of the many limits.
    let mut rows = Vec::new();
    for (tenant, overrides) in limits {
        for (name, value) in LimitOverrides::NAMES.iter().zip(overrides.values()) {
            if let Some(value) = value {
                rows.push(vec![tenant.clone(), name.replace('_', "-"), value.to_string()]);
            }
        }
    }
    format!(
        "{}\nall other limits come from the settings\n",
        table::render(&["tenant", "limit", "value"], &rows)
    )
}
