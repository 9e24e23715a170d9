//! The commands of `tricord` that are clients of a server's HTTP API, with one module per command, and the
//! output formatting that all commands share. The root package parses the command line and calls them.

pub mod agents;
pub mod changes;
pub mod client;
pub mod import;
pub mod incidents;
pub mod inspect;
pub mod investigate;
pub mod logs;
pub mod mcp;
pub mod on_call;
mod process;
mod progress;
pub mod query;
pub mod relabel;
pub mod remote_write;
mod retry;
pub mod rules;
mod server_checks;
mod server_config;
pub mod services;
pub mod slo;
pub mod sql;
pub mod stderr;
pub mod table;
pub mod traces;
mod value_parsers;

pub use process::{init_command_logging, shutdown_on_signals};
pub use server_config::{ServerConfig, config_flag};
pub use value_parsers::{min_size_parser, parse_duration};
