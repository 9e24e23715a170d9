//! TraceQL, read, checked, and evaluated on one trace at a time.

pub mod asked;
pub mod ast;
pub mod columns;
mod filter;
pub mod metric;
mod operator;
mod parser;
mod print;
pub mod rows;
pub mod sampling;
pub mod search;
pub mod shown;
pub mod spans;
pub mod value;

pub use filter::{Filter, is_local, local_part};
pub use parser::{ParseError, parse, parse_attribute};
