//! Adds the name of a federation member to the rows of a scan, as a member of `resource` or `labels`.

use std::collections::{BTreeMap, HashMap};

use datafusion::arrow::array::{ArrayRef, AsArray, StringViewArray, UInt32Array};
use datafusion::arrow::compute::kernels::zip::zip;
use datafusion::arrow::compute::{cast, is_not_null, take};
use datafusion::arrow::error::ArrowError;
use serde_json::value::{RawValue, to_raw_value};
use tricord_fragment::sql::{ScanColumn, SqlFragment, TableColumn};
use tricord_wire::Error;

use crate::rows::RowBlock;
use crate::schema::{TEXT, column_type};

const LABEL: &str = "__cluster__";
/// The name under which a stored label appears, unless it is kept.
const RENAMED_LABEL: &str = "original___cluster__";

/// The label that the rows of a fragment get.
pub(super) struct ClusterLabel {
    column: TableColumn,
    value: String,
    keeps_stored: bool,
}

impl ClusterLabel {
    pub(super) fn from_fragment(fragment: &SqlFragment) -> Option<Self> {
        (!fragment.cluster.is_empty()).then(|| Self {
            column: fragment.scan.table.cluster_column(),
            value: fragment.cluster.clone(),
            keeps_stored: fragment.keeps_stored_cluster,
        })
    }

    /// Returns a JSON object with the label. The keys stay sorted.
    fn add_to_object(&self, text: &str) -> Result<String, serde_json::Error> {
        let value = to_raw_value(&self.value)?;
        let mut members: BTreeMap<String, &RawValue> = serde_json::from_str(text)?;
        if let Some(stored) = members.insert(LABEL.to_owned(), &*value) {
            members.insert(if self.keeps_stored { LABEL } else { RENAMED_LABEL }.to_owned(), stored);
        }
        serde_json::to_string(&members)
    }

    /// Adds the label to each object of a column. Equal objects are rendered once.
    fn add_to_objects(&self, objects: &ArrayRef) -> Result<ArrayRef, ArrowError> {
        let objects = cast(objects, &TEXT)?;
        let mut positions: HashMap<&str, u32> = HashMap::new();
        let mut labeled = Vec::new();

        let indexes = objects.as_string_view().iter().map(|text| {
            *positions.entry(text.unwrap_or("{}")).or_insert_with_key(|text| {
                labeled.push(self.add_to_object(text).unwrap_or_else(|_| (*text).to_owned()));
                labeled.len() as u32 - 1
            })
        });
        let indexes = UInt32Array::from_iter_values(indexes);
        take(&StringViewArray::from_iter_values(labeled), &indexes, None)
    }
}

/// A block whose rows have the label.
pub(super) struct LabeledBlock<'a> {
    pub(super) block: &'a mut dyn RowBlock,
    pub(super) label: &'a ClusterLabel,
}

impl RowBlock for LabeledBlock<'_> {
    fn row_count(&self) -> usize {
        self.block.row_count()
    }

    fn column(&mut self, column: &ScanColumn, rows: Option<&[u32]>) -> Result<ArrayRef, Error> {
        let label = self.label;
        let stored = || ScanColumn::Member(label.column, LABEL.to_owned());

        let values = match column {
            ScanColumn::Table(name) if *name == label.column => {
                label.add_to_objects(&self.block.column(column, rows)?)
            }
            ScanColumn::Member(name, key) if *name == label.column && key == LABEL => {
                let count = rows.map_or(self.block.row_count(), <[u32]>::len);
                let names = take(
                    &StringViewArray::from(vec![label.value.as_str()]),
                    &UInt32Array::from(vec![0; count]),
                    None,
                );
                if label.keeps_stored {
                    coalesce(&self.block.column(column, rows)?, &names.map_err(Error::internal)?)
                } else {
                    names
                }
            }
            ScanColumn::Member(name, key)
                if *name == label.column && key == RENAMED_LABEL && !label.keeps_stored =>
            {
                coalesce(&self.block.column(&stored(), rows)?, &self.block.column(column, rows)?)
            }
            _ => return self.block.column(column, rows),
        };
        values.and_then(|values| cast(&values, &column_type(column))).map_err(Error::internal)
    }
}

fn coalesce(first: &ArrayRef, second: &ArrayRef) -> Result<ArrayRef, ArrowError> {
    zip(&is_not_null(first)?, &cast(first, &TEXT)?, &cast(second, &TEXT)?)
}
