//! Metric schema labels (`__name__`, `__type__` and `__unit__`), which are dropped when an operation changes
//! the meaning of the values.

use tricord_model::{Labels, METRIC_NAME};

use crate::value::SeriesColumn;

/// Returns whether `name` is the label for the metric name, type or unit.
#[must_use]
pub fn is_metric_schema_label(name: &str) -> bool {
    name == METRIC_NAME || name == "__type__" || name == "__unit__"
}

/// Returns `labels` without the metric name, type and unit.
#[must_use]
pub fn drop_metric_schema(labels: &Labels) -> Labels {
    labels.filtered(|name| !is_metric_schema_label(name))
}

/// Drops the column's metric schema labels. If `delayed_name_removal` is set, only marks them for removal at
/// the end of the query.
pub(crate) fn drop_name(column: &mut SeriesColumn, delayed_name_removal: bool) {
    column.drop_name = true;
    if !delayed_name_removal {
        column.labels = drop_metric_schema(&column.labels);
    }
}
