//! The messages of Pyroscope's query API, with the fields that Tricord uses. Times are Unix milliseconds.
//!
//! They are not generated from a `.proto` file, because most fields need their own Serde attributes. JSON
//! requests may use the original protobuf field names, which Profiles Drilldown mixes with camel case.

use prost::Message;
use serde::{Deserialize, Serialize};
use tricord_model::Labels;

use super::json;
use super::pprof_messages::PprofProfile;

/// A message without fields, or one whose fields are ignored.
#[derive(Message, Deserialize, Serialize)]
pub(super) struct EmptyMessage {}

#[derive(Message, Deserialize)]
#[serde(default)]
pub(super) struct ProfileTypesRequest {
    #[prost(int64, tag = "1")]
    #[serde(deserialize_with = "json::read_number")]
    pub(super) start: i64,
    #[prost(int64, tag = "2")]
    #[serde(deserialize_with = "json::read_number")]
    pub(super) end: i64,
}

#[derive(Message, Deserialize)]
#[serde(default)]
pub(super) struct LabelNamesRequest {
    #[prost(string, repeated, tag = "1")]
    pub(super) matchers: Vec<String>,
    #[prost(int64, tag = "2")]
    #[serde(deserialize_with = "json::read_number")]
    pub(super) start: i64,
    #[prost(int64, tag = "3")]
    #[serde(deserialize_with = "json::read_number")]
    pub(super) end: i64,
}

#[derive(Message, Deserialize)]
#[serde(default)]
pub(super) struct LabelValuesRequest {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    #[prost(string, repeated, tag = "2")]
    pub(super) matchers: Vec<String>,
    #[prost(int64, tag = "3")]
    #[serde(deserialize_with = "json::read_number")]
    pub(super) start: i64,
    #[prost(int64, tag = "4")]
    #[serde(deserialize_with = "json::read_number")]
    pub(super) end: i64,
}

#[derive(Message, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct SeriesRequest {
    #[prost(string, repeated, tag = "1")]
    pub(super) matchers: Vec<String>,
    #[prost(string, repeated, tag = "2")]
    #[serde(alias = "label_names")]
    pub(super) label_names: Vec<String>,
    #[prost(int64, tag = "3")]
    #[serde(deserialize_with = "json::read_number")]
    pub(super) start: i64,
    #[prost(int64, tag = "4")]
    #[serde(deserialize_with = "json::read_number")]
    pub(super) end: i64,
}

/// `step` is in seconds.
#[derive(Message, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct SelectSeriesRequest {
    #[prost(string, tag = "1")]
    #[serde(rename = "profileTypeID", alias = "profile_typeID")]
    pub(super) profile_type_id: String,
    #[prost(string, tag = "2")]
    #[serde(alias = "label_selector")]
    pub(super) label_selector: String,
    #[prost(int64, tag = "3")]
    #[serde(deserialize_with = "json::read_number")]
    pub(super) start: i64,
    #[prost(int64, tag = "4")]
    #[serde(deserialize_with = "json::read_number")]
    pub(super) end: i64,
    #[prost(string, repeated, tag = "5")]
    #[serde(alias = "group_by")]
    pub(super) group_by: Vec<String>,
    #[prost(double, tag = "6")]
    #[serde(deserialize_with = "json::read_number")]
    pub(super) step: f64,
    #[prost(int32, tag = "7")]
    #[serde(deserialize_with = "json::read_aggregation")]
    pub(super) aggregation: i32,
    #[prost(message, optional, tag = "8")]
    #[serde(alias = "stack_trace_selector")]
    pub(super) stack_trace_selector: Option<StackTraceSelector>,
    #[prost(int64, tag = "9")]
    #[serde(deserialize_with = "json::read_number")]
    pub(super) limit: i64,
    #[prost(int32, tag = "10")]
    #[serde(alias = "exemplar_type", deserialize_with = "json::read_exemplar_type")]
    pub(super) exemplar_type: i32,
}

/// The request of `SelectMergeStacktraces`, and a side of `Diff`.
#[derive(Message, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct StacktracesRequest {
    #[prost(string, tag = "1")]
    #[serde(rename = "profileTypeID", alias = "profile_typeID")]
    pub(super) profile_type_id: String,
    #[prost(string, tag = "2")]
    #[serde(alias = "label_selector")]
    pub(super) label_selector: String,
    #[prost(int64, tag = "3")]
    #[serde(deserialize_with = "json::read_number")]
    pub(super) start: i64,
    #[prost(int64, tag = "4")]
    #[serde(deserialize_with = "json::read_number")]
    pub(super) end: i64,
    #[prost(int64, tag = "5")]
    #[serde(alias = "max_nodes", deserialize_with = "json::read_number")]
    pub(super) max_nodes: i64,
    #[prost(int32, tag = "6")]
    #[serde(deserialize_with = "json::read_format")]
    pub(super) format: i32,
    #[prost(message, optional, tag = "7")]
    #[serde(alias = "stack_trace_selector")]
    pub(super) stack_trace_selector: Option<StackTraceSelector>,
    #[prost(string, repeated, tag = "8")]
    #[serde(alias = "profile_id_selector")]
    pub(super) profile_id_selector: Vec<String>,
    #[prost(string, repeated, tag = "10")]
    #[serde(alias = "trace_id_selector")]
    pub(super) trace_id_selector: Vec<String>,
    #[prost(string, repeated, tag = "11")]
    #[serde(alias = "span_selector")]
    pub(super) span_selector: Vec<String>,
}

#[derive(Message, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct SpanProfileRequest {
    #[prost(string, tag = "1")]
    #[serde(rename = "profileTypeID", alias = "profile_typeID")]
    pub(super) profile_type_id: String,
    #[prost(string, tag = "2")]
    #[serde(alias = "label_selector")]
    pub(super) label_selector: String,
    #[prost(string, repeated, tag = "3")]
    #[serde(alias = "span_selector")]
    pub(super) span_selector: Vec<String>,
    #[prost(int64, tag = "4")]
    #[serde(deserialize_with = "json::read_number")]
    pub(super) start: i64,
    #[prost(int64, tag = "5")]
    #[serde(deserialize_with = "json::read_number")]
    pub(super) end: i64,
    #[prost(int64, tag = "6")]
    #[serde(alias = "max_nodes", deserialize_with = "json::read_number")]
    pub(super) max_nodes: i64,
    #[prost(int32, tag = "7")]
    #[serde(deserialize_with = "json::read_format")]
    pub(super) format: i32,
}

#[derive(Message, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct MergeProfileRequest {
    #[prost(string, tag = "1")]
    #[serde(rename = "profileTypeID", alias = "profile_typeID")]
    pub(super) profile_type_id: String,
    #[prost(string, tag = "2")]
    #[serde(alias = "label_selector")]
    pub(super) label_selector: String,
    #[prost(int64, tag = "3")]
    #[serde(deserialize_with = "json::read_number")]
    pub(super) start: i64,
    #[prost(int64, tag = "4")]
    #[serde(deserialize_with = "json::read_number")]
    pub(super) end: i64,
    #[prost(int64, tag = "5")]
    #[serde(alias = "max_nodes", deserialize_with = "json::read_number")]
    pub(super) max_nodes: i64,
    #[prost(message, optional, tag = "6")]
    #[serde(alias = "stack_trace_selector")]
    pub(super) stack_trace_selector: Option<StackTraceSelector>,
    #[prost(string, repeated, tag = "7")]
    #[serde(alias = "profile_id_selector")]
    pub(super) profile_id_selector: Vec<String>,
    #[prost(string, repeated, tag = "8")]
    #[serde(alias = "trace_id_selector")]
    pub(super) trace_id_selector: Vec<String>,
}

#[derive(Message, Deserialize)]
#[serde(default)]
pub(super) struct DiffRequest {
    #[prost(message, optional, tag = "1")]
    pub(super) left: Option<StacktracesRequest>,
    #[prost(message, optional, tag = "2")]
    pub(super) right: Option<StacktracesRequest>,
}

/// `call_site` is a stack prefix, outermost first. The other fields are decoded only to reject them.
#[derive(Message, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct StackTraceSelector {
    #[prost(message, repeated, tag = "1")]
    #[serde(alias = "call_site")]
    pub(super) call_site: Vec<CallSiteFrame>,
    #[prost(message, optional, tag = "2")]
    #[serde(alias = "go_pgo")]
    pub(super) go_pgo: Option<EmptyMessage>,
    #[prost(message, optional, tag = "3")]
    #[serde(alias = "frame_filter")]
    pub(super) frame_filter: Option<EmptyMessage>,
}

#[derive(Message, Deserialize)]
#[serde(default)]
pub(super) struct CallSiteFrame {
    #[prost(string, tag = "1")]
    pub(super) name: String,
}

#[derive(Message, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ProfileTypesResponse {
    #[prost(message, repeated, tag = "1")]
    pub(super) profile_types: Vec<ProfileTypeMessage>,
}

#[derive(Message, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ProfileTypeMessage {
    #[prost(string, tag = "1")]
    #[serde(rename = "ID")]
    pub(super) id: String,
    #[prost(string, tag = "2")]
    pub(super) name: String,
    #[prost(string, tag = "4")]
    pub(super) sample_type: String,
    #[prost(string, tag = "5")]
    pub(super) sample_unit: String,
    #[prost(string, tag = "6")]
    pub(super) period_type: String,
    #[prost(string, tag = "7")]
    pub(super) period_unit: String,
}

/// The response of `LabelNames` and `LabelValues`.
#[derive(Message, Serialize)]
pub(super) struct NamesResponse {
    #[prost(string, repeated, tag = "1")]
    pub(super) names: Vec<String>,
}

#[derive(Message, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct SeriesResponse {
    #[prost(message, repeated, tag = "2")]
    pub(super) labels_set: Vec<LabelSet>,
}

#[derive(Message, Serialize)]
pub(super) struct LabelSet {
    #[prost(message, repeated, tag = "1")]
    pub(super) labels: Vec<LabelPair>,
}

#[derive(Message, Serialize)]
pub(super) struct LabelPair {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    #[prost(string, tag = "2")]
    pub(super) value: String,
}

impl LabelPair {
    pub(super) fn from_labels(labels: &Labels) -> Vec<Self> {
        labels.iter().map(|(name, value)| Self { name: name.to_owned(), value: value.to_owned() }).collect()
    }
}

#[derive(Message, Serialize)]
pub(super) struct SelectSeriesResponse {
    #[prost(message, repeated, tag = "1")]
    pub(super) series: Vec<TimeSeries>,
}

#[derive(Message, Serialize)]
pub(super) struct TimeSeries {
    #[prost(message, repeated, tag = "1")]
    pub(super) labels: Vec<LabelPair>,
    #[prost(message, repeated, tag = "2")]
    pub(super) points: Vec<SeriesPoint>,
}

#[derive(Message, Serialize)]
pub(super) struct SeriesPoint {
    #[prost(double, tag = "1")]
    pub(super) value: f64,
    #[prost(int64, tag = "2")]
    #[serde(serialize_with = "json::write_integer")]
    pub(super) timestamp: i64,
    #[prost(message, repeated, tag = "4")]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) exemplars: Vec<ProfileExemplar>,
}

/// A profile that contributes to a point. Its labels exclude those of the series.
#[derive(Message, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ProfileExemplar {
    #[prost(int64, tag = "1")]
    #[serde(serialize_with = "json::write_integer")]
    pub(super) timestamp: i64,
    #[prost(string, tag = "2")]
    pub(super) profile_id: String,
    #[prost(int64, tag = "4")]
    #[serde(serialize_with = "json::write_integer")]
    pub(super) value: i64,
    #[prost(message, repeated, tag = "5")]
    pub(super) labels: Vec<LabelPair>,
}

/// The response of `SelectMergeStacktraces`, `SelectMergeSpanProfile` and `Diff`.
#[derive(Message, Serialize)]
pub(super) struct FlameGraphResponse {
    #[prost(message, optional, tag = "1")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) flamegraph: Option<FlameGraph>,
    #[prost(message, optional, tag = "5")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) pprof: Option<PprofResult>,
}

#[derive(Message, Serialize)]
pub(super) struct PprofResult {
    #[prost(message, optional, tag = "1")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) profile: Option<PprofProfile>,
}

/// Only a diff has the last two fields, which are the totals of its sides.
#[derive(Message, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct FlameGraph {
    #[prost(string, repeated, tag = "1")]
    pub(super) names: Vec<String>,
    #[prost(message, repeated, tag = "2")]
    pub(super) levels: Vec<FlameGraphLevel>,
    #[prost(int64, tag = "3")]
    #[serde(serialize_with = "json::write_integer")]
    pub(super) total: i64,
    #[prost(int64, tag = "4")]
    #[serde(serialize_with = "json::write_integer")]
    pub(super) max_self: i64,
    #[prost(int64, tag = "5")]
    #[serde(serialize_with = "json::write_integer", skip_serializing_if = "json::is_zero")]
    pub(super) left_ticks: i64,
    #[prost(int64, tag = "6")]
    #[serde(serialize_with = "json::write_integer", skip_serializing_if = "json::is_zero")]
    pub(super) right_ticks: i64,
}

#[derive(Message, Serialize)]
pub(super) struct FlameGraphLevel {
    #[prost(int64, repeated, tag = "1")]
    #[serde(serialize_with = "json::write_integers")]
    pub(super) values: Vec<i64>,
}

#[derive(Message, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ProfileStatsResponse {
    #[prost(bool, tag = "1")]
    pub(super) data_ingested: bool,
}

#[derive(Message, Serialize)]
pub(super) struct SettingsResponse {
    #[prost(message, repeated, tag = "1")]
    pub(super) settings: Vec<EmptyMessage>,
}
