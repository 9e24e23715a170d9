//! Finds the captures that are related to a trace, and the trace of a request ID.
//!
//! Each round searches all shards for the keys of the captures that the previous round accepted, and loads the
//! matching traces as candidates. Keys repeat, so a candidate is accepted only if it also satisfies the rules in
//! `capture`.

use std::collections::BTreeSet;

use tricord_engine::Error;
use tricord_model::captures::NATIVE_TRACE_ID;
use tricord_model::text::quote;
use tricord_model::{SpanRecord, TraceId};
use tricord_runtime::blocking_when;
use tricord_trace_analysis::completion::MAX_CAPTURES;
use tricord_trace_analysis::completion::capture::{
    Capture, REQUEST_IDS, SearchKey, is_application_trace, is_valid_request_id, parse_captures,
};

use super::MAX_INLINE_COMPARED_SPANS;
use crate::period::{NANOS_PER_MS, Period};
use crate::session::CorrelationSession;

const MAX_ROUNDS: usize = 30;
/// Keeps a query below TraceQL's limits on operators and length.
const MAX_KEYS_PER_QUERY: usize = 200;
/// The number of traces that are loaded before their memory is reserved.
const LOAD_BATCH_TRACES: usize = 8;
/// A related capture must overlap the accepted captures, or be at most this far from them.
const MAX_GAP_MS: i64 = 200;
/// A related capture may start this long before the accepted captures.
const LOOKBACK_MS: i64 = 10_000;

/// A loaded trace.
struct CandidateTrace {
    spans: Vec<SpanRecord>,
    /// At most one more than [`MAX_CAPTURES`].
    captures: Vec<Capture>,
    is_application_trace: bool,
}

impl CandidateTrace {
    fn new(spans: Vec<SpanRecord>) -> Self {
        let captures = parse_captures(&spans).take(MAX_CAPTURES + 1).collect();
        Self { is_application_trace: is_application_trace(&spans), captures, spans }
    }

    /// Returns the size of the spans, and of the copies that linking makes.
    fn memory_bytes(&self) -> u64 {
        let bytes = |span: &SpanRecord| size_of::<SpanRecord>() + span.resource.len() + 2 * span.span.len();
        self.spans.iter().map(bytes).sum::<usize>() as u64
    }
}

/// The state of a search between rounds.
#[derive(Default)]
struct CaptureSearch {
    /// The accepted spans, beginning with the initial trace.
    spans: Vec<SpanRecord>,
    captures: Vec<Capture>,
    /// The only application trace that the result may include.
    application_trace: Option<TraceId>,
    /// The traces that are not accepted so far, each with the number of `captures` that it was compared with.
    candidates: Vec<(CandidateTrace, usize)>,
    loaded_traces: BTreeSet<TraceId>,
    loaded_captures: usize,
    searched_keys: BTreeSet<SearchKey>,
}

impl CaptureSearch {
    /// Runs rounds until they find nothing new, `is_done` returns true or a limit is reached.
    async fn run(
        session: &CorrelationSession<'_>,
        initial: CandidateTrace,
        is_done: fn(&Self) -> bool,
    ) -> Result<Self, Error> {
        let mut search = Self { loaded_captures: initial.captures.len(), ..Self::default() };
        search.loaded_traces.extend(initial.spans.first().map(|span| span.trace_id));
        search.accept(initial);
        let mut rounds = 0;
        let limit = loop {
            if is_done(&search) {
                return Ok(search);
            }
            if search.loaded_captures > MAX_CAPTURES {
                break format!("{MAX_CAPTURES} captures");
            }
            let keys = search.take_new_keys();
            let Some(period) = search.period().filter(|_| !keys.is_empty()) else { return Ok(search) };
            if rounds == MAX_ROUNDS {
                break format!("{MAX_ROUNDS} search rounds");
            }
            rounds += 1;
            for keys in keys.chunks(MAX_KEYS_PER_QUERY) {
                let condition = search.condition(keys, period);
                let ids = find_traces(session, &condition, period.widen(LOOKBACK_MS, 0)).await?;
                search.load_candidates(session, ids).await?;
            }
            let is_large = search.loaded_captures > MAX_INLINE_COMPARED_SPANS;
            search = blocking_when(is_large, move || search.accept_related()).await;
        };
        session.warn(format!(
            "trace completion stopped at the limit of {limit}; some spans or edges may be missing"
        ));
        Ok(search)
    }

    /// Returns the sorted keys that no earlier round has searched for.
    fn take_new_keys(&mut self) -> Vec<SearchKey> {
        let mut keys: Vec<SearchKey> = self.captures.iter().flat_map(Capture::search_keys).collect();
        keys.retain(|key| self.searched_keys.insert(key.clone()));
        keys.sort_unstable();
        keys
    }

    /// Returns the period that a related capture must overlap.
    fn period(&self) -> Option<Period> {
        let to_ms = |time_ns: u64| (time_ns / NANOS_PER_MS.unsigned_abs()) as i64;
        let start_ms = to_ms(self.captures.iter().map(|capture| capture.times.start_ns).min()?);
        let end_ms = to_ms(self.captures.iter().map(|capture| capture.times.end_ns).max()?);
        let period = Period { start_ms, end_ms }.widen(MAX_GAP_MS, MAX_GAP_MS);
        (period.duration_ms() > 0).then_some(period)
    }

    /// Returns the TraceQL condition for sorted keys. The cheap comparisons of times come first, and the keys
    /// are grouped by attribute, so that a data node reads each column once.
    fn condition(&self, keys: &[SearchKey], period: Period) -> String {
        let any_value = |keys: &[SearchKey]| {
            let terms: Vec<String> =
                keys.iter().map(|(name, value)| format!("span.{name} = {value}")).collect();
            format!("({})", terms.join(" || "))
        };
        let groups: Vec<String> = keys.chunk_by(|left, right| left.0 == right.0).map(any_value).collect();
        let (start_ns, end_ns, any_key) = (period.start_ns(), period.end_ns(), groups.join(" || "));
        let condition = format!("span:endTime >= {start_ns} && span:startTime <= {end_ns} && ({any_key})");
        match self.application_trace {
            Some(_) => format!("{condition} && span.{NATIVE_TRACE_ID} = nil"),
            None => condition,
        }
    }

    async fn load_candidates(
        &mut self,
        session: &CorrelationSession<'_>,
        mut ids: Vec<TraceId>,
    ) -> Result<(), Error> {
        ids.retain(|id| !self.loaded_traces.contains(id));
        for batch in ids.chunks(LOAD_BATCH_TRACES) {
            if self.loaded_captures > MAX_CAPTURES {
                break;
            }
            self.loaded_traces.extend(batch);
            for trace in load_traces(session, batch.to_vec()).await? {
                self.loaded_captures += trace.captures.len().max(1);
                self.candidates.push((trace, 0));
            }
        }
        Ok(())
    }

    /// Accepts the candidates that are related to an accepted capture, directly or through other candidates.
    fn accept_related(mut self) -> Self {
        loop {
            let accepted = self.captures.len();
            for (trace, compared) in std::mem::take(&mut self.candidates) {
                if trace.is_application_trace && self.application_trace.is_some() {
                    continue;
                }
                let is_related = |known: &Capture| trace.captures.iter().any(|other| known.is_related(other));
                if self.captures[compared..].iter().any(is_related) {
                    self.accept(trace);
                } else {
                    self.candidates.push((trace, self.captures.len()));
                }
            }
            if self.captures.len() == accepted {
                return self;
            }
        }
    }

    fn accept(&mut self, trace: CandidateTrace) {
        if trace.is_application_trace {
            self.application_trace = trace.spans.first().map(|span| span.trace_id);
        }
        self.captures.extend(trace.captures);
        self.spans.extend(trace.spans);
    }
}

async fn find_traces(
    session: &CorrelationSession<'_>,
    condition: &str,
    period: Period,
) -> Result<Vec<TraceId>, Error> {
    let result = session.list_trace_ids(condition, period).await;
    Ok(session.skip_over_limit("a search for captures", result)?.unwrap_or_default())
}

async fn load_traces(
    session: &CorrelationSession<'_>,
    ids: Vec<TraceId>,
) -> Result<Vec<CandidateTrace>, Error> {
    let traces = session.load_traces(ids, |_, spans| Ok(CandidateTrace::new(spans.to_vec()))).await?;
    session.reserve(traces.iter().map(CandidateTrace::memory_bytes).sum())?;
    Ok(traces)
}

/// Appends the related captures to the spans of a trace. If the trace is a capture without a trace header, also
/// appends the first application trace that the search reaches.
pub(super) async fn add_related_spans(
    session: &CorrelationSession<'_>,
    spans: Vec<SpanRecord>,
) -> Result<Vec<SpanRecord>, Error> {
    let initial =
        blocking_when(spans.len() > MAX_INLINE_COMPARED_SPANS, move || CandidateTrace::new(spans)).await;
    Ok(CaptureSearch::run(session, initial, |_| false).await?.spans)
}

/// Returns the application trace that the captures of a request ID lead to, or else the trace of one capture.
pub(crate) async fn find_trace_by_request_id(
    session: &CorrelationSession<'_>,
    request_id: &str,
    period: Period,
) -> Result<Option<TraceId>, Error> {
    if !is_valid_request_id(request_id) || !session.has_captures(period).await? {
        return Ok(None);
    }
    // Storage skips blocks only for a single comparison, so each attribute has its own query.
    for name in REQUEST_IDS {
        let mut ids = find_traces(session, &format!("span.{name} = {}", quote(request_id)), period).await?;
        ids.truncate(1);
        let Some(first_id) = ids.first().copied() else { continue };
        if let Some(initial) = load_traces(session, ids).await?.pop() {
            let search =
                CaptureSearch::run(session, initial, |search| search.application_trace.is_some()).await?;
            return Ok(Some(search.application_trace.unwrap_or(first_id)));
        }
    }
    Ok(None)
}
