//! Tests of Loki backends.

use tricord_fragment::log::{LogCursor, LogLines, LogLinesQuery, LogSeriesQuery};
use tricord_logql::ast::{Expr, MetricExpr};
use tricord_logql::metric::{MetricValue, RangeAggregator, evaluate, pushed_aggregations};
use tricord_logql::parse_checked;
use tricord_model::Matcher;
use tricord_series::StepGrid;

use super::*;

const KIND: BackendKind = BackendKind::Loki;
const SECOND: i64 = 1_000_000_000;
const RANGE_ERROR: &str = "the query time range exceeds the limit (query length: 744h0m0s, limit: 30d1h)";

/// Returns a backend that stores `(timestamp, app, text)` lines in ascending time order.
fn line_backend(stored: Vec<(i64, &'static str, String)>) -> FakeBackend {
    FakeBackend::new(KIND, move |request| {
        let range = request.number("start")..request.number("end");
        let mut lines: Vec<_> = stored.iter().filter(|(time, ..)| range.contains(time)).collect();
        if request.param("direction") == "backward" {
            lines.reverse();
        }
        lines.truncate(request.number("limit") as usize);
        let streams = lines.into_iter().map(
            |(time, app, text)| json!({ "stream": { "app": app }, "values": [[time.to_string(), text]] }),
        );
        ok(&query_result("streams", streams.collect()))
    })
}

fn lines_query(limit: u32, forward: bool, cursor: Option<LogCursor>) -> FragmentBody {
    let query = r#"{app=~".+"}"#.to_owned();
    FragmentBody::LogLines(LogLinesQuery {
        query,
        start_ns: 0,
        end_ns: 100_000,
        limit,
        forward,
        cursor,
        arrived: None,
    })
}

async fn fetch_lines(backend: &FakeBackend, query: FragmentBody) -> LogLines {
    let PartialBody::LogLines(lines) = backend.body(query).await else { panic!() };
    lines
}

#[tokio::test]
async fn lines_keep_their_structured_metadata_and_parsed_labels() {
    let own_labels = json!({ "structuredMetadata": { "trace_id": "ab" }, "parsed": { "level": "" } });
    let streams = json!([{ "stream": { "app": "a" }, "values": [["7", "new", own_labels], ["5", "old"]] }]);
    let backend = FakeBackend::with_json(KIND, query_result("streams", streams));
    let LogLines { labels, lines } = fetch_lines(&backend, lines_query(10, false, None)).await;
    let (new, old) = (&labels[lines[0].labels_index as usize], &labels[lines[1].labels_index as usize]);
    assert_eq!(
        (new.get("app"), new.metadata[0].1.as_str(), new.parsed[0].0.as_str()),
        (Some("a"), "ab", "level")
    );
    assert!(old.metadata.is_empty() && old.parsed.is_empty());
    assert_eq!(backend.requests()[0].headers["x-loki-response-encoding-flags"], "categorize-labels");
}

#[tokio::test]
async fn cursors_return_every_line_once_despite_equal_timestamps() {
    let stored = (0..30_i64).map(|index| (index / 7, ["a", "b", "c"][index as usize % 3], index.to_string()));
    let backend = line_backend(stored.collect());
    for forward in [true, false] {
        let all = fetch_lines(&backend, lines_query(100, forward, None)).await.lines;
        let mut cursor = LogCursor { time_ns: if forward { 0 } else { 99 }, stream: 0, preceding_lines: 0 };
        let mut paged = Vec::new();
        while paged.len() <= all.len() {
            let page = fetch_lines(&backend, lines_query(2, forward, Some(cursor))).await.lines;
            let Some(last) = page.last() else { break };
            let preceding_lines = last.ordinal + u64::from(forward);
            cursor = LogCursor { time_ns: last.time_ns, stream: last.stream, preceding_lines };
            paged.extend(page.into_iter().map(|line| line.text));
        }
        assert_eq!(all.len(), 30);
        assert_eq!(paged, all.into_iter().map(|line| line.text).collect::<Vec<_>>());
    }
}

#[tokio::test]
async fn large_limits_are_fetched_in_pages_that_loki_accepts() {
    let backend = line_backend((0..7000).map(|time| (time, "a", String::new())).collect());
    let lines = fetch_lines(&backend, lines_query(6000, true, None)).await.lines;
    assert!(lines.iter().map(|line| line.time_ns).eq(0..6000));
    assert!(backend.requests().iter().all(|request| request.param("limit") == "5000"));
}

#[tokio::test]
async fn more_lines_at_one_timestamp_than_a_page_holds_are_reported() {
    let backend = line_backend(vec![(5, "a", String::new()); 5001]);
    assert!(backend.run(lines_query(6000, true, None)).await.unwrap().is_incomplete);
}

#[tokio::test]
async fn lines_of_a_long_range_are_fetched_in_slices() {
    let stored = (0..100).map(|index| (index * 1000, "a", String::new()));
    let backend = line_backend(stored.collect()).with_range_limit(30_000, RANGE_ERROR);
    for (forward, expected) in [(true, (0..60).collect::<Vec<i64>>()), (false, (40..100).rev().collect())] {
        let lines = fetch_lines(&backend, lines_query(60, forward, None)).await.lines;
        assert_eq!(lines.iter().map(|line| line.time_ns / 1000).collect::<Vec<_>>(), expected);
    }
}

#[tokio::test]
async fn labels_of_a_long_range_are_united_up_to_the_limit_of_requests() {
    let respond = |request: &SeenRequest| {
        let own_name = format!("from_{}", request.number("start"));
        ok(&json!({ "status": "success", "data": ["app", own_name] }))
    };
    let backend = FakeBackend::new(KIND, respond).with_range_limit(50, RANGE_ERROR);
    let lookup = |end_ns: i64| {
        let detail = StreamDetail::Names;
        FragmentBody::LogStreams(LogStreamsQuery { matchers: vec![], start_ns: 0, end_ns, detail })
    };

    let PartialBody::Names(names) = backend.body(lookup(100)).await else { panic!() };
    assert_eq!(names, ["app", "from_0", "from_50"]);

    assert!(backend.run(lookup(SECOND)).await.unwrap().is_incomplete);
    assert!(backend.requests().len() < 400);
}

fn parse_metric(query: &str) -> MetricExpr {
    let Expr::Metric(expr) = parse_checked(query).unwrap() else { panic!("{query}") };
    expr
}

fn series_query(query: &str, steps: StepGrid, groups: Option<(bool, Vec<String>)>) -> FragmentBody {
    let (query, StepGrid { start_ns, end_ns, step_ns, .. }) = (query.to_owned(), steps);
    FragmentBody::LogSeries(LogSeriesQuery {
        query,
        start_ns,
        end_ns,
        step_ns,
        groups,
        label_names_only: false,
    })
}

/// Returns the number of lines in the window of `range_ns` that ends at `end_ns`.
fn count_lines(times: &[i64], end_ns: i64, range_ns: i64) -> usize {
    times.iter().filter(|time| (end_ns - range_ns + 1..=end_ns).contains(*time)).count()
}

/// Returns a backend that evaluates `count_over_time` over one stream, at multiples of the step like Loki.
fn counting_backend(times: Vec<i64>) -> FakeBackend {
    FakeBackend::new(KIND, move |request| {
        let MetricExpr::Range(range) = parse_metric(request.param("query")) else { panic!() };
        let number = |name: &str| request.number(name);
        let steps = match request.param("time") {
            "" => StepGrid::covering(number("start"), number("end"), number("step") * 1_000_000),
            _ => StepGrid::instant(number("time")),
        };
        let counts =
            steps.times().map(|time| (time, count_lines(&times, time - range.offset_ns, range.range_ns)));
        let values: Vec<Json> = counts
            .filter(|(_, count)| *count > 0)
            .map(|(time, count)| json!([time as f64 / 1e9, count.to_string()]))
            .collect();
        ok(&query_result("matrix", json!([{ "metric": { "app": "a" }, "values": values }])))
    })
}

#[tokio::test]
async fn counts_merge_with_those_of_a_data_node_for_any_range_and_step() {
    let remote: Vec<i64> = (0..700).map(|index| 500 * SECOND + index * SECOND).collect();
    let local: Vec<i64> = (0..100).map(|index| 500 * SECOND + index * 7 * SECOND + 1).collect();
    // The longer grids are split into range queries and instant queries.
    let backend = counting_backend(remote.clone()).with_range_limit(115 * SECOND, RANGE_ERROR);
    let grids = [
        StepGrid::instant(1000 * SECOND),
        StepGrid::with_points(1000 * SECOND, 10 * SECOND, 12),
        StepGrid::with_points(1003 * SECOND - 1, 10 * SECOND, 12),
        StepGrid::with_points(917 * SECOND - 1, 100 * SECOND, 3),
    ];
    for steps in grids {
        for (range_s, offset_s) in [(4, 0), (10, 0), (30, 0), (37, 0), (37, 13), (110, 0), (333, 5)] {
            let query = format!(r#"count_over_time({{app="a"}}[{range_s}s] offset {offset_s}s)"#);
            let expr = parse_metric(&query);
            let mut data_node = RangeAggregator::new(&pushed_aggregations(&expr)[0], steps);
            data_node.add_aggregated([("app", "a")], local.iter().map(|time| (*time, 1.0)));
            let PartialBody::LogSeries(mut states) = backend.body(series_query(&query, steps, None)).await
            else {
                panic!()
            };
            states.merge(data_node.finish());
            let MetricValue::Series(series) = evaluate(&expr, steps, vec![states]).unwrap() else { panic!() };
            let count =
                |times: &[i64], time: i64| count_lines(times, time - offset_s * SECOND, range_s * SECOND);
            let expected: Vec<(i64, f64)> = steps
                .times()
                .map(|time| (time, (count(&remote, time) + count(&local, time)) as f64))
                .collect();
            assert_eq!(series[0].points, expected, "{query} at {steps:?}");
        }
    }
}

#[tokio::test]
async fn rates_are_sent_as_counts_and_sums_with_their_grouping() {
    let by_app = Some((false, vec!["app".to_owned()]));
    for (query, groups, expected) in [
        (r#"rate({app="a"}[1m])"#, by_app.clone(), r#"sum by (app) (count_over_time({app="a"}[1m]))"#),
        (r#"bytes_rate({app="a"}[1m])"#, Some((false, vec![])), r#"sum(bytes_over_time({app="a"}[1m]))"#),
        (r#"rate({app="a"} | unwrap n[1m])"#, None, r#"sum_over_time({app="a"} | unwrap n[1m])"#),
        (
            r#"max_over_time({app="a"} | unwrap n[1m])"#,
            by_app,
            r#"max by (app) (max_over_time({app="a"} | unwrap n[1m]))"#,
        ),
        (r#"absent_over_time({app="a"}[1m])"#, None, r#"sum(count_over_time({app="a"}[1m]))"#),
    ] {
        let backend = FakeBackend::with_json(KIND, query_result("vector", json!([])));
        backend.body(series_query(query, StepGrid::instant(SECOND), groups)).await;
        assert_eq!(backend.requests()[0].param("query"), expected);
    }
}

#[tokio::test]
async fn functions_that_cannot_be_merged_are_rejected_by_name() {
    let query = r#"quantile_over_time(0.5, {app="a"} | unwrap n[1m])"#;
    let backend = FakeBackend::with_json(KIND, json!({}));
    let result = backend.run(series_query(query, StepGrid::instant(SECOND), None)).await;
    assert!(matches!(&result, Err(Error::Unsupported(reason)) if reason.starts_with("quantile_over_time")));
}

#[tokio::test]
async fn stream_lookups_escape_values_and_reject_names_that_logql_cannot_quote() {
    // Loki omits the data of an empty list.
    let backend = FakeBackend::with_json(KIND, json!({ "status": "success" }));
    let lookup = |name: &str, value: &str| {
        let (matchers, detail) =
            (vec![vec![Matcher::equal(name, value)]], StreamDetail::Values("pod".to_owned()));
        FragmentBody::LogStreams(LogStreamsQuery { matchers, start_ns: 5, end_ns: SECOND, detail })
    };
    assert!(
        matches!(backend.body(lookup("app", "a\"} &x")).await, PartialBody::Names(names) if names.is_empty())
    );
    let requests = backend.requests();
    assert_eq!(
        [requests[0].param("query"), requests[0].param("start")],
        [r#"{app="a\"} &x"}"#, "00000000005"]
    );
    assert!(matches!(backend.run(lookup("a=\"b\",c", "d")).await, Err(Error::Unsupported(_))));
}
