//! Runs queries over spans on the data nodes and merges their partials.

use std::num::NonZeroUsize;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use parking_lot::Mutex;
use tricord_fragment::FragmentBody;
use tricord_fragment::trace::{
    Operation, SearchQuery, TraceById, TraceSummary, TraceqlSearch, TraceqlSeries, TraceqlValues,
};
use tricord_model::{SpanRecord, TraceId};
use tricord_series::StepGrid;
use tricord_traceql::ast::Series;
use tricord_traceql::metric::{Fold, Folded, Line, evaluate, finish};

use crate::context::QueryContext;
use crate::engine::Engine;
use crate::error::Error;
use crate::execution_stats::{ExecutionRecorder, ExecutionStats};
use crate::merge;
use crate::resources::QueryResources;
use crate::scatter::{MissingReason, MissingShard, ReplicaSelection, Shards};
use crate::session::QuerySession;
use crate::tenant_fanout::fetch;

/// One trace may use the memory budget divided by this value, which leaves memory for rendering it.
const MEMORY_SHARE: u64 = 4;
/// Number of exemplars if the request does not specify one, as in Tempo.
const DEFAULT_EXEMPLARS: u32 = 100;
/// Approximate number of matching spans to choose exemplars from when roll-ups provide the counts.
const EXEMPLAR_SAMPLE_SPANS: u64 = 10_000;
/// The resource attribute that names a span's service.
pub const SERVICE_NAME: &str = "service.name";

/// A list that may be incomplete.
pub struct PartialList<T> {
    /// The merged items.
    pub items: Vec<T>,
    /// Shards that the items do not cover completely.
    pub missing: Vec<MissingShard>,
}

/// A search for traces.
#[derive(Clone, Debug, PartialEq)]
pub enum Search {
    /// A search with a TraceQL query.
    Traceql(TraceqlSearch),
    /// A search with the parameters of the APIs that predate TraceQL.
    Older(SearchQuery),
}

impl Search {
    /// Returns the matching traces, newest first.
    pub async fn run(self, queries: &TraceQueryExecutor<'_>) -> Result<PartialList<TraceSummary>, Error> {
        match self {
            Self::Traceql(query) => queries.traceql(query).await,
            Self::Older(query) => queries.search(query).await,
        }
    }
}

/// A trace, truncated if it exceeds the size limit.
pub struct Trace {
    /// The spans, sorted by start time.
    pub spans: Vec<SpanRecord>,
    /// The number of omitted spans.
    pub left_out: u64,
}

impl Trace {
    /// Returns a warning if the trace is truncated.
    pub fn warning(&self) -> Option<String> {
        let Self { spans, left_out } = self;
        (*left_out > 0).then(|| {
            let all = spans.len() as u64 + left_out;
            format!(
                "partial answer: of {all} spans the first {} are here, as an answer has no room for {left_out} more: raise \
                 the proxy's max_partial_bytes and memory_limit",
                spans.len()
            )
        })
    }
}

/// An admitted query over spans. Its methods fail if they exceed a limit or the deadline, or if a shard is
/// missing and partial results are not allowed.
pub struct TraceQueryExecutor<'a> {
    session: QuerySession<'a>,
    behind: Mutex<Vec<MissingShard>>,
    /// The number of spans omitted from truncated traces.
    left_out: AtomicU64,
    /// Whether a requested trace was dropped by sampling.
    is_sampled_out: AtomicBool,
    /// Whether any series was extrapolated to account for spans that sampling dropped.
    is_estimated: AtomicBool,
    recorder: Mutex<ExecutionRecorder>,
}

impl From<TraceQueryExecutor<'_>> for QueryResources {
    fn from(queries: TraceQueryExecutor<'_>) -> Self {
        queries.session.into_resources()
    }
}

impl<'a> TraceQueryExecutor<'a> {
    /// Waits for a permit, which all queries of this executor share.
    ///
    /// # Errors
    /// Fails if the admission queue is full or the deadline passes.
    pub async fn start(engine: &'a Engine, context: QueryContext) -> Result<Self, Error> {
        Ok(Self {
            session: QuerySession::start(engine, context).await?,
            behind: Mutex::default(),
            left_out: AtomicU64::new(0),
            is_sampled_out: AtomicBool::new(false),
            is_estimated: AtomicBool::new(false),
            recorder: Mutex::default(),
        })
    }

    /// Releases the permit and returns the memory reservation, so that other queries need not wait for the
    /// client.
    pub fn into_memory(self) -> QueryResources {
        let mut held = QueryResources::from(self);
        held.release_permit();
        held
    }

    /// Returns the spans of a trace, or no spans if it does not exist. The executor holds their memory.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if the trace's shard is missing, or if no span is found and the shard is
    /// possibly stale.
    pub async fn trace(&self, id: TraceId) -> Result<Trace, Error> {
        let (trace, held) = self.trace_with_memory(id).await?;
        self.session.hold(held);
        Ok(trace)
    }

    /// Like [`TraceQueryExecutor::load_trace`], but the caller gets the memory reservation and can release it
    /// early.
    pub async fn trace_with_memory(&self, id: TraceId) -> Result<(Trace, QueryResources), Error> {
        let body = FragmentBody::TraceById(TraceById { trace_id: id.0, start_ns: 0, end_ns: 0 });
        // Leave memory for rendering the trace and for other queries.
        let (engine, mut context) = (self.session.engine, self.session.context.clone());
        context.limits.max_bytes = context.limits.max_bytes.min(engine.memory().limit() / MEMORY_SHARE);
        let scattered = fetch(engine, &context, Shards::OfTrace(id), ReplicaSelection::Few, body).await?;
        let is_cut = scattered.partials.iter().any(|partial| partial.truncated);
        let all: u64 = scattered.calls.iter().map(|call| call.stats.spans).sum();
        let spans = merge::trace::spans(scattered.partials)?;
        if spans.is_empty() && scattered.calls.iter().any(|call| call.stats.left_out) {
            self.is_sampled_out.store(true, Ordering::Relaxed);
        }
        let unknown =
            |missing: &&MissingShard| spans.is_empty() || missing.why != MissingReason::PossiblyStale;
        if let Some(MissingShard { shard, why }) = scattered.missing.iter().find(unknown) {
            let why = match why {
                MissingReason::NoReplica => "has no live replica",
                MissingReason::Damaged => "is damaged on its live replicas",
                MissingReason::PossiblyStale => "may lack the newest writes, as too few replicas are left",
            };
            return Err(Error::Unavailable(format!(
                "shard {shard}, where trace {id} would be, {why}: try again later"
            )));
        }
        self.behind.lock().extend(self.session.context.check_missing(scattered.missing)?);
        let left_out = if is_cut { all.saturating_sub(spans.len() as u64) } else { 0 };
        let trace = Trace { spans, left_out };
        match trace.warning() {
            Some(warning) if !context.allows_partial() => return Err(Error::Execution(warning)),
            _ => self.left_out.fetch_add(left_out, Ordering::Relaxed),
        };
        Ok((trace, scattered.held))
    }

    /// Returns `missing` plus the possibly stale shards from which traces were loaded.
    pub fn missing_shards(&self, mut missing: Vec<MissingShard>) -> Vec<MissingShard> {
        missing.extend(self.behind.lock().iter());
        missing.sort_unstable();
        missing.dedup();
        missing
    }

    /// Returns the error for a trace that was not found. Uses `default_message` unless sampling dropped the
    /// trace.
    pub fn no_trace(&self, id: &TraceId, text: impl FnOnce() -> String) -> Error {
        Error::NotFound(match self.is_sampled_out.load(Ordering::Relaxed) {
            true => format!("trace {id} was there, and was left out by the rules for sampling"),
            false => text(),
        })
    }

    /// Returns a message for the client if any series was extrapolated from sampled traces.
    pub fn estimate(&self) -> Option<&'static str> {
        self.is_estimated.load(Ordering::Relaxed).then_some(
            "a part of this is estimated: spans of traces that sampling has kept count for those that it has left out",
        )
    }

    /// Returns the number of spans omitted from truncated traces.
    pub fn left_out(&self) -> u64 {
        self.left_out.load(Ordering::Relaxed)
    }

    /// Returns the traces that match the conditions of `query`, newest first.
    pub async fn search(&self, query: SearchQuery) -> Result<PartialList<TraceSummary>, Error> {
        let limit = query.limit as usize;
        let scattered =
            self.session.run(Shards::All, ReplicaSelection::Even, FragmentBody::TraceSearch(query)).await?;
        self.session.hold(scattered.held);
        let items = merge::trace::traces(scattered.partials, limit)?;
        Ok(PartialList { items, missing: self.session.context.check_missing(scattered.missing)? })
    }

    /// Returns the traces that match a TraceQL query, newest first.
    pub async fn traceql(&self, query: TraceqlSearch) -> Result<PartialList<TraceSummary>, Error> {
        let limit = query.limit as usize;
        let scattered =
            self.session.run(Shards::All, ReplicaSelection::Even, FragmentBody::Traceql(query)).await?;
        self.recorder.lock().add(0, scattered.calls);
        self.session.hold(scattered.held);
        let items = merge::trace::traces(scattered.partials, limit)?;
        Ok(PartialList { items, missing: self.session.context.check_missing(scattered.missing)? })
    }

    /// Evaluates a metric query. With `is_weighted`, spans are extrapolated to account for sampling.
    ///
    /// If `exemplars` is set, that many exemplars are chosen from all matching spans. Otherwise, the default
    /// number may be chosen from a sample of the spans.
    pub async fn series(
        &self,
        series: &Series,
        grid: StepGrid,
        exemplars: Option<u32>,
        is_weighed: bool,
    ) -> Result<PartialList<Line>, Error> {
        let (may_sample, exemplars) = (exemplars.is_none(), exemplars.unwrap_or(DEFAULT_EXEMPLARS));
        let (mut lines, mut missing) = (Vec::new(), Vec::new());
        for (part, metric) in series.metrics().into_iter().enumerate() {
            let hints = if is_weighed { "" } else { " with(extrapolate=false)" };
            let query = TraceqlSeries {
                query: format!("{metric}{hints}"),
                first_ns: grid.start_ns,
                step_ns: grid.step_ns,
                points: grid.points as u32,
                exemplars,
            };
            // Roll-ups contain no trace ids. To keep their speed and exact counts, exemplars take a second
            // query.
            let has_separate_exemplars =
                may_sample && Fold::new(metric, grid, 0).weighed(is_weighed).by_counts().is_some();
            let exemplar_query = has_separate_exemplars.then(|| query.clone());
            let query =
                TraceqlSeries { exemplars: if has_separate_exemplars { 0 } else { exemplars }, ..query };
            let scattered = self
                .session
                .run(Shards::All, ReplicaSelection::Even, FragmentBody::TraceqlSeries(query))
                .await?;
            if scattered.calls.iter().any(|call| call.stats.standing_spans > 0) {
                self.is_estimated.store(true, Ordering::Relaxed);
            }
            self.recorder.lock().add(part, scattered.calls);
            self.session.hold(scattered.held);
            missing.extend(self.session.context.check_missing(scattered.missing)?);
            let mut folded = merge::trace::series(scattered.partials)?;
            if let Some(query) = exemplar_query {
                self.add_sampled_exemplars(query, &mut folded).await;
            }
            lines.push(finish(metric, &grid, folded, exemplars as usize));
        }
        let mut lines = lines.into_iter();
        let items = evaluate(series, &mut |_| Ok::<_, Error>(lines.next().unwrap_or_default()))?;
        missing.sort_unstable();
        missing.dedup();
        Ok(PartialList { items, missing })
    }

    /// Adds exemplars to `counts` by running `query` on just enough shards to cover
    /// [`EXEMPLAR_SAMPLE_SPANS`]. The counts are complete without exemplars, so an error, such as a query
    /// limit, only omits the exemplars.
    async fn add_sampled_exemplars(&self, query: TraceqlSeries, counts: &mut Folded) {
        let stride =
            usize::try_from(counts.span_count().div_ceil(EXEMPLAR_SAMPLE_SPANS)).unwrap_or(usize::MAX);
        let Some(stride) = NonZeroUsize::new(stride) else { return };
        let body = FragmentBody::TraceqlSeries(query);
        let scattered = self.session.run(Shards::EveryNth(stride), ReplicaSelection::Even, body).await;
        match scattered.and_then(|scattered| merge::trace::series(scattered.partials)) {
            Ok(sample) => counts.merge_exemplars(sample),
            Err(error) => tracing::debug!(%error, "omitting exemplars from TraceQL metrics response"),
        }
    }

    /// Returns the cost of the queries run since `started`.
    pub fn take_execution_stats(&self, started: Instant) -> ExecutionStats {
        self.recorder.lock().take(started)
    }

    /// Returns the names of all services. The empty name represents spans without a service.
    pub async fn services(&self) -> Result<PartialList<String>, Error> {
        let values = TraceqlValues {
            attribute: format!("resource.{SERVICE_NAME}"),
            query: "{}".to_owned(),
            start_ns: 0,
            end_ns: u64::MAX,
            limit: 0,
        };
        let found = self.tag_pairs(values).await?;
        let names = found.items.into_iter().filter(|(kind, _)| kind == "string").map(|(_, name)| name);
        Ok(PartialList { items: names.collect(), missing: found.missing })
    }

    /// Returns the operations of `service`, or of all services if it is empty.
    pub async fn operations(&self, service: &str) -> Result<PartialList<Operation>, Error> {
        let body = FragmentBody::Operations { service: service.to_owned(), start_ns: 0, end_ns: u64::MAX };
        let scattered = self.session.run(Shards::All, ReplicaSelection::Even, body).await?;
        let items = merge::trace::operations(scattered.partials)?;
        Ok(PartialList { items, missing: self.session.context.check_missing(scattered.missing)? })
    }

    /// Returns the `(type, value)` pairs of an attribute, or `(scope, tag)` pairs if `query` names no
    /// attribute.
    pub async fn tag_pairs(&self, query: TraceqlValues) -> Result<PartialList<(String, String)>, Error> {
        let limit = query.limit;
        let body = FragmentBody::TraceqlValues(query);
        let scattered = self.session.run(Shards::All, ReplicaSelection::Even, body).await?;
        let names = merge::lists::names(scattered.partials, limit)?;
        let pairs = names.items.iter().filter_map(|name| name.split_once('\0'));
        let items = pairs.map(|(first, second)| (first.to_owned(), second.to_owned())).collect();
        Ok(PartialList { items, missing: self.session.context.check_missing(scattered.missing)? })
    }
}
