//! Error analysis: the chain of errors from the main span down to the span that failed first, and all
//! failures that were not caused by a failed descendant.

use std::collections::HashMap;

use foldhash::fast::RandomState;
use tricord_api::types::trace_analysis::{FailedOperation, FailedSpan, FailureReport};
use tricord_engine::Error;

use super::TraceAnalyzer;
use super::error_message::decode_error_message;
use super::parent_relation::ParentRelation;
use super::spans::StringId;
use super::summary::ListLimit;
use crate::source_links::{SourceLinkOverride, link_span};

/// The failed spans of a trace, by index.
#[derive(Debug, Default)]
pub(super) struct ErrorAnalysis {
    /// The path from the main span, or its topmost failed descendant, to the span that failed first. Includes
    /// lost spans between failed spans.
    pub(super) chain: Vec<u32>,
    /// Failures that were not caused by a failed descendant, grouped by operation and ordered by failure
    /// time. Each entry holds the operation's first failed span and its number of failed spans.
    pub(super) origins: Vec<(u32, u32)>,
}

/// The closest failure at or below a span. The derived order breaks ties in favor of the earliest failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct NearestFailure {
    /// Number of tree levels between the span and the failure.
    levels: u32,
    failed_at_ns: i64,
}

pub(super) fn analyze_errors(analyzer: &TraceAnalyzer<'_>) -> ErrorAnalysis {
    let (nearest, origins) = find_origins(analyzer);
    ErrorAnalysis {
        chain: build_error_chain(analyzer, &nearest),
        origins: group_by_operation(analyzer, origins),
    }
}

/// Returns the nearest failure of every span, and the failed spans that no descendant's failure explains.
fn find_origins(analyzer: &TraceAnalyzer<'_>) -> (Vec<Option<NearestFailure>>, Vec<u32>) {
    let (mut nearest, mut origins) = (vec![None; analyzer.spans.len()], Vec::new());
    for index in analyzer.tree.order.iter().rev().copied() {
        let below = find_cause(analyzer, &nearest, index).map(|(nearest, _)| nearest);
        let span = &analyzer.spans[index as usize];
        if span.is_failed() && below.is_none() {
            origins.push(index);
        }
        nearest[index as usize] = if span.is_failed() {
            Some(NearestFailure { levels: 0, failed_at_ns: span.end_ns })
        } else {
            below.map(|below| NearestFailure { levels: below.levels + 1, ..below })
        };
    }
    (nearest, origins)
}

/// Returns the child that most likely caused `span` to fail: a failed child, or else the child with the
/// closest failed descendant. A child is a candidate only if `span` waited for it to finish.
fn find_cause(
    analyzer: &TraceAnalyzer<'_>,
    nearest: &[Option<NearestFailure>],
    span: u32,
) -> Option<(NearestFailure, u32)> {
    let children = analyzer.tree.children(span).iter().copied();
    let awaited = children.filter(|child| analyzer.relations[*child as usize] == ParentRelation::Awaited);
    awaited.filter_map(|child| Some((nearest[child as usize]?, child))).min()
}

fn build_error_chain(analyzer: &TraceAnalyzer<'_>, nearest: &[Option<NearestFailure>]) -> Vec<u32> {
    let (mut chain, mut next) = (Vec::new(), analyzer.tree.roots.first().copied());
    while let Some(index) = next {
        let span = &analyzer.spans[index as usize];
        if span.is_failed() || span.is_lost {
            chain.push(index);
        }
        next = find_cause(analyzer, nearest, index).map(|(_, child)| child);
    }
    let is_failed = |index: &u32| analyzer.spans[*index as usize].is_failed();
    chain.truncate(chain.iter().rposition(is_failed).map_or(0, |last| last + 1));
    chain.drain(..chain.iter().position(is_failed).unwrap_or(0));
    chain
}

/// Groups failed spans by service and name. Returns the earliest span and the size of each group.
fn group_by_operation(analyzer: &TraceAnalyzer<'_>, mut origins: Vec<u32>) -> Vec<(u32, u32)> {
    origins.sort_by_key(|index| (analyzer.spans[*index as usize].end_ns, *index));
    let mut group_indexes: HashMap<(StringId, StringId), usize, RandomState> = HashMap::default();
    let mut groups: Vec<(u32, u32)> = Vec::new();
    for index in origins {
        let span = &analyzer.spans[index as usize];
        let group_index = *group_indexes.entry((span.service, span.name)).or_insert(groups.len());
        match groups.get_mut(group_index) {
            Some((_, count)) => *count += 1,
            None => groups.push((index, 1)),
        }
    }
    groups
}

/// Builds the report.
///
/// # Errors
/// [`Error::Internal`] if a stored span is not valid OTLP.
pub(super) fn summarize_failures(
    analyzer: &TraceAnalyzer<'_>,
    limit: &ListLimit,
    overrides: &[SourceLinkOverride],
) -> Result<FailureReport, Error> {
    let ErrorAnalysis { mut chain, origins } = analyze_errors(analyzer);
    let failure = |index: u32| {
        let record = analyzer.records.get(index as usize);
        let source_links =
            record.map(|record| link_span(&record.resource, &record.span, overrides)).unwrap_or_default();
        let message = record.map(decode_error_message).transpose()?.unwrap_or_default();
        Ok(FailedSpan { span: analyzer.summarize_span(index), message, source_links })
    };
    // Truncate from the top, because the root cause is at the end of the chain.
    chain.reverse();
    let chain = limit.truncate(chain).into_iter().rev();
    let operation = |(index, count)| Ok(FailedOperation { count, first: failure(index)? });
    Ok(FailureReport {
        error_chain: chain.map(failure).collect::<Result<_, Error>>()?,
        failures: limit.truncate(origins).into_iter().map(operation).collect::<Result<_, Error>>()?,
    })
}
