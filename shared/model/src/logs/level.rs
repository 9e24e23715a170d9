//! The log levels of common servers and logging libraries: their keys, names, numbers and line prefixes.
//!
//! Each function maps what a sender writes to one of the levels that Grafana knows: `trace`, `debug`, `info`,
//! `warn`, `error`, `critical` and `fatal`.

use super::LEVEL_NAMES;

/// The values of `detected_level` that indicate an error. Records that release 0.3.0 stored can have `SEVERE`.
pub const ERROR_LEVELS: [&str; 4] = ["error", "critical", "fatal", "SEVERE"];
/// The names of the syslog severities, by number.
pub const SYSLOG_SEVERITIES: [&str; 8] =
    ["emerg", "alert", "crit", "err", "warning", "notice", "info", "debug"];
/// Length of the longest level name or level key.
pub const MAX_NAME_BYTES: usize = 16;

/// The level keys of particular senders. Unlike [`LEVEL_NAMES`], they do not affect the stored format.
const SENDER_KEYS: [&str; 10] = [
    "levelname",        // Python
    "level_name",       // Monolog
    "levelText",        // Windows events from Alloy and Promtail
    "LevelDisplayName", // Windows events from PowerShell
    "loglevel",         // .NET
    "error_severity",   // PostgreSQL
    // Serilog and hclog, in a line and as a field name.
    "@l",
    "@level",
    "_l",
    "_level",
];

/// Text that determines the level wherever it starts a word.
const TAGS: [(&str, &str); 8] = [
    ("Traceback (most recent call last)", "error"),
    ("Exception in thread ", "error"),
    ("Unhandled exception. ", "error"),
    ("LOG:  ", "info"),        // PostgreSQL
    ("Note] ", "info"),        // MySQL and MariaDB
    ("System] [MY-", "info"),  // MySQL
    ("Information> ", "info"), // ClickHouse
    ("Notice:  ", "info"),     // PHP
];

/// The places in which a name denotes a level, from the narrowest to the widest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum NameScope {
    /// Only as the value of a level key.
    Value,
    /// Also as a word that stands out: in capitals, in brackets, or before a colon at the start of a line.
    MarkedWord,
    /// Also as any word.
    Word,
}

/// Defines [`NAMES`] and [`find_name`] from one list. The lookup is a `match`, because ingestion tries many words.
macro_rules! level_names {
    ($($($name:literal)|+ => ($level:literal, $scope:ident),)+) => {
        /// Each lowercase name, with its level and its widest scope.
        const NAMES: &[(&[u8], &str, NameScope)] = &[$($(($name, $level, NameScope::$scope),)+)+];

        #[inline]
        fn find_name(lowercase: &[u8]) -> Option<(&'static str, NameScope)> {
            match lowercase {
                $($($name)|+ => Some(($level, NameScope::$scope)),)+
                _ => None,
            }
        }
    };
}

level_names! {
    b"trace" => ("trace", Word),
    b"trc" | b"trce" | b"trac" | b"vrb" | b"finer" | b"finest" => ("trace", MarkedWord),
    b"silly" => ("trace", Value),
    b"debug" => ("debug", Word),
    b"dbg" | b"dbug" | b"debu" | b"fine" | b"verbose" => ("debug", MarkedWord),
    b"info" => ("info", Word),
    b"inf" | b"information" | b"notice" => ("info", MarkedWord),
    b"informational" | b"log" | b"note" | b"config" | b"success" | b"http" => ("info", Value),
    b"warn" | b"warning" => ("warn", Word),
    b"wrn" => ("warn", MarkedWord),
    b"error" | b"err" => ("error", Word),
    b"erro" | b"eror" | b"severe" | b"crit" | b"alert" => ("error", MarkedWord),
    b"fail" | b"exception" | b"dpanic" => ("error", Value),
    b"critical" => ("critical", Word),
    b"fatal" => ("fatal", Word),
    b"ftl" | b"fata" | b"panic" | b"pani" | b"pnc" | b"emerg" | b"emergency" => ("fatal", MarkedWord),
}

/// Returns the lowercase names that denote `level` in `place`.
pub fn names(level: &str, place: NameScope) -> impl Iterator<Item = &'static str> {
    let matching = NAMES.iter().filter(move |(_, own, scope)| *own == level && *scope >= place);
    matching.filter_map(|(name, ..)| std::str::from_utf8(name).ok())
}

/// Returns the precedence of `name` as a level key (lower wins), or `None` if it is not a level key.
#[inline]
#[must_use]
pub fn key_rank(name: &str) -> Option<usize> {
    let initial = name.as_bytes().first()?.to_ascii_lowercase();
    if !matches!(initial, b'l' | b's' | b'e' | b'@' | b'_') || name.len() > MAX_NAME_BYTES {
        return None;
    }
    LEVEL_NAMES.iter().chain(&SENDER_KEYS).position(|key| key.eq_ignore_ascii_case(name))
}

/// Returns whether a field holds an exception's traceback, in a line or as a field name.
#[inline]
#[must_use]
pub fn is_traceback_key(name: &str) -> bool {
    // OpenTelemetry, Elastic Common Schema, and Logstash's encoder for Logback.
    matches!(
        name,
        "exception.stacktrace"
            | "exception_stacktrace"
            | "error.stack_trace"
            | "error_stack_trace"
            | "stack_trace"
    )
}

/// Returns the level that `name` denotes in `place`, ignoring case.
#[inline]
#[must_use]
pub fn from_name(name: &str, place: NameScope) -> Option<&'static str> {
    let mut buffer = [0; MAX_NAME_BYTES];
    let lowercase = buffer.get_mut(..name.len())?;
    lowercase.copy_from_slice(name.as_bytes());
    lowercase.make_ascii_lowercase();
    // OpenTelemetry and PostgreSQL number the steps within a level, as in `ERROR2`.
    let stem = match &*lowercase {
        [stem @ .., b'1'..=b'9'] => stem,
        whole => whole,
    };

    let (level, scope) = find_name(stem)?;
    (scope >= place).then_some(level)
}

/// Returns the level of a syslog severity.
#[must_use]
pub fn from_syslog_severity(severity: u8) -> Option<&'static str> {
    from_name(SYSLOG_SEVERITIES.get(usize::from(severity))?, NameScope::Value)
}

/// Returns whether [`from_code`] can read a field that is not a level key.
#[inline]
#[must_use]
pub fn is_code_key(name: &str) -> bool {
    matches!(name, "severity_number" | "severityNumber" | "levelno" | "PRIORITY" | "priority" | "s")
}

/// Returns the level that a record's fields give as a number or a letter. Senders use conflicting scales under
/// the same key, so the record's other fields must identify the sender.
#[must_use]
pub fn from_code(fields: &[(&str, &str)]) -> Option<&'static str> {
    let has = |key: &str| fields.iter().any(|(name, _)| name.eq_ignore_ascii_case(key));
    let has_unix_time = || fields.iter().any(|(name, value)| *name == "time" && value.parse::<u64>().is_ok());

    // In sorted fields, the application's level follows journald's `PRIORITY`.
    fields.iter().rev().find_map(|&(name, value)| {
        let number = || value.parse::<usize>().ok();
        let syslog = || from_syslog_severity(value.parse().ok()?);
        // The levels have the numbers `step`, `2 * step` and so on.
        let on_scale = |step: usize, levels: &[&'static str]| {
            let number = number().filter(|number| number.is_multiple_of(step))?;
            levels.get((number / step).checked_sub(1)?).copied()
        };
        let common_levels = ["trace", "debug", "info", "warn", "error", "fatal"];

        match name {
            // OpenTelemetry
            "severity_number" | "severityNumber" => common_levels.get(number()?.checked_sub(1)? / 4).copied(),
            // Python
            "levelno" => on_scale(10, &["debug", "info", "warn", "error", "critical"]),
            // Applications use `priority` for their own scales, so only journald's may be a number.
            "PRIORITY" if number().is_some() => syslog(),
            "PRIORITY" | "priority" if SYSLOG_SEVERITIES.contains(&value) => {
                from_name(value, NameScope::Value)
            }
            "severity" if number().is_some() && has("facility") => syslog(),
            "level" | "Level" if number().is_none() => None,
            // GELF
            "level" if has("short_message") => syslog(),
            // Windows events. The audit log has level 0.
            "level" | "Level" if has("channel") && (has("event_id") || has("eventid")) => {
                ["info", "critical", "error", "warn", "info", "debug"].get(number()?).copied()
            }
            // pino and Bunyan
            "level" if (has("pid") && has("hostname")) || (has_unix_time() && has("msg")) => {
                on_scale(10, &common_levels)
            }
            // MongoDB
            "s" if has("c") && has("ctx") => from_initial(*value.as_bytes().first()?),
            _ => None,
        }
    })
}

fn from_initial(letter: u8) -> Option<&'static str> {
    Some(match letter {
        b'D' => "debug",
        b'I' => "info",
        b'W' => "warn",
        b'E' => "error",
        b'F' => "fatal",
        _ => return None,
    })
}

/// Returns the level if `text`, which starts at a word, starts with the tag of a server or a traceback.
#[must_use]
pub fn from_tag(text: &str) -> Option<&'static str> {
    TAGS.iter().find(|(tag, _)| text.starts_with(tag)).map(|(_, level)| *level)
}

/// Returns the level if `text` starts with a prefix that encodes a level, or with a line of a traceback.
#[must_use]
pub fn from_line_start(text: &str) -> Option<&'static str> {
    match text.as_bytes() {
        // klog and glog: `E0105 12:00:00.100000`
        [letter, b'0' | b'1', b'0'..=b'9', b'0'..=b'3', b'0'..=b'9', b' ', _, _, b':', ..] => {
            from_initial(*letter)
        }
        // The prefix that systemd and the kernel read.
        [b'<', digit @ b'0'..=b'7', b'>', ..] => from_syslog_severity(digit - b'0'),
        [b'0'..=b'9', ..] => from_redis_prefix(text),
        [b' ' | b'\t', ..] => is_stack_frame(text.trim_start()).then_some("error"),
        // `fail` is the name in .NET's console output.
        _ => (text.starts_with("fail: ") || is_exception_header(text)).then_some("error"),
    }
}

/// Reads the prefix of Redis and Valkey: `1:M 05 Jan 2027 12:00:00.100 # `.
fn from_redis_prefix(text: &str) -> Option<&'static str> {
    let rest = text.trim_start_matches(|c: char| c.is_ascii_digit()).as_bytes();
    let [b':', b'M' | b'S' | b'C' | b'X', b' ', after_role @ ..] = rest else { return None };
    match after_role.get("05 Jan 2027 12:00:00.100".len()..)? {
        [b' ', b'.' | b'-', b' ', ..] => Some("debug"),
        [b' ', b'*', b' ', ..] => Some("info"),
        [b' ', b'#', b' ', ..] => Some("warn"),
        _ => None,
    }
}

/// Returns whether an indented line is a frame of Java, .NET, Node.js or Python.
fn is_stack_frame(text: &str) -> bool {
    let line = || text.lines().next().unwrap_or_default();
    if text.starts_with("at ") {
        let has_column =
            |line: &str| line.ends_with(|c: char| c.is_ascii_digit()) && line.contains(['/', '\\']);
        return line().contains('.') && (line().ends_with(')') || has_column(line()));
    }
    text.starts_with("File \"") && line().contains("\", line ")
}

/// Returns whether `text` starts with an exception's class, as in `java.io.IOException: closed`, or with the
/// header of a panic in Go or Rust.
fn is_exception_header(text: &str) -> bool {
    let text = text.strip_prefix("Caused by: ").unwrap_or(text);
    let is_in_name = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'$');
    let (name, rest) = text.split_at(text.bytes().take_while(is_in_name).count());

    match name {
        "goroutine" => rest.lines().next().is_some_and(|line| line.ends_with(" [running]:")),
        "thread" => rest.starts_with(" '") && rest.contains(" panicked at "),
        _ => {
            (name.ends_with("Exception") || name.ends_with("Error"))
                && matches!(rest.as_bytes(), [] | [b':' | b'\r' | b'\n', ..])
        }
    }
}
