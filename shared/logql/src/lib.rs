//! LogQL as Loki 3 defines it: queries become an [`ast`], the lines of a stream go through a [`pipeline`], and [`metric`]
//! makes series of what comes out.
//!
//! Nothing here is asynchronous, reads a clock, or knows where lines are stored.

pub mod ast;
pub mod metric;
mod numbers;
mod operator;
mod parser;
pub mod pipeline;
mod print;
pub mod template;

pub use parser::{ParseError, parse, parse_checked, parse_selector};
pub use print::pretty;
