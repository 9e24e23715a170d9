//! Reads typed fields from a YAML tree. Applies merge keys (`<<`), and reports type errors, unknown fields
//! and duplicate keys.

use std::collections::{BTreeMap, BTreeSet};

use tricord_model::units_ms;

use super::{Kind, Node, Place, YamlError};

/// Reads typed values and collects errors. After an error, a method returns `None` or skips the invalid
/// value, so that one pass finds all errors.
#[derive(Clone, Debug, Default)]
pub struct Reader {
    /// The errors found so far, in order.
    pub errors: Vec<YamlError>,
    /// Whether unknown fields are skipped instead of reported.
    pub ignore_unknown_fields: bool,
}

/// The fields of a map.
#[derive(Clone, Debug)]
pub struct Fields<'a> {
    /// The position of the start of the map.
    pub place: Place,
    entries: Vec<Entry<'a>>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Entry<'a> {
    pub(crate) name: &'a str,
    /// The position of the key.
    pub(crate) place: Place,
    pub(crate) value: &'a Node,
}

impl<'a> Fields<'a> {
    /// Returns the value of a field, or `None` if it is missing or null.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&'a Node> {
        let found = self.entries.iter().find(|entry| entry.name == name);
        found.map(|entry| entry.value).filter(|value| !value.is_null())
    }

    /// Returns the position of a field's value, or the position of the map if the field is missing or null.
    #[must_use]
    pub fn place_of(&self, name: &str) -> Place {
        self.get(name).map_or(self.place, |value| value.place)
    }
}

impl Reader {
    /// Records an error at `position`.
    pub fn refuse(&mut self, place: Place, message: impl Into<String>) {
        self.errors.push(YamlError { place, message: message.into() });
    }

    fn wrong_type(&mut self, node: &Node, what: &str, wanted: &str) {
        self.refuse(node.place, format!("{what} must be {wanted}, not {}", node.describe()));
    }

    /// Reads the fields of a map, and reports any that are not in `known_fields`. `description` names the map
    /// in errors.
    pub fn fields<'a>(&mut self, node: &'a Node, what: &str, known: &[&str]) -> Fields<'a> {
        let mut fields = Fields { place: node.place, entries: self.entries(node, what) };
        if !self.ignore_unknown_fields {
            for Entry { name, place, .. } in &fields.entries {
                if !known.contains(name) {
                    self.refuse(*place, format!("{what} has no field {name}; it has {}", known.join(", ")));
                }
            }
        }
        fields.entries.retain(|entry| known.contains(&entry.name));
        fields
    }

    /// Returns the entries of a map, followed by the entries of merged maps that it does not override.
    pub(crate) fn entries<'a>(&mut self, node: &'a Node, what: &str) -> Vec<Entry<'a>> {
        let entries = match &node.kind {
            Kind::Null(_) => return Vec::new(),
            Kind::Map(entries) => entries,
            _ => {
                self.wrong_type(node, what, "a map");
                return Vec::new();
            }
        };
        let (mut found, mut merged): (Vec<Entry<'_>>, Vec<&Node>) = (Vec::new(), Vec::new());
        let mut names = BTreeSet::new();
        for (key, value) in entries {
            let (text, plain) = match &key.kind {
                Kind::Scalar { text, plain, .. } => (text.as_str(), *plain),
                Kind::Null(text) if !text.is_empty() => (*text, true),
                _ => {
                    self.refuse(key.place, format!("the keys in {what} must be strings"));
                    continue;
                }
            };
            if plain && text == "<<" {
                merged.push(value);
            } else if !names.insert(text) {
                self.refuse(key.place, format!("duplicate key {text} in {what}"));
            } else {
                found.push(Entry { name: text, place: key.place, value });
            }
        }
        for node in merged {
            let maps = match &node.kind {
                Kind::List(items) => items.iter().collect(),
                _ => vec![node],
            };
            for map in maps {
                for entry in self.entries(map, what) {
                    if names.insert(entry.name) {
                        found.push(entry);
                    }
                }
            }
        }
        found
    }

    fn scalar<'a>(
        &mut self,
        fields: &Fields<'a>,
        name: &str,
        wanted: &str,
    ) -> Option<(&'a str, bool, Place)> {
        let node = fields.get(name)?;
        let Kind::Scalar { text, plain, .. } = &node.kind else {
            self.wrong_type(node, name, wanted);
            return None;
        };
        Some((text, *plain, node.place))
    }

    /// Reads a string. Any scalar is accepted as written, including a number.
    pub fn text(&mut self, fields: &Fields<'_>, name: &str) -> Option<String> {
        self.scalar(fields, name, "a text").map(|(text, ..)| text.to_owned())
    }

    /// Reads a duration such as `1h30m`, in milliseconds.
    pub fn duration_ms(&mut self, fields: &Fields<'_>, name: &str) -> Option<i64> {
        let (text, _, place) = self.scalar(fields, name, "a duration")?;
        // Prometheus stores durations as 64-bit nanoseconds, which overflow after 292 years.
        let longest = i64::MAX as u64 / 1_000_000;
        let ms = if text == "0" { Some(0) } else { units_ms(text).filter(|ms| *ms <= longest) };
        if ms.is_none() {
            let message = format!("{name}: {text:?} is not a duration; write it as 30s, 5m or 1h30m");
            self.refuse(place, message);
        }
        ms.and_then(|ms| i64::try_from(ms).ok())
    }

    /// Reads an unquoted integer.
    pub fn integer(&mut self, fields: &Fields<'_>, name: &str) -> Option<i64> {
        let (text, plain, place) = self.scalar(fields, name, "a whole number")?;
        let number = text.parse().ok().filter(|_| plain);
        if number.is_none() {
            self.refuse(place, format!("{name} must be a whole number, not {text:?}"));
        }
        number
    }

    /// Reads an unquoted number. Accepts both the YAML and the PromQL spellings of infinity and NaN.
    pub fn float(&mut self, fields: &Fields<'_>, name: &str) -> Option<f64> {
        let (text, plain, place) = self.scalar(fields, name, "a number")?;
        let number = match text {
            ".nan" | ".NaN" | ".NAN" => Some(f64::NAN),
            ".inf" | ".Inf" | ".INF" | "+.inf" | "+.Inf" | "+.INF" => Some(f64::INFINITY),
            "-.inf" | "-.Inf" | "-.INF" => Some(f64::NEG_INFINITY),
            text => text.parse().ok(),
        };
        let number = number.filter(|_| plain);
        if number.is_none() {
            self.refuse(place, format!("{name} must be a number, not {text:?}"));
        }
        number
    }

    /// Reads an unquoted boolean: `true`, `yes`, `on`, `false`, `no` or `off`, in any case.
    pub fn boolean(&mut self, fields: &Fields<'_>, name: &str) -> Option<bool> {
        let (text, plain, place) = self.scalar(fields, name, "true or false")?;
        let value = match text.to_ascii_lowercase().as_str() {
            "true" | "yes" | "on" if plain => Some(true),
            "false" | "no" | "off" if plain => Some(false),
            _ => None,
        };
        if value.is_none() {
            self.refuse(place, format!("{name} must be true or false, not {text:?}"));
        }
        value
    }

    /// Reads the items of a list. Returns an empty slice if the field is missing.
    pub fn list<'a>(&mut self, fields: &Fields<'a>, name: &str) -> &'a [Node] {
        match fields.get(name).map(|node| (node, &node.kind)) {
            None => &[],
            Some((_, Kind::List(items))) => items,
            Some((node, _)) => {
                self.wrong_type(node, name, "a list");
                &[]
            }
        }
    }

    /// Reads a list of strings.
    pub fn texts(&mut self, fields: &Fields<'_>, name: &str) -> Vec<String> {
        let mut texts = Vec::new();
        for item in self.list(fields, name) {
            match &item.kind {
                Kind::Scalar { text, .. } => texts.push(text.clone()),
                _ => self.wrong_type(item, name, "a list of texts"),
            }
        }
        texts
    }

    /// Reads a map of strings, with the position of each value.
    pub fn map(&mut self, fields: &Fields<'_>, name: &str) -> BTreeMap<String, (String, Place)> {
        let Some(node) = fields.get(name) else { return BTreeMap::new() };
        let mut map = BTreeMap::new();
        for Entry { name: key, value, .. } in self.entries(node, name) {
            let text = match &value.kind {
                Kind::Null(_) => String::new(),
                Kind::Scalar { text, .. } => text.clone(),
                _ => {
                    self.wrong_type(value, &format!("{name}: {key}"), "a text");
                    continue;
                }
            };
            map.insert(key.to_owned(), (text, value.place));
        }
        map
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs `read` on a map with the known fields `a` and `b`, and returns the error messages.
    fn errors(text: &str, read: impl FnOnce(&mut Reader, &Fields<'_>)) -> Vec<String> {
        let root = crate::read(text).unwrap().root.unwrap();
        let mut reader = Reader::default();
        let fields = reader.fields(&root, "it", &["a", "b"]);
        read(&mut reader, &fields);
        reader.errors.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn scalars_are_what_their_reader_wants() {
        let found = errors("{a: 1, b: 1h30m}", |reader, fields| {
            assert_eq!(reader.text(fields, "a").as_deref(), Some("1"));
            assert_eq!(reader.integer(fields, "a"), Some(1));
            assert_eq!(reader.float(fields, "a"), Some(1.0));
            assert_eq!(reader.duration_ms(fields, "b"), Some(5_400_000));
            assert_eq!(reader.boolean(fields, "c"), None);
        });
        assert_eq!(found, Vec::<String>::new());
    }

    #[test]
    fn all_errors_are_found_with_their_places() {
        let found = errors("a: [1]\nb: '5'\nc: 1\na: 2\n", |reader, fields| {
            reader.text(fields, "a");
            reader.integer(fields, "b");
            reader.duration_ms(fields, "b");
        });
        let places: Vec<_> = found.iter().map(|error| error.split(": ").next().unwrap()).collect();
        assert_eq!(places, ["4:1", "3:1", "1:4", "2:4", "2:4"], "{found:?}");
    }

    #[test]
    fn own_fields_win_over_merged_ones() {
        let found = errors("a: {b: x}\nb: {<<: [{p: 1, q: 1}, {r: 1}], p: 2}\n", |reader, fields| {
            let map = reader.map(fields, "b");
            let pairs: Vec<_> = map.iter().map(|(key, (text, _))| format!("{key}={text}")).collect();
            assert_eq!(pairs, ["p=2", "q=1", "r=1"]);
        });
        assert_eq!(found, Vec::<String>::new());
    }
}
