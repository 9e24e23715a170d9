//! Go's `text/template`, for alert templates and for LogQL's `line_format` and `label_format`.
//!
//! [`parse()`] turns a template into a [`ParsedTemplate`], and [`execute`] renders it. Both are generic over
//! a [`Dialect`](dialect::Dialect), which supplies the function table, the limits and the data that functions
//! can read. This crate contains Prometheus' dialect, exposed as [`PrometheusTemplate`]. Loki's dialect is in
//! `tricord-logql`.
//!
//! Output, number formats and error messages follow Go, because a label that renders differently identifies a
//! different alert or stream. If Go would print a memory address, the value is printed instead. The crate
//! performs no I/O and reads no clock.
//!
//! Templates are untrusted input. One execution may evaluate 262,144 commands, template calls and loop
//! iterations, and process 64 MiB of text. Blocks and parentheses may nest 50 deep in the source, and 150
//! deep across template calls.
//!
//! LogQL executes a template for every log line. Values therefore borrow their strings, and arguments and
//! variables are stored inline, so that a typical template does not allocate.

mod ast;
pub mod budget;
mod builtin;
pub mod dialect;
mod duration;
mod error;
pub mod escape;
mod exec;
pub mod float;
mod lex;
pub mod literal;
mod parse;
pub mod pattern;
mod print;
mod printf;
mod prometheus;
mod scalar;
pub mod text;
pub mod time;
pub mod value;

pub use ast::ParsedTemplate;
pub use error::TemplateError;
pub use exec::execute;
pub use parse::parse;
pub use prometheus::{PrometheusTemplate, QuerySample, TemplateData};
