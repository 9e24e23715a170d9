//! The local time zone of notification templates, which is determined as in Go.

use std::sync::LazyLock;

use jiff::tz::TimeZone;

const SYSTEM_ZONE_FILE: &str = "/etc/localtime";

/// The zone that the variable `TZ` names, or else the zone of the system, or else UTC.
pub(super) static LOCAL_ZONE: LazyLock<TimeZone> = LazyLock::new(|| {
    let Ok(name) = std::env::var("TZ") else {
        return load_zone(SYSTEM_ZONE_FILE).unwrap_or(TimeZone::UTC);
    };
    load_zone(&name).unwrap_or_else(|| {
        tracing::warn!(tz = name.as_str(), "unknown time zone in TZ; notification templates use UTC");
        TimeZone::UTC
    })
});

/// Loads a zone by its IANA name or by the absolute path of its file. Either may follow a colon.
pub(super) fn load_zone(name: &str) -> Option<TimeZone> {
    match name.strip_prefix(':').unwrap_or(name) {
        "" => Some(TimeZone::UTC),
        path if path.starts_with('/') => TimeZone::tzif("Local", &std::fs::read(path).ok()?).ok(),
        name => TimeZone::get(name).ok(),
    }
}
