//! The JSON envelope and the query results that the Prometheus and Loki APIs have in common.

use std::collections::BTreeMap;

use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Deserializer};
use tricord_model::Labels;

use crate::error::Error;
use crate::request::ApiRequest;
use crate::session::BackendSession;
use crate::transport::BackendResponse;

/// Maximum number of steps in one request. Prometheus and Loki reject more than 11,000.
pub(crate) const MAX_STEPS_PER_REQUEST: usize = 10_000;

/// Labels as JSON has them. Unlike [`Labels`], they keep empty values.
pub(crate) type LabelMap = BTreeMap<String, String>;

#[derive(Deserialize)]
struct Envelope<T> {
    status: String,
    data: Option<T>,
    warnings: Option<Vec<String>>,
    /// Set by VictoriaMetrics.
    #[serde(default, rename = "isPartial")]
    is_partial: bool,
}

/// The result of a query. `S` is a series or a log stream.
#[derive(Deserialize)]
struct QueryData<S> {
    result: Option<Vec<S>>,
}

/// A series of an instant vector or a matrix.
#[derive(Deserialize)]
pub(crate) struct ResultSeries {
    pub(crate) metric: LabelMap,
    value: Option<ResultPoint>,
    values: Option<Vec<ResultPoint>>,
    histogram: Option<IgnoredAny>,
    histograms: Option<IgnoredAny>,
}

/// A timestamp in seconds and a value.
#[derive(Deserialize)]
struct ResultPoint(f64, #[serde(deserialize_with = "parse_float")] f64);

impl ResultSeries {
    /// Returns the timestamps in milliseconds and the values of the float samples.
    pub(crate) fn points(&self) -> impl Iterator<Item = (i64, f64)> + '_ {
        self.value.iter().chain(self.values.iter().flatten()).map(|point| (to_millis(point.0), point.1))
    }

    pub(crate) fn has_histograms(&self) -> bool {
        self.histogram.is_some() || self.histograms.is_some()
    }
}

/// Parses a number in a string, which may be `NaN`, `+Inf` or `-Inf`.
pub(crate) fn parse_float<'de, D: Deserializer<'de>>(deserializer: D) -> Result<f64, D::Error> {
    let text: &str = Deserialize::deserialize(deserializer)?;
    text.parse::<f64>().map_err(serde::de::Error::custom)
}

pub(crate) fn to_millis(seconds: f64) -> i64 {
    (seconds * 1000.0).round() as i64
}

pub(crate) fn to_labels(labels: &LabelMap) -> Labels {
    Labels::from_pairs(labels.iter().map(|(name, value)| (name.as_str(), value.as_str())))
}

/// Returns the `data` of a response, if it has any, and records its warnings.
pub(crate) async fn parse_data<T: DeserializeOwned + Send + 'static>(
    session: &mut BackendSession<'_>,
    response: BackendResponse,
) -> Result<Option<T>, Error> {
    let envelope: Envelope<T> = session.parse_json(response).await?;
    if envelope.status != "success" {
        return Err(Error::malformed("the status is not \"success\""));
    }
    if envelope.is_partial {
        session.mark_incomplete("the response is partial");
    }
    for warning in envelope.warnings.unwrap_or_default() {
        // PromQL annotations describe the query. Other warnings report failed stores or truncation.
        if warning.starts_with("PromQL warning:") || warning.starts_with("PromQL info:") {
            session.warn(&warning);
        } else {
            session.mark_incomplete(&warning);
        }
    }
    Ok(envelope.data)
}

/// Returns the series or streams of a query response.
pub(crate) async fn parse_result<S: DeserializeOwned + Send + 'static>(
    session: &mut BackendSession<'_>,
    response: BackendResponse,
) -> Result<Vec<S>, Error> {
    let data: Option<QueryData<S>> = parse_data(session, response).await?;
    Ok(data.ok_or_else(|| Error::malformed("the data is missing"))?.result.unwrap_or_default())
}

pub(crate) async fn fetch_result<S: DeserializeOwned + Send + 'static>(
    session: &mut BackendSession<'_>,
    request: ApiRequest,
) -> Result<Vec<S>, Error> {
    let response = session.send(request).await?;
    parse_result(session, response).await
}

/// Fetches a list. Loki omits the `data` of an empty list.
pub(crate) async fn fetch_list<T: DeserializeOwned + Send + 'static>(
    session: &mut BackendSession<'_>,
    request: ApiRequest,
) -> Result<Vec<T>, Error> {
    let response = session.send(request).await?;
    Ok(parse_data::<Vec<T>>(session, response).await?.unwrap_or_default())
}
