//! End-to-end tests that run real processes, grouped by area, and checks of the repository's structure.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a panic fails the test")]

mod agents;
mod all_signals_fixture;
mod api;
mod backup;
mod client_scripts;
mod cluster;
mod cold;
mod correlation;
mod derived;
mod docs;
mod faults;
mod federation;
mod json_comparison;
mod layering;
mod logs;
mod mcp;
mod metrics;
mod migration;
mod minio_server;
mod mock_server;
mod notifications;
mod pipelines;
mod process_memory;
mod profiles;
mod prometheus_process;
mod rules;
mod security;
mod server;
#[cfg(feature = "sql")]
mod sql;
mod storage;
mod tenants;
mod traces;
mod webhook_receiver;

/// The packaged binary that `make test-dist` tests instead of Cargo's own.
const PACKAGED_BINARY: Option<&str> = option_env!("PACKAGED_BINARY");

/// The path of the binary under test.
const BINARY: &str = match PACKAGED_BINARY {
    Some(path) => path,
    None => env!("CARGO_BIN_EXE_tricord"),
};
