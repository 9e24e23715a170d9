//! Converts OTLP attributes to labels.

use std::borrow::Cow;
use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine};
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::common::v1::{AnyValue, InstrumentationScope, KeyValue};
use tricord_model::{Labels, METRIC_NAME};

use super::{TranslationStrategy, label_name};
use crate::decode::json::format_float;
use crate::decode::labels::{normalize_labels, truncate_for_message};
use crate::decode::wire_labels::push_label;

/// A label set without a metric name, sorted by name and with unique names. Strings that need no conversion
/// are borrowed from the request.
#[derive(Debug, Clone, Default)]
pub(super) struct LabelPairs<'a>(Vec<(Cow<'a, str>, Cow<'a, str>)>);

/// Returns the rejection reason for an attribute key that cannot be converted to a label name.
pub(super) fn invalid_key_reason(key: &str) -> String {
    if key.is_empty() {
        return "an attribute has an empty key".to_owned();
    }
    format!(
        "attribute {:?} cannot be converted to a label name because it has no ASCII letters or digits",
        truncate_for_message(key)
    )
}

fn sorted_by_key<'a>(attributes: impl IntoIterator<Item = &'a KeyValue>) -> Vec<&'a KeyValue> {
    let mut attributes: Vec<&KeyValue> = attributes.into_iter().collect();
    attributes.sort_by(|a, b| a.key.cmp(&b.key));
    attributes
}

impl<'a> LabelPairs<'a> {
    /// Converts attributes to labels. If names collide, the values are joined with `;` in key order.
    pub(super) fn from_attributes(
        attributes: impl IntoIterator<Item = &'a KeyValue>,
        strategy: TranslationStrategy,
    ) -> Result<Self, String> {
        let attributes = sorted_by_key(attributes);
        let mut pairs: Vec<(Cow<'a, str>, Cow<'a, str>)> = Vec::with_capacity(attributes.len() + 2);
        for attribute in attributes {
            let name = label_name(&attribute.key, strategy);
            if name.is_empty() {
                return Err(invalid_key_reason(&attribute.key));
            }
            pairs.push((name, attribute_to_string(attribute.value.as_ref())));
        }

        // The sort is stable, so colliding names stay in key order.
        pairs.sort_by(|(a, _), (b, _)| a.cmp(b));
        pairs.dedup_by(|(later, later_value), (name, value)| {
            let is_same = later == name;
            if is_same && value.is_empty() {
                std::mem::swap(value, later_value);
            } else if is_same {
                let joined = value.to_mut();
                joined.push(';');
                joined.push_str(later_value);
            }
            is_same
        });

        // An empty value means that the label is absent, so it must not hide a promoted resource attribute.
        pairs.retain(|(_, value)| !value.is_empty());
        Ok(Self(pairs))
    }

    /// Converts promoted resource attributes to labels. If names collide, different values are joined with
    /// `;` in key order.
    pub(super) fn from_promoted(
        attributes: impl IntoIterator<Item = &'a KeyValue>,
        strategy: TranslationStrategy,
    ) -> Result<Self, String> {
        let mut pairs = Self::default();
        for attribute in sorted_by_key(attributes) {
            let name = label_name(&attribute.key, strategy);
            if name.is_empty() {
                return Err(invalid_key_reason(&attribute.key));
            }
            pairs.join(name, attribute_to_string(attribute.value.as_ref()));
        }
        pairs.0.retain(|(_, value)| !value.is_empty());
        Ok(pairs)
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.find(name).ok().map(|index| &*self.0[index].1)
    }

    /// Returns whether the label exists and has a non-empty value.
    pub(super) fn contains(&self, name: &str) -> bool {
        self.get(name).is_some_and(|value| !value.is_empty())
    }

    fn find(&self, name: &str) -> Result<usize, usize> {
        self.0.binary_search_by(|(existing, _)| (**existing).cmp(name))
    }

    /// Sets a label, replacing any existing value.
    pub(super) fn set(&mut self, name: impl Into<Cow<'a, str>>, value: impl Into<Cow<'a, str>>) {
        let name = name.into();
        match self.find(&name) {
            Ok(index) => self.0[index].1 = value.into(),
            Err(index) => self.0.insert(index, (name, value.into())),
        }
    }

    /// Adds a label. If it already has a different value, appends the new value after a `;`.
    fn join(&mut self, name: Cow<'a, str>, value: Cow<'a, str>) {
        match self.find(&name) {
            Ok(index) => {
                let existing = &mut self.0[index].1;
                if existing.is_empty() {
                    *existing = value;
                } else if !value.is_empty() && *existing != value {
                    existing.to_mut().extend([";", &*value]);
                }
            }
            Err(index) => self.0.insert(index, (name, value)),
        }
    }

    /// Adds the labels of `other` whose names are not present yet.
    pub(super) fn insert_missing(&mut self, other: &'a LabelPairs<'_>) {
        for (name, value) in &other.0 {
            if let Err(index) = self.find(name) {
                self.0.insert(index, (Cow::Borrowed(&**name), Cow::Borrowed(&**value)));
            }
        }
    }

    /// Sets all labels of `other`, replacing existing values. An empty value removes the label from the
    /// series.
    pub(super) fn overlay(&mut self, other: &'a LabelPairs<'_>) {
        for (name, value) in &other.0 {
            self.set(&**name, &**value);
        }
    }

    /// Returns the approximate memory size of the labels in bytes.
    pub(super) fn size(&self) -> usize {
        self.0.iter().map(|(name, value)| name.len() + value.len() + 16).sum()
    }

    /// Returns the total number of characters in all names and values.
    pub(super) fn char_count(&self) -> usize {
        self.0.iter().map(|(name, value)| name.chars().count() + value.chars().count()).sum()
    }

    /// Returns the sorted labels of a series, including the metric name and an optional extra label (`le` or
    /// `quantile`).
    pub(super) fn series_labels<'s>(
        &'s self,
        metric: &'s str,
        extra_label: Option<(&'s str, &'s str)>,
    ) -> Result<Vec<(&'s str, &'s str)>, String> {
        let is_overridden = |name: &str| {
            name == METRIC_NAME || extra_label.is_some_and(|(extra_label, _)| extra_label == name)
        };

        let mut pairs: Vec<(&str, &str)> = Vec::with_capacity(self.0.len() + 2);
        pairs.push((METRIC_NAME, metric));
        pairs.extend(
            self.0
                .iter()
                .map(|(name, value)| (&**name, &**value))
                .filter(|(n, v)| !is_overridden(n) && !v.is_empty()),
        );
        pairs.extend(extra_label);

        normalize_labels(&mut pairs).map_err(|error| {
            format!("invalid labels for metric {:?}: {error}", truncate_for_message(metric))
        })?;
        Ok(pairs)
    }

    /// Appends the labels to a label cache key. Returns `false` if a label is too long to cache.
    pub(super) fn append_cache_key(&self, key: &mut Vec<u8>) -> bool {
        self.0.iter().all(|(name, value)| push_label(name, value, key))
    }

    /// Appends the labels that [`LabelPairs::series_labels`] would return to a label cache key. Returns
    /// `false` if a label is too long to cache.
    pub(super) fn append_series_cache_key(
        &self,
        metric: &str,
        extra_label: Option<(&str, &str)>,
        key: &mut Vec<u8>,
    ) -> bool {
        push_label(METRIC_NAME, metric, key)
            && extra_label.is_none_or(|(name, value)| push_label(name, value, key))
            && self.append_cache_key(key)
    }

    /// Returns an owned copy of the labels, for use in an exemplar.
    pub(super) fn to_labels(&self) -> Labels {
        Labels::from_pairs(self.0.iter().map(|(name, value)| (&**name, &**value)))
    }
}

/// Returns the `otel_scope_…` labels of an instrumentation scope, or no labels if the scope has no name.
///
/// Labels with empty values are included, so that they override data point attributes with the same names.
pub(super) fn scope_labels<'a>(
    scope: Option<&'a InstrumentationScope>,
    schema_url: &'a str,
    strategy: TranslationStrategy,
) -> LabelPairs<'a> {
    let mut pairs = LabelPairs::default();
    let Some(scope) = scope.filter(|scope| !scope.name.is_empty()) else { return pairs };
    for attribute in sorted_by_key(&scope.attributes) {
        let name = label_name(&format!("otel_scope_{}", attribute.key), strategy).into_owned();
        pairs.join(Cow::Owned(name), attribute_to_string(attribute.value.as_ref()));
    }
    for (name, value) in [("name", &*scope.name), ("version", &*scope.version), ("schema_url", schema_url)] {
        pairs.set(format!("otel_scope_{name}"), value);
    }
    pairs
}

/// Formats an attribute value as a label value. Arrays and maps are formatted as JSON.
pub(super) fn attribute_to_string(value: Option<&AnyValue>) -> Cow<'_, str> {
    match value.and_then(|value| value.value.as_ref()) {
        Some(Value::StringValue(text)) => Cow::Borrowed(text),
        Some(Value::BoolValue(value)) => Cow::Borrowed(if *value { "true" } else { "false" }),
        Some(Value::IntValue(value)) => Cow::Owned(value.to_string()),
        Some(Value::DoubleValue(value)) => Cow::Owned(format_float(*value)),
        Some(Value::BytesValue(bytes)) => Cow::Owned(BASE64_STANDARD.encode(bytes)),
        Some(value @ (Value::ArrayValue(_) | Value::KvlistValue(_))) => {
            let mut out = String::new();
            // JSON cannot represent infinity or NaN, so a value that contains either becomes an empty string.
            Cow::Owned(write_json(Some(value), &mut out).map_or(String::new(), |()| out))
        }
        _ => Cow::Borrowed(""),
    }
}

/// Appends a value as JSON, with object keys sorted. Returns `None` if the value contains infinity or NaN.
///
/// The recursion is bounded because request validation limits the nesting depth.
fn write_json(value: Option<&Value>, out: &mut String) -> Option<()> {
    let quoted = |text: &str| serde_json::Value::from(text).to_string();
    match value {
        Some(Value::StringValue(text)) => out.push_str(&quoted(text)),
        Some(Value::BoolValue(value)) => out.push_str(if *value { "true" } else { "false" }),
        Some(Value::IntValue(value)) => out.push_str(&value.to_string()),
        Some(Value::DoubleValue(value)) => out.push_str(&value.is_finite().then(|| format_float(*value))?),
        Some(Value::BytesValue(bytes)) => out.push_str(&quoted(&BASE64_STANDARD.encode(bytes))),
        Some(Value::ArrayValue(list)) => {
            out.push('[');
            for (index, value) in list.values.iter().enumerate() {
                out.push_str(if index > 0 { "," } else { "" });
                write_json(value.value.as_ref(), out)?;
            }
            out.push(']');
        }
        Some(Value::KvlistValue(map)) => {
            // For duplicate keys, the last value wins.
            let members: BTreeMap<&str, Option<&AnyValue>> =
                map.values.iter().map(|pair| (&*pair.key, pair.value.as_ref())).collect();
            out.push('{');
            for (index, (key, value)) in members.into_iter().enumerate() {
                out.push_str(if index > 0 { "," } else { "" });
                out.push_str(&quoted(key));
                out.push(':');
                write_json(value.and_then(|value| value.value.as_ref()), out)?;
            }
            out.push('}');
        }
        _ => out.push_str("null"),
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use opentelemetry_proto::tonic::common::v1::{ArrayValue, KeyValueList};

    use super::*;

    fn any(value: Value) -> AnyValue {
        AnyValue { value: Some(value) }
    }

    fn pair(key: &str, value: Value) -> KeyValue {
        KeyValue { key: key.into(), value: Some(any(value)), ..KeyValue::default() }
    }

    #[test]
    fn colliding_names_are_joined_in_key_order() {
        let attributes = [
            pair("a.b", Value::IntValue(2)),
            pair("a_b", Value::IntValue(3)),
            pair("a-b", Value::IntValue(1)),
        ];
        let pairs = LabelPairs::from_attributes(&attributes, TranslationStrategy::default()).unwrap();
        assert_eq!(pairs.to_labels(), Labels::from_pairs([("a_b", "1;2;3")]));
    }

    #[test]
    fn colliding_promoted_and_scope_attributes_keep_every_value() {
        let attributes = vec![
            pair("shop.тип", Value::IntValue(2)),
            pair("shop.код", Value::IntValue(1)),
            pair("pod.name", Value::IntValue(3)),
            pair("pod_name", Value::IntValue(3)),
        ];
        let promoted =
            LabelPairs::from_promoted(&attributes, TranslationStrategy::default()).unwrap().to_labels();
        assert_eq!(promoted, Labels::from_pairs([("pod_name", "3"), ("shop____", "1;2")]));
        let library =
            InstrumentationScope { name: "lib".into(), attributes, ..InstrumentationScope::default() };
        let labels = scope_labels(Some(&library), "", TranslationStrategy::default()).to_labels();
        assert_eq!(labels.get("otel_scope_shop____"), Some("1;2"));
    }

    #[test]
    fn formats_attribute_values() {
        let check =
            |value: Value, expected: &str| assert_eq!(attribute_to_string(Some(&any(value))), expected);
        check(Value::StringValue("x".into()), "x");
        check(Value::BoolValue(true), "true");
        check(Value::DoubleValue(0.5), "0.5");
        check(Value::DoubleValue(3.0), "3");
        check(Value::DoubleValue(f64::INFINITY), "Infinity");
        check(Value::DoubleValue(f64::NEG_INFINITY), "-Infinity");
        check(Value::DoubleValue(f64::NAN), "NaN");
        check(Value::DoubleValue(-2.5e21), "-2.5e+21");
        check(Value::DoubleValue(1e20), "100000000000000000000");
        check(Value::DoubleValue(1.5e-7), "1.5e-7");
        for (bytes, expected) in [(&b"a"[..], "YQ=="), (b"ab", "YWI="), (b"abc", "YWJj"), (b"", "")] {
            check(Value::BytesValue(bytes.to_vec()), expected);
        }
        let list = ArrayValue { values: vec![any(Value::IntValue(1)), any(Value::StringValue("b".into()))] };
        check(Value::ArrayValue(list), r#"[1,"b"]"#);
        let with_null = ArrayValue { values: vec![any(Value::DoubleValue(2.0)), AnyValue::default()] };
        check(Value::ArrayValue(with_null), "[2,null]");
        let infinite = ArrayValue { values: vec![any(Value::DoubleValue(f64::INFINITY))] };
        check(Value::ArrayValue(infinite), "");
        let map = KeyValueList {
            values: vec![pair("z", Value::BoolValue(false)), pair("a", Value::DoubleValue(1.5))],
        };
        check(Value::KvlistValue(map), r#"{"a":1.5,"z":false}"#);
        assert_eq!(attribute_to_string(None), "");
    }
}
