//! Parses query responses and compares them.

use std::collections::BTreeMap;

use anyhow::{Context, Result, bail};
use serde_json::Value;
use tricord_promql::ast::Expr;
use tricord_promql::functions::Function;

use crate::json_comparison::json_approx_eq;

/// Allows for a different summation order, and for math libraries that round trigonometric functions
/// differently.
const RELATIVE_TOLERANCE: f64 = 1e-9;

/// Allows for the rounding error that remains when values in the thousands cancel out.
const ABSOLUTE_TOLERANCE: f64 = 1e-11;

/// The value of one point.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum PointValue {
    Float(f64),
    Histogram(Value),
}

type SeriesPoints = Vec<(i64, PointValue)>;

/// One server's response to a query.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum QueryOutcome {
    /// The result type and the series, in response order.
    Series(String, Vec<(String, SeriesPoints)>),
    String(String),
    /// The error type and message.
    Error(String, String),
}

impl QueryOutcome {
    pub(super) fn from_json(response: &Value) -> Result<Self> {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        if response["status"] == "error" {
            return Ok(Self::Error(text(&response["errorType"]), text(&response["error"])));
        }
        let (kind, result) = (text(&response["data"]["resultType"]), &response["data"]["result"]);
        match kind.as_str() {
            "string" => Ok(Self::String(text(&result[1]))),
            "scalar" => Ok(Self::Series(kind, vec![(String::new(), vec![parse_float_point(result)?])])),
            "vector" | "matrix" => {
                let list =
                    result.as_array().with_context(|| format!("result is not an array: {response}"))?;
                Ok(Self::Series(kind, list.iter().map(parse_series).collect::<Result<_>>()?))
            }
            _ => bail!("response has neither data nor an error: {response}"),
        }
    }
}

fn parse_series(series: &Value) -> Result<(String, SeriesPoints)> {
    let labels: BTreeMap<String, Value> = serde_json::from_value(series["metric"].clone())?;
    let pairs = |instant_key: &str, range_key: &str| {
        let range_pairs = series[range_key].as_array().into_iter().flatten();
        series.get(instant_key).into_iter().chain(range_pairs).cloned().collect::<Vec<_>>()
    };
    let mut points =
        pairs("value", "values").iter().map(parse_float_point).collect::<Result<SeriesPoints>>()?;
    for pair in pairs("histogram", "histograms") {
        points.push((parse_timestamp_ms(&pair)?, PointValue::Histogram(pair[1].clone())));
    }
    points.sort_by_key(|(t_ms, _)| *t_ms);
    Ok((format!("{labels:?}"), points))
}

fn parse_timestamp_ms(pair: &Value) -> Result<i64> {
    Ok((pair[0].as_f64().with_context(|| format!("no timestamp in {pair}"))? * 1000.0).round() as i64)
}

fn parse_float_point(pair: &Value) -> Result<(i64, PointValue)> {
    let text = pair[1].as_str().with_context(|| format!("no value in {pair}"))?;
    Ok((parse_timestamp_ms(pair)?, PointValue::Float(text.parse().with_context(|| text.to_owned())?)))
}

/// Describes how the two responses differ, or returns `None` if they match.
pub(super) fn describe_difference(
    expr: Option<&Expr>,
    ours: &QueryOutcome,
    theirs: &QueryOutcome,
) -> Option<String> {
    match (ours, theirs) {
        (QueryOutcome::Series(our_kind, our_series), QueryOutcome::Series(their_kind, their_series)) => {
            if our_kind != their_kind {
                return Some(format!("Tricord returned a {our_kind}, Prometheus a {their_kind}"));
            }
            let check_order = our_kind == "vector" && expr.is_some_and(is_sorted);
            diff_series(our_series, their_series, check_order)
        }
        (QueryOutcome::Error(our_kind, our_message), QueryOutcome::Error(their_kind, their_message)) => {
            let same =
                our_kind == their_kind && normalize_error(our_message) == normalize_error(their_message);
            (!same).then(|| {
                format!("Tricord: {our_kind}: {our_message}\n  Prometheus: {their_kind}: {their_message}")
            })
        }
        (QueryOutcome::Error(_, reason), _) => Some(format!("only Tricord rejects the query: {reason}")),
        (_, QueryOutcome::Error(_, reason)) => Some(format!("only Prometheus rejects the query: {reason}")),
        _ => (ours != theirs).then(|| format!("Tricord returned {ours:?}, Prometheus {theirs:?}")),
    }
}

/// Strips the parts of an error message that depend on series order or on the endpoint. Prometheus 2.42 names
/// the invalid parameter only for instant queries.
fn normalize_error(text: &str) -> &str {
    let text = text.strip_prefix("invalid parameter \"query\": ").unwrap_or(text);
    let stable_prefixes = ["found duplicate series for the match group", "multiple matches for labels"];
    stable_prefixes
        .iter()
        .find_map(|prefix| text.find(prefix).map(|offset| &text[..offset + prefix.len()]))
        .unwrap_or(text)
}

/// Whether the query defines the order of its result.
fn is_sorted(expr: &Expr) -> bool {
    match &expr.without_parens().kind {
        tricord_promql::ast::ExprKind::Call(call) => {
            matches!(call.func, Function::Sort | Function::SortDesc)
        }
        _ => false,
    }
}

fn diff_series(
    ours: &[(String, SeriesPoints)],
    theirs: &[(String, SeriesPoints)],
    check_order: bool,
) -> Option<String> {
    if check_order {
        // Series with equal values may appear in any order.
        let values = |list: &[(String, SeriesPoints)]| {
            list.iter().flat_map(|(_, points)| points.clone()).collect::<SeriesPoints>()
        };
        if diff_points(&values(ours), &values(theirs)).is_some() {
            return Some("sort order differs".to_owned());
        }
    }
    let by_labels = |list: &[(String, SeriesPoints)]| list.iter().cloned().collect::<BTreeMap<_, _>>();
    let (our_series, their_series) = (by_labels(ours), by_labels(theirs));
    if our_series.len() != ours.len() {
        return Some("Tricord returned a duplicate series".to_owned());
    }
    if let Some(extra) = our_series.keys().find(|labels| !their_series.contains_key(*labels)) {
        return Some(format!("series {extra} is only in Tricord's result"));
    }
    if let Some(missing) = their_series.keys().find(|labels| !our_series.contains_key(*labels)) {
        return Some(format!("series {missing} is only in Prometheus' result"));
    }
    our_series.iter().find_map(|(labels, points)| {
        diff_points(points, &their_series[labels]).map(|reason| format!("series {labels}: {reason}"))
    })
}

fn diff_points(ours: &SeriesPoints, theirs: &SeriesPoints) -> Option<String> {
    let times = |points: &SeriesPoints| points.iter().map(|(t_ms, _)| *t_ms).collect::<Vec<_>>();
    if times(ours) != times(theirs) {
        return Some(format!("Tricord has points at {:?}, Prometheus at {:?}", times(ours), times(theirs)));
    }
    let mut pairs = ours.iter().zip(theirs);
    let (our, their) = pairs.find(|((_, our), (_, their))| !points_match(our, their))?;
    Some(format!("Tricord has {our:?}, Prometheus has {their:?}"))
}

fn points_match(ours: &PointValue, theirs: &PointValue) -> bool {
    match (ours, theirs) {
        (PointValue::Float(our), PointValue::Float(their)) => approx_eq(*our, *their),
        (PointValue::Histogram(our), PointValue::Histogram(their)) => json_approx_eq(our, their, approx_eq),
        _ => false,
    }
}

pub(super) fn approx_eq(a: f64, b: f64) -> bool {
    (a.is_nan() && b.is_nan())
        || a == b
        || (a - b).abs() <= (RELATIVE_TOLERANCE * a.abs().max(b.abs())).max(ABSOLUTE_TOLERANCE)
}
