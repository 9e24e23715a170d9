//! What a trace tells: where its time went, what failed first, who called whom, and what has not come. All of it is computed
//! from the spans alone; loading them is for the API.
//!
//! A [`Reading`] has the spans as a tree, with places for those that are lost, and with clocks that agree. Answers are made
//! of it: an [`Analysis`], or the [`ServiceCalls`].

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

/// About how many bytes reading a trace takes for each of its spans, beside the spans themselves.
pub const BYTES_PER_SPAN: u64 = 512;

/// A trace, ready to be asked.
#[derive(Debug)]
pub struct Reading<'a> {
    records: &'a [SpanRecord],
    /// Those of the records, and behind them the lost ones.
    spans: Vec<Span>,
    texts: Texts,
    links: Vec<Link>,
    /// What the times of spans count from, in nanoseconds since the Unix epoch.
    epoch_ns: u64,
    /// The earliest of these times.
    start_ns: i64,
    tree: Tree,
    bonds: Vec<Bond>,
    own_ns: Vec<i64>,
}

/// Whose time a span's own time is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Own {
    /// The service's.
    Service,
    /// Nobody's: the call was on its way, or in a queue.
    Gap,
    /// That of somebody who has sent no spans.
    Outside,
}

impl<'a> Reading<'a> {
    /// Reads the spans of one trace.
    ///
    /// # Errors
    /// [`Error::Internal`] where stored bytes are no OTLP.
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

    /// A span's id, as answers have it.
    fn id(&self, span: u32) -> String {
        hex::encode(self.spans[span as usize].id)
    }

    /// The children that a span waits for.
    fn waited_for(&self, span: u32) -> impl Iterator<Item = u32> + '_ {
        let children = self.tree.children(span).iter().copied();
        children.filter(|child| self.bonds[*child as usize].is_waited_for())
    }

    /// The first span by which somebody else works for a call.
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
