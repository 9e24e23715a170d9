//! Deprecated setting names, and durations given as plain numbers. Both keep working, but the help and the
//! documentation show only the current names.

/// A setting name that accepts a duration as a plain number.
struct NumericDuration {
    name: &'static str,
    /// The current path of the setting.
    path: &'static str,
    /// The unit of the number, in milliseconds.
    unit_ms: f64,
}

const fn millis(name: &'static str, path: &'static str) -> NumericDuration {
    NumericDuration { name, path, unit_ms: 1.0 }
}

/// A setting that accepts a number of seconds under its current name, like the Prometheus HTTP API.
const fn seconds(path: &'static str) -> NumericDuration {
    NumericDuration { name: path, path, unit_ms: 1_000.0 }
}

const NUMERIC_DURATIONS: [NumericDuration; 19] = [
    NumericDuration { name: "own_telemetry_interval_s", path: "own_telemetry_interval", unit_ms: 1_000.0 },
    millis("ingester.body_timeout_ms", "ingester.body_timeout"),
    millis("ingester.request_timeout_ms", "ingester.request_timeout"),
    millis("querier.fsync_interval_ms", "querier.fsync_interval"),
    millis("querier.lease_ms", "querier.lease"),
    millis("querier.grace_ms", "querier.grace"),
    millis("querier.follower_timeout_ms", "querier.follower_timeout"),
    millis("querier.write_timeout_ms", "querier.write_timeout"),
    millis("metadata_service.node_lease_ms", "metadata_service.node_lease"),
    millis("metadata_service.settle_ms", "metadata_service.settle"),
    millis("metadata_service.calm_after_ms", "metadata_service.calm_after"),
    millis("metadata_service.heartbeat_ms", "metadata_service.heartbeat_interval"),
    millis("metadata_service.election_ms", "metadata_service.election_timeout"),
    seconds("proxy.query_timeout"),
    seconds("proxy.missing_shard_wait"),
    seconds("proxy.hedge_after"),
    seconds("proxy.lookback_delta"),
    seconds("proxy.default_subquery_step"),
    seconds("proxy.slow_query"),
];

/// Returns the deprecated names of the setting at `path`.
pub(crate) fn deprecated_names(path: &str) -> impl Iterator<Item = &str> {
    NUMERIC_DURATIONS
        .iter()
        .filter(move |entry| entry.path == path && entry.name != path)
        .map(|entry| entry.name)
}

/// Converts `text` to a duration with a unit if it is a plain number and `name` accepts plain numbers.
/// Otherwise returns it unchanged.
pub(crate) fn with_unit(name: &str, text: &str) -> String {
    let unit_ms = NUMERIC_DURATIONS.iter().find(|entry| entry.name == name).map(|entry| entry.unit_ms);
    let number = unit_ms.and_then(|unit_ms| Some(serde_yaml_ng::from_str::<f64>(text).ok()? * unit_ms));
    match number {
        Some(ms) if (0.0..i64::MAX as f64).contains(&ms) => format!("{}ms", ms as u64),
        _ => text.to_owned(),
    }
}
