//! Tests of Prometheus backends.

use tricord_fragment::{AggregateSpec, PromqlFragment};
use tricord_model::protobuf::put;
use tricord_model::{Labels, Matcher, MetricKind, STALE_NAN};
use tricord_promql::aggregate::{AggregateParam, GroupState, PartialSpec, finish};
use tricord_promql::ast::{AggregateOp, Grouping};
use tricord_promql::value::{EvalGrid, SeriesColumn, is_absent};

use super::*;

const KIND: BackendKind = BackendKind::Prometheus;
const GRID: EvalGrid = EvalGrid { start_ms: 10_000, end_ms: 30_000, step_ms: 10_000 };

fn promql(expr: &str) -> PromqlFragment {
    PromqlFragment {
        expr: expr.to_owned(),
        grid: GRID,
        query_grid: GRID,
        lookback_ms: 300_000,
        default_subquery_step_ms: 60_000,
        delayed_name_removal: false,
        start_timestamps: false,
        count_steps: false,
        histogram_stats: false,
        series_limit: 0,
        max_slice_bytes: 0,
        operand: Vec::new(),
        aggregate: None,
    }
}

fn by_job() -> Grouping {
    Grouping { without: false, labels: vec!["job".to_owned()] }
}

fn aggregated(op: AggregateOp, param: &[f64]) -> FragmentBody {
    let aggregate = Some(AggregateSpec { op, grouping: by_job(), param: param.to_vec() });
    FragmentBody::Promql(PromqlFragment { aggregate, ..promql("up") })
}

fn matrix_backend(series: Json) -> FakeBackend {
    FakeBackend::with_json(KIND, query_result("matrix", series))
}

/// Formats the values of a column, with `_` for a step without a value.
fn values(column: &SeriesColumn) -> String {
    let text = |value: &f64| if is_absent(*value) { "_".to_owned() } else { value.to_string() };
    column.floats.iter().map(text).collect::<Vec<_>>().join(" ")
}

async fn columns(backend: &FakeBackend, fragment: PromqlFragment) -> Vec<SeriesColumn> {
    let PartialBody::Columns(columns) = backend.body(FragmentBody::Promql(fragment)).await else { panic!() };
    columns
}

/// Returns a remote read response of the type `SAMPLES` with one series.
fn remote_read_response(labels: &[(&str, &str)], samples: &[(i64, f64)]) -> FakeResponse {
    let mut series = Vec::new();
    for (name, value) in labels {
        let mut label = Vec::new();
        put::bytes(1, name.as_bytes(), &mut label);
        put::bytes(2, value.as_bytes(), &mut label);
        put::bytes(1, &label, &mut series);
    }
    for (time_ms, value) in samples {
        let mut sample = Vec::new();
        put::fixed64(1, value.to_bits(), &mut sample);
        put::varint(2, *time_ms as u64, &mut sample);
        put::bytes(2, &sample, &mut series);
    }
    let (mut result, mut response) = (Vec::new(), Vec::new());
    put::bytes(1, &series, &mut result);
    put::bytes(1, &result, &mut response);
    (200, snap::raw::Encoder::new().compress_vec(&response).unwrap())
}

/// Returns a backend whose raw samples evaluate to `1 2 _`, and that sends `query_response` for queries.
fn raw_backend(query_response: FakeResponse) -> FakeBackend {
    FakeBackend::new(KIND, move |request| match request.path.as_str() {
        "/api/v1/read" => {
            remote_read_response(&[("__name__", "up")], &[(9_000, 1.0), (19_000, 2.0), (29_000, STALE_NAN)])
        }
        "/api/v1/query_range" => query_response.clone(),
        _ => (404, vec![]),
    })
}

#[tokio::test]
async fn series_become_sorted_columns_with_gaps_and_special_values() {
    let backend = matrix_backend(json!([
        { "metric": { "job": "b" }, "values": [[10, "NaN"], [30, "-Inf"]] },
        { "metric": { "job": "a" }, "values": [[20, "+Inf"], [30, "1.5"]] },
    ]));
    let all = columns(&backend, promql(r#"up{path="a&b=\"c\"+%"}"#)).await;
    assert_eq!(all.iter().map(values).collect::<Vec<_>>(), ["_ inf 1.5", "NaN _ -inf"]);
    let requests = backend.requests();
    let sent = ["query", "start", "end", "step"].map(|name| requests[0].param(name));
    assert_eq!(sent, [r#"up{path="a&b=\"c\"+%"}"#, "10.000", "30.000", "10000ms"]);
    let first = columns(&backend, PromqlFragment { series_limit: 1, ..promql("up") }).await;
    assert_eq!(first.iter().map(values).collect::<Vec<_>>(), ["_ inf 1.5"]);
}

#[tokio::test]
async fn the_query_does_not_depend_on_the_top_level_grid_or_on_settings() {
    let backend = matrix_backend(json!([]));
    let query_grid = EvalGrid { start_ms: 1000, end_ms: 99_000, step_ms: 7000 };
    columns(
        &backend,
        PromqlFragment { query_grid, ..promql("max_over_time(rate(up[step()] @ end())[5m:])") },
    )
    .await;
    assert_eq!(backend.requests()[0].param("query"), "max_over_time(rate(up[7s] @ 99.000)[5m:1m])");
}

#[tokio::test]
async fn pushdown_reports_the_semantics_of_older_servers() {
    for (version, expr, count) in [
        ("3.1.0", "rate(up[1m])", 0),
        ("2.55.1", "up", 0),
        ("2.55.1", "rate(up[1m])", 1),
        ("2.42.0", "up", 1),
    ] {
        let mut response = query_result("matrix", json!([]));
        response["data"]["version"] = version.into();
        response["data"]["query.lookback-delta"] = "1m".into();
        let result =
            FakeBackend::with_json(KIND, response).run(FragmentBody::Promql(promql(expr))).await.unwrap();
        assert_eq!(result.warnings.len(), count, "{version} {expr}");
    }
}

#[tokio::test]
async fn long_grids_are_split_into_several_requests() {
    let backend = FakeBackend::new(KIND, |request| {
        let time: f64 = format!("{}{}", request.param("time"), request.param("end")).parse().unwrap_or(0.0);
        ok(&query_result("matrix", json!([{ "metric": {}, "values": [[time, "1"]] }])))
    });
    let grid = EvalGrid { start_ms: 0, end_ms: 20_000_000, step_ms: 1000 };
    let columns = columns(&backend, PromqlFragment { grid, ..promql("up") }).await;
    let present: Vec<usize> = (0..grid.steps()).filter(|step| !is_absent(columns[0].floats[*step])).collect();
    assert_eq!(present, [9999, 19_999, 20_000]);
}

#[tokio::test]
async fn aggregations_of_two_members_merge() {
    let series = |labels: Json, value: f64| json!({ "metric": labels, "values": [[10, value.to_string()]] });
    let total = |value: f64| series(json!({ "job": "a" }), value);
    let count = |value: f64| series(json!({ "job": "a", "__tricord_count__": "1" }), value);
    let host = |host: &str, value: f64| series(json!({ "job": "a", "host": host }), value);
    let cases = [
        (AggregateOp::Sum, vec![], "sum by (job) (up)", [json!([total(3.0)]), json!([total(4.0)])], "7 _ _"),
        (
            AggregateOp::Count,
            vec![],
            "count by (job) (up)",
            [json!([total(3.0)]), json!([total(4.0)])],
            "7 _ _",
        ),
        (AggregateOp::Min, vec![], "min by (job) (up)", [json!([total(3.0)]), json!([total(4.0)])], "3 _ _"),
        (
            AggregateOp::Avg,
            vec![],
            "sum by (job) (up) or label_replace(count by (job) (up),",
            [json!([total(3.0), count(3.0)]), json!([total(5.0), count(1.0)])],
            "2 _ _",
        ),
        (
            AggregateOp::Topk,
            vec![1.0],
            "topk by (job) (1, up)",
            [json!([host("x", 3.0)]), json!([host("y", 4.0)])],
            "4 _ _",
        ),
        (
            AggregateOp::Quantile,
            vec![0.5],
            "up",
            [json!([host("x", 1.0), host("y", 2.0)]), json!([host("x", 9.0)])],
            "2 _ _",
        ),
    ];
    for (op, param, query, responses, expected) in cases {
        let mut parts = Vec::new();
        for response in responses {
            let backend = matrix_backend(response);
            let PartialBody::Groups(groups) = backend.body(aggregated(op, &param)).await else { panic!() };
            let sent = backend.requests()[0].param("query").to_owned();
            assert!(sent.starts_with(query), "{sent}");
            parts.push(groups);
        }
        let spec = PartialSpec::with_node_numbers(op, by_job(), AggregateParam::from_values(&param), 1);
        let (columns, _) = finish(&spec, GroupState::merge_all(op, parts).unwrap(), GRID).unwrap();
        assert_eq!(columns.iter().map(values).collect::<Vec<_>>(), [expected], "{op:?}");
    }
}

#[tokio::test]
async fn unusable_query_responses_fall_back_to_raw_samples() {
    let histogram = json!([{ "metric": {}, "histograms": [[10, { "count": "1", "sum": "1" }]] }]);
    let moved_step = json!([{ "metric": {}, "values": [[15, "7"]] }]);
    let unknown_function = (400, b"unknown function".to_vec());
    for response in
        [ok(&query_result("matrix", histogram)), ok(&query_result("matrix", moved_step)), unknown_function]
    {
        assert_eq!(values(&columns(&raw_backend(response), promql("up")).await[0]), "1 2 _");
    }
}

#[tokio::test]
async fn settings_that_the_backend_lacks_disable_pushdown() {
    let mut backend = raw_backend((500, vec![]));
    let short_lookback = PromqlFragment { lookback_ms: 5000, ..promql("up") };
    for fragment in [short_lookback, PromqlFragment { delayed_name_removal: true, ..promql("up") }] {
        assert_eq!(values(&columns(&backend, fragment).await[0]), "1 2 _");
    }
    backend.options.pushdown = false;
    assert_eq!(values(&columns(&backend, promql("up")).await[0]), "1 2 _");
}

#[tokio::test]
async fn servers_without_remote_read_are_read_with_a_range_selector() {
    let backend = FakeBackend::new(KIND, |request| match request.path.as_str() {
        // Prometheus 2 includes the left edge of the range.
        "/api/v1/query" => {
            ok(&query_result("matrix", json!([{ "metric": {}, "values": [[0.999, "1"], [1, "2"]] }])))
        }
        _ => (404, vec![]),
    });
    let query = LabelQuery {
        matchers: vec![vec![Matcher::equal("job", "")]],
        start_ms: 1000,
        end_ms: 5000,
        limit: 0,
    };
    let PartialBody::Raw(series) = backend.body(FragmentBody::Raw(query)).await else { panic!() };
    assert_eq!(series[0].1.t_ms, [1000]);
    assert_eq!(backend.requests()[2].param("query"), r#"{__name__!="",job=""}[4001ms]"#);
}

#[tokio::test]
async fn limits_are_enforced_with_and_without_pushdown() {
    let response = ok(&query_result("matrix", json!([{ "metric": {}, "values": [[10, "7"]] }])));
    let defaults = QueryLimits::default();
    for (pushdown, limits, setting) in [
        (true, QueryLimits { max_series: 0, ..defaults }, "max_series"),
        (true, QueryLimits { max_bytes: 23, ..defaults }, "max_partial_bytes"),
        (false, QueryLimits { max_series: 0, ..defaults }, "max_series"),
        (false, QueryLimits { max_samples: 2, ..defaults }, "max_samples"),
    ] {
        let mut backend = raw_backend(response.clone());
        (backend.options.pushdown, backend.limits) = (pushdown, limits);
        let result = backend.run(FragmentBody::Promql(promql("up"))).await;
        assert!(matches!(&result, Err(Error::Rejected(message)) if message.ends_with(setting)), "{result:?}");
    }
}

#[tokio::test]
async fn only_warnings_about_missing_data_make_the_result_incomplete() {
    for (field, value, is_incomplete) in [
        ("warnings", json!(["PromQL warning: quantile value should be between 0 and 1"]), false),
        ("warnings", json!(["store 2 is unreachable"]), true),
        ("isPartial", json!(true), true),
    ] {
        let mut response = query_result("matrix", json!([]));
        response[field] = value;
        let result =
            FakeBackend::with_json(KIND, response).run(FragmentBody::Promql(promql("up"))).await.unwrap();
        assert_eq!((result.is_incomplete, result.warnings.len()), (is_incomplete, 1), "{result:?}");
    }
}

#[tokio::test]
async fn label_values_are_sorted_and_limited_and_the_name_is_escaped() {
    let backend = FakeBackend::with_json(KIND, json!({ "status": "success", "data": ["c", "a", "b", "a"] }));
    let query = LabelQuery { limit: 2, ..all_series() };
    let result = backend.run(FragmentBody::LabelValues { name: "../a_b".to_owned(), query }).await.unwrap();
    assert!(result.partials[0].truncated);
    assert!(matches!(&result.partials[0].body, PartialBody::Names(names) if *names == ["a", "b"]));
    let requests = backend.requests();
    assert_eq!(requests[0].path, "/api/v1/label/U___2e__2e__2f_a__b/values");
    assert!(requests[0].params.is_empty());
}

#[tokio::test]
async fn exemplars_and_metadata_are_converted() {
    let exemplar = json!({ "labels": { "trace_id": "ab" }, "value": "0.5", "timestamp": 1.25 });
    let data = json!([{ "seriesLabels": { "job": "a" }, "exemplars": [exemplar] }]);
    let backend = FakeBackend::with_json(KIND, json!({ "status": "success", "data": data }));
    let PartialBody::Exemplars(series) = backend.body(FragmentBody::Exemplars(all_series())).await else {
        panic!()
    };
    assert_eq!(series[0].0, Labels::from_pairs([("job", "a")]));
    assert_eq!((series[0].1[0].t_ms, series[0].1[0].value), (1250, 0.5));

    let data = json!({ "up": [{ "type": "gauge", "help": "Health.", "unit": "" }, { "type": "new" }] });
    let backend = FakeBackend::with_json(KIND, json!({ "status": "success", "data": data }));
    let lookup = FragmentBody::Metadata { family: "up".to_owned(), limit: 0 };
    let PartialBody::Metadata(list) = backend.body(lookup).await else { panic!() };
    let kinds: Vec<MetricKind> = list.iter().map(|(_, metadata)| metadata.kind).collect();
    assert_eq!(kinds, [MetricKind::Gauge, MetricKind::Unknown]);
}
