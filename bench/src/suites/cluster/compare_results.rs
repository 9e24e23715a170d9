//! Checks whether two servers return the same result for a query.

use anyhow::Result;
use serde_json::Value;
use tricord_testkit::Client;

use crate::queries::Query;

/// Maximum relative difference between two values that is treated as a floating-point rounding error.
const ROUNDING: f64 = 1e-9;

/// The outcome of comparing two results, ordered from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Likeness {
    Equal,
    Rounded,
    Different,
}

impl Likeness {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Equal => "equal",
            Self::Rounded => "equal but for rounding",
            Self::Different => "DIFFERENT",
        }
    }
}

/// Runs a query on both servers, and compares all labels, timestamps and values. The order of series is
/// ignored.
///
/// # Errors
/// Fails if the query fails on either server.
pub(super) async fn compare(one: &Client, other: &Client, query: &Query) -> Result<Likeness> {
    let parameters: Vec<_> = query.parameters.iter().map(|(name, value)| (*name, value.as_str())).collect();
    let answer = async |client: &Client| {
        let mut data = client.get(query.path, &parameters).await?.success()?.json()?["data"].take();
        if let Some(series) = data.get_mut("result").and_then(Value::as_array_mut) {
            series.sort_by_cached_key(|series| series["metric"].to_string());
        }
        anyhow::Ok(data)
    };
    Ok(likeness(&answer(one).await?, &answer(other).await?))
}

fn likeness(one: &Value, other: &Value) -> Likeness {
    if one == other {
        return Likeness::Equal;
    }
    if let Some(((time, one), (other_time, other))) = point(one).zip(point(other)) {
        let is_near = time == other_time && (one - other).abs() <= ROUNDING * one.abs().min(other.abs());
        return if is_near { Likeness::Rounded } else { Likeness::Different };
    }
    let worst = match (one, other) {
        (Value::Array(one), Value::Array(other)) if one.len() == other.len() => {
            one.iter().zip(other).map(|(one, other)| likeness(one, other)).max()
        }
        (Value::Object(one), Value::Object(fields)) if one.len() == fields.len() => {
            one.iter().map(|(key, one)| likeness(one, &other[key])).max()
        }
        _ => None,
    };
    worst.unwrap_or(Likeness::Different)
}

/// Parses a `[timestamp, "value"]` pair. Returns `None` for other JSON and for non-finite values.
fn point(value: &Value) -> Option<(f64, f64)> {
    let number = value[1].as_str()?.parse::<f64>().ok().filter(|number| number.is_finite());
    value[0].as_f64().zip(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_digits_of_a_value_may_differ() {
        let series = |le: &str, time: i64, value: &str| serde_json::json!({ "metric": { "le": le }, "values": [[time, value]] });
        let with = |le, time, value| likeness(&series("1", 15, "0.3"), &series(le, time, value));
        assert_eq!(with("1", 15, "0.3"), Likeness::Equal);
        assert_eq!(with("1", 15, "0.30000000000000004"), Likeness::Rounded);
        for (le, time, value) in [("1.0", 15, "0.3"), ("1", 30, "0.3"), ("1", 15, "0.31"), ("1", 15, "+Inf")]
        {
            assert_eq!(with(le, time, value), Likeness::Different);
        }
    }
}
