//! Time zones, and the time zone of a session.
//!
//! All `timestamptz` values have the same Arrow type. The functions that depend on the session's time zone read
//! it from DataFusion's configuration, which a serialized plan carries to the data nodes.

use datafusion::common::config::{ConfigExtension, ConfigOptions};
use datafusion::common::{Result, exec_datafusion_err, extensions_options};
use jiff::tz::TimeZone;

use super::Overload;
use crate::overloads;

pub(super) const FUNCTIONS: &[Overload] = overloads! {
    "session_time_zone"[context]() -> Text = context.zone.iana_name().map(str::to_owned);
};

extensions_options! {
    /// Tricord's own settings of a session.
    pub struct SessionOptions {
        /// The name of the time zone. The empty string is UTC.
        pub time_zone: String, default = String::new()
    }
}

impl ConfigExtension for SessionOptions {
    const PREFIX: &'static str = "tricord";
}

/// Sets the time zone of a session.
pub fn set_session_zone(config: &mut ConfigOptions, name: &str) {
    config.extensions.insert(SessionOptions { time_zone: name.to_owned() });
}

/// Returns the name of a session's time zone, which is empty by default.
#[must_use]
pub fn session_zone_name(config: &ConfigOptions) -> &str {
    config.extensions.get::<SessionOptions>().map_or("", |options| &options.time_zone)
}

/// Returns the time zone of a session.
///
/// # Errors
/// Fails if this process does not know the time zone.
pub fn session_zone(config: &ConfigOptions) -> Result<TimeZone> {
    match session_zone_name(config) {
        "" => Ok(TimeZone::UTC),
        name => parse_zone(name),
    }
}

/// Parses the name of a time zone, as `SET TIME ZONE` accepts it.
///
/// # Errors
/// Fails if the time zone is unknown.
pub fn parse_zone(name: &str) -> Result<TimeZone> {
    TimeZone::get(name).map_err(|_| exec_datafusion_err!("time zone \"{name}\" is not recognized"))
}
