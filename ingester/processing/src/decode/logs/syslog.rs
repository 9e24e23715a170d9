//! Decodes syslog messages: RFC 5424, and the RFC 3164 variants found in practice. No message is rejected as
//! malformed; anything that cannot be parsed becomes part of the log line.

use std::net::Ipv6Addr;
use std::ops::RangeInclusive;

use jiff::Timestamp;
use jiff::tz::Offset;
use tricord_model::logs::level::{SYSLOG_SEVERITIES, from_syslog_severity};

use super::time::{midnight_seconds, parse_rfc3339};
use super::{FieldText, LogStream, RecordCollector, RecordFields};
use crate::error::Error;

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
pub(super) const MAX_FUTURE_NS: i64 = 10 * 60 * 1_000_000_000;
/// The UTC offsets in use that are not whole hours, in minutes.
const FRACTIONAL_ZONES_MINUTES: [i64; 13] =
    [-570, -210, -150, 210, 270, 330, 345, 390, 525, 570, 630, 765, 825];
/// How far delays and clock drift may move a timestamp from the local time of a zone.
const ZONE_TOLERANCE_SECONDS: u64 = 5 * 60;
const MAX_TAG_BYTES: usize = 64;
/// Limit for a tag that is followed by a process ID. Docker can put a full image reference there.
const MAX_TAG_WITH_PID_BYTES: usize = 255;

/// Information about a message that comes from the listener instead of the message itself.
#[derive(Clone, Copy, Debug)]
pub struct MessageContext<'a> {
    /// The client's address, used if the message has no hostname.
    pub address: &'a str,
    /// UTC offset in seconds for timestamps without a time zone.
    pub offset_seconds: i64,
    /// Whether the message was truncated.
    pub is_truncated: bool,
}

/// The parsed fields of a message. Missing strings are empty.
#[derive(Debug, Default, PartialEq)]
struct SyslogFields<'a> {
    time_ns: Option<i64>,
    /// The timestamp as the client wrote it.
    timestamp: &'a str,
    host: &'a str,
    app: &'a str,
    proc_id: &'a str,
    msg_id: &'a str,
    structured_data: &'a str,
    text: &'a str,
}

/// Decodes syslog messages, reusing one field buffer.
#[derive(Default)]
pub struct SyslogDecoder {
    field_buffer: RecordFields<'static>,
    /// Set only by [`SyslogDecoder::for_rejected`]: the timestamp range that the data nodes accepted in the
    /// first write.
    accepted_ms: Option<RangeInclusive<i64>>,
}

impl SyslogDecoder {
    /// Returns a decoder for writing a batch again after the data nodes rejected some of its messages because
    /// of their timestamps. Messages with a timestamp in `accepted_ms` are already stored and are skipped.
    /// All other messages get the arrival time as their timestamp.
    pub fn for_rejected(accepted_ms: RangeInclusive<i64>) -> Self {
        Self { accepted_ms: Some(accepted_ms), ..Self::default() }
    }

    /// Decodes a message. Syslog cannot report an error to the client, so a timestamp that is too far in the future
    /// or in an unexpected time zone is replaced with the arrival time and kept in the `original_timestamp` field.
    ///
    /// # Errors
    /// [`Error::TooLarge`] if the budget is exhausted.
    pub fn decode(
        &mut self,
        message: &str,
        context: MessageContext<'_>,
        collector: &mut RecordCollector<'_>,
    ) -> Result<(), Error> {
        let message = message.trim_end_matches(['\n', '\r', '\0']);
        let (priority, rest) = split_priority(message);
        let parsed = parse_rfc5424(rest)
            .unwrap_or_else(|| parse_rfc3164(rest, context.offset_seconds, collector.now_ns));

        let mut time_ns = parsed.time_ns.unwrap_or(collector.now_ns);
        let ahead_ns = time_ns.saturating_sub(collector.now_ns);
        if ahead_ns > MAX_FUTURE_NS || is_in_other_zone(parsed.timestamp, ahead_ns, context.offset_seconds) {
            time_ns = collector.now_ns;
        }
        if let Some(accepted_ms) = &self.accepted_ms {
            if accepted_ms.contains(&time_ns.div_euclid(1_000_000)) {
                return Ok(());
            }
            time_ns = collector.now_ns;
        }

        let host = if parsed.host.is_empty() { context.address } else { parsed.host };
        let stream =
            LogStream::new(vec![("app_name", parsed.app), ("hostname", host)]).map_err(Error::Invalid)?;

        let mut fields = std::mem::take(&mut self.field_buffer).recycle();
        push_structured_data(parsed.structured_data, &mut fields);
        fields.push_borrowed("proc_id", parsed.proc_id);
        fields.push_borrowed("msg_id", parsed.msg_id);
        fields.push_borrowed(
            "facility",
            FACILITIES.get(usize::from(priority >> 3)).copied().unwrap_or_default(),
        );
        fields.push_borrowed("severity", SYSLOG_SEVERITIES[usize::from(priority & 7)]);
        fields.push_borrowed(super::LEVEL_FIELD, from_syslog_severity(priority & 7).unwrap_or_default());

        if parsed.time_ns.is_some_and(|sent_ns| sent_ns != time_ns) {
            fields.push_borrowed("original_timestamp", parsed.timestamp);
        }
        if context.is_truncated {
            fields.push_borrowed("truncated", "true");
        }

        collector.push_record(&stream, time_ns, parsed.text, &[], &fields)?;
        self.field_buffer = fields.recycle();
        Ok(())
    }
}

/// Returns whether `timestamp` has no time zone, and is the current time of another zone than the one assumed when
/// parsing it. `ahead_ns` is the parsed time minus the arrival time.
fn is_in_other_zone(timestamp: &str, ahead_ns: i64, offset_seconds: i64) -> bool {
    let ahead_seconds = ahead_ns / 1_000_000_000;
    if ahead_seconds.unsigned_abs() <= ZONE_TOLERANCE_SECONDS {
        return false;
    }

    let is_bsd = timestamp.starts_with(char::is_alphabetic);
    let has_zone = timestamp.split_once(':').is_some_and(|(_, rest)| rest.contains(['Z', 'z', '+', '-']));
    let zone_seconds = ahead_seconds + if is_bsd { offset_seconds } else { 0 };

    let mut zones_minutes = (-12..=14_i64).map(|hours| hours * 60).chain(FRACTIONAL_ZONES_MINUTES);
    !has_zone && zones_minutes.any(|minutes| zone_seconds.abs_diff(minutes * 60) <= ZONE_TOLERANCE_SECONDS)
}

/// Splits off a leading priority such as `<13>`, or returns the default priority.
fn split_priority(message: &str) -> (u8, &str) {
    let parse = || {
        let (number, rest) = message.strip_prefix('<')?.split_once('>')?;
        let number = number.parse::<u8>().ok().filter(|number| *number < 192)?;
        Some((number, rest))
    };
    parse().unwrap_or((DEFAULT_PRIORITY, message))
}

/// Splits `text` at the first space.
fn split_word(text: &str) -> (&str, &str) {
    text.split_once(' ').unwrap_or((text, ""))
}

/// Parses an RFC 3339 timestamp. Rejects a bare date, because the time of day may follow as the next word.
fn parse_date_time(word: &str) -> Option<i64> {
    parse_rfc3339(word).filter(|_| word.contains(':'))
}

/// Parses `1 TIME HOST APP PROCID MSGID DATA TEXT`, in which `-` marks an empty field.
fn parse_rfc5424(message: &str) -> Option<SyslogFields<'_>> {
    let rest = message.strip_prefix("1 ")?;
    let (time, rest) = split_word(rest);
    let time_ns = if time == "-" { None } else { Some(parse_date_time(time)?) };

    let nil_to_empty = |text| if text == "-" { "" } else { text };
    let (host, rest) = split_word(rest);
    let (app, rest) = split_word(rest);
    let (proc_id, rest) = split_word(rest);
    let (msg_id, rest) = split_word(rest);
    let (structured_data, text) = split_structured_data(rest);

    Some(SyslogFields {
        time_ns,
        timestamp: time,
        host: nil_to_empty(host),
        app: nil_to_empty(app),
        proc_id: nil_to_empty(proc_id),
        msg_id: nil_to_empty(msg_id),
        structured_data,
        // When rsyslog relays a message, it keeps the space that followed the tag.
        text: text.strip_prefix(['\u{feff}', ' ']).unwrap_or(text),
    })
}

/// Splits `text` into its structured data (`-` or `[id name="value"][…]`) and the message text.
fn split_structured_data(text: &str) -> (&str, &str) {
    if let Some(rest) = text.strip_prefix('-') {
        return ("", rest.strip_prefix(' ').unwrap_or(rest));
    }

    let mut is_in_element = false;
    let mut is_quoted = false;
    let mut is_escaped = false;
    for (offset, byte) in text.bytes().enumerate() {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' if is_quoted => is_escaped = true,
            b'"' if is_in_element => is_quoted = !is_quoted,
            b']' if !is_quoted => is_in_element = false,
            b'[' if !is_in_element => is_in_element = true,
            _ if is_in_element => {}
            _ => return (&text[..offset], text[offset..].strip_prefix(' ').unwrap_or(&text[offset..])),
        }
    }

    // Unterminated structured data is treated as message text.
    if is_in_element { ("", text) } else { (text, "") }
}

/// Adds each structured data parameter as a field named `<element>_<parameter>`.
fn push_structured_data<'a>(structured_data: &'a str, fields: &mut RecordFields<'a>) {
    let mut rest = structured_data;
    while let Some(element) = rest.strip_prefix('[') {
        let Some(end) = element.find([' ', ']']) else { return };
        let outer = fields.sanitize_name(&element[..end]);
        rest = &element[end..];

        while let Some(parameter) = rest.strip_prefix(' ') {
            let Some((name, value)) = parameter.split_once("=\"") else { return };
            let name = fields.nested_name(outer, name.trim());
            let Some(end) = find_value_end(value) else { return };
            let raw = &value[..end];
            let value_text = if raw.contains('\\') {
                fields.write_text(|out| unescape(raw, out))
            } else {
                FieldText::Borrowed(raw)
            };
            fields.push(name, value_text);
            rest = &value[end + 1..];
        }

        let Some(after_element) = rest.strip_prefix(']') else { return };
        rest = after_element;
    }
}

fn find_value_end(text: &str) -> Option<usize> {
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
fn parse_rfc3164(message: &str, offset_seconds: i64, now_ns: i64) -> SyslogFields<'_> {
    let message = message.trim_start();
    let (time_ns, rest) = match parse_bsd_timestamp(message, offset_seconds, now_ns) {
        Some((time_ns, rest)) => (Some(time_ns), rest),
        None => {
            let (first, rest) = split_word(message);
            match parse_date_time(first) {
                Some(time_ns) => (Some(time_ns), rest),
                None => (None, message),
            }
        }
    };

    let timestamp = message[..message.len() - rest.len()].trim_end();
    let mut parsed = SyslogFields { time_ns, timestamp, text: rest, ..SyslogFields::default() };
    // Without a timestamp, a hostname cannot be distinguished from the first word of the text.
    if time_ns.is_some()
        && let Some((host, rest)) = rest.split_once(' ')
        && is_hostname(host)
    {
        (parsed.host, parsed.text) = (host, rest);
    }

    if let Some((app, proc_id, text)) = split_tag(parsed.text) {
        (parsed.app, parsed.proc_id, parsed.text) = (app, proc_id, text);
    }
    parsed
}

/// Returns whether a word can be a hostname or a tag, as opposed to the start of JSON, XML, CEF or
/// `key=value` text.
fn is_identifier(word: &str) -> bool {
    !word.is_empty() && !word.bytes().any(|byte| matches!(byte, b'{' | b'[' | b'"' | b'<' | b'|' | b'='))
}

fn is_hostname(word: &str) -> bool {
    is_identifier(word) && (!word.contains(':') || word.parse::<Ipv6Addr>().is_ok())
}

/// Splits `APP[PROCID]: TEXT` or `APP: TEXT` into its parts. The part before the colon is the tag.
///
/// A process ID identifies a tag reliably, so any name may precede it, such as Docker's `IMAGE:VERSION`.
/// Without a process ID, the first word must end in a colon, contain no other colon, and contain a letter.
/// That excludes URLs, times of day and the sequence numbers of Cisco devices.
fn split_tag(text: &str) -> Option<(&str, &str, &str)> {
    let (name, rest) = text.split_at(text.find([' ', '[']).unwrap_or(text.len()));
    let (app, proc_id, rest) = match rest.strip_prefix('[') {
        Some(inside) if name.len() <= MAX_TAG_WITH_PID_BYTES => {
            let (proc_id, rest) = inside.split_once(']')?;
            (name, proc_id, rest.strip_prefix(':')?)
        }
        _ => {
            let app = name.strip_suffix(':')?;
            if app.len() > MAX_TAG_BYTES || app.contains(':') || !app.contains(char::is_alphabetic) {
                return None;
            }
            (app, "", rest)
        }
    };
    is_identifier(app).then(|| (app, proc_id, rest.strip_prefix(' ').unwrap_or(rest)))
}

/// Parses a timestamp such as `Dec  3 12:04:05`, choosing the year that puts it closest to `now_ns`. Also
/// returns the remaining text.
fn parse_bsd_timestamp(text: &str, offset_seconds: i64, now_ns: i64) -> Option<(i64, &str)> {
    let month = text.get(..3)?;
    let rest = text.get(3..)?.strip_prefix(' ')?;
    let month = MONTHS.iter().position(|name| *name == month)? as i8 + 1;

    let (day, rest) = split_word(rest.trim_start());
    let (clock, rest) = split_word(rest);
    let mut numbers = clock.trim_end_matches(':').splitn(3, ':').map(|part| part.parse::<f64>().ok());
    let hour = numbers.next()??;
    let minute = numbers.next()??;
    let second = numbers.next()??;
    if !(0.0..24.0).contains(&hour) || !(0.0..60.0).contains(&minute) || !(0.0..61.0).contains(&second) {
        return None;
    }
    let time_of_day_ns = ((hour * 3600.0 + minute * 60.0 + second) * 1e6).round() as i64 * 1000;

    let day = day.parse().ok()?;
    let this_year = Offset::UTC.to_datetime(Timestamp::from_nanosecond(now_ns.into()).ok()?).year();
    let candidates = (this_year - 1..=this_year + 1).filter_map(|year| {
        let seconds = midnight_seconds(year, month, day)? - offset_seconds;
        seconds.checked_mul(1_000_000_000)?.checked_add(time_of_day_ns)
    });
    Some((candidates.min_by_key(|time| time.abs_diff(now_ns))?, rest))
}
