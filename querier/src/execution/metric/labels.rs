//! Evaluates fragments for label names and values, series, exemplars, metadata and cardinality.

use tricord_fragment::{FragmentStats, LabelQuery, Partial, PartialBody, QueryLimits};
use tricord_storage::Reader;
use tricord_wire::Error;

use crate::execution::limit::{FetchLimit, LimitCutoff};

fn partial(body: PartialBody, truncated: bool, series: usize) -> Partial {
    let stats = FragmentStats { series: series as u64, ..FragmentStats::default() };
    Partial { stats, truncated, ..Partial::of(body) }
}

pub(crate) fn names(
    reader: &Reader,
    query: &LabelQuery,
    limits: QueryLimits,
    cutoff: &LimitCutoff,
) -> Result<Partial, Error> {
    let (ask, until) = (FetchLimit::new(query.limit, limits), cutoff.last_text());
    let range = (query.start_ms, query.end_ms);
    let names = reader.label_names(&query.matchers, range, ask.limit(), until.as_deref())?;
    Ok(partial(PartialBody::Names(names), false, 0))
}

pub(crate) fn values(
    reader: &Reader,
    name: &str,
    query: &LabelQuery,
    limits: QueryLimits,
    cutoff: &LimitCutoff,
) -> Result<Partial, Error> {
    let (ask, until) = (FetchLimit::new(query.limit, limits), cutoff.last_text());
    let range = (query.start_ms, query.end_ms);
    let values = reader.label_values(name, &query.matchers, range, ask.limit(), until.as_deref())?;
    Ok(partial(PartialBody::Names(values), false, 0))
}

pub(crate) fn series(
    reader: &Reader,
    query: &LabelQuery,
    limits: QueryLimits,
    cutoff: &LimitCutoff,
) -> Result<Partial, Error> {
    let (ask, until) = (FetchLimit::new(query.limit, limits), cutoff.last());
    let range = (query.start_ms, query.end_ms);
    let series = reader.series(&query.matchers, range, ask.limit(), until.as_ref())?;
    let found = series.len();
    Ok(partial(PartialBody::Series(series), false, found))
}

pub(crate) fn estimate(reader: &Reader, query: &LabelQuery) -> Result<Partial, Error> {
    let estimate = reader.estimate(&query.matchers, query.start_ms, query.end_ms)?;
    Ok(partial(PartialBody::Estimate(estimate), false, 0))
}

pub(crate) fn exemplars(reader: &Reader, query: &LabelQuery, limits: QueryLimits) -> Result<Partial, Error> {
    let ask = FetchLimit::new(query.limit, limits);
    let mut series = reader.exemplars(&query.matchers, query.start_ms, query.end_ms, ask.limit())?;
    let truncated = ask.cut(&mut series)?;
    let found = series.len();
    Ok(partial(PartialBody::Exemplars(series), truncated, found))
}

pub(crate) fn metadata(reader: &Reader, family: &str, limit: u64) -> Result<Partial, Error> {
    Ok(partial(PartialBody::Metadata(reader.metadata(family, limit)?), false, 0))
}

pub(crate) fn cardinality(reader: &Reader, top: u32) -> Result<Partial, Error> {
    // Caps the requested size. The proxy truncates the lists again.
    let top = top.min(10_000) as usize;
    Ok(partial(PartialBody::Cardinality(reader.cardinality(top)?), false, 0))
}
