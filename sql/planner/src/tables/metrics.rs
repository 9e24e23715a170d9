//! The tables `series` and `exemplars`, which are lookups in the metrics index.

use datafusion::arrow::datatypes::{DataType, SchemaRef};
use datafusion::error::Result;
use datafusion::logical_expr::Expr;
use tricord_engine::lookup;
use tricord_fragment::LabelQuery;
use tricord_fragment::sql::StoredTable;
use tricord_model::{Exemplar, Labels};
use tricord_sql::json::{pairs_json, series_labels_json};
use tricord_sql::labels::matchers;
use tricord_sql::schema::{NANOS_PER_MS, TEXT, timestamp_type};

use super::lazy_table::{BatchStream, ScanRequest};
use super::rows::{Cell, Row, build_schema, stream_rows};
use crate::predicates::{scan_conditions, time_range};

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
    // These tables have the same label columns as `samples`.
    let selector = matchers(&scan_conditions(StoredTable::Samples, filters));
    LabelQuery {
        matchers: if selector.is_empty() { Vec::new() } else { vec![selector] },
        start_ms: start_ns.div_euclid(NANOS_PER_MS),
        end_ms: end_ns.div_euclid(NANOS_PER_MS),
        limit: 0,
    }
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
