//! Finds the attribute values that distinguish a selection of spans or log lines from a baseline.
//!
//! The **scope** is the data being compared, and the **selection** is a part of it. The **baseline** is the
//! scope in the baseline's time range, without the selection. Neither query language can negate an arbitrary
//! query, so the data nodes count the values of the scope and of the selection, and the baseline is the
//! difference. If the selection is one span filter and the time ranges are equal, one scan counts both sides.
//!
//! The counts are per attribute, so they only suggest which values occur together. A query for the combination
//! confirms it before the values are reported as one finding.

mod counts;
mod logs;
mod scoring;
mod source;
mod spans;

use tricord_api::types::compare::{CompareFinding, CompareReport, ComparedValue, PopulationSummary};
use tricord_engine::Error;
use tricord_model::time_units::DAY_MS;

use crate::QueryLanguage;
use crate::period::Period;
use crate::session::CorrelationSession;
use counts::AttributeCounts;
use scoring::Candidate;
use source::{Population, Source};

const MAX_RANGE_DAYS: i64 = 31;
/// The maximum number of combinations of values that one request checks. Each takes up to three queries.
const MAX_COMBINATION_CHECKS: usize = 30;

/// The kind of data to compare.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signal {
    /// Spans, selected with TraceQL.
    Traces,
    /// Log lines, selected with LogQL.
    Logs,
}

/// The parameters of a comparison.
#[derive(Clone, Debug)]
pub struct CompareRequest {
    /// The kind of data to compare.
    pub signal: Signal,
    /// The query for the data to explain.
    pub selection: String,
    /// A query that restricts both the selection and the baseline.
    pub scope: Option<String>,
    /// The time range of the selection.
    pub period: Period,
    /// The time range of the baseline. Defaults to `period`.
    pub baseline_period: Option<Period>,
    /// The maximum number of findings.
    pub limit: usize,
}

/// Compares a selection with its baseline.
///
/// # Errors
/// [`Error::BadData`] if a query or time range is invalid. Also fails if a query fails.
#[tricord_runtime::boxed_future]
pub async fn compare(
    session: &CorrelationSession<'_>,
    request: &CompareRequest,
) -> Result<CompareReport, Error> {
    let (period, baseline_period) = (request.period, request.baseline_period.unwrap_or(request.period));
    if period.duration_ms().max(baseline_period.duration_ms()) > MAX_RANGE_DAYS * DAY_MS {
        return Err(Error::BadData(format!("a time range is longer than {MAX_RANGE_DAYS} days; shorten it")));
    }
    let source = Source::new(session, request).await?;
    let comparison = Comparison { session, source, period, baseline_period };
    let (mut selection, baseline) = comparison.count_values().await?;
    session.report_federation_warnings();

    let source = &comparison.source;
    for (name, counts) in [("selection", &selection), ("baseline", &baseline)] {
        if counts.total == 0 {
            session.warn(format!("nothing to compare: the {name} is empty"));
        }
    }
    let ignored = selection.attributes.iter().filter(|(name, values)| source.is_filtered_on(name, values));
    let ignored_attributes: Vec<String> = ignored.map(|(name, _)| name.clone()).collect();
    selection.attributes.retain(|name, _| !ignored_attributes.contains(name));
    let candidates = scoring::rank(&selection, &baseline, request.signal);
    let findings = comparison.build_findings(candidates, request.limit).await?;
    let summarize = |population: Population, total: u64, period: Period| PopulationSummary {
        query: source.query(population, &[]),
        total,
        period,
    };
    Ok(CompareReport {
        language: match request.signal {
            Signal::Traces => QueryLanguage::Traceql,
            Signal::Logs => QueryLanguage::Logql,
        },
        selection: summarize(Population::Selection, selection.total, period),
        baseline: summarize(Population::Scope, baseline.total, baseline_period),
        ignored_attributes,
        findings,
    })
}

/// The queries of one comparison.
struct Comparison<'a> {
    session: &'a CorrelationSession<'a>,
    source: Source,
    period: Period,
    baseline_period: Period,
}

impl Comparison<'_> {
    /// Returns the time range in which the selection must be subtracted from the scope.
    fn overlap(&self) -> Option<Period> {
        let start_ms = self.period.start_ms.max(self.baseline_period.start_ms);
        let end_ms = self.period.end_ms.min(self.baseline_period.end_ms);
        (start_ms < end_ms).then_some(Period { start_ms, end_ms })
    }

    /// Returns the counts of the selection and of the baseline.
    async fn count_values(&self) -> Result<(AttributeCounts, AttributeCounts), Error> {
        let Self { session, source, .. } = self;
        if let Source::Spans(source) = source
            && self.period == self.baseline_period
            && let Some(query) = source.both_sides_query()
        {
            return spans::count_both_sides(session, query, self.period).await;
        }

        let selection = source.count_values(session, Population::Selection, self.period).await?;
        let mut baseline = source.count_values(session, Population::Scope, self.baseline_period).await?;
        match self.overlap() {
            Some(overlap) if overlap == self.period => baseline.subtract(&selection),
            Some(overlap) => {
                baseline.subtract(&source.count_values(session, Population::Selection, overlap).await?)
            }
            None => {}
        }
        Ok((selection, baseline))
    }

    /// Returns whether `leader` and `others`, which have equal counts, occur on the same spans or lines.
    async fn is_one_finding(&self, leader: &Candidate, others: &[Candidate]) -> Result<bool, Error> {
        let Self { session, source, .. } = self;
        let all: Vec<&Candidate> = others.iter().chain([leader]).collect();

        // If the scope contains the entire selection, a check of the scope covers both sides.
        if leader.baseline_count > 0 && self.overlap() == Some(self.period) {
            let in_scope = source.count(session, Population::Scope, &all, self.baseline_period).await?;
            return Ok(in_scope >= leader.selection_count + leader.baseline_count);
        }

        let selected = source.count(session, Population::Selection, &all, self.period).await?;
        if selected < leader.selection_count {
            return Ok(false);
        }
        if leader.baseline_count == 0 {
            return Ok(true);
        }
        let in_scope = source.count(session, Population::Scope, &all, self.baseline_period).await?;
        let excluded = match self.overlap() {
            Some(overlap) => source.count(session, Population::Selection, &all, overlap).await?,
            None => 0,
        };
        Ok(in_scope.saturating_sub(excluded) >= leader.baseline_count)
    }

    /// Converts the best candidates to findings, and merges the candidates that always occur together.
    async fn build_findings(
        &self,
        mut candidates: Vec<Candidate>,
        limit: usize,
    ) -> Result<Vec<CompareFinding>, Error> {
        let (mut findings, mut checks) = (Vec::new(), 0);
        while findings.len() < limit && !candidates.is_empty() {
            let leader = candidates.remove(0);
            let tied = candidates.iter().take_while(|other| other.has_same_counts(&leader)).count();
            // Usually all tied values occur together, and one check is enough. Otherwise bisect.
            let mut pending: Vec<Vec<Candidate>> = vec![candidates.drain(..tied).collect()];
            let (mut together, mut separate) = (Vec::new(), Vec::new());
            while let Some(mut group) = pending.pop() {
                if group.is_empty() || checks == MAX_COMBINATION_CHECKS {
                    separate.append(&mut group);
                    continue;
                }
                checks += 1;
                if self.is_one_finding(&leader, &group).await? {
                    together.append(&mut group);
                } else if group.len() == 1 {
                    separate.append(&mut group);
                } else {
                    let second_half = group.split_off(group.len() / 2);
                    pending.extend([second_half, group]);
                }
            }
            separate.append(&mut candidates);
            candidates = separate;
            findings.push(CompareFinding {
                value: describe(&leader),
                together_with: together.iter().map(describe).collect(),
                score: leader.score,
                selection_count: leader.selection_count,
                baseline_count: leader.baseline_count,
                condition: self.source.condition(&leader),
                query: self.source.query(Population::Selection, &[&leader]),
            });
        }
        Ok(findings)
    }
}

fn describe(candidate: &Candidate) -> ComparedValue {
    ComparedValue { attribute: candidate.attribute.clone(), value: candidate.value.to_string() }
}
