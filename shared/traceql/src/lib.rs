//! TraceQL: the parser, type checker and evaluator.
//!
//! [`parse`] turns a query into an [`ast`], whose `Display` output parses back to the same tree. The parse
//! functions and the syntax tree are the crate's stable API.
//!
//! Queries are evaluated one trace at a time. The caller exposes its spans through [`spans::SpanSource`], and
//! [`search`] runs a pipeline over them. A span-local condition is one that depends on a single span. It can
//! be evaluated without the rest of the trace. On dictionary-encoded [`columns`], a data node evaluates such
//! conditions for many spans at once, and rules out most traces before it runs the pipeline.
//!
//! For metrics queries, [`metric`] aggregates spans into partial series that merge exactly across shards.
//! [`sampling`] uses TraceQL filters to decide which old traces are retained.
//!
//! The crate is synchronous, reads no clock and does not depend on how spans are stored.

pub mod ast;
pub mod columns;
mod filter;
pub mod metric;
mod operator;
mod parser;
mod print;
pub mod referenced_attributes;
pub mod sampling;
pub mod search;
pub mod selected_attributes;
pub mod spans;
pub mod value;

pub use filter::{SpanFilter, is_span_local, span_local_condition};
pub use parser::{ParseError, parse, parse_attribute};
