//! Error analysis: the chain of errors from the main span down to the span that failed first, and all
//! failures that no descendant's failure explains.

use std::collections::HashMap;

use foldhash::fast::RandomState;
use serde::Serialize;
use tricord_proxy_engine::Error;

use super::Reading;
use super::message::Message;
use super::shown::{Limit, SpanLine};
use super::spans::Text;
use super::waits::Bond;

/// The failed spans of a trace, by index.
#[derive(Debug, Default)]
pub(super) struct Found {
    /// The path from the main span, or its topmost failed descendant, to the span that failed first. Includes
    /// lost spans between failed spans.
    pub(super) chain: Vec<u32>,
    /// Failures that no descendant explains, grouped by operation and ordered by failure time. Each entry is
    /// the first span of the operation and the number of its failed spans.
    pub(super) origins: Vec<(u32, u32)>,
}

/// The closest failure at or below a span. The derived order breaks ties in favor of the earliest failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Nearest {
    /// Number of tree levels between the span and the failure.
    levels: u32,
    at_ns: i64,
}

pub(super) fn find(reading: &Reading<'_>) -> Found {
    let (mut nearest, mut origins) = (vec![None; reading.spans.len()], Vec::new());
    for at in reading.tree.order.iter().rev().copied() {
        let below = cause(reading, &nearest, at).map(|(nearest, _)| nearest);
        let span = &reading.spans[at as usize];
        if span.is_failed() && below.is_none() {
            origins.push(at);
        }
        nearest[at as usize] = match span.is_failed() {
            true => Some(Nearest { levels: 0, at_ns: span.end_ns }),
            false => below.map(|below| Nearest { levels: below.levels + 1, ..below }),
        };
    }
    Found { chain: chain(reading, &nearest), origins: merged(reading, origins) }
}

/// Returns the child that most likely caused `span` to fail: a failed child, or else the child with the
/// closest failed descendant. Only children that `span` waited for until their end are candidates.
fn cause(reading: &Reading<'_>, nearest: &[Option<Nearest>], span: u32) -> Option<(Nearest, u32)> {
    let children = reading.tree.children(span).iter().copied();
    let waited_for = children.filter(|child| reading.bonds[*child as usize] == Bond::Waited);
    waited_for.filter_map(|child| Some((nearest[child as usize]?, child))).min()
}

fn chain(reading: &Reading<'_>, nearest: &[Option<Nearest>]) -> Vec<u32> {
    let (mut chain, mut next) = (Vec::new(), reading.tree.tops.first().copied());
    while let Some(at) = next {
        let span = &reading.spans[at as usize];
        if span.is_failed() || span.is_lost {
            chain.push(at);
        }
        next = cause(reading, nearest, at).map(|(_, child)| child);
    }
    let is_failed = |at: &u32| reading.spans[*at as usize].is_failed();
    chain.truncate(chain.iter().rposition(is_failed).map_or(0, |last| last + 1));
    chain.drain(..chain.iter().position(is_failed).unwrap_or(0));
    chain
}

/// Groups failed spans by service and name. Returns the earliest span and the size of each group.
fn merged(reading: &Reading<'_>, mut origins: Vec<u32>) -> Vec<(u32, u32)> {
    origins.sort_by_key(|at| (reading.spans[*at as usize].end_ns, *at));
    let mut places: HashMap<(Text, Text), usize, RandomState> = HashMap::default();
    let mut merged: Vec<(u32, u32)> = Vec::new();
    for at in origins {
        let span = &reading.spans[at as usize];
        let place = *places.entry((span.service, span.name)).or_insert(merged.len());
        match merged.get_mut(place) {
            Some((_, count)) => *count += 1,
            None => merged.push((at, 1)),
        }
    }
    merged
}

/// The `error_chain` and `failures` fields of the response.
#[derive(Debug, Serialize)]
pub(super) struct Failures {
    error_chain: Vec<Failure>,
    failures: Vec<FailedOperation>,
}

#[derive(Debug, Serialize)]
struct Failure {
    #[serde(flatten)]
    span: SpanLine,
    #[serde(flatten)]
    message: Message,
}

/// An operation with failed spans: their count and the first to fail.
#[derive(Debug, Serialize)]
struct FailedOperation {
    count: u32,
    first: Failure,
}

impl Failures {
    /// Builds the report.
    ///
    /// # Errors
    /// [`Error::Internal`] if a stored span is not valid OTLP.
    pub(super) fn new(reading: &Reading<'_>, limit: &Limit) -> Result<Self, Error> {
        let Found { mut chain, origins } = find(reading);
        let failure = |at: u32| {
            let message = reading.records.get(at as usize).map(Message::of).transpose()?.unwrap_or_default();
            Ok(Failure { span: reading.line(at), message })
        };
        // Truncate from the top, because the root cause is at the end of the chain.
        chain.reverse();
        let chain = limit.of(chain).into_iter().rev();
        let operation = |(at, count)| Ok(FailedOperation { count, first: failure(at)? });
        Ok(Self {
            error_chain: chain.map(failure).collect::<Result<_, Error>>()?,
            failures: limit.of(origins).into_iter().map(operation).collect::<Result<_, Error>>()?,
        })
    }
}
