//! Label and annotation templates of alerting rules.

use std::cell::Cell;
use std::collections::BTreeMap;

use tricord_model::Labels;
use tricord_template::{Data, Sample, Template};

use crate::settings::Settings;
use crate::vector_sample::{Element, Query};

/// Maximum total size of the expanded labels and annotations of one rule in one evaluation. Each template has
/// its own output limit, but a rule can have many alerts.
const MAX_BYTES: usize = 64 << 20;

/// A parsed label or annotation template.
#[derive(Clone, Debug)]
pub(crate) struct Text {
    text: String,
    /// `None` if the source has no template actions, which is the case for most labels.
    template: Option<Template>,
}

/// The parsed template is derived from the source, so comparing the source is sufficient.
impl PartialEq for Text {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Text {
    /// Parses a template of the alerting rule named `alert`.
    pub(crate) fn read(alert: &str, text: &str) -> Result<Self, String> {
        let parse = || Template::parse(&format!("__alert_{alert}"), text).map_err(|error| error.to_string());
        let template = if text.contains("{{") { Some(parse()?) } else { None };
        Ok(Self { text: text.to_owned(), template })
    }
}

/// The template inputs that all alerts of one rule evaluation share.
pub(crate) struct Surroundings<'a> {
    pub(crate) settings: &'a Settings,
    pub(crate) now_ms: i64,
    pub(crate) query: Query<'a>,
    pub(crate) room: Room,
}

/// The remaining bytes of template output for one rule evaluation.
#[derive(Debug)]
pub(crate) struct Room(Cell<usize>);

impl Default for Room {
    fn default() -> Self {
        Self(Cell::new(MAX_BYTES))
    }
}

impl Room {
    /// Calls `render` and charges its output to the budget. Returns `None` if the output does not fit, and
    /// for every call after that.
    fn take(&self, text: impl FnOnce() -> String) -> Option<String> {
        let left = Some(self.0.get()).filter(|left| *left > 0)?;
        let text = text();
        let rest = left.checked_sub(text.len());
        self.0.set(rest.unwrap_or_default());
        rest.map(|_| text)
    }
}

/// Expands templates for one series of a query result.
pub(crate) struct Writer<'a> {
    element: &'a Element,
    labels: BTreeMap<String, String>,
    surroundings: &'a Surroundings<'a>,
}

impl<'a> Writer<'a> {
    pub(crate) fn new(element: &'a Element, surroundings: &'a Surroundings<'a>) -> Self {
        Self { element, labels: as_map(&element.labels), surroundings }
    }

    /// Expands the label templates.
    ///
    /// # Errors
    /// If the budget is exhausted. Labels identify the alert, so they cannot be omitted.
    pub(crate) fn labels(&self, texts: &[(String, Text)]) -> Result<BTreeMap<String, String>, String> {
        let write = |(name, text): &(String, Text)| Some((name.clone(), self.write(text)?));
        texts.iter().map(write).collect::<Option<_>>().ok_or_else(too_long)
    }

    /// Expands the annotation templates. An annotation that exceeds the budget is replaced by an error
    /// message.
    pub(crate) fn annotations(&self, texts: &[(String, Text)]) -> BTreeMap<String, String> {
        let write = |text: &Text| self.write(text).unwrap_or_else(|| format!("<{}>", too_long()));
        texts.iter().map(|(name, text)| (name.clone(), write(text))).collect()
    }

    /// Returns `None` if the budget is exhausted. A failing template expands to its error message, so that
    /// the alert still fires.
    fn write(&self, text: &Text) -> Option<String> {
        self.surroundings.room.take(|| match &text.template {
            None => text.text.clone(),
            Some(template) => self.expand(template),
        })
    }

    fn expand(&self, template: &Template) -> String {
        let Surroundings { settings, now_ms, query, .. } = self.surroundings;
        let sample = |element: Element| Sample { labels: as_map(&element.labels), value: element.value };
        let data = Data {
            labels: &self.labels,
            value: self.element.value.clone(),
            external_labels: &settings.external_labels,
            external_url: &settings.external_url,
            now_ms: *now_ms,
            query: &|text| Ok(query(text)?.into_iter().map(sample).collect()),
        };
        template.expand(&data).unwrap_or_else(|error| format!("<error expanding template: {error}>"))
    }
}

fn too_long() -> String {
    format!("the texts of the rule's alerts are longer than {} MiB in all", MAX_BYTES >> 20)
}

fn as_map(labels: &Labels) -> BTreeMap<String, String> {
    labels.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}
