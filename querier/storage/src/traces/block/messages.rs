//! The messages of a block: what all of them have under a name becomes a column.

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

/// The code of a span's status that says it has failed.
const FAILED: u64 = 2;
/// A span mostly has fewer texts.
const TEXTS: usize = 16;

/// Messages in the order of their spans.
#[derive(Default)]
pub(super) struct Messages<'a> {
    all: Vec<Message<'a>>,
    names: Names<'a>,
    /// Texts by the numbers of their names.
    texts: Vec<(u32, Text<'a>)>,
    made: String,
}

struct Message<'a> {
    texts: Range<usize>,
    parent: &'a [u8],
    /// What it has beside texts, or all of it.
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
        // Without texts it would be taken for a whole one.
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

    /// The parent that a span names; empty where it is a root.
    pub(super) fn parent(&self, of: u32) -> &'a [u8] {
        self.all[of as usize].parent
    }

    /// The spans that have failed.
    pub(super) fn failed(&self) -> Vec<u32> {
        (0..).zip(&self.all).filter(|(_, message)| message.has_failed).map(|(at, _)| at).collect()
    }

    /// Appends them in some order.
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

/// Names by their numbers.
#[derive(Default)]
struct Names<'a> {
    all: Vec<Name<'a>>,
    numbers: HashMap<Name<'a>, u32, RandomState>,
    /// Which name came last after each: mostly it does so again.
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
