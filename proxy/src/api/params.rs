//! Request parameters from the query string and form body.

use percent_encoding::percent_decode;
use tricord_api::time::{parse_duration, parse_time};
use tricord_engine::Error;

/// The name-value pairs of a request. Pairs from the form body precede pairs from the query string.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RequestParams(Vec<(String, String)>);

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

    /// Returns all pairs.
    pub(super) fn as_slice(&self) -> &[(String, String)] {
        &self.0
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
}
