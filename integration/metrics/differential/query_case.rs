//! A query with both servers' responses, and the predicates that known differences use to classify it.

use std::collections::{BTreeMap, BTreeSet};

use tricord_promql::ast::{BinaryOp, Call, Expr, ExprKind};
use tricord_promql::functions::Function;

use super::compare::{PointValue, QueryOutcome, approx_eq};
use super::servers::EvalTime;

/// A query with Tricord's response (`ours`) and Prometheus' response (`theirs`).
pub(super) struct QueryCase<'a> {
    pub(super) query: &'a str,
    /// The syntax tree, if Tricord can parse the query.
    pub(super) expr: Option<&'a Expr>,
    pub(super) time: EvalTime,
    pub(super) ours: &'a QueryOutcome,
    pub(super) theirs: &'a QueryOutcome,
}

/// A point that differs between Tricord (`ours`) and Prometheus (`theirs`). `None` means that the point is
/// missing.
pub(super) struct PointMismatch<'a> {
    pub(super) ours: Option<&'a PointValue>,
    pub(super) theirs: Option<&'a PointValue>,
}

impl PointMismatch<'_> {
    /// Returns both values if both are floats.
    pub(super) fn floats(&self) -> Option<(f64, f64)> {
        match (self.ours, self.theirs) {
            (Some(PointValue::Float(ours)), Some(PointValue::Float(theirs))) => Some((*ours, *theirs)),
            _ => None,
        }
    }

    /// Whether either point is a native histogram, or only Prometheus has a point. Prometheus 2.42 turns
    /// histograms into floats.
    pub(super) fn may_involve_histogram(&self) -> bool {
        !matches!((self.ours, self.theirs), (Some(PointValue::Float(_)), None | Some(PointValue::Float(_))))
    }

    /// Whether Prometheus has a float and Tricord has a histogram or no point.
    pub(super) fn is_float_only_in_prometheus(&self) -> bool {
        matches!(self.theirs, Some(PointValue::Float(_))) && !matches!(self.ours, Some(PointValue::Float(_)))
    }
}

type PointsByKey<'a> = BTreeMap<(&'a str, i64), &'a PointValue>;

impl QueryCase<'_> {
    pub(super) fn has_node(&self, predicate: impl Fn(&ExprKind) -> bool) -> bool {
        self.count_nodes(predicate) > 0
    }

    /// Counts the nodes of the syntax tree that satisfy `predicate`.
    pub(super) fn count_nodes(&self, predicate: impl Fn(&ExprKind) -> bool) -> usize {
        let mut found = 0;
        if let Some(expr) = self.expr {
            expr.walk(&mut |node| found += usize::from(predicate(&node.kind)));
        }
        found
    }

    /// Whether the outermost operation of the query satisfies `predicate`.
    pub(super) fn has_root(&self, predicate: impl Fn(&ExprKind) -> bool) -> bool {
        self.expr.is_some_and(|expr| predicate(&expr.without_parens().kind))
    }

    pub(super) fn has_operator(&self, op: BinaryOp) -> bool {
        self.has_node(|kind| matches!(kind, ExprKind::Binary(binary) if binary.op == op))
    }

    /// Returns the points that differ, or `None` unless both servers returned series. Histograms always count
    /// as different.
    fn mismatches(&self) -> Option<Vec<PointMismatch<'_>>> {
        let (ours, theirs) = (index_points(self.ours)?, index_points(self.theirs)?);
        let keys: BTreeSet<_> = ours.keys().chain(theirs.keys()).collect();
        let pairs = keys.into_iter().map(|key| (ours.get(key).copied(), theirs.get(key).copied()));
        let differs = |(ours, theirs): &(Option<&PointValue>, Option<&PointValue>)| match (ours, theirs) {
            (Some(PointValue::Float(ours)), Some(PointValue::Float(theirs))) => !approx_eq(*ours, *theirs),
            _ => true,
        };
        Some(pairs.filter(differs).map(|(ours, theirs)| PointMismatch { ours, theirs }).collect())
    }

    /// Whether both servers returned series and every differing point satisfies `predicate`.
    pub(super) fn all_mismatches_satisfy(&self, predicate: impl Fn(&PointMismatch<'_>) -> bool) -> bool {
        self.mismatches().is_some_and(|items| items.iter().all(predicate))
    }

    /// Whether Tricord returned an empty result.
    pub(super) fn has_no_series(&self) -> bool {
        matches!(self.ours, QueryOutcome::Series(_, series) if series.is_empty())
    }

    /// Whether the results are equal except for metric names.
    pub(super) fn is_equal_ignoring_names(&self) -> bool {
        let points_without_names = |outcome: &QueryOutcome| {
            let QueryOutcome::Series(_, series) = outcome else { return None };
            let points = |(labels, points): &(String, Vec<(i64, PointValue)>)| {
                let labels = without_name(labels);
                points
                    .iter()
                    .map(|(t_ms, point)| ((labels.clone(), *t_ms), point.clone()))
                    .collect::<Vec<_>>()
            };
            Some(series.iter().flat_map(points).collect::<Vec<_>>())
        };
        let (Some(mut ours), Some(mut theirs)) =
            (points_without_names(self.ours), points_without_names(self.theirs))
        else {
            return false;
        };
        let by_key = |a: &((String, i64), PointValue), b: &((String, i64), PointValue)| {
            a.0.cmp(&b.0).then_with(|| sort_key(&a.1).total_cmp(&sort_key(&b.1)))
        };
        ours.sort_by(by_key);
        theirs.sort_by(by_key);
        ours.len() == theirs.len()
            && ours.iter().zip(&theirs).all(|(a, b)| a.0 == b.0 && points_match(&a.1, &b.1))
    }

    /// Whether the results have the same values at each timestamp, regardless of their series.
    pub(super) fn is_equal_ignoring_labels(&self) -> bool {
        let values = |outcome: &QueryOutcome| {
            let QueryOutcome::Series(_, series) = outcome else { return None };
            let mut items: Vec<(i64, PointValue)> =
                series.iter().flat_map(|(_, points)| points.clone()).collect();
            items.sort_by(|a, b| a.0.cmp(&b.0).then_with(|| sort_key(&a.1).total_cmp(&sort_key(&b.1))));
            Some(items)
        };
        let (Some(ours), Some(theirs)) = (values(self.ours), values(self.theirs)) else { return false };
        ours.len() == theirs.len()
            && ours.iter().zip(&theirs).all(|(a, b)| a.0 == b.0 && points_match(&a.1, &b.1))
    }

    /// Whether each server rejects the query with a message that contains one of its patterns.
    pub(super) fn both_reject(&self, our_patterns: &[&str], their_patterns: &[&str]) -> bool {
        self.tricord_rejects(our_patterns) && self.prometheus_rejects(their_patterns)
    }

    /// Whether Tricord rejects the query with a message that contains one of `patterns`.
    pub(super) fn tricord_rejects(&self, patterns: &[&str]) -> bool {
        is_error_containing(self.ours, patterns)
    }

    /// Whether Prometheus rejects the query with a message that contains one of `patterns`.
    pub(super) fn prometheus_rejects(&self, patterns: &[&str]) -> bool {
        is_error_containing(self.theirs, patterns)
    }

    /// Whether Prometheus rejects the query and Tricord parses at least as much of it, as expected for syntax
    /// added after 2.42.
    pub(super) fn tricord_parses_further(&self) -> bool {
        match (self.ours, self.theirs) {
            (QueryOutcome::Error(_, our_message), QueryOutcome::Error(_, their_message)) => {
                match (error_position(our_message), error_position(their_message)) {
                    (Some(our_position), Some(their_position)) => {
                        our_position >= their_position || is_semantic_error(our_message)
                    }
                    // An error without a position comes from evaluation, so parsing succeeded.
                    (None, Some(_)) => true,
                    _ => false,
                }
            }
            (_, theirs) => matches!(theirs, QueryOutcome::Error(..)),
        }
    }
}

fn is_error_containing(outcome: &QueryOutcome, patterns: &[&str]) -> bool {
    matches!(outcome, QueryOutcome::Error(_, message) if patterns.iter().any(|pattern| message.contains(pattern)))
}

/// Whether an error comes from a semantic check. The parser has then read past the reported position.
fn is_semantic_error(error: &str) -> bool {
    let patterns = [
        "expression must contain only",
        "expected type",
        "only allowed on expressions",
        "only allowed between",
        "not allowed in binary scalar expression",
        "must be preceded by",
        // The parser resolves a function name after it has parsed the arguments.
        "unknown function with name",
    ];
    patterns.iter().any(|pattern| error.contains(pattern))
}

/// Line and column of a syntax error.
fn error_position(error: &str) -> Option<(usize, usize)> {
    let before = &error[..error.find(": parse error")?];
    let (line, column) = before.rsplit_once(' ').map_or(before, |(_, position)| position).split_once(':')?;
    Some((line.parse().ok()?, column.parse().ok()?))
}

fn index_points(outcome: &QueryOutcome) -> Option<PointsByKey<'_>> {
    let QueryOutcome::Series(_, series) = outcome else { return None };
    Some(
        series
            .iter()
            .flat_map(|(labels, points)| {
                points.iter().map(move |(t_ms, point)| ((labels.as_str(), *t_ms), point))
            })
            .collect(),
    )
}

/// Removes `__name__` from a formatted label set.
fn without_name(labels: &str) -> String {
    let name = "\"__name__\": String(\"";
    let Some((before, rest)) = labels.split_once(name) else { return labels.to_owned() };
    let rest = rest.split_once("\")").map_or("", |(_, rest)| rest);
    format!("{before}{}", rest.strip_prefix(", ").unwrap_or(rest))
}

fn sort_key(point: &PointValue) -> f64 {
    if let PointValue::Float(value) = point { *value } else { f64::NEG_INFINITY }
}

fn points_match(a: &PointValue, b: &PointValue) -> bool {
    match (a, b) {
        (PointValue::Float(a), PointValue::Float(b)) => approx_eq(*a, *b),
        _ => a == b,
    }
}

/// Whether an expression may return native histograms in Prometheus 2.42.
pub(super) fn may_return_histograms(expr: &Expr) -> bool {
    use Function as F;
    match &expr.kind {
        ExprKind::VectorSelector(selector) => selects_histograms(&selector.matchers),
        ExprKind::MatrixSelector(matrix) => selects_histograms(&matrix.selector.matchers),
        ExprKind::Call(Call { func, args }) => {
            let preserves_histograms = matches!(
                func,
                F::Rate
                    | F::Increase
                    | F::Delta
                    | F::LastOverTime
                    | F::SumOverTime
                    | F::AvgOverTime
                    | F::Irate
                    | F::Idelta
                    | F::LabelReplace
                    | F::LabelJoin
                    | F::Sort
                    | F::SortDesc
            );
            preserves_histograms && args.iter().any(may_return_histograms)
        }
        ExprKind::Aggregate(aggregate) => may_return_histograms(&aggregate.expr),
        _ => expr.children().into_iter().any(may_return_histograms),
    }
}

/// Whether the name matchers accept `n0`, the native histogram metric in the generated data.
fn selects_histograms(matchers: &[tricord_model::Matcher]) -> bool {
    matchers.iter().filter(|m| m.name == "__name__").all(|m| m.matches("n0"))
}
