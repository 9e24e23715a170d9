//! Tests of the HTTP and gRPC behavior that all signals share.

mod compression;
mod dashboards;
mod depth_limits;
mod grafana;
mod grafana_provisioning;
mod literal_lists;
mod malformed_requests;
mod openapi;
pub(crate) mod otel_sdk;
mod query_validation;
pub(crate) mod requests;
mod wrong_endpoint;
