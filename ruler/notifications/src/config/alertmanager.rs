//! Alertmanager's configuration file.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use tricord_alert_routing::{
    ConfigError, InhibitRule, NamedTimeInterval, RouteConfig, RouteError, RouteOptions, RouteTree,
    TimeIntervals,
};
use tricord_model::HumanDuration;
use tricord_receivers::{GlobalConfig, Receiver, ReceiverConfig, Templates};

use super::ConfigSource;
use super::validation::{FieldPath, redact_error, redact_urls};
use crate::error::Error;

const REDACTED_TEXT_HEADER: &str =
    "# The settings of the receivers are omitted, because they contain secrets.\n";

/// A validated Alertmanager file. Every receiver and time interval that a route names is defined.
pub struct AlertmanagerConfig {
    /// The route tree.
    pub routes: RouteTree,
    /// The inhibit rules.
    pub inhibit_rules: Vec<InhibitRule>,
    /// The intervals of both `time_intervals` and the older `mute_time_intervals`.
    pub time_intervals: TimeIntervals,
    /// The receivers by name.
    pub receivers: BTreeMap<String, Receiver>,
    /// An alert without an end time is resolved if it gets no update for this duration.
    pub resolve_timeout_ms: i64,
    /// A file without secrets that routes alerts in the same way. The API returns it as `config.original`,
    /// which `amtool config routes` loads.
    pub redacted_text: String,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, expecting = "a map with route and receivers")]
struct AlertmanagerFile {
    global: GlobalConfig,
    route: Option<RouteConfig>,
    inhibit_rules: Vec<InhibitRule>,
    receivers: Vec<ReceiverConfig>,
    time_intervals: Vec<NamedTimeInterval>,
    mute_time_intervals: Vec<NamedTimeInterval>,
    /// Read by [`template_patterns`].
    #[serde(rename = "templates")]
    _templates: Vec<String>,
    /// Configures the traces of Alertmanager's own process, so it has no effect on notifications.
    #[serde(rename = "tracing")]
    _tracing: IgnoredAny,
}

/// The parts of the file that cannot contain a secret. Generating the text from them, instead of removing
/// secrets from the original, also excludes comments, YAML anchors and settings that are added later.
#[derive(Serialize)]
struct RedactedFile<'a> {
    global: BTreeMap<&'a str, HumanDuration>,
    route: &'a RouteConfig,
    inhibit_rules: &'a [InhibitRule],
    time_intervals: Vec<&'a NamedTimeInterval>,
    receivers: Vec<BTreeMap<&'a str, &'a str>>,
}

impl AlertmanagerConfig {
    pub(super) fn parse(source: &ConfigSource, templates: &[(String, String)]) -> Result<Self, String> {
        let templates = Templates::new(templates).map_err(|error| format!("invalid template: {error}"))?;
        Self::from_source(source, &Arc::new(templates)).map_err(|error| describe_error(&error))
    }

    fn from_source(source: &ConfigSource, templates: &Arc<Templates>) -> Result<Self, String> {
        let file: AlertmanagerFile =
            tricord_yaml::from_str(&source.text).map_err(|error| redact_error(&error))?;
        let root = FieldPath::root(&source.text);
        let route = file.route.as_ref().ok_or("missing field `route`")?;
        let time_intervals = collect_time_intervals(&root, &file)?;
        let mut receivers = BTreeMap::new();
        for (index, config) in file.receivers.into_iter().enumerate() {
            let path = root.join("receivers").join(index);
            let receiver = Receiver::new(config, &file.global, templates, &source.dir).map_err(|error| {
                error
                    .path
                    .iter()
                    .fold(path.clone(), |parent, segment| parent.join(segment))
                    .error(error.message)
            })?;
            if let Some(previous) = receivers.insert(receiver.name.clone(), receiver) {
                return Err(path.error(format!("duplicate receiver {:?}", previous.name)));
            }
        }
        let check_references = |route: &RouteOptions| match receivers.contains_key(&route.receiver) {
            true => time_intervals.check_route(route),
            false => Err(ConfigError(format!("undefined receiver {:?}", redact_urls(&route.receiver)))),
        };
        let routes =
            RouteTree::new(route, &check_references).map_err(|error| locate_route_error(&root, error))?;
        let resolve_timeout_ms = file.global.resolve_timeout_ms();
        let redacted = RedactedFile {
            global: [("resolve_timeout", HumanDuration::from_millis(resolve_timeout_ms.unsigned_abs()))]
                .into(),
            route,
            inhibit_rules: &file.inhibit_rules,
            time_intervals: file.mute_time_intervals.iter().chain(&file.time_intervals).collect(),
            receivers: receivers.keys().map(|name| [("name", name.as_str())].into()).collect(),
        };
        let redacted_yaml = serde_yaml_ng::to_string(&redacted).map_err(|error| error.to_string())?;
        Ok(Self {
            routes,
            inhibit_rules: file.inhibit_rules,
            time_intervals,
            receivers,
            resolve_timeout_ms,
            redacted_text: format!("{REDACTED_TEXT_HEADER}{redacted_yaml}"),
        })
    }
}

fn collect_time_intervals(root: &FieldPath<'_>, file: &AlertmanagerFile) -> Result<TimeIntervals, String> {
    let mut intervals = TimeIntervals::default();
    for (field, list) in
        [("mute_time_intervals", &file.mute_time_intervals), ("time_intervals", &file.time_intervals)]
    {
        for (index, interval) in list.iter().enumerate() {
            intervals.insert(interval).map_err(|error| root.join(field).join(index).error(error))?;
        }
    }
    Ok(intervals)
}

fn locate_route_error(root: &FieldPath<'_>, error: RouteError) -> String {
    let route = error.path.iter().fold(root.join("route"), |parent, index| parent.join("routes").join(index));
    route.error(error.message)
}

fn describe_error(error: &str) -> String {
    format!("invalid Alertmanager file: {error}")
}

/// Returns the glob patterns of the file's `templates`, resolved against its directory.
///
/// # Errors
/// A message if the file is not valid YAML or `templates` is not a list of strings.
pub fn template_patterns(source: &ConfigSource) -> Result<Vec<PathBuf>, Error> {
    #[derive(Deserialize)]
    #[serde(expecting = "a map with route and receivers")]
    struct TemplatesSection {
        #[serde(default)]
        templates: Vec<Option<String>>,
    }

    let section: TemplatesSection = tricord_yaml::from_str(&source.text)
        .map_err(|error| Error::Invalid(describe_error(&redact_error(&error))))?;
    let patterns = section.templates.into_iter().flatten().filter(|pattern| !pattern.is_empty());
    Ok(patterns.map(|pattern| source.dir.join(pattern)).collect())
}
