//! Converts a syntax tree to the JSON format of Prometheus' `/api/v1/parse_query`.

use serde_json::{Value, json};
use tricord_model::text;

use crate::ast::{
    AtModifier, Binary, Cardinality, Duration, DurationExpr, Expr, ExprKind, NumberLiteral, RangeMode,
    UnaryOp, VectorSelector,
};

/// Converts `expr` to JSON. Durations are in milliseconds. A duration expression is reported as 0, with its
/// tree in a separate field such as `rangeExpr`.
#[must_use]
pub fn to_json(expr: &Expr) -> Value {
    match &expr.kind {
        ExprKind::Number(number) => json!({"type": "numberLiteral", "val": text::format_float(number.value)}),
        ExprKind::String(value) => json!({"type": "stringLiteral", "val": value}),
        ExprKind::Paren(inner) => json!({"type": "parenExpr", "expr": to_json(inner)}),
        ExprKind::Unary(op, inner) => json!({"type": "unaryExpr", "op": op.as_str(), "expr": to_json(inner)}),
        ExprKind::Binary(binary) => binary_json(binary),
        ExprKind::Aggregate(aggregate) => json!({
            "type": "aggregation",
            "op": aggregate.op.as_str(),
            "expr": to_json(&aggregate.expr),
            "param": aggregate.param.as_ref().map(to_json),
            "grouping": aggregate.grouping.labels,
            "without": aggregate.grouping.without,
        }),
        ExprKind::Call(call) => {
            let signature = call.func.signature();
            json!({
                "type": "call",
                "func": {
                    "name": signature.name,
                    "argTypes": signature.args.iter().map(|t| t.as_str()).collect::<Vec<_>>(),
                    "variadic": signature.variadic,
                    "returnType": signature.returns.as_str(),
                },
                "args": call.args.iter().map(to_json).collect::<Vec<_>>(),
            })
        }
        ExprKind::VectorSelector(selector) => selector_json(selector, "vectorSelector"),
        ExprKind::MatrixSelector(matrix) => {
            let mut value = selector_json(&matrix.selector, "matrixSelector");
            value["range"] = constant_ms(&matrix.range).into();
            value["rangeExpr"] = duration_expr_or_null(&matrix.range);
            value
        }
        ExprKind::Remote(remote) => json!({"type": "remote", "id": remote.id}),
        ExprKind::Subquery(subquery) => {
            let (timestamp, start_or_end) = at_json(subquery.at);
            json!({
                "type": "subquery",
                "expr": to_json(&subquery.expr),
                "range": constant_ms(&subquery.range),
                "rangeExpr": duration_expr_or_null(&subquery.range),
                "offset": constant_ms(&subquery.offset),
                "offsetExpr": duration_expr_or_null(&subquery.offset),
                "step": subquery.step.as_ref().map_or(0, constant_ms),
                "stepExpr": subquery.step.as_ref().map(duration_expr_or_null),
                "timestamp": timestamp,
                "startOrEnd": start_or_end,
            })
        }
    }
}

fn binary_json(binary: &Binary) -> Value {
    let matching = binary.matching.as_ref().map(|matching| {
        let card = match matching.card {
            Cardinality::OneToOne => "one-to-one",
            Cardinality::ManyToOne => "many-to-one",
            Cardinality::OneToMany => "one-to-many",
            Cardinality::ManyToMany => "many-to-many",
        };
        json!({
            "card": card,
            "labels": matching.labels,
            "on": matching.on,
            "include": matching.include,
            "fillValues": {"lhs": matching.fill_left, "rhs": matching.fill_right},
        })
    });
    json!({
        "type": "binaryExpr",
        "op": binary.op.as_str(),
        "lhs": to_json(&binary.lhs),
        "rhs": to_json(&binary.rhs),
        "matching": matching,
        "bool": binary.return_bool,
    })
}

fn selector_json(selector: &VectorSelector, kind: &str) -> Value {
    let (timestamp, start_or_end) = at_json(selector.at);
    let matchers: Vec<_> = selector
        .matchers
        .iter()
        .map(|m| json!({"name": m.name, "value": m.value, "type": m.op.as_str()}))
        .collect();
    json!({
        "type": kind,
        "name": selector.name,
        "offset": constant_ms(&selector.offset),
        "offsetExpr": duration_expr_or_null(&selector.offset),
        "matchers": matchers,
        "timestamp": timestamp,
        "startOrEnd": start_or_end,
        "anchored": selector.mode == RangeMode::Anchored,
        "smoothed": selector.mode == RangeMode::Smoothed,
    })
}

fn constant_ms(duration: &Duration) -> i64 {
    match duration {
        Duration::Constant(ms) => *ms,
        Duration::Expr(_) => 0,
    }
}

/// Returns the tree of a duration expression, or `null` for a constant.
fn duration_expr_or_null(duration: &Duration) -> Value {
    match duration {
        Duration::Constant(_) => Value::Null,
        Duration::Expr(expr) => duration_json(expr),
    }
}

fn duration_json(expr: &DurationExpr) -> Value {
    let node = |op: &str, lhs: Value, rhs: Value| json!({"type": "durationExpr", "op": op, "lhs": lhs, "rhs": rhs, "wrapped": false});
    match expr {
        DurationExpr::Number(NumberLiteral { value, duration }) => {
            json!({"type": "numberLiteral", "val": text::format_float(*value), "duration": duration})
        }
        DurationExpr::Step => node("step", Value::Null, Value::Null),
        DurationExpr::Range => node("range", Value::Null, Value::Null),
        DurationExpr::MinOf(a, b) => node("min_of", duration_json(a), duration_json(b)),
        DurationExpr::MaxOf(a, b) => node("max_of", duration_json(a), duration_json(b)),
        DurationExpr::Binary(op, a, b) => node(op.as_str(), duration_json(a), duration_json(b)),
        // The API omits a unary plus.
        DurationExpr::Unary(UnaryOp::Plus, inner) => duration_json(inner),
        DurationExpr::Unary(UnaryOp::Minus, inner) => node("-", Value::Null, duration_json(inner)),
        // Parentheses become the `wrapped` flag of the inner node. A number has no such flag, so it is
        // wrapped in a unary plus.
        DurationExpr::Paren(inner) => {
            let mut value = match **inner {
                DurationExpr::Number(_) => node("+", Value::Null, duration_json(inner)),
                _ => duration_json(inner),
            };
            value["wrapped"] = true.into();
            value
        }
    }
}

fn at_json(at: Option<AtModifier>) -> (Option<i64>, Option<&'static str>) {
    match at {
        None => (None, None),
        Some(AtModifier::Time(ms)) => (Some(ms), None),
        Some(AtModifier::Start) => (None, Some("start")),
        Some(AtModifier::End) => (None, Some("end")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parser::parse;

    #[track_caller]
    fn check(query: &str, expected: Value) {
        assert_eq!(to_json(&parse(query, &Default::default()).unwrap()), expected);
    }

    #[test]
    fn matches_parse_query_format() {
        let selector = json!({
            "type": "matrixSelector", "name": "m", "range": 300_000, "rangeExpr": null, "offset": 60_000,
            "offsetExpr": null, "timestamp": 1500, "startOrEnd": null, "anchored": false, "smoothed": false,
            "matchers": [
                {"name": "a", "type": "=~", "value": "b|c"},
                {"name": "__name__", "type": "=", "value": "m"},
            ],
        });
        check(
            "sum by (x) (rate(m{a=~'b|c'}[5m] offset 1m @ 1.5))",
            json!({
                "type": "aggregation", "op": "sum", "param": null, "grouping": ["x"], "without": false,
                "expr": {
                    "type": "call", "args": [selector],
                    "func": {"name": "rate", "argTypes": ["matrix"], "variadic": 0, "returnType": "vector"},
                },
            }),
        );
    }

    #[test]
    fn scalar_operands_have_null_matching() {
        let two = json!({"type": "numberLiteral", "val": "2"});
        check(
            "2 > bool 2",
            json!({"type": "binaryExpr", "op": ">", "lhs": two, "rhs": two, "matching": null, "bool": true}),
        );
    }
    #[test]
    fn duration_expressions_are_nested_nodes() {
        let number =
            |val: &str, duration: bool| json!({"type": "numberLiteral", "val": val, "duration": duration});
        let node = |op: &str, lhs: Value, rhs: Value, wrapped: bool| json!({"type": "durationExpr", "op": op, "lhs": lhs, "rhs": rhs, "wrapped": wrapped});
        let null = Value::Null;
        let json_field =
            |query: &str, key: &str| to_json(&parse(query, &Default::default()).unwrap())[key].clone();
        assert_eq!(json_field("m[5m]", "rangeExpr"), null);
        assert_eq!(
            json_field("m[5m+60]", "rangeExpr"),
            node("+", number("300", true), number("60", false), false)
        );
        assert_eq!(json_field("m[5m+60]", "range"), json!(0));
        assert_eq!(
            json_field("m[5m] offset (10m/2)", "offsetExpr"),
            node("/", number("600", true), number("2", false), true)
        );
        assert_eq!(
            json_field("m[max_of(step(), -(range()))]", "rangeExpr"),
            node(
                "max_of",
                node("step", null.clone(), null.clone(), false),
                node("-", null.clone(), node("range", null.clone(), null.clone(), true), false),
                false
            )
        );
        assert_eq!(json_field("m[(5m)]", "rangeExpr"), node("+", null.clone(), number("300", true), true));
        assert_eq!(
            json_field("m offset +(5m+1s)", "offsetExpr"),
            node("+", number("300", true), number("1", true), true)
        );
        let subquery = "m[5m*2:min_of(1m, 2m)] offset -step()";
        assert_eq!(
            json_field(subquery, "rangeExpr"),
            node("*", number("300", true), number("2", false), false)
        );
        assert_eq!(
            json_field(subquery, "stepExpr"),
            node("min_of", number("60", true), number("120", true), false)
        );
        let step = node("step", null.clone(), null.clone(), false);
        assert_eq!(json_field(subquery, "offsetExpr"), node("-", null.clone(), step, false));
        assert_eq!(json_field("m[5m:]", "stepExpr"), null);
    }
}
