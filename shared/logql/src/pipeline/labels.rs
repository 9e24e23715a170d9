//! The label set of a log line during and after pipeline execution.

use tricord_model::Labels;

use super::Category;

/// Label that holds the error type.
pub(super) const ERROR: &str = "__error__";
/// Label that holds the error message.
pub(super) const ERROR_DETAILS: &str = "__error_details__";
/// Suffix for a label whose name conflicts with a stream label or with structured metadata.
pub(super) const SUFFIX: &str = "_extracted";

/// The labels of a log line in a pipeline.
///
/// All names and values are stored in one buffer. The stream labels come first, so they can be reused for
/// every line of the stream.
#[derive(Clone, Debug, Default)]
pub struct LineLabels {
    text: String,
    /// Sorted by name.
    entries: Vec<Entry>,
    /// The stream labels, which every line starts with. They occupy the first `stream_bytes` bytes of the
    /// buffer.
    stream: Vec<Entry>,
    stream_bytes: usize,
    error: Option<&'static str>,
    error_details: String,
    /// Scratch buffer for building a name with `EXTRACTED_SUFFIX`.
    name: String,
}

#[derive(Clone, Copy, Debug)]
struct Entry {
    name: Piece,
    value: Piece,
    category: Category,
    /// Whether the stream has a label with this name, even if a stage has changed or removed it.
    of_stream: bool,
    /// Whether a stage removed the label. The entry stays so that a later parser does not add the label
    /// again.
    gone: bool,
}

/// A byte range in the buffer of a `LineLabels`.
#[derive(Clone, Copy, Debug)]
struct Piece {
    start: u32,
    end: u32,
}

impl LineLabels {
    /// Returns the value of a label.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&str> {
        self.shown(name).map(|entry| self.piece(entry.value))
    }

    /// Iterates over all labels in name order.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str, Category)> {
        let shown = self.entries.iter().filter(|entry| !entry.gone);
        shown.map(|entry| (self.piece(entry.name), self.piece(entry.value), entry.category))
    }

    fn piece(&self, piece: Piece) -> &str {
        &self.text[piece.start as usize..piece.end as usize]
    }

    fn place(&self, name: &str) -> Result<usize, usize> {
        self.entries.binary_search_by(|entry| self.piece(entry.name).as_bytes().cmp(name.as_bytes()))
    }

    fn shown(&self, name: &str) -> Option<Entry> {
        self.place(name).ok().map(|at| self.entries[at]).filter(|entry| !entry.gone)
    }

    fn append(&mut self, text: &str) -> Piece {
        let start = self.text.len() as u32;
        self.text.push_str(text);
        Piece { start, end: self.text.len() as u32 }
    }

    fn insert(&mut self, at: usize, name: &str, value: &str, category: Category) {
        let (name, value) = (self.append(name), self.append(value));
        self.entries.insert(at, Entry { name, value, category, of_stream: false, gone: false });
    }

    /// Sets the stream labels for subsequent lines.
    pub(super) fn set_stream(&mut self, labels: &Labels) {
        self.text.clear();
        self.entries.clear();
        for (name, value) in labels.iter() {
            let (name, value) = (self.append(name), self.append(value));
            let entry = Entry { name, value, category: Category::Stream, of_stream: true, gone: false };
            self.entries.push(entry);
        }
        self.stream.clone_from(&self.entries);
        self.stream_bytes = self.text.len();
    }

    /// Resets the label set to the stream labels plus the structured metadata of the next line.
    pub(super) fn begin(&mut self, metadata: &[(&str, &str)]) {
        self.text.truncate(self.stream_bytes);
        self.entries.clear();
        self.entries.extend_from_slice(&self.stream);
        self.error = None;
        self.error_details.clear();
        for (name, value) in metadata {
            match self.place(name) {
                Err(at) => self.insert(at, name, value, Category::Metadata),
                Ok(at) if self.entries[at].of_stream => {
                    self.with_suffix(name, |labels, name| {
                        if let Err(at) = labels.place(name) {
                            labels.insert(at, name, value, Category::Metadata);
                        }
                    });
                }
                Ok(_) => {}
            }
        }
    }

    fn with_suffix(&mut self, name: &str, set: impl FnOnce(&mut Self, &str)) {
        let mut long = std::mem::take(&mut self.name);
        long.clear();
        long.push_str(name);
        long.push_str(SUFFIX);
        set(self, &long);
        self.name = long;
    }

    /// Adds a label extracted by a parser. If the name conflicts with a stream or metadata label, the new
    /// label gets `EXTRACTED_SUFFIX`. If a label is parsed twice, the first value wins.
    pub(super) fn parsed(&mut self, name: &str, value: &str) {
        match self.place(name) {
            Err(at) => self.insert(at, name, value, Category::Parsed),
            Ok(at) => match self.entries[at] {
                Entry { of_stream: true, .. } | Entry { category: Category::Metadata, gone: false, .. } => {
                    self.with_suffix(name, |labels, name| {
                        if let Err(at) = labels.place(name) {
                            labels.insert(at, name, value, Category::Parsed);
                        }
                    });
                }
                Entry { category: Category::Metadata, .. } => self.replace(at, value),
                _ => {}
            },
        }
    }

    pub(super) fn is_taken(&self, name: &str) -> bool {
        self.place(name).is_ok_and(|at| self.entries[at].category != Category::Parsed)
    }

    /// Records that a parser did not find a requested label: adds it with an empty value unless it already
    /// exists.
    pub(super) fn missing(&mut self, name: &str) {
        if let Err(at) = self.place(name) {
            self.insert(at, name, "", Category::Parsed);
        }
    }

    /// Returns whether a label with this name exists in the `Parsed` category.
    pub(super) fn has_parsed(&self, name: &str) -> bool {
        self.place(name).is_ok_and(|at| self.entries[at].category == Category::Parsed)
    }

    fn replace(&mut self, at: usize, value: &str) {
        let value = self.append(value);
        let entry = &mut self.entries[at];
        (entry.value, entry.category, entry.gone) = (value, Category::Parsed, false);
    }

    /// Sets a label, overwriting any previous value.
    pub(super) fn set(&mut self, name: &str, value: &str) {
        match self.place(name) {
            Ok(at) => self.replace(at, value),
            Err(at) => self.insert(at, name, value, Category::Parsed),
        }
    }

    /// Renames a label. Does nothing if `from` does not exist.
    pub(super) fn rename(&mut self, from: &str, to: &str) {
        let Some(Entry { value, .. }) = self.shown(from) else { return };
        if from == to {
            return;
        }
        self.set(to, "");
        if let Ok(at) = self.place(to) {
            self.entries[at].value = value;
        }
        self.remove(from);
        if let Ok(at) = self.place(from) {
            self.entries[at].value.end = self.entries[at].value.start;
        }
    }

    pub(super) fn remove(&mut self, name: &str) {
        if let Ok(at) = self.place(name) {
            self.entries[at].gone = true;
        }
    }

    /// Removes the labels for which `keep` returns false. The error labels are always retained.
    pub(super) fn retain(&mut self, keep: impl Fn(&str, &str) -> bool) {
        for at in 0..self.entries.len() {
            let Entry { name, value, .. } = self.entries[at];
            let name = self.piece(name);
            let stays = name == ERROR || name == ERROR_DETAILS || keep(name, self.piece(value));
            self.entries[at].gone |= !stays;
        }
    }

    /// Records an error for the current line.
    pub(super) fn fail(&mut self, error: &'static str, details: &str) {
        self.error = Some(error);
        self.error_details.clear();
        self.error_details.push_str(details);
    }

    /// Clears the error type or the error details, depending on which error label `label` names.
    pub(super) fn forget(&mut self, label: &str) {
        match label {
            ERROR => self.error = None,
            ERROR_DETAILS => self.error_details.clear(),
            _ => {}
        }
    }

    /// Returns the value of a label as label filters see it. `__error__` is the recorded error and
    /// `__error_details__` is always absent; parsed labels with those names are ignored.
    pub(super) fn tested(&self, name: &str) -> Option<&str> {
        match name {
            ERROR => self.error,
            ERROR_DETAILS => None,
            _ => self.get(name),
        }
    }

    /// Adds the recorded error and its details as labels.
    pub(super) fn finish(&mut self) {
        if let Some(error) = self.error {
            self.set(ERROR, error);
        }
        if !self.error_details.is_empty() {
            let details = std::mem::take(&mut self.error_details);
            self.set(ERROR_DETAILS, &details);
            self.error_details = details;
        }
    }
}

/// The names of the labels that parsers must extract.
#[derive(Clone, Debug)]
pub(super) struct Wanted {
    /// Sorted names. A name that ends in `EXTRACTED_SUFFIX` is also listed without it, because parsers see it
    /// that way.
    names: Vec<String>,
    /// Whether a parser may stop once it has found all names, which hides errors in the rest of the line.
    may_stop: bool,
}

impl Wanted {
    pub(super) fn new(labels: impl IntoIterator<Item = String>) -> Self {
        let mut names: Vec<String> = Vec::new();
        for label in labels {
            if let Some(short) = label.strip_suffix(SUFFIX) {
                names.push(short.to_owned());
            }
            names.push(label);
        }
        names.sort_unstable();
        names.dedup();
        let asks_for_errors = names.iter().any(|name| name == ERROR || name == ERROR_DETAILS);
        let may_stop = !asks_for_errors && names.len() < u64::BITS as usize;
        Self { names, may_stop }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    pub(super) fn names(&self) -> &[String] {
        &self.names
    }

    /// Returns whether earlier parsers have extracted all names, so that further parsers can be skipped.
    pub(super) fn is_found(&self, labels: &LineLabels) -> bool {
        self.may_stop && self.names.iter().all(|name| labels.has_parsed(name))
    }
}

/// Receives the labels that a parser extracts and tracks which required labels have been found.
#[derive(Debug)]
pub(super) struct Sink<'a> {
    labels: &'a mut LineLabels,
    wanted: Option<&'a Wanted>,
    /// One bit per required name.
    found: u64,
}

impl<'a> Sink<'a> {
    pub(super) fn new(labels: &'a mut LineLabels, wanted: Option<&'a Wanted>) -> Self {
        Self { labels, wanted, found: 0 }
    }

    /// Returns whether the query needs the label, and marks it as found.
    #[inline]
    pub(super) fn wants(&mut self, name: &str) -> bool {
        let Some(wanted) = self.wanted else { return true };
        let found = wanted.names.iter().position(|wanted| wanted == name);
        if let Some(at) = found.filter(|_| wanted.may_stop) {
            self.found |= 1 << at;
        }
        // A query that requires `__error__` refers to pipeline errors, not to a field with that name in the
        // line.
        found.is_some() && name != ERROR
    }

    pub(super) fn put(&mut self, name: &str, value: &str) {
        self.labels.parsed(name, value);
    }

    /// Returns whether all required labels have been found, so that the parser can skip the rest of the line.
    #[inline]
    pub(super) fn is_full(&self) -> bool {
        self.wanted
            .is_some_and(|wanted| wanted.may_stop && self.found.count_ones() as usize == wanted.names.len())
    }
}

/// Appends `name` as a valid label name: replaces invalid characters with `_` and prefixes a leading digit
/// with `_`.
pub fn push_name(out: &mut String, name: &str) {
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
        labels.begin(&[("env", "meta"), ("id", "7")]);
        labels
    }

    #[track_caller]
    fn check(labels: &LineLabels, expected: &str) {
        let found: Vec<_> = labels.iter().map(|(name, value, _)| format!("{name}={value}")).collect();
        assert_eq!(found.join(" "), expected);
    }

    #[test]
    fn names_that_are_taken_get_a_suffix() {
        let mut labels = labels();
        labels.parsed("app", "x");
        labels.parsed("id", "8");
        labels.parsed("new", "1");
        labels.parsed("new", "2");
        check(&labels, "app=shop app_extracted=x env=prod env_extracted=meta id=7 id_extracted=8 new=1");
        let categories: Vec<_> = labels.iter().map(|(_, _, category)| category).collect();
        use Category::{Metadata, Parsed, Stream};
        assert_eq!(categories, [Stream, Parsed, Stream, Metadata, Metadata, Parsed, Parsed]);
        labels.begin(&[]);
        check(&labels, "app=shop env=prod");
    }

    #[test]
    fn what_is_taken_away_does_not_come_back() {
        let mut labels = labels();
        labels.parsed("a", "1");
        labels.remove("a");
        labels.parsed("a", "2");
        labels.retain(|name, _| name == "app");
        check(&labels, "app=shop");
        labels.rename("app", "b");
        labels.rename("nothing", "c");
        check(&labels, "b=shop");
    }

    #[test]
    fn errors_become_labels_at_the_end() {
        let mut labels = labels();
        labels.retain(|_, _| false);
        labels.fail("Err", "why");
        assert_eq!((labels.tested(ERROR), labels.tested(ERROR_DETAILS)), (Some("Err"), None));
        labels.finish();
        check(&labels, "__error__=Err __error_details__=why");
    }

    #[test]
    fn names_of_labels() {
        for (name, expected) in [("a b", "a_b"), ("9lives", "_9lives"), ("ünï", "_n_"), ("_u", "_u")] {
            let mut out = String::new();
            push_name(&mut out, name);
            assert_eq!(out, expected);
        }
    }
}
