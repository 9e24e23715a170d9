//! Dictionary-encoded columns, in which a scan passes on the dictionaries of stored blocks.

use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, AsArray, DictionaryArray, UInt32Array};
use datafusion::arrow::compute::take;
use datafusion::arrow::datatypes::UInt32Type;
use datafusion::arrow::error::ArrowError;

/// A column with an index into a list of values for each row. The indexes are never NULL. The values may repeat,
/// and may include some that no row refers to.
pub type Dictionary = DictionaryArray<UInt32Type>;

/// Returns a dictionary-encoded column.
///
/// # Errors
/// Fails if a code is not an index into `values`.
pub fn encode(codes: Vec<u32>, values: ArrayRef) -> Result<ArrayRef, ArrowError> {
    Ok(Arc::new(Dictionary::try_new(UInt32Array::from(codes), values)?))
}

/// Returns the column if it is dictionary-encoded.
#[must_use]
pub fn as_dictionary(column: &dyn Array) -> Option<&Dictionary> {
    column.as_dictionary_opt()
}

/// Returns a column with one value per row.
///
/// # Errors
/// Fails if the values are too large for one array.
pub fn decode(column: &ArrayRef) -> Result<ArrayRef, ArrowError> {
    match as_dictionary(column) {
        Some(dictionary) => take(dictionary.values(), dictionary.keys(), None),
        None => Ok(Arc::clone(column)),
    }
}
