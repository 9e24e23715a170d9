//! Reads the key-value lists of spans, log records, meters and instances.

use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue};
use tricord_ingest_types::{DecodeBudget, Error};

use crate::agent_message::Message;

/// Estimated memory of a tag and its attribute, without their text.
const TAG_BYTES: usize = 192;

/// Tags with unique keys. Neither keys nor values are empty.
pub(super) struct TagList(pub(super) Vec<(String, String)>);

impl TagList {
    /// Reads a repeated field, and renames its keys according to `renames`. The values of a repeated key are
    /// joined with commas, because attribute keys must be unique.
    pub(super) fn read(
        message: &Message<'_>,
        field: u32,
        renames: &[(&str, &str)],
        budget: &mut DecodeBudget,
    ) -> Result<Self, Error> {
        let mut tags: Vec<(String, String)> = Vec::new();
        for pair in message.repeated(field) {
            let pair = pair?;
            let key = pair.text(1);
            let value = pair.text(2);
            if !key.is_empty() && !value.is_empty() {
                budget.charge(TAG_BYTES + key.len() + value.len())?;
                let key = renames.iter().find(|(old, _)| key == *old).map_or(&*key, |(_, new)| *new);
                tags.push((key.to_owned(), value.into_owned()));
            }
        }

        tags.sort_by(|left, right| left.0.cmp(&right.0));
        tags.dedup_by(|(key, value), (previous_key, joined)| {
            let is_repeated = key == previous_key;
            if is_repeated {
                joined.extend([",", value.as_str()]);
            }
            is_repeated
        });
        Ok(Self(tags))
    }

    /// Removes a tag and returns its value.
    pub(super) fn take(&mut self, key: &str) -> Option<String> {
        let index = self.0.iter().position(|(name, _)| name == key)?;
        Some(self.0.remove(index).1)
    }

    /// Adds a tag, unless the key exists or the value is empty.
    pub(super) fn insert_missing(&mut self, key: &str, value: &str) {
        if !value.is_empty() && self.0.iter().all(|(name, _)| name != key) {
            self.0.push((key.to_owned(), value.to_owned()));
        }
    }

    pub(super) fn into_attributes(self) -> Vec<KeyValue> {
        let convert = |(key, value)| KeyValue { key, value: string_value(value), ..KeyValue::default() };
        self.0.into_iter().map(convert).collect()
    }
}

pub(super) fn string_value(text: String) -> Option<AnyValue> {
    Some(AnyValue { value: Some(Value::StringValue(text)) })
}
