//! Checks that it is safe to skip blocks that do not contain a query's needles (the strings that a matching
//! line must contain): every line that a recorded query matches must satisfy all of its needles.

use tricord_logql::ast::{Expr, LogExpr};
use tricord_logql::metric;
use tricord_logql::parse;
use tricord_logql::pipeline::{Pipeline, RequiredLabels, needles};

use super::data::{TestStream, load_cases, load_streams};

fn log_expressions(query: &str) -> Vec<LogExpr> {
    match parse(query) {
        Ok(Expr::Log(log)) => vec![log],
        Ok(Expr::Metric(expr)) => {
            metric::pushed_aggregations(&expr).into_iter().map(|aggregation| aggregation.range.log).collect()
        }
        Err(_) => Vec::new(),
    }
}

/// Checks every needle against every matching line and returns the number of checks.
fn check(log: &LogExpr, streams: &[TestStream]) -> usize {
    let needles = needles(log);
    let mut pipeline = Pipeline::new(log, None, &RequiredLabels::All, 0).unwrap();
    let mut checked = 0;
    for stream in streams.iter().filter(|stream| !needles.is_empty() && stream.matches(&log.matchers)) {
        pipeline.set_stream(&stream.labels);
        for entry in &stream.entries {
            let metadata = entry.metadata_refs();
            if pipeline.run(&entry.to_pipeline_input(&metadata)).is_none() {
                continue;
            }
            for needle in &needles {
                let in_metadata = metadata.iter().any(|(_, value)| needle.is_in(value));
                let is_satisfied =
                    needle.is_in(&entry.line) || in_metadata || needle.is_in_labels(&stream.labels);
                assert!(is_satisfied, "{needle:?} of {log:?} is not in {:?}", entry.line);
                checked += 1;
            }
        }
    }
    checked
}

#[test]
#[ignore = "needs ../shared/logql"]
fn matching_lines_satisfy_all_needles() {
    let (cases, streams) = (load_cases(), load_streams());
    let queries = cases.iter().filter_map(|case| case["params"]["query"].as_str());
    let checked: usize = queries.flat_map(log_expressions).map(|log| check(&log, &streams)).sum();
    assert!(checked > 1000, "only {checked} checked");
}
