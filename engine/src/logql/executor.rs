//! Runs log and metric queries on the data nodes and merges their partials.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use futures::future::try_join_all;
use parking_lot::Mutex;
use tricord_fragment::log::{LogLines, LogLinesQuery, LogStreamsQuery, LogTotals, StreamDetail};
use tricord_fragment::{FragmentBody, Partial};
use tricord_logql::ast::MetricExpr;
use tricord_logql::metric::{MetricSeries, MetricValue, PushedAggregation, evaluate, pushed_aggregations};
use tricord_model::time_units::NANOS_PER_MS;
use tricord_model::{Labels, Matcher, Signal, TagMapping};
use tricord_series::StepGrid;

use super::caching;
use crate::catalog::CatalogQuery;
use crate::context::QueryContext;
use crate::engine::Engine;
use crate::error::{Error, timed_out};
use crate::execution_stats::{ExecutionRecorder, ExecutionStats};
use crate::merge::{lists, logql as merge};
use crate::plan::logql::explain::LogRead;
use crate::plan::logql::{self as plan, LogRange};
use crate::plan::tree::PlanStep;
use crate::plan::virtual_label::VirtualLabel;
use crate::resources::{LINE_BYTES, MAX_INLINE_MERGE_BYTES, QueryResources, SERIES_BYTES};
use crate::scatter::{CallReport, MissingShard, ReplicaSelection, ShardSelection, describe_missing};
use crate::session::QuerySession;
use crate::tags::QueryTags;
use crate::tags::mentions::TagMentions;
use crate::tenant_fanout::fetch_with_tags;

/// An admitted query over logs. Its methods fail if they exceed a limit or the deadline, or if a shard is
/// missing and partial results are not allowed.
pub struct LogQueryExecutor<'a> {
    session: QuerySession<'a>,
    /// The shards that were missing in any fragment so far.
    missing: Mutex<BTreeSet<MissingShard>>,
    recorder: Mutex<ExecutionRecorder>,
}

/// The partials of one fragment.
struct GatheredPartials {
    partials: Vec<Partial>,
    calls: Vec<CallReport>,
    /// Whether the partials are large enough to merge in the blocking pool.
    is_heavy: bool,
}

impl<'a> LogQueryExecutor<'a> {
    /// Waits for a permit, which all queries of this executor share.
    ///
    /// # Errors
    /// Fails if the admission queue is full or the deadline passes.
    #[tricord_runtime::boxed_future]
    pub async fn start(engine: &'a Engine, context: QueryContext) -> Result<Self, Error> {
        Ok(Self {
            session: QuerySession::start(engine, context).await?,
            missing: Mutex::default(),
            recorder: Mutex::default(),
        })
    }

    /// Resolves the tags among `mentions` for the lines in `range`.
    async fn resolve_tags(
        &self,
        mentions: &TagMentions,
        range: LogRange,
    ) -> Result<Option<Arc<TagMapping>>, Error> {
        let start_ms = range.start_ns / NANOS_PER_MS;
        let end_ms = range.end_ns / NANOS_PER_MS;
        let engine = self.session.engine;
        let context = &self.session.context;
        let range = CatalogQuery { start_ms, end_ms };
        let tags = QueryTags::resolve(engine, context, Signal::Logs, mentions, range).await?;
        self.session.hold(tags.resources);
        self.missing.lock().extend(context.check_missing(tags.missing)?);
        Ok(tags.mapping)
    }

    async fn gather(
        &self,
        selection: ReplicaSelection,
        body: FragmentBody,
        tags: Option<Arc<TagMapping>>,
    ) -> Result<GatheredPartials, Error> {
        let engine = self.session.engine;
        let context = &self.session.context;
        let scattered = fetch_with_tags(engine, context, ShardSelection::All, selection, body, tags).await?;
        self.session.hold(scattered.resources);
        self.missing.lock().extend(self.session.context.check_missing(scattered.missing)?);
        let bytes: u64 = scattered.calls.iter().map(|call| call.bytes).sum();
        let is_heavy = bytes > MAX_INLINE_MERGE_BYTES;
        Ok(GatheredPartials { partials: scattered.partials, calls: scattered.calls, is_heavy })
    }

    /// Records the calls of each subplan, for `explain`.
    fn record_calls<'g>(&self, subplans: impl IntoIterator<Item = &'g mut GatheredPartials>) {
        let mut recorder = self.recorder.lock();
        for (id, subplan) in subplans.into_iter().enumerate() {
            recorder.add(id, std::mem::take(&mut subplan.calls));
        }
    }

    /// Returns the cost of the queries run since `started`.
    pub fn take_execution_stats(&self, started: Instant) -> ExecutionStats {
        self.recorder.lock().take(started)
    }

    /// Returns the first lines of a query, up to its limit and in its direction.
    pub async fn query_lines(&self, query: LogLinesQuery) -> Result<LogLines, Error> {
        Ok(self.query_lines_with_gaps(query).await?.0)
    }

    /// Like [`LogQueryExecutor::query_lines`], but also returns whether a data node no longer has some of the WAL entries
    /// that [`LogLinesQuery::arrived`] selects.
    #[tricord_runtime::boxed_future]
    pub async fn query_lines_with_gaps(&self, query: LogLinesQuery) -> Result<(LogLines, bool), Error> {
        let limit = query.max_lines();
        let forward = query.forward;
        let mut mentions = TagMentions::default();
        mentions.add_logql_text(&query.query);
        let tags =
            self.resolve_tags(&mentions, LogRange { start_ns: query.start_ns, end_ns: query.end_ns }).await?;
        let mut gathered = self.gather(ReplicaSelection::Even, FragmentBody::LogLines(query), tags).await?;
        self.record_calls([&mut gathered]);
        let GatheredPartials { partials, is_heavy, .. } = gathered;
        let has_gaps = partials.iter().any(|partial| partial.truncated);
        let merged =
            tricord_runtime::blocking_when(is_heavy, move || merge::merge_lines(partials, limit, forward))
                .await?;
        self.session.resize(estimate_lines_bytes(&merged))?;
        Ok((merged, has_gaps))
    }

    /// Returns the first lines that are at least `interval_ns` apart; 0 keeps every line. There can be any
    /// number of lines between two results, so lines are fetched in pages. Each page starts at the first
    /// timestamp that the next result can have.
    #[tricord_runtime::boxed_future]
    pub async fn query_lines_at_interval(
        &self,
        mut query: LogLinesQuery,
        interval_ns: i64,
    ) -> Result<LogLines, Error> {
        if interval_ns == 0 {
            return self.query_lines(query).await;
        }

        let limit = query.limit as usize;
        let mut sampler = merge::IntervalSampler::new(interval_ns);
        while query.start_ns < query.end_ns && sampler.len() < limit {
            let page = self.query_lines(query.clone()).await?;
            let is_last = page.lines.len() < query.limit as usize;
            let added = sampler.add(page);

            let Some(last_ns) = sampler.last_ns().filter(|_| !is_last) else { break };
            if query.forward {
                query.start_ns = last_ns.saturating_add(interval_ns)
            } else {
                query.end_ns = last_ns.saturating_sub(interval_ns).saturating_add(1)
            }
            // If lines are dense, only the first line of a page is kept. Size the next page by the number of
            // lines kept from this page.
            query.limit = (added * 2).min(limit - sampler.len().min(limit)).max(1) as u32;
        }

        let lines = sampler.into_lines(limit);
        self.session.resize(estimate_lines_bytes(&lines))?;
        Ok(lines)
    }

    /// Evaluates a metric query. Call [`LogQueryExecutor::reserve_for_result`] with the final value.
    #[tricord_runtime::boxed_future]
    pub async fn evaluate(&self, expr: MetricExpr, steps: StepGrid) -> Result<MetricValue, Error> {
        let aggregations = pushed_aggregations(&expr);
        let lookup = caching::look_up(&self.session, &expr, steps).await;
        let remaining = lookup.as_ref().map_or(steps, |lookup| lookup.remaining_grid());
        let mut value = self.evaluate_subplans(expr, aggregations, remaining).await?;

        if let Some(lookup) = lookup
            && let MetricValue::Series(series) = &mut value
        {
            if let Some((cached, _)) = lookup.reused::<Vec<MetricSeries>>() {
                *series =
                    caching::join_series(cached, steps.start_ns..remaining.start_ns, std::mem::take(series));
            }

            let has_unique_labels = series.is_sorted_by(|a, b| a.labels < b.labels);
            if has_unique_labels && self.missing_shards().is_empty() {
                let bytes = estimate_series_bytes(series);
                lookup.store::<Vec<MetricSeries>>(bytes, || series.clone());
            }
        }
        Ok(value)
    }

    /// Evaluates `expr`, but pushes down `aggregations` instead of the aggregations derived from `expr`.
    pub(super) async fn evaluate_subplans(
        &self,
        expr: MetricExpr,
        aggregations: Vec<PushedAggregation>,
        steps: StepGrid,
    ) -> Result<MetricValue, Error> {
        let query = self.session.engine.memory().query();
        query.run(self.gather_and_evaluate(expr, aggregations, steps)).await?
    }

    async fn gather_and_evaluate(
        &self,
        expr: MetricExpr,
        aggregations: Vec<PushedAggregation>,
        steps: StepGrid,
    ) -> Result<MetricValue, Error> {
        let mut mentions = TagMentions::default();
        mentions.add_log_metric(&expr);
        let tags = self.resolve_tags(&mentions, plan::read_range(&aggregations, steps)).await?;

        let fragments = aggregations
            .into_iter()
            .map(|aggregation| FragmentBody::LogSeries(plan::build_series_query(aggregation, steps)));
        let requests = fragments.map(|fragment| self.gather(ReplicaSelection::Even, fragment, tags.clone()));
        let mut gathered = try_join_all(requests).await?;
        self.record_calls(&mut gathered);

        let missing = self.missing_shards();
        if !missing.is_empty() && plan::uses_absent(&expr) {
            let message = format!("cannot evaluate absent_over_time() on a {}", describe_missing(&missing));
            return Err(Error::Unavailable(message));
        }

        let is_heavy = gathered.iter().any(|subplan| subplan.is_heavy) || plan::uses_label_replace(&expr);
        let evaluating = tricord_runtime::blocking_when(is_heavy, move || {
            let states = gathered.into_iter().map(|subplan| merge::merge_series(subplan.partials));
            let states = states.collect::<Result<_, _>>()?;
            evaluate(&expr, steps, states).map_err(Error::from)
        });
        let remaining = self.session.context.deadline.saturating_duration_since(Instant::now());
        tokio::time::timeout(remaining, evaluating).await.map_err(|_| timed_out())?
    }

    /// Releases the memory reserved for the partials, and reserves only enough for `value`.
    pub fn reserve_for_result(&self, value: &MetricValue) -> Result<(), Error> {
        self.session.resize(estimate_value_bytes(value))
    }

    /// Returns the sorted values of the label `name` in the matching streams, or their label names if `name`
    /// is `None`.
    #[tricord_runtime::boxed_future]
    pub async fn query_labels(
        &self,
        matchers: Vec<Vec<Matcher>>,
        range: LogRange,
        name: Option<String>,
    ) -> Result<Vec<String>, Error> {
        let query = plan::build_streams_query(
            matchers,
            range,
            name.map_or(StreamDetail::Names, StreamDetail::Values),
        );
        Ok(self.query_streams(query, |partials| lists::merge_names(partials, 0)).await?.items)
    }

    /// Returns the sorted label sets of the matching streams.
    #[tricord_runtime::boxed_future]
    pub async fn query_label_sets(
        &self,
        matchers: Vec<Vec<Matcher>>,
        range: LogRange,
    ) -> Result<Vec<Labels>, Error> {
        let query = plan::build_streams_query(matchers, range, StreamDetail::Labels);
        Ok(self.query_streams(query, |partials| lists::merge_series(partials, 0)).await?.items)
    }

    /// Returns the matching streams with their total lines and bytes.
    #[tricord_runtime::boxed_future]
    pub async fn query_totals(
        &self,
        matchers: Vec<Vec<Matcher>>,
        range: LogRange,
    ) -> Result<LogTotals, Error> {
        self.query_streams(
            plan::build_streams_query(matchers, range, StreamDetail::Totals),
            merge::merge_totals,
        )
        .await
    }

    /// Adds to each read of a plan the totals of the streams that it selects.
    #[tricord_runtime::boxed_future]
    pub async fn estimate_reads(&self, tree: &mut PlanStep<LogRead>) -> Result<(), Error> {
        let mut reads: Vec<&mut LogRead> = Vec::new();
        tree.reads_mut(&mut |read| reads.push(read));
        let estimates = reads.into_iter().map(|read| async move {
            let range = LogRange { start_ns: read.start_ns, end_ns: read.end_ns };
            read.estimated = Some(self.query_totals(vec![read.matchers.clone()], range).await?.into());
            Ok(())
        });
        try_join_all(estimates).await.map(drop)
    }

    pub(super) fn virtual_labels(&self) -> Vec<VirtualLabel> {
        self.session.context.virtual_labels()
    }

    /// Fetches stream summaries and merges them with `merge`, which must match the detail of `query`.
    pub(super) async fn query_streams<T: Send + 'static>(
        &self,
        query: LogStreamsQuery,
        merge: impl FnOnce(Vec<Partial>) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let mentions = TagMentions::from_streams_query(&query);
        let tags =
            self.resolve_tags(&mentions, LogRange { start_ns: query.start_ns, end_ns: query.end_ns }).await?;
        let GatheredPartials { partials, is_heavy, .. } =
            self.gather(ReplicaSelection::Few, FragmentBody::LogStreams(query), tags).await?;
        tricord_runtime::blocking_when(is_heavy, move || merge(partials)).await
    }

    /// Returns the missing shards, ascending.
    fn missing_shards(&self) -> Vec<MissingShard> {
        self.missing.lock().iter().copied().collect()
    }

    /// Returns the warning about missing shards and the other warnings of the query, if there are any.
    pub fn warning(&self) -> Option<String> {
        let missing = self.missing_shards();
        let missing = (!missing.is_empty()).then(|| describe_missing(&missing));
        let warnings = missing.into_iter().chain(self.session.context.warnings());
        warnings.reduce(|all, next| format!("{all}; {next}"))
    }

    /// Returns the missing shards, and the resources to keep until the result has been sent.
    pub fn finish(self) -> (Vec<MissingShard>, QueryResources) {
        (self.missing_shards(), self.session.into_resources())
    }
}

/// Estimates the memory size of `lines`, in bytes.
fn estimate_lines_bytes(lines: &LogLines) -> u64 {
    let text_bytes: usize = lines.lines.iter().map(|line| line.text.len()).sum();
    let label_bytes: u64 = lines.labels.iter().map(|labels| estimate_labels_bytes(&labels.parsed)).sum();
    text_bytes as u64 + lines.lines.len() as u64 * LINE_BYTES + label_bytes
}

/// Estimates the memory size of a label set. Parsers and templates can create labels of any size.
fn estimate_labels_bytes(labels: &[(String, String)]) -> u64 {
    let text_bytes: usize = labels.iter().map(|(name, value)| name.len() + value.len()).sum();
    SERIES_BYTES.max((size_of_val(labels) + text_bytes) as u64)
}

/// Estimates the memory size of a metric query's value, in bytes.
fn estimate_value_bytes(value: &MetricValue) -> u64 {
    match value {
        MetricValue::Scalar(_) => 0,
        MetricValue::Series(series) => estimate_series_bytes(series),
    }
}

fn estimate_series_bytes(series: &[MetricSeries]) -> u64 {
    series.iter().map(|series| estimate_labels_bytes(&series.labels) + series.points.len() as u64 * 16).sum()
}
