//! Tests of PromQL planning that compare printed plans.

use tricord_promql::parser::{ParserOptions, parse};

use super::*;
use crate::plan::explain::describe_subplan;

/// Plans a range query from 0s to 100s with a 10s step, and compares the printed plan with `expected` line by
/// line.
#[track_caller]
fn check(query: &str, expected: &str) {
    let grid = EvalGrid { start_ms: 0, end_ms: 100_000, step_ms: 10_000 };
    let expr = parse(query, &ParserOptions::default()).unwrap();
    compare(query, &plan(&expr, grid, &EvalOptions::new(grid)).unwrap(), expected);
}

/// Prints the plan as the expression that the proxy evaluates, followed by one line per subplan.
#[track_caller]
fn compare(query: &str, plan: &PromqlPlan, expected: &str) {
    let mut lines = vec![plan.rest.to_string()];
    for (id, subplan) in plan.subplans.iter().enumerate() {
        lines.push(format!("{id}: {}", describe_subplan(subplan)));
    }

    let actual = lines.join("\n");
    let expected: Vec<_> = expected.trim().lines().map(str::trim).collect();
    assert_eq!(actual.trim().lines().map(str::trim).collect::<Vec<_>>(), expected, "{query}");
}

#[test]
fn pushes_down_per_series_expressions() {
    check("up", "<part 0>\n0: up");
    check("rate(m[5m] offset 1m) * 2 > 1", "<part 0>\n0: rate(m[5m] offset 1m) * 2 > 1");
    check("clamp_max(abs(-m), time())", "<part 0>\n0: clamp_max(abs(-m), time())");
    check("max_over_time(rate(m[1m])[10m:1m])", "<part 0>\n0: max_over_time(rate(m[1m])[10m:1m])");
    check("histogram_quantile(0.9, rate(b[5m]))", "<part 0>\n0: histogram_quantile(0.9, rate(b[5m]))");
    check("timestamp(m @ end())", "<part 0>\n0: timestamp(m @ end())");
}

#[test]
fn evaluates_constants_in_the_proxy() {
    check("1 + time()", "1 + time()");
    check("vector(1)", "vector(1)");
    check("hour()", "hour()");
    check("m + vector(1)", "<part 0> + vector(1)\n0: m");
}

#[test]
fn aggregations_run_in_two_phases() {
    check("sum by (a) (rate(m[5m]))", "<part 0>\n0: sum by (a) of rate(m[5m])");
    check("avg without (a) (m)", "<part 0>\n0: avg without (a) of m");
    check("topk by (a) (3, m)", "<part 0>\n0: topk(3) by (a) of m");
    check("topk(scalar(k), m)", "topk(scalar(<part 0>), <part 1>)\n0: k\n1: m");
    check("sum by (a) (max by (a, b) (m))", "sum by (a) (<part 0>)\n0: max by (a, b) of m");
    check("quantile(0.5, m)", "<part 0>\n0: quantile(0.5) by () of m");
    check("count_values(\"v\", m)", "count_values(\"v\", <part 0>)\n0: m");
    check("limit_ratio(0.5, m)", "limit_ratio(0.5, <part 0>)\n0: m");
    check("sum(m) / count(m)", "<part 0> / <part 1>\n0: sum by () of m\n1: count by () of m");
    check("sum(m) > 5", "<part 0> > 5\n0: sum by () of m");
    check("count(m) + count(m)", "<part 0> + <part 0>\n0: count by () of m");
}

#[test]
fn pushes_down_joins_only_if_matches_share_a_shard() {
    check("rate(a[5m]) / rate(b[5m])", "<part 0>\n0: rate(a[5m]) / rate(b[5m])");
    check("sum(a / b)", "<part 0>\n0: sum by () of a / b");
    check("a and b", "<part 0>\n0: a and b");
    check("a / on (x) b", "<part 0> / on (x) <part 1>\n0: a\n1: b");
    check("a / ignoring (x) b", "<part 0> / ignoring (x) <part 1>\n0: a\n1: b");
    check("a / on (x) group_left () b", "<part 0> / on (x) group_left () <part 1>\n0: a\n1: b");
    check("a + fill (0) b", "<part 0> + fill (0) <part 1>\n0: a\n1: b");
    // Duplicate series on the right are an error only if the left side is non-empty on some shard.
    check("a / {x=\"y\"}", "<part 0> / <part 1>\n0: a\n1: {x=\"y\"}");
    check("a and {x=\"y\"}", "<part 0>\n0: a and {x=\"y\"}");
    check("{x=\"y\"} / a", "<part 0>\n0: {x=\"y\"} / a");
}

#[test]
fn rewritten_labels_end_a_fragment() {
    let relabeled = r#"label_replace(m, "a", "$1", "b", "(.*)")"#;
    check(relabeled, &format!("<part 0>\n0: {relabeled} (labels rewritten)"));
    check(&format!("sum({relabeled})"), &format!("sum(<part 0>)\n0: {relabeled} (labels rewritten)"));
    check(&format!("abs({relabeled})"), &format!("abs(<part 0>)\n0: {relabeled} (labels rewritten)"));
}

#[test]
fn evaluates_absent_in_the_proxy() {
    check(r#"absent(m{a="1", b=~"x"})"#, "<part 0>\n0: absent {a=\"1\"} unless m{a=\"1\",b=~\"x\"}");
    check("absent_over_time(m[5m])", "<part 0>\n0: absent {} unless last_over_time(m[5m])");
    check("absent_over_time(m[5m] smoothed)", "absent_over_time(m[5m] smoothed)");
    check("absent((m{a=\"1\"}))", "<part 0>\n0: absent {a=\"1\"} unless m{a=\"1\"}");
    check("absent(sum(m))", "absent(<part 0>)\n0: sum by () of m");
}

#[test]
fn subquery_over_aggregation_uses_its_own_grid() {
    check(
        "max_over_time(sum(m)[30s:15s])",
        "max_over_time(<part 0>[30s:15s])\n0: sum by () of m from 1969-12-31T23:59:45Z to 1970-01-01T00:01:40Z by 15s",
    );
}

#[test]
fn pushes_down_seasonal_functions() {
    check("seasonal_median(m[5m], 1h, 2)", "<part 0>\n0: seasonal_median(m[5m], 1h, 2)");
    check("sum(seasonal_mad(m[5m], 1h, 2))", "<part 0>\n0: sum by () of seasonal_mad(m[5m], 1h, 2)");
    // Over an aggregation, each period is a separate subplan.
    check(
        "seasonal_median(sum(m)[15s:15s] offset 5s, 1m, 2)",
        "seasonal_median(<part 0>[15s:15s] offset 1m5s, <part 1>[15s:15s] offset 2m5s)
         0: sum by () of m from 1969-12-31T23:58:45Z to 1970-01-01T00:00:35Z by 15s
         1: sum by () of m from 1969-12-31T23:57:45Z to 1969-12-31T23:59:35Z by 15s",
    );
}

#[test]
fn remaining_selectors_read_raw_samples() {
    check("m[5m]", "m[5m]");
    check("quantile_over_time(scalar(q), m[5m])", "quantile_over_time(scalar(<part 0>), m[5m])\n0: q");
    check("sort(m)", "sort(<part 0>)\n0: m");
    check("scalar(m)", "scalar(<part 0>)\n0: m");
}

#[test]
fn does_not_push_down_expressions_that_need_the_tenant_label() {
    let check = |query: &str, expected: &str| {
        let expr = parse(query, &ParserOptions::default()).unwrap();
        let grid = EvalGrid::instant(0);
        let labels = [crate::plan::virtual_label::TENANT_LABEL];
        let plan = plan_with_virtual_labels(&expr, grid, &EvalOptions::new(grid), &labels).unwrap();
        compare(query, &plan, expected);
    };
    check("sum by (job) (rate(m[5m]))", "<part 0>\n0: sum by (job) of rate(m[5m])");
    check("sum by (__tenant_id__) (m)", "<part 0>\n0: sum by (__tenant_id__) of m");
    check("sum by (original___tenant_id__) (m)", "sum by (original___tenant_id__) (<part 0>)\n0: m");
    check("topk(3, m)", "topk(3, <part 0>)\n0: m");
    let same_tenant = "rate(a{__tenant_id__=\"x\"}[5m]) / rate(b{__tenant_id__=\"x\"}[5m])";
    check(same_tenant, &format!("<part 0>\n0: {same_tenant}"));
    check("a{__tenant_id__=\"x\"} / b", "<part 0> / <part 1>\n0: a{__tenant_id__=\"x\"}\n1: b");
    // Without the tenant matcher the selector is empty, which data nodes reject.
    check("rate({__tenant_id__=\"x\"}[5m])", "rate({__tenant_id__=\"x\"}[5m])");
    check("absent({__tenant_id__=\"x\"})", "absent({__tenant_id__=\"x\"})");
    let relabeled = r#"label_replace(m, "a", "$1", "__tenant_id__", "(.*)")"#;
    check(relabeled, &format!("{}\n0: m", relabeled.replace("(m,", "(<part 0>,")));
}
