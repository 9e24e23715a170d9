//! Time zones, and the time zone of a session.
//!
//! The Arrow type of `timestamptz` does not name the session's time zone. The functions that depend on it read
//! it from DataFusion's configuration, which a serialized plan carries to the data nodes.

use datafusion::arrow::datatypes::DataType;
use datafusion::common::config::{ConfigExtension, ConfigOptions};
use datafusion::common::{Result, exec_datafusion_err, extensions_options};
use jiff::tz::Offset;
pub use jiff::tz::TimeZone;

/// The common abbreviations in PostgreSQL's default set, by their hours east of UTC.
const ABBREVIATIONS: &[(i8, &[&str])] = &[
    (0, &["utc", "z", "gmt", "ut", "uct", "zulu", "wet"]),
    (1, &["cet", "met", "bst", "wat"]),
    (2, &["cest", "mest", "eet", "ist", "sast"]),
    (3, &["eest", "eat", "msk"]),
    (8, &["hkt", "sgt", "awst"]),
    (9, &["jst", "kst"]),
    (10, &["aest"]),
    (11, &["aedt"]),
    (12, &["nzst"]),
    (13, &["nzdt"]),
    (-3, &["adt", "brt"]),
    (-4, &["edt", "ast"]),
    (-5, &["est", "cdt"]),
    (-6, &["cst", "mdt"]),
    (-7, &["mst", "pdt"]),
    (-8, &["pst", "akdt"]),
    (-9, &["akst"]),
    (-10, &["hst"]),
];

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

/// Returns the time zone of a result of `from_unixtime(seconds, zone)`, which overrides that of the session.
#[must_use]
pub fn own_zone(data_type: &DataType) -> Option<&str> {
    let DataType::Timestamp(_, Some(zone)) = data_type else { return None };
    Some(&**zone).filter(|zone| *zone != crate::schema::TIME_ZONE)
}

/// Parses a time zone as `SET TIME ZONE` accepts it: hours east of UTC, a name in any case, or a POSIX
/// specification such as `GMT+09:00`, whose offset is west of UTC.
///
/// # Errors
/// Fails if the time zone is unknown.
pub fn parse_zone(name: &str) -> Result<TimeZone> {
    match name.parse::<f64>() {
        Ok(hours) if hours.abs() < 24.0 => fixed_zone((hours * 3_600.0) as i64),
        _ => parse_zone_name(name),
    }
}

/// Parses a time zone as `AT TIME ZONE` accepts it. Abbreviations take precedence, and `+02` is west of UTC.
pub(super) fn parse_zone_argument(name: &str) -> Result<TimeZone> {
    let is_name = |abbreviation: &&str| abbreviation.eq_ignore_ascii_case(name);
    match ABBREVIATIONS.iter().find(|(_, names)| names.iter().any(is_name)) {
        Some((hours, _)) => fixed_zone(i64::from(*hours) * 3_600),
        None => parse_zone_name(name),
    }
}

fn parse_zone_name(name: &str) -> Result<TimeZone> {
    let named = TimeZone::get(name).or_else(|_| TimeZone::posix(&name.to_ascii_uppercase())).ok();
    let offset = name.trim_start_matches(|character: char| character.is_ascii_alphabetic());
    let zone = named.filter(|zone| !zone.is_unknown()).or_else(|| fixed_zone(-parse_offset(offset)?).ok());
    zone.ok_or_else(|| exec_datafusion_err!("time zone \"{name}\" is not recognized"))
}

/// Parses `[+-]hours[:minutes[:seconds]]` as seconds.
pub(super) fn parse_offset(text: &str) -> Option<i64> {
    let mut parts = text.strip_prefix(['+', '-']).unwrap_or(text).splitn(3, ':');
    let mut seconds = 0;
    for _ in 0..3 {
        let part = parts.next().unwrap_or("0").parse::<u8>().ok().filter(|part| *part < 60)?;
        seconds = seconds * 60 + i64::from(part);
    }
    Some(if text.starts_with('-') { -seconds } else { seconds })
}

/// Returns the time zone that is always `seconds` east of UTC.
pub(super) fn fixed_zone(seconds: i64) -> Result<TimeZone> {
    let offset = i32::try_from(seconds).ok().and_then(|seconds| Offset::from_seconds(seconds).ok());
    offset.map(TimeZone::fixed).ok_or_else(|| exec_datafusion_err!("the time zone offset is out of range"))
}
