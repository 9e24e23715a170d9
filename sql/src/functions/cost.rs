//! Upper bounds for the cost of the scalar functions that amplify their input.
//!
//! Costs are floats, so that products of user-supplied numbers cannot overflow.

use std::ops::Range;

use datafusion::arrow::array::{Array, ArrayRef, AsArray, OffsetSizeTrait};
use datafusion::arrow::datatypes::{DataType, Int64Type};
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::ColumnarValue;

use super::series::series_length;

/// The name of the identity function that caps the result of `||`.
pub const SIZE_CHECK: &str = "check_size";

/// The bytes counted for each list element in addition to its contents.
const ELEMENT_BYTES: f64 = 16.0;
/// The bytes assumed for a formatted number, or for each byte of a time format.
const FORMATTED_BYTES: f64 = 32.0;

/// Computes an upper bound for the cost of one row.
#[derive(Clone, Copy, Debug)]
pub(super) enum Cost {
    /// The size of the result in bytes.
    Bytes(fn(&ArgumentRow<'_>) -> f64),
    /// The number of comparisons, for functions that take quadratic time.
    Comparisons(fn(&ArgumentRow<'_>) -> f64),
    /// The result is a copy of the first argument, which is charged but has no cap.
    Copy,
}

/// Returns the cost of the function with this name, or `None` if it needs no cap.
pub(super) fn function_cost(name: &str) -> Option<Cost> {
    Some(match name {
        SIZE_CHECK | "concat" | "overlay" | "map" => Cost::Bytes(|row| row.total_size()),
        "make_array" | "array_append" | "array_prepend" | "array_concat" | "array_union" => {
            Cost::Bytes(|row| row.total_size() + row.argument_count() * ELEMENT_BYTES)
        }
        "concat_ws" => Cost::Bytes(|row| row.total_size() + row.argument_count() * row.size(0)),
        "repeat" => Cost::Bytes(|row| row.size(0) * row.count(1)),
        "lpad" | "rpad" => Cost::Bytes(|row| {
            let character_bytes = if row.text(0).is_ascii() && row.text(2).is_ascii() { 1.0 } else { 4.0 };
            row.count(1) * character_bytes
        }),
        "replace" => Cost::Bytes(|row| {
            let growth = row.size(2) - row.size(1);
            row.size(0) + if growth > 0.0 { growth * row.occurrences(0, row.text(1)) } else { 0.0 }
        }),
        "regexp_replace" => Cost::Bytes(|row| {
            let matches = if row.text(3).contains('g') { row.size(0) + 1.0 } else { 1.0 };
            // Matches do not overlap, so each group reference copies the input at most once.
            let references = row.occurrences(2, "\\");
            row.size(0) * (1.0 + references) + matches * row.size(2)
        }),
        "regexp_match" => Cost::Bytes(|row| row.occurrences(1, "(").max(1.0) * (row.size(0) + ELEMENT_BYTES)),
        "to_char" => Cost::Bytes(|row| row.size(1) * FORMATTED_BYTES),
        "string_to_array" => {
            Cost::Bytes(|row| row.size(0) + (row.occurrences(0, row.text(1)) + 1.0) * ELEMENT_BYTES)
        }
        "json_keys" | "json_values" | "json_value_texts" | "json_array_elements" | "json_array_texts" => {
            Cost::Bytes(|row| row.size(0) + (row.occurrences(0, ",") + 1.0) * ELEMENT_BYTES)
        }
        "jsonb_pretty" => Cost::Bytes(|row| {
            let containers = row.occurrences(0, "[") + row.occurrences(0, "{");
            // A line is indented by 4 bytes for each of at most 100 levels.
            row.size(0) + (row.occurrences(0, ",") + 2.0 * containers) * 4.0 * containers.min(100.0)
        }),
        "array_to_string" => {
            Cost::Bytes(|row| row.size(0) + row.elements(0) * (row.size(1) + row.size(2) + FORMATTED_BYTES))
        }
        "array_repeat" => Cost::Bytes(|row| (row.size(0) + ELEMENT_BYTES) * row.count(1)),
        "array_resize" => Cost::Bytes(|row| row.size(0) + (row.size(2) + ELEMENT_BYTES) * row.count(1)),
        "array_replace" => Cost::Bytes(|row| row.size(0) + row.size(2)),
        "array_replace_n" | "array_replace_all" => {
            Cost::Bytes(|row| row.size(0) + row.elements(0) * row.size(2))
        }
        "range" => Cost::Bytes(|row| series_length(&row.values(), false) * ELEMENT_BYTES),
        "generate_series" => Cost::Bytes(|row| series_length(&row.values(), true) * ELEMENT_BYTES),
        "levenshtein" | "btrim" | "ltrim" | "rtrim" => Cost::Comparisons(|row| row.size(0) * row.size(1)),
        "array_has_all" | "array_has_any" => Cost::Comparisons(|row| row.elements(0) * row.elements(1)),
        "jsonb_contains" => Cost::Comparisons(|row| row.occurrences(0, ",") * row.occurrences(1, ",")),
        "jsonb_delete" | "jsonb_exists_all" | "jsonb_exists_any" => {
            Cost::Comparisons(|row| row.occurrences(0, ",") * row.elements(1))
        }
        "initcap" | "lower" | "reverse" | "translate" | "upper" | "array_reverse" | "array_sort" => {
            Cost::Copy
        }
        _ => return None,
    })
}

/// One argument of a call, for all rows of a batch.
pub(super) struct Argument {
    array: ArrayRef,
    /// Set for a constant, whose array has one row.
    constant_size: Option<f64>,
}

impl Argument {
    pub(super) fn new(value: &ColumnarValue) -> Result<Self> {
        match value {
            ColumnarValue::Array(array) => Ok(Self { array: ArrayRef::clone(array), constant_size: None }),
            ColumnarValue::Scalar(value) => Self::from_constant(value),
        }
    }

    pub(super) fn from_constant(value: &ScalarValue) -> Result<Self> {
        let array = value.to_array()?;
        Ok(Self { constant_size: Some(logical_size(array.as_ref(), 0..1)), array })
    }
}

/// The arguments of a call in one row. An omitted argument counts as empty.
pub(super) struct ArgumentRow<'a> {
    pub(super) arguments: &'a [Argument],
    pub(super) row: usize,
}

impl ArgumentRow<'_> {
    /// Returns the array and the position in it of an argument that is not NULL.
    fn locate(&self, index: usize) -> Option<(&ArrayRef, usize)> {
        let argument = self.arguments.get(index)?;
        let row = if argument.constant_size.is_some() { 0 } else { self.row };
        argument.array.is_valid(row).then_some((&argument.array, row))
    }

    fn argument_count(&self) -> f64 {
        self.arguments.len() as f64
    }

    fn size(&self, index: usize) -> f64 {
        let Some(Argument { array, constant_size }) = self.arguments.get(index) else { return 0.0 };
        constant_size.unwrap_or_else(|| logical_size(array.as_ref(), self.row..self.row + 1))
    }

    fn total_size(&self) -> f64 {
        (0..self.arguments.len()).map(|index| self.size(index)).sum()
    }

    /// Returns an upper bound for the number of elements in a list, including those of nested lists.
    fn elements(&self, index: usize) -> f64 {
        self.size(index) / ELEMENT_BYTES
    }

    /// Returns an integer argument, or 0 if it is negative or NULL.
    fn count(&self, index: usize) -> f64 {
        let count = self.locate(index).and_then(|(array, row)| match array.as_primitive_opt::<Int64Type>() {
            Some(counts) => Some(counts.value(row) as f64),
            None => ScalarValue::try_from_array(array.as_ref(), row).ok()?.to_string().parse::<f64>().ok(),
        });
        count.unwrap_or(0.0).max(0.0)
    }

    fn text(&self, index: usize) -> &str {
        let Some((array, row)) = self.locate(index) else { return "" };
        match array.data_type() {
            DataType::Utf8View => array.as_string_view().value(row),
            DataType::Utf8 => array.as_string::<i32>().value(row),
            DataType::LargeUtf8 => array.as_string::<i64>().value(row),
            _ => "",
        }
    }

    fn occurrences(&self, index: usize, pattern: &str) -> f64 {
        self.text(index).matches(pattern).count() as f64
    }

    fn values(&self) -> Vec<ScalarValue> {
        let value = |index| {
            let (array, row) = self.locate(index)?;
            ScalarValue::try_from_array(array.as_ref(), row).ok()
        };
        (0..self.arguments.len()).map(|index| value(index).unwrap_or(ScalarValue::Null)).collect()
    }
}

/// Returns the bytes that a copy of these rows needs, even if the rows share their buffers.
#[must_use]
pub fn logical_size(array: &dyn Array, rows: Range<usize>) -> f64 {
    fn span<O: OffsetSizeTrait>(offsets: &[O], rows: Range<usize>) -> Range<usize> {
        offsets[rows.start].as_usize()..offsets[rows.end].as_usize()
    }
    fn list_size(values: &dyn Array, elements: Range<usize>) -> f64 {
        elements.len() as f64 * ELEMENT_BYTES + logical_size(values, elements)
    }
    // The low 32 bits of a view are the length.
    let view_size = |views: &[u128]| views.iter().map(|view| f64::from(*view as u32)).sum::<f64>();
    match array.data_type() {
        DataType::Null | DataType::Boolean => rows.len() as f64,
        DataType::Utf8View => view_size(&array.as_string_view().views()[rows]),
        DataType::BinaryView => view_size(&array.as_binary_view().views()[rows]),
        DataType::Utf8 => span(array.as_string::<i32>().value_offsets(), rows).len() as f64,
        DataType::LargeUtf8 => span(array.as_string::<i64>().value_offsets(), rows).len() as f64,
        DataType::Binary => span(array.as_binary::<i32>().value_offsets(), rows).len() as f64,
        DataType::List(_) => {
            let list = array.as_list::<i32>();
            list_size(list.values().as_ref(), span(list.value_offsets(), rows))
        }
        DataType::LargeList(_) => {
            let list = array.as_list::<i64>();
            list_size(list.values().as_ref(), span(list.value_offsets(), rows))
        }
        DataType::Map(..) => list_size(array.as_map().entries(), span(array.as_map().value_offsets(), rows)),
        DataType::Struct(_) => {
            array.as_struct().columns().iter().map(|field| logical_size(field.as_ref(), rows.clone())).sum()
        }
        other => match other.primitive_width() {
            Some(width) => (width * rows.len()) as f64,
            None => {
                let data = array.slice(rows.start, rows.len()).to_data();
                data.get_slice_memory_size().unwrap_or(usize::MAX) as f64
            }
        },
    }
}
