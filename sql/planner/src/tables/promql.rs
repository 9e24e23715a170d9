//! The table function `promql`.

use datafusion::arrow::datatypes::{DataType, SchemaRef};
use datafusion::error::Result;
use tricord_agent_control::{CountSource, reads_span_metrics};
use tricord_engine::Error;
use tricord_engine::promql::{QueryRequest, execute, read_range};
use tricord_model::downsampling::RESOLUTION_NOTICE;
use tricord_model::{FloatHistogram, Labels, SeriesPoints};
use tricord_promql::ast::ValueType;
use tricord_promql::parser::parse;
use tricord_promql::value::{EvalGrid, QueryValue, SeriesColumn, is_absent};
use tricord_sql::json::{histogram_json, series_labels_json};
use tricord_sql::schema::{NANOS_PER_MS, TEXT, timestamp_type};

use super::arguments::CallArguments;
use super::lazy_table::{BatchStream, ScanRequest};
use super::rows::{Cell, Row, build_schema, stream_rows};

/// Maximum number of warnings of one call, as in the Prometheus API.
const MAX_WARNINGS: usize = 10;

pub(super) fn schema() -> SchemaRef {
    build_schema([
        ("time", timestamp_type()),
        ("name", TEXT),
        ("labels", TEXT),
        ("value", DataType::Float64),
        ("histogram", TEXT),
    ])
}

pub(super) async fn fetch_instant(request: ScanRequest, arguments: CallArguments) -> Result<BatchStream> {
    let grid = EvalGrid::instant(arguments.time_ns("time")?.div_euclid(NANOS_PER_MS));
    evaluate(request, arguments.text("query")?, grid, true).await
}

pub(super) async fn fetch_range(request: ScanRequest, arguments: CallArguments) -> Result<BatchStream> {
    let ((start_ns, end_ns), step_ms) = (arguments.range_ns()?, arguments.step_ms()?);
    let grid = EvalGrid { start_ms: start_ns / NANOS_PER_MS, end_ms: end_ns / NANOS_PER_MS, step_ms };
    evaluate(request, arguments.text("query")?, grid, false).await
}

async fn evaluate(
    request: ScanRequest,
    text: String,
    grid: EvalGrid,
    is_instant: bool,
) -> Result<BatchStream> {
    let run = request.scope.call(move |engine, context| async move {
        let invalid = |reason: String| Error::BadData(format!("invalid PromQL query: {reason}"));
        let expr =
            parse(&text, &engine.settings().parser_options()).map_err(|error| invalid(error.to_string()))?;
        match expr.value_type() {
            ValueType::Scalar | ValueType::Vector => {}
            ValueType::Matrix if is_instant => {}
            ValueType::Matrix => {
                return Err(invalid("use promql(query, time) for a range vector".to_owned()));
            }
            _ => return Err(invalid("the result must be a scalar or a vector".to_owned())),
        }
        let query = QueryRequest {
            context,
            expr,
            text: text.into(),
            grid,
            lookback_ms: None,
            count_steps: false,
            limit: 0,
        };
        let counted_range = reads_span_metrics(&query.expr).then(|| read_range(&engine, &query));
        execute(&engine, &query).await.map(|result| (result, counted_range))
    });
    let (result, counted_range) = run.await?;
    if let Some(range) = counted_range {
        request.scope.check_span_counts(CountSource::SpanMetrics, range).await?;
    }
    request.scope.report_missing(result.missing);
    // A SQL result has no infos, so the resolution of downsampled data becomes a warning.
    for info in result.annotations.infos.iter().filter(|info| info.contains(RESOLUTION_NOTICE)) {
        request.scope.warn(info.clone());
    }
    for warning in result.annotations.limited(MAX_WARNINGS).warnings {
        request.scope.warn(warning);
    }
    Ok(stream_rows(&request, value_rows(result.value, grid), result.resources))
}

fn value_rows(value: QueryValue, grid: EvalGrid) -> Box<dyn Iterator<Item = Row> + Send> {
    match value {
        QueryValue::Scalar(floats) => {
            let labels = Labels::empty();
            Box::new(column_rows(
                SeriesColumn { labels, drop_name: false, floats, histograms: Vec::new() },
                grid,
            ))
        }
        QueryValue::Vector(columns) => {
            Box::new(columns.into_iter().flat_map(move |column| column_rows(column, grid)))
        }
        QueryValue::Matrix(series) => {
            Box::new(series.into_iter().flat_map(|(labels, points)| point_rows(labels, points)))
        }
        QueryValue::String(_) => Box::new(std::iter::empty()),
    }
}

fn column_rows(column: SeriesColumn, grid: EvalGrid) -> impl Iterator<Item = Row> {
    let series = SeriesCells::new(&column.labels);
    (0..column.floats.len()).filter_map(move |step| match column.histogram_at(step) {
        Some(histogram) => Some(series.histogram_row(grid.time(step), histogram)),
        None if is_absent(column.floats[step]) => None,
        None => Some(series.float_row(grid.time(step), column.floats[step])),
    })
}

fn point_rows(labels: Labels, points: SeriesPoints) -> impl Iterator<Item = Row> {
    let series = SeriesCells::new(&labels);
    (0..points.len()).map(move |index| match points.histogram_at(index) {
        Some(histogram) => series.histogram_row(points.t_ms[index], histogram),
        None => series.float_row(points.t_ms[index], points.floats[index]),
    })
}

/// The cells that all rows of a series share.
struct SeriesCells {
    name: Cell,
    labels: Cell,
}

impl SeriesCells {
    fn new(labels: &Labels) -> Self {
        Self { name: Cell::nonempty(labels.name()), labels: Cell::text(series_labels_json(labels)) }
    }

    fn float_row(&self, time_ms: i64, value: f64) -> Row {
        vec![
            Cell::from_time_ms(time_ms),
            self.name.clone(),
            self.labels.clone(),
            Cell::Float(value),
            Cell::Null,
        ]
    }

    fn histogram_row(&self, time_ms: i64, histogram: &FloatHistogram) -> Row {
        let histogram = Cell::text(histogram_json(histogram));
        vec![Cell::from_time_ms(time_ms), self.name.clone(), self.labels.clone(), Cell::Null, histogram]
    }
}
