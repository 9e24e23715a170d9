//! Trace analysis: where a trace spent its time, what failed first, which services called each other, and
//! which spans never arrived. The analysis is computed only from the spans, which the API handler loads.
//!
//! [`TraceAnalyzer`] arranges the spans in a tree, adds placeholders for lost spans (parents that are
//! referenced but never arrived) and corrects clock skew. Two reports are built from it: [`TraceAnalysis`]
//! and [`ServiceCalls`]. Throughout this module, a `u32` identifies a span by its index in the analyzer's
//! span list.

mod answer;
mod calls;
mod clocks;
mod cover;
mod errors;
mod gaps;
mod marks;
mod message;
mod own_time;
mod path;
mod shown;
mod spans;
#[cfg(test)]
mod tests;
mod tree;
mod waits;

use tricord_model::SpanRecord;
use tricord_proxy_engine::Error;
use tricord_traceql::value::Kind;

use clocks::Clocks;
use spans::{Link, Span, Spans, Texts};
use tree::Tree;
use waits::Bond;

pub use answer::Analysis;
pub use calls::ServiceCalls;
pub use shown::Limit;

/// Approximate memory that the analysis needs per span, in addition to the stored span.
pub const BYTES_PER_SPAN: u64 = 512;

/// A trace prepared for analysis: the span tree with clock skew corrected.
#[derive(Debug)]
pub struct Reading<'a> {
    records: &'a [SpanRecord],
    /// One span per record, in the same order, followed by the placeholders for lost spans.
    spans: Vec<Span>,
    texts: Texts,
    links: Vec<Link>,
    /// The zero point of all span times, in nanoseconds since the Unix epoch.
    epoch_ns: u64,
    /// The earliest span start after skew correction, relative to `epoch_ns`.
    start_ns: i64,
    tree: Tree,
    bonds: Vec<Bond>,
    own_ns: Vec<i64>,
}

/// What a span's self time is attributed to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Own {
    /// The span's service.
    Service,
    /// No service: the call was in transit or queued.
    Gap,
    /// An external system that sends no spans.
    Outside,
}

impl<'a> Reading<'a> {
    /// Decodes the spans of one trace and prepares them for analysis.
    ///
    /// # Errors
    /// [`Error::Internal`] if a stored span is not valid OTLP.
    pub fn new(records: &'a [SpanRecord]) -> Result<Self, Error> {
        let Spans { all: mut spans, heads, texts, links, epoch_ns } = Spans::read(records)?;
        let mut tree = Tree::new(&mut spans, &heads);
        let mut clocks = Clocks::default();
        if spans.len() > records.len() {
            clocks = clocks::clocks(&spans, &tree);
            let mut aligned = spans.clone();
            clocks::align(&mut aligned, &tree, &clocks);
            tree = tree.with_lost_placed(&aligned);
        }
        clocks::align(&mut spans, &tree, &clocks);
        let bonds = waits::bonds(&spans, &tree);
        let start_ns = spans.iter().map(|span| span.start_ns).min().unwrap_or(0);
        let own_ns = Vec::new();
        let mut reading = Self { records, spans, texts, links, epoch_ns, start_ns, tree, bonds, own_ns };
        reading.own_ns = own_time::own_times(&reading);
        Ok(reading)
    }

    fn id(&self, span: u32) -> String {
        hex::encode(self.spans[span as usize].id)
    }

    /// Returns the children that `span` waits for.
    fn waited_for(&self, span: u32) -> impl Iterator<Item = u32> + '_ {
        let children = self.tree.children(span).iter().copied();
        children.filter(|child| self.bonds[*child as usize].is_waited_for())
    }

    /// Returns the first child of `call` that runs on the called side.
    fn other_side(&self, call: u32) -> Option<&Span> {
        let caller = &self.spans[call as usize];
        let children = self.tree.children(call).iter().map(|child| &self.spans[*child as usize]);
        children.into_iter().find(|child| child.is_called_by(caller))
    }

    fn owner(&self, span: u32) -> Own {
        let caller = &self.spans[span as usize];
        match caller.kind {
            Kind::Client if self.other_side(span).is_some_and(|called| !called.is_lost) => Own::Gap,
            Kind::Client | Kind::Producer => Own::Outside,
            _ => Own::Service,
        }
    }
}
