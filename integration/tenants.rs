//! Tests of per-tenant limits and of queries over several tenants.

mod limits;
mod multi_tenant_queries;
mod usage;
