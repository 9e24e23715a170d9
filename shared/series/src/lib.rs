//! Series mechanics shared by PromQL, LogQL and TraceQL: the step grid, binary operators on floats, and top-k
//! selection.
//!
//! This crate is independent of labels and syntax. Each language maps its own syntax tree to these types, and
//! passes the rules that differ between the languages, such as division by zero and tie-breaking, as
//! parameters.

mod grid;
mod operator;
mod ranking;

pub use grid::{StepGrid, step_count};
pub use operator::{ArithmeticOperator, Comparison, FloatOperator};
pub use ranking::RankOrder;
