//! Request parameters from the query string and form body, and the time and duration formats of the
//! Prometheus API.

use percent_encoding::percent_decode;
use tricord_model::parse_duration_ms;
use tricord_proxy_engine::Error;

/// The name-value pairs of a request. Pairs from the form body precede pairs from the query string.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RequestParams(Vec<(String, String)>);

/// The earliest time that a parameter can specify, in Unix milliseconds.
pub const MIN_TIME_MS: i64 = i64::MIN / 4;
/// The latest time that a parameter can specify, in Unix milliseconds.
pub const MAX_TIME_MS: i64 = i64::MAX / 4;

impl RequestParams {
    /// Parses and concatenates URL-encoded inputs such as `a=b&c=d`.
    #[must_use]
    pub fn parse(inputs: &[&[u8]]) -> Self {
        Self(inputs.iter().flat_map(|text| decode_pairs(text)).collect())
    }

    /// Combines the decoded pairs of a form with a URL-encoded query string.
    #[must_use]
    pub fn with_form(mut form: Vec<(String, String)>, query: &[u8]) -> Self {
        form.extend(decode_pairs(query));
        Self(form)
    }

    /// Appends a pair.
    pub(super) fn push(&mut self, name: &str, value: &str) {
        self.0.push((name.to_owned(), value.to_owned()));
    }

    /// Returns the first value of `name`, or an empty string if it is not set.
    #[must_use]
    pub fn get(&self, name: &str) -> &str {
        self.0.iter().find(|(n, _)| n == name).map_or("", |(_, value)| value)
    }

    /// Returns the name of each parameter.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|(name, _)| name.as_str())
    }

    /// Returns the name and the value of each parameter.
    pub fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// Returns all values of `name`.
    pub fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> + 'a {
        self.0.iter().filter(move |(n, _)| n == name).map(|(_, value)| value.as_str())
    }

    /// Parses a time parameter as Unix milliseconds. Returns `None` if it is not set.
    ///
    /// # Errors
    /// [`Error::BadData`] if the value is not a valid time.
    pub fn time(&self, name: &str) -> Result<Option<i64>, Error> {
        match self.get(name) {
            "" => Ok(None),
            text => parse_time(text).map(Some).map_err(|reason| Error::invalid_parameter(name, reason)),
        }
    }

    /// Parses a required time parameter as Unix milliseconds.
    ///
    /// # Errors
    /// [`Error::BadData`] if the value is missing or not a valid time.
    pub fn required_time(&self, name: &str) -> Result<i64, Error> {
        parse_time(self.get(name)).map_err(|reason| Error::invalid_parameter(name, reason))
    }

    /// Parses a duration parameter in milliseconds. Returns `None` if it is not set.
    ///
    /// # Errors
    /// [`Error::BadData`] if the value is not a valid duration.
    pub fn duration(&self, name: &str) -> Result<Option<i64>, Error> {
        match self.get(name) {
            "" => Ok(None),
            text => parse_duration(text).map(Some).map_err(|reason| Error::invalid_parameter(name, reason)),
        }
    }

    /// Parses a boolean parameter. Returns `default` if it is not set.
    pub(crate) fn flag(&self, name: &str, default: bool) -> Result<bool, Error> {
        match self.get(name) {
            "" => Ok(default),
            "true" | "1" => Ok(true),
            "false" | "0" => Ok(false),
            _ => Err(Error::invalid_parameter(name, "expected true or false")),
        }
    }

    /// Parses a non-negative integer parameter. Returns 0 if it is not set.
    ///
    /// # Errors
    /// [`Error::BadData`] if the value is negative or not an integer.
    pub fn count(&self, name: &str) -> Result<u64, Error> {
        match self.get(name) {
            "" => Ok(0),
            text => match text.parse::<i64>() {
                Ok(count) if count >= 0 => Ok(count as u64),
                Ok(_) => Err(Error::invalid_parameter(name, format!("{name} must be non-negative"))),
                Err(_) => Err(Error::invalid_parameter(name, format!("cannot parse {text:?} to a number"))),
            },
        }
    }
}

/// Decodes the pairs of a URL-encoded input such as `a=b&c=d`.
pub(super) fn decode_pairs(text: &[u8]) -> impl Iterator<Item = (String, String)> {
    text.split(|byte| *byte == b'&').filter(|pair| !pair.is_empty()).map(|pair| {
        let mut sides = pair.splitn(2, |byte| *byte == b'=');
        (
            decode_component(sides.next().unwrap_or_default()),
            decode_component(sides.next().unwrap_or_default()),
        )
    })
}

fn decode_component(text: &[u8]) -> String {
    let spaced: Vec<u8> = text.iter().map(|byte| if *byte == b'+' { b' ' } else { *byte }).collect();
    percent_decode(&spaced).decode_utf8_lossy().into_owned()
}

/// Parses fractional Unix seconds or RFC 3339, and returns Unix milliseconds.
fn parse_time(text: &str) -> Result<i64, String> {
    if let Ok(seconds) = text.parse::<f64>() {
        // As in Prometheus, round the fraction to milliseconds separately from the seconds.
        let millis = seconds.trunc() * 1000.0 + (seconds.fract() * 1000.0).round();
        if millis.is_finite() && (MIN_TIME_MS as f64..=MAX_TIME_MS as f64).contains(&millis) {
            return Ok(millis as i64);
        }
    }
    match text {
        // The minimum and maximum times as Prometheus clients format them.
        "-292273086-05-16T16:47:06Z" => Ok(MIN_TIME_MS),
        "292277025-08-18T07:12:54.999999999Z" => Ok(MAX_TIME_MS),
        _ => parse_rfc3339_ms(text).ok_or_else(|| format!("cannot parse {text:?} to a valid timestamp")),
    }
}

fn parse_rfc3339_ms(text: &str) -> Option<i64> {
    parse_rfc3339(text).map(jiff::Timestamp::as_millisecond)
}

/// Parses a time such as `2026-11-22T01:02:03.5Z`. Also accepts a space instead of the `+` of an offset such
/// as `+02:00`, because an unescaped `+` in a URL decodes to a space.
pub(super) fn parse_rfc3339(text: &str) -> Option<jiff::Timestamp> {
    text.parse().or_else(|_| text.replace(' ', "+").parse()).ok()
}

/// Parses fractional seconds or a duration such as `1h30m`, and returns milliseconds.
///
/// # Errors
/// A message worded as in Prometheus, if the duration is invalid or too large.
pub fn parse_duration(text: &str) -> Result<i64, String> {
    if let Ok(seconds) = text.parse::<f64>() {
        let millis = seconds * 1000.0;
        if millis.is_nan() || millis.abs() > 9.2e12 * 1000.0 {
            return Err(format!("cannot parse {text:?} to a valid duration. It overflows int64"));
        }
        return Ok(millis as i64);
    }
    let ms = parse_duration_ms(text).and_then(|ms| i64::try_from(ms).ok());
    ms.ok_or_else(|| format!("cannot parse {text:?} to a valid duration"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decodes_url_encoded_pairs() {
        let params = RequestParams::parse(&[b"query=a%2Bb+c&match[]=x", b"match%5B%5D=y&bad=%zz&empty"]);
        assert_eq!(params.get("query"), "a+b c");
        assert_eq!(params.all("match[]").collect::<Vec<_>>(), ["x", "y"]);
        assert_eq!((params.get("bad"), params.get("empty"), params.get("none")), ("%zz", "", ""));
    }

    #[test]
    fn parses_seconds_and_rfc3339_times() {
        for (text, expected) in [
            ("1435781451.781", Some(1_435_781_451_781)),
            ("-1.5", Some(-1500)),
            ("2015-07-01T20:10:51.781Z", Some(1_435_781_451_781)),
            ("2015-07-01T22:10:51.781+02:00", Some(1_435_781_451_781)),
            ("2015-07-01T22:10:51.781 02:00", Some(1_435_781_451_781)),
            ("1970-01-01T00:00:00Z", Some(0)),
            ("2024-02-29T00:00:00Z", Some(1_709_164_800_000)),
            ("2023-02-29T00:00:00Z", None),
            ("1763500000000", Some(1_763_500_000_000_000)),
            ("NaN", None),
            ("", None),
            ("2015-07-01", None),
        ] {
            assert_eq!(parse_time(text).ok(), expected, "{text}");
        }
        assert_eq!(parse_time("x"), Err("cannot parse \"x\" to a valid timestamp".to_owned()));
    }

    #[test]
    fn parses_seconds_and_unit_durations() {
        for (text, expected) in [
            ("15", Some(15_000)),
            ("0.5", Some(500)),
            ("1h30m", Some(5_400_000)),
            ("1d5ms", Some(86_400_005)),
            ("1m1h", None),
            ("", None),
            ("5", Some(5000)),
            ("x", None),
            ("1e300", None),
        ] {
            assert_eq!(parse_duration(text).ok(), expected, "{text}");
        }
    }
}
