//! Label, series, exemplar, metadata and cardinality lookups.
//!
//! Limits are applied here instead of being sent, because Prometheus does not always keep the first results
//! in sort order.

use std::collections::BTreeMap;

use futures::FutureExt;
use http::StatusCode;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use tricord_fragment::{CardinalityStats, CostEstimate, LabelQuery, Partial, PartialBody};
use tricord_model::text::is_plain_label;
use tricord_model::{Exemplar, Labels, MetricKind, MetricMetadata};

use super::params::{format_selectors, with_range};
use crate::envelope::{fetch_list, parse_data, parse_float, to_millis};
use crate::error::Error;
use crate::request::ApiRequest;
use crate::session::{BackendSession, check_series};

/// Prometheus rejects a larger `limit` for its cardinality statistics.
const MAX_CARDINALITY_ENTRIES: u32 = 10_000;

pub(super) async fn label_names(
    session: &mut BackendSession<'_>,
    query: &LabelQuery,
) -> Result<Partial, Error> {
    let names =
        fetch_from_replicas(session, with_filter(ApiRequest::post_form("/api/v1/labels"), query)).await?;
    session.list_partial(names, query.limit, PartialBody::Names).await
}

pub(super) async fn label_values(
    session: &mut BackendSession<'_>,
    name: &str,
    query: &LabelQuery,
) -> Result<Partial, Error> {
    let request = ApiRequest::get(format!("/api/v1/label/{}/values", escape_label_name(name)));
    let values = fetch_from_replicas(session, with_filter(request, query)).await?;
    session.list_partial(values, query.limit, PartialBody::Names).await
}

/// Concatenates the lists of all replicas, because each lacks the series that existed only during its gaps.
async fn fetch_from_replicas<T: DeserializeOwned + Send + 'static>(
    session: &mut BackendSession<'_>,
    request: ApiRequest,
) -> Result<Vec<T>, Error> {
    let mut reads = Vec::new();
    for mut replica in session.replica_sessions() {
        let request = request.clone();
        let read = async move {
            let result = fetch_list::<T>(&mut replica, request).await;
            replica.finish_read(result)
        };
        reads.push(read.boxed());
    }
    let lists = session.gather(reads).await?;
    Ok(lists.into_iter().flatten().collect())
}

/// Adds the time range, and the selectors unless the query selects all series.
fn with_filter(request: ApiRequest, query: &LabelQuery) -> ApiRequest {
    let selects_all = query.matchers.is_empty() || query.matchers.iter().any(Vec::is_empty);
    let request = with_range(request, query);
    if selects_all { request } else { request.params("match[]", format_selectors(query)) }
}

/// Applies the value encoding that Prometheus 3 expects for UTF-8 label names in a path. For Prometheus 2,
/// the result is a valid name that no series has.
fn escape_label_name(name: &str) -> String {
    if is_plain_label(name) {
        return name.to_owned();
    }
    let escape = |(index, c): (usize, char)| match c {
        '_' => "__".to_owned(),
        _ if c.is_ascii_alphabetic() || (c.is_ascii_digit() && index > 0) => c.to_string(),
        _ => format!("_{:x}_", u32::from(c)),
    };
    format!("U__{}", name.char_indices().map(escape).collect::<String>())
}

pub(super) fn series_request(query: &LabelQuery) -> ApiRequest {
    with_range(ApiRequest::post_form("/api/v1/series"), query).params("match[]", format_selectors(query))
}

pub(super) async fn series(session: &mut BackendSession<'_>, query: &LabelQuery) -> Result<Partial, Error> {
    let series = fetch_from_replicas(session, series_request(query)).await?;
    session.list_partial(series, query.limit, PartialBody::Series).await
}

/// Counts the matching series. The API has no way to count their samples without reading them.
pub(super) async fn estimate(session: &mut BackendSession<'_>, query: &LabelQuery) -> Result<Partial, Error> {
    let series: Vec<IgnoredAny> = fetch_list(session, series_request(query)).await?;
    Ok(Partial::new(PartialBody::Estimate(CostEstimate { series: series.len() as u64, samples: 0 })))
}

/// Fetches the data of an endpoint that only some compatible servers have.
async fn fetch_optional<T: DeserializeOwned + Send + 'static>(
    session: &mut BackendSession<'_>,
    request: ApiRequest,
) -> Result<Option<T>, Error> {
    let response = session.send(request).await?;
    if response.status == StatusCode::NOT_FOUND {
        session.warn("the server does not have this API endpoint");
        return Ok(None);
    }
    parse_data(session, response).await
}

#[derive(Deserialize)]
struct ExemplarSeries {
    #[serde(rename = "seriesLabels")]
    labels: Labels,
    exemplars: Vec<JsonExemplar>,
}

#[derive(Deserialize)]
struct JsonExemplar {
    labels: Labels,
    #[serde(deserialize_with = "parse_float")]
    value: f64,
    timestamp: f64,
}

pub(super) async fn exemplars(
    session: &mut BackendSession<'_>,
    query: &LabelQuery,
) -> Result<Partial, Error> {
    let request = with_range(ApiRequest::post_form("/api/v1/query_exemplars"), query)
        .param("query", format_selectors(query).join(" or "));
    let series: Vec<ExemplarSeries> = fetch_optional(session, request).await?.unwrap_or_default();
    check_series(&session.limits, series.len())?;
    Ok(session.compute(move || Partial::new(PartialBody::Exemplars(convert_exemplars(series)))).await)
}

fn convert_exemplars(series: Vec<ExemplarSeries>) -> Vec<(Labels, Vec<Exemplar>)> {
    let mut converted: BTreeMap<Labels, Vec<Exemplar>> = BTreeMap::new();
    for ExemplarSeries { labels, exemplars } in series {
        converted.entry(labels).or_default().extend(exemplars.into_iter().map(|exemplar| Exemplar {
            labels: exemplar.labels,
            t_ms: to_millis(exemplar.timestamp),
            value: exemplar.value,
        }));
    }
    converted.into_iter().collect()
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct JsonMetadata {
    #[serde(rename = "type")]
    kind: String,
    unit: String,
    help: String,
}

pub(super) async fn metadata(session: &mut BackendSession<'_>, family: &str) -> Result<Partial, Error> {
    let request =
        ApiRequest::get("/api/v1/metadata").params("metric", (!family.is_empty()).then_some(family));
    let families: BTreeMap<String, Vec<JsonMetadata>> =
        fetch_optional(session, request).await?.unwrap_or_default();
    check_series(&session.limits, families.len())?;
    let mut list = Vec::new();
    for (family, entries) in families {
        for JsonMetadata { kind, unit, help } in entries {
            list.push((family.clone(), MetricMetadata { kind: parse_metric_kind(&kind), unit, help }));
        }
    }
    Ok(Partial::new(PartialBody::Metadata(list)))
}

fn parse_metric_kind(name: &str) -> MetricKind {
    serde_json::from_value(name.into()).unwrap_or_default()
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct TsdbStatus {
    head_stats: Option<HeadStats>,
    series_count_by_metric_name: Option<Vec<NamedCount>>,
    label_value_count_by_label_name: Option<Vec<NamedCount>>,
    memory_in_bytes_by_label_name: Option<Vec<NamedCount>>,
    series_count_by_label_value_pair: Option<Vec<NamedCount>>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct HeadStats {
    num_series: u64,
    num_label_pairs: u64,
    min_time: i64,
    max_time: i64,
}

#[derive(Deserialize)]
struct NamedCount {
    name: String,
    value: u64,
}

pub(super) async fn cardinality(
    session: &mut BackendSession<'_>,
    top: u32,
) -> Result<Option<Partial>, Error> {
    let request =
        ApiRequest::get("/api/v1/status/tsdb").param("limit", top.clamp(1, MAX_CARDINALITY_ENTRIES));
    let Some(status) = fetch_optional::<TsdbStatus>(session, request).await? else { return Ok(None) };
    let head = status.head_stats.unwrap_or_default();
    let pairs = |counts: Option<Vec<NamedCount>>| -> Vec<(String, u64)> {
        counts.into_iter().flatten().map(|count| (count.name, count.value)).collect()
    };
    Ok(Some(Partial::new(PartialBody::Cardinality(CardinalityStats {
        series: head.num_series,
        label_pairs: head.num_label_pairs,
        min_ms: head.min_time,
        max_ms: head.max_time,
        by_metric: pairs(status.series_count_by_metric_name),
        values_by_label: pairs(status.label_value_count_by_label_name),
        bytes_by_label: pairs(status.memory_in_bytes_by_label_name),
        by_pair: pairs(status.series_count_by_label_value_pair),
    }))))
}
