//! The pushdown rules, which determine what may run on the data nodes. Add each new function or operator to
//! the tables here.
//!
//! The rules rely on three facts:
//!
//! - One complete replica serves each shard.
//! - Fragments carry the query's evaluation times, so all nodes use the same steps.
//! - Series that differ only in `__name__` or `le` are on the same shard (see `tricord_routing`). An
//!   operation that drops names or combines buckets therefore has all of its input on one node, and finds the
//!   same duplicates as a single process would.

use tricord_model::{METRIC_NAME, MatchOp, Matcher, selected_tag_info_metric};
use tricord_promql::ast::{
    Aggregate, AggregateOp, Binary, Call, Cardinality, Expr, ExprKind, RangeMode, ValueType, VectorMatching,
    VectorSelector,
};
use tricord_promql::functions::Function;

use super::virtual_label::{CLUSTER_LABEL, VirtualLabel};

/// Where the value of an expression can be computed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Locality {
    /// On any node, because the value is a scalar or string that depends only on time.
    Anywhere,
    /// On the shards that store the series. The result is the union of the shards' results. Labels other than
    /// the name and `le` are unchanged, so series with equal labels are still on the same shard.
    Shard,
    /// Like [`Locality::Shard`], but labels are rewritten, so two shards may return the same label set. This
    /// must be the last operation of a fragment, so that the proxy can check for such duplicates.
    ShardRelabeled,
    /// In the proxy, from the results of subplans.
    Proxy,
}

/// How a function treats the series of its vector or range argument.
enum FunctionClass {
    /// Maps each series to at most one series, and changes no label except the name.
    PerSeries,
    /// Combines the buckets of a classic histogram, which differ only in `le`.
    Buckets,
    /// Like `PerSeries` or `Buckets`, but also writes labels.
    Relabels,
    /// Needs the series of all shards together.
    AllSeries,
    /// Has no series argument.
    NoSeries,
}

fn classify_function(function: Function) -> FunctionClass {
    use Function as F;
    match function {
        F::Rate
        | F::Irate
        | F::Increase
        | F::Delta
        | F::Idelta
        | F::Deriv
        | F::PredictLinear
        | F::Changes => FunctionClass::PerSeries,
        F::Resets | F::DoubleExponentialSmoothing => FunctionClass::PerSeries,
        F::AvgOverTime | F::SumOverTime | F::CountOverTime | F::MinOverTime | F::MaxOverTime => {
            FunctionClass::PerSeries
        }
        F::StddevOverTime | F::StdvarOverTime | F::QuantileOverTime | F::MadOverTime => {
            FunctionClass::PerSeries
        }
        F::FirstOverTime | F::LastOverTime | F::PresentOverTime => FunctionClass::PerSeries,
        F::SeasonalMad | F::SeasonalMedian => FunctionClass::PerSeries,
        F::TsOfFirstOverTime | F::TsOfLastOverTime | F::TsOfMaxOverTime | F::TsOfMinOverTime => {
            FunctionClass::PerSeries
        }
        F::Abs | F::Ceil | F::Floor | F::Round | F::Sgn | F::Sqrt | F::Exp | F::Ln | F::Log2 | F::Log10 => {
            FunctionClass::PerSeries
        }
        F::Clamp | F::ClampMin | F::ClampMax | F::Deg | F::Rad => FunctionClass::PerSeries,
        F::Sin | F::Cos | F::Tan | F::Asin | F::Acos | F::Atan => FunctionClass::PerSeries,
        F::Sinh | F::Cosh | F::Tanh | F::Asinh | F::Acosh | F::Atanh => FunctionClass::PerSeries,
        F::Minute
        | F::Hour
        | F::DayOfMonth
        | F::DayOfWeek
        | F::DayOfYear
        | F::DaysInMonth
        | F::Month
        | F::Year => FunctionClass::PerSeries,
        F::Timestamp | F::StartTimestamp => FunctionClass::PerSeries,
        F::HistogramAvg | F::HistogramCount | F::HistogramSum | F::HistogramStddev | F::HistogramStdvar => {
            FunctionClass::PerSeries
        }
        F::HistogramQuantile | F::HistogramFraction => FunctionClass::Buckets,
        F::HistogramQuantiles | F::LabelReplace | F::LabelJoin => FunctionClass::Relabels,
        F::Absent | F::AbsentOverTime | F::Scalar | F::Info => FunctionClass::AllSeries,
        F::Sort | F::SortDesc | F::SortByLabel | F::SortByLabelDesc => FunctionClass::AllSeries,
        F::Time | F::Pi | F::Start | F::End | F::Step | F::Range | F::MinOf | F::MaxOf | F::Vector => {
            FunctionClass::NoSeries
        }
    }
}

/// Returns whether an aggregation can run in two phases, in which the data nodes compute states and the proxy
/// merges and finalizes them. The states must merge exactly in any order. For other aggregations, the proxy
/// fetches the series.
#[must_use]
pub fn has_mergeable_state(op: AggregateOp) -> bool {
    use AggregateOp as A;
    match op {
        A::Sum | A::Avg | A::Count | A::Min | A::Max | A::Group | A::Stddev | A::Stdvar => true,
        // For `topk`, `bottomk` and `limitk`, the proxy selects again among the series that the data nodes
        // selected. The state of `quantile` is the list of values, without labels.
        A::Topk | A::Bottomk | A::Limitk | A::Quantile => true,
        // The groups of `count_values` depend on sample values, and `limit_ratio` must be applied only once.
        A::CountValues | A::LimitRatio => false,
    }
}

/// Returns whether matching series are guaranteed to be on the same shard. This holds only if the matching
/// compares all stored labels except the name, because a label that `on` or `ignoring` excludes may have
/// determined the shard.
fn matches_within_one_shard(matching: &VectorMatching) -> bool {
    let is_plain = matches!(matching.card, Cardinality::OneToOne | Cardinality::ManyToMany);
    let has_fill = matching.fill_left.is_some() || matching.fill_right.is_some();
    is_plain && !has_fill && !matching.on && matching.labels.is_empty() && matching.include.is_empty()
}

/// Returns where `expr` can be computed.
#[must_use]
pub fn locality(expr: &Expr) -> Locality {
    match &expr.kind {
        ExprKind::Number(_) | ExprKind::String(_) => Locality::Anywhere,
        ExprKind::Paren(inner) | ExprKind::Unary(_, inner) => locality(inner),
        ExprKind::VectorSelector(selector) => selector_locality(selector),
        ExprKind::MatrixSelector(matrix) => selector_locality(&matrix.selector),
        ExprKind::Subquery(subquery) => match locality(&subquery.expr) {
            Locality::Shard => Locality::Shard,
            // A range over rewritten labels would combine series before the proxy has checked them for
            // duplicates.
            _ => Locality::Proxy,
        },
        ExprKind::Call(call) => call_locality(call),
        ExprKind::Binary(binary) => binary_locality(binary),
        ExprKind::Aggregate(_) | ExprKind::Remote(_) => Locality::Proxy,
    }
}

/// The info metric of a tag table is generated in the proxy. All other series are stored on the shards.
fn selector_locality(selector: &VectorSelector) -> Locality {
    if selected_tag_info_metric(&selector.matchers).is_some() { Locality::Proxy } else { Locality::Shard }
}

fn call_locality(call: &Call) -> Locality {
    let localities: Vec<Locality> = call.args.iter().map(locality).collect();
    let has_series = localities.contains(&Locality::Shard);
    let all_local =
        localities.iter().all(|arg_locality| matches!(arg_locality, Locality::Anywhere | Locality::Shard));
    match classify_function(call.func) {
        // A call such as `hour()` has no series argument and must return one element in total, not one per
        // shard. The `has_series` guards make it run in the proxy.
        FunctionClass::NoSeries if call.func.signature().returns == ValueType::Scalar && all_local => {
            Locality::Anywhere
        }
        FunctionClass::PerSeries | FunctionClass::Buckets if all_local && has_series => Locality::Shard,
        FunctionClass::Relabels if all_local && has_series => Locality::ShardRelabeled,
        _ => Locality::Proxy,
    }
}

fn binary_locality(binary: &Binary) -> Locality {
    match (locality(&binary.lhs), locality(&binary.rhs)) {
        (Locality::Anywhere, Locality::Anywhere) => Locality::Anywhere,
        (Locality::Shard, Locality::Anywhere) | (Locality::Anywhere, Locality::Shard) => Locality::Shard,
        (Locality::Shard, Locality::Shard)
            if binary.matching.as_ref().is_some_and(matches_within_one_shard)
                && (binary.op.is_set() || is_unique_without_names(&binary.rhs)) =>
        {
            Locality::Shard
        }
        _ => Locality::Proxy,
    }
}

/// Returns whether a shard-local expression cannot return two series that differ only in the metric name.
///
/// Two such series on the right side of an arithmetic or comparison operator are an error, unless the left
/// side is empty at that step. One shard cannot determine whether the left side is empty on the other shards.
fn is_unique_without_names(expr: &Expr) -> bool {
    match &expr.kind {
        ExprKind::VectorSelector(selector) => has_one_name(selector),
        ExprKind::MatrixSelector(matrix) => has_one_name(&matrix.selector),
        ExprKind::Paren(inner) | ExprKind::Unary(_, inner) => is_unique_without_names(inner),
        ExprKind::Subquery(subquery) => is_unique_without_names(&subquery.expr),
        ExprKind::Call(call) => call.args.iter().all(is_unique_without_names),
        ExprKind::Binary(binary) => {
            is_unique_without_names(&binary.lhs) && is_unique_without_names(&binary.rhs)
        }
        ExprKind::Number(_) | ExprKind::String(_) => true,
        ExprKind::Aggregate(_) | ExprKind::Remote(_) => false,
    }
}

fn has_one_name(selector: &VectorSelector) -> bool {
    let is_name_matcher = |matcher: &Matcher| matcher.name == METRIC_NAME && matcher.op == MatchOp::Equal;
    selector.matchers.iter().any(is_name_matcher)
}

/// Returns whether the first phase of an aggregation can be pushed down. It cannot if its input has rewritten
/// labels, because duplicates on different shards would go undetected, whereas a single process would reject
/// them.
#[must_use]
pub fn can_push_down_aggregate(aggregate: &Aggregate) -> bool {
    let is_param_local = aggregate.param.as_ref().is_none_or(|param| locality(param) == Locality::Anywhere);
    has_mergeable_state(aggregate.op) && is_param_local && locality(&aggregate.expr) == Locality::Shard
}

/// Returns whether the data nodes can compute a [`Locality::Shard`] expression separately for each source
/// that `labels` distinguish. Like shards, tenants have no series in common. The labels are not stored on the
/// data nodes, so all selectors must have the same matchers on them. Each selector must also remain valid
/// without those matchers: it needs a matcher on another label that does not match the empty string.
///
/// Matching series can be in different clusters, because the local cluster stores the results of rules with
/// the label of another member. A federated expression therefore must have only one selector.
#[must_use]
pub fn can_run_per_source(expr: &Expr, labels: &[VirtualLabel]) -> bool {
    let selectors = expr.selectors();
    let is_virtual = |matcher: &&Matcher| labels.iter().any(|label| matcher.name == label.name);
    let Some(first) = selectors.first() else { return false };
    if selectors.len() > 1 && labels.contains(&CLUSTER_LABEL) {
        return false;
    }
    selectors.iter().all(|selector| {
        let narrows = |matcher: &Matcher| !is_virtual(&matcher) && !matcher.matches_empty();
        selector.matchers.iter().any(narrows)
            && selector.matchers.iter().filter(is_virtual).eq(first.matchers.iter().filter(is_virtual))
    })
}

/// Returns whether the first phase of an aggregation can be pushed down separately for each source. Its
/// states must not contain series, because those series would be missing the virtual labels.
#[must_use]
pub fn can_aggregate_per_source(aggregate: &Aggregate, labels: &[VirtualLabel]) -> bool {
    use AggregateOp as A;
    let is_renamed = |name: &String| labels.iter().any(|label| name == label.stored_name);
    can_run_per_source(&aggregate.expr, labels)
        && !matches!(aggregate.op, A::Topk | A::Bottomk | A::Limitk)
        && !aggregate.grouping.labels.iter().any(is_renamed)
}

/// Rewrites `absent` or `absent_over_time` over a shard-local argument. Returns the expression that each
/// shard evaluates instead, and the selector that provides the result's labels. Only the proxy can determine
/// absence, and only if every shard has responded.
#[must_use]
pub fn rewrite_absent(call: &Call) -> Option<(Expr, Option<&VectorSelector>)> {
    let arg = call.args.first()?.without_parens();
    if locality(arg) != Locality::Shard {
        return None;
    }

    let selector = match &arg.kind {
        ExprKind::VectorSelector(selector) => Some(selector),
        ExprKind::MatrixSelector(matrix) => Some(&matrix.selector),
        _ => None,
    };

    match call.func {
        Function::Absent => Some((arg.clone(), selector)),
        // Do not rewrite the call, so that the error for an unsupported range mode names the original
        // function.
        Function::AbsentOverTime if matches!(&arg.kind, ExprKind::MatrixSelector(matrix) if matrix.selector.mode != RangeMode::Default) => {
            None
        }
        Function::AbsentOverTime => {
            // `last_over_time` keeps metric names, so series that differ only in the name do not cause an
            // error.
            let present = Call { func: Function::LastOverTime, args: vec![arg.clone()] };
            Some((Expr { pos: arg.pos, kind: ExprKind::Call(present) }, selector))
        }
        _ => None,
    }
}

/// Returns whether `expr` uses `absent` or `absent_over_time`, which cannot be evaluated while shards are
/// missing.
#[must_use]
pub fn uses_absent(expr: &Expr) -> bool {
    match &expr.kind {
        ExprKind::Paren(inner) | ExprKind::Unary(_, inner) => uses_absent(inner),
        ExprKind::Binary(binary) => uses_absent(&binary.lhs) || uses_absent(&binary.rhs),
        ExprKind::Aggregate(aggregate) => {
            uses_absent(&aggregate.expr) || aggregate.param.as_ref().is_some_and(uses_absent)
        }
        ExprKind::Call(call) => {
            matches!(call.func, Function::Absent | Function::AbsentOverTime)
                || call.args.iter().any(uses_absent)
        }
        ExprKind::Subquery(subquery) => uses_absent(&subquery.expr),
        _ => false,
    }
}
