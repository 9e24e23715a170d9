//! Reduces a trace to the spans through which work enters or leaves a service, and relates them to each other.
//!
//! Middleware, DNS lookups and other internal spans are transparent: their time and their failures belong to the
//! enclosing request or call. If one call is recorded by nested libraries, only the innermost span that names
//! its peer is kept. The exception is a statement: the handshakes and transport calls inside it are transparent.

use tricord_fragment::operation_stats::OperationRole;
use tricord_traceql::value::Kind;

use super::span_facts::{SpanFacts, StringId};

/// A request, message or call of a trace.
#[derive(Clone, Copy, Debug)]
pub(super) struct CallNode {
    /// The index of the span.
    pub(super) span: usize,
    /// `None` if a nested span describes the same call.
    pub(super) role: Option<OperationRole>,
    /// The node that started this node.
    parent: Option<usize>,
    /// The name of the request or message that the span is part of.
    pub(super) endpoint: StringId,
    /// The index of the span that received the call or message.
    pub(super) callee: Option<usize>,
    /// Whether the caller recorded no span for the call, so that `span` is the callee's span.
    pub(super) is_implied: bool,
    pub(super) exception: StringId,
    pub(super) has_failed_child: bool,
    /// The time in which the span waited for its calls or its callee.
    pub(super) waiting_ns: u64,
    /// The end of the latest call that `waiting_ns` includes.
    waiting_until_ns: u64,
    /// The span whose process made the call. It differs from `span` only if the call is implied.
    pub(super) owner: usize,
}

/// The nodes of one trace. The buffers are reused for the next trace.
#[derive(Default)]
pub(super) struct CallTree {
    pub(super) nodes: Vec<CallNode>,
    /// The parent and the index of each span, sorted. Spans without a known parent come first.
    edges: Vec<(Option<usize>, usize)>,
    /// The spans that remain to be visited, each with its parent span and its closest enclosing node.
    pending: Vec<(usize, Option<usize>, Option<usize>)>,
    /// The start time and the index of each node.
    order: Vec<(u64, usize)>,
}

/// Returns the order of spans that [`CallTree::build`] requires.
pub(super) fn span_order(span: &SpanFacts) -> impl Ord + use<> {
    (span.id, span.kind == Kind::Server, span.start_ns, span.duration_ns, span.is_failed)
}

/// Returns the parent of a span. In Zipkin's model, a server span has the ID of the client span that called it.
fn find_parent(spans: &[SpanFacts], index: usize) -> Option<usize> {
    let span = &spans[index];
    if span.kind == Kind::Server && index > 0 && spans[index - 1].id == span.id {
        return Some(index - 1);
    }

    let last = spans.partition_point(|other| other.id <= span.parent_id).checked_sub(1)?;
    (span.parent_id != [0; 8] && spans[last].id == span.parent_id && last != index).then_some(last)
}

impl CallTree {
    /// Builds the nodes of a trace whose spans are sorted by [`span_order`]. Spans in a cycle are omitted.
    pub(super) fn build(&mut self, spans: &[SpanFacts]) {
        self.nodes.clear();
        self.edges.clear();
        self.edges.extend((0..spans.len()).map(|index| (find_parent(spans, index), index)));
        self.edges.sort_unstable();

        self.push_children(None, None);
        while let Some((index, parent, enclosing)) = self.pending.pop() {
            let node = self.visit(spans, index, parent, enclosing);
            self.push_children(Some(index), node);
        }
        self.add_waiting_times(spans);
    }

    fn push_children(&mut self, parent: Option<usize>, enclosing: Option<usize>) {
        let first = self.edges.partition_point(|(other, _)| *other < parent);
        let children = self.edges[first..].iter().take_while(|(other, _)| *other == parent);
        self.pending.extend(children.map(|(_, child)| (*child, parent, enclosing)));
    }

    fn role_of(&self, node: Option<usize>) -> Option<OperationRole> {
        self.nodes[node?].role
    }

    /// Returns the role of a span, or `None` if it is transparent.
    fn classify(
        &self,
        spans: &[SpanFacts],
        index: usize,
        parent: Option<usize>,
        enclosing: Option<usize>,
    ) -> Option<OperationRole> {
        let span = &spans[index];
        let is_remote = parent.is_some_and(|parent| spans[parent].process.service != span.process.service);
        let is_in_request = self.role_of(enclosing).is_some_and(OperationRole::is_inbound) && !is_remote;
        let is_in_call = enclosing.is_some() && !is_in_request && !is_remote;

        let outer_statement = enclosing.map_or(0, |node| spans[self.nodes[node].span].statement);
        let is_part_of_statement = is_in_call && outer_statement != 0 && outer_statement != span.statement;

        match span.kind {
            Kind::Client if is_part_of_statement => None,
            Kind::Consumer => Some(OperationRole::Consume),
            Kind::Producer => Some(OperationRole::Produce),
            Kind::Server => (!is_in_request).then_some(OperationRole::Serve),
            Kind::Client => (span.has_peer || !is_in_call).then_some(OperationRole::Call),
            _ => (is_remote || span.parent_id == [0; 8]).then_some(OperationRole::Serve),
        }
    }

    /// Adds the node of a span, if it has one, and returns the node that encloses the span's children.
    fn visit(
        &mut self,
        spans: &[SpanFacts],
        index: usize,
        parent: Option<usize>,
        enclosing: Option<usize>,
    ) -> Option<usize> {
        let span = &spans[index];
        let Some(role) = self.classify(spans, index, parent, enclosing) else {
            if let Some(node) = enclosing.map(|node| &mut self.nodes[node]).filter(|node| node.exception == 0)
            {
                node.exception = span.exception;
            }
            return enclosing;
        };

        let mut node = CallNode {
            span: index,
            role: Some(role),
            parent: enclosing,
            endpoint: if role.is_inbound() { span.name } else { 0 },
            callee: None,
            is_implied: false,
            exception: span.exception,
            has_failed_child: false,
            waiting_ns: 0,
            waiting_until_ns: span.start_ns,
            owner: index,
        };
        if let Some(outer_index) = enclosing {
            let outer = self.nodes[outer_index];
            let is_outer_inbound = outer.role.is_some_and(OperationRole::is_inbound);
            let is_local = spans[outer.span].process.service == span.process.service;

            if role == OperationRole::Serve && is_outer_inbound {
                let endpoint = outer.endpoint;
                let call = CallNode { role: Some(OperationRole::Call), endpoint, owner: outer.span, ..node };
                self.nodes.push(CallNode { callee: Some(index), is_implied: true, exception: 0, ..call });
                node.parent = Some(self.nodes.len() - 1);
            } else if role.is_inbound() && !is_outer_inbound {
                self.nodes[outer_index].callee.get_or_insert(index);
            } else if !role.is_inbound() && is_local {
                node.endpoint = outer.endpoint;
                if matches!(outer.role, Some(OperationRole::Call) | None) {
                    self.nodes[outer_index].role = None;
                    node.parent = outer.parent;
                }
            }
        }

        self.nodes.push(node);
        Some(self.nodes.len() - 1)
    }

    /// Adds the time and the failure of each node to its parent. Parallel calls count once.
    fn add_waiting_times(&mut self, spans: &[SpanFacts]) {
        self.order.clear();
        self.order
            .extend(self.nodes.iter().enumerate().map(|(index, node)| (spans[node.span].start_ns, index)));
        self.order.sort_unstable();

        for (_, index) in &self.order {
            let node = self.nodes[*index];
            let is_awaited = node.role.is_some_and(|role| role != OperationRole::Consume);
            let Some(parent) = node.parent.filter(|_| is_awaited) else { continue };
            let parent = &mut self.nodes[parent];
            let span = &spans[node.span];
            parent.has_failed_child |= span.is_failed;

            if node.role == Some(OperationRole::Serve) {
                // The callee has another clock, so only its duration is comparable.
                parent.waiting_ns = parent.waiting_ns.max(span.duration_ns);
            } else {
                let outer = &spans[parent.span];
                let outer_end_ns = outer.start_ns.saturating_add(outer.duration_ns);
                let end_ns = span.start_ns.saturating_add(span.duration_ns).min(outer_end_ns);
                let added_ns = end_ns.saturating_sub(span.start_ns.max(parent.waiting_until_ns));
                parent.waiting_ns = parent.waiting_ns.saturating_add(added_ns);
                parent.waiting_until_ns = parent.waiting_until_ns.max(end_ns);
            }
        }
    }
}
