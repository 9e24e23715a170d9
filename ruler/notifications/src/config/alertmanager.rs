//! Alertmanager's configuration file.

#[cfg(test)]
mod tests;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use tricord_alert_routing::{
    ConfigError, InhibitRule, NamedTimeInterval, RouteConfig, RouteError, RouteOptions, RouteTree,
    TimeIntervals,
};
use tricord_model::HumanDuration;
use tricord_receivers::{GlobalConfig, Receiver, ReceiverConfig, Templates};
use tricord_yaml::InvalidSection;

use super::validation::{FieldPath, redact_error, redact_urls};
use super::{ConfigOrigin, ConfigSource};
use crate::error::Error;

const REDACTED_TEXT_HEADER: &str =
    "# The settings of the receivers are omitted, because they contain secrets.\n";

/// The settings that only Alertmanager has, and what to do instead.
const UNSUPPORTED_SETTINGS: [(&str, &str); 4] = [
    ("event_recorder", "remove it, and use `tricord on-call history`"),
    ("labels", "remove it, and set the labels in the alerting rules"),
    ("payload", "remove it, and convert Alertmanager's webhook body at the destination"),
    ("threading", "remove it; mail clients group messages by their subject"),
];

/// A validated Alertmanager file. Every receiver and time interval that a route names is defined.
#[derive(Clone)]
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

/// The sections of a file after all but the routes have been validated.
struct CheckedSections {
    file: AlertmanagerFile,
    receivers: BTreeMap<String, Receiver>,
    time_intervals: TimeIntervals,
}

impl AlertmanagerConfig {
    /// Parses and validates a file. The error has a line for each problem.
    pub(super) fn parse(
        source: &ConfigSource,
        templates: &[(String, String)],
        origin: ConfigOrigin,
    ) -> Result<Self, String> {
        let templates = Templates::new(templates).map_err(|error| format!("invalid template: {error}"))?;

        Self::from_source(source, &Arc::new(templates), origin).map_err(|errors| match errors.as_slice() {
            [error] => describe_error(error),
            errors => describe_error(&format!("{} problems:\n  {}", errors.len(), errors.join("\n  "))),
        })
    }

    fn from_source(
        source: &ConfigSource,
        templates: &Arc<Templates>,
        origin: ConfigOrigin,
    ) -> Result<Self, Vec<String>> {
        // After an error, the file is read again without the invalid value. The routes are checked against
        // what remains.
        let mut sections = None;
        let result = tricord_yaml::from_prometheus_str(&source.text, |mut file: AlertmanagerFile| {
            if origin == ConfigOrigin::Store {
                file.global.deny_link_local();
            }
            sections = Some(CheckedSections::new(file, templates, &source.dir)?);
            Ok(())
        });
        let mut errors: Vec<String> = result.err().unwrap_or_default().iter().map(explain_error).collect();

        let Some(CheckedSections { file, receivers, time_intervals }) = sections else { return Err(errors) };
        let Some(route) = &file.route else {
            // An invalid `route` has been reported already.
            return Err(if errors.is_empty() { vec!["missing field `route`".to_owned()] } else { errors });
        };
        let routes = match build_routes(route, &receivers, &time_intervals) {
            Ok(routes) if errors.is_empty() => routes,
            result => {
                let root = FieldPath::root(&source.text);
                let route_errors = result.err().unwrap_or_default();
                errors.extend(route_errors.into_iter().map(|error| locate_route_error(&root, error)));
                return Err(errors);
            }
        };

        let resolve_timeout_ms = file.global.resolve_timeout_ms();
        let redacted = RedactedFile {
            global: [("resolve_timeout", HumanDuration::from_millis(resolve_timeout_ms.unsigned_abs()))]
                .into(),
            route,
            inhibit_rules: &file.inhibit_rules,
            time_intervals: file.mute_time_intervals.iter().chain(&file.time_intervals).collect(),
            receivers: receivers.keys().map(|name| [("name", name.as_str())].into()).collect(),
        };
        let redacted_yaml = tricord_yaml::to_string(&redacted).map_err(|error| vec![error.to_string()])?;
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

impl CheckedSections {
    fn new(
        mut file: AlertmanagerFile,
        templates: &Arc<Templates>,
        dir: &Path,
    ) -> Result<Self, InvalidSection> {
        let time_intervals = collect_time_intervals(&file)?;

        let mut receivers = BTreeMap::new();
        for (index, config) in std::mem::take(&mut file.receivers).into_iter().enumerate() {
            let index = index.to_string();
            let label = format!("receiver {:?}", config.name());
            let receiver = Receiver::new(config, &file.global, templates, dir).map_err(|error| {
                let mut path = vec!["receivers", index.as_str()];
                path.extend(error.path.iter().map(String::as_str));
                InvalidSection::new(&path, error.message).with_name(&label)
            })?;
            if receivers.insert(receiver.name.clone(), receiver).is_some() {
                return Err(InvalidSection::new(
                    &["receivers", index.as_str()],
                    format!("duplicate {label}"),
                ));
            }
        }
        Ok(Self { file, receivers, time_intervals })
    }
}

fn collect_time_intervals(file: &AlertmanagerFile) -> Result<TimeIntervals, InvalidSection> {
    let mut intervals = TimeIntervals::default();
    for (field, list) in
        [("mute_time_intervals", &file.mute_time_intervals), ("time_intervals", &file.time_intervals)]
    {
        for (index, interval) in list.iter().enumerate() {
            intervals.insert(interval).map_err(|error| {
                InvalidSection::new(&[field, index.to_string().as_str()], error.to_string())
            })?;
        }
    }
    Ok(intervals)
}

/// Builds the route tree. An undefined receiver is reported once, because child routes inherit it.
fn build_routes(
    root: &RouteConfig,
    receivers: &BTreeMap<String, Receiver>,
    time_intervals: &TimeIntervals,
) -> Result<RouteTree, Vec<RouteError>> {
    let undefined = RefCell::new(BTreeSet::new());
    let check_references = |route: &RouteOptions| {
        // The tree itself reports a root without a receiver.
        let is_undefined = !route.receiver.is_empty() && !receivers.contains_key(&route.receiver);
        if is_undefined && undefined.borrow_mut().insert(route.receiver.clone()) {
            let name = redact_urls(&route.receiver);
            return Err(ConfigError(format!("undefined receiver {name:?}; add it to `receivers`")));
        }
        time_intervals.check_route(route)
    };
    RouteTree::new(root, &check_references)
}

/// Formats an error as one line, with what to do instead if it is about an unsupported setting.
fn explain_error(error: &tricord_yaml::Error) -> String {
    let message = redact_error(error).replace('\n', " ");
    let unsupported = UNSUPPORTED_SETTINGS
        .into_iter()
        .find(|(name, _)| message.contains(&format!("unknown field `{name}`")));
    match unsupported {
        Some((name, advice)) => format!("{message}; {name} is not supported: {advice}"),
        None => message,
    }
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
