//! The operations that a comparison needs from either signal.

use tricord_engine::Error;

use super::counts::{AttributeCounts, ValueCounts};
use super::logs::{self, LogSource};
use super::scoring::Candidate;
use super::spans::{self, SpanSource};
use super::{CompareRequest, Signal};
use crate::period::Period;
use crate::session::CorrelationSession;

/// The data that a query covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Population {
    Selection,
    /// The selection and the baseline.
    Scope,
}

/// Builds and runs the queries for one signal.
pub(super) enum Source {
    Spans(SpanSource),
    Logs(LogSource),
}

impl Source {
    pub(super) async fn new(
        session: &CorrelationSession<'_>,
        request: &CompareRequest,
    ) -> Result<Self, Error> {
        let scope = request.scope.as_deref();
        match request.signal {
            Signal::Traces => SpanSource::parse(&request.selection, scope).map(Self::Spans),
            Signal::Logs => {
                let mut source =
                    LogSource::parse(&request.selection, scope, request.baseline_period.is_some())?;
                let baseline_period = request.baseline_period.unwrap_or(request.period);
                source.sample_labels(session, request.period, baseline_period).await?;
                Ok(Self::Logs(source))
            }
        }
    }

    /// Returns the query for the spans or lines of a population that have all the given values.
    pub(super) fn query(&self, population: Population, values: &[&Candidate]) -> String {
        match self {
            Self::Spans(source) => source.query(population, values),
            Self::Logs(source) => source.query(population, values),
        }
    }

    /// Returns the TraceQL condition or the LogQL label filter that selects a value.
    pub(super) fn condition(&self, candidate: &Candidate) -> String {
        match self {
            Self::Spans(_) => spans::format_condition(candidate),
            Self::Logs(_) => logs::format_condition(candidate),
        }
    }

    /// Returns whether the selection filters on `attribute`, in which case it trivially differs from the
    /// baseline.
    pub(super) fn is_filtered_on(&self, attribute: &str, selected_values: &ValueCounts) -> bool {
        match self {
            Self::Spans(source) => source.is_filtered_on(attribute),
            Self::Logs(source) => source.is_filtered_on(attribute, selected_values),
        }
    }

    /// Counts the spans or lines of a population that have all the given values.
    pub(super) async fn count(
        &self,
        session: &CorrelationSession<'_>,
        population: Population,
        values: &[&Candidate],
        period: Period,
    ) -> Result<u64, Error> {
        let query = self.query(population, values);
        match self {
            Self::Spans(_) => spans::count(session, &query, period).await,
            Self::Logs(_) => logs::count(session, &query, period).await,
        }
    }

    /// Counts a population by attribute and value.
    pub(super) async fn count_values(
        &self,
        session: &CorrelationSession<'_>,
        population: Population,
        period: Period,
    ) -> Result<AttributeCounts, Error> {
        let query = self.query(population, &[]);
        let counts = match self {
            Self::Spans(_) => spans::count_values(session, &query, period).await?,
            Self::Logs(source) => source.count_values(session, &query, period).await?,
        };
        session.reserve(counts.memory_bytes())?;
        Ok(counts)
    }
}
