//! Typed query and form parameters: one struct parses, encodes and documents the parameters of a route.
//!
//! serde's form decoders do not fit the released behavior, in which an empty value means "not set", the first
//! of repeated values wins, and errors name the parameter.

use std::collections::BTreeSet;
use std::fmt::Display;

use serde_json::{Value, json};

use crate::time::{DurationParam, TimeParam};

/// A decoded name and value.
pub type ParameterPair = (String, String);

/// Parameters that the server handles before it calls a handler.
const COMMON_PARAMETERS: [&str; 4] = ["clusters", "partial_response", "snapshot", "timeout"];
const MAX_REPORTED_NAMES: usize = 5;

/// A parameter with an invalid value.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid parameter \"{name}\": {reason}")]
pub struct InvalidParameter {
    /// The name of the parameter.
    pub name: &'static str,
    /// The reason why the value is invalid.
    pub reason: String,
}

impl InvalidParameter {
    /// Creates the error for the parameter `name`.
    pub fn new(name: &'static str, reason: impl Display) -> Self {
        Self { name, reason: reason.to_string() }
    }
}

/// The documentation of a parameter.
#[derive(Debug)]
pub struct ParameterSpec {
    /// The name. A final `*` matches any text.
    pub name: &'static str,
    /// The comment of the field.
    pub description: &'static str,
    /// The JSON schema of the value.
    pub schema: Value,
}

/// A struct that `parameters!` declared, or one of its fields. A struct ignores `name`, so its parameters are
/// flattened into a struct that contains it.
pub trait Parameters: Sized {
    /// Reads the field `name`.
    fn read(pairs: &[ParameterPair], name: &'static str) -> Result<Self, InvalidParameter>;

    /// Appends the field `name`, unless it is not set.
    fn write(&self, name: &'static str, pairs: &mut Vec<ParameterPair>);

    /// Appends the documentation of the field `name`.
    fn describe(name: &'static str, description: &'static str, specs: &mut Vec<ParameterSpec>);

    /// Parses the parameters of a request. Also returns a warning if some of them are unknown.
    fn from_pairs(pairs: &[ParameterPair]) -> Result<(Self, Option<String>), InvalidParameter> {
        Ok((Self::read(pairs, "")?, describe_unknown(pairs, &Self::specs())))
    }

    /// Returns the pairs that a client sends.
    fn to_pairs(&self) -> Vec<ParameterPair> {
        let mut pairs = Vec::new();
        self.write("", &mut pairs);
        pairs
    }

    /// Returns the documentation of all parameters.
    #[must_use]
    fn specs() -> Vec<ParameterSpec> {
        let mut specs = Vec::new();
        Self::describe("", "", &mut specs);
        specs
    }
}

fn describe_unknown(pairs: &[ParameterPair], specs: &[ParameterSpec]) -> Option<String> {
    let known: Vec<&str> = specs.iter().map(|spec| spec.name).collect();
    let is_known = |name: &str| {
        let mut patterns = known.iter().chain(&COMMON_PARAMETERS);
        patterns.any(|pattern| {
            pattern.strip_suffix('*').map_or(*pattern == name, |start| name.starts_with(start))
        })
    };

    let unknown = pairs.iter().filter(|(name, _)| !is_known(name)).take(MAX_REPORTED_NAMES);
    let unknown: BTreeSet<String> = unknown.map(|(name, _)| format!("\"{name:.64}\"")).collect();
    if unknown.is_empty() {
        return None;
    }

    let accepted = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
    Some(format!(
        "ignored the unknown parameter {}; this route accepts {accepted}",
        Vec::from_iter(unknown).join(", ")
    ))
}

/// Declares a struct of parameters. A field is a `String`, a `Vec<String>`, an `Option` of a [`ParameterValue`]
/// or another such struct. `field as "name": Type` sets a name that is not a Rust identifier.
macro_rules! parameters {
    (
        $(#[$attribute:meta])*
        pub struct $name:ident {$(
            $(#[doc = $description:literal])+
            pub $field:ident $(as $wire_name:literal)?: $kind:ty,
        )+}
    ) => {
        $(#[$attribute])*
        #[derive(Clone, Debug, Default)]
        pub struct $name {$(
            $(#[doc = $description])+
            pub $field: $kind,
        )+}

        const _: () = {
            use $crate::parameters::{InvalidParameter, ParameterPair, ParameterSpec, Parameters};

            impl Parameters for $name {
                fn read(pairs: &[ParameterPair], _: &'static str) -> Result<Self, InvalidParameter> {
                    Ok(Self { $($field: Parameters::read(pairs, [$($wire_name,)? stringify!($field)][0])?,)+ })
                }

                fn write(&self, _: &'static str, pairs: &mut Vec<ParameterPair>) {
                    $(Parameters::write(&self.$field, [$($wire_name,)? stringify!($field)][0], pairs);)+
                }

                fn describe(_: &'static str, _: &'static str, specs: &mut Vec<ParameterSpec>) {$(
                    let description = concat!($($description),+).trim_ascii();
                    <$kind>::describe([$($wire_name,)? stringify!($field)][0], description, specs);
                )+}
            }
        };
    };
}
pub(crate) use parameters;

/// The type of one parameter's value.
pub trait ParameterValue: Sized + Display {
    /// Parses the value of the parameter `name`. `text` is not empty.
    fn parse(name: &'static str, text: &str) -> Result<Self, InvalidParameter>;

    /// Returns the JSON schema.
    fn schema() -> Value;
}

fn values<'a>(pairs: &'a [ParameterPair], name: &'static str) -> impl Iterator<Item = &'a String> {
    pairs.iter().filter(move |pair| pair.0 == name).map(|pair| &pair.1)
}

impl Parameters for () {
    fn read(_: &[ParameterPair], _: &'static str) -> Result<Self, InvalidParameter> {
        Ok(())
    }

    fn write(&self, _: &'static str, _: &mut Vec<ParameterPair>) {}

    fn describe(_: &'static str, _: &'static str, _: &mut Vec<ParameterSpec>) {}
}

impl Parameters for String {
    fn read(pairs: &[ParameterPair], name: &'static str) -> Result<Self, InvalidParameter> {
        Ok(values(pairs, name).next().cloned().unwrap_or_default())
    }

    fn write(&self, name: &'static str, pairs: &mut Vec<ParameterPair>) {
        pairs.extend((!self.is_empty()).then(|| (name.to_owned(), self.clone())));
    }

    fn describe(name: &'static str, description: &'static str, specs: &mut Vec<ParameterSpec>) {
        specs.push(ParameterSpec { name, description, schema: json!({ "type": "string" }) });
    }
}

impl Parameters for Vec<String> {
    fn read(pairs: &[ParameterPair], name: &'static str) -> Result<Self, InvalidParameter> {
        Ok(values(pairs, name).cloned().collect())
    }

    fn write(&self, name: &'static str, pairs: &mut Vec<ParameterPair>) {
        pairs.extend(self.iter().map(|value| (name.to_owned(), value.clone())));
    }

    fn describe(name: &'static str, description: &'static str, specs: &mut Vec<ParameterSpec>) {
        let schema = json!({ "type": "array", "items": { "type": "string" } });
        specs.push(ParameterSpec { name, description, schema });
    }
}

impl<T: ParameterValue> Parameters for Option<T> {
    fn read(pairs: &[ParameterPair], name: &'static str) -> Result<Self, InvalidParameter> {
        let text = values(pairs, name).next().filter(|text| !text.is_empty());
        text.map(|text| T::parse(name, text)).transpose()
    }

    fn write(&self, name: &'static str, pairs: &mut Vec<ParameterPair>) {
        pairs.extend(self.as_ref().map(|value| (name.to_owned(), value.to_string())));
    }

    fn describe(name: &'static str, description: &'static str, specs: &mut Vec<ParameterSpec>) {
        specs.push(ParameterSpec { name, description, schema: T::schema() });
    }
}

impl ParameterValue for bool {
    fn parse(name: &'static str, text: &str) -> Result<Self, InvalidParameter> {
        match text {
            "true" | "1" => Ok(true),
            "false" | "0" => Ok(false),
            _ => Err(InvalidParameter::new(name, "expected true or false")),
        }
    }

    fn schema() -> Value {
        json!({ "type": "boolean" })
    }
}

impl ParameterValue for u64 {
    fn parse(name: &'static str, text: &str) -> Result<Self, InvalidParameter> {
        match text.parse::<i64>().map(Self::try_from) {
            Ok(Ok(count)) => Ok(count),
            Ok(Err(_)) => Err(InvalidParameter::new(name, format!("{name} must be non-negative"))),
            Err(_) => Err(InvalidParameter::new(name, format!("cannot parse {text:?} to a number"))),
        }
    }

    fn schema() -> Value {
        json!({ "type": "integer", "minimum": 0 })
    }
}

impl ParameterValue for TimeParam {
    fn parse(name: &'static str, text: &str) -> Result<Self, InvalidParameter> {
        text.parse().map_err(|error| InvalidParameter::new(name, error))
    }

    fn schema() -> Value {
        json!({ "anyOf": [{ "type": "number" }, { "type": "string", "format": "date-time" }] })
    }
}

impl ParameterValue for DurationParam {
    fn parse(name: &'static str, text: &str) -> Result<Self, InvalidParameter> {
        text.parse().map_err(|error| InvalidParameter::new(name, error))
    }

    fn schema() -> Value {
        json!({ "anyOf": [{ "type": "number" }, { "type": "string", "pattern": "^([0-9]+(ms|[smhdwy]))+$" }] })
    }
}

#[cfg(test)]
mod tests {
    #![expect(unreachable_pub, reason = "the macro declares public structs")]

    use super::*;

    parameters! {
        pub struct ExampleParams {
            /// A name.
            pub service: String,
            /// Selectors.
            pub selectors as "match[]": Vec<String>,
            /// A time.
            pub time: Option<TimeParam>,
        }
    }

    fn pairs(query: &str) -> Vec<ParameterPair> {
        let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
        pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
    }

    #[test]
    fn parses_and_encodes_parameters() {
        for (query, encoded) in [
            ("service=a&service=b&time=&snapshot=s", "service=a"),
            ("match[]=a&match[]=b", "match[]=a&match[]=b"),
            ("time=1763500000123456789", "time=1763500000.123"),
        ] {
            let (parsed, warning) = ExampleParams::from_pairs(&pairs(query)).unwrap();
            assert_eq!((parsed.to_pairs(), warning), (pairs(encoded), None));
        }
    }

    #[test]
    fn reports_unknown_and_invalid_parameters() {
        let (_, warning) = ExampleParams::from_pairs(&pairs("servce=a")).unwrap();
        let expected = r#"ignored the unknown parameter "servce"; this route accepts service, match[], time"#;
        assert_eq!(warning.as_deref(), Some(expected));

        let error = ExampleParams::from_pairs(&pairs("time=x")).unwrap_err();
        assert_eq!(error.to_string(), r#"invalid parameter "time": cannot parse "x" to a valid timestamp"#);
    }
}
