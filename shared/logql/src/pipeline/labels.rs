//! The label set of a log line during and after pipeline execution.

use tricord_model::Labels;

use super::LabelCategory;

/// Label that holds the error type.
pub(crate) const ERROR_LABEL: &str = "__error__";
/// Label that holds the error message.
pub(super) const ERROR_DETAILS_LABEL: &str = "__error_details__";
/// Suffix for a label whose name conflicts with a stream label or with structured metadata.
pub(super) const EXTRACTED_SUFFIX: &str = "_extracted";

/// The labels of a log line in a pipeline.
///
/// All names and values are stored in one buffer. The stream labels come first, so they can be reused for
/// every line of the stream.
#[derive(Clone, Debug, Default)]
pub struct LineLabels {
    buffer: String,
    /// Sorted by name.
    entries: Vec<LabelEntry>,
    /// The stream labels, which every line starts with. They occupy the first `stream_bytes` bytes of the
    /// buffer.
    stream_entries: Vec<LabelEntry>,
    stream_bytes: usize,
    error: Option<&'static str>,
    error_details: String,
    /// Scratch buffer for building a name with `EXTRACTED_SUFFIX`.
    suffixed_name: String,
}

#[derive(Clone, Copy, Debug)]
struct LabelEntry {
    name: BufferRange,
    value: BufferRange,
    category: LabelCategory,
    /// Whether the stream has a label with this name, even if a stage has changed or removed it.
    is_stream_label: bool,
    /// Whether a stage removed the label. The entry stays so that a later parser does not add the label
    /// again.
    is_removed: bool,
}

/// A byte range in the buffer of a `LineLabels`.
#[derive(Clone, Copy, Debug)]
struct BufferRange {
    start: u32,
    end: u32,
}

impl LineLabels {
    /// Returns the value of a label.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&str> {
        self.visible_entry(name).map(|entry| self.slice(entry.value))
    }

    /// Iterates over all labels in name order.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str, LabelCategory)> {
        let visible = self.entries.iter().filter(|entry| !entry.is_removed);
        visible.map(|entry| (self.slice(entry.name), self.slice(entry.value), entry.category))
    }

    fn slice(&self, slice: BufferRange) -> &str {
        &self.buffer[slice.start as usize..slice.end as usize]
    }

    fn position(&self, name: &str) -> Result<usize, usize> {
        let name = name.as_bytes();
        self.entries.binary_search_by(|entry| {
            let other = &self.buffer.as_bytes()[entry.name.start as usize..entry.name.end as usize];
            // Most names differ in their first byte, which saves a call of `memcmp`.
            other.first().cmp(&name.first()).then_with(|| other.cmp(name))
        })
    }

    fn visible_entry(&self, name: &str) -> Option<LabelEntry> {
        self.position(name).ok().map(|index| self.entries[index]).filter(|entry| !entry.is_removed)
    }

    fn append(&mut self, text: &str) -> BufferRange {
        let start = self.buffer.len() as u32;
        self.buffer.push_str(text);
        BufferRange { start, end: self.buffer.len() as u32 }
    }

    fn insert(&mut self, index: usize, name: &str, value: &str, category: LabelCategory) {
        let (name, value) = (self.append(name), self.append(value));
        self.entries
            .insert(index, LabelEntry { name, value, category, is_stream_label: false, is_removed: false });
    }

    /// Sets the stream labels for subsequent lines.
    pub(super) fn set_stream(&mut self, labels: &Labels) {
        self.buffer.clear();
        self.entries.clear();
        for (name, value) in labels.iter() {
            let (name, value) = (self.append(name), self.append(value));
            let entry = LabelEntry {
                name,
                value,
                category: LabelCategory::Stream,
                is_stream_label: true,
                is_removed: false,
            };
            self.entries.push(entry);
        }
        self.stream_entries.clone_from(&self.entries);
        self.stream_bytes = self.buffer.len();
    }

    /// Resets the label set to the stream labels plus the structured metadata of the next line.
    pub(super) fn start_line(&mut self, metadata: &[(&str, &str)]) {
        self.buffer.truncate(self.stream_bytes);
        self.entries.clear();
        self.entries.extend_from_slice(&self.stream_entries);
        self.error = None;
        self.error_details.clear();
        for (name, value) in metadata {
            match self.position(name) {
                Err(index) => self.insert(index, name, value, LabelCategory::Metadata),
                Ok(index) if self.entries[index].is_stream_label => {
                    self.with_suffix(name, |labels, name| {
                        if let Err(index) = labels.position(name) {
                            labels.insert(index, name, value, LabelCategory::Metadata);
                        }
                    });
                }
                Ok(_) => {}
            }
        }
    }

    fn with_suffix(&mut self, name: &str, set: impl FnOnce(&mut Self, &str)) {
        let mut suffixed = std::mem::take(&mut self.suffixed_name);
        suffixed.clear();
        suffixed.push_str(name);
        suffixed.push_str(EXTRACTED_SUFFIX);
        set(self, &suffixed);
        self.suffixed_name = suffixed;
    }

    /// Adds a label extracted by a parser. If the name conflicts with a stream or metadata label, the new
    /// label gets `EXTRACTED_SUFFIX`. If a label is parsed twice, the first value wins.
    pub(super) fn insert_parsed(&mut self, name: &str, value: &str) {
        match self.position(name) {
            Err(index) => self.insert(index, name, value, LabelCategory::Parsed),
            Ok(index) => match self.entries[index] {
                LabelEntry { is_stream_label: true, .. }
                | LabelEntry { category: LabelCategory::Metadata, is_removed: false, .. } => {
                    self.with_suffix(name, |labels, name| {
                        if let Err(index) = labels.position(name) {
                            labels.insert(index, name, value, LabelCategory::Parsed);
                        }
                    });
                }
                LabelEntry { category: LabelCategory::Metadata, .. } => self.replace(index, value),
                _ => {}
            },
        }
    }

    pub(super) fn has_stream_or_metadata_label(&self, name: &str) -> bool {
        self.position(name).is_ok_and(|index| self.entries[index].category != LabelCategory::Parsed)
    }

    /// Records that a parser did not find a requested label: adds it with an empty value unless it already
    /// exists.
    pub(super) fn insert_missing(&mut self, name: &str) {
        if let Err(index) = self.position(name) {
            self.insert(index, name, "", LabelCategory::Parsed);
        }
    }

    /// Returns whether a label with this name exists in the `Parsed` category.
    pub(super) fn has_parsed(&self, name: &str) -> bool {
        self.position(name).is_ok_and(|index| self.entries[index].category == LabelCategory::Parsed)
    }

    fn replace(&mut self, index: usize, value: &str) {
        let value = self.append(value);
        let entry = &mut self.entries[index];
        (entry.value, entry.category, entry.is_removed) = (value, LabelCategory::Parsed, false);
    }

    /// Sets a label, overwriting any previous value.
    pub(super) fn set(&mut self, name: &str, value: &str) {
        match self.position(name) {
            Ok(index) => self.replace(index, value),
            Err(index) => self.insert(index, name, value, LabelCategory::Parsed),
        }
    }

    /// Renames a label. Does nothing if `from` does not exist.
    pub(super) fn rename(&mut self, from: &str, to: &str) {
        let Some(LabelEntry { value, .. }) = self.visible_entry(from) else { return };
        if from == to {
            return;
        }
        self.set(to, "");
        if let Ok(index) = self.position(to) {
            self.entries[index].value = value;
        }
        self.remove(from);
        if let Ok(index) = self.position(from) {
            self.entries[index].value.end = self.entries[index].value.start;
        }
    }

    pub(super) fn remove(&mut self, name: &str) {
        if let Ok(index) = self.position(name) {
            self.entries[index].is_removed = true;
        }
    }

    /// Removes the labels for which `keep` returns false. The error labels are always retained.
    pub(super) fn retain(&mut self, keep: impl Fn(&str, &str) -> bool) {
        for index in 0..self.entries.len() {
            let LabelEntry { name, value, .. } = self.entries[index];
            let name = self.slice(name);
            let is_retained =
                name == ERROR_LABEL || name == ERROR_DETAILS_LABEL || keep(name, self.slice(value));
            self.entries[index].is_removed |= !is_retained;
        }
    }

    /// Records an error for the current line.
    pub(super) fn set_error(&mut self, error: &'static str, details: &str) {
        self.error = Some(error);
        self.error_details.clear();
        self.error_details.push_str(details);
    }

    /// Clears the error type or the error details, depending on which error label `label` names.
    pub(super) fn clear_error_label(&mut self, label: &str) {
        match label {
            ERROR_LABEL => self.error = None,
            ERROR_DETAILS_LABEL => self.error_details.clear(),
            _ => {}
        }
    }

    /// Returns the value of a label as label filters see it. `__error__` is the recorded error and
    /// `__error_details__` is always absent; parsed labels with those names are ignored.
    pub(super) fn get_for_filter(&self, name: &str) -> Option<&str> {
        match name {
            ERROR_LABEL => self.error,
            ERROR_DETAILS_LABEL => None,
            _ => self.get(name),
        }
    }

    /// Adds the recorded error and its details as labels.
    pub(super) fn finish(&mut self) {
        if let Some(error) = self.error {
            self.set(ERROR_LABEL, error);
        }
        if !self.error_details.is_empty() {
            let details = std::mem::take(&mut self.error_details);
            self.set(ERROR_DETAILS_LABEL, &details);
            self.error_details = details;
        }
    }
}

/// The names of the labels that parsers must extract.
#[derive(Clone, Debug)]
pub(super) struct RequiredNames {
    /// Sorted names. A name that ends in `EXTRACTED_SUFFIX` is also listed without the suffix, because
    /// parsers look up a name before the suffix is added.
    names: Vec<String>,
    /// Whether a parser may stop once it has found all names, which hides errors in the rest of the line.
    can_stop_early: bool,
}

impl RequiredNames {
    pub(super) fn new(labels: impl IntoIterator<Item = String>) -> Self {
        let mut names: Vec<String> = Vec::new();
        for label in labels {
            if let Some(unsuffixed) = label.strip_suffix(EXTRACTED_SUFFIX) {
                names.push(unsuffixed.to_owned());
            }
            names.push(label);
        }
        names.sort_unstable();
        names.dedup();
        let needs_error_labels = names.iter().any(|name| name == ERROR_LABEL || name == ERROR_DETAILS_LABEL);
        let can_stop_early = !needs_error_labels && names.len() < u64::BITS as usize;
        Self { names, can_stop_early }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    pub(super) fn names(&self) -> &[String] {
        &self.names
    }

    /// Returns the index of a name in [`RequiredNames::names`].
    pub(super) fn position(&self, name: &str) -> Option<usize> {
        self.names.iter().position(|required| required == name)
    }

    /// Returns whether earlier parsers have extracted all names, so that further parsers can be skipped.
    pub(super) fn are_all_parsed(&self, labels: &LineLabels) -> bool {
        self.can_stop_early && self.names.iter().all(|name| labels.has_parsed(name))
    }
}

/// Receives the labels that a parser extracts and tracks which required labels have been found.
#[derive(Debug)]
pub(super) struct LabelSink<'a> {
    labels: &'a mut LineLabels,
    required: Option<&'a RequiredNames>,
    /// One bit per required name.
    found_mask: u64,
}

impl<'a> LabelSink<'a> {
    pub(super) fn new(labels: &'a mut LineLabels, required: Option<&'a RequiredNames>) -> Self {
        Self { labels, required, found_mask: 0 }
    }

    /// Returns whether the query needs the label, and marks it as found.
    #[inline]
    pub(super) fn needs(&mut self, name: &str) -> bool {
        let Some(required) = self.required else { return true };
        let position = required.position(name);
        if let Some(index) = position.filter(|_| required.can_stop_early) {
            self.found_mask |= 1 << index;
        }
        // A query that requires `__error__` refers to pipeline errors, not to a field with that name in the
        // line.
        position.is_some() && name != ERROR_LABEL
    }

    pub(super) fn insert(&mut self, name: &str, value: &str) {
        self.labels.insert_parsed(name, value);
    }

    /// Returns whether all required labels have been found, so that the parser can skip the rest of the line.
    #[inline]
    pub(super) fn is_complete(&self) -> bool {
        self.required.is_some_and(|required| {
            required.can_stop_early && self.found_mask.count_ones() as usize == required.names.len()
        })
    }
}

/// Appends `name` as a valid label name: replaces invalid characters with `_` and prefixes a leading digit
/// with `_`.
pub fn push_sanitized_name(out: &mut String, name: &str) {
    if out.is_empty() && name.starts_with(|c: char| c.is_ascii_digit()) {
        out.push('_');
    }
    if name.bytes().all(|byte| byte == b'_' || byte.is_ascii_alphanumeric()) {
        out.push_str(name);
    } else {
        out.extend(name.chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '_' }));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn labels() -> LineLabels {
        let mut labels = LineLabels::default();
        labels.set_stream(&Labels::from_pairs([("app", "shop"), ("env", "prod")]));
        labels.start_line(&[("env", "meta"), ("id", "7")]);
        labels
    }

    #[track_caller]
    fn check(labels: &LineLabels, expected: &str) {
        let found: Vec<_> = labels.iter().map(|(name, value, _)| format!("{name}={value}")).collect();
        assert_eq!(found.join(" "), expected);
    }

    #[test]
    fn conflicting_names_get_extracted_suffix() {
        let mut labels = labels();
        labels.insert_parsed("app", "x");
        labels.insert_parsed("id", "8");
        labels.insert_parsed("new", "1");
        labels.insert_parsed("new", "2");
        check(&labels, "app=shop app_extracted=x env=prod env_extracted=meta id=7 id_extracted=8 new=1");
        let categories: Vec<_> = labels.iter().map(|(_, _, category)| category).collect();
        use LabelCategory::{Metadata, Parsed, Stream};
        assert_eq!(categories, [Stream, Parsed, Stream, Metadata, Metadata, Parsed, Parsed]);
        labels.start_line(&[]);
        check(&labels, "app=shop env=prod");
    }

    #[test]
    fn parser_does_not_restore_removed_labels() {
        let mut labels = labels();
        labels.insert_parsed("a", "1");
        labels.remove("a");
        labels.insert_parsed("a", "2");
        labels.retain(|name, _| name == "app");
        check(&labels, "app=shop");
        labels.rename("app", "b");
        labels.rename("nothing", "c");
        check(&labels, "b=shop");
    }

    #[test]
    fn finish_adds_error_labels() {
        let mut labels = labels();
        labels.retain(|_, _| false);
        labels.set_error("Err", "why");
        assert_eq!(
            (labels.get_for_filter(ERROR_LABEL), labels.get_for_filter(ERROR_DETAILS_LABEL)),
            (Some("Err"), None)
        );
        labels.finish();
        check(&labels, "__error__=Err __error_details__=why");
    }

    #[test]
    fn sanitizes_label_names() {
        for (name, expected) in [("a b", "a_b"), ("9lives", "_9lives"), ("ünï", "_n_"), ("_u", "_u")] {
            let mut out = String::new();
            push_sanitized_name(&mut out, name);
            assert_eq!(out, expected);
        }
    }
}
