//! Converts a query result to the instant vector that a rule evaluates: one value per label set.

use tricord_model::{Labels, Value};
use tricord_promql::value::{Column, QueryValue, is_absent};

/// One element of an instant vector: a label set and its value.
#[derive(Clone, Debug, PartialEq)]
pub struct Element {
    /// The labels of the series.
    pub labels: Labels,
    /// The sample value, or [`STALE_NAN`](tricord_model::STALE_NAN) for a stale marker.
    pub value: Value,
}

impl Element {
    /// Creates a float sample.
    #[must_use]
    pub fn float(labels: Labels, value: f64) -> Self {
        Self { labels, value: Value::Float(value) }
    }
}

/// Runs a PromQL query for an alert template at the evaluation time.
pub type Query<'a> = &'a dyn Fn(&str) -> Result<Vec<Element>, String>;

/// Returns the instant vector at one step of a query result. An instant query has only step 0; a range query
/// has one step per evaluation. A scalar becomes a sample without labels.
///
/// # Errors
/// If the value is neither a vector nor a scalar.
pub fn elements_at(value: &QueryValue, step: usize) -> Result<Vec<Element>, String> {
    match value {
        QueryValue::Scalar(values) => {
            let value = values.get(step).map(|value| Element::float(Labels::empty(), *value));
            Ok(value.into_iter().collect())
        }
        QueryValue::Vector(columns) => {
            Ok(columns.iter().filter_map(|column| element(column, step)).collect())
        }
        QueryValue::String(_) | QueryValue::Matrix(_) => {
            Err("a rule needs a vector or a scalar, and its expression yields neither".to_owned())
        }
    }
}

fn element(column: &Column, step: usize) -> Option<Element> {
    let value = match column.histogram_at(step) {
        Some(histogram) => Value::Histogram(histogram.clone()),
        None => Value::Float(column.floats.get(step).copied().filter(|value| !is_absent(*value))?),
    };
    Some(Element { labels: column.labels.clone(), value })
}

#[cfg(test)]
mod tests {
    use super::*;
    use tricord_promql::value::ABSENT;

    #[test]
    fn each_step_of_a_range_is_a_result() {
        let labels = Labels::from_pairs([("a", "1")]);
        let column = Column {
            labels: labels.clone(),
            drop_name: false,
            floats: vec![1.0, ABSENT],
            histograms: vec![],
        };
        let value = QueryValue::Vector(vec![column]);
        assert_eq!(elements_at(&value, 0), Ok(vec![Element::float(labels, 1.0)]));
        assert_eq!(elements_at(&value, 1), Ok(vec![]));
        let scalar = QueryValue::Scalar(vec![3.0]);
        assert_eq!(elements_at(&scalar, 0), Ok(vec![Element::float(Labels::empty(), 3.0)]));
        assert!(elements_at(&QueryValue::String("a".to_owned()), 0).is_err());
    }
}
