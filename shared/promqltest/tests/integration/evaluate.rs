//! Tests evaluator behavior that the Prometheus scripts do not cover: immediate name removal, limits,
//! annotation positions and remote results.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use tricord_model::allocation::{self, ChargeRejection, MemoryAccount};
use tricord_promql::ast::{Expr, ExprKind, Remote};
use tricord_promql::eval::{
    DUPLICATE_LABELSET, ErrorKind, EvalError, EvalOptions, EvalResult, NoRemoteParts, RemotePartResults,
    evaluate, subquery_grid,
};
use tricord_promql::parser::{ParserOptions, parse};
use tricord_promql::value::{EvalGrid, QueryValue, SeriesColumn, is_absent};
use tricord_promqltest::{MemoryStorage, ScriptCommand, parse_script};

const DATA: &str = r#"load 1m
  a_total{job="x"} 0+60x20
  b_total{job="x"} 0+120x20
  dropped{job="z"} 0+60x3
  dropped_total{job="z"} _x10 0+120x3
  gauge{job="x", instance="1"} 5 7 _x3 stale 9
  gauge{job="y", instance="2"} 1 _x30 3
  left{g="1", i="1"} 1x20
  left{g="1", i="2"} 1x20
  left{g="2"} 1x20
  right{g="1"} 1x20
  right{g="2", i="1"} 1x20
  right{g="2", i="2"} 1x20
"#;

fn storage() -> MemoryStorage {
    let mut storage = MemoryStorage::default();
    for command in parse_script(DATA).unwrap() {
        if let ScriptCommand::Load(load) = command {
            load.series.iter().for_each(|series| storage.insert(&series.labels, &series.points));
        }
    }
    storage
}

const RANGE_GRID: EvalGrid = EvalGrid { start_ms: 0, end_ms: 1_200_000, step_ms: 60_000 };

fn run_with(
    query: &str,
    grid: EvalGrid,
    configure: impl Fn(&mut EvalOptions),
) -> Result<EvalResult, EvalError> {
    let expr = parse(query, &ParserOptions::default()).unwrap();
    let mut options = EvalOptions::new(grid);
    configure(&mut options);
    evaluate(&expr, grid, &storage(), &NoRemoteParts, &options)
}

fn run(query: &str, grid: EvalGrid) -> Result<EvalResult, EvalError> {
    run_with(query, grid, |_| {})
}

/// Asserts the series, in order, that an instant query returns at 10 minutes.
fn check(query: &str, expected: &[&str]) {
    let QueryValue::Vector(columns) = run(query, EvalGrid::instant(600_000)).unwrap().value else {
        panic!("{query}")
    };
    let actual: Vec<String> =
        columns.iter().map(|column| format!("{} {}", column.labels, column.floats[0])).collect();
    assert_eq!(actual, expected, "{query}");
}

#[test]
fn drops_metric_name_when_values_change_meaning() {
    check("rate(a_total[5m])", &[r#"{job="x"} 1"#]);
    check("last_over_time(a_total[5m])", &[r#"{__name__="a_total", job="x"} 600"#]);
    check("a_total > 1", &[r#"{__name__="a_total", job="x"} 600"#]);
    check("a_total > bool 1", &[r#"{job="x"} 1"#]);
    check("-a_total", &[r#"{job="x"} -600"#]);
    check("a_total + b_total", &[r#"{job="x"} 1800"#]);
    check("a_total == on (job) (b_total / 2)", &[r#"{job="x"} 600"#]);
    check("sum by (job) ({__name__=~\"[ab]_total\"})", &[r#"{job="x"} 1800"#]);
    check("timestamp(a_total offset 1m)", &[r#"{job="x"} 540"#]);
    check(
        "sort_desc({__name__=~\"[ab]_total\"})",
        &[r#"{__name__="b_total", job="x"} 1200"#, r#"{__name__="a_total", job="x"} 600"#],
    );
}

#[test]
fn range_function_merges_renamed_metrics_without_a_common_step() {
    let grid = EvalGrid { start_ms: 180_000, end_ms: 780_000, step_ms: 600_000 };
    let result = run("irate({__name__=~\"dropped.*\"}[2m])", grid).unwrap();
    let QueryValue::Vector(columns) = result.value else { panic!("not a vector") };
    assert_eq!(columns.iter().map(|column| &column.floats[..]).collect::<Vec<_>>(), [[1.0, 2.0]]);
}

#[test]
fn rejects_duplicate_label_sets_after_name_removal() {
    for query in [
        "rate({__name__=~\"[ab]_total\"}[5m])",
        "-{__name__=~\"[ab]_total\"}",
        "{__name__=~\"[ab]_total\"} * 2",
        "abs({__name__=~\"[ab]_total\"})",
    ] {
        let error = run(query, EvalGrid::instant(600_000)).unwrap_err();
        assert_eq!(
            (error.kind(), error.to_string()),
            (ErrorKind::Execution, DUPLICATE_LABELSET.to_owned()),
            "{query}"
        );
    }
}

#[test]
fn ranges_and_lookback_are_left_open() {
    check("count_over_time(a_total[2m])", &[r#"{job="x"} 2"#]);
    // The last sample is exactly five minutes old.
    let QueryValue::Vector(columns) = run("a_total", EvalGrid::instant(1_500_000)).unwrap().value else {
        panic!()
    };
    assert!(columns.is_empty());
    let QueryValue::Vector(columns) = run("a_total", EvalGrid::instant(1_499_999)).unwrap().value else {
        panic!()
    };
    assert_eq!(columns.len(), 1);
    let QueryValue::Vector(columns) = run("gauge{job=\"x\"}", RANGE_GRID).unwrap().value else { panic!() };
    let present: Vec<bool> = columns[0].floats[..8].iter().map(|value| !is_absent(*value)).collect();
    assert_eq!(present, [true, true, true, true, true, false, true, true]);
}

#[test]
fn annotations_include_query_position() {
    let evaluated = run_with("sum(\n  rate(gauge[5m]))", RANGE_GRID, |options| {
        options.query_text = Some(Arc::from("sum(\n  rate(gauge[5m]))"));
    });
    let infos: Vec<String> = evaluated.unwrap().annotations.infos.into_iter().collect();
    let text =
        "metric might not be a counter, name does not end in _total/_sum/_count/_bucket: \"gauge\" (2:8)";
    assert_eq!(infos, [format!("PromQL info: {text}")]);
}

#[test]
fn reports_first_matching_error_even_with_empty_topk() {
    for query in ["left + on (g) right", "topk(0, left + on (g) right)", "bottomk(-1, left + on (g) right)"] {
        let error = run(query, EvalGrid::instant(600_000)).unwrap_err().to_string();
        assert!(
            error.contains("duplicate series for the match group {g=\"2\"} on the right"),
            "{query}: {error}"
        );
    }
}

#[test]
fn reports_sample_limit_cancellation_and_bad_data() {
    let error = run_with("a_total", RANGE_GRID, |options| options.max_samples = 20).unwrap_err();
    let text = "query processing would load too many samples into memory in query execution";
    assert_eq!((error.kind(), error.to_string()), (ErrorKind::Execution, text.to_owned()));
    assert!(run_with("a_total", RANGE_GRID, |options| options.max_samples = 21).is_ok());
    // A subquery with too many steps is rejected before anything is allocated.
    let error = run("sum_over_time(a_total[100y:1ms])", EvalGrid::instant(1_200_000)).unwrap_err();
    assert_eq!(error.to_string(), text);
    let cancelled = Some(Arc::new(AtomicBool::new(true)));
    let error =
        run_with("a_total", RANGE_GRID, |options| options.cancelled.clone_from(&cancelled)).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Canceled);
    let error = run("a_total[5m]", RANGE_GRID).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::BadData);
}

struct TimedOutQuery;

impl MemoryAccount for TimedOutQuery {
    fn add(&self, _: i64) -> bool {
        true
    }

    fn is_abandoned(&self) -> bool {
        true
    }
}

#[test]
fn label_replace_does_not_search_after_a_timeout() {
    let is_stopped = |query: &str| {
        let account: Arc<dyn MemoryAccount> = Arc::new(TimedOutQuery);
        let work = || run(query, RANGE_GRID).is_ok();
        let outcome = allocation::with_account(Some(account), || std::panic::catch_unwind(work));
        outcome.is_err_and(|payload| payload.is::<ChargeRejection>())
    };

    assert!(is_stopped(r#"label_replace(a_total, "copy", "$1", "job", "(.*)")"#));
    // Nothing else in the query checks for the timeout.
    assert!(!is_stopped(r#"label_join(a_total, "copy", "", "job")"#));
}

/// The result of one remotely evaluated subexpression.
struct RemoteResult(Vec<SeriesColumn>);

impl RemotePartResults for RemoteResult {
    fn columns(&self, id: usize) -> Option<&[SeriesColumn]> {
        (id == 7).then_some(&self.0)
    }
}

/// Replaces the first aggregation with a remote leaf and returns the aggregation.
fn extract_aggregation(expr: &mut Expr) -> Option<Expr> {
    if matches!(expr.kind, ExprKind::Aggregate(_)) {
        let leaf = ExprKind::Remote(Remote {
            id: 7,
            value_type: expr.value_type(),
            fixed: false,
            selector: None,
            places: [].into(),
        });
        return Some(Expr { pos: expr.pos, kind: std::mem::replace(&mut expr.kind, leaf) });
    }
    expr.children_mut().into_iter().find_map(extract_aggregation)
}

#[test]
fn remote_results_match_local_evaluation() {
    let storage = storage();
    let options = EvalOptions::new(RANGE_GRID);
    for query in [
        "sum by (job) (rate({__name__=~\"a_total\"}[5m])) * 2",
        "max_over_time(sum by (job) (a_total)[6m:90s] offset 1m)",
        "sum(a_total) + on () group_right gauge",
    ] {
        let mut expr = parse(query, &ParserOptions::default()).unwrap();
        let local = evaluate(&expr, RANGE_GRID, &storage, &NoRemoteParts, &options).unwrap();
        let mut grid = RANGE_GRID;
        expr.walk(&mut |node| {
            if let ExprKind::Subquery(subquery) = &node.kind {
                grid = subquery_grid(subquery, RANGE_GRID, &options).unwrap();
            }
        });
        let aggregation = extract_aggregation(&mut expr).unwrap();
        let QueryValue::Vector(columns) =
            evaluate(&aggregation, grid, &storage, &NoRemoteParts, &options).unwrap().value
        else {
            panic!("{query}");
        };
        let with_remote = evaluate(&expr, RANGE_GRID, &storage, &RemoteResult(columns), &options).unwrap();
        assert_eq!(format!("{:?}", with_remote.value), format!("{:?}", local.value), "{query}");
        let error = evaluate(&expr, RANGE_GRID, &storage, &NoRemoteParts, &options).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Internal);
    }
}

#[test]
fn count_values_returns_sparse_matrix() {
    const MINUTE_MS: i64 = 60_000;
    let mut storage = MemoryStorage::default();
    let script = "load 1m\n  m{i=\"1\"} 0+1x9999\n  m{i=\"2\"} 20000+1x9999\n  m{i=\"3\"} 0+1x9999\n";
    for command in parse_script(script).unwrap() {
        let ScriptCommand::Load(load) = command else { continue };
        load.series.iter().for_each(|series| storage.insert(&series.labels, &series.points));
    }
    let grid = EvalGrid { start_ms: 0, end_ms: 9_999 * MINUTE_MS, step_ms: MINUTE_MS };
    let run = |query: &str| {
        let expr = parse(query, &ParserOptions::default()).unwrap();
        evaluate(
            &expr,
            grid,
            &storage,
            &NoRemoteParts,
            &EvalOptions { max_samples: 100_000, ..EvalOptions::new(grid) },
        )
    };
    // One column per output series would need 200 million values.
    let result = run("(count_values by (job) (\"v\", m))").unwrap();
    assert!(result.stats.peak_samples <= 60_000, "{}", result.stats.peak_samples);
    let QueryValue::Matrix(series) = result.value else { panic!("expected a matrix") };
    assert_eq!(series.len(), 20_000);
    assert!(series.is_sorted_by(|a, b| a.0 < b.0) && series.iter().all(|(_, points)| points.len() == 1));
    let first_point = |value: &str| {
        let (_, points) = series.iter().find(|(labels, _)| labels.get("v") == Some(value)).unwrap();
        (points.t_ms[0] / MINUTE_MS, points.floats[0])
    };
    assert_eq!((first_point("77"), first_point("20077")), ((77, 2.0), (77, 1.0)));
    // An enclosing operator needs dense columns, which exceed the limit.
    let error = run("count_values(\"v\", m) > 0").unwrap_err();
    assert!(matches!(error, EvalError::TooManySamples(_)), "{error}");
    assert!(matches!(run("count(count_values(\"v\", m < 100))").unwrap().value, QueryValue::Vector(columns)
        if columns[0].floats[..101].iter().filter(|value| **value == 1.0).count() == 100));
}

#[test]
fn count_values_charges_long_labels_to_sample_limit() {
    const MINUTE_MS: i64 = 60_000;
    // Each histogram formats to a label value of more than a kilobyte.
    let ones = vec!["1"; 60].join(" ");
    let histogram = format!("{{{{schema:0 sum:60 count:60 buckets:[{ones}]}}}}");
    let mut storage = MemoryStorage::default();
    let script = format!("load 1m\n  m {histogram}+{histogram}x19999\n");
    for command in parse_script(&script).unwrap() {
        let ScriptCommand::Load(load) = command else { continue };
        load.series.iter().for_each(|series| storage.insert(&series.labels, &series.points));
    }
    let run = |steps: i64| {
        let grid = EvalGrid { start_ms: 0, end_ms: (steps - 1) * MINUTE_MS, step_ms: MINUTE_MS };
        let expr = parse("count_values(\"v\", m)", &ParserOptions::default()).unwrap();
        let options = EvalOptions { max_samples: 2_000_000, ..EvalOptions::new(grid) };
        evaluate(&expr, grid, &storage, &NoRemoteParts, &options)
    };
    assert!(matches!(run(100).unwrap().value, QueryValue::Matrix(series) if series.len() == 100));
    assert!(matches!(run(20_000), Err(EvalError::TooManySamples(_))));
}
