//! Tests of startup, settings, memory use and self-monitoring of a process.

mod demo;
mod manual;
pub(crate) mod memory;
mod self_monitoring;
mod settings;
mod single_process;
mod startup;
mod yaml_files;
