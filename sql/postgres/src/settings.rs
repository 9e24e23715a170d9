//! The run-time parameters of a session, which `SET` changes and `SHOW` reads.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::tz::TimeZone;
use parking_lot::{Mutex, MutexGuard};
use tricord_sql::postgres::zone::parse_zone;
use tricord_sql_planner::SettingStore;

use crate::error::{Error, Result, sqlstate};

pub(crate) const PARTIAL_RESPONSE: &str = "tricord.partial_response";
pub(crate) const PUSHDOWN: &str = "tricord.pushdown";
pub(crate) const TIME_ZONE: &str = "TimeZone";
pub(crate) const DEFAULT_TIME_ZONE: &str = "UTC";
const STATEMENT_TIMEOUT: &str = "statement_timeout";
const MAX_VALUE_BYTES: usize = 256;

#[derive(Clone, Copy, PartialEq, Eq)]
enum SettingKind {
    /// Cannot be changed, and is reported to the client at startup.
    Reported,
    /// Cannot be changed.
    Fixed,
    /// Accepts any text and has no effect. Drivers set these parameters by default.
    Ignored,
    Boolean,
    Timeout,
    TimeZone,
}

/// The name, default and kind of every parameter.
const SETTINGS: &[(&str, &str, SettingKind)] = &[
    (PARTIAL_RESPONSE, "off", SettingKind::Boolean),
    (PUSHDOWN, "on", SettingKind::Boolean),
    (STATEMENT_TIMEOUT, "0", SettingKind::Timeout),
    ("client_encoding", "UTF8", SettingKind::Reported),
    ("DateStyle", "ISO, MDY", SettingKind::Reported),
    ("integer_datetimes", "on", SettingKind::Reported),
    ("IntervalStyle", "postgres", SettingKind::Reported),
    ("is_superuser", "off", SettingKind::Reported),
    ("server_encoding", "UTF8", SettingKind::Reported),
    ("server_version", "16.0", SettingKind::Reported),
    ("standard_conforming_strings", "on", SettingKind::Reported),
    (TIME_ZONE, DEFAULT_TIME_ZONE, SettingKind::TimeZone),
    ("bytea_output", "hex", SettingKind::Fixed),
    ("default_table_access_method", "heap", SettingKind::Fixed),
    ("default_transaction_isolation", "read committed", SettingKind::Fixed),
    ("default_transaction_read_only", "on", SettingKind::Fixed),
    ("lc_collate", "C", SettingKind::Fixed),
    ("max_identifier_length", "63", SettingKind::Fixed),
    ("max_index_keys", "32", SettingKind::Fixed),
    ("search_path", "public", SettingKind::Fixed),
    ("server_version_num", "160000", SettingKind::Fixed),
    ("transaction_isolation", "read committed", SettingKind::Fixed),
    ("transaction_read_only", "on", SettingKind::Fixed),
    ("application_name", "", SettingKind::Ignored),
    ("client_min_messages", "notice", SettingKind::Ignored),
    ("extra_float_digits", "1", SettingKind::Ignored),
    ("idle_in_transaction_session_timeout", "0", SettingKind::Ignored),
    ("jit", "off", SettingKind::Ignored),
    ("lock_timeout", "0", SettingKind::Ignored),
    ("row_security", "on", SettingKind::Ignored),
];

type SettingValues = BTreeMap<&'static str, String>;

/// The parameters of one session. Each map overrides the one before it.
#[derive(Default)]
pub(crate) struct SessionSettings {
    /// The values from the startup message, to which `RESET` returns.
    initial: SettingValues,
    session: SettingValues,
    /// The values of `SET LOCAL`.
    local: SettingValues,
    /// The content of `session` at the start of the open transaction.
    before_transaction: Option<SettingValues>,
}

impl SessionSettings {
    /// Creates the settings from a startup message. Skips unknown parameters, except Tricord's own. Returns a
    /// warning for an unknown time zone, because drivers send their host's zone without being configured to.
    pub(crate) fn new<'a>(
        parameters: impl Iterator<Item = (&'a str, &'a str)>,
    ) -> Result<(Self, Option<String>)> {
        let mut settings = Self::default();
        let mut warning = None;
        for (name, value) in parameters.filter(|(name, _)| find(name).is_ok() || name.starts_with("tricord."))
        {
            match settings.set(name, Some(value), false) {
                Err(error) if name.eq_ignore_ascii_case(TIME_ZONE) => {
                    warning = Some(format!("{error}; using UTC"))
                }
                result => drop(result?),
            }
        }
        Ok((Self { initial: settings.session, ..Self::default() }, warning))
    }

    /// Returns the fixed parameters that the client receives at startup.
    pub(crate) fn reported() -> impl Iterator<Item = (&'static str, &'static str)> {
        let reported = SETTINGS.iter().filter(|(_, _, kind)| *kind == SettingKind::Reported);
        reported.map(|(name, value, _)| (*name, *value))
    }

    pub(crate) fn time_zone_name(&self) -> &str {
        self.get(TIME_ZONE).unwrap_or(DEFAULT_TIME_ZONE)
    }

    pub(crate) fn time_zone(&self) -> TimeZone {
        parse_zone(self.time_zone_name()).unwrap_or(TimeZone::UTC)
    }

    pub(crate) fn get(&self, name: &str) -> Result<&str> {
        let (name, default, _) = find(name)?;
        let value =
            self.local.get(name).or_else(|| self.session.get(name)).or_else(|| self.initial.get(name));
        Ok(value.map_or(default, String::as_str))
    }

    pub(crate) fn is_on(&self, name: &str) -> bool {
        self.get(name).is_ok_and(|value| value == "on")
    }

    pub(crate) fn statement_timeout(&self) -> Option<Duration> {
        self.get(STATEMENT_TIMEOUT).ok().and_then(parse_timeout).filter(|timeout| !timeout.is_zero())
    }

    /// Sets a parameter, or resets it if `value` is `None`. Returns a warning if it cannot be changed.
    pub(crate) fn set(&mut self, name: &str, value: Option<&str>, is_local: bool) -> Result<Option<String>> {
        let (name, default, kind) = find(name)?;
        let value = value.or_else(|| self.initial.get(name).map(String::as_str)).unwrap_or(default);
        let invalid = |expected: &str| {
            let message = format!("invalid value {value:?} for parameter {name}; expected {expected}");
            Error::new(sqlstate::INVALID_PARAMETER_VALUE, message)
        };
        let zone;
        let value = match kind {
            _ if value.len() > MAX_VALUE_BYTES => {
                return Err(invalid(&format!("at most {MAX_VALUE_BYTES} bytes")));
            }
            SettingKind::Reported | SettingKind::Fixed => {
                let is_default =
                    |part: &str| default.split(", ").any(|known| known.eq_ignore_ascii_case(part.trim()));
                let is_changed = !value.replace('-', "").split(',').all(is_default);
                return Ok(is_changed.then(|| format!("parameter {name} cannot be changed from {default:?}")));
            }
            SettingKind::Boolean => match value.to_ascii_lowercase().as_str() {
                "on" | "true" | "yes" | "1" => "on",
                "off" | "false" | "no" | "0" => "off",
                _ => return Err(invalid("on or off")),
            },
            SettingKind::Timeout if parse_timeout(value).is_none() => {
                return Err(invalid("milliseconds or a duration such as '30s'"));
            }
            SettingKind::Timeout | SettingKind::Ignored => value,
            SettingKind::TimeZone => {
                zone = parse_zone(value).map_err(|_| invalid("a time zone such as 'Europe/Paris'"))?;
                zone.iana_name().unwrap_or(value)
            }
        }
        .to_owned();
        if !is_local {
            self.local.remove(name);
            self.session.insert(name, value);
        } else if self.before_transaction.is_some() {
            self.local.insert(name, value);
        } else {
            return Ok(Some("SET LOCAL has no effect outside a transaction".to_owned()));
        }
        Ok(None)
    }

    pub(crate) fn reset_all(&mut self) {
        self.session.clear();
        self.local.clear();
    }

    pub(crate) fn begin_transaction(&mut self) {
        if self.before_transaction.is_none() {
            self.before_transaction = Some(self.session.clone());
        }
    }

    /// Discards the values of `SET LOCAL`, and on a rollback all changes of the transaction.
    pub(crate) fn end_transaction(&mut self, is_committed: bool) {
        self.local.clear();
        if let Some(before) = self.before_transaction.take().filter(|_| !is_committed) {
            self.session = before;
        }
    }
}

/// The settings of a session, which its queries read and change through `current_setting` and `set_config`.
pub(crate) struct SharedSettings(Mutex<SessionSettings>);

impl SharedSettings {
    pub(crate) fn new(settings: SessionSettings) -> Self {
        Self(Mutex::new(settings))
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, SessionSettings> {
        self.0.lock()
    }
}

impl SettingStore for SharedSettings {
    fn list(&self) -> Vec<(&'static str, String)> {
        let settings = self.lock();
        SETTINGS.iter().map(|(name, ..)| (*name, settings.get(name).unwrap_or_default().to_owned())).collect()
    }

    fn change(&self, name: &str, value: &str, is_local: bool) -> Result<(), String> {
        self.lock().set(name, Some(value), is_local).map(drop).map_err(|error| error.message)
    }
}

fn find(name: &str) -> Result<(&'static str, &'static str, SettingKind)> {
    SETTINGS.iter().copied().find(|(known, ..)| known.eq_ignore_ascii_case(name)).ok_or_else(|| {
        Error::new(sqlstate::UNDEFINED_OBJECT, format!("unrecognized configuration parameter {name:?}"))
    })
}

/// Parses a number with one of PostgreSQL's time units. The default unit is the millisecond.
fn parse_timeout(text: &str) -> Option<Duration> {
    let (number, unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    let unit_s = match unit.trim() {
        "" | "ms" => 0.001,
        "s" => 1.0,
        "min" => 60.0,
        "h" => 3_600.0,
        "d" => 86_400.0,
        _ => return None,
    };
    Duration::try_from_secs_f64(number.trim().parse::<f64>().ok()? * unit_s).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_follow_the_transaction() {
        let (mut settings, _) = SessionSettings::new([(STATEMENT_TIMEOUT, "2s")].into_iter()).unwrap();
        for (is_local, is_committed, expected_s) in [(true, true, 2), (false, false, 2), (false, true, 60)] {
            settings.begin_transaction();
            settings.set(STATEMENT_TIMEOUT, Some("1min"), is_local).unwrap();
            assert_eq!(settings.statement_timeout(), Some(Duration::from_secs(60)));
            settings.end_transaction(is_committed);
            assert_eq!(settings.statement_timeout(), Some(Duration::from_secs(expected_s)));
        }
        settings.set(STATEMENT_TIMEOUT, None, false).unwrap();
        assert_eq!(settings.statement_timeout(), Some(Duration::from_secs(2)));
        assert!(settings.set(STATEMENT_TIMEOUT, Some("-1"), false).is_err());
    }
}
