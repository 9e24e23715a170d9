//! Usage, cluster status, deletes and maintenance.

use crate::Opaque;
use crate::types::admin::{ClusterView, CompactionTotals, FlushTotals, TenantUsage, TenantUsageList};
use crate::types::erasure::{ErasureParams, ErasureReport, ErasureStatus};
use crate::types::relabeling::{
    RelabelChangeParams, RelabelDryRunParams, RelabelReport, RelabelRevision, RelabelRules,
};

crate::endpoint::endpoints! {
    group "admin";

    under ["/api/v1", "/prometheus/api/v1"] {
        /// [Usage, limits and rejected data of the tenant](limits.md#usage-api)
        USAGE(()) -> TenantUsage = GET ["/status/usage"], Read;
        /// [Delete series](../operate/retention.md#deleting-series-and-logs)
        DELETE_SERIES = POST|PUT ["/admin/tsdb/delete_series"], Admin;
        /// [Delete profiles](../operate/retention.md#deleting-series-and-logs)
        DELETE_PROFILES = POST ["/admin/profiles/delete"], Admin;
        /// [Erase traces](../operate/erasure.md)
        ERASE_TRACES(ErasureParams) -> ErasureReport = POST ["/admin/traces/erase"], Admin + PersonalSearch;
        /// [Whether erased traces are gone from disk](../operate/erasure.md#checking-that-the-bytes-are-gone)
        ERASURE_STATUS(()) -> ErasureStatus = GET ["/admin/traces/erasure_status"], Admin;
        /// Get the [write relabeling rules](ingestion.md#relabeling-api)
        GET_RELABELING(()) -> RelabelRules = GET ["/write_relabel_configs"], Read;
        /// Replace the write relabeling rules
        PUT_RELABELING(RelabelChangeParams, Opaque) -> RelabelRevision = PUT ["/write_relabel_configs"], Admin;
        /// Delete the write relabeling rules
        DELETE_RELABELING(RelabelChangeParams) -> RelabelRevision = DELETE ["/write_relabel_configs"], Admin;
        /// [Try rules on recent series](ingestion.md#dry-run)
        TRY_RELABELING(RelabelDryRunParams) -> RelabelReport = POST ["/write_relabel_configs/dry_run"], Read;
        /// Remove deleted data from disk, and rewrite the [cold objects](cold-tier.md#how-data-moves) that have
        /// some
        CLEAN_TOMBSTONES = POST|PUT ["/admin/tsdb/clean_tombstones"], Cluster;
        /// Delete expired data without waiting for the [grace period](retention.md#grace-period)
        CONFIRM_EXPIRY = POST ["/admin/confirm_expiry"], Cluster;
        /// Not supported (404), because [backups](../operate/backup.md) replace it
        TSDB_SNAPSHOT = POST|PUT ["/admin/tsdb/snapshot"], Cluster;
        /// [Flush in-memory data to disk](ports-and-files.md#forcing-a-flush-or-compaction)
        FLUSH(()) -> FlushTotals = POST ["/admin/flush"], Cluster;
        /// Flush, compact, then move the days that are due to the [cold tier](cold-tier.md)
        COMPACT(()) -> CompactionTotals = POST ["/admin/merge"], Cluster;
        /// [Usage, limits and rejected data of all tenants](limits.md#usage-api)
        ALL_USAGE(()) -> TenantUsageList = GET ["/admin/usage"], Cluster;
        /// [Cluster status](../operate/monitoring.md#cluster-status)
        CLUSTER_STATUS(()) -> ClusterView = GET ["/status/cluster"], Cluster;
    }
}
