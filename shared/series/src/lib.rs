//! Series mechanics shared by PromQL, LogQL and TraceQL: the step grid, binary operators on floats, top-k
//! selection, sums, quantiles and native histogram arithmetic.
//!
//! This crate is independent of labels and syntax. Each language maps its own syntax tree to these types, and
//! passes the rules that differ between the languages, such as division by zero and tie-breaking, as
//! parameters.

mod exact_sum;
mod grid;
pub mod histogram;
mod moments;
mod operator;
mod quantile;
mod ranking;
mod summation;

pub use exact_sum::{ExactSum, two_sum};
pub use grid::{StepGrid, step_count};
pub use moments::Moments;
pub use operator::{ArithmeticOperator, Comparison, FloatOperator};
pub use quantile::quantile;
pub use ranking::RankOrder;
pub use summation::KahanSum;
