//! Checks whether two servers return the same result for a query.

use anyhow::Result;
use serde_json::Value;
use tricord_testkit::TestClient;

use crate::queries::MetricsQuery;

/// Maximum relative difference between two values that is treated as a floating-point rounding error.
const RELATIVE_TOLERANCE: f64 = 1e-9;

/// The outcome of comparing two results, ordered from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ResultMatch {
    Equal,
    WithinTolerance,
    Different,
}

impl ResultMatch {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Equal => "equal",
            Self::WithinTolerance => "equal except for rounding",
            Self::Different => "DIFFERENT",
        }
    }
}

/// Runs a query on both servers, and compares all labels, timestamps and values. The order of series is
/// ignored.
///
/// # Errors
/// Fails if the query fails on either server.
pub(super) async fn compare_query(
    left: &TestClient,
    right: &TestClient,
    query: &MetricsQuery,
) -> Result<ResultMatch> {
    let parameters: Vec<_> = query.parameters.iter().map(|(name, value)| (*name, value.as_str())).collect();
    let fetch_result = async |client: &TestClient| {
        let mut data = client.get(query.path, &parameters).await?.success()?.json()?["data"].take();
        if let Some(series) = data.get_mut("result").and_then(Value::as_array_mut) {
            series.sort_by_cached_key(|series| series["metric"].to_string());
        }
        anyhow::Ok(data)
    };
    Ok(compare_json(&fetch_result(left).await?, &fetch_result(right).await?))
}

fn compare_json(left: &Value, right: &Value) -> ResultMatch {
    if left == right {
        return ResultMatch::Equal;
    }
    if let Some(((time, left), (right_time, right))) = parse_sample(left).zip(parse_sample(right)) {
        let is_near =
            time == right_time && (left - right).abs() <= RELATIVE_TOLERANCE * left.abs().min(right.abs());
        return if is_near { ResultMatch::WithinTolerance } else { ResultMatch::Different };
    }
    let worst = match (left, right) {
        (Value::Array(left), Value::Array(right)) if left.len() == right.len() => {
            left.iter().zip(right).map(|(left, right)| compare_json(left, right)).max()
        }
        (Value::Object(left), Value::Object(right_fields)) if left.len() == right_fields.len() => {
            left.iter().map(|(key, left)| compare_json(left, &right[key])).max()
        }
        _ => None,
    };
    worst.unwrap_or(ResultMatch::Different)
}

/// Parses a `[timestamp, "value"]` pair. Returns `None` for other JSON and for non-finite values.
fn parse_sample(value: &Value) -> Option<(f64, f64)> {
    let number = value[1].as_str()?.parse::<f64>().ok().filter(|number| number.is_finite());
    value[0].as_f64().zip(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tolerates_only_rounding_differences() {
        let series = |le: &str, time: i64, value: &str| serde_json::json!({ "metric": { "le": le }, "values": [[time, value]] });
        let compare_with = |le, time, value| compare_json(&series("1", 15, "0.3"), &series(le, time, value));
        assert_eq!(compare_with("1", 15, "0.3"), ResultMatch::Equal);
        assert_eq!(compare_with("1", 15, "0.30000000000000004"), ResultMatch::WithinTolerance);
        for (le, time, value) in [("1.0", 15, "0.3"), ("1", 30, "0.3"), ("1", 15, "0.31"), ("1", 15, "+Inf")]
        {
            assert_eq!(compare_with(le, time, value), ResultMatch::Different);
        }
    }
}
