//! The parts of SQL that both the query proxy and the data nodes need, on top of Apache DataFusion.
//!
//! The proxy plans a query and sends the operators directly above each table scan to the data nodes. Both
//! sides therefore need the same [`schema`], [`functions`] and plan encoding ([`codec`]). A data node reads
//! storage into [`rows::RowBlock`]s and pushes them through those operators ([`pipeline`]).

pub mod codec;
pub mod dictionary;
pub mod functions;
pub mod ipc;
pub mod json;
pub mod labels;
pub mod memory;
pub mod memory_guard;
pub mod operators;
pub mod pipeline;
pub mod postgres;
mod result_size;
pub mod rows;
pub mod schema;
pub mod session;

pub use datafusion;
