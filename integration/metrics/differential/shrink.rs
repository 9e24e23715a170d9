//! Generates simpler expressions and smaller data sets for shrinking a difference.

use tricord_promql::ast::{Duration, Expr, ExprKind, Grouping, ValueType, VectorMatching, VectorSelector};

use super::data::{DataSet, TestSeries};
use super::grammar::number;

/// Returns the expressions that are one step simpler, with the largest reductions first. Some may not parse.
pub(super) fn simpler_exprs(expr: &Expr) -> Vec<Expr> {
    let mut candidates = Vec::new();
    // Replace the expression with a subexpression of the same type.
    expr.walk(&mut |node| {
        if !std::ptr::eq(node, expr) && node.value_type() == expr.value_type() {
            candidates.push(node.clone());
        }
    });
    if expr.value_type() == ValueType::Scalar && !matches!(expr.kind, ExprKind::Number(_)) {
        candidates.push(number(1.0));
    }
    candidates.extend(simpler_nodes(expr));
    for index in 0..expr.children().len() {
        for child in simpler_exprs(expr.children()[index]) {
            let mut candidate = expr.clone();
            *candidate.children_mut()[index] = child;
            candidates.push(candidate);
        }
    }
    candidates
}

/// Returns copies of the node with one modifier, matcher or label removed, or with a number replaced by 0 or
/// 1.
fn simpler_nodes(expr: &Expr) -> Vec<Expr> {
    let mut candidates = Vec::new();
    let mut push = |kind: ExprKind| candidates.push(Expr { pos: expr.pos, kind });
    match &expr.kind {
        ExprKind::VectorSelector(selector) => {
            simpler_selectors(selector).into_iter().for_each(|s| push(ExprKind::VectorSelector(s)));
        }
        ExprKind::MatrixSelector(matrix) => {
            for selector in simpler_selectors(&matrix.selector) {
                push(ExprKind::MatrixSelector(tricord_promql::ast::MatrixSelector {
                    selector,
                    range: matrix.range.clone(),
                }));
            }
        }
        ExprKind::Subquery(subquery) => {
            let mut simplified = subquery.clone();
            (simplified.offset, simplified.at) = (Duration::Constant(0), None);
            if simplified != *subquery {
                push(ExprKind::Subquery(simplified));
            }
        }
        ExprKind::Aggregate(aggregate) => {
            for grouping in simpler_groupings(&aggregate.grouping) {
                let mut simplified = aggregate.clone();
                simplified.grouping = grouping;
                push(ExprKind::Aggregate(simplified));
            }
        }
        ExprKind::Binary(binary) => {
            for matching in binary.matching.iter().flat_map(simpler_matchings) {
                let mut simplified = binary.clone();
                simplified.matching = Some(matching);
                push(ExprKind::Binary(simplified));
            }
        }
        ExprKind::Number(literal) if literal.value != 0.0 && literal.value != 1.0 => {
            push(number(0.0).kind);
            push(number(1.0).kind);
        }
        _ => {}
    }
    candidates
}

fn simpler_selectors(selector: &VectorSelector) -> Vec<VectorSelector> {
    let mut candidates = Vec::new();
    if selector.offset != Duration::Constant(0) {
        candidates.push(VectorSelector { offset: Duration::Constant(0), ..selector.clone() });
    }
    if selector.at.is_some() {
        candidates.push(VectorSelector { at: None, ..selector.clone() });
    }
    for index in 0..selector.matchers.len() {
        if selector.matchers[index].name != "__name__" {
            let mut simplified = selector.clone();
            simplified.matchers.remove(index);
            candidates.push(simplified);
        }
    }
    candidates
}

fn simpler_groupings(grouping: &Grouping) -> Vec<Grouping> {
    let without = |index: usize| {
        let mut simplified = grouping.clone();
        simplified.labels.remove(index);
        simplified
    };
    (0..grouping.labels.len()).map(without).collect()
}

fn simpler_matchings(matching: &VectorMatching) -> Vec<VectorMatching> {
    let mut candidates = Vec::new();
    for index in 0..matching.labels.len() {
        let mut simplified = matching.clone();
        simplified.labels.remove(index);
        candidates.push(simplified);
    }
    for index in 0..matching.include.len() {
        let mut simplified = matching.clone();
        simplified.include.remove(index);
        candidates.push(simplified);
    }
    candidates
}

/// Splits the data into `chunk_count` chunks and returns one data set per removed chunk. Removes series first
/// and, if at most four series remain, also samples.
pub(super) fn smaller_data_sets(data: &DataSet, chunk_count: usize) -> Vec<DataSet> {
    let mut candidates = Vec::new();
    if data.0.len() > 1 {
        for remaining in remove_each_chunk(&data.0, chunk_count) {
            candidates.push(DataSet(remaining));
        }
    }
    for (index, series) in data.0.iter().enumerate().filter(|_| data.0.len() <= 4) {
        let with_samples =
            |floats, histograms| TestSeries { labels: series.labels.clone(), floats, histograms };
        let floats = remove_each_chunk(&series.floats, chunk_count)
            .into_iter()
            .map(|f| with_samples(f, series.histograms.clone()));
        let histograms = remove_each_chunk(&series.histograms, chunk_count)
            .into_iter()
            .map(|h| with_samples(series.floats.clone(), h));
        for reduced in floats.chain(histograms) {
            let mut candidate = data.clone();
            candidate.0[index] = reduced;
            // Drop series without samples.
            candidate.0.retain(|series| series.floats.len() + series.histograms.len() > 0);
            candidates.push(candidate);
        }
    }
    candidates
}

/// Splits `list` into `chunk_count` chunks, and returns one copy of the list per chunk, without that chunk.
fn remove_each_chunk<T: Clone>(list: &[T], chunk_count: usize) -> Vec<Vec<T>> {
    if list.is_empty() {
        return Vec::new();
    }
    let size = list.len().div_ceil(chunk_count);
    let without = |start: usize| {
        let end = (start + size).min(list.len());
        list[..start].iter().chain(&list[end..]).cloned().collect()
    };
    (0..list.len()).step_by(size).map(without).collect()
}
