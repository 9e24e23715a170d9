//! Known differences in native histograms, which were experimental in Prometheus 2.42.

use tricord_promql::ast::{ExprKind, UnaryOp};
use tricord_promql::functions::Function;

use super::{
    KnownDifference, are_both_histograms, has_changed_histogram_handling, is_call,
    is_float_operation_on_histograms,
};
use crate::metrics::differential::query_case::{PointMismatch, may_return_histograms};

pub(super) const NATIVE_HISTOGRAM_DIFFERENCES: &[KnownDifference] = &[
    KnownDifference {
        name: "resets and changes of native histograms",
        since: "3.1.0",
        note: "#15527, #15469: resets() and changes() compare native histograms, which 2.42 treats as the \
             float 0",
        explains: |case| {
            let functions = [Function::Resets, Function::Changes];
            let counts_changes = |kind: &ExprKind| is_call(kind, &functions, may_return_histograms);
            let is_higher_in_tricord = |m: &PointMismatch<'_>| {
                m.floats().is_some_and(|(ours, theirs)| ours.fract() == 0.0 && ours > theirs)
            };
            case.has_node(counts_changes)
                && (!case.has_root(counts_changes) || case.all_mismatches_satisfy(is_higher_in_tricord))
        },
    },
    KnownDifference {
        name: "native histograms are negated",
        since: "3.0.0",
        note: "#14821: correctly handle unary negation of native histograms, which was ignored before",
        explains: |case| {
            let negates = |kind: &ExprKind| matches!(kind, ExprKind::Unary(UnaryOp::Minus, inner) if may_return_histograms(inner));
            case.has_node(negates)
                && (!case.has_root(negates) || case.all_mismatches_satisfy(are_both_histograms))
        },
    },
    KnownDifference {
        name: "float functions ignore native histograms",
        since: "3.3.0",
        note: "3.0.0 to 3.3.0 (#14941, #15169, #15245, #15479, #15711, #15964): float functions, \
             operators and aggregations ignore native histograms, which 2.42 treats as the float 0",
        // An enclosing expression can turn a missing point into any difference, and `scalar()` turns it into
        // NaN.
        explains: |case| {
            let is_only_at_root = case.has_root(is_float_operation_on_histograms)
                && case.count_nodes(is_float_operation_on_histograms) == 1;
            let is_scalar = |kind: &ExprKind| is_call(kind, &[Function::Scalar], |_| true);
            // The float that 2.42 derives from a histogram can collide with a float series, in its labels or
            // in vector matching.
            let has_duplicate_series = case.prometheus_rejects(&[
                "vector cannot contain metrics with the same labelset",
                "multiple matches for labels",
            ]);
            case.has_node(is_float_operation_on_histograms)
                && (!is_only_at_root
                    || has_duplicate_series
                    || case.has_node(is_scalar)
                    || case.all_mismatches_satisfy(|m| m.may_involve_histogram()))
        },
    },
    KnownDifference {
        name: "label_replace and label_join keep native histograms",
        since: "2.44.0",
        note: "both functions used to convert native histograms to the float 0",
        explains: |case| {
            let relabels = |kind: &ExprKind| {
                is_call(kind, &[Function::LabelReplace, Function::LabelJoin], may_return_histograms)
            };
            case.has_node(relabels)
                && (!case.has_root(relabels)
                    || case.all_mismatches_satisfy(|m| m.is_float_only_in_prometheus()))
        },
    },
    KnownDifference {
        name: "histogram_fraction of classic histograms",
        since: "3.4.0",
        note: "#16095: histogram_fraction for bucket histograms",
        explains: |case| {
            let is_fraction = |kind: &ExprKind| is_call(kind, &[Function::HistogramFraction], |_| true);
            let is_only_in_tricord = |m: &PointMismatch<'_>| m.theirs.is_none();
            case.has_node(is_fraction)
                && (!case.has_root(is_fraction) || case.all_mismatches_satisfy(is_only_in_tricord))
        },
    },
    KnownDifference {
        name: "extrapolation of native histograms",
        since: "3.6.0",
        note: "#16828: fix extrapolation for native counter histograms; 2.51.0 (#13725): at most half an interval",
        explains: |case| {
            let rates = [Function::Rate, Function::Increase, Function::Delta];
            let is_rate = |kind: &ExprKind| is_call(kind, &rates, may_return_histograms);
            case.has_node(is_rate)
                && (!case.has_root(is_rate) || case.all_mismatches_satisfy(are_both_histograms))
        },
    },
    KnownDifference {
        name: "interpolation in native histograms",
        since: "3.0.0",
        note: "#14677: introduce exponential interpolation for native histograms",
        explains: |case| {
            let functions = [Function::HistogramQuantile, Function::HistogramFraction];
            let interpolates = |kind: &ExprKind| is_call(kind, &functions, may_return_histograms);
            let are_both_floats = |m: &PointMismatch<'_>| m.floats().is_some();
            case.has_node(interpolates)
                && (!case.has_root(interpolates) || case.all_mismatches_satisfy(are_both_floats))
        },
    },
    KnownDifference {
        name: "aggregations of floats and native histograms",
        since: "3.1.0",
        note: "#15432, #15422: fix behaviour of some aggregations with histograms",
        explains: |case| {
            case.has_node(
                |kind| matches!(kind, ExprKind::Aggregate(a) if has_changed_histogram_handling(a) && may_return_histograms(&a.expr)),
            )
        },
    },
];
