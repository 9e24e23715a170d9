//! Changes fields of an encoded OTLP span without decoding the other fields.

use crate::TraceId;
use crate::codec::Writer;
use crate::protobuf::{ProtoFields, put};

const TRACE_ID: u32 = 1;
const SPAN_ID: u32 = 2;
const TRACE_STATE: u32 = 3;
const PARENT_ID: u32 = 4;
const ATTRIBUTES: u32 = 9;

/// Changes to a span. The default changes nothing.
#[derive(Clone, Debug, Default)]
pub struct SpanEdit {
    /// The new trace ID.
    pub trace_id: Option<TraceId>,
    /// The new span ID.
    pub span_id: Option<[u8; 8]>,
    /// The new trace state.
    pub trace_state: Option<String>,
    /// The new parent ID. An ID of only zeros removes the parent.
    pub parent_id: Option<[u8; 8]>,
    /// The encoded fields to append to the span's attributes.
    attributes: Vec<u8>,
}

impl SpanEdit {
    /// Adds an attribute that is an encoded `KeyValue`.
    pub fn add_encoded_attribute(&mut self, key_value: &[u8]) {
        put::bytes(ATTRIBUTES, key_value, &mut self.attributes);
    }

    /// Adds a string attribute.
    pub fn add_attribute(&mut self, key: &str, text: &str) {
        let (mut value, mut key_value) = (Vec::new(), Vec::new());
        put::bytes(1, text.as_bytes(), &mut value);
        put::bytes(1, key.as_bytes(), &mut key_value);
        put::bytes(2, &value, &mut key_value);
        self.add_encoded_attribute(&key_value);
    }

    /// Returns the maximum size of `span` after the changes.
    #[must_use]
    pub fn max_len(&self, span: &[u8]) -> usize {
        // Each field has a tag byte and a length.
        let state_len = self.trace_state.as_ref().map_or(0, |state| 1 + Writer::bytes_len(state.len()));
        let id_len = self.span_id.map_or(0, |id| 2 + id.len());
        span.len() + (2 + 16) + id_len + state_len + (2 + 8) + self.attributes.len()
    }

    /// Returns a changed copy of a validated span. Fields that were in field number order stay in that order,
    /// so a span keeps its canonical encoding.
    #[must_use]
    pub fn apply(&self, span: &[u8]) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.max_len(span));
        let mut pending = [TRACE_ID, SPAN_ID, TRACE_STATE, PARENT_ID, ATTRIBUTES].into_iter().peekable();
        let (mut fields, mut start) = (ProtoFields(span), 0);
        while let Some((number, _)) = fields.next() {
            while let Some(earlier) = pending.next_if(|edited| *edited < number) {
                self.write_field(earlier, &mut out);
            }
            let end = span.len() - fields.0.len();
            match (number, self.trace_id, &self.trace_state, self.parent_id) {
                (TRACE_ID, Some(_), ..) | (TRACE_STATE, _, Some(_), _) | (PARENT_ID, .., Some(_)) => {}
                (SPAN_ID, ..) if self.span_id.is_some() => {}
                _ => out.extend_from_slice(&span[start..end]),
            }
            start = end;
        }
        pending.for_each(|number| self.write_field(number, &mut out));
        out
    }

    fn write_field(&self, number: u32, out: &mut Vec<u8>) {
        match (number, self.trace_id, &self.trace_state, self.parent_id) {
            (TRACE_ID, Some(id), ..) => put::bytes(number, &id.0, out),
            (SPAN_ID, ..) => self.span_id.iter().for_each(|id| put::bytes(number, id, out)),
            (TRACE_STATE, _, Some(state), _) => put::bytes(number, state.as_bytes(), out),
            (PARENT_ID, .., Some(id)) if id != [0; 8] => put::bytes(number, &id, out),
            (ATTRIBUTES, ..) => out.extend_from_slice(&self.attributes),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encode(fields: &[(u32, &[u8])]) -> Vec<u8> {
        let mut span = Vec::new();
        fields.iter().for_each(|(number, bytes)| put::bytes(*number, bytes, &mut span));
        span
    }

    #[test]
    fn edits_keep_the_field_order() {
        let span = encode(&[(1, &[1; 16]), (2, &[2; 8]), (9, b"old"), (15, b"")]);
        let mut edit = SpanEdit::default();
        assert_eq!(edit.apply(&span), span);

        (edit.trace_id, edit.parent_id) = (Some(TraceId([7; 16])), Some([3; 8]));
        edit.add_encoded_attribute(b"new");
        let expected =
            encode(&[(1, &[7; 16]), (2, &[2; 8]), (4, &[3; 8]), (9, b"old"), (9, b"new"), (15, b"")]);
        assert_eq!(edit.apply(&span), expected);
        assert_eq!(edit.apply(&[]).len(), edit.max_len(&[]));

        edit.parent_id = Some([0; 8]);
        assert_eq!(edit.apply(&encode(&[(4, &[3; 8])])), encode(&[(1, &[7; 16]), (9, b"new")]));

        edit.span_id = Some([5; 8]);
        assert_eq!(edit.apply(&encode(&[(2, &[2; 8])])), encode(&[(1, &[7; 16]), (2, &[5; 8]), (9, b"new")]));
    }
}
