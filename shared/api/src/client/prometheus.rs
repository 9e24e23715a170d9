//! The responses of the Prometheus API. Loki uses the same format for query results.

#![allow(missing_docs, reason = "the documentation of the upstream API describes the fields")]

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Number;

use super::loki::LogStream;
use super::{ClientError, LabelMap, decode_data, seconds_to_ms};

/// The result of a PromQL or LogQL query.
pub enum QueryResult {
    Scalar(ResultPoint),
    String(ResultPoint),
    Vector(Vec<ResultSeries>),
    Matrix(Vec<ResultSeries>),
    Streams(Vec<LogStream>),
}

impl QueryResult {
    /// Decodes the body of a successful response. It reads the type in a first pass, because a tagged enum would
    /// compile all result types for a second deserializer.
    pub fn from_body(body: &[u8]) -> Result<Self, ClientError> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct TypeField {
            result_type: String,
        }

        let TypeField { result_type } = decode_data(body)?;
        // Go encodes an empty list as null.
        let series = || decode_result::<Option<Vec<ResultSeries>>>(body).map(Option::unwrap_or_default);

        match result_type.as_str() {
            "scalar" => decode_result(body).map(Self::Scalar),
            "string" => decode_result(body).map(Self::String),
            "vector" => series().map(Self::Vector),
            "matrix" => series().map(Self::Matrix),
            "streams" => decode_result(body).map(Self::Streams),
            _ => Err(ClientError::UnknownResultType(result_type)),
        }
    }

    /// Returns whether the result has no series, stream or value.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        match self {
            Self::Scalar(_) | Self::String(_) => false,
            Self::Vector(series) | Self::Matrix(series) => series.is_empty(),
            Self::Streams(streams) => streams.is_empty(),
        }
    }
}

fn decode_result<T: DeserializeOwned>(body: &[u8]) -> Result<T, ClientError> {
    #[derive(Deserialize)]
    struct ResultField<T> {
        result: T,
    }

    Ok(decode_data::<ResultField<T>>(body)?.result)
}

/// An element of a vector, which has one value or histogram, or of a matrix, which has lists of both.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct ResultSeries {
    pub metric: LabelMap,
    pub value: Option<ResultPoint>,
    pub values: Vec<ResultPoint>,
    pub histogram: Option<ResultPoint<HistogramTotals>>,
    pub histograms: Vec<ResultPoint<HistogramTotals>>,
}

/// A time and a value, which are encoded as an array.
#[derive(Deserialize)]
pub struct ResultPoint<T = String> {
    pub seconds: Number,
    pub value: T,
}

impl<T> ResultPoint<T> {
    /// Returns the time in Unix milliseconds.
    #[must_use]
    pub fn time_ms(&self) -> i64 {
        self.seconds.as_f64().map_or(0, seconds_to_ms)
    }
}

/// A native histogram without its buckets.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct HistogramTotals {
    pub count: String,
    pub sum: String,
}

/// The data of the `explain` routes of all query languages.
#[derive(Deserialize)]
pub struct QueryExplanation {
    pub analyzed: bool,
    pub text: String,
}

/// The data of `/rules`.
#[derive(Deserialize)]
pub struct RuleGroupList {
    pub groups: Vec<ServerGroup>,
}

/// The schedule of a rule group on the server. Durations are in seconds.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ServerGroup {
    pub name: String,
    /// The group's file path on the server, or its namespace.
    pub file: String,
    interval: f64,
    /// The offset of evaluations from multiples of the interval. Only Tricord reports it.
    phase: Option<f64>,
    query_offset: Option<f64>,
}

impl ServerGroup {
    pub fn interval_ms(&self) -> i64 {
        seconds_to_ms(self.interval)
    }

    pub fn phase_ms(&self) -> Option<i64> {
        self.phase.map(seconds_to_ms)
    }

    pub fn query_offset_ms(&self) -> i64 {
        self.query_offset.map_or(0, seconds_to_ms)
    }
}

/// The data of `/alerts`.
#[derive(Deserialize)]
pub struct RuleAlertList {
    pub alerts: Vec<RuleAlert>,
}

/// A pending or firing alert.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RuleAlert {
    pub labels: LabelMap,
    pub annotations: LabelMap,
    pub state: String,
    pub active_at: String,
}

/// The data of `/status/runtimeinfo`.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RuntimeInfo {
    pub storage_retention: String,
}

/// The data of `/status/config`.
#[derive(Deserialize)]
pub struct ConfigText {
    pub yaml: String,
}
