//! Tool parameters. One declaration yields both the JSON schema and the validation. Derived schemas would be
//! longer, and an agent pays for every token of them in every conversation.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use crate::error::Error;
use crate::time::{TimeRange, parse_time};

/// The values that a parameter accepts.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ParameterType {
    /// A string. A number is accepted too, for Unix times.
    Text,
    /// One of the listed strings.
    Choice(&'static [&'static str]),
    Flag,
    /// An integer between a minimum and a maximum.
    Count(usize, usize),
    /// An object of label names and values.
    Labels,
}

/// The declaration of a tool parameter.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Parameter {
    name: &'static str,
    value_type: ParameterType,
    description: &'static str,
    is_required: bool,
}

impl Parameter {
    pub(crate) const fn new(
        name: &'static str,
        value_type: ParameterType,
        description: &'static str,
    ) -> Self {
        Self { name, value_type, description, is_required: false }
    }

    pub(crate) const fn text(name: &'static str, description: &'static str) -> Self {
        Self::new(name, ParameterType::Text, description)
    }

    pub(crate) const fn required(self) -> Self {
        Self { is_required: true, ..self }
    }

    fn schema(&self) -> Value {
        let mut schema = match self.value_type {
            ParameterType::Text => json!({"type": "string"}),
            ParameterType::Choice(choices) => json!({"type": "string", "enum": choices}),
            ParameterType::Flag => json!({"type": "boolean"}),
            ParameterType::Count(min, max) => json!({"type": "integer", "minimum": min, "maximum": max}),
            ParameterType::Labels => json!({"type": "object", "additionalProperties": {"type": "string"}}),
        };
        if !self.description.is_empty() {
            schema["description"] = Value::from(self.description);
        }
        schema
    }

    /// Checks a value and returns it as text. Numbers and booleans may be quoted, as agents often send them.
    fn validate(&self, value: &Value) -> Result<String, Error> {
        let text = value.as_str().map_or_else(|| value.to_string(), |text| text.trim().to_owned());
        let (is_valid, expected) = match self.value_type {
            ParameterType::Text => (value.is_string() || value.is_number(), "a string".to_owned()),
            ParameterType::Choice(choices) => {
                (choices.contains(&text.as_str()), format!("one of {}", choices.join(", ")))
            }
            ParameterType::Flag => (text.parse::<bool>().is_ok(), "true or false".to_owned()),
            ParameterType::Count(min, max) => (
                text.parse::<usize>().is_ok_and(|count| (min..=max).contains(&count)),
                format!("an integer from {min} to {max}"),
            ),
            ParameterType::Labels => {
                (text.starts_with('{'), "an object of label names and values".to_owned())
            }
        };
        if is_valid || text.is_empty() {
            return Ok(text);
        }
        Err(Error::InvalidArgument(format!("invalid {}: expected {expected}, got {value}", self.name)))
    }
}

/// Returns the JSON schema of a tool's arguments.
pub(crate) fn input_schema(parameters: &[Parameter]) -> Map<String, Value> {
    let properties = parameters.iter().map(|parameter| (parameter.name.to_owned(), parameter.schema()));
    let required: Vec<&str> =
        parameters.iter().filter(|parameter| parameter.is_required).map(|parameter| parameter.name).collect();
    let mut schema = Map::new();
    schema.insert("type".to_owned(), Value::from("object"));
    schema.insert("properties".to_owned(), Value::Object(properties.collect()));
    if !required.is_empty() {
        schema.insert("required".to_owned(), Value::from(required));
    }
    schema
}

/// The validated arguments of a tool call. Null and the empty string count as absent.
#[derive(Debug)]
pub(crate) struct Arguments {
    values: BTreeMap<&'static str, String>,
    now_ms: i64,
}

impl Arguments {
    pub(crate) fn parse(
        parameters: &[Parameter],
        given: &Map<String, Value>,
        now_ms: i64,
    ) -> Result<Self, Error> {
        let mut arguments = Self { values: BTreeMap::new(), now_ms };
        for (name, value) in given.iter().filter(|(_, value)| !value.is_null()) {
            let Some(parameter) = parameters.iter().find(|parameter| parameter.name == name.as_str()) else {
                let names: Vec<&str> = parameters.iter().map(|parameter| parameter.name).collect();
                let names = names.join(", ");
                return Err(Error::InvalidArgument(format!("unknown argument {name:?}; use {names}")));
            };
            arguments.values.insert(parameter.name, parameter.validate(value)?);
        }
        for parameter in parameters {
            if parameter.is_required && arguments.text(parameter.name).is_empty() {
                return Err(Error::InvalidArgument(format!("the argument {} is required", parameter.name)));
            }
        }
        Ok(arguments)
    }

    /// Returns an argument, or the empty string if it is absent.
    pub(crate) fn text(&self, name: &str) -> &str {
        self.values.get(name).map_or("", String::as_str)
    }

    pub(crate) fn flag(&self, name: &str) -> bool {
        self.text(name) == "true"
    }

    pub(crate) fn count(&self, name: &str) -> Option<usize> {
        self.text(name).parse().ok()
    }

    /// Returns a time argument in Unix milliseconds.
    pub(crate) fn time(&self, name: &str) -> Result<Option<i64>, Error> {
        match self.text(name) {
            "" => Ok(None),
            text => parse_time(text, self.now_ms).map(Some).ok_or_else(|| {
                Error::InvalidArgument(format!(
                    "invalid {name}: expected now, now-1h, RFC 3339 or a Unix time after 1970, got {text:?}"
                ))
            }),
        }
    }

    /// Returns the range from `start` to `end`. By default, it ends now and is `default_ms` long.
    pub(crate) fn range(&self, default_ms: i64) -> Result<TimeRange, Error> {
        let end_ms = self.time("end")?.unwrap_or(self.now_ms);
        checked_range(self.time("start")?.unwrap_or((end_ms - default_ms).max(0)), end_ms, "")
    }

    /// Returns the range from `baseline_start` to `baseline_end`, if they are set.
    pub(crate) fn baseline(&self) -> Result<Option<TimeRange>, Error> {
        match (self.time("baseline_start")?, self.time("baseline_end")?) {
            (None, None) => Ok(None),
            (Some(start_ms), Some(end_ms)) => checked_range(start_ms, end_ms, "baseline_").map(Some),
            _ => {
                Err(Error::InvalidArgument("set both baseline_start and baseline_end, or neither".to_owned()))
            }
        }
    }
}

fn checked_range(start_ms: i64, end_ms: i64, prefix: &str) -> Result<TimeRange, Error> {
    if start_ms >= end_ms {
        return Err(Error::InvalidArgument(format!("{prefix}start must be before {prefix}end")));
    }
    Ok(TimeRange { start_ms, end_ms })
}

#[cfg(test)]
mod tests {
    use super::*;

    const PARAMETERS: [Parameter; 4] = [
        Parameter::new("signal", ParameterType::Choice(&["logs", "traces"]), "").required(),
        Parameter::new("limit", ParameterType::Count(1, 10), ""),
        Parameter::text("start", ""),
        Parameter::text("end", ""),
    ];

    fn parse_range(given: &Value) -> Result<(i64, i64), String> {
        let arguments = Arguments::parse(&PARAMETERS, given.as_object().unwrap(), 100_000);
        let range = arguments.and_then(|arguments| arguments.range(10_000));
        range.map(|range| (range.start_ms, range.end_ms)).map_err(|error| error.to_string())
    }

    #[test]
    fn applies_defaults() {
        assert_eq!(
            parse_range(&json!({"signal": "logs", "start": null, "limit": ""})),
            Ok((90_000, 100_000))
        );
        assert_eq!(parse_range(&json!({"signal": "logs", "end": 50, "limit": "3"})), Ok((40_000, 50_000)));
    }

    #[test]
    fn explains_invalid_arguments() {
        for (given, expected) in [
            (json!({}), "the argument signal is required"),
            (json!({"signal": "sql"}), "invalid signal: expected one of logs, traces, got \"sql\""),
            (
                json!({"signal": "logs", "limit": 11}),
                "invalid limit: expected an integer from 1 to 10, got 11",
            ),
            (
                json!({"signal": "logs", "from": "now"}),
                "unknown argument \"from\"; use signal, limit, start, end",
            ),
            (json!({"signal": "logs", "start": []}), "invalid start: expected a string, got []"),
            (json!({"signal": "logs", "start": "now"}), "start must be before end"),
        ] {
            assert_eq!(parse_range(&given), Err(expected.to_owned()));
        }
    }
}
