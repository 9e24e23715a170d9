//! Reads typed fields from a YAML tree. Applies merge keys (`<<`), and reports type errors, unknown fields
//! and duplicate keys.

use std::collections::{BTreeMap, BTreeSet};

use tricord_model::parse_duration_ms;

use super::scalar::{parse_boolean, parse_float};
use super::{NodeKind, SourcePosition, YamlError, YamlNode};

/// Reads typed values and collects errors. After an error, a method returns `None` or skips the invalid
/// value, so that one pass finds all errors.
#[derive(Clone, Debug, Default)]
pub struct FieldReader {
    /// The errors found so far, in order.
    pub errors: Vec<YamlError>,
    /// Whether unknown fields are skipped instead of reported.
    pub ignore_unknown_fields: bool,
    /// Whether an empty duration counts as unset, as in Kubernetes resources.
    pub ignore_empty_durations: bool,
}

/// The fields of a map.
#[derive(Clone, Debug)]
pub struct MapFields<'a> {
    /// The position of the start of the map.
    pub position: SourcePosition,
    entries: Vec<MapEntry<'a>>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct MapEntry<'a> {
    pub(crate) name: &'a str,
    /// The position of the key.
    pub(crate) position: SourcePosition,
    pub(crate) value: &'a YamlNode,
}

impl<'a> MapFields<'a> {
    /// Returns the value of a field, or `None` if it is missing or null.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&'a YamlNode> {
        let entry = self.entries.iter().find(|entry| entry.name == name);
        entry.map(|entry| entry.value).filter(|value| !value.is_null())
    }

    /// Returns the position of a field's value, or the position of the map if the field is missing or null.
    #[must_use]
    pub fn position_of(&self, name: &str) -> SourcePosition {
        self.get(name).map_or(self.position, |value| value.position)
    }
}

impl FieldReader {
    /// Records an error at `position`.
    pub fn report_error(&mut self, position: SourcePosition, message: impl Into<String>) {
        self.errors.push(YamlError { position, message: message.into() });
    }

    fn report_type_error(&mut self, node: &YamlNode, description: &str, expected: &str) {
        self.report_error(
            node.position,
            format!("{description} must be {expected}, not {}", node.describe()),
        );
    }

    /// Reads the fields of a map, and reports any that are not in `known_fields`. `description` names the map
    /// in errors.
    pub fn fields<'a>(
        &mut self,
        node: &'a YamlNode,
        description: &str,
        known_fields: &[&str],
    ) -> MapFields<'a> {
        let mut fields = MapFields { position: node.position, entries: self.entries(node, description) };
        if !self.ignore_unknown_fields {
            for MapEntry { name, position, .. } in &fields.entries {
                if !known_fields.contains(name) {
                    self.report_error(
                        *position,
                        format!(
                            "{description} has no field {name}; valid fields are {}",
                            known_fields.join(", ")
                        ),
                    );
                }
            }
        }
        fields.entries.retain(|entry| known_fields.contains(&entry.name));
        fields
    }

    /// Returns the entries of a map, followed by the entries of merged maps that it does not override.
    pub(crate) fn entries<'a>(&mut self, node: &'a YamlNode, description: &str) -> Vec<MapEntry<'a>> {
        let entries = match &node.kind {
            NodeKind::Null(_) => return Vec::new(),
            NodeKind::Map(entries) => entries,
            _ => {
                self.report_type_error(node, description, "a map");
                return Vec::new();
            }
        };
        let (mut result, mut merged): (Vec<MapEntry<'_>>, Vec<&YamlNode>) = (Vec::new(), Vec::new());
        let mut names = BTreeSet::new();
        for (key, value) in entries {
            let (text, plain) = match &key.kind {
                NodeKind::Scalar { text, plain, .. } => (text.as_str(), *plain),
                NodeKind::Null(text) if !text.is_empty() => (*text, true),
                _ => {
                    self.report_error(key.position, format!("the keys in {description} must be strings"));
                    continue;
                }
            };
            if plain && text == "<<" {
                merged.push(value);
            } else if !names.insert(text) {
                self.report_error(key.position, format!("duplicate key {text} in {description}"));
            } else {
                result.push(MapEntry { name: text, position: key.position, value });
            }
        }
        for node in merged {
            let maps = match &node.kind {
                NodeKind::List(items) => items.iter().collect(),
                _ => vec![node],
            };
            for map in maps {
                for entry in self.entries(map, description) {
                    if names.insert(entry.name) {
                        result.push(entry);
                    }
                }
            }
        }
        result
    }

    /// Returns a scalar field's text, whether it is plain (see [`NodeKind::Scalar`]), and its position.
    fn scalar<'a>(
        &mut self,
        fields: &MapFields<'a>,
        name: &str,
        expected: &str,
    ) -> Option<(&'a str, bool, SourcePosition)> {
        let node = fields.get(name)?;
        let NodeKind::Scalar { text, plain, .. } = &node.kind else {
            self.report_type_error(node, name, expected);
            return None;
        };
        Some((text, *plain, node.position))
    }

    /// Reads a string. Any scalar is accepted as written, including a number.
    pub fn string(&mut self, fields: &MapFields<'_>, name: &str) -> Option<String> {
        self.scalar(fields, name, "a string").map(|(text, ..)| text.to_owned())
    }

    /// Reads a duration such as `1h30m`, in milliseconds.
    pub fn duration_ms(&mut self, fields: &MapFields<'_>, name: &str) -> Option<i64> {
        let (text, _, position) = self.scalar(fields, name, "a duration")?;
        if text.is_empty() && self.ignore_empty_durations {
            return None;
        }

        // Prometheus stores durations as 64-bit nanoseconds, which overflow after 292 years.
        let max_ms = i64::MAX as u64 / 1_000_000;
        let ms = if text == "0" { Some(0) } else { parse_duration_ms(text).filter(|ms| *ms <= max_ms) };
        if ms.is_none() {
            let message = format!("{name}: {text:?} is not a duration; write it as 30s, 5m or 1h30m");
            self.report_error(position, message);
        }
        ms.and_then(|ms| i64::try_from(ms).ok())
    }

    /// Reads an unquoted integer.
    pub fn integer(&mut self, fields: &MapFields<'_>, name: &str) -> Option<i64> {
        let (text, plain, position) = self.scalar(fields, name, "an integer")?;
        let number = text.parse().ok().filter(|_| plain);
        if number.is_none() {
            self.report_error(position, format!("{name} must be an integer, not {text:?}"));
        }
        number
    }

    /// Reads an unquoted number. Accepts both the YAML and the PromQL spellings of infinity and NaN.
    pub fn float(&mut self, fields: &MapFields<'_>, name: &str) -> Option<f64> {
        let (text, plain, position) = self.scalar(fields, name, "a number")?;
        let number = parse_float(text).filter(|_| plain);
        if number.is_none() {
            self.report_error(position, format!("{name} must be a number, not {text:?}"));
        }
        number
    }

    /// Reads an unquoted boolean: `true`, `yes`, `on`, `false`, `no` or `off`, in any case.
    pub fn boolean(&mut self, fields: &MapFields<'_>, name: &str) -> Option<bool> {
        let (text, plain, position) = self.scalar(fields, name, "true or false")?;
        let value = parse_boolean(text).filter(|_| plain);
        if value.is_none() {
            self.report_error(position, format!("{name} must be true or false, not {text:?}"));
        }
        value
    }

    /// Reads the items of a list. Returns an empty slice if the field is missing.
    pub fn list<'a>(&mut self, fields: &MapFields<'a>, name: &str) -> &'a [YamlNode] {
        match fields.get(name).map(|node| (node, &node.kind)) {
            None => &[],
            Some((_, NodeKind::List(items))) => items,
            Some((node, _)) => {
                self.report_type_error(node, name, "a list");
                &[]
            }
        }
    }

    /// Reads a list of strings.
    pub fn string_list(&mut self, fields: &MapFields<'_>, name: &str) -> Vec<String> {
        let mut strings = Vec::new();
        for item in self.list(fields, name) {
            match &item.kind {
                NodeKind::Scalar { text, .. } => strings.push(text.clone()),
                _ => self.report_type_error(item, name, "a list of strings"),
            }
        }
        strings
    }

    /// Reads a map of strings, with the position of each value.
    pub fn string_map(
        &mut self,
        fields: &MapFields<'_>,
        name: &str,
    ) -> BTreeMap<String, (String, SourcePosition)> {
        let Some(node) = fields.get(name) else { return BTreeMap::new() };
        let mut map = BTreeMap::new();
        for MapEntry { name: key, value, .. } in self.entries(node, name) {
            let text = match &value.kind {
                NodeKind::Null(_) => String::new(),
                NodeKind::Scalar { text, .. } => text.clone(),
                _ => {
                    self.report_type_error(value, &format!("{name}: {key}"), "a string");
                    continue;
                }
            };
            map.insert(key.to_owned(), (text, value.position));
        }
        map
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs `read` on a map with the known fields `a` and `b`, and returns the error messages.
    fn collect_errors(text: &str, read: impl FnOnce(&mut FieldReader, &MapFields<'_>)) -> Vec<String> {
        let root = crate::parse_first_document(text).unwrap().root.unwrap();
        let mut reader = FieldReader::default();
        let fields = reader.fields(&root, "it", &["a", "b"]);
        read(&mut reader, &fields);
        reader.errors.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn expected_type_determines_scalar_value() {
        let messages = collect_errors("{a: 1, b: 1h30m}", |reader, fields| {
            assert_eq!(reader.string(fields, "a").as_deref(), Some("1"));
            assert_eq!(reader.integer(fields, "a"), Some(1));
            assert_eq!(reader.float(fields, "a"), Some(1.0));
            assert_eq!(reader.duration_ms(fields, "b"), Some(5_400_000));
            assert_eq!(reader.boolean(fields, "c"), None);
        });
        assert_eq!(messages, Vec::<String>::new());
    }

    #[test]
    fn reports_all_errors_with_positions() {
        let messages = collect_errors("a: [1]\nb: '5'\nc: 1\na: 2\n", |reader, fields| {
            reader.string(fields, "a");
            reader.integer(fields, "b");
            reader.duration_ms(fields, "b");
        });
        let positions: Vec<_> = messages.iter().map(|error| error.split(": ").next().unwrap()).collect();
        assert_eq!(positions, ["4:1", "3:1", "1:4", "2:4", "2:4"], "{messages:?}");
    }

    #[test]
    fn explicit_keys_override_merged_keys() {
        let messages =
            collect_errors("a: {b: x}\nb: {<<: [{p: 1, q: 1}, {r: 1}], p: 2}\n", |reader, fields| {
                let map = reader.string_map(fields, "b");
                let pairs: Vec<_> = map.iter().map(|(key, (text, _))| format!("{key}={text}")).collect();
                assert_eq!(pairs, ["p=2", "q=1", "r=1"]);
            });
        assert_eq!(messages, Vec::<String>::new());
    }
}
