//! Join pushdown. The side of a join that has one series per key is evaluated first. Its result then narrows the fragment of
//! the other side, or is sent with that fragment, so that the data nodes join and aggregate.
//!
//! The first side is always read completely, because a duplicate in it is an error even if nothing matches it.

use std::collections::BTreeSet;

use tricord_fragment::AggregateSpec;
use tricord_model::{MatchOp, Matcher, escape_regexp};
use tricord_promql::ast::{
    AggregateOp, Binary, BinaryOp, Cardinality, Expr, ExprKind, Pos, RangeMode, Remote, ValueType,
    VectorMatching, VectorSelector,
};
use tricord_promql::downsampling::is_counter_name;
use tricord_promql::eval::{first_selector, is_metric_schema_label, is_step_invariant};
use tricord_promql::functions::Function;
use tricord_promql::value::SeriesColumn;

use super::promql::{MergeStrategy, PromqlPlan, Subplan};
use super::pushdown::has_mergeable_state;

/// A label narrows a fragment only if it has at most this many values. A longer list rarely excludes much.
const MAX_KEY_VALUES: usize = 256;
/// The maximum total length of those values, in bytes.
const MAX_KEY_BYTES: usize = 16 << 10;
/// The metric name that represents the first side in the text of a fragment.
const OPERAND_NAME: &str = "operand";

/// The child indexes that lead from the root of an expression to one of its nodes.
pub(crate) type NodePath = Vec<usize>;

/// A join with a subplan that runs after the other side has been evaluated.
#[derive(Clone, Debug)]
pub(crate) struct DeferredJoin {
    /// The ID of the subplan.
    pub(crate) subplan: usize,
    /// The side that is evaluated first.
    pub(crate) operand: Expr,
    pub(crate) operand_path: NodePath,
    pub(crate) matching: VectorMatching,
    /// Whether the operand may have several series per key.
    pub(crate) allows_duplicates: bool,
    /// The matching labels that can narrow the subplan.
    key_labels: Vec<String>,
    pub(crate) aggregation: Option<JoinAggregation>,
}

/// The aggregation of a join, if the data nodes can compute its states.
#[derive(Clone, Debug)]
pub(crate) struct JoinAggregation {
    pub(crate) path: NodePath,
    /// The leaf that replaces the aggregation if the operand is sent.
    pub(crate) leaf: Expr,
    spec: AggregateSpec,
    /// The join, with a placeholder for each side.
    join: Binary,
}

/// Returns the joins of a plan that can be pushed down. No operand depends on the subplan of another join.
pub(crate) fn find_deferred_joins(plan: &PromqlPlan) -> Vec<DeferredJoin> {
    let mut use_counts = vec![0; plan.subplans.len()];
    plan.rest.walk(&mut |node| {
        if let ExprKind::Remote(remote) = &node.kind
            && let Some(count) = use_counts.get_mut(remote.id)
        {
            *count += 1;
        }
    });

    let unshared =
        plan.subplans.iter().zip(use_counts).map(|(subplan, count)| (count == 1).then_some(subplan));
    let mut finder = JoinFinder { unshared: unshared.collect(), path: Vec::new(), joins: Vec::new() };
    finder.visit(&plan.rest, None);
    finder.joins
}

struct JoinFinder<'a> {
    /// The subplans by ID, with `None` for those that several leaves use.
    unshared: Vec<Option<&'a Subplan>>,
    /// The path of the current node.
    path: NodePath,
    joins: Vec<DeferredJoin>,
}

impl JoinFinder<'_> {
    /// Adds the joins in `expr`. `aggregation` is the aggregation whose operand it is, and the length of its path.
    fn visit(&mut self, expr: &Expr, aggregation: Option<(&Expr, usize)>) {
        let child_aggregation = match &expr.kind {
            // A subquery has another grid, and the second argument of `info` is not evaluated.
            ExprKind::Subquery(_) => return,
            ExprKind::Call(call) if call.func == Function::Info => return,
            ExprKind::Binary(binary) => {
                if let Some(join) = self.defer((binary, expr.pos), aggregation) {
                    return self.joins.push(join);
                }
                None
            }
            ExprKind::Aggregate(_) => Some((expr, self.path.len())),
            ExprKind::Paren(_) => aggregation,
            _ => None,
        };

        for (index, child) in expr.children().into_iter().enumerate() {
            self.path.push(index);
            self.visit(child, child_aggregation);
            self.path.pop();
        }
    }

    /// Returns the current node as a deferred join, if one of its sides can use the result of the other.
    fn defer(
        &self,
        (binary, pos): (&Binary, Pos),
        aggregation: Option<(&Expr, usize)>,
    ) -> Option<DeferredJoin> {
        let matching = binary.matching.as_ref()?;
        let has_fill = matching.fill_left.is_some() || matching.fill_right.is_some();
        if has_fill || matches!(binary.op, BinaryOp::Or | BinaryOp::Unless) {
            return None;
        }

        let is_operand_left = matching.card == Cardinality::OneToMany;
        let (operand, deferred) =
            if is_operand_left { (&binary.lhs, &binary.rhs) } else { (&binary.rhs, &binary.lhs) };
        let ExprKind::Remote(Remote { id, .. }) = deferred.without_parens().kind else { return None };
        let subplan = (*self.unshared.get(id)?)?;
        if !operand.selectors().is_empty() {
            return None;
        }

        let can_narrow = matching.on && narrowable_selector(&mut subplan.expr.clone(), subplan).is_some();
        let key_labels = matching.labels.iter().filter(|name| can_narrow && keeps_label(subplan, name));
        let key_labels: Vec<String> = key_labels.cloned().collect();
        let aggregation = aggregation.and_then(|(node, path_len)| {
            JoinAggregation::new(node, self.path[..path_len].to_vec(), (binary, pos), (id, subplan))
        });

        (!key_labels.is_empty() || aggregation.is_some()).then(|| DeferredJoin {
            subplan: id,
            operand: operand.clone(),
            operand_path: [&self.path[..], &[usize::from(!is_operand_left)]].concat(),
            matching: matching.clone(),
            allows_duplicates: binary.op.is_set(),
            key_labels,
            aggregation,
        })
    }
}

/// Replaces the node of `root` at `path`.
pub(crate) fn replace_node(root: &mut Expr, path: &[usize], replacement: Expr) {
    let node = path.iter().try_fold(root, |node, index| node.children_mut().into_iter().nth(*index));
    if let Some(node) = node {
        *node = replacement;
    }
}

/// Returns a leaf that replaces `original` with the result `id`, whose annotations refer to `places`.
pub(crate) fn remote_leaf(original: &Expr, id: usize, places: Vec<Pos>) -> Expr {
    let fixed = is_step_invariant(original);
    let selector = first_selector(original).cloned().map(Box::new);
    let remote = Remote { id, value_type: ValueType::Vector, fixed, selector, places: places.into() };
    Expr { pos: original.pos, kind: ExprKind::Remote(remote) }
}

impl DeferredJoin {
    /// Returns `subplan` with a matcher for each label that has few values in `operand`, or `None` if there is no such label.
    pub(crate) fn narrow(&self, subplan: &Subplan, operand: &[SeriesColumn]) -> Option<Subplan> {
        let matchers: Vec<Matcher> =
            self.key_labels.iter().filter_map(|name| key_matcher(name, operand)).collect();
        if matchers.is_empty() {
            return None;
        }

        let mut narrowed = subplan.clone();
        narrowable_selector(&mut narrowed.expr, subplan)?.matchers.extend(matchers);
        narrowed.fragment.expr = narrowed.expr.to_string();
        Some(narrowed)
    }
}

impl JoinAggregation {
    fn new(
        node: &Expr,
        path: NodePath,
        (binary, pos): (&Binary, Pos),
        (id, subplan): (usize, &Subplan),
    ) -> Option<Self> {
        let ExprKind::Aggregate(aggregate) = &node.kind else { return None };
        let card = binary.matching.as_ref()?.card;
        let can_push_down = matches!(card, Cardinality::ManyToOne | Cardinality::OneToMany)
            && has_mergeable_state(aggregate.op)
            && aggregate.param.is_none()
            && subplan.merge_strategy == (MergeStrategy::Concatenate { relabeled: false })
            && !subplan.fragment.histogram_stats;
        if !can_push_down {
            return None;
        }

        let selector = VectorSelector {
            name: OPERAND_NAME.to_owned(),
            matchers: vec![Matcher::equal(tricord_model::METRIC_NAME, OPERAND_NAME)],
            offset: Default::default(),
            at: None,
            mode: RangeMode::Default,
        };
        let mut join = binary.clone();
        let operand = if card == Cardinality::OneToMany { &mut join.lhs } else { &mut join.rhs };
        operand.kind = ExprKind::VectorSelector(selector);

        let mut places = with_many_side(&join, pos, &subplan.expr).places();
        places.extend([node.pos, Pos::default()]);

        let spec = AggregateSpec { op: aggregate.op, grouping: aggregate.grouping.clone(), param: vec![] };
        Some(Self { path, leaf: remote_leaf(node, id, places), spec, join })
    }

    /// Returns the subplan that joins the series of `subplan` with the encoded `operand`, and aggregates the result.
    pub(crate) fn subplan(&self, subplan: &Subplan, operand: Vec<u8>) -> Subplan {
        let expr = with_many_side(&self.join, Pos::default(), &subplan.expr);

        let mut fragment = subplan.fragment.clone();
        fragment.expr = expr.to_string();
        fragment.aggregate = Some(self.spec.clone());
        fragment.operand = operand;

        Subplan { fragment, expr, merge_strategy: MergeStrategy::States, target: subplan.target.clone() }
    }
}

/// Returns `join` with another "many" side.
fn with_many_side(join: &Binary, pos: Pos, many: &Expr) -> Expr {
    let mut join = join.clone();
    let is_many_right =
        join.matching.as_ref().is_some_and(|matching| matching.card == Cardinality::OneToMany);
    *(if is_many_right { &mut join.rhs } else { &mut join.lhs }) = many.clone();

    Expr { pos, kind: ExprKind::Binary(Box::new(join)) }
}

/// Returns whether a matcher on a label removes exactly those results of a subplan whose label does not satisfy it.
fn keeps_label(subplan: &Subplan, name: &str) -> bool {
    let is_kept = match (&subplan.merge_strategy, &subplan.fragment.aggregate) {
        (MergeStrategy::Concatenate { .. }, _) => true,
        (MergeStrategy::States, Some(AggregateSpec { op, grouping, .. })) => {
            // The other aggregations report the histograms that they ignore.
            matches!(op, AggregateOp::Sum | AggregateOp::Avg | AggregateOp::Count | AggregateOp::Group)
                && grouping.labels.iter().any(|label| label == name) != grouping.without
        }
        _ => false,
    };
    is_kept && !is_metric_schema_label(name)
}

/// Returns the selector of an expression that is a selector of one metric, or the rate of a counter. Other expressions can
/// fail or have an annotation because of an ordinary series that the join then drops.
fn narrowable_selector<'e>(expr: &'e mut Expr, subplan: &Subplan) -> Option<&'e mut VectorSelector> {
    let selector = match &mut expr.kind {
        ExprKind::Paren(inner) => return narrowable_selector(inner, subplan),
        ExprKind::VectorSelector(selector) => selector,
        // A rate then warns about overlapping start timestamps.
        _ if subplan.fragment.start_timestamps => return None,
        ExprKind::Call(call)
            if matches!(call.func, Function::Rate | Function::Irate | Function::Increase) =>
        {
            let ExprKind::MatrixSelector(matrix) = &mut call.args.first_mut()?.kind else { return None };
            Some(&mut matrix.selector).filter(|selector| is_counter_name(&selector.name))?
        }
        _ => return None,
    };
    (!selector.name.is_empty() && selector.mode == RangeMode::Default).then_some(selector)
}

/// Returns a matcher for the values of a label in `columns`, or `None` if there are too many.
fn key_matcher(name: &str, columns: &[SeriesColumn]) -> Option<Matcher> {
    let mut values = BTreeSet::new();
    for column in columns {
        values.insert(column.labels.get(name).unwrap_or_default());
        if values.len() > MAX_KEY_VALUES {
            return None;
        }
    }
    if values.len() <= 1 {
        return Some(Matcher::equal(name, values.first().unwrap_or(&"")));
    }

    let pattern = Vec::from_iter(values.into_iter().map(escape_regexp)).join("|");
    (pattern.len() <= MAX_KEY_BYTES).then(|| Matcher::new(name, MatchOp::Regex, &pattern).ok())?
}

#[cfg(test)]
mod tests {
    use tricord_model::Labels;
    use tricord_promql::eval::EvalOptions;
    use tricord_promql::parser::{ParserOptions, parse};
    use tricord_promql::value::EvalGrid;

    use super::*;
    use crate::plan::explain::describe_subplan;
    use crate::plan::promql::plan;

    /// Checks the subplans that replace the deferred ones, given an operand with the pods `a.1` and `b`.
    #[track_caller]
    fn check(query: &str, expected: &[&str]) {
        let grid = EvalGrid { start_ms: 0, end_ms: 60_000, step_ms: 60_000 };
        let plan =
            plan(&parse(query, &ParserOptions::default()).unwrap(), grid, &EvalOptions::new(grid)).unwrap();
        let operand = ["a.1", "b"].map(|pod| SeriesColumn {
            labels: Labels::from_pairs([("ns", "n"), ("pod", pod)]),
            drop_name: false,
            floats: vec![1.0; 2],
            histograms: vec![],
        });

        let rewrite = |join: &DeferredJoin| {
            let original = &plan.subplans[join.subplan];
            let narrowed = join.narrow(original, &operand).unwrap_or_else(|| original.clone());
            let joined = join.aggregation.as_ref().map(|aggregation| aggregation.subplan(&narrowed, vec![]));
            describe_subplan(&joined.unwrap_or(narrowed))
        };
        assert_eq!(Vec::from_iter(find_deferred_joins(&plan).iter().map(rewrite)), expected, "{query}");
    }

    #[test]
    fn narrows_the_side_whose_unmatched_series_have_no_effect() {
        check("m * on (ns, pod) group_left i", &[r#"m{ns="n",pod=~"a\\.1|b"}"#]);
        check("i * on (ns) group_right rate(m_total[5m])", &[r#"rate(m_total{ns="n"}[5m])"#]);
        check("m and on (ns) i", &[r#"m{ns="n"}"#]);
        check("sum by (ns) (m) / on (ns, pod) i", &[r#"sum by (ns) of m{ns="n"}"#]);

        check("m unless on (ns) i", &[]);
        check("m * ignoring (ns) i", &[]);
        check("rate(m[5m]) * on (ns) i", &[]);
        check("topk by (ns) (1, m) * on (ns) i", &[]);
        check("m * on (ns) i / m", &[]);
    }

    #[test]
    fn sends_the_operand_if_the_join_is_aggregated() {
        check(
            "sum by (k) ((m > 1) * on (ns) group_left (k) i)",
            &["sum by (k) of (m > 1) * on (ns) group_left (k) operand"],
        );
        check(
            "max(max by (ns) (i) > on (ns) group_right m)",
            &[r#"max by () of operand > on (ns) group_right () m{ns="n"}"#],
        );
        check("topk(1, abs(m) * on (ns) group_left i)", &[]);
    }
}
