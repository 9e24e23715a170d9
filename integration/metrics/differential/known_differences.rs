//! Expected differences between Debian's Prometheus 2.42 and Tricord, which follows Prometheus 3.14.

mod native;
mod syntax;
mod values;

use tricord_promql::ast::{Aggregate, AggregateOp, BinaryOp, Call, Expr, ExprKind};
use tricord_promql::functions::Function;

use super::compare::PointValue;
use super::query_case::{PointMismatch, QueryCase, may_return_histograms};

/// A change between the two Prometheus versions, or a deliberate deviation of Tricord.
pub(super) struct KnownDifference {
    pub(super) name: &'static str,
    /// The Prometheus release that introduced the change, or `no release` for a deviation.
    pub(super) since: &'static str,
    /// The upstream pull request or commit, and a summary.
    pub(super) note: &'static str,
    /// Whether this change can cause the difference in a query case.
    explains: fn(&QueryCase<'_>) -> bool,
}

/// All known differences that random queries can trigger.
const KNOWN_DIFFERENCES: [&[KnownDifference]; 3] =
    [syntax::SYNTAX_DIFFERENCES, values::VALUE_DIFFERENCES, native::NATIVE_HISTOGRAM_DIFFERENCES];

/// Functions that Go implements in its own math library, whose last digit may differ from Rust's.
const MATH_LIBRARY_FUNCTIONS: [Function; 16] = [
    Function::Acos,
    Function::Acosh,
    Function::Asin,
    Function::Asinh,
    Function::Atan,
    Function::Atanh,
    Function::Cos,
    Function::Cosh,
    Function::Sin,
    Function::Sinh,
    Function::Tan,
    Function::Tanh,
    Function::Exp,
    Function::Ln,
    Function::Log10,
    Function::Log2,
];

/// Trigonometric and date functions. They amplify a last-digit difference in a large argument.
const PERIODIC_FUNCTIONS: [Function; 11] = [
    Function::Sin,
    Function::Cos,
    Function::Tan,
    Function::Minute,
    Function::Hour,
    Function::DayOfWeek,
    Function::DayOfMonth,
    Function::DayOfYear,
    Function::DaysInMonth,
    Function::Month,
    Function::Year,
];

/// Whether an expression uses a function or operator from Go's math library.
fn uses_math_library(expr: &Expr) -> bool {
    let mut found = false;
    expr.walk(&mut |node| {
        found |= is_call(&node.kind, &MATH_LIBRARY_FUNCTIONS, |_| true)
            || matches!(&node.kind, ExprKind::Binary(binary) if matches!(binary.op, BinaryOp::Pow | BinaryOp::Atan2));
    });
    found
}

/// Whether a node calls one of `functions` with an argument that satisfies `arg_matches`.
fn is_call(kind: &ExprKind, functions: &[Function], arg_matches: impl Fn(&Expr) -> bool) -> bool {
    matches!(kind, ExprKind::Call(Call { func, args }) if functions.contains(func) && args.iter().any(arg_matches))
}

fn is_count_values(kind: &ExprKind) -> bool {
    matches!(kind, ExprKind::Aggregate(aggregate) if aggregate.op == AggregateOp::CountValues)
}

/// Whether an aggregation handles native histograms differently since 2.42. All do except `sum`, `count` and
/// `group`.
fn has_changed_histogram_handling(aggregate: &Aggregate) -> bool {
    !matches!(aggregate.op, AggregateOp::Sum | AggregateOp::Count | AggregateOp::Group)
}

/// Whether a node is a float-only function or operator whose input may contain native histograms.
fn is_float_operation_on_histograms(kind: &ExprKind) -> bool {
    use Function as F;
    match kind {
        ExprKind::Call(call) => {
            let supports_histograms = matches!(
                call.func,
                F::Rate
                    | F::Increase
                    | F::Delta
                    | F::HistogramCount
                    | F::HistogramSum
                    | F::HistogramQuantile
                    | F::HistogramFraction
                    | F::LabelReplace
                    | F::LabelJoin
                    | F::Absent
                    | F::AbsentOverTime
                    | F::CountOverTime
                    | F::PresentOverTime
                    | F::Timestamp
            );
            !supports_histograms && call.args.iter().any(may_return_histograms)
        }
        ExprKind::Binary(binary) => {
            !binary.op.is_set() && (may_return_histograms(&binary.lhs) || may_return_histograms(&binary.rhs))
        }
        _ => false,
    }
}

fn are_both_histograms(mismatch: &PointMismatch<'_>) -> bool {
    matches!(
        (mismatch.ours, mismatch.theirs),
        (Some(PointValue::Histogram(_)), Some(PointValue::Histogram(_)))
    )
}

/// Returns the first known difference that explains why the responses differ.
pub(super) fn find_known_difference(case: &QueryCase<'_>) -> Option<&'static KnownDifference> {
    KNOWN_DIFFERENCES.into_iter().flatten().find(|known| (known.explains)(case))
}
