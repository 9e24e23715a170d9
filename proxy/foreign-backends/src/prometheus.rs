//! Runs metric fragments on a server with the Prometheus HTTP API.
//!
//! A PromQL fragment is pushed down if possible. Otherwise it is evaluated here, from raw samples. The gaps of
//! replicas can be filled only in raw samples.

mod evaluation;
mod lookups;
mod params;
mod pushdown;
mod replicas;
mod samples;

use std::sync::Arc;

use tricord_fragment::{FragmentBody, FragmentStats, LabelQuery, Partial, PartialBody, PromqlFragment};
use tricord_model::TagMapping;

use crate::error::Error;
use crate::session::BackendSession;
use evaluation::PreparedFragment;
use replicas::ReplicaReader;
use samples::Selection;

pub(crate) async fn execute(
    session: &mut BackendSession<'_>,
    body: &FragmentBody,
    tags: Option<&Arc<TagMapping>>,
    pushdown: bool,
) -> Result<Option<Partial>, Error> {
    match body {
        FragmentBody::Promql(fragment) => run_promql(session, fragment, tags, pushdown).await.map(Some),
        FragmentBody::Raw(query) => read_raw(session, query).await.map(Some),
        FragmentBody::LabelNames(query) => lookups::label_names(session, query).await.map(Some),
        FragmentBody::LabelValues { name, query } => {
            lookups::label_values(session, name, query).await.map(Some)
        }
        FragmentBody::Series(query) => lookups::series(session, query).await.map(Some),
        FragmentBody::Estimate(query) => lookups::estimate(session, query).await.map(Some),
        FragmentBody::Exemplars(query) => lookups::exemplars(session, query).await.map(Some),
        FragmentBody::Metadata { family, .. } => lookups::metadata(session, family).await.map(Some),
        FragmentBody::Cardinality { top } => lookups::cardinality(session, *top).await,
        _ => Ok(None),
    }
}

async fn run_promql(
    session: &mut BackendSession<'_>,
    fragment: &PromqlFragment,
    tags: Option<&Arc<TagMapping>>,
    pushdown: bool,
) -> Result<Partial, Error> {
    let prepared = Arc::new(PreparedFragment::new(fragment, tags.cloned(), &session.limits)?);
    let mut partial = evaluate(session, &prepared, pushdown).await?;
    if let (PartialBody::Columns(columns), 1..) = (&mut partial.body, fragment.series_limit) {
        columns.truncate(usize::try_from(fragment.series_limit).unwrap_or(usize::MAX));
    }
    Ok(partial)
}

async fn evaluate(
    session: &mut BackendSession<'_>,
    prepared: &Arc<PreparedFragment>,
    pushdown: bool,
) -> Result<Partial, Error> {
    let has_replicas = session.has_replicas();
    if pushdown
        && !has_replicas
        && let Some(partial) = pushdown::try_execute(session, prepared).await?
    {
        return Ok(partial);
    }

    let error = match evaluation::evaluate_from_samples(session, prepared).await {
        Err(error @ (Error::Rejected(_) | Error::Unsupported(_))) if pushdown && has_replicas => error,
        result => return result,
    };
    let Some(partial) = pushdown::try_execute(session, prepared).await? else { return Err(error) };
    session.warn(&format!("only one replica was read, so the data can have gaps: {error}"));
    Ok(partial)
}

async fn read_raw(session: &mut BackendSession<'_>, query: &LabelQuery) -> Result<Partial, Error> {
    let [matchers] = query.matchers.as_slice() else {
        return Err(Error::invalid_fragment("raw samples need exactly one set of matchers"));
    };
    let selection = Selection { matchers: matchers.clone(), range_ms: query.start_ms..=query.end_ms };
    let series = ReplicaReader::default().read(session, &selection).await?;
    let samples = series.iter().map(|(_, points)| points.len() as u64).sum();
    let stats = FragmentStats {
        series: series.len() as u64,
        samples,
        peak_samples: samples,
        ..FragmentStats::default()
    };
    Ok(Partial { stats, ..Partial::new(PartialBody::Raw(series)) })
}
