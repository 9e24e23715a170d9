//! A flat view of the spans of a trace, for comparing many traces with each other.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

use foldhash::fast::RandomState;
use tricord_traceql::value::Kind;

use super::TraceAnalyzer;
use super::spans::peer_attribute;
use crate::span_resource::ResourceId;

/// A system that a span calls, according to the span's attributes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CalledPeer {
    /// The attribute that names the system.
    pub attribute: &'static str,
    /// The value of that attribute.
    pub name: Arc<str>,
}

/// A stored span. Other spans are identified by their index in [`TraceProfile::spans`].
#[derive(Debug)]
pub struct SpanProfile {
    /// The span ID.
    pub id: [u8; 8],
    /// The process that produced the span.
    pub resource: Arc<ResourceId>,
    /// The span name.
    pub name: Arc<str>,
    /// The closest ancestor that is not lost.
    pub parent: Option<usize>,
    /// Whether this is a client or producer span.
    pub is_call: bool,
    /// The system that the span calls, if an attribute names one.
    pub peer: Option<CalledPeer>,
    /// The server span of this client span.
    pub callee: Option<usize>,
    /// The end of the span, relative to the start of the trace.
    pub end_ns: i64,
}

/// The stored spans of a trace. Parents precede their children.
#[derive(Debug)]
pub struct TraceProfile {
    /// The spans, without the placeholders for lost spans.
    pub spans: Vec<SpanProfile>,
    /// The start and end of the trace before clock skew correction, in Unix nanoseconds.
    pub time_ns: Range<i64>,
    /// Whether a span never arrived. A missing root does not count, because many proxies start traces without
    /// sending spans.
    pub has_lost_spans: bool,
}

impl TraceProfile {
    /// Copies the stored spans and their relations from an analyzed trace.
    pub fn new(analyzer: &TraceAnalyzer<'_>) -> Self {
        let mut resources: HashMap<&[u8], Arc<ResourceId>, RandomState> = HashMap::default();
        // The profile index of each span. A lost span has the index of its closest stored ancestor.
        let mut positions: Vec<Option<usize>> = vec![None; analyzer.spans.len()];
        let mut spans: Vec<SpanProfile> = Vec::with_capacity(analyzer.records.len());
        for &index in &analyzer.tree.order {
            let tree_parent = analyzer.tree.parent(index);
            let parent = tree_parent.and_then(|parent| positions[parent as usize]);
            let span = &analyzer.spans[index as usize];
            let Some(record) = analyzer.records.get(index as usize) else {
                positions[index as usize] = parent;
                continue;
            };
            let position = spans.len();
            positions[index as usize] = Some(position);
            let is_callee = tree_parent.is_some_and(|parent| {
                let caller = &analyzer.spans[parent as usize];
                caller.kind == Kind::Client && span.is_called_by(caller)
            });
            if let Some(caller) = parent.filter(|_| is_callee) {
                spans[caller].callee.get_or_insert(position);
            }
            let resource = resources
                .entry(&record.resource)
                .or_insert_with(|| Arc::new(ResourceId::from_otlp(&record.resource)));
            let peer = span.is_call().then(|| peer_attribute(&record.span)).flatten();
            spans.push(SpanProfile {
                id: span.id,
                resource: resource.clone(),
                name: analyzer.strings.get(span.name),
                parent,
                is_call: span.is_call(),
                peer: peer
                    .map(|(attribute, _)| CalledPeer { attribute, name: analyzer.strings.get(span.peer) }),
                callee: None,
                end_ns: span.end_ns - analyzer.start_ns,
            });
        }
        let to_signed = |time_ns: u64| i64::try_from(time_ns).unwrap_or(i64::MAX);
        let end_ns =
            analyzer.records.iter().map(|record| record.end_ns).max().unwrap_or(0).max(analyzer.base_time_ns);
        let mut lost = analyzer.records.len() as u32..analyzer.spans.len() as u32;
        Self {
            spans,
            time_ns: to_signed(analyzer.base_time_ns)..to_signed(end_ns),
            has_lost_spans: lost.any(|index| analyzer.tree.parent(index).is_some()),
        }
    }
}
