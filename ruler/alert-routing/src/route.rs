//! The route tree, which assigns an alert to receivers and groups.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tricord_model::HumanDuration;

use crate::error::ConfigError;
use crate::labels::{LabelSet, format_labels};
use crate::matcher::{MatchMap, MatcherSet};

const DEFAULT_GROUP_WAIT_MS: i64 = 30_000;
const DEFAULT_GROUP_INTERVAL_MS: i64 = 5 * 60_000;
const DEFAULT_REPEAT_INTERVAL_MS: i64 = 4 * 3_600_000;
/// Alertmanager's limit for a duration, 292 years. Adding it to a timestamp cannot overflow.
const MAX_TIMER_MS: i64 = i64::MAX / 1_000_000;
/// The element of `group_by` that stands for all labels.
const ALL_LABELS: &str = "...";

/// A route as written in the configuration file. [`RouteTree::new`] validates it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, expecting = "a route")]
pub struct RouteConfig {
    #[serde(skip_serializing_if = "Option::is_none")]
    receiver: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    group_by: Option<Vec<String>>,
    #[serde(rename = "match", skip_serializing_if = "MatchMap::is_empty")]
    match_equal: MatchMap,
    #[serde(skip_serializing_if = "MatchMap::is_empty")]
    match_re: MatchMap,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    matchers: Vec<MatcherSet>,
    #[serde(rename = "continue", skip_serializing_if = "Option::is_none")]
    should_continue: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    group_wait: Option<HumanDuration>,
    #[serde(skip_serializing_if = "Option::is_none")]
    group_interval: Option<HumanDuration>,
    #[serde(skip_serializing_if = "Option::is_none")]
    repeat_interval: Option<HumanDuration>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    mute_time_intervals: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    active_time_intervals: Vec<String>,
    /// An element is `None` for a stray `-`, which must not become a route that matches everything.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    routes: Vec<Option<RouteConfig>>,
}

/// An invalid route.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RouteError {
    /// The index in `routes` at each level, from the root to the invalid route.
    pub path: Vec<usize>,
    /// Description of the error.
    pub message: String,
}

/// The settings of a route, including those that it inherits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RouteOptions {
    /// The matchers from the root to this route, such as `{}/{team="shop"}`. Sibling routes with equal
    /// matchers have the same key.
    pub key: String,
    /// The name of the receiver.
    pub receiver: String,
    /// The delay before the first notification of a group.
    pub group_wait_ms: i64,
    /// The interval at which a group is checked for changes.
    pub group_interval_ms: i64,
    /// The interval at which an unchanged notification is repeated.
    pub repeat_interval_ms: i64,
    /// The time intervals during which the route does not notify. Not inherited.
    pub mute_time_intervals: Vec<String>,
    /// If not empty, the time intervals outside of which the route does not notify. Not inherited.
    pub active_time_intervals: Vec<String>,
    group_by: GroupBy,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum GroupBy {
    AllLabels,
    Labels(BTreeSet<String>),
}

impl GroupBy {
    fn from_names(names: &[String]) -> Result<Self, String> {
        if !names.is_empty() && names.iter().all(|name| name == ALL_LABELS) {
            return Ok(Self::AllLabels);
        }
        let mut labels = BTreeSet::new();
        for name in names {
            match name.as_str() {
                "" => return Err("group_by contains an empty label name".to_owned()),
                ALL_LABELS => return Err("group_by cannot combine '...' with label names".to_owned()),
                _ if !labels.insert(name.clone()) => {
                    return Err(format!("duplicate label {name:?} in group_by"));
                }
                _ => {}
            }
        }
        Ok(Self::Labels(labels))
    }
}

impl RouteOptions {
    /// Recreates a route that is no longer configured. Its other settings have their defaults.
    #[must_use]
    pub fn removed(
        key: String,
        receiver: String,
        group_by: BTreeSet<String>,
        group_interval_ms: i64,
    ) -> Self {
        Self { key, receiver, group_interval_ms, group_by: GroupBy::Labels(group_by), ..Self::defaults() }
    }

    /// Returns the labels of the group to which the route assigns an alert with `labels`.
    #[must_use]
    pub fn group_labels(&self, labels: &LabelSet) -> LabelSet {
        match &self.group_by {
            GroupBy::AllLabels => labels.clone(),
            GroupBy::Labels(names) => {
                names.iter().filter_map(|name| Some((name.clone(), labels.get(name)?.clone()))).collect()
            }
        }
    }

    /// Returns Alertmanager's key of a group, such as `{}:{alertname="Down"}`. PagerDuty and webhook
    /// receivers deduplicate by it, so it must not change.
    #[must_use]
    pub fn group_key(&self, group_labels: &LabelSet) -> String {
        format!("{}:{}", self.key, format_labels(group_labels))
    }

    /// Returns the options that the root route inherits.
    fn defaults() -> Self {
        Self {
            key: String::new(),
            receiver: String::new(),
            group_wait_ms: DEFAULT_GROUP_WAIT_MS,
            group_interval_ms: DEFAULT_GROUP_INTERVAL_MS,
            repeat_interval_ms: DEFAULT_REPEAT_INTERVAL_MS,
            mute_time_intervals: Vec::new(),
            active_time_intervals: Vec::new(),
            group_by: GroupBy::Labels(BTreeSet::new()),
        }
    }

    /// Returns the options of a child route.
    fn child(&self, config: &RouteConfig, matchers: &MatcherSet) -> Result<Self, String> {
        let timer_ms = |name: &str, value: Option<HumanDuration>, inherited_ms: i64| {
            let Some(value) = value else { return Ok(inherited_ms) };
            let ms = i64::try_from(value.as_millis()).ok().filter(|ms| *ms <= MAX_TIMER_MS);
            ms.ok_or_else(|| format!("{name} is {value}, which exceeds the limit of 292 years"))
        };
        let interval_ms = |name, value, inherited_ms| match timer_ms(name, value, inherited_ms)? {
            0 => Err(format!("{name} must be greater than 0")),
            ms => Ok(ms),
        };
        let receiver = config.receiver.as_ref().filter(|name| !name.is_empty());
        Ok(Self {
            key: if self.key.is_empty() { matchers.to_string() } else { format!("{}/{matchers}", self.key) },
            receiver: receiver.unwrap_or(&self.receiver).clone(),
            group_wait_ms: timer_ms("group_wait", config.group_wait, self.group_wait_ms)?,
            group_interval_ms: interval_ms("group_interval", config.group_interval, self.group_interval_ms)?,
            repeat_interval_ms: interval_ms(
                "repeat_interval",
                config.repeat_interval,
                self.repeat_interval_ms,
            )?,
            mute_time_intervals: config.mute_time_intervals.clone(),
            active_time_intervals: config.active_time_intervals.clone(),
            // An empty list overrides the parent's labels. Before 0.31, Alertmanager ignored it.
            group_by: match &config.group_by {
                Some(names) => GroupBy::from_names(names)?,
                None => self.group_by.clone(),
            },
        })
    }
}

/// A route with its child routes.
#[derive(Clone, Debug)]
pub struct RouteTree {
    matchers: MatcherSet,
    should_continue: bool,
    options: Arc<RouteOptions>,
    children: Vec<RouteTree>,
}

impl RouteTree {
    /// Builds the tree from the root route. `check_references` is called for each route, and fails if the
    /// route's receiver or one of its time intervals is undefined.
    ///
    /// # Errors
    /// The errors of all invalid routes.
    pub fn new(
        root: &RouteConfig,
        check_references: &dyn Fn(&RouteOptions) -> Result<(), ConfigError>,
    ) -> Result<Self, Vec<RouteError>> {
        let root_error = check_root(root).err().map(|message| RouteError { path: Vec::new(), message });
        let mut errors = Vec::from_iter(root_error);
        let tree = Self::build(root, &RouteOptions::defaults(), &[], check_references, &mut errors);

        // Both `check_root` and `build` report an invalid matcher of the root.
        errors.dedup();
        if errors.is_empty() { Ok(tree) } else { Err(errors) }
    }

    /// Builds a route with placeholders for its invalid settings, so that its children are checked too.
    fn build(
        config: &RouteConfig,
        parent: &RouteOptions,
        path: &[usize],
        check_references: &dyn Fn(&RouteOptions) -> Result<(), ConfigError>,
        errors: &mut Vec<RouteError>,
    ) -> Self {
        let mut report = |message: String| errors.push(RouteError { path: path.to_vec(), message });
        let matchers = MatcherSet::from_config(&config.match_equal, &config.match_re, &config.matchers);
        let matchers = matchers.map_err(&mut report).unwrap_or_default();
        let options = parent.child(config, &matchers).map_err(&mut report).ok();
        if let Some(Err(error)) = options.as_ref().map(check_references) {
            report(error.0);
        }
        let options = options.unwrap_or_else(|| parent.clone());

        let mut children = Vec::new();
        for (index, child) in config.routes.iter().enumerate() {
            let path = [path, &[index]].concat();
            match child {
                Some(child) => children.push(Self::build(child, &options, &path, check_references, errors)),
                None => errors.push(RouteError { path, message: "the route is empty".to_owned() }),
            }
        }
        let should_continue = config.should_continue.unwrap_or(false);
        Self { matchers, should_continue, options: Arc::new(options), children }
    }

    /// Returns the routes that notify about an alert with `labels`, in the order of the file. The result is
    /// never empty, because the root route matches every alert.
    #[must_use]
    pub fn matching(&self, labels: &LabelSet) -> Vec<&Arc<RouteOptions>> {
        let mut routes = Vec::new();
        self.collect_matching(labels, &mut routes);
        routes
    }

    /// Like [`Self::matching`], but returns no route if only the root matches.
    #[must_use]
    pub fn matching_descendants(&self, labels: &LabelSet) -> Vec<&Arc<RouteOptions>> {
        let mut routes = self.matching(labels);
        routes.retain(|route| !Arc::ptr_eq(route, &self.options));
        routes
    }

    /// Replaces the receiver of every route with the result of `rename`.
    pub fn rename_receivers(&mut self, rename: &dyn Fn(&str) -> String) {
        let options = Arc::make_mut(&mut self.options);
        options.receiver = rename(&options.receiver);
        self.children.iter_mut().for_each(|child| child.rename_receivers(rename));
    }

    /// Appends the matching descendants of this matching route, or the route itself if no child matches.
    fn collect_matching<'a>(&'a self, labels: &LabelSet, routes: &mut Vec<&'a Arc<RouteOptions>>) {
        let previous_count = routes.len();
        for child in self.children.iter().filter(|child| child.matchers.matches(labels)) {
            child.collect_matching(labels, routes);
            if !child.should_continue {
                break;
            }
        }
        if routes.len() == previous_count {
            routes.push(&self.options);
        }
    }
}

/// Checks that the root route notifies about every alert that no other route matches.
fn check_root(root: &RouteConfig) -> Result<(), String> {
    let problem = if root.receiver.as_ref().is_none_or(String::is_empty) {
        "must have a receiver"
    } else if !MatcherSet::from_config(&root.match_equal, &root.match_re, &root.matchers)?.is_empty() {
        "must not have matchers; move them to a route under `routes`"
    } else if !root.mute_time_intervals.is_empty() || !root.active_time_intervals.is_empty() {
        "must not have time intervals; move them to a route under `routes`"
    } else if root.should_continue == Some(true) {
        "must not have `continue`"
    } else {
        return Ok(());
    };
    Err(format!("the root route {problem}"))
}
