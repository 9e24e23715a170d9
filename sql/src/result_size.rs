//! The limits on the size of a scalar function's results.

use datafusion::common::{DataFusionError, Result};

use crate::memory::charge;

const MIB: f64 = 1024.0 * 1024.0;
pub(crate) const MAX_VALUE_BYTES: f64 = 16.0 * MIB;
/// The limit per value if all arguments are constant. The planner may keep one such result for each call.
pub(crate) const MAX_CONSTANT_BYTES: f64 = MIB;
pub(crate) const MAX_BATCH_BYTES: f64 = 128.0 * MIB;

/// Returns the error for a function that would exceed a limit. `subject` names the function or operator.
pub(crate) fn limit_error(subject: &str, limit: f64, unit: &str) -> DataFusionError {
    DataFusionError::ResourcesExhausted(format!(
        "{subject} would exceed the limit of {limit} {unit}; use smaller arguments"
    ))
}

/// Checks the size of one result. A function whose result can be many times larger than its arguments calls
/// this before it allocates the result.
pub(crate) fn check_value_size(subject: &str, bytes: f64, is_constant: bool) -> Result<()> {
    if is_constant && bytes > MAX_CONSTANT_BYTES {
        return Err(limit_error(subject, MAX_CONSTANT_BYTES / MIB, "MiB per constant value"));
    }
    if bytes > MAX_VALUE_BYTES {
        return Err(limit_error(subject, MAX_VALUE_BYTES / MIB, "MiB per value"));
    }
    Ok(())
}

/// Checks the total size of a batch of results.
pub(crate) fn check_batch_size(subject: &str, bytes: f64) -> Result<()> {
    if bytes > MAX_BATCH_BYTES {
        return Err(limit_error(subject, MAX_BATCH_BYTES / MIB, "MiB per batch of rows"));
    }
    Ok(())
}

/// Checks the limits while a function computes the results of a batch one by one.
pub(crate) struct ResultSize<'a> {
    function: &'a str,
    is_constant: bool,
    bytes: f64,
}

impl<'a> ResultSize<'a> {
    pub(crate) fn new(function: &'a str, is_constant: bool) -> Self {
        Self { function, is_constant, bytes: 0.0 }
    }

    pub(crate) fn add_value(&mut self, bytes: usize) -> Result<()> {
        self.bytes += bytes as f64;
        if self.bytes <= MAX_CONSTANT_BYTES {
            return Ok(());
        }
        check_value_size(self.function, bytes as f64, self.is_constant)?;
        check_batch_size(self.function, self.bytes)
    }

    /// Charges the column that will hold the results. The caller may copy a constant to each of `rows` rows.
    pub(crate) fn finish(self, rows: usize) -> Result<()> {
        let bytes = if self.is_constant { self.bytes * rows as f64 } else { self.bytes };
        check_batch_size(self.function, bytes)?;
        charge(bytes)
    }
}
