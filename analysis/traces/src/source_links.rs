//! Links from stack frames and `code.*` attributes to the file and line at the deployed commit.
//!
//! A link is built in three steps: `stack_trace` finds the application's frames, `build_path` maps their
//! paths to paths in the repository, and `repository` builds the URLs. Links are built at query time, and
//! the repository is never contacted. Telemetry is untrusted, so every part of a URL is validated or escaped.

mod build_path;
mod frame;
mod repository;
mod stack_trace;
#[cfg(test)]
mod tests;

use std::borrow::Cow;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tricord_api::types::source_links::SourceLink;
use tricord_engine::Error;
use tricord_model::{Tenant, protobuf};

use frame::StackFrame;
use repository::LinkTemplate;

/// Protobuf field numbers in OTLP messages.
const RESOURCE_ATTRIBUTES: u32 = 1;
const SPAN_ATTRIBUTES: u32 = 9;
const SPAN_EVENTS: u32 = 11;
const EVENT_NAME: u32 = 2;
const EVENT_ATTRIBUTES: u32 = 3;

const STACK_TRACE_ATTRIBUTES: [&str; 2] = ["exception.stacktrace", "code.stacktrace"];

/// Maximum number of links per span or log record.
const MAX_LINKS: usize = 10;

/// Source link settings of one service. Empty fields keep the default behavior.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct SourceLinkOverride {
    /// The name of the service.
    pub service: String,
    /// The tenant that the service belongs to. If it is empty, this is the default tenant.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub tenant: String,
    /// The URL of the service's repository. Replaces the resource attribute `vcs.repository.url.full`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub repository: String,
    /// The URL of a line, such as `{repository}/blob/{revision}/{path}#L{line}`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub url_template: String,
    /// The directory of the service's code as it appears in stack traces. Other frames are not linked.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub build_path_prefix: String,
    /// The directory in the repository that corresponds to the build path prefix.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub replacement: String,
}

impl SourceLinkOverride {
    /// Returns the name of the only tenant that may see this override.
    #[must_use]
    pub fn tenant_name(&self) -> &str {
        if self.tenant.is_empty() { Tenant::DEFAULT } else { &self.tenant }
    }
}

/// Validates the `source_links` setting.
///
/// # Errors
/// [`Error::BadData`] with a message that names the service and the invalid field.
pub fn check_overrides(overrides: &[SourceLinkOverride]) -> Result<(), Error> {
    for (index, entry) in overrides.iter().enumerate() {
        let service = &entry.service;
        let problem = if service.is_empty()
            || overrides[..index]
                .iter()
                .any(|other| other.service == *service && other.tenant_name() == entry.tenant_name())
        {
            "each entry needs a service name that is unique in its tenant"
        } else if !entry.repository.is_empty() && repository::web_url(&entry.repository).is_none() {
            "repository must be an HTTP(S) or SSH URL, such as https://github.com/acme/shop"
        } else if entry.repository.starts_with("http") && entry.repository.contains('@') {
            "repository must not contain credentials; Tricord never connects to it"
        } else if !entry.url_template.is_empty() && !repository::is_valid_template(&entry.url_template) {
            "url_template must start with http://, https:// or {repository} and contain {path}; its only other \
             placeholders are {revision} and {line}"
        } else if entry.replacement.split('/').any(|segment| segment == "..") {
            "replacement must not contain a .. segment"
        } else {
            continue;
        };
        return Err(Error::BadData(format!("setting source_links, service {service:?}: {problem}")));
    }
    Ok(())
}

/// Identifies the source code that a process was built from. Empty fields are unknown.
#[derive(Clone, Copy, Debug)]
pub struct SourceOrigin<'a> {
    /// The service name.
    pub service: &'a str,
    /// The URL of the repository.
    pub repository: &'a str,
    /// A commit or a tag.
    pub revision: &'a str,
}

/// The code locations of a span or log record: alternative lists of frames, in order of precedence.
#[derive(Debug, Default)]
pub struct CodeLocations(Vec<Vec<StackFrame>>);

impl CodeLocations {
    /// Reads an encoded OTLP span. Its last exception takes precedence over its own attributes.
    pub fn from_span(span: &[u8]) -> Self {
        let events = protobuf::messages(span, SPAN_EVENTS);
        let exception = events.filter(|event| protobuf::text(event, EVENT_NAME) == "exception").last();
        let mut locations = Self::default();
        for (message, field) in [(exception.unwrap_or_default(), EVENT_ATTRIBUTES), (span, SPAN_ATTRIBUTES)] {
            let attribute = |keys: &[&str]| first_attribute(message, field, keys).into_owned();
            locations.add(stack_trace::parse(&attribute(&STACK_TRACE_ATTRIBUTES)));
            locations.add(code_frame(attribute));
        }
        locations
    }

    /// Reads a log record. A stack trace takes precedence over `code.*` fields, which locate the log statement.
    /// `field` returns the value of the first of some names that is set, and `values` has the values of all fields.
    pub fn from_log<'a>(
        field: impl Fn(&[&str]) -> String,
        values: impl Iterator<Item = &'a str>,
        line: &str,
    ) -> Self {
        let mut locations = Self::default();
        locations.add(stack_trace::parse(&field(&STACK_TRACE_ATTRIBUTES)));
        // Logging libraries use many names for the field that holds the stack trace.
        for value in values.filter(|value| value.contains('\n')) {
            locations.add(stack_trace::parse(value));
        }
        if line.contains('\n') || line.contains("panicked at ") {
            locations.add(stack_trace::parse(line));
        }
        locations.add(code_frame(field));
        locations
    }

    fn add(&mut self, frames: Vec<StackFrame>) {
        if !frames.is_empty() {
            self.0.push(frames);
        }
    }

    /// Returns the location of one frame of a profile. It is empty if the frame belongs to a library.
    pub fn from_frame(function: &str, path: &str, line: u32) -> Self {
        let mut locations = Self::default();
        locations.add(StackFrame::new(function, path, &line.to_string()).into_iter().collect());
        locations
    }

    /// Describes the innermost frame of the application, as in `checkout (orders.py:42)`.
    pub fn describe_top_frame(&self) -> Option<String> {
        let frame = self.0.first()?.first()?;
        let location = format!("{}:{}", frame.path.rsplit('/').next()?, frame.line);
        Some(if frame.function.is_empty() { location } else { format!("{} ({location})", frame.function) })
    }

    /// Returns whether the record has no code location.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the links of the first list of frames that has any, innermost application frame first.
    pub fn link(&self, origin: SourceOrigin<'_>, overrides: &[SourceLinkOverride]) -> Vec<SourceLink> {
        let defaults = SourceLinkOverride::default();
        let settings = overrides.iter().find(|entry| entry.service == origin.service).unwrap_or(&defaults);
        let repository = match settings.repository.as_str() {
            "" => repository::web_url(origin.repository),
            configured => repository::web_url(configured),
        };
        let Some(template) =
            LinkTemplate::new(&settings.url_template, repository.as_deref(), origin.revision)
        else {
            return Vec::new();
        };
        let link = |frame: &StackFrame| {
            let path = build_path::to_repository_path(&frame.path, repository.as_deref(), settings)?;
            let url = template.url(&path, frame.line)?;
            Some(SourceLink { function: frame.function.clone(), path, line: frame.line, url })
        };
        let mut candidates =
            self.0.iter().map(|frames| frames.iter().filter_map(link).take(MAX_LINKS).collect::<Vec<_>>());
        candidates.find(|links| !links.is_empty()).unwrap_or_default()
    }
}

/// Returns the source links of a span. `resource` and `span` are encoded OTLP messages.
pub(crate) fn link_span(resource: &[u8], span: &[u8], overrides: &[SourceLinkOverride]) -> Vec<SourceLink> {
    let service = first_attribute(resource, RESOURCE_ATTRIBUTES, &["service.name"]);
    let repository = first_attribute(resource, RESOURCE_ATTRIBUTES, &["vcs.repository.url.full"]);
    let revision =
        first_attribute(resource, RESOURCE_ATTRIBUTES, &["vcs.ref.head.revision", "service.version"]);
    let origin = SourceOrigin { service: &service, repository: &repository, revision: &revision };
    CodeLocations::from_span(span).link(origin, overrides)
}

/// Returns the frame that the `code.*` attributes describe, if any. `attribute` returns the value of the first
/// key that is set.
fn code_frame(attribute: impl Fn(&[&str]) -> String) -> Vec<StackFrame> {
    let mut function = attribute(&["code.function.name"]);
    if function.is_empty() {
        let parts = [attribute(&["code.namespace"]), attribute(&["code.function"])];
        function = parts.join(".").trim_matches('.').to_owned();
    }
    let path = attribute(&["code.file.path", "code.filepath"]);
    let line = attribute(&["code.line.number", "code.lineno"]);
    StackFrame::new(&function, &path, &line).into_iter().collect()
}

/// Fuzzing entry point. Parses a stack trace and maps its paths, with the default settings.
#[doc(hidden)]
pub fn fuzz_stack_trace(text: &str) {
    for frame in stack_trace::parse(text) {
        build_path::to_repository_path(
            &frame.path,
            Some("https://example.com/shop"),
            &SourceLinkOverride::default(),
        );
    }
}

/// Returns the value of the first of `keys` that is set, or an empty string.
fn first_attribute<'a>(message: &'a [u8], field: u32, keys: &[&str]) -> Cow<'a, str> {
    keys.iter().find_map(|key| protobuf::attribute_text(message, field, key)).unwrap_or_default()
}
