//! Tests of log ingestion, LogQL and the Loki API.

mod commands;
mod export;
mod identity;
mod loki_compat;
mod masks;
mod metric_queries;
mod rules;
pub(crate) mod shippers;
mod stream_sharding;
mod tail;
