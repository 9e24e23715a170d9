//! Tests metric expressions that the recorded Loki responses do not cover.

use tricord_model::Labels;
use tricord_series::StepGrid;

use super::super::*;
use crate::ast::Expr;
use crate::parse;
use crate::pipeline::{Pipeline, PipelineInput};

const SECOND_NS: i64 = 1_000_000_000;

/// Log lines with their timestamps in seconds.
const LINES: [(i64, &str); 8] = [
    (1, "a=x b=1 n=4"),
    (2, "a=x b=2 n=6"),
    (3, "a=y b=1 n=-1"),
    (11, "a=x b=1 n=1"),
    (12, "a=z b=1 n=0"),
    (13, "a=z b=1 n=3"),
    (21, "a=y b=2 n=9"),
    (22, "b= n=5"),
];

fn aggregate_lines(aggregation: &PushedAggregation, steps: StepGrid) -> Result<PartialSeries, EvalError> {
    let mut aggregator = RangeAggregator::new(aggregation, steps);
    let mut pipeline =
        Pipeline::for_range_aggregation(&aggregation.range, &aggregator.required_labels(), 0).unwrap();
    pipeline.set_stream(&Labels::from_pairs([("app", "shop")]));
    for (time, line) in LINES {
        let time_ns = time * SECOND_NS;
        if let Some(output) = pipeline.run(&PipelineInput { time_ns, line, metadata: &[] }) {
            aggregator.push(output.labels, time_ns, 0, output.line.len(), output.value)?;
        }
    }
    Ok(aggregator.finish())
}

/// Runs a query and formats each series on one line, with points as `value@seconds`. In the query, `$`
/// expands to a selector with a `logfmt` parser.
fn run_query(query: &str, steps: StepGrid) -> String {
    let query = query.replace('$', "{app=\"shop\"} | logfmt | drop app");
    let Expr::Metric(expr) = parse(&query).unwrap() else { panic!("{query} is not a metric query") };
    let value = || {
        let partials = pushed_aggregations(&expr)
            .iter()
            .map(|aggregation| aggregate_lines(aggregation, steps))
            .collect::<Result<_, _>>()?;
        evaluate(&expr, steps, partials)
    };
    let series = match value() {
        Ok(MetricValue::Series(series)) => series,
        Ok(MetricValue::Scalar(number)) => return number.to_string(),
        Err(EvalError::Data(_)) => return "data error".to_owned(),
        Err(EvalError::Matching(_)) => return "matching error".to_owned(),
    };
    let format_series = |series: MetricSeries| {
        let labels: Vec<String> =
            series.labels.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let points = series.points.iter().map(|(time, value)| format!(" {value}@{}", time / SECOND_NS));
        format!("{{{}}}{}", labels.join(","), points.collect::<String>())
    };
    series.into_iter().map(format_series).collect::<Vec<_>>().join("\n")
}

#[track_caller]
fn check(query: &str, expected: &[&str]) {
    let steps = StepGrid::from_range(10 * SECOND_NS, 30 * SECOND_NS, 10 * SECOND_NS);
    assert_eq!(run_query(query, steps), expected.join("\n"), "{query}");
}

#[test]
fn groups_series_at_each_step() {
    check(
        "sum by (a) (count_over_time($[10s]))",
        &["{} 1@30", "{a=x} 2@10 1@20", "{a=y} 1@10 1@30", "{a=z} 2@20"],
    );
    check(
        "sum without (n) (count_over_time($ | keep a, n [20s]))",
        &["{} 1@30", "{a=x} 2@10 3@20 1@30", "{a=y} 1@10 1@20 1@30", "{a=z} 2@20 2@30"],
    );
    check("count(sum by (a) (count_over_time($[10s])))", &["{} 2@10 2@20 2@30"]);
    check("avg(sum by (a) (sum_over_time($ | unwrap n [10s])))", &["{} 4.5@10 2@20 7@30"]);
}

#[test]
fn keeps_unwrapped_label_only_when_grouped_by_it() {
    check("sum by (n) (sum_over_time($ | a = \"z\" | unwrap n [10s]))", &["{n=0} 0@20", "{n=3} 3@20"]);
    check("sum_over_time($ | keep n, a | a = \"z\" | unwrap n [10s])", &["{a=z} 3@20"]);
}

#[test]
fn topk_breaks_ties_by_label_order() {
    check("topk(1, sum by (a) (count_over_time($[10s])))", &["{} 1@30", "{a=x} 2@10", "{a=z} 2@20"]);
    check(
        "bottomk(1, sum by (a) (count_over_time($ | a != \"\" [20s])))",
        &["{a=x} 1@30", "{a=y} 1@10 1@20"],
    );
    check(
        "topk by (b) (1, sum by (a, b) (count_over_time($ | a != \"\" [30s])))",
        &["{a=x,b=1} 1@10 2@20 2@30", "{a=x,b=2} 1@10 1@20 1@30"],
    );
}

#[test]
fn sorts_instant_results_by_value() {
    let instant = StepGrid::instant(20 * SECOND_NS);
    let sum = "sum by (a) (sum_over_time($ | unwrap n [20s]))";
    assert_eq!(run_query(&format!("sort({sum})"), instant), "{a=y} -1@20\n{a=z} 3@20\n{a=x} 11@20");
    assert_eq!(
        run_query(&format!("sort_desc({sum} / 0)"), instant),
        "{a=x} NaN@20\n{a=y} NaN@20\n{a=z} NaN@20"
    );
    assert_eq!(run_query(&format!("sort_desc({sum})"), instant), "{a=x} 11@20\n{a=z} 3@20\n{a=y} -1@20");
}

#[test]
fn matches_vectors_at_each_step() {
    let by = |labels: &str| format!("sum by ({labels}) (count_over_time($ | a != \"\" [10s]))");
    let (a, ab, b) = (&by("a"), &by("a, b"), &by("b"));
    check(&format!("{a} + on (a) {a}"), &["{a=x} 4@10 2@20", "{a=y} 2@10 2@30", "{a=z} 4@20"]);
    // The match is only ambiguous at 10 seconds, but that fails the entire query.
    check(&format!("{ab} / on (a) {a}"), &["matching error"]);
    check(
        &format!("{ab} / ignoring (b) group_left {a}"),
        &["{a=x,b=1} 0.5@10 1@20", "{a=x,b=2} 0.5@10", "{a=y,b=1} 1@10", "{a=y,b=2} 1@30", "{a=z,b=1} 1@20"],
    );
    check(&format!("{a} - on (a) group_left {ab}"), &["matching error"]);
    check(&format!("{b} > bool on () group_left vector(1)"), &["{b=1} 1@10 1@20", "{b=2} 0@10 0@30"]);
    check(&format!("{a} > on (a) {a}"), &[]);
    check(&format!("2 > {a}"), &["{a=x} 1@20", "{a=y} 1@10 1@30"]);
}

#[test]
fn set_operators_keep_or_drop_samples() {
    let sum = |filter: &str| format!("sum by (a) (count_over_time($ | {filter} [10s]))");
    let (x, all) = (&sum("a = \"x\""), &sum("a != \"\""));
    check(&format!("{all} unless {x}"), &["{a=y} 1@10 1@30", "{a=z} 2@20"]);
    check(&format!("{all} and {x}"), &["{a=x} 2@10 1@20"]);
    check(&format!("{x} or {all} * 10"), &["{a=x} 2@10 1@20", "{a=y} 10@10 10@30", "{a=z} 20@20"]);
    check(&format!("{x} or on () {all}"), &["{a=x} 2@10 1@20", "{a=y} 1@30"]);
    // The two sides merge into one series, because they never have samples at the same time.
    check(&format!("sum({x}) or vector(0)"), &["{} 2@10 1@20 0@30"]);
}

#[test]
fn combines_series_with_equal_labels_after_label_replace() {
    let replaced =
        "label_replace(sum by (a) (count_over_time($ | a != \"\" [20s])), \"a\", \"any\", \"a\", \".\")";
    check(&format!("sum by (a) ({replaced})"), &["{a=any} 3@10 6@20 4@30"]);
    let removed = "label_replace(sum by (a) (count_over_time($[10s])) < 2, \"a\", \"\", \"a\", \"x\")";
    check(removed, &["{} 1@20 1@30", "{a=y} 1@10 1@30"]);
}

#[test]
fn rate_counter_handles_resets() {
    let steps = StepGrid::instant(20 * SECOND_NS);
    let rate: f64 = run_query("rate_counter($ | drop a, b | unwrap n [20s])", steps)[3..]
        .split('@')
        .next()
        .unwrap()
        .parse()
        .unwrap();
    // The counter values are 4, 6, -1, 1, 0 and 3. The drops to -1 and to 0 are counter resets.
    let increase = 2.0 + -1.0 + 2.0 + 0.0 + 3.0;
    assert!((rate / (increase / 20.0) - 1.0).abs() < 1e-5, "{rate}");
}

#[test]
fn unhandled_pipeline_error_fails_query() {
    check("count_over_time($ | a > 1 [10s])", &["data error"]);
    check("sum(count_over_time($ | a > 1 | __error__ = \"\" [10s]))", &[]);
    check(
        "sum by (__error__) (count_over_time($ | a > 1 [30s]))",
        &["{__error__=LabelFilterErr} 3@10 6@20 7@30"],
    );
}
