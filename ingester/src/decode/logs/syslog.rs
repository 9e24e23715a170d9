//! Decodes syslog messages: RFC 5424, and the RFC 3164 variants found in practice. No message is rejected as
//! malformed; anything that cannot be parsed becomes part of the log line.

use std::net::Ipv6Addr;
use std::ops::RangeInclusive;

use super::time::{days, rfc3339, year_of};
use super::{Fields, Recorder, Stream, Text};
use crate::error::Error;

const SEVERITIES: [&str; 8] = ["emerg", "alert", "crit", "err", "warning", "notice", "info", "debug"];
const FACILITIES: [&str; 24] = [
    "kern", "user", "mail", "daemon", "auth", "syslog", "lpr", "news", "uucp", "cron", "authpriv", "ftp",
    "ntp", "audit", "alert", "clock", "local0", "local1", "local2", "local3", "local4", "local5", "local6",
    "local7",
];
/// Priority of a message that has none: facility `user`, severity `notice`.
const DEFAULT_PRIORITY: u8 = 13;
const MONTHS: [&str; 12] =
    ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];
/// How far a timestamp may be ahead of the arrival time. Data nodes reject later timestamps.
const MAX_FUTURE_NS: i64 = 10 * 60 * 1_000_000_000;
const MAX_TAG_BYTES: usize = 64;
/// Limit for a tag that is followed by a process ID. Docker can put a full image reference there.
const MAX_TAG_WITH_PROCESS_BYTES: usize = 255;

/// Maps a syslog severity number to a log level.
pub(super) fn level(severity: u8) -> &'static str {
    match severity {
        0 => "fatal",
        1..=3 => "error",
        4 => "warn",
        5 | 6 => "info",
        _ => "debug",
    }
}

/// Information about a message that comes from the listener instead of the message itself.
#[derive(Clone, Copy, Debug)]
pub struct Origin<'a> {
    /// The client's address, used if the message has no hostname.
    pub address: &'a str,
    /// UTC offset in seconds for timestamps without a time zone.
    pub offset_seconds: i64,
    /// Whether the message was truncated.
    pub is_truncated: bool,
}

/// The parsed fields of a message. Missing strings are empty.
#[derive(Debug, Default, PartialEq)]
struct Parts<'a> {
    time_ns: Option<i64>,
    /// The timestamp as the client wrote it.
    timestamp: &'a str,
    host: &'a str,
    app: &'a str,
    process: &'a str,
    id: &'a str,
    data: &'a str,
    text: &'a str,
}

/// Decodes syslog messages, reusing one field buffer.
#[derive(Default)]
pub struct Decoder {
    made: Fields<'static>,
    /// Set when a batch is decoded again: the timestamps that the data nodes accepted the first time.
    accepted_ms: Option<RangeInclusive<i64>>,
}

impl Decoder {
    /// Returns a decoder for the second write of a batch. It skips messages with a timestamp in
    /// `accepted_ms`, which are already stored, and gives all others the arrival time.
    pub(crate) fn for_rejected(accepted_ms: RangeInclusive<i64>) -> Self {
        Self { accepted_ms: Some(accepted_ms), ..Self::default() }
    }

    /// Decodes a message. Syslog cannot report an error to the client, so a timestamp too far in the future
    /// is replaced with the arrival time and kept in the `original_timestamp` field.
    ///
    /// # Errors
    /// [`Error::TooLarge`] if the budget is exhausted.
    pub fn decode(&mut self, message: &str, origin: Origin<'_>, out: &mut Recorder<'_>) -> Result<(), Error> {
        let message = message.trim_end_matches(['\n', '\r', '\0']);
        let (priority, rest) = priority(message);
        let parts = rfc5424(rest).unwrap_or_else(|| rfc3164(rest, origin.offset_seconds, out.now_ns));
        let mut time_ns = parts.time_ns.unwrap_or(out.now_ns);
        if time_ns > out.now_ns.saturating_add(MAX_FUTURE_NS) {
            time_ns = out.now_ns;
        }
        if let Some(accepted_ms) = &self.accepted_ms {
            if accepted_ms.contains(&time_ns.div_euclid(1_000_000)) {
                return Ok(());
            }
            time_ns = out.now_ns;
        }
        let host = if parts.host.is_empty() { origin.address } else { parts.host };
        let stream =
            Stream::new(vec![("app_name", parts.app), ("hostname", host)]).map_err(Error::Invalid)?;
        let mut fields = std::mem::take(&mut self.made).recycled();
        structured_data(parts.data, &mut fields);
        fields.push_sent("proc_id", parts.process);
        fields.push_sent("msg_id", parts.id);
        fields.push_sent("facility", FACILITIES.get(usize::from(priority >> 3)).copied().unwrap_or_default());
        fields.push_sent("severity", SEVERITIES[usize::from(priority & 7)]);
        fields.push_sent(super::LEVEL, level(priority & 7));
        if parts.time_ns.is_some_and(|sent_ns| sent_ns != time_ns) {
            fields.push_sent("original_timestamp", parts.timestamp);
        }
        if origin.is_truncated {
            fields.push_sent("truncated", "true");
        }
        out.record(&stream, time_ns, parts.text, &[], &fields)?;
        self.made = fields.recycled();
        Ok(())
    }
}

/// Splits off a leading priority such as `<13>`, or returns the default priority.
fn priority(message: &str) -> (u8, &str) {
    let read = || {
        let (number, rest) = message.strip_prefix('<')?.split_once('>')?;
        let number = number.parse::<u8>().ok().filter(|number| *number < 192)?;
        Some((number, rest))
    };
    read().unwrap_or((DEFAULT_PRIORITY, message))
}

/// Splits `text` at the first space.
fn word(text: &str) -> (&str, &str) {
    text.split_once(' ').unwrap_or((text, ""))
}

/// Parses an RFC 3339 timestamp. Rejects a bare date, because the time of day may follow as the next word.
fn date_and_time(word: &str) -> Option<i64> {
    rfc3339(word).filter(|_| word.contains(':'))
}

/// Parses `1 TIME HOST APP PROCID MSGID DATA TEXT`, in which `-` marks an empty field.
fn rfc5424(message: &str) -> Option<Parts<'_>> {
    let rest = message.strip_prefix("1 ")?;
    let (time, rest) = word(rest);
    let time_ns = if time == "-" { None } else { Some(date_and_time(time)?) };
    let said = |text| if text == "-" { "" } else { text };
    let (host, rest) = word(rest);
    let (app, rest) = word(rest);
    let (process, rest) = word(rest);
    let (id, rest) = word(rest);
    let (data, text) = split_data(rest);
    Some(Parts {
        time_ns,
        timestamp: time,
        host: said(host),
        app: said(app),
        process: said(process),
        id: said(id),
        data,
        // When rsyslog relays a message, it keeps the space that followed the tag.
        text: text.strip_prefix(['\u{feff}', ' ']).unwrap_or(text),
    })
}

/// Splits `text` into its structured data (`-` or `[id name="value"][…]`) and the message text.
fn split_data(text: &str) -> (&str, &str) {
    if let Some(rest) = text.strip_prefix('-') {
        return ("", rest.strip_prefix(' ').unwrap_or(rest));
    }
    let (mut is_inside, mut is_quoted, mut is_escaped) = (false, false, false);
    for (at, byte) in text.bytes().enumerate() {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' if is_quoted => is_escaped = true,
            b'"' if is_inside => is_quoted = !is_quoted,
            b']' if !is_quoted => is_inside = false,
            b'[' if !is_inside => is_inside = true,
            _ if is_inside => {}
            _ => return (&text[..at], text[at..].strip_prefix(' ').unwrap_or(&text[at..])),
        }
    }
    // Unterminated structured data is treated as message text.
    if is_inside { ("", text) } else { (text, "") }
}

/// Adds each structured data parameter as a field named `<element>_<parameter>`.
fn structured_data<'a>(data: &'a str, fields: &mut Fields<'a>) {
    let mut rest = data;
    while let Some(element) = rest.strip_prefix('[') {
        let Some(end) = element.find([' ', ']']) else { return };
        let outer = fields.name(&element[..end]);
        rest = &element[end..];
        while let Some(parameter) = rest.strip_prefix(' ') {
            let Some((name, value)) = parameter.split_once("=\"") else { return };
            let name = fields.inner_name(outer, name.trim());
            let Some(end) = end_of_value(value) else { return };
            let raw = &value[..end];
            let value_text =
                if raw.contains('\\') { fields.make(|out| unescape(raw, out)) } else { Text::Sent(raw) };
            fields.push(name, value_text);
            rest = &value[end + 1..];
        }
        let Some(behind) = rest.strip_prefix(']') else { return };
        rest = behind;
    }
}

fn end_of_value(text: &str) -> Option<usize> {
    let mut is_escaped = false;
    text.bytes().position(|byte| {
        let is_end = byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        is_end
    })
}

fn unescape(raw: &str, out: &mut String) {
    let mut chars = raw.chars().peekable();
    while let Some(c) = chars.next() {
        match chars.peek() {
            Some(next @ ('"' | '\\' | ']')) if c == '\\' => {
                out.push(*next);
                chars.next();
            }
            _ => out.push(c),
        }
    }
}

/// Parses `TIME HOST APP[PROCID]: TEXT`, in which any part except the text may be missing.
fn rfc3164(message: &str, offset_seconds: i64, now_ns: i64) -> Parts<'_> {
    let message = message.trim_start();
    let (time_ns, rest) = match old_time(message, offset_seconds, now_ns) {
        Some((time_ns, rest)) => (Some(time_ns), rest),
        None => {
            let (first, rest) = word(message);
            match date_and_time(first) {
                Some(time_ns) => (Some(time_ns), rest),
                None => (None, message),
            }
        }
    };
    let timestamp = message[..message.len() - rest.len()].trim_end();
    let mut parts = Parts { time_ns, timestamp, text: rest, ..Parts::default() };
    // Without a timestamp, a hostname cannot be distinguished from the first word of the text.
    if time_ns.is_some()
        && let Some((host, rest)) = rest.split_once(' ')
        && is_hostname(host)
    {
        (parts.host, parts.text) = (host, rest);
    }
    if let Some((app, process, text)) = tag(parts.text) {
        (parts.app, parts.process, parts.text) = (app, process, text);
    }
    parts
}

/// Returns whether a word can be a hostname or a tag, as opposed to the start of JSON, XML, CEF or
/// `key=value` text.
fn is_identifier(word: &str) -> bool {
    !word.is_empty() && !word.bytes().any(|byte| matches!(byte, b'{' | b'[' | b'"' | b'<' | b'|' | b'='))
}

fn is_hostname(word: &str) -> bool {
    is_identifier(word) && (!word.contains(':') || word.parse::<Ipv6Addr>().is_ok())
}

/// Splits `APP[PROCESS]: TEXT` or `APP: TEXT` into its parts.
///
/// A process ID identifies a tag reliably, so any name may precede it, such as Docker's `IMAGE:VERSION`.
/// Without a process ID, the only colon must end the word, and the name must contain a letter. That excludes
/// URLs, times of day and the sequence numbers of Cisco devices.
fn tag(text: &str) -> Option<(&str, &str, &str)> {
    let (name, rest) = text.split_at(text.find([' ', '[']).unwrap_or(text.len()));
    let (app, process, rest) = match rest.strip_prefix('[') {
        Some(inside) if name.len() <= MAX_TAG_WITH_PROCESS_BYTES => {
            let (process, rest) = inside.split_once(']')?;
            (name, process, rest.strip_prefix(':')?)
        }
        _ => {
            let app = name.strip_suffix(':')?;
            if app.len() > MAX_TAG_BYTES || app.contains(':') || !app.contains(char::is_alphabetic) {
                return None;
            }
            (app, "", rest)
        }
    };
    is_identifier(app).then(|| (app, process, rest.strip_prefix(' ').unwrap_or(rest)))
}

/// Parses a timestamp such as `Dec  3 12:04:05`, choosing the year that puts it closest to `now_ns`. Also
/// returns the remaining text.
fn old_time(text: &str, offset_seconds: i64, now_ns: i64) -> Option<(i64, &str)> {
    let (month, rest) = (text.get(..3)?, text.get(3..)?.strip_prefix(' ')?);
    let month = MONTHS.iter().position(|known| *known == month)? as i64 + 1;
    let (day, rest) = word(rest.trim_start());
    let (clock, rest) = word(rest);
    let mut numbers = clock.trim_end_matches(':').splitn(3, ':').map(|part| part.parse::<f64>().ok());
    let (hour, minute, second) = (numbers.next()??, numbers.next()??, numbers.next()??);
    if !(0.0..24.0).contains(&hour) || !(0.0..60.0).contains(&minute) || !(0.0..61.0).contains(&second) {
        return None;
    }
    let in_day = ((hour * 3600.0 + minute * 60.0 + second) * 1e6).round() as i64 * 1000;
    let day = day.parse().ok()?;
    let this_year = year_of(now_ns.div_euclid(86_400_000_000_000));
    let times = (this_year - 1..=this_year + 1).filter_map(|year| {
        let seconds = days(year, month, day)? * 86_400 - offset_seconds;
        seconds.checked_mul(1_000_000_000)?.checked_add(in_day)
    });
    Some((times.min_by_key(|time| time.abs_diff(now_ns))?, rest))
}
