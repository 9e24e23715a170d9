//! The rules of pushing down: what may run where the data lies. A new function or operator gets its row here.
//!
//! They rest on three facts. One complete replica answers for each shard. Fragments carry the query's own times, so a
//! step is the same step everywhere. And series that differ only in `__name__` or `le` are on one shard (see
//! `tricord_routing`): whatever drops names or folds `le` therefore meets all its input on one node, and a data node
//! finds the same duplicates that one process would find.

use tricord_model::{METRIC_NAME, MatchOp, Matcher};
use tricord_promql::ast::{
    Aggregate, AggregateOp, Binary, Call, Cardinality, Expr, ExprKind, Matching, RangeMode, ValueType,
    VectorSelector,
};
use tricord_promql::functions::Function;

use super::tenants::{STORED_LABEL, TENANT_LABEL};

/// Where the value of an expression can be computed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Locality {
    /// Anywhere: it depends on time alone. Scalars and texts.
    Anywhere,
    /// Where its series lie: one process' answer is the union of the shards' answers, and labels other than the name
    /// and `le` are as stored, so that equal labels still mean an equal shard.
    Shard,
    /// As [`Locality::Shard`], but with labels rewritten: two shards may yield one label set. It must be the last step of
    /// a fragment, so that the proxy sees and judges such duplicates.
    ShardRelabelled,
    /// At the proxy, from the results of its parts.
    Proxy,
}

/// What a function does with the series of its vector or range argument.
enum FunctionClass {
    /// One series in, at most one out; labels as they were but for the name.
    PerSeries,
    /// Folds the buckets of a histogram, which differ in `le` alone.
    Buckets,
    /// As `PerSeries` or `Buckets`, but writes labels.
    Relabels,
    /// Needs all series at once.
    Whole,
    /// Takes no series.
    Timeless,
}

/// The table of functions.
fn shape(function: Function) -> FunctionClass {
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
        F::Absent | F::AbsentOverTime | F::Scalar | F::Info => FunctionClass::Whole,
        F::Sort | F::SortDesc | F::SortByLabel | F::SortByLabelDesc => FunctionClass::Whole,
        F::Time | F::Pi | F::Start | F::End | F::Step | F::Range | F::MinOf | F::MaxOf | F::Vector => {
            FunctionClass::Timeless
        }
    }
}

/// Whether an aggregation may run in two phases, states at the data nodes and their end at the proxy: its states must
/// merge exactly in any order. The others gather the series.
#[must_use]
pub fn has_states(op: AggregateOp) -> bool {
    use AggregateOp as A;
    match op {
        A::Sum | A::Avg | A::Count | A::Min | A::Max | A::Group | A::Stddev | A::Stdvar => true,
        // Selections are repeated over what the nodes have selected; a quantile's state is its values without labels.
        A::Topk | A::Bottomk | A::Limitk | A::Quantile => true,
        // The groups of count_values depend on values; limit_ratio must be applied once only.
        A::CountValues | A::LimitRatio => false,
    }
}

/// Whether the match of two sides implies that matching series share a shard: all stored labels but the name must be
/// compared. A label left out (`on`, `ignoring`) may be one that decided the shard.
fn match_implies_shard(matching: &Matching) -> bool {
    let plain = matches!(matching.card, Cardinality::OneToOne | Cardinality::ManyToMany);
    let filled = matching.fill_left.is_some() || matching.fill_right.is_some();
    plain && !filled && !matching.on && matching.labels.is_empty() && matching.include.is_empty()
}

/// Where an expression can be computed.
#[must_use]
pub fn place(expr: &Expr) -> Locality {
    match &expr.kind {
        ExprKind::Number(_) | ExprKind::String(_) => Locality::Anywhere,
        ExprKind::Paren(inner) | ExprKind::Unary(_, inner) => place(inner),
        ExprKind::VectorSelector(_) | ExprKind::MatrixSelector(_) => Locality::Shard,
        ExprKind::Subquery(subquery) => match place(&subquery.expr) {
            Locality::Shard => Locality::Shard,
            // A range over rewritten labels would join what the proxy has not judged yet.
            _ => Locality::Proxy,
        },
        ExprKind::Call(call) => of_call(call),
        ExprKind::Binary(binary) => of_binary(binary),
        ExprKind::Aggregate(_) | ExprKind::Remote(_) => Locality::Proxy,
    }
}

fn of_call(call: &Call) -> Locality {
    let places: Vec<Locality> = call.args.iter().map(place).collect();
    let has_series = places.contains(&Locality::Shard);
    let all_near = places.iter().all(|place| matches!(place, Locality::Anywhere | Locality::Shard));
    match shape(call.func) {
        // `hour()` and its kin without an argument yield a vector of no series: one, not one per shard.
        FunctionClass::Timeless if call.func.signature().returns == ValueType::Scalar && all_near => {
            Locality::Anywhere
        }
        FunctionClass::PerSeries | FunctionClass::Buckets if all_near && has_series => Locality::Shard,
        FunctionClass::Relabels if all_near && has_series => Locality::ShardRelabelled,
        _ => Locality::Proxy,
    }
}

fn of_binary(binary: &Binary) -> Locality {
    match (place(&binary.lhs), place(&binary.rhs)) {
        (Locality::Anywhere, Locality::Anywhere) => Locality::Anywhere,
        (Locality::Shard, Locality::Anywhere) | (Locality::Anywhere, Locality::Shard) => Locality::Shard,
        (Locality::Shard, Locality::Shard)
            if binary.matching.as_ref().is_some_and(match_implies_shard)
                && (binary.op.is_set() || is_unique_without_names(&binary.rhs)) =>
        {
            Locality::Shard
        }
        _ => Locality::Proxy,
    }
}

/// Whether no two series of an expression that runs on the shards can differ in the name alone.
///
/// Two such series on the right of an arithmetic or comparison operator are an error, unless there is nothing at all on
/// the left at that step. Where the left has nothing, a shard cannot know what there is on others.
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
    let names = |matcher: &Matcher| matcher.name == METRIC_NAME && matcher.op == MatchOp::Equal;
    selector.matchers.iter().any(names)
}

/// Whether an aggregation is pushed as its first phase. Over rewritten labels it is not: one process would refuse
/// duplicates that lie on two shards.
#[must_use]
pub fn pushes_states(aggregate: &Aggregate) -> bool {
    let param = aggregate.param.as_ref().is_none_or(|param| place(param) == Locality::Anywhere);
    has_states(aggregate.op) && param && place(&aggregate.expr) == Locality::Shard
}

/// Whether data nodes can compute for each of several tenants by itself what has [`Locality::Shard`]. Tenants are as shards
/// then: no two have the same series. But data nodes do not know the label that tells tenants apart, so selectors that name
/// it must agree, and there must be something else that they select by.
#[must_use]
pub fn suits_tenants(expr: &Expr) -> bool {
    let selectors = expr.selectors();
    let is_of_tenant = |matcher: &&Matcher| matcher.name == TENANT_LABEL;
    let Some(first) = selectors.first() else { return false };
    selectors.iter().all(|selector| {
        let narrows = |matcher: &Matcher| !is_of_tenant(&matcher) && !matcher.matches_empty();
        selector.matchers.iter().any(narrows)
            && selector.matchers.iter().filter(is_of_tenant).eq(first.matchers.iter().filter(is_of_tenant))
    })
}

/// Whether an aggregation that is pushed as its first phase can be so for each of several tenants: no series may be a part of
/// its states, as it lacks the tenant's label there.
#[must_use]
pub fn pushes_states_of_tenants(aggregate: &Aggregate) -> bool {
    use AggregateOp as A;
    suits_tenants(&aggregate.expr)
        && !matches!(aggregate.op, A::Topk | A::Bottomk | A::Limitk)
        && !aggregate.grouping.labels.iter().any(|label| label == STORED_LABEL)
}

/// For `absent` and `absent_over_time` over series that lie on shards: what each shard is asked for instead, and the
/// selector that gives the answer its labels. Only the proxy can tell absence, and only when every shard answered.
#[must_use]
pub fn presence(call: &Call) -> Option<(Expr, Option<&VectorSelector>)> {
    let arg = call.args.first()?.without_parens();
    if place(arg) != Locality::Shard {
        return None;
    }
    let selector = match &arg.kind {
        ExprKind::VectorSelector(selector) => Some(selector),
        ExprKind::MatrixSelector(matrix) => Some(&matrix.selector),
        _ => None,
    };
    match call.func {
        Function::Absent => Some((arg.clone(), selector)),
        // What refuses a mode of ranges should name the function that was asked for.
        Function::AbsentOverTime if matches!(&arg.kind, ExprKind::MatrixSelector(matrix) if matrix.selector.mode != RangeMode::Default) => {
            None
        }
        Function::AbsentOverTime => {
            // This one keeps names, so that series which differ in nothing else are no error.
            let present = Call { func: Function::LastOverTime, args: vec![arg.clone()] };
            Some((Expr { pos: arg.pos, kind: ExprKind::Call(present) }, selector))
        }
        _ => None,
    }
}

/// Whether the answer says that something is not there, which cannot be told while shards are missing.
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
