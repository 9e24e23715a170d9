//! The parent of each span in a trace, with the evidence for the parents that were inferred.

use std::collections::HashMap;

use tricord_model::span_edit::SpanEdit;
use tricord_model::{SpanRecord, TraceId, named_enum};

use super::capture::parent_id;
use crate::repair::INFERRED_PARENT;

/// Ends a walk along the parents, which may form a cycle in stored spans.
pub(super) const MAX_DEPTH: usize = 4096;

named_enum! {
    /// The evidence for an inferred parent, strongest first.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
    pub(super) enum EdgeReason {
        TcpSequence = "tcp_sequence",
        SyscallTraceId = "syscall_trace_id",
        RequestId = "request_id",
        /// Both spans received the same trace header.
        TraceHeader = "trace_header",
    }
}

/// Spans and their parents, by index.
pub(super) struct SpanForest {
    pub(super) spans: Vec<SpanRecord>,
    index_by_id: HashMap<[u8; 8], usize>,
    parents: Vec<Option<usize>>,
    reasons: Vec<Option<EdgeReason>>,
}

impl SpanForest {
    pub(super) fn new(spans: Vec<SpanRecord>) -> Self {
        // If spans share an ID, the first one has the children.
        let index_by_id: HashMap<[u8; 8], usize> =
            spans.iter().enumerate().rev().map(|(index, span)| (span.span_id, index)).collect();
        let parents = spans.iter().map(|span| index_by_id.get(&parent_id(span)?).copied()).collect();
        Self { reasons: vec![None; spans.len()], spans, index_by_id, parents }
    }

    pub(super) fn find(&self, id: [u8; 8]) -> Option<usize> {
        self.index_by_id.get(&id).copied()
    }

    pub(super) fn parent(&self, index: usize) -> Option<usize> {
        self.parents[index]
    }

    /// Returns `index` and then its ancestors.
    pub(super) fn path_to_root(&self, index: usize) -> impl Iterator<Item = usize> {
        std::iter::successors(Some(index), move |index| self.parents[*index]).take(MAX_DEPTH)
    }

    /// Changes the parent of `child`, unless that could create a cycle.
    pub(super) fn attach(&mut self, child: usize, parent: usize, reason: EdgeReason) {
        let child_id = self.spans[child].span_id;
        let reaches_root = self
            .path_to_root(parent)
            .take_while(|index| self.spans[*index].span_id != child_id)
            .any(|index| self.parents[index].is_none());
        if reaches_root && self.parents[child] != Some(parent) {
            (self.parents[child], self.reasons[child]) = (Some(parent), Some(reason));
        }
    }

    /// Writes `trace_id` and the inferred parents to the spans.
    pub(super) fn into_spans(mut self, trace_id: TraceId) -> Vec<SpanRecord> {
        for (index, (parent, reason)) in self.parents.into_iter().zip(self.reasons).enumerate() {
            let mut edit = SpanEdit::default();
            if let (Some(parent), Some(reason)) = (parent, reason) {
                edit.parent_id = Some(self.spans[parent].span_id);
                edit.add_attribute(INFERRED_PARENT, reason.as_str());
            }
            let span = &mut self.spans[index];
            if reason.is_some() || span.trace_id != trace_id {
                edit.trace_id = Some(trace_id);
                span.span = edit.apply(&span.span).into();
                span.trace_id = trace_id;
            }
        }
        self.spans
    }
}
