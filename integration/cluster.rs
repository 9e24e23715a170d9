//! Tests of replication, failover and the metadata group, and of the status page that reports on them.

mod configuration_store;
mod data_nodes;
mod failover;
mod finalize;
mod growing;
mod metadata_group;
mod result_cache;
mod status_page;
mod three_hosts;
