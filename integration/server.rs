//! Tests of startup, settings, memory use, self-monitoring and the web UI of a process.

mod check_files;
pub(crate) mod demo;
mod heavy_queries;
mod help;
mod large_target;
mod long_aggregations;
pub(crate) mod manual;
pub(crate) mod memory;
mod memory_limit;
mod reload;
mod self_monitoring;
mod settings;
mod single_process;
mod startup;
mod web_ui;
mod yaml_files;
