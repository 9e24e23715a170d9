//! Loads a sample of a service's traces, and groups their spans by operation.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::BuildHasher;
use std::sync::Arc;

use foldhash::fast::{FixedState, RandomState};
use tricord_fragment::log::{LineLabels, LogLines};
use tricord_model::TraceId;
use tricord_model::logs::DETECTED_LEVEL;
use tricord_proxy_engine::Error;

use super::phrases::phrases;
use crate::period::Period;
use crate::resource::{ResourceId, ServiceId, any_of};
use crate::session::CorrelationSession;
use crate::trace_analysis::{CalledPeer, SpanProfile, TraceAnalyzer, TraceProfile};

/// The limits of one time slice. They bound the cost of a request regardless of the traffic.
const MAX_SLICE_TRACES: u32 = 50;
const MAX_SLICE_SPANS: u32 = 20_000;
const MAX_SLICE_LINES: u32 = 10_000;
/// The estimated memory that a sample keeps per span and per log line.
const BYTES_PER_SPAN: u64 = 200;
const BYTES_PER_LINE: u64 = 600;
/// Log lines are queried this long before and after their traces, to allow for clock skew.
const LOG_MARGIN_MS: i64 = 2_000;
/// The values of `detected_level` that indicate an error.
pub(super) const ERROR_LEVELS: [&str; 3] = ["error", "critical", "fatal"];
/// Example lines are truncated to this many characters.
const MAX_EXAMPLE_CHARS: usize = 200;

#[derive(Clone, Copy, Debug)]
pub(super) struct SampleOptions {
    /// The number of time slices. Each contributes its newest traces, which spreads the sample over the period.
    pub(super) slices: i64,
    /// Whether to sample only traces in which the service failed. Their log lines are not loaded.
    pub(super) failed_only: bool,
}

/// Identifies the spans that are expected to behave alike.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct OperationKey {
    pub(super) service: ServiceId,
    pub(super) name: Arc<str>,
    /// For client and producer spans, the parent's name. Their own names are often generic, such as `GET`.
    pub(super) call_site: Option<Arc<str>>,
    pub(super) peer: Option<CalledPeer>,
}

/// Something that a span did.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum SpanEvent {
    /// The span failed, and no descendant explains the failure.
    ErrorOrigin,
    /// The span has a child of the same service with this name.
    Child(Arc<str>),
    /// The span's call reached this service.
    Callee(ServiceId),
    /// The span logged a line with these consecutive words. `line` is an example, and `is_error` is
    /// whether its level is one of [`ERROR_LEVELS`].
    Phrase { words: [String; 2], line: Arc<str>, is_error: bool },
}

/// Identifies a [`SpanEvent`] in both samples.
pub(super) type EventId = u64;

pub(super) fn event_id(event: impl std::hash::Hash) -> EventId {
    FixedState::default().hash_one(event)
}

/// The spans of one operation in one process and one trace. The statistical tests count these instead of
/// spans, because the spans of a trace are not independent.
#[derive(Clone, Debug)]
pub(super) struct Observation {
    pub(super) trace: TraceId,
    pub(super) resource: Arc<ResourceId>,
    /// The process that the first span called.
    pub(super) callee: Option<Arc<ResourceId>>,
    /// The median self time of the spans.
    pub(super) self_ns: i64,
    /// The earliest end of the spans, relative to the start of the trace.
    pub(super) end_ns: i64,
    /// The sorted events of any span, and the sorted events that all spans have.
    pub(super) any_events: Vec<EventId>,
    pub(super) common_events: Vec<EventId>,
    /// Whether the trace has no lost spans and all of its log lines were read, so that an absent event did
    /// not happen.
    pub(super) is_complete: bool,
}

/// The sampled requests of a service in one period, including everything that they caused downstream.
#[derive(Debug)]
pub(super) struct TraceSample {
    pub(super) period: Period,
    pub(super) traces: usize,
    /// For each trace, the duration of its first span in the service.
    pub(super) request_durations_ns: Vec<i64>,
    pub(super) operations: BTreeMap<OperationKey, Vec<Observation>>,
    pub(super) events: HashMap<EventId, SpanEvent, RandomState>,
    pub(super) resources: BTreeSet<Arc<ResourceId>>,
}

/// The samples of the two periods.
#[derive(Debug)]
pub(super) struct SampleComparison {
    pub(super) window: TraceSample,
    pub(super) baseline: TraceSample,
}

/// A trace, and the events of each of its spans.
struct SampledTrace {
    id: TraceId,
    profile: TraceProfile,
    events: Vec<Vec<EventId>>,
}

impl TraceSample {
    pub(super) async fn load(
        session: &CorrelationSession<'_>,
        service: &ServiceId,
        period: Period,
        options: SampleOptions,
    ) -> Result<Self, Error> {
        let mut sample = Self {
            period,
            traces: 0,
            request_durations_ns: Vec::new(),
            operations: BTreeMap::new(),
            events: HashMap::default(),
            resources: BTreeSet::new(),
        };
        let status = if options.failed_only { " && status = error" } else { "" };
        let query = format!("{{ {}{status} }}", service.span_condition());
        for slice in period.slices(options.slices) {
            let Some((mut traces, covered)) = load_slice(session, &query, slice).await? else { continue };
            let lines =
                if options.failed_only { None } else { load_lines(session, &traces, covered).await? };
            let has_all_lines = !session.is_partial()
                && lines.as_ref().is_some_and(|lines| lines.lines.len() < MAX_SLICE_LINES as usize);
            let service = service.clone();
            sample = tricord_runtime::blocking_when(true, move || {
                lines.iter().for_each(|lines| sample.attach_lines(lines, &mut traces));
                traces.into_iter().for_each(|trace| sample.add_trace(&service, trace, has_all_lines));
                sample
            })
            .await;
        }
        Ok(sample)
    }

    /// Returns the services that the sampled requests reached.
    pub(super) fn services(&self) -> BTreeSet<&ServiceId> {
        self.resources.iter().map(|resource| &resource.service).collect()
    }

    /// Adds the phrases of each line to the events of its span. A line without a known span ID belongs to the
    /// first span of its service.
    fn attach_lines(&mut self, lines: &LogLines, traces: &mut [SampledTrace]) {
        let mut spans: HashMap<(String, &str, String), (usize, usize), RandomState> = HashMap::default();
        for (trace_index, trace) in traces.iter().enumerate() {
            for (span_index, span) in trace.profile.spans.iter().enumerate() {
                for span_id in [hex::encode(span.id), String::new()] {
                    let key = (trace.id.to_string(), span.resource.service.name.as_str(), span_id);
                    spans.entry(key).or_insert((trace_index, span_index));
                }
            }
        }
        let find_span = |labels| {
            let get = |name: &str| label_value(labels, name).to_owned();
            let service = label_value(labels, "service_name");
            let find = |span_id: String| spans.get(&(get("trace_id"), service, span_id)).copied();
            find(get("span_id")).or_else(|| find(String::new()))
        };
        let targets: Vec<Option<(usize, usize)>> = lines.labels.iter().map(find_span).collect();
        for line in &lines.lines {
            let Some(&Some((trace, span))) = targets.get(line.labels_index as usize) else { continue };
            let level = label_value(&lines.labels[line.labels_index as usize], DETECTED_LEVEL);
            let mut example: Option<Arc<str>> = None;
            for words in phrases(&line.text) {
                let id = event_id(words);
                traces[trace].events[span].push(id);
                self.events.entry(id).or_insert_with(|| {
                    let truncate = || line.text.chars().take(MAX_EXAMPLE_CHARS).collect::<String>().into();
                    let line = example.get_or_insert_with(truncate).clone();
                    SpanEvent::Phrase {
                        words: words.map(str::to_owned),
                        line,
                        is_error: ERROR_LEVELS.contains(&level),
                    }
                });
            }
        }
    }

    fn intern(&mut self, event: SpanEvent) -> EventId {
        let id = event_id(&event);
        self.events.entry(id).or_insert(event);
        id
    }

    /// Adds the spans of `service` and their descendants.
    fn add_trace(&mut self, service: &ServiceId, trace: SampledTrace, has_all_lines: bool) {
        let SampledTrace { id, profile: TraceProfile { spans, has_lost_spans }, mut events } = trace;
        let Some(request) = spans.iter().find(|span| service.matches(&span.resource.service)) else { return };
        self.traces += 1;
        self.request_durations_ns.push(request.duration_ns);

        let mut is_reached = vec![false; spans.len()];
        let mut groups: BTreeMap<(OperationKey, &Arc<ResourceId>), Vec<usize>> = BTreeMap::new();
        for (index, span) in spans.iter().enumerate() {
            is_reached[index] = span.parent.is_some_and(|parent| is_reached[parent])
                || service.matches(&span.resource.service);
            if !is_reached[index] {
                continue;
            }
            if span.is_error_origin {
                events[index].push(self.intern(SpanEvent::ErrorOrigin));
            }
            if let Some(callee) = span.callee {
                events[index].push(self.intern(SpanEvent::Callee(spans[callee].resource.service.clone())));
            }
            if let Some(parent) = span.parent.filter(|parent| spans[*parent].resource == span.resource) {
                events[parent].push(self.intern(SpanEvent::Child(span.name.clone())));
            }
            groups.entry((operation_key(&spans, span), &span.resource)).or_default().push(index);
        }

        for ((key, resource), indexes) in groups {
            let resource = self.intern_resource(resource);
            let callee = indexes.iter().find_map(|index| spans[*index].callee);
            let mut self_times_ns: Vec<i64> = indexes.iter().map(|index| spans[*index].self_ns).collect();
            self_times_ns.sort_unstable();
            let (any_events, common_events) = combine_events(indexes.iter().map(|index| &events[*index]));
            let observation = Observation {
                trace: id,
                resource,
                callee: callee.map(|callee| self.intern_resource(&spans[callee].resource)),
                self_ns: self_times_ns[self_times_ns.len() / 2],
                end_ns: indexes.iter().map(|index| spans[*index].end_ns).min().unwrap_or(0),
                any_events,
                common_events,
                is_complete: has_all_lines && !has_lost_spans,
            };
            self.operations.entry(key).or_default().push(observation);
        }
    }

    fn intern_resource(&mut self, resource: &Arc<ResourceId>) -> Arc<ResourceId> {
        self.resources.get(resource).cloned().unwrap_or_else(|| {
            self.resources.insert(resource.clone());
            resource.clone()
        })
    }
}

fn label_value<'a>(labels: &'a LineLabels, name: &str) -> &'a str {
    let mut pairs = labels.metadata.iter().chain(&labels.stream);
    pairs.find(|(label, _)| label == name).map_or("", |(_, value)| value)
}

fn operation_key(spans: &[SpanProfile], span: &SpanProfile) -> OperationKey {
    let parent_name = || span.parent.map(|parent| spans[parent].name.clone()).unwrap_or_default();
    OperationKey {
        service: span.resource.service.clone(),
        name: span.name.clone(),
        call_site: span.is_call.then(parent_name),
        peer: span.peer.clone(),
    }
}

/// Returns the events of any span and the events of all spans, both sorted.
fn combine_events<'a>(
    spans: impl ExactSizeIterator<Item = &'a Vec<EventId>>,
) -> (Vec<EventId>, Vec<EventId>) {
    let span_count = spans.len();
    let mut events: Vec<EventId> =
        spans.flat_map(|events| events.iter().copied().collect::<BTreeSet<_>>()).collect();
    events.sort_unstable();
    let runs = || events.chunk_by(|a, b| a == b);
    (
        runs().map(|run| run[0]).collect(),
        runs().filter(|run| run.len() == span_count).map(|run| run[0]).collect(),
    )
}

/// Loads the newest traces that start in `slice`, and returns them with the time range that they cover.
async fn load_slice(
    session: &CorrelationSession<'_>,
    query: &str,
    slice: Period,
) -> Result<Option<(Vec<SampledTrace>, Period)>, Error> {
    let mut summaries = session.search_traces(query, slice, MAX_SLICE_TRACES).await?;
    let mut span_count = 0;
    summaries.retain(|trace| {
        let is_kept = (slice.start_ns()..slice.end_ns()).contains(&(trace.start_ns as i64))
            && trace.spans <= MAX_SLICE_SPANS - span_count;
        span_count += if is_kept { trace.spans } else { 0 };
        is_kept
    });
    let to_ms = |time_ns: u64| (time_ns / 1_000_000) as i64;
    let start_ms = summaries.iter().map(|trace| to_ms(trace.start_ns)).min();
    let end_ms = summaries.iter().map(|trace| to_ms(trace.start_ns.saturating_add(trace.duration_ns))).max();
    let (Some(start_ms), Some(end_ms)) = (start_ms, end_ms) else { return Ok(None) };
    let covered =
        Period::new("trace", (start_ms - LOG_MARGIN_MS).max(0), end_ms + LOG_MARGIN_MS).unwrap_or(slice);

    session.reserve(u64::from(span_count) * BYTES_PER_SPAN)?;
    let ids = summaries.iter().map(|trace| TraceId(trace.trace_id)).collect();
    let traces = session.load_traces(ids, |id, records| {
        let profile = TraceProfile::new(&TraceAnalyzer::new(records)?);
        Ok(SampledTrace { id, events: vec![Vec::new(); profile.spans.len()], profile })
    });
    Ok(Some((traces.await?, covered)))
}

/// Loads the log lines of `traces`. Returns `None` if that exceeds a query limit.
async fn load_lines(
    session: &CorrelationSession<'_>,
    traces: &[SampledTrace],
    covered: Period,
) -> Result<Option<LogLines>, Error> {
    let spans = traces.iter().flat_map(|trace| &trace.profile.spans);
    let mut services: BTreeSet<&str> = spans.map(|span| span.resource.service.name.as_str()).collect();
    services.remove("");
    let trace_ids = any_of(traces.iter().map(|trace| trace.id.to_string()));
    let query = format!("{{service_name=~{}}} | trace_id=~{trace_ids}", any_of(services));
    let lines = session.query_lines(&query, covered, MAX_SLICE_LINES).await;
    let lines = session.skip_over_limit("the log lines of some traces", lines)?;
    session.reserve(lines.as_ref().map_or(0, |lines| lines.lines.len() as u64) * BYTES_PER_LINE)?;
    Ok(lines)
}
