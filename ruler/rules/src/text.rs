//! The texts of alerts, which are templates over the series that they belong to.

use std::cell::Cell;
use std::collections::BTreeMap;

use tricord_model::Labels;
use tricord_template::{Data, Sample, Template};

use crate::settings::Settings;
use crate::vector_sample::{Element, Query};

/// The most bytes that the texts of all alerts of a rule may have in a round. Each is bounded by itself, and there may be many.
const MAX_BYTES: usize = 64 << 20;

/// A text of an alert that was read.
#[derive(Clone, Debug)]
pub(crate) struct Text {
    text: String,
    /// `None` where the text has no actions, as most labels have none.
    template: Option<Template>,
}

/// The text says it all.
impl PartialEq for Text {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Text {
    /// Reads a text of the alert with that name.
    pub(crate) fn read(alert: &str, text: &str) -> Result<Self, String> {
        let parse = || Template::parse(&format!("__alert_{alert}"), text).map_err(|error| error.to_string());
        let template = if text.contains("{{") { Some(parse()?) } else { None };
        Ok(Self { text: text.to_owned(), template })
    }
}

/// What the templates of a round can use beside their series.
pub(crate) struct Surroundings<'a> {
    pub(crate) settings: &'a Settings,
    pub(crate) now_ms: i64,
    pub(crate) query: Query<'a>,
    pub(crate) room: Room,
}

/// How many bytes the texts of a rule's alerts may still have in a round.
#[derive(Debug)]
pub(crate) struct Room(Cell<usize>);

impl Default for Room {
    fn default() -> Self {
        Self(Cell::new(MAX_BYTES))
    }
}

impl Room {
    /// The text, if there is room for it; from then on there is none for others.
    fn take(&self, text: impl FnOnce() -> String) -> Option<String> {
        let left = Some(self.0.get()).filter(|left| *left > 0)?;
        let text = text();
        let rest = left.checked_sub(text.len());
        self.0.set(rest.unwrap_or_default());
        rest.map(|_| text)
    }
}

/// Makes texts for one series of a result.
pub(crate) struct Writer<'a> {
    element: &'a Element,
    labels: BTreeMap<String, String>,
    surroundings: &'a Surroundings<'a>,
}

impl<'a> Writer<'a> {
    pub(crate) fn new(element: &'a Element, surroundings: &'a Surroundings<'a>) -> Self {
        Self { element, labels: as_map(&element.labels), surroundings }
    }

    /// The labels of that series.
    ///
    /// # Errors
    /// Where there is no room for them: without them it would be another alert.
    pub(crate) fn labels(&self, texts: &[(String, Text)]) -> Result<BTreeMap<String, String>, String> {
        let write = |(name, text): &(String, Text)| Some((name.clone(), self.write(text)?));
        texts.iter().map(write).collect::<Option<_>>().ok_or_else(too_long)
    }

    /// The annotations of that series. Those for which there is no room say so.
    pub(crate) fn annotations(&self, texts: &[(String, Text)]) -> BTreeMap<String, String> {
        let write = |text: &Text| self.write(text).unwrap_or_else(|| format!("<{}>", too_long()));
        texts.iter().map(|(name, text)| (name.clone(), write(text))).collect()
    }

    /// A template that fails becomes a text that says why, and its alert goes on.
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
