//! The types that the ingester shares with its subcrates: write results, input formats, name validation and the
//! decode budget.

mod budget;
pub mod error;
mod format;
mod names;
pub mod outcome;

pub use budget::DecodeBudget;
pub use error::Error;
pub use format::{ExpositionFormat, ExpositionOptions, OtlpSignal};
pub use names::{is_valid_label_name, writable_tenant};
pub use outcome::{Rejections, WriteOutcome, WrittenCounts};
