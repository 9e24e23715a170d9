//! PromQL: the parser, printer and evaluator.
//!
//! [`parser`] turns a query into a type-checked syntax tree ([`ast`]), and [`mod@format`] prints it. [`eval`]
//! evaluates the tree over a grid of steps. It reads samples through the [`storage::Storage`] trait and
//! represents each series as a column with one value per step ([`value::SeriesColumn`]). [`aggregate`] has
//! the mergeable states that let each shard compute a partial aggregation.
//!
//! The crate does no I/O and reads no clock. Time, samples and limits are arguments, so data nodes, the proxy
//! and tests run exactly the same code.

pub mod aggregate;
mod annotations;
pub mod ast;
mod calendar;
pub mod downsampling;
mod error;
pub mod eval;
pub mod format;
pub mod functions;
pub mod json;
mod kernels;
mod lexer;
pub mod parser;
pub mod seasonal;
pub mod storage;
pub mod value;
mod value_codec;
mod value_type;
mod visit;
