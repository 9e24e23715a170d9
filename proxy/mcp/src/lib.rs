//! The Model Context Protocol (MCP) server: read-only tools with which an AI agent investigates incidents.
//!
//! The tools are clients of Tricord's HTTP API, so tenants, limits and warnings apply to them as to any other
//! client. They reach the API through an [`ApiBackend`], which can only send GET requests. [`routes`] serves
//! them at `/mcp` and calls the proxy's router in process. [`McpServer::serve_stdio`] serves them to a parent
//! process, with a backend that calls a remote server.
//!
//! Tools build requests and decode responses with [`tricord_api::client`]. A report that a tool only shortens stays
//! untyped JSON, so that its new fields reach the agent too.
//!
//! A tool summarizes the API's responses and sorts each list by importance. `output` then adds the time range,
//! the warnings and a link, and `shrink` drops items from the ends of lists until the result fits its size limit.

mod api;
mod arguments;
mod backend;
mod error;
mod http;
mod json;
mod link;
mod output;
mod server;
mod shrink;
mod time;
mod tools;

pub use crate::backend::{ApiBackend, ApiResponse};
pub use crate::error::Error;
pub use crate::http::{EndpointConfig, routes};
pub use crate::link::UiAddress;
pub use crate::server::McpServer;
