//! Counts the requests and calls of traces in cells.

use std::collections::HashMap;

use foldhash::fast::RandomState;
use tricord_fragment::operation_stats::{
    Callee, OperationCell, OperationCells, OperationKey, OperationOutcome, OperationRole, OperationStats,
    OperationStatsQuery, SpanExample,
};
use tricord_model::allocation;
use tricord_model::duration_buckets::bucket_index;

use super::call_tree::{CallNode, CallTree, span_order};
use super::span_facts::{FactReader, SpanFacts, SpanProcess, StringId};

/// Fewer cells of an operation are not compacted until the end.
const MIN_COMPACTED_CELLS: usize = 256;

/// An [`OperationKey`] with interned values.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct InternedKey {
    process: SpanProcess,
    role: OperationRole,
    endpoint: StringId,
    name: StringId,
    /// `None` for a call without a span of its own.
    fields: Option<u32>,
    /// The index of the service's labels, and the endpoint.
    callee: Option<(u32, StringId)>,
    outcome: OperationOutcome,
    exception: StringId,
}

/// The operations of the batches that one thread has scanned.
pub(super) struct OperationAggregator {
    pub(super) reader: FactReader,
    query: OperationStatsQuery,
    tree: CallTree,
    operations: HashMap<InternedKey, OperationCells, RandomState>,
    /// The span counts. The operations are added at the end.
    pub(super) totals: OperationStats,
}

impl OperationAggregator {
    pub(super) fn new(query: &OperationStatsQuery) -> Self {
        Self {
            reader: FactReader::new(query),
            query: query.clone(),
            tree: CallTree::default(),
            operations: HashMap::default(),
            totals: OperationStats::default(),
        }
    }

    fn step_index(&self, time_ns: u64) -> Option<u16> {
        let offset_ns = time_ns.checked_sub(self.query.start_ns)?.checked_sub(1)?;
        let step = u16::try_from(offset_ns.checked_div(self.query.step_ns)?).ok()?;
        (step < self.query.steps).then_some(step)
    }

    /// Adds a trace. `spans` may be in any order, and may have duplicates.
    pub(super) fn add_trace(&mut self, spans: &mut [SpanFacts]) {
        allocation::checkpoint();
        spans.sort_unstable_by_key(span_order);
        let mut distinct = 0;
        for index in 0..spans.len() {
            if distinct == 0 || span_order(&spans[distinct - 1]) != span_order(&spans[index]) {
                spans[distinct] = spans[index];
                distinct += 1;
            }
        }
        let spans = &mut spans[..distinct];

        // Jaeger's samplers record their rate only in the root span, but it applies to the whole trace.
        let root = spans.iter().find(|span| span.has_threshold && span.parent_id == [0; 8]);
        if let Some(weight) = root.map(|root| root.weight) {
            spans.iter_mut().filter(|span| !span.has_threshold).for_each(|span| span.weight = weight);
        }
        let spans = &*spans;

        for span in spans {
            if self.step_index(span.start_ns).is_some() {
                self.totals.spans += 1;
                self.totals.weighted_spans = self.totals.weighted_spans.saturating_add(span.weight);
            }
        }

        self.tree.build(spans);
        for index in 0..self.tree.nodes.len() {
            self.add_node(spans, self.tree.nodes[index]);
        }
    }

    fn add_node(&mut self, spans: &[SpanFacts], node: CallNode) {
        let span = &spans[node.span];
        let (Some(role), Some(step)) = (node.role, self.step_index(span.start_ns)) else { return };
        let outcome = match (span.is_failed, node.has_failed_child) {
            (false, _) => OperationOutcome::Success,
            (true, true) => OperationOutcome::InheritedFailure,
            (true, false) => OperationOutcome::OwnFailure,
        };
        let key = InternedKey {
            process: spans[node.owner].process,
            role,
            endpoint: node.endpoint,
            name: span.name,
            fields: (!node.is_implied).then_some(span.fields),
            callee: node.callee.map(|callee| (spans[callee].process.service, spans[callee].name)),
            outcome,
            exception: if span.is_failed { node.exception } else { 0 },
        };

        let self_ns = span.duration_ns.saturating_sub(node.waiting_ns);
        let cell = OperationCell {
            step,
            bucket: bucket_index(if self.query.buckets_self_time { self_ns } else { span.duration_ns }),
            count: span.weight,
            duration_ns: span.duration_ns.saturating_mul(span.weight),
            self_ns: self_ns.saturating_mul(span.weight),
        };
        let rank = if span.is_failed { span.start_ns } else { self_ns };

        let operation = self.operations.entry(key).or_default();
        operation.example =
            operation.example.max(SpanExample { rank, trace_id: span.trace_id.0, span_id: span.id });
        if operation.cells.len() >= MIN_COMPACTED_CELLS.max(operation.cells.capacity()) {
            operation.compact();
            // The next compaction then follows at least as many new cells as it has to sort again.
            operation.cells.reserve(operation.cells.len());
        }
        operation.cells.push(cell);
    }

    pub(super) fn memory_bytes(&self) -> usize {
        let cells: usize = self.operations.values().map(|operation| operation.cells.len()).sum();
        let keys = self.operations.len() * size_of::<(OperationKey, OperationCells)>();
        self.reader.memory_bytes() + keys + cells * size_of::<OperationCell>()
    }

    /// Returns the sorted operations. Grouping them by resource first avoids most comparisons of long labels.
    pub(super) fn finish(self) -> OperationStats {
        let reader = &self.reader;
        let mut field_values = HashMap::with_hasher(RandomState::default());
        let mut by_resource: HashMap<u32, Vec<(OperationKey, OperationCells)>, RandomState> =
            HashMap::default();
        for (key, cells) in self.operations {
            let group = by_resource.entry(key.process.resource).or_default();
            let fields = field_values
                .entry(key.fields)
                .or_insert_with(|| key.fields.map(|index| reader.field_values(index)).unwrap_or_default());
            let callee = key.callee.map(|(service, endpoint)| Callee {
                service: reader.labels(service).clone(),
                endpoint: reader.string(endpoint).clone(),
            });
            let key = OperationKey {
                resource: reader.labels(key.process.resource).clone(),
                role: key.role,
                endpoint: reader.string(key.endpoint).clone(),
                name: reader.string(key.name).clone(),
                scope: reader.string(key.process.scope).clone(),
                fields: fields.clone(),
                callee,
                outcome: key.outcome,
                exception: reader.string(key.exception).clone(),
            };
            group.push((key, cells));
        }

        let mut groups: Vec<_> = by_resource.into_values().collect();
        groups.iter_mut().for_each(|group| group.sort_unstable_by(|a, b| a.0.cmp(&b.0)));
        groups.sort_unstable_by(|a, b| a[0].0.cmp(&b[0].0));
        OperationStats { operations: groups.into_iter().flatten().collect(), ..self.totals }
    }
}
