//! A dashboard in Grafana's JSON format. Only the top level is parsed, so everything else is returned as it was submitted.

use indexmap::IndexMap;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};
use tricord_engine::Error;
use tricord_model::Labels;

const MAX_UID_BYTES: usize = 128;
const MAX_TITLE_BYTES: usize = 1_024;
const MAX_TAGS: usize = 50;
/// Maximum nesting of arrays and objects. Clients parse and copy dashboards recursively.
const MAX_DEPTH: usize = 100;
/// The fields in which Grafana's APIs wrap a dashboard.
const ENVELOPE_FIELDS: [&str; 2] = ["dashboard", "spec"];

/// The `metadata` of a resource export.
#[derive(Default, Deserialize)]
struct ResourceMetadata {
    /// The UID of the dashboard.
    name: String,
}

/// The top-level fields of a dashboard, in their original order.
#[derive(Clone, Debug, Serialize)]
#[serde(transparent)]
pub struct DashboardDocument(IndexMap<String, Box<RawValue>>);

impl DashboardDocument {
    /// Parses a dashboard of the classic schema or of schema v2, which may be in envelopes. `default_uid` applies if it has no UID.
    ///
    /// # Errors
    /// [`Error::BadData`] if the text is not a dashboard, is nested too deeply, or has an invalid title or UID.
    pub fn parse(json: &str, default_uid: &str) -> Result<Self, Error> {
        let document = Self::parse_stored(json, default_uid)?;
        match nesting_depth(json) {
            ..=MAX_DEPTH => Ok(document),
            depth => Err(Error::BadData(format!(
                "the dashboard has {depth} levels of nesting, which exceeds the limit of {MAX_DEPTH}"
            ))),
        }
    }

    /// Like [`Self::parse`], without the limit on nesting, which a stored dashboard may exceed.
    pub(super) fn parse_stored(json: &str, default_uid: &str) -> Result<Self, Error> {
        let parse_object = |json: &str| {
            let invalid = |error| Error::BadData(format!("the dashboard is not a JSON object: {error}"));
            serde_json::from_str(json).map(Self).map_err(invalid)
        };

        let mut document = parse_object(json)?;
        let mut resource_name = String::new();
        for name in ENVELOPE_FIELDS {
            if let Some(wrapped) = document.0.get(name).filter(|_| document.title().is_empty()) {
                resource_name = document.get::<ResourceMetadata>("metadata").name;
                document = parse_object(wrapped.get())?;
            }
        }

        if document.uid().is_empty() {
            document.set("uid", &if resource_name.is_empty() { default_uid } else { &resource_name })?;
        }
        document.set("id", &numeric_id(&document.uid()))?;
        document.check().map(|()| document).map_err(Error::BadData)
    }

    fn check(&self) -> Result<(), String> {
        let title = self.title();
        if title.trim().is_empty() || title.len() > MAX_TITLE_BYTES {
            return Err(format!("the dashboard needs a title of up to {MAX_TITLE_BYTES} bytes"));
        }

        let uid = self.uid();
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
        if uid.len() > MAX_UID_BYTES || !uid.bytes().all(is_allowed) {
            return Err(format!(
                "the uid may have up to {MAX_UID_BYTES} letters, digits, hyphens and underscores"
            ));
        }
        Ok(())
    }

    /// Returns a field, or the default if it is missing or has another type.
    fn get<T: DeserializeOwned + Default>(&self, name: &str) -> T {
        self.0.get(name).and_then(|value| serde_json::from_str(value.get()).ok()).unwrap_or_default()
    }

    fn set(&mut self, name: &str, value: &impl Serialize) -> Result<(), Error> {
        let value = to_raw_value(value).map_err(|error| Error::Internal(error.to_string()))?;
        self.0.insert(name.to_owned(), value);
        Ok(())
    }

    /// Returns the unique identifier.
    #[must_use]
    pub fn uid(&self) -> String {
        self.get("uid")
    }

    pub(crate) fn title(&self) -> String {
        self.get("title")
    }

    pub(super) fn tags(&self) -> Vec<String> {
        let tags: Vec<String> = self.get("tags");
        tags.into_iter().filter(|tag| tag.len() <= MAX_TITLE_BYTES).take(MAX_TAGS).collect()
    }

    pub(crate) fn version(&self) -> u64 {
        self.get("version")
    }

    pub(super) fn set_version(&mut self, version: u64) -> Result<(), Error> {
        self.set("version", &version)
    }
}

/// Returns the deepest nesting in valid JSON. `serde_json` limits it only for values that it decodes.
fn nesting_depth(json: &str) -> usize {
    let (mut depth, mut deepest, mut is_in_string) = (0_usize, 0_usize, false);
    let mut bytes = json.bytes();
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => _ = bytes.next(),
            b'"' => is_in_string = !is_in_string,
            b'[' | b'{' if !is_in_string => depth += 1,
            b']' | b'}' if !is_in_string => depth -= 1,
            _ => {}
        }
        deepest = deepest.max(depth);
    }
    deepest
}

/// Returns the numeric ID that Grafana's clients expect. JavaScript can represent it exactly.
pub(crate) fn numeric_id(uid: &str) -> u64 {
    (Labels::fingerprint_encoded(uid.as_bytes()) >> 80) as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_identifiers_change() {
        let json = r#"{"z": {"b": 1.50, "a": 1e400}, "id": null, "title": "T"}"#;
        let expected =
            format!(r#"{{"z":{{"b": 1.50, "a": 1e400}},"id":{},"title":"T","uid":"u"}}"#, numeric_id("u"));

        for json in [json.to_owned(), format!(r#"{{"meta": {{}}, "dashboard": {json}}}"#)] {
            let document = DashboardDocument::parse(&json, "u").unwrap();
            assert_eq!(serde_json::to_string(&document).unwrap(), expected);
        }
    }

    #[test]
    fn resource_keeps_its_name_as_the_uid() {
        let resource =
            r#"{"metadata": {"name": "kitchen"}, "spec": {"title": "T", "elements": {}, "layout": {}}}"#;
        for json in [resource.to_owned(), format!(r#"{{"dashboard": {resource}}}"#)] {
            let document = DashboardDocument::parse(&json, "generated").unwrap();
            assert_eq!((document.uid(), document.title()), ("kitchen".to_owned(), "T".to_owned()));
        }
    }

    #[test]
    fn only_new_dashboards_have_a_nesting_limit() {
        let nested = |depth: usize| {
            format!(r#"{{"title": "\"[[", "panels": {}{}}}"#, "[".repeat(depth - 1), "]".repeat(depth - 1))
        };
        assert!(DashboardDocument::parse(&nested(MAX_DEPTH), "u").is_ok());

        let error = DashboardDocument::parse(&nested(MAX_DEPTH + 1), "u").unwrap_err().to_string();
        assert!(error.contains("101 levels of nesting"), "{error}");
        assert!(DashboardDocument::parse_stored(&nested(MAX_DEPTH + 1), "u").is_ok());
    }

    #[test]
    fn invalid_dashboards_are_rejected_with_the_reason() {
        for (json, expected) in [
            ("[]", "not a JSON object"),
            (r#"{"title": 1}"#, "needs a title"),
            (r#"{"title": "T", "uid": "../a"}"#, "the uid may have"),
        ] {
            let error = DashboardDocument::parse(json, "u").unwrap_err().to_string();
            assert!(error.contains(expected), "{json}: {error}");
        }
    }
}
