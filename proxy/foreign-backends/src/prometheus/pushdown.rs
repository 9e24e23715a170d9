//! Lets the backend evaluate a PromQL fragment, and converts its result into columns or aggregation states.

use std::collections::BTreeMap;
use std::sync::Arc;

use http::StatusCode;
use serde::Deserialize;
use tricord_fragment::{Partial, PartialBody, QueryLimits};
use tricord_model::Labels;
use tricord_promql::ast::{AggregateOp, AtModifier, Duration, Expr, ExprKind, RangeMode, VectorSelector};
use tricord_promql::eval::{AggregateParam, EvalOptions, PartialSpec, resolve_duration_ms};
use tricord_promql::functions::Function;
use tricord_promql::value::{ABSENT, EvalGrid, SeriesColumn};

use super::evaluation::PreparedFragment;
use super::params::format_time;
use crate::envelope::{MAX_STEPS_PER_REQUEST, ResultSeries, parse_result, to_labels};
use crate::error::Error;
use crate::request::ApiRequest;
use crate::session::{BackendSession, check_bytes, check_series, parse_version};

/// Prometheus' default lookback delta. Versions before 2.43 silently ignore the `lookback_delta` parameter.
const DEFAULT_LOOKBACK_MS: i64 = 300_000;
/// Marks the counts of `avg`. They share a request with the sums, so that both cover the same samples.
const COUNT_LABEL: &str = "__tricord_count__";

/// One value per step for each series.
type ColumnMap = BTreeMap<Labels, Vec<f64>>;

/// The build information or the flags of a server.
#[derive(Default, Deserialize)]
struct StatusPage {
    data: StatusData,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct StatusData {
    version: String,
    #[serde(rename = "query.lookback-delta")]
    lookback_delta: String,
}

/// Returns the fragment's partial, or `None` if the fragment must be evaluated from raw samples.
pub(super) async fn try_execute(
    session: &mut BackendSession<'_>,
    prepared: &Arc<PreparedFragment>,
) -> Result<Option<Partial>, Error> {
    let (grid, limits) = (prepared.grid, session.limits);
    let Some(query) = build_query(prepared) else { return Ok(None) };
    let mut columns = ColumnMap::new();
    for first in (0..grid.steps()).step_by(MAX_STEPS_PER_REQUEST) {
        let last = (first + MAX_STEPS_PER_REQUEST).min(grid.steps()) - 1;
        let response = session.send(build_request(&query, grid, first, last)).await?;
        // The query is valid, so the backend does not support its functions or syntax.
        if response.status == StatusCode::BAD_REQUEST {
            return Ok(None);
        }
        let series: Vec<ResultSeries> = parse_result(session, response).await?;
        match session.compute(move || add_series(columns, &series, grid, &limits)).await? {
            Some(extended) => columns = extended,
            None => return Ok(None),
        }
    }
    warn_about_semantics(session, &prepared.expr).await?;

    let prepared = Arc::clone(prepared);
    tricord_runtime::blocking(move || build_partial(&prepared, columns)).await.map(Some)
}

/// Warns if the backend's version evaluates `expr` differently than Prometheus 3. VictoriaMetrics reports version 2.
async fn warn_about_semantics(session: &mut BackendSession<'_>, expr: &Expr) -> Result<(), Error> {
    let info: StatusPage = session.fetch_status("/api/v1/status/buildinfo").await?;
    let version = parse_version(&info.data.version);
    if version < Some((3, 0)) && has_range(expr) {
        session.warn("the server is not Prometheus 3, so functions of a range can differ slightly; set pushdown: false");
    }

    if version.is_some_and(|version| version < (2, 43)) {
        let flags: StatusPage = session.fetch_status("/api/v1/status/flags").await?;
        if flags.data.lookback_delta != "5m" {
            session.warn("the server may use its own lookback delta instead of 5m; set pushdown: false");
        }
    }
    Ok(())
}

fn has_range(expr: &Expr) -> bool {
    matches!(expr.kind, ExprKind::MatrixSelector(_) | ExprKind::Subquery(_))
        || expr.children().into_iter().any(has_range)
}

/// Returns the query for the backend, or `None` if the backend would evaluate it differently.
fn build_query(prepared: &PreparedFragment) -> Option<String> {
    let options = &prepared.options;
    if options.delayed_name_removal || options.start_timestamps || options.tags.is_some() {
        return None;
    }
    let mut expr = prepared.expr.clone();
    make_self_contained(&mut expr, options)?;
    let Some(PartialSpec { op, grouping, param, .. }) = &prepared.aggregate else {
        return Some(expr.to_string());
    };
    use AggregateOp as A;
    Some(match (op, param) {
        (A::Sum | A::Count | A::Min | A::Max | A::Group, _) => format!("{}{grouping}({expr})", op.as_str()),
        (A::Avg, _) => format!(
            r#"sum{grouping}({expr}) or label_replace(count{grouping}({expr}), "{COUNT_LABEL}", "1", "", "")"#
        ),
        (A::Topk | A::Bottomk, AggregateParam::Constant(k)) if (1.0..1e9).contains(k) => {
            format!("{}{grouping}({k}, {expr})", op.as_str())
        }
        _ => expr.to_string(),
    })
}

/// Replaces everything that depends on the top-level query or on settings with constants. The backend sees
/// only the fragment's grid, or a part of it. Returns `None` if that is not possible.
fn make_self_contained(expr: &mut Expr, options: &EvalOptions) -> Option<()> {
    match &mut expr.kind {
        ExprKind::VectorSelector(_) if options.lookback_ms != DEFAULT_LOOKBACK_MS => return None,
        ExprKind::VectorSelector(selector) => resolve_selector(selector, options)?,
        ExprKind::MatrixSelector(matrix) => {
            resolve_selector(&mut matrix.selector, options)?;
            resolve_duration(&mut matrix.range, false, options)?;
        }
        ExprKind::Subquery(subquery) => {
            resolve_at(&mut subquery.at, options);
            resolve_duration(&mut subquery.range, false, options)?;
            resolve_duration(&mut subquery.offset, true, options)?;
            let step = subquery.step.get_or_insert(Duration::Constant(options.default_subquery_step_ms));
            resolve_duration(step, false, options)?;
        }
        ExprKind::Call(call) => {
            use Function as F;
            let reads_grid = matches!(call.func, F::Start | F::End | F::Step | F::Range);
            if reads_grid || call.func.signature().experimental {
                return None;
            }
        }
        _ => {}
    }
    expr.children_mut().into_iter().try_for_each(|child| make_self_contained(child, options))
}

fn resolve_selector(selector: &mut VectorSelector, options: &EvalOptions) -> Option<()> {
    resolve_at(&mut selector.at, options);
    resolve_duration(&mut selector.offset, true, options).filter(|_| selector.mode == RangeMode::Default)
}

fn resolve_duration(duration: &mut Duration, allow_negative: bool, options: &EvalOptions) -> Option<()> {
    *duration = Duration::Constant(resolve_duration_ms(duration, allow_negative, options).ok()?);
    Some(())
}

fn resolve_at(at: &mut Option<AtModifier>, options: &EvalOptions) {
    *at = at.map(|at| match at {
        AtModifier::Start => AtModifier::Time(options.query.start_ms),
        AtModifier::End => AtModifier::Time(options.query.end_ms),
        AtModifier::Time(_) => at,
    });
}

/// Builds the request for the steps `first` to `last`, inclusive.
fn build_request(query: &str, grid: EvalGrid, first: usize, last: usize) -> ApiRequest {
    let request = if first == last {
        ApiRequest::post_form("/api/v1/query").param("time", format_time(grid.time(first)))
    } else {
        ApiRequest::post_form("/api/v1/query_range")
            .param("start", format_time(grid.time(first)))
            .param("end", format_time(grid.time(last)))
            .param("step", format!("{}ms", grid.step_ms))
    };
    // Without `nocache`, VictoriaMetrics moves the steps to multiples of the step. Other servers ignore it.
    request.param("query", query).param("lookback_delta", DEFAULT_LOOKBACK_MS / 1000).param("nocache", 1)
}

/// Adds a response to the columns. Returns `None` if it has native histograms, whose JSON form omits the
/// schema, or if the backend has moved the steps, as a caching query frontend may do.
fn add_series(
    mut columns: ColumnMap,
    response: &[ResultSeries],
    grid: EvalGrid,
    limits: &QueryLimits,
) -> Result<Option<ColumnMap>, Error> {
    let (steps, step_ms) = (grid.steps(), grid.step_ms.max(1));
    for series in response {
        if series.has_histograms() {
            return Ok(None);
        }
        let floats = columns.entry(to_labels(&series.metric)).or_insert_with(|| vec![ABSENT; steps]);
        for (time_ms, value) in series.points() {
            let offset_ms = time_ms.saturating_sub(grid.start_ms);
            let step = usize::try_from(offset_ms / step_ms).ok().filter(|_| offset_ms % step_ms == 0);
            let Some(cell) = step.and_then(|step| floats.get_mut(step)) else { return Ok(None) };
            *cell = value;
        }
        check_series(limits, columns.len())?;
        check_bytes(limits, (columns.len() * steps * size_of::<f64>()) as u64)?;
    }
    Ok(Some(columns))
}

/// Aggregating the backend's groups again leaves `sum`, `min`, `max`, `group`, `topk` and `bottomk`
/// unchanged. The states of `count` and `avg` also need the number of series in each group.
fn build_partial(prepared: &PreparedFragment, fetched: ColumnMap) -> Result<Partial, Error> {
    let op = prepared.aggregate.as_ref().map(|spec| spec.op);
    let (mut columns, mut counts) = (Vec::with_capacity(fetched.len()), ColumnMap::new());
    for (labels, floats) in fetched {
        if op == Some(AggregateOp::Avg) && labels.get(COUNT_LABEL).is_some() {
            counts.insert(labels.filtered(|name| name != COUNT_LABEL), floats);
            continue;
        }
        if op == Some(AggregateOp::Count) {
            counts.insert(labels.clone(), floats.clone());
        }
        columns.push(SeriesColumn { labels, drop_name: false, floats, histograms: vec![] });
    }
    columns.retain(|column| !column.is_empty());
    let series_count = columns.len() as u64;
    let mut partial = prepared.finish_columns(columns)?;
    partial.stats.series = series_count;
    if let (PartialBody::Groups(groups), Some(AggregateOp::Count | AggregateOp::Avg)) =
        (&mut partial.body, op)
    {
        for group in groups {
            let counts = counts.get(&group.labels).ok_or_else(|| Error::malformed("a group has no count"))?;
            if counts.iter().any(|count| *count < 1.0 || *count > f64::from(u32::MAX)) {
                return Err(Error::malformed("a count is out of range"));
            }
            group.set_series_counts(counts);
        }
    }
    Ok(partial)
}
