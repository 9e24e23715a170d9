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
use tricord_model::{Tenant, protobuf};
use tricord_proxy_engine::Error;

use frame::StackFrame;
use repository::LinkTemplate;

/// Protobuf field numbers in OTLP messages.
const RESOURCE_ATTRIBUTES: u32 = 1;
const SPAN_ATTRIBUTES: u32 = 9;
const SPAN_EVENTS: u32 = 11;
const EVENT_NAME: u32 = 2;
const EVENT_ATTRIBUTES: u32 = 3;

/// Maximum number of links per span.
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

/// A link to a line of source code.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(crate) struct SourceLink {
    #[serde(skip_serializing_if = "String::is_empty")]
    function: String,
    /// The path of the file, relative to the root of the repository.
    path: String,
    line: u32,
    url: String,
}

/// Returns the source links of a span, innermost application frame first. `resource` and `span` are encoded
/// OTLP messages. The span's last exception takes precedence over its own attributes.
pub(crate) fn link_span(resource: &[u8], span: &[u8], overrides: &[SourceLinkOverride]) -> Vec<SourceLink> {
    let attribute = |keys: &[&str]| first_attribute(resource, RESOURCE_ATTRIBUTES, keys);
    let (service, defaults) = (attribute(&["service.name"]), SourceLinkOverride::default());
    let settings = overrides.iter().find(|entry| entry.service == service).unwrap_or(&defaults);
    let repository = match settings.repository.as_str() {
        "" => repository::web_url(&attribute(&["vcs.repository.url.full"])),
        configured => repository::web_url(configured),
    };
    let revision = attribute(&["vcs.ref.head.revision", "service.version"]);
    let Some(template) = LinkTemplate::new(&settings.url_template, repository.as_deref(), &revision) else {
        return Vec::new();
    };
    let link = |frame: StackFrame| {
        let path = build_path::to_repository_path(&frame.path, repository.as_deref(), settings)?;
        let url = template.url(&path, frame.line)?;
        Some(SourceLink { function: frame.function, path, line: frame.line, url })
    };
    let events = protobuf::messages(span, SPAN_EVENTS);
    let exception = events.filter(|event| protobuf::text(event, EVENT_NAME) == "exception").last();
    let sources = [(exception.unwrap_or_default(), EVENT_ATTRIBUTES), (span, SPAN_ATTRIBUTES)];
    let mut candidates = sources.into_iter().map(|(message, field)| link_attributes(message, field, &link));
    candidates.find(|links| !links.is_empty()).unwrap_or_default()
}

/// Links the stack trace in the attribute list `field` of `message`, or else the location in its `code.*`
/// attributes.
fn link_attributes(
    message: &[u8],
    field: u32,
    link: &impl Fn(StackFrame) -> Option<SourceLink>,
) -> Vec<SourceLink> {
    let attribute = |keys: &[&str]| first_attribute(message, field, keys);
    let frames = stack_trace::parse(&attribute(&["exception.stacktrace", "code.stacktrace"]));
    let links: Vec<SourceLink> = frames.into_iter().filter_map(link).take(MAX_LINKS).collect();
    if !links.is_empty() {
        return links;
    }
    let mut function = attribute(&["code.function.name"]).into_owned();
    if function.is_empty() {
        let parts = [attribute(&["code.namespace"]), attribute(&["code.function"])];
        function = parts.join(".").trim_matches('.').to_owned();
    }
    let path = attribute(&["code.file.path", "code.filepath"]);
    let line = attribute(&["code.line.number", "code.lineno"]);
    StackFrame::new(&function, &path, &line).and_then(link).into_iter().collect()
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
