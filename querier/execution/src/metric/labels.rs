//! Evaluates fragments for label names and values, series, exemplars, metadata and cardinality.

use tricord_fragment::{FragmentStats, LabelQuery, Partial, PartialBody, QueryLimits};
use tricord_storage::StoreReader;
use tricord_wire::Error;

use crate::limit::{FetchLimit, LimitCutoff};

fn build_partial(body: PartialBody, truncated: bool, series_count: usize) -> Partial {
    let stats = FragmentStats { series: series_count as u64, ..FragmentStats::default() };
    Partial { stats, truncated, ..Partial::new(body) }
}

pub(crate) fn names(
    reader: &StoreReader,
    query: &LabelQuery,
    limits: QueryLimits,
    cutoff: &LimitCutoff,
) -> Result<Partial, Error> {
    let fetch_limit = FetchLimit::new(query.limit, limits);
    let last_needed = cutoff.last_name();
    let range = (query.start_ms, query.end_ms);
    let names =
        reader.label_names(&query.matchers, range, fetch_limit.fetch_count(), last_needed.as_deref())?;
    Ok(build_partial(PartialBody::Names(names), false, 0))
}

pub(crate) fn values(
    reader: &StoreReader,
    name: &str,
    query: &LabelQuery,
    limits: QueryLimits,
    cutoff: &LimitCutoff,
) -> Result<Partial, Error> {
    let fetch_limit = FetchLimit::new(query.limit, limits);
    let last_needed = cutoff.last_name();
    let range = (query.start_ms, query.end_ms);
    let values = reader.label_values(
        name,
        &query.matchers,
        range,
        fetch_limit.fetch_count(),
        last_needed.as_deref(),
    )?;
    Ok(build_partial(PartialBody::Names(values), false, 0))
}

pub(crate) fn series(
    reader: &StoreReader,
    query: &LabelQuery,
    limits: QueryLimits,
    cutoff: &LimitCutoff,
) -> Result<Partial, Error> {
    let fetch_limit = FetchLimit::new(query.limit, limits);
    let last_needed = cutoff.last_series();
    let range = (query.start_ms, query.end_ms);
    let series = reader.series(&query.matchers, range, fetch_limit.fetch_count(), last_needed.as_ref())?;
    let series_count = series.len();
    Ok(build_partial(PartialBody::Series(series), false, series_count))
}

pub(crate) fn estimate(reader: &StoreReader, query: &LabelQuery) -> Result<Partial, Error> {
    let estimate = reader.estimate(&query.matchers, query.start_ms, query.end_ms)?;
    Ok(build_partial(PartialBody::Estimate(estimate), false, 0))
}

pub(crate) fn exemplars(
    reader: &StoreReader,
    query: &LabelQuery,
    limits: QueryLimits,
) -> Result<Partial, Error> {
    let fetch_limit = FetchLimit::new(query.limit, limits);
    let mut series =
        reader.exemplars(&query.matchers, query.start_ms, query.end_ms, fetch_limit.fetch_count())?;
    let truncated = fetch_limit.apply(&mut series)?;
    let series_count = series.len();
    Ok(build_partial(PartialBody::Exemplars(series), truncated, series_count))
}

pub(crate) fn metadata(reader: &StoreReader, family: &str, limit: u64) -> Result<Partial, Error> {
    Ok(build_partial(PartialBody::Metadata(reader.metadata(family, limit)?), false, 0))
}

pub(crate) fn cardinality(reader: &StoreReader, top: u32) -> Result<Partial, Error> {
    // Caps the requested size. The proxy truncates the lists again.
    let top = top.min(10_000) as usize;
    Ok(build_partial(PartialBody::Cardinality(reader.cardinality(top)?), false, 0))
}
