//! Maps the columns of the metric tables to labels, and conditions on them to matchers.

use tricord_fragment::sql::{ScanColumn, ScanCondition, TableColumn, ValueTest};
use tricord_model::{METRIC_NAME, MatchOp, Matcher, escape_regexp};

/// Longer lists of values are not converted to a regular expression.
const MAX_MATCHER_VALUES: usize = 1024;

/// Returns the name of the label that is the value of a column, if there is one.
#[must_use]
pub fn label_name(column: &ScanColumn) -> Option<&str> {
    match column {
        ScanColumn::Table(TableColumn::Name) => Some(METRIC_NAME),
        ScanColumn::Table(column @ (TableColumn::Job | TableColumn::Instance)) => Some(column.as_str()),
        ScanColumn::Member(TableColumn::Labels, name) if name != METRIC_NAME => Some(name.as_str()),
        _ => None,
    }
}

/// Converts the conditions on labels to matchers. A condition is omitted if its matcher would be too large.
#[must_use]
pub fn matchers(conditions: &[ScanCondition]) -> Vec<Matcher> {
    let matchers = conditions.iter().filter_map(|condition| {
        let name = label_name(&condition.column)?;
        let pattern = match &condition.test {
            ValueTest::Contains(text) => format!(".*{}.*", escape_regexp(text)),
            ValueTest::OneOf(values) => {
                // No label has an empty value, and a matcher for it would select series without the label.
                let values: Vec<&String> = values.iter().filter(|value| !value.is_empty()).collect();
                match values.as_slice() {
                    [] => return Matcher::new(name, MatchOp::NotRegex, ".*").ok(),
                    [value] => return Some(Matcher::equal(name, value)),
                    _ if values.len() > MAX_MATCHER_VALUES => return None,
                    _ => values.iter().map(|value| escape_regexp(value)).collect::<Vec<_>>().join("|"),
                }
            }
        };
        Matcher::new(name, MatchOp::Regex, &pattern).ok()
    });
    matchers.collect()
}
