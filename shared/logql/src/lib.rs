//! LogQL as defined by Loki 3: the parser, printer, log pipelines and metric evaluation.
//!
//! [`parse`] turns a query into a syntax tree ([`ast`]). A [`pipeline`] runs the filters, parsers and
//! formatters of the query on each log line, and uses [`template`] for `line_format` and `label_format`. For
//! metric queries, [`metric`] aggregates the lines into mergeable states on the data nodes and evaluates the
//! rest of the expression over the merged states. [`certain`] restricts a query to the lines that a rule or a
//! delete may remove.
//!
//! The crate is synchronous, reads no clock and is independent of how lines are stored.

pub mod ast;
pub mod certain;
pub mod metric;
mod numbers;
mod operator;
mod parser;
pub mod pipeline;
mod print;
mod referenced_labels;
pub mod template;

pub use parser::{ParseError, parse, parse_checked, parse_selector};
pub use print::pretty;
