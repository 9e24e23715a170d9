//! Evaluates a PromQL fragment at the entry point, over raw samples or over the backend's results.

use std::cell::RefCell;
use std::sync::Arc;

use tricord_fragment::{FragmentStats, Partial, PartialBody, PromqlFragment, QueryLimits};
use tricord_model::{Labels, SeriesPoints, TagMapping};
use tricord_promql::ast::{Expr, ExprKind, Remote, ValueType};
use tricord_promql::eval::{
    self, AggregateParam, EvalError, EvalOptions, NoRemoteParts, PartialSpec, RemotePartResults,
};
use tricord_promql::parser::{ParserOptions, parse};
use tricord_promql::storage::{SelectRequest, Storage, StorageError};
use tricord_promql::value::{EvalGrid, SeriesColumn};

use super::replicas::ReplicaReader;
use super::samples::{RawSeries, Selection};
use crate::error::Error;
use crate::session::BackendSession;

/// A parsed PromQL fragment.
pub(super) struct PreparedFragment {
    pub(super) expr: Expr,
    pub(super) grid: EvalGrid,
    pub(super) options: EvalOptions,
    pub(super) aggregate: Option<PartialSpec>,
}

impl PreparedFragment {
    pub(super) fn new(
        fragment: &PromqlFragment,
        tags: Option<Arc<TagMapping>>,
        limits: &QueryLimits,
    ) -> Result<Self, Error> {
        let mut expr = parse(&fragment.expr, &ParserOptions::default()).map_err(Error::invalid_fragment)?;
        let node_count = expr.number_nodes();
        let options = EvalOptions {
            lookback_ms: fragment.lookback_ms,
            delayed_name_removal: fragment.delayed_name_removal,
            start_timestamps: fragment.start_timestamps,
            histogram_stats: fragment.histogram_stats,
            count_steps: fragment.count_steps,
            max_samples: limits.max_samples,
            default_subquery_step_ms: fragment.default_subquery_step_ms,
            tags,
            ..EvalOptions::new(fragment.query_grid)
        };
        let aggregate = fragment.aggregate.as_ref().map(|spec| {
            let param = AggregateParam::from_values(&spec.param);
            PartialSpec::with_node_numbers(spec.op, spec.grouping.clone(), param, node_count)
        });
        Ok(Self { expr, grid: fragment.grid, options, aggregate })
    }

    /// Builds the partial from the series of the fragment's expression, and aggregates them if requested.
    pub(super) fn finish_columns(&self, columns: Vec<SeriesColumn>) -> Result<Partial, Error> {
        if self.aggregate.is_none() {
            return Ok(Partial::new(PartialBody::Columns(columns)));
        }
        let places = Arc::from(self.expr.places());
        let remote = Remote { id: 0, value_type: ValueType::Vector, fixed: false, selector: None, places };
        let operand = Expr { pos: self.expr.pos, kind: ExprKind::Remote(remote) };
        self.evaluate(&operand, &PrefetchedStorage::default(), &FetchedColumns(columns))
    }

    fn evaluate(
        &self,
        expr: &Expr,
        storage: &dyn Storage,
        remote: &dyn RemotePartResults,
    ) -> Result<Partial, Error> {
        let result = match &self.aggregate {
            None => eval::evaluate_part(expr, self.grid, storage, remote, &self.options)
                .map(|(columns, annotations, stats)| (PartialBody::Columns(columns), annotations, stats)),
            Some(spec) => eval::evaluate_partial(spec, expr, self.grid, storage, remote, &self.options)
                .map(|(groups, annotations, stats)| (PartialBody::Groups(groups), annotations, stats)),
        };
        let (body, annotations, stats) = result.map_err(|error| match error {
            EvalError::BadData(message) => Error::Unsupported(message),
            other => Error::Rejected(other.to_string()),
        })?;
        let stats = FragmentStats {
            series: stats.series,
            samples: stats.samples_read,
            peak_samples: stats.peak_samples,
            steps: stats.steps,
            ..FragmentStats::default()
        };
        Ok(Partial { annotations, stats, ..Partial::new(body) })
    }
}

struct FetchedColumns(Vec<SeriesColumn>);

impl RemotePartResults for FetchedColumns {
    fn columns(&self, _id: usize) -> Option<&[SeriesColumn]> {
        Some(&self.0)
    }
}

/// Serves the selections that have been fetched, and records all others.
#[derive(Default)]
struct PrefetchedStorage {
    fetched: Vec<(Selection, RawSeries)>,
    missing: RefCell<Vec<Selection>>,
}

impl Storage for PrefetchedStorage {
    fn select(&self, request: &SelectRequest<'_>) -> Result<Vec<(Labels, SeriesPoints)>, StorageError> {
        let range_ms = request.after_ms.saturating_add(1)..=request.until_ms;
        let selection = Selection { matchers: request.matchers.to_vec(), range_ms };
        if let Some((_, series)) = self.fetched.iter().find(|(fetched, _)| *fetched == selection) {
            return Ok(series.clone());
        }
        let mut missing = self.missing.borrow_mut();
        if !missing.contains(&selection) {
            missing.push(selection);
        }
        Ok(vec![])
    }
}

/// Evaluates a fragment over the backend's raw samples.
///
/// The evaluator is synchronous and must not wait for the network. A first evaluation without data therefore
/// records the selections, and a second runs after they are fetched. Selections depend only on the expression
/// and the grid, so the loop ends.
pub(super) async fn evaluate_from_samples(
    session: &mut BackendSession<'_>,
    prepared: &Arc<PreparedFragment>,
) -> Result<Partial, Error> {
    let (mut reader, mut fetched) = (ReplicaReader::default(), Vec::new());
    loop {
        let prepared = Arc::clone(prepared);
        let storage = PrefetchedStorage { fetched, missing: RefCell::default() };
        let evaluate = move || (prepared.evaluate(&prepared.expr, &storage, &NoRemoteParts), storage);
        let (result, storage) = tricord_runtime::blocking(evaluate).await;
        let missing = storage.missing.into_inner();
        if missing.is_empty() {
            return result;
        }
        fetched = storage.fetched;
        for selection in missing {
            let series = reader.read(session, &selection).await?;
            fetched.push((selection, series));
        }
    }
}
