//! Converts a query result to the instant vector that a rule evaluates: one value per label set.

use tricord_model::{Labels, SampleValue};
use tricord_promql::value::{QueryValue, SeriesColumn, is_absent};

use crate::error::QueryError;

/// One element of an instant vector: a label set and its value.
#[derive(Clone, Debug, PartialEq)]
pub struct VectorElement {
    /// The labels of the series.
    pub labels: Labels,
    /// The sample value, or [`STALE_NAN`](tricord_model::STALE_NAN) for a stale marker.
    pub value: SampleValue,
}

impl VectorElement {
    /// Creates a float sample.
    #[must_use]
    pub fn float(labels: Labels, value: f64) -> Self {
        Self { labels, value: SampleValue::Float(value) }
    }
}

/// Runs a PromQL query for an alert template at the evaluation time.
pub type TemplateQueryFn<'a> = &'a dyn Fn(&str) -> Result<Vec<VectorElement>, String>;

/// Returns the instant vector at one step of a query result. An instant query has only step 0; a range query
/// has one step per evaluation. A scalar becomes a sample without labels.
///
/// # Errors
/// If the value is neither a vector nor a scalar.
pub fn samples_at_step(value: &QueryValue, step: usize) -> Result<Vec<VectorElement>, QueryError> {
    match value {
        QueryValue::Scalar(values) => {
            let value = values.get(step).map(|value| VectorElement::float(Labels::empty(), *value));
            Ok(value.into_iter().collect())
        }
        QueryValue::Vector(columns) => {
            Ok(columns.iter().filter_map(|column| column_sample(column, step)).collect())
        }
        QueryValue::String(_) | QueryValue::Matrix(_) => {
            Err(QueryError("a rule expression must return an instant vector or a scalar".to_owned()))
        }
    }
}

fn column_sample(column: &SeriesColumn, step: usize) -> Option<VectorElement> {
    let value = match column.histogram_at(step) {
        Some(histogram) => SampleValue::Histogram(histogram.clone()),
        None => SampleValue::Float(column.floats.get(step).copied().filter(|value| !is_absent(*value))?),
    };
    Some(VectorElement { labels: column.labels.clone(), value })
}

#[cfg(test)]
mod tests {
    use super::*;
    use tricord_promql::value::ABSENT;

    #[test]
    fn extracts_each_step_of_a_range_result() {
        let labels = Labels::from_pairs([("a", "1")]);
        let column = SeriesColumn {
            labels: labels.clone(),
            drop_name: false,
            floats: vec![1.0, ABSENT],
            histograms: vec![],
        };
        let value = QueryValue::Vector(vec![column]);
        assert_eq!(samples_at_step(&value, 0), Ok(vec![VectorElement::float(labels, 1.0)]));
        assert_eq!(samples_at_step(&value, 1), Ok(vec![]));
        let scalar = QueryValue::Scalar(vec![3.0]);
        assert_eq!(samples_at_step(&scalar, 0), Ok(vec![VectorElement::float(Labels::empty(), 3.0)]));
        assert!(samples_at_step(&QueryValue::String("a".to_owned()), 0).is_err());
    }
}
