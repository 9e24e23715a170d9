//! A request's turn to ask data nodes for logs, and what merges of them.

use std::collections::BTreeSet;
use std::time::Instant;

use futures::future::try_join_all;
use parking_lot::Mutex;
use tricord_fragment::log::{LogLines, LogLinesQuery, LogStreamsQuery};
use tricord_fragment::{FragmentBody, Partial};
use tricord_logql::ast::MetricExpr;
use tricord_logql::metric::{EvalError, Part, Steps, Value, evaluate, parts};

use super::Failure;
use crate::Proxy;
use crate::api::ran::ExecutionRecorder;
use crate::api::turn::{ApiResponse, Turn};
use crate::api::{RequestContext, missing_text};
use crate::error::Error;
use crate::merge::logql as merge;
use crate::outgoing::{Parts, chain, whole};
use crate::plan::logql as plan;
use crate::query::{LIGHT_PARTIAL_BYTES, LINE_BYTES, QueryResources, SERIES_BYTES};
use crate::render::Envelope;
use crate::scatter::{CallReport, MissingShard, ReplicaSelection, Shards, timed_out};

/// A request's turn to ask for logs.
pub(super) struct LogQueryExecutor<'a> {
    turn: Turn<'a>,
    /// The shards that answers have lacked so far.
    missing: Mutex<BTreeSet<MissingShard>>,
    ran: Mutex<ExecutionRecorder>,
}

/// What data nodes answered.
struct GatheredPartials {
    partials: Vec<Partial>,
    calls: Vec<CallReport>,
    /// Whether merging them may take long.
    is_heavy: bool,
}

impl Proxy {
    /// Waits for a permit to ask for logs.
    pub(super) async fn logs<'a>(
        &'a self,
        context: &'a RequestContext,
    ) -> Result<LogQueryExecutor<'a>, Error> {
        Ok(LogQueryExecutor {
            turn: self.turn(context).await?,
            missing: Mutex::default(),
            ran: Mutex::default(),
        })
    }
}

impl LogQueryExecutor<'_> {
    async fn gather(&self, spread: ReplicaSelection, body: FragmentBody) -> Result<GatheredPartials, Error> {
        let scattered = self.turn.run(Shards::All, spread, body).await?;
        self.turn.hold(scattered.held);
        self.missing.lock().extend(self.turn.allow(scattered.missing)?);
        let bytes: u64 = scattered.calls.iter().map(|call| call.bytes).sum();
        let is_heavy = bytes > LIGHT_PARTIAL_BYTES;
        Ok(GatheredPartials { partials: scattered.partials, calls: scattered.calls, is_heavy })
    }

    /// Takes note of what was done for the parts of a plan.
    fn note<'g>(&self, parts: impl IntoIterator<Item = &'g mut GatheredPartials>) {
        let mut ran = self.ran.lock();
        for (id, part) in parts.into_iter().enumerate() {
            ran.add(id, std::mem::take(&mut part.calls));
        }
    }

    /// What data nodes did for the query so far.
    pub(super) fn take_ran(&self) -> ExecutionRecorder {
        std::mem::take(&mut self.ran.lock())
    }

    /// The first lines of a query, in its order.
    pub(super) async fn lines(&self, query: LogLinesQuery) -> Result<LogLines, Error> {
        let (limit, forward) = (query.limit as usize, query.forward);
        let mut gathered = self.gather(ReplicaSelection::Even, FragmentBody::LogLines(query)).await?;
        self.note([&mut gathered]);
        let GatheredPartials { partials, is_heavy, .. } = gathered;
        let merged =
            tricord_runtime::blocking_when(is_heavy, move || merge::lines(partials, limit, forward)).await?;
        self.turn.resize(lines_bytes(&merged))?;
        Ok(merged)
    }

    /// The first lines that are some time apart. Between two of them there may be any number of others, so they are asked
    /// for page by page, each of which begins where the next line may stand.
    pub(super) async fn spaced_lines(
        &self,
        mut query: LogLinesQuery,
        interval_ns: i64,
    ) -> Result<LogLines, Error> {
        let limit = query.limit as usize;
        let mut spaced = merge::IntervalSampler::new(interval_ns);
        while query.start_ns < query.end_ns && spaced.len() < limit {
            let page = self.lines(query.clone()).await?;
            let is_last = page.lines.len() < query.limit as usize;
            let taken = spaced.take(page);
            let Some(last_ns) = spaced.last_ns().filter(|_| !is_last) else { break };
            match query.forward {
                true => query.start_ns = last_ns.saturating_add(interval_ns),
                false => query.end_ns = last_ns.saturating_sub(interval_ns).saturating_add(1),
            }
            // Where lines are dense, only the first one of a page is taken.
            query.limit = (taken * 2).min(limit - spaced.len().min(limit)).max(1) as u32;
        }
        let lines = spaced.first(limit);
        self.turn.resize(lines_bytes(&lines))?;
        Ok(lines)
    }

    /// The value of an expression. Whoever has all values of its answer calls [`LogQueryExecutor::settle`].
    pub(super) async fn evaluate(&self, expr: MetricExpr, steps: Steps) -> Result<Value, Failure> {
        let parts = parts(&expr);
        self.evaluate_parts(expr, parts, steps).await
    }

    /// The value of an expression over parts that are not its own.
    pub(super) async fn evaluate_parts(
        &self,
        expr: MetricExpr,
        parts: Vec<Part>,
        steps: Steps,
    ) -> Result<Value, Failure> {
        let fragments = parts.into_iter().map(|part| FragmentBody::LogSeries(plan::series(part, steps)));
        let asking = fragments.map(|fragment| self.gather(ReplicaSelection::Even, fragment));
        let mut gathered = try_join_all(asking).await?;
        self.note(&mut gathered);
        let missing = self.missing();
        if !missing.is_empty() && plan::uses_absent(&expr) {
            let text = format!("absence cannot be told: {}", missing_text(&missing));
            return Err(Error::Unavailable(text).into());
        }
        let is_heavy = gathered.iter().any(|part| part.is_heavy);
        let evaluating = tricord_runtime::blocking_when(is_heavy, move || {
            let parts = gathered.into_iter().map(|part| merge::series(part.partials));
            let parts = parts.collect::<Result<_, _>>()?;
            evaluate(&expr, steps, parts).map_err(Failure::from)
        });
        let left = self.turn.deadline.saturating_duration_since(Instant::now());
        tokio::time::timeout(left, evaluating).await.map_err(|_| timed_out())?
    }

    /// Gives back the memory of partials: all that is held now is the value of the answer.
    pub(super) fn settle(&self, value: &Value) -> Result<(), Error> {
        self.turn.resize(value_bytes(value))
    }

    /// What data nodes tell of streams, merged by a function that fits the query's detail.
    pub(super) async fn streams<T: Send + 'static>(
        &self,
        query: LogStreamsQuery,
        merge: impl FnOnce(Vec<Partial>) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let GatheredPartials { partials, is_heavy, .. } =
            self.gather(ReplicaSelection::Few, FragmentBody::LogStreams(query)).await?;
        tricord_runtime::blocking_when(is_heavy, move || merge(partials)).await
    }

    /// The shards that answers have lacked so far, ascending.
    fn missing(&self) -> Vec<MissingShard> {
        self.missing.lock().iter().copied().collect()
    }

    /// Returns the warning about missing shards, if there are any.
    pub(super) fn warning(&self) -> Option<String> {
        let missing = self.missing();
        (!missing.is_empty()).then(|| missing_text(&missing))
    }

    /// Returns a response with `status`, `data` and, if shards are missing, `warnings`.
    pub(super) fn data_response(self, data: Parts) -> ApiResponse {
        let envelope = Envelope { warnings: self.warning().into_iter().collect(), ..Envelope::default() };
        let body = chain(whole(Envelope::BEGIN.to_vec()), chain(data, whole(envelope.end())));
        self.answer(ApiResponse::parts("application/json", body))
    }

    /// Returns a JSON object without an envelope, and adds `warnings` to it if shards are missing.
    pub(super) fn object_response(self, mut object: serde_json::Value) -> ApiResponse {
        if let Some(warning) = self.warning() {
            object["warnings"] = serde_json::json!([warning]);
        }
        self.answer(ApiResponse::json(&object))
    }

    /// An answer that names what it lacks, and keeps what was loaded for it until it has gone out.
    pub(super) fn answer(self, answer: ApiResponse) -> ApiResponse {
        let (missing, held) = self.finish();
        answer.with_missing_shards(missing).holding(held)
    }

    /// What the answers have lacked, and what is held for them.
    pub(super) fn finish(self) -> (Vec<MissingShard>, QueryResources) {
        (self.missing(), self.turn.into())
    }
}

impl From<EvalError> for Failure {
    fn from(error: EvalError) -> Self {
        match error {
            EvalError::Data(text) => Error::BadData(text).into(),
            // It is the query's fault all the same: the proxy's own metrics must not count a bug.
            EvalError::Matching(text) => {
                Self { error: Error::Execution(text), status: axum::http::StatusCode::INTERNAL_SERVER_ERROR }
            }
        }
    }
}

/// About how many bytes lines take in memory.
fn lines_bytes(lines: &LogLines) -> u64 {
    let text: usize = lines.lines.iter().map(|line| line.text.len()).sum();
    text as u64 + lines.lines.len() as u64 * LINE_BYTES + lines.labels.len() as u64 * SERIES_BYTES
}

/// About how many bytes the value of a metric query takes in memory.
fn value_bytes(value: &Value) -> u64 {
    match value {
        Value::Scalar(_) => 0,
        Value::Series(series) => {
            series.iter().map(|series| SERIES_BYTES + series.points.len() as u64 * 16).sum()
        }
    }
}
