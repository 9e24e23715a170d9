//! Series mechanics shared by PromQL, LogQL and TraceQL: the step grid, binary operators on floats, and top-k selection.
//!
//! This crate knows no labels and no syntax. Each language maps its own syntax tree to these types and passes in the rules
//! in which the languages differ, such as division by zero and tie-breaking.

mod grid;
mod operator;
mod ranking;

pub use grid::{StepGrid, step_count};
pub use operator::{Arithmetic, Comparison, FloatOperator};
pub use ranking::Ranking;
