//! A sample of a service's traces, with their spans grouped by operation.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;
use std::hash::BuildHasher;
use std::sync::Arc;

use foldhash::fast::{FixedState, RandomState};
use hex::FromHex;
use tricord_fragment::log::{LineLabels, LogLines};
use tricord_model::TraceId;
use tricord_model::logs::DETECTED_LEVEL;
use tricord_model::logs::level::ERROR_LEVELS;
use tricord_model::text::quote;
use tricord_trace_analysis::analysis::{CalledPeer, SpanProfile, TraceProfile};

use super::phrases::phrases;
use crate::period::Period;
use crate::resource::{ResourceId, ServiceId, ServiceSelectors};

/// Example lines are truncated to this many characters.
const MAX_EXAMPLE_CHARS: usize = 200;

/// Identifies the spans that are expected to behave alike.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct OperationKey {
    pub(super) service: ServiceId,
    pub(super) name: Arc<str>,
    /// For client and producer spans, the parent's name. Their own names are often generic, such as `GET`.
    pub(super) call_site: Option<Arc<str>>,
    pub(super) peer: Option<CalledPeer>,
}

impl OperationKey {
    /// Returns the TraceQL condition, without braces, that selects the operation's spans.
    pub(super) fn span_condition(&self) -> String {
        let peer =
            self.peer.as_ref().map(|peer| format!(" && span.{} = {}", peer.attribute, quote(&peer.name)));
        format!(
            "{} && name = {}{}",
            self.service.span_condition(),
            quote(&self.name),
            peer.unwrap_or_default()
        )
    }
}

impl fmt::Display for OperationKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.peer {
            Some(peer) => write!(f, "{} from {} to {}", self.name, self.service, peer.name),
            None => write!(f, "{} of {}", self.name, self.service),
        }
    }
}

/// Something that a span did.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum SpanEvent {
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

fn event_id(event: impl std::hash::Hash) -> EventId {
    FixedState::default().hash_one(event)
}

/// The spans of one operation in one process and one trace, with the same callee. The statistical tests count these instead of
/// spans, because the spans of a trace are not independent.
#[derive(Clone, Debug)]
pub(super) struct Observation {
    pub(super) trace: TraceId,
    /// The time slice that the trace was sampled from.
    pub(super) slice: Period,
    pub(super) resource: Arc<ResourceId>,
    /// The process that the spans called.
    pub(super) callee: Option<Arc<ResourceId>>,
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
    pub(super) operations: BTreeMap<OperationKey, Vec<Observation>>,
    pub(super) events: HashMap<EventId, SpanEvent, RandomState>,
    resources: BTreeSet<Arc<ResourceId>>,
}

/// The samples of the two periods.
#[derive(Debug)]
pub(super) struct SampleComparison {
    pub(super) window: TraceSample,
    pub(super) baseline: TraceSample,
}

/// A trace, and the events of each of its spans.
pub(super) struct SampledTrace {
    pub(super) id: TraceId,
    pub(super) profile: TraceProfile,
    pub(super) events: Vec<Vec<EventId>>,
    /// Whether all log lines of the trace were read.
    pub(super) has_all_lines: bool,
}

impl TraceSample {
    pub(super) fn new(period: Period) -> Self {
        Self { period, operations: BTreeMap::new(), events: HashMap::default(), resources: BTreeSet::new() }
    }

    /// Adds the phrases of each line to the events of its span. A line without a known span ID belongs to the
    /// first span of its service.
    pub(super) fn attach_lines(&mut self, lines: &LogLines, traces: &mut [SampledTrace]) {
        let mut spans: HashMap<_, (usize, usize), RandomState> = HashMap::default();
        for (trace_index, trace) in traces.iter().enumerate() {
            for (span_index, span) in trace.profile.spans.iter().enumerate() {
                for span_id in [Some(span.id), None] {
                    let key = (trace.id, span.resource.service.name.as_str(), span_id);
                    spans.entry(key).or_insert((trace_index, span_index));
                }
            }
        }
        let find_span = |labels: &LineLabels| {
            let trace_id = TraceId(FromHex::from_hex(labels.get("trace_id")?).ok()?);
            let service = labels.get("service_name").unwrap_or_default();
            let find = |span_id| spans.get(&(trace_id, service, span_id)).copied();
            find(labels.get("span_id").and_then(|id| FromHex::from_hex(id).ok())).or_else(|| find(None))
        };
        let targets: Vec<Option<(usize, usize)>> = lines.labels.iter().map(find_span).collect();
        for line in &lines.lines {
            let Some(&Some((trace, span))) = targets.get(line.labels_index as usize) else { continue };
            let labels = &lines.labels[line.labels_index as usize];
            let service = labels.get("service_name").unwrap_or_default();
            let is_error = labels.get(DETECTED_LEVEL).is_some_and(|level| ERROR_LEVELS.contains(&level));
            let mut example: Option<Arc<str>> = None;
            for words in phrases(&line.text) {
                let id = event_id((service, is_error, words));
                traces[trace].events[span].push(id);
                self.events.entry(id).or_insert_with(|| {
                    let truncate = || line.text.chars().take(MAX_EXAMPLE_CHARS).collect::<String>().into();
                    let line = example.get_or_insert_with(truncate).clone();
                    SpanEvent::Phrase { words: words.map(str::to_owned), line, is_error }
                });
            }
        }
    }

    fn intern(&mut self, event: SpanEvent) -> EventId {
        let id = event_id(&event);
        self.events.entry(id).or_insert(event);
        id
    }

    /// Adds the spans of `service` and their descendants. An empty name selects all spans.
    pub(super) fn add_trace(&mut self, service: &ServiceId, trace: SampledTrace, slice: Period) {
        let SampledTrace {
            id,
            profile: TraceProfile { spans, has_lost_spans, .. },
            mut events,
            has_all_lines,
        } = trace;

        let mut is_reached = vec![false; spans.len()];
        let mut groups: BTreeMap<_, Vec<usize>> = BTreeMap::new();
        for (index, span) in spans.iter().enumerate() {
            is_reached[index] = span.parent.is_some_and(|parent| is_reached[parent])
                || service.name.is_empty()
                || service.matches(&span.resource.service);
            if !is_reached[index] {
                continue;
            }
            if let Some(callee) = span.callee {
                events[index].push(self.intern(SpanEvent::Callee(spans[callee].resource.service.clone())));
            }
            if let Some(parent) = span.parent.filter(|parent| spans[*parent].resource == span.resource) {
                events[parent].push(self.intern(SpanEvent::Child(span.name.clone())));
            }
            let callee = span.callee.map(|callee| &spans[callee].resource);
            groups.entry((operation_key(&spans, span), &span.resource, callee)).or_default().push(index);
        }

        for ((key, resource, callee), indexes) in groups {
            let resource = self.intern_resource(resource);
            let (any_events, common_events) = combine_events(indexes.iter().map(|index| &events[*index]));
            let observation = Observation {
                trace: id,
                slice,
                resource,
                callee: callee.map(|callee| self.intern_resource(callee)),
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
