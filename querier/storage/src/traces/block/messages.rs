//! Splits the span messages of a block into one column per field or attribute.

use std::collections::HashMap;
use std::ops::Range;

use foldhash::fast::RandomState;
use tricord_model::SpanRecord;
use tricord_model::codec::Writer;
use tricord_model::protobuf::Fields;

use super::filter::Builder;
use super::message::{self, Name, Parts, Text, column};
use crate::columns::frame_builder::FrameBuilder;
use crate::columns::metadata;

/// The OTLP status code for errors.
const FAILED: u64 = 2;
/// Preallocation estimate. Most spans have fewer column values.
const TEXTS: usize = 16;

/// The decomposed spans of a block, in input order.
#[derive(Default)]
pub(super) struct Messages<'a> {
    all: Vec<Message<'a>>,
    names: Names<'a>,
    /// The column values of all rows, each with the ID of its column name.
    texts: Vec<(u32, Text<'a>)>,
    made: String,
}

struct Message<'a> {
    texts: Range<usize>,
    parent: &'a [u8],
    /// The fields that are not in columns, or the entire message if it is stored verbatim.
    rest: &'a [u8],
    is_whole: bool,
    has_failed: bool,
}

impl<'a> Messages<'a> {
    pub(super) fn of(spans: &[&'a SpanRecord]) -> Self {
        let mut messages = Self {
            all: Vec::with_capacity(spans.len()),
            texts: Vec::with_capacity(spans.len() * TEXTS),
            ..Self::default()
        };
        let mut parts = Parts::default();
        spans.iter().for_each(|span| messages.push(span, &mut parts));
        messages
    }

    fn push(&mut self, span: &'a SpanRecord, parts: &mut Parts<'a>) {
        message::split(span, parts, &mut self.made);
        let is_plain = parts.parent.is_empty() || parts.parent.len() == 8;
        // Readers treat a row with a remainder but no column values as verbatim, so it must be stored that
        // way.
        let is_whole = !parts.is_exact || !is_plain || (parts.pairs.is_empty() && !parts.rest.is_empty());
        let start = self.texts.len();
        let mut has_failed = false;
        if is_whole {
            let says_so = |status| Fields(status).any(|(field, code)| field == 3 && code.number() == FAILED);
            has_failed = Fields(&span.span).any(|(field, status)| field == 15 && says_so(status.bytes()));
        } else {
            for (name, text) in parts.pairs.drain(..) {
                has_failed |= name.0 == column::CODE.as_bytes()[0] && text.shown(&self.made) == "2";
                self.texts.push((self.names.number(name), text));
            }
        }
        self.all.push(Message {
            texts: start..self.texts.len(),
            parent: parts.parent,
            rest: if is_whole { &span.span } else { parts.rest },
            is_whole,
            has_failed,
        });
    }

    /// Returns a span's parent ID, which is empty for a root span.
    pub(super) fn parent(&self, of: u32) -> &'a [u8] {
        self.all[of as usize].parent
    }

    /// Returns the indexes of the spans with error status.
    pub(super) fn failed(&self) -> Vec<u32> {
        (0..).zip(&self.all).filter(|(_, message)| message.has_failed).map(|(at, _)| at).collect()
    }

    /// Appends the remainders and columns to `out` in the given row order, and adds the attributes to
    /// `filter`.
    pub(super) fn write(&self, order: &[u32], filter: &mut Builder, out: &mut Vec<u8>) {
        let rows = || order.iter().map(|at| &self.all[*at as usize]);
        if rows().any(|message| message.is_whole) {
            filter.give_up();
        }
        let (mut content, mut lens) = (FrameBuilder::default(), Vec::with_capacity(order.len()));
        rows().for_each(|message| Writer::new(&mut lens).u64(message.rest.len() as u64));
        content.writer().bytes(&lens);
        rows().for_each(|message| content.bytes.extend_from_slice(message.rest));
        content.write(out);
        let texts: Vec<(u32, &str)> =
            self.texts.iter().map(|(name, text)| (*name, text.shown(&self.made))).collect();
        let rows: Vec<&[(u32, &str)]> = rows().map(|message| &texts[message.texts.clone()]).collect();
        let names: Vec<String> =
            self.names.all.iter().map(|(kind, key)| format!("{}{key}", char::from(*kind))).collect();
        metadata::write(&names, &rows, out, &mut |name, texts| match self.names.all[name] {
            (column::TEXT, key) => filter.add_texts(key, texts),
            (column::OTHER, key) => filter.add(key, None),
            _ => {}
        });
    }
}

/// Assigns IDs to column names.
#[derive(Default)]
struct Names<'a> {
    all: Vec<Name<'a>>,
    numbers: HashMap<Name<'a>, u32, RandomState>,
    /// For each name, the name that last followed it. Spans mostly repeat the same order, so this avoids a
    /// hash lookup.
    next: Vec<u32>,
    last: usize,
}

impl<'a> Names<'a> {
    fn number(&mut self, name: Name<'a>) -> u32 {
        let next = self.next.get(self.last).copied().unwrap_or(0);
        let number = if self.all.get(next as usize) == Some(&name) {
            next
        } else {
            let number = *self.numbers.entry(name).or_insert_with(|| {
                self.all.push(name);
                self.next.push(0);
                self.all.len() as u32 - 1
            });
            self.next[self.last] = number;
            number
        };
        self.last = number as usize;
        number
    }
}
