//! The usage of tenants next to their effective limits, for one tenant or for all of them. The metadata leader
//! sums the usage from the heartbeats of all processes.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use axum::http::HeaderMap;
use tricord_api::types::admin::{
    IngestionRates, RejectedData, TenantRetention, TenantUsage, TenantUsageList,
};
use tricord_engine::TenantSet;
use tricord_metadata_client::{RefusedItems, TenantUse, convert};
use tricord_model::{LimitOverrides, Tenant};

use crate::api::context::read_tenants;
use crate::api::typed_handler::{ApiResult, TypedReply};
use crate::state::Proxy;

/// `GET /status/usage`
pub(super) async fn tenant_usage(proxy: Proxy, headers: HeaderMap) -> ApiResult<TenantUsage> {
    let tenants = read_tenants(&headers)?;
    let tenant = tenants.single()?;
    let reports = proxy.tenant_usage().await?;
    let idle = TenantUse::default();
    let usage = reports.iter().find(|usage| usage.tenant == tenant.as_str()).unwrap_or(&idle);
    TypedReply::new(&describe_usage(&proxy, tenant, usage))
}

/// `GET /admin/usage`
pub(super) async fn all_tenants_usage(proxy: Proxy, _: HeaderMap) -> ApiResult<TenantUsageList> {
    let reports = proxy.tenant_usage().await?;
    let (map, idle) = (proxy.scatter().cluster().map(), TenantUse::default());
    // Include the tenants that have overrides but no recent activity.
    let mut by_name: BTreeMap<&str, &TenantUse> =
        map.limits.keys().map(|name| (name.as_str(), &idle)).collect();
    by_name.extend(reports.iter().map(|usage| (usage.tenant.as_str(), usage)));
    let tenants = by_name
        .into_iter()
        .filter_map(|(name, usage)| Some(describe_usage(&proxy, &Tenant::new(name).ok()?, usage)))
        .collect();
    TypedReply::new(&TenantUsageList { tenants })
}

fn describe_usage(proxy: &Proxy, tenant: &Tenant, usage: &TenantUse) -> TenantUsage {
    let retention = proxy.settings().retention.class_for(tenant);
    let size_cutoff_ms = proxy.settings().size_cutoff_ms.load(Ordering::Relaxed);
    let rejected = usage.refused.iter().map(describe_rejected).collect();
    TenantUsage {
        tenant: tenant.as_str().to_owned(),
        series: usage.series,
        rates: IngestionRates {
            items: usage.items_per_s,
            samples: usage.samples_per_s,
            spans: usage.spans_per_s,
            log_records: usage.log_records_per_s,
            profiles: usage.profiles_per_s,
        },
        limits: effective_limits(proxy, tenant, usage),
        retention: TenantRetention {
            class: retention.name.clone(),
            period_ms: proxy.settings().retention_ms(tenant),
            size_cutoff_ms: (size_cutoff_ms > i64::MIN).then_some(size_cutoff_ms),
        },
        rejected,
    }
}

/// Returns the configured limits with the tenant's overrides applied. An ingester's report takes precedence
/// over the settings of this process, which may differ from the ingester's.
fn effective_limits(proxy: &Proxy, tenant: &Tenant, usage: &TenantUse) -> LimitOverrides {
    let mut limits = match &usage.configured_limits {
        Some(reported) => convert::limits_from_proto(reported),
        None => proxy.configured_ingestion_limits(tenant),
    };
    if let Some(overrides) = proxy.scatter().cluster().map().limits.get(tenant.as_str()) {
        limits.overlay(overrides);
    }
    limits.overlay(&proxy.engine().effective_query_limits(&TenantSet::from(tenant.clone())));
    limits
}

fn describe_rejected(rejected: &RefusedItems) -> RejectedData {
    let has_message = !rejected.message.is_empty();
    RejectedData {
        reason: rejected.reason.clone(),
        items: rejected.items,
        samples: rejected.samples,
        spans: rejected.spans,
        log_records: rejected.log_records,
        profiles: rejected.profiles,
        message: has_message.then(|| rejected.message.clone()),
        message_time_ms: has_message.then_some(rejected.message_time_ms),
    }
}
