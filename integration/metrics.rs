//! Tests of metric ingestion, PromQL and the Prometheus API.

mod debian_prometheus;
pub(crate) mod differential;
pub(crate) mod downsampling;
mod federate;
mod instances;
mod late_and_duplicate_data;
pub(crate) mod prometheus_api;
mod promql_cases;
mod pushed_groups;
mod remote_read;
