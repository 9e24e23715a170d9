//! A set of related data in one signal, and the state that the searches for such sets share.

use futures::{StreamExt, TryStreamExt, stream};
use tricord_api::types::correlate::{RelatedQuery, Relation};
use tricord_engine::Error;
use tricord_model::Signal;

use super::example::Example;
use super::scope::EnvironmentScope;
use crate::QueryLanguage;
use crate::period::Period;
use crate::session::CorrelationSession;

/// The number of queries that one search runs concurrently.
const QUERY_CONCURRENCY: usize = 4;

/// A related query, and its examples while they lack source links.
#[derive(Debug)]
pub(super) struct Neighbor {
    pub(super) related: RelatedQuery,
    pub(super) examples: Vec<Example>,
}

impl Neighbor {
    /// Creates a neighbor whose data has not been counted yet.
    pub(super) fn new(
        relation: Relation,
        target: &str,
        signal: Signal,
        query: String,
        period: Period,
    ) -> Self {
        let language = QueryLanguage::from(signal);
        let target = target.to_owned();
        let related = RelatedQuery {
            relation,
            target,
            signal,
            language,
            query,
            span_id: None,
            period,
            count: 0,
            errors: 0,
            examples: Vec::new(),
        };
        Self { related, examples: Vec::new() }
    }

    pub(super) fn into_related_query(self) -> RelatedQuery {
        let examples = self.examples.into_iter().map(|example| example.reported).collect();
        RelatedQuery { examples, ..self.related }
    }

    pub(super) fn add_count(&mut self, count: u64, is_error: bool) {
        self.related.count += count;
        if is_error {
            self.related.errors += count;
        }
    }

    pub(super) fn sort_key(&self) -> (Relation, &str, Signal, &str) {
        (self.related.relation, &self.related.target, self.related.signal, &self.related.query)
    }
}

/// The state that the searches in all signals share.
#[derive(Clone, Copy)]
pub(super) struct NeighborSearch<'a> {
    pub(super) session: &'a CorrelationSession<'a>,
    pub(super) scope: &'a EnvironmentScope<'a>,
    pub(super) max_examples: usize,
}

/// Runs a few queries at a time, and returns their results in order.
pub(super) async fn run_all<T, F>(queries: Vec<F>) -> Result<Vec<T>, Error>
where
    F: Future<Output = Result<T, Error>>,
{
    stream::iter(queries).buffered(QUERY_CONCURRENCY).try_collect().await
}
