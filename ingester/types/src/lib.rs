//! The types that the ingester shares with its subcrates: write results, input formats and the decode budget.

mod budget;
pub mod error;
mod format;
pub mod outcome;

pub use budget::DecodeBudget;
pub use error::Error;
pub use format::{ExpositionFormat, ExpositionOptions, OtlpSignal};
pub use outcome::{Rejections, WriteOutcome, WrittenCounts};
