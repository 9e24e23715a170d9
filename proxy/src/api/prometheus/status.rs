//! The `status/…` and `features` endpoints, and `targets/metadata`, which is always empty.

use axum::extract::State;
use axum::http::{HeaderMap, header};
use serde_json::{Value, json};
use tricord_api::types::admin::ClusterView;
use tricord_engine::{Error, lookup};
use tricord_model::HumanDuration;
use tricord_promql::functions::Function;

use crate::api::context::RequestContext;
use crate::api::reply::{ErrorReply, JsonReply};
use crate::api::typed_handler::{ApiResult, TypedReply};
use crate::state::Proxy;

/// The Prometheus version whose API and query language Tricord implements. Clients enable features based on
/// it.
const PROMETHEUS_VERSION: &str = "3.14.0";

/// `GET /targets/metadata`
pub(super) async fn targets_metadata() -> JsonReply {
    JsonReply::json(&json!([]))
}

/// `GET /features`
pub(super) async fn features(State(proxy): State<Proxy>) -> JsonReply {
    let config = proxy.config();
    let functions: serde_json::Map<String, Value> = Function::ALL
        .iter()
        .map(|f| (f.as_str().to_owned(), json!(!f.signature().experimental || config.experimental_functions)))
        .collect();
    JsonReply::json(&json!({
        "api": { "label_values_match": true, "query_stats": true, "time_range_labels": true, "time_range_series": true },
        "promql": {
            "at_modifier": true,
            "delayed_name_removal": config.delayed_name_removal,
            "duration_expr": true,
            "experimental_functions": config.experimental_functions,
            "negative_offset": true,
            "subqueries": true,
        },
        "promql_functions": functions,
    }))
}

/// `GET /status/buildinfo`. If rule groups can be changed through the API, the response advertises that as
/// Mimir does. Otherwise clients treat Tricord as a plain Prometheus server.
pub(super) async fn buildinfo(can_change_rules: bool) -> JsonReply {
    let mut info = json!({
        "version": PROMETHEUS_VERSION,
        "revision": format!("tricord-{}", env!("CARGO_PKG_VERSION")),
        "branch": "main",
        "buildUser": "",
        "buildDate": "",
        "goVersion": "",
    });
    if can_change_rules {
        info["features"] = json!({ "ruler_config_api": "true" });
    }
    JsonReply::json(&info)
}

/// `GET /status/cluster`: a Tricord extension that returns the same data as `tricord cluster status --json`.
pub(super) async fn cluster_status(proxy: Proxy, _: HeaderMap) -> ApiResult<ClusterView> {
    let view = proxy.cluster_status().view().await?;
    Ok(TypedReply::from_rendered(JsonReply::new(view.to_vec()))
        .with_header(header::CACHE_CONTROL, "no-store"))
}

/// `GET /status/config`
pub(super) async fn config(State(proxy): State<Proxy>) -> Result<JsonReply, ErrorReply> {
    // The `yaml` field can hold JSON, because JSON is valid YAML.
    let config = proxy.config();
    let text = serde_json::to_value(config).and_then(|mut settings| {
        // Retention is a process-wide setting, so it is not serialized with the proxy's section.
        settings["retention"] = config.retention.to_string().into();
        // Kiali derives its shortest time range from the scrape interval.
        let global = json!({ "scrape_interval": proxy.scrape_interval().to_string() });
        serde_json::to_string_pretty(&json!({ "global": global, "proxy": settings }))
    });
    let text = text.map_err(|error| Error::Internal(error.to_string()))?;
    Ok(JsonReply::json(&json!({ "yaml": text })))
}

/// `GET /status/runtimeinfo`
pub(super) async fn runtimeinfo(State(proxy): State<Proxy>, context: RequestContext) -> JsonReply {
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let settings = proxy.settings();
    let retention = match settings.max_retention_ms(&context.tenants) {
        None => "unbounded".to_owned(),
        Some(retention_ms) => HumanDuration::from_millis(retention_ms.cast_unsigned()).to_string(),
    };
    let started = format_rfc3339(proxy.started_ms());
    JsonReply::json(&json!({
        "startTime": started,
        "CWD": "",
        "hostname": "",
        "serverTime": format_rfc3339(context.now_ms),
        "reloadConfigSuccess": true,
        "lastConfigTime": started,
        "corruptionCount": 0,
        "goroutineCount": 0,
        "GOMAXPROCS": threads,
        "GOMEMLIMIT": 0,
        "GOGC": "",
        "GODEBUG": "",
        "storageRetention": retention,
    }))
}

/// Formats Unix milliseconds as RFC 3339 in UTC.
fn format_rfc3339(t_ms: i64) -> String {
    jiff::Timestamp::from_millisecond(t_ms).map_or_else(|_| t_ms.to_string(), |time| format!("{time:.3}"))
}

/// `GET /status/walreplay`: the WAL replay of the data node in this process, which serves requests while it
/// replays. Shards are replayed in parallel, so there is no current segment: the replay is reported as a
/// single step.
pub(super) async fn walreplay(State(proxy): State<Proxy>) -> JsonReply {
    let (remaining, state) = if proxy.is_replaying() { (1, "in progress") } else { (0, "done") };
    JsonReply::json(&json!({ "min": 0, "max": remaining, "current": 0, "state": state }))
}

/// `GET /status/tsdb`
pub(super) async fn tsdb_status(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<JsonReply, ErrorReply> {
    let execute = async {
        let limit =
            match context.params.get("limit") {
                "" => 10,
                text => text.parse::<u32>().ok().filter(|limit| (1..=10_000).contains(limit)).ok_or_else(
                    || Error::BadData("limit must be a positive number, at most 10000".to_owned()),
                )?,
            };
        let result =
            lookup::compute_cardinality(proxy.engine(), &proxy.query_context(&context), limit).await?;
        let counts = &result.value;
        let list = |entries: &[(String, u64)]| -> Vec<Value> {
            entries.iter().map(|(name, value)| json!({ "name": name, "value": value })).collect()
        };
        let data = json!({
            "headStats": {
                "numSeries": counts.series,
                "numLabelPairs": counts.label_pairs,
                "chunkCount": 0,
                "minTime": counts.min_ms,
                "maxTime": counts.max_ms,
            },
            "seriesCountByMetricName": list(&counts.by_metric),
            "labelValueCountByLabelName": list(&counts.values_by_label),
            "memoryInBytesByLabelName": list(&counts.bytes_by_label),
            "seriesCountByLabelValuePair": list(&counts.by_pair),
        });
        JsonReply::json(&data).with_missing_shards(result.missing, context.allows_partial)
    };
    Ok(proxy.observe("status", execute).await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_times_as_rfc3339() {
        assert_eq!(format_rfc3339(0), "1970-01-01T00:00:00.000Z");
        assert_eq!(format_rfc3339(1_709_164_799_999), "2024-02-28T23:59:59.999Z");
        assert_eq!(format_rfc3339(1_709_164_800_000), "2024-02-29T00:00:00.000Z");
        assert_eq!(format_rfc3339(-1), "1969-12-31T23:59:59.999Z");
    }
}
