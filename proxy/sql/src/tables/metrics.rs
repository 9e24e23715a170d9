//! The tables `series` and `exemplars`, which are lookups in the metrics index.

use datafusion::arrow::datatypes::{DataType, SchemaRef};
use datafusion::error::Result;
use datafusion::logical_expr::Expr;
use tricord_fragment::LabelQuery;
use tricord_fragment::sql::ValueTest;
use tricord_model::{Exemplar, Labels, METRIC_NAME, MatchOp, Matcher, escape_regexp};
use tricord_proxy_engine::lookup;
use tricord_sql::json::{pairs_json, series_labels_json};
use tricord_sql::schema::{TEXT, timestamp_type};

use super::lazy_table::{BatchStream, ScanRequest};
use super::rows::{Cell, NANOS_PER_MS, Row, build_schema, stream_rows};
use crate::predicates::{TextCondition, text_conditions, time_range};

/// A longer list of values is not turned into a regular expression.
const MAX_MATCHER_VALUES: usize = 1000;

pub(super) fn series_schema() -> SchemaRef {
    build_schema([("name", TEXT), ("job", TEXT), ("instance", TEXT), ("labels", TEXT)])
}

pub(super) fn exemplars_schema() -> SchemaRef {
    build_schema([
        ("time", timestamp_type()),
        ("name", TEXT),
        ("labels", TEXT),
        ("value", DataType::Float64),
        ("trace_id", TEXT),
        ("span_id", TEXT),
        ("exemplar_labels", TEXT),
        ("time_ns", DataType::Int64),
    ])
}

pub(super) async fn fetch_series(request: ScanRequest) -> Result<BatchStream> {
    let query = build_query(&request.filters);
    let list = request
        .scope
        .call(move |engine, context| async move { lookup::list_series(&engine, &context, query).await });
    let result = list.await?;
    request.scope.report_missing(result.missing);
    Ok(stream_rows(&request, result.value.items.into_iter().map(series_row), result.resources))
}

pub(super) async fn fetch_exemplars(request: ScanRequest) -> Result<BatchStream> {
    let query = build_query(&request.filters);
    if query.start_ms > query.end_ms {
        return Ok(Box::pin(futures::stream::empty()));
    }
    let list = request
        .scope
        .call(move |engine, context| async move { lookup::list_exemplars(&engine, &context, query).await });
    let result = list.await?;
    request.scope.report_missing(result.missing);
    Ok(stream_rows(&request, result.value.into_iter().flat_map(exemplar_rows), result.resources))
}

/// Returns a query for at least the series and times that pass `filters`. It has no limit of its own, so the
/// lookup fails instead of truncating its result.
fn build_query(filters: &[Expr]) -> LabelQuery {
    let (start_ns, end_ns) = time_range(filters, &["time", "time_ns"]);
    let selector: Vec<Matcher> = text_conditions(filters).iter().filter_map(build_matcher).collect();
    LabelQuery {
        matchers: if selector.is_empty() { Vec::new() } else { vec![selector] },
        start_ms: start_ns.div_euclid(NANOS_PER_MS),
        end_ms: end_ns.div_euclid(NANOS_PER_MS),
        limit: 0,
    }
}

fn build_matcher(condition: &TextCondition) -> Option<Matcher> {
    let label = match (condition.column.as_str(), condition.member.as_deref()) {
        ("name", None) => METRIC_NAME,
        (label @ ("job" | "instance"), None) | ("labels", Some(label)) => label,
        _ => return None,
    };
    let pattern = match &condition.test {
        ValueTest::OneOf(values) if values.len() == 1 => return Some(Matcher::equal(label, values.first()?)),
        ValueTest::OneOf(values) if values.len() > MAX_MATCHER_VALUES => return None,
        ValueTest::OneOf(values) => {
            values.iter().map(|value| escape_regexp(value.as_str())).collect::<Vec<_>>().join("|")
        }
        ValueTest::Contains(text) => format!("(?s:.*){}(?s:.*)", escape_regexp(text)),
    };
    Matcher::new(label, MatchOp::Regex, &pattern).ok()
}

/// Returns the value of the first of `names` that `labels` has.
fn label_cell(labels: &Labels, names: &[&str]) -> Cell {
    Cell::nonempty(names.iter().find_map(|name| labels.get(name)).unwrap_or_default())
}

fn series_row(labels: Labels) -> Row {
    vec![
        Cell::nonempty(labels.name()),
        label_cell(&labels, &["job"]),
        label_cell(&labels, &["instance"]),
        Cell::text(series_labels_json(&labels)),
    ]
}

fn exemplar_rows((series, exemplars): (Labels, Vec<Exemplar>)) -> impl Iterator<Item = Row> {
    let (name, labels) = (Cell::nonempty(series.name()), Cell::text(series_labels_json(&series)));
    exemplars.into_iter().map(move |exemplar| {
        vec![
            Cell::from_time_ms(exemplar.t_ms),
            name.clone(),
            labels.clone(),
            Cell::Float(exemplar.value),
            label_cell(&exemplar.labels, &["trace_id", "traceID"]),
            label_cell(&exemplar.labels, &["span_id", "spanID"]),
            Cell::text(pairs_json(exemplar.labels.iter())),
            Cell::from_time_ms(exemplar.t_ms),
        ]
    })
}
