//! Filters and renders rule groups, rules and alerts for `GET /api/v1/rules` and `GET /api/v1/alerts`.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use axum::http::{HeaderMap, StatusCode};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use tricord_model::text::float_e;
use tricord_model::{Labels, Matcher, Tenant, format_timestamp, with_regex_budget};
use tricord_promql::parser::parse_selector;
use tricord_rules::{Alert, AlertState, GroupSchedule, Rule, RuleGroup, RuleHealth, RuleState};

use super::scheduled_rule::render_scheduled_rule;
use super::{ApiError, peers};
use crate::context::RulerContext;
use crate::group_status::{EvaluationStats, GroupStatus, LateDataStatus};
use crate::groups::GroupKey;

/// Go's zero `time.Time`, which Prometheus reports for a rule that has never been evaluated.
const GO_ZERO_TIME: &str = "0001-01-01T00:00:00Z";

/// A rule group in a response.
pub(super) struct GroupView {
    key: GroupKey,
    source: GroupSource,
}

/// The process from which the definition and state of a group are taken.
enum GroupSource {
    Local(LocalGroup),
    /// The group as rendered and filtered by a peer.
    Peer(Value),
}

/// A rule group that this process has, and the status of its last evaluation here.
struct LocalGroup {
    group: Arc<RuleGroup>,
    interval_ms: i64,
    query_offset_ms: i64,
    status: Option<Arc<GroupStatus>>,
}

/// The groups for a response, with a warning for each peer that could not be queried.
pub(super) struct GroupListing {
    pub(super) groups: Vec<GroupView>,
    pub(super) warnings: Vec<String>,
}

/// Returns the groups of `tenants` on all rulers, sorted by file and name. Peers get the same filters but no
/// pagination. A failed peer is an error, unless `allows_partial` is set.
pub(super) async fn collect_groups(
    context: &RulerContext,
    tenants: &BTreeSet<Tenant>,
    parameters: &[(String, String)],
    headers: &HeaderMap,
    allows_partial: bool,
) -> Result<GroupListing, ApiError> {
    context.groups.refresh_for_read().await;

    let mut peer_groups = peers::PeerGroups::default();
    if !tricord_http_server::is_peer_request(headers) {
        let is_filter = |(name, _): &&(String, String)| !name.starts_with("group_");
        let filters: Vec<_> = parameters.iter().filter(is_filter).cloned().collect();
        peer_groups = peers::fetch_groups(context.groups.peers(), tenants, &filters, headers).await;
    }
    if !allows_partial && !peer_groups.failures.is_empty() {
        return Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, peer_groups.failures.join("; ")));
    }

    let group_set = context.groups.all();
    let settings = context.settings();
    let mut groups = Vec::new();
    for (key, group) in group_set.groups.iter().filter(|(key, _)| tenants.contains(&key.tenant)) {
        let local = LocalGroup {
            group: Arc::clone(group),
            interval_ms: group.interval_ms.unwrap_or(settings.interval_ms),
            query_offset_ms: group.query_offset_ms.unwrap_or(settings.query_offset_ms),
            status: context.group_status(key).filter(|status| status.state.group() == group),
        };

        let source = match peer_groups.groups.remove(key) {
            Some(json) if local.status.is_none() && peers::has_results(&json) => GroupSource::Peer(json),
            _ => GroupSource::Local(local),
        };
        groups.push(GroupView { key: key.clone(), source });
    }

    let only_on_peers = peer_groups.groups.into_iter();
    groups.extend(only_on_peers.map(|(key, json)| GroupView { key, source: GroupSource::Peer(json) }));
    groups.sort_by(|GroupView { key: a, .. }, GroupView { key: b, .. }| {
        (&a.namespace, &a.name, &a.tenant).cmp(&(&b.namespace, &b.name, &b.tenant))
    });
    Ok(GroupListing { groups, warnings: peer_groups.failures })
}

/// The filter and pagination parameters of a rules request.
#[derive(Debug, Default)]
pub(super) struct RulesFilter {
    /// `Some(true)` selects only alerting rules, and `Some(false)` only recording rules.
    is_alerting: Option<bool>,
    rules: BTreeSet<String>,
    groups: BTreeSet<String>,
    files: BTreeSet<String>,
    /// If not empty, a rule's labels must match at least one selector.
    selectors: Vec<Vec<Matcher>>,
    excludes_alerts: bool,
    /// Whether to add each group's `phase` and `queryOffset`. This is a Tricord extension.
    includes_schedule: bool,
    /// Whether to add each rule's `language`. This is a Tricord extension.
    includes_language: bool,
    limit: usize,
    next_token: String,
}

impl RulesFilter {
    /// Parses query parameters. Repeatable parameters are accepted with or without the `[]` suffix.
    pub(super) fn from_params(parameters: &[(String, String)]) -> Result<Self, String> {
        with_regex_budget(|| Self::parse(parameters)).map_err(|error| format!("match[]: {error}"))?
    }

    fn parse(parameters: &[(String, String)]) -> Result<Self, String> {
        let mut filter = Self::default();
        for (name, value) in parameters {
            let set = match name.strip_suffix("[]").unwrap_or(name) {
                "type" => {
                    filter.is_alerting = match value.as_str() {
                        "" => None,
                        "alert" => Some(true),
                        "record" => Some(false),
                        _ => return Err(format!("invalid type {value:?}; use alert or record")),
                    };
                    continue;
                }
                "rule_name" => &mut filter.rules,
                "rule_group" => &mut filter.groups,
                "file" => &mut filter.files,
                "match" => {
                    let matchers = parse_selector(value).map_err(|error| format!("match[]: {error}"))?;
                    filter.selectors.push(matchers);
                    continue;
                }
                "exclude_alerts" => {
                    filter.excludes_alerts = parse_bool(name, value)?;
                    continue;
                }
                "schedule" => {
                    filter.includes_schedule = parse_bool(name, value)?;
                    continue;
                }
                "language" => {
                    filter.includes_language = parse_bool(name, value)?;
                    continue;
                }
                "group_limit" => {
                    let limit = value.parse().ok().filter(|limit| *limit > 0);
                    filter.limit = limit.ok_or("group_limit must be a positive integer")?;
                    continue;
                }
                "group_next_token" => {
                    filter.next_token.clone_from(value);
                    continue;
                }
                _ => continue,
            };
            if !value.is_empty() {
                set.insert(value.clone());
            }
        }

        if !filter.next_token.is_empty() && filter.limit == 0 {
            Err("group_next_token requires group_limit".to_owned())
        } else {
            Ok(filter)
        }
    }

    /// Renders one page of the matching groups, in the given order.
    pub(super) fn render(&self, groups: &[GroupView]) -> Result<Value, String> {
        let allows = |set: &BTreeSet<String>, name: &str| set.is_empty() || set.contains(name);
        let mut matching = groups
            .iter()
            .filter(|view| allows(&self.groups, &view.key.name) && allows(&self.files, &view.key.namespace));

        let mut rendered = Vec::new();
        if !self.next_token.is_empty() {
            let first = matching.find(|view| page_token(&view.key) == self.next_token);
            let first = first.ok_or(
                "invalid group_next_token; the rule groups may have changed, so start again from the \
                 first page",
            )?;
            rendered.extend(self.render_group(first));
        }

        for view in matching {
            let Some(group) = self.render_group(view) else { continue };
            if self.limit > 0 && rendered.len() == self.limit {
                return Ok(json!({ "groups": rendered, "groupNextToken": page_token(&view.key) }));
            }
            rendered.push(group);
        }
        Ok(json!({ "groups": rendered }))
    }

    /// Renders a group with its matching rules. Returns `None` if no rule matches.
    fn render_group(&self, view: &GroupView) -> Option<Value> {
        match &view.source {
            GroupSource::Local(local) => self.render_local_group(&view.key, local),
            GroupSource::Peer(json) => Some(json.clone()),
        }
    }

    fn render_local_group(&self, key: &GroupKey, view: &LocalGroup) -> Option<Value> {
        let rules: Vec<Value> = (0..view.group.rules.len())
            .filter_map(|index| self.render_rule_if_matching(view, index))
            .chain(
                (0..view.group.scheduled_rules.len())
                    .filter_map(|index| self.render_scheduled_rule_if_matching(view, index)),
            )
            .collect();
        // Prometheus omits groups without rules, even if the request has no filter.
        if rules.is_empty() {
            return None;
        }

        let not_evaluated = EvaluationStats::default();
        let stats = view.status.as_ref().map_or(&not_evaluated, |status| &status.group_stats);
        let mut rendered = json!({
            "name": key.name,
            "file": key.namespace,
            "interval": json_seconds(view.interval_ms),
            "limit": view.group.limit,
            "evaluationTime": stats.duration.as_secs_f64(),
            "lastEvaluation": last_evaluation_time(stats),
            "rules": rules,
        });

        if self.includes_schedule {
            let schedule =
                GroupSchedule::new(key.tenant.as_str(), &key.namespace, &view.group, view.interval_ms);
            let phase_ms = if view.group.scheduled_rules.is_empty() { schedule.at_or_after(0) } else { 0 };
            rendered["phase"] = json_seconds(phase_ms);
            rendered["queryOffset"] = json_seconds(view.query_offset_ms);
        }
        Some(rendered)
    }

    fn render_rule_if_matching(&self, view: &LocalGroup, index: usize) -> Option<Value> {
        let rule = view.group.rules.get(index)?;
        let is_match = self.matches_rule(&rule.name, &rule.labels, rule.alerting().is_some());
        is_match.then(|| self.render_rule(rule, view.status.as_deref(), index))
    }

    fn render_scheduled_rule_if_matching(&self, view: &LocalGroup, index: usize) -> Option<Value> {
        let rule = view.group.scheduled_rules.get(index)?;
        let status = view.status.as_ref().and_then(|status| status.scheduled_rules.get(index));
        let status = status.cloned().unwrap_or_default();
        let is_match = self.matches_rule(&rule.name, &rule.labels, false);
        is_match.then(|| render_scheduled_rule(rule, &status, &last_evaluation_time(&status.stats)))
    }

    fn matches_rule(&self, name: &str, labels: &BTreeMap<String, String>, is_alerting: bool) -> bool {
        let matches_labels =
            |matcher: &Matcher| matcher.matches(labels.get(&matcher.name).map_or("", String::as_str));
        self.is_alerting.is_none_or(|wants_alerting| wants_alerting == is_alerting)
            && (self.rules.is_empty() || self.rules.contains(name))
            && (self.selectors.is_empty() || self.selectors.iter().any(|set| set.iter().all(matches_labels)))
    }

    fn render_rule(&self, rule: &Rule, status: Option<&GroupStatus>, index: usize) -> Value {
        let state = status.and_then(|status| status.state.rules().nth(index)).map(|(_, state)| state);
        let stats = rule_stats(status, state, index);
        let write_rejection = stats.write_rejection.as_deref();
        let (health, error) = match state.map(RuleState::health) {
            None | Some(RuleHealth::Unknown) => ("unknown", None),
            Some(RuleHealth::Good) => (if write_rejection.is_some() { "err" } else { "ok" }, write_rejection),
            Some(RuleHealth::Failing(reason)) => ("err", Some(reason.as_str())),
        };

        let mut rendered = json!({
            "name": rule.name,
            "query": rule.expression.to_string(),
            "labels": rule.labels,
            "health": health,
            "evaluationTime": stats.duration.as_secs_f64(),
            "lastEvaluation": last_evaluation_time(&stats),
            "type": if rule.alerting().is_some() { "alerting" } else { "recording" },
        });
        if self.includes_language {
            rendered["language"] = json!(rule.expression.language().as_str());
        }
        if let Some(error) = error {
            rendered["lastError"] = json!(error);
        }
        let late_data = status.and_then(|status| status.late_data.get(&index));
        let mut warnings = late_data.map(LateDataStatus::warnings).unwrap_or_default();
        warnings.extend_from_slice(&stats.warnings);
        if !warnings.is_empty() {
            rendered["warnings"] = json!(warnings);
        }

        if let Some(alerting) = rule.alerting() {
            let alerts: Vec<(&Labels, &Alert)> =
                state.into_iter().flat_map(RuleState::active_alerts).collect();
            let highest_state =
                alerts.iter().map(|(_, alert)| alert.state).max().unwrap_or(AlertState::Inactive);
            rendered["state"] = json!(if health == "unknown" { "unknown" } else { highest_state.as_str() });
            rendered["duration"] = json_seconds(alerting.for_ms);
            rendered["keepFiringFor"] = json_seconds(alerting.keep_firing_for_ms);
            rendered["annotations"] = json!(alerting.annotations);
            rendered["alerts"] = if self.excludes_alerts {
                Value::Null
            } else {
                alerts.into_iter().map(render_alert).collect()
            };
        }
        rendered
    }
}

/// Returns the timing of a rule's last evaluation. Falls back to the group's timing if the rule was evaluated
/// only by range queries, which are not timed per rule.
fn rule_stats(status: Option<&GroupStatus>, state: Option<&RuleState>, index: usize) -> EvaluationStats {
    let per_rule =
        status.and_then(|status| status.rule_stats.get(index)).filter(|stats| stats.started_ms > 0);
    let group_status = || status.filter(|_| state.is_some_and(|state| state.last_eval_ms().is_some()));
    per_rule.or_else(|| group_status().map(|status| &status.group_stats)).cloned().unwrap_or_default()
}

/// Renders all pending and firing alerts.
pub(super) fn render_alerts(groups: &[GroupView]) -> Vec<Value> {
    let mut alerts = Vec::new();
    for view in groups {
        match &view.source {
            GroupSource::Local(local) => {
                let rules = local.status.iter().flat_map(|status| status.state.rules());
                alerts.extend(rules.flat_map(|(_, state)| state.active_alerts()).map(render_alert));
            }
            GroupSource::Peer(group) => {
                let rules = group["rules"].as_array().into_iter().flatten();
                alerts.extend(rules.filter_map(|rule| rule["alerts"].as_array()).flatten().cloned());
            }
        }
    }
    alerts
}

/// Returns a warning if the alerts of some rules are unknown, such as while a group moves to another proxy.
pub(super) fn unknown_alerts_warning(groups: &[GroupView]) -> Option<String> {
    let count: usize = groups.iter().map(count_unknown_alerting_rules).sum();
    (count > 0).then(|| {
        format!("alerts may be missing: {count} of the alerting rules have no result yet after a change, restart or failover")
    })
}

fn count_unknown_alerting_rules(view: &GroupView) -> usize {
    match &view.source {
        GroupSource::Peer(group) => {
            group["rules"].as_array().into_iter().flatten().filter(|rule| rule["state"] == "unknown").count()
        }
        GroupSource::Local(LocalGroup { status: Some(status), .. }) => {
            let alerting = status.state.rules().filter(|(rule, _)| rule.alerting().is_some());
            alerting.filter(|(_, state)| matches!(state.health(), RuleHealth::Unknown)).count()
        }
        GroupSource::Local(local) => {
            local.group.rules.iter().filter(|rule| rule.alerting().is_some()).count()
        }
    }
}

fn render_alert((labels, alert): (&Labels, &Alert)) -> Value {
    let labels: serde_json::Map<String, Value> =
        labels.iter().map(|(name, value)| (name.to_owned(), json!(value))).collect();
    let mut rendered = json!({
        "labels": labels,
        "annotations": alert.annotations,
        "state": alert.state.as_str(),
        "activeAt": format_timestamp(alert.active_since_ms),
        "value": float_e(alert.value),
    });
    if let Some(since_ms) = alert.keep_firing_since_ms {
        rendered["keepFiringSince"] = json!(format_timestamp(since_ms));
    }
    rendered
}

pub(super) fn parse_bool(name: &str, value: &str) -> Result<bool, String> {
    match value {
        "true" | "1" | "t" => Ok(true),
        "false" | "0" | "f" | "" => Ok(false),
        _ => Err(format!("invalid {name} value {value:?}; use true or false")),
    }
}

fn last_evaluation_time(stats: &EvaluationStats) -> String {
    if stats.started_ms == 0 && stats.duration == Duration::ZERO {
        GO_ZERO_TIME.to_owned()
    } else {
        format_timestamp(stats.started_ms)
    }
}

/// Converts milliseconds to seconds. As in Go's JSON encoding, an integral value has no fraction.
fn json_seconds(ms: i64) -> Value {
    if ms % 1000 == 0 { json!(ms / 1000) } else { json!(ms as f64 / 1000.0) }
}

/// Returns the `group_next_token` that identifies a group.
fn page_token(key: &GroupKey) -> String {
    hex::encode(Sha256::digest(key.to_string()))
}
