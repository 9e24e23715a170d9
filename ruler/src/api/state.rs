//! Filters and renders rule groups, rules and alerts for `GET /api/v1/rules` and `GET /api/v1/alerts`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use axum::http::{HeaderMap, StatusCode};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use tricord_model::{Labels, Matcher, Tenant, moment, with_regex_budget};
use tricord_promql::parser::parse_selector;
use tricord_rules::{Alert, AlertState, Health, Rule, RuleGroup, RuleState, Schedule};

use super::{Refused, elsewhere};
use crate::context::RulerContext;
use crate::groups::GroupKey;
use crate::seen::{Known, Ran};

/// Go's zero `time.Time`, which Prometheus reports for a rule that has never been evaluated.
const NEVER: &str = "0001-01-01T00:00:00Z";

/// A rule group and the status of its last evaluation.
pub(super) struct Shown {
    key: GroupKey,
    group: Arc<RuleGroup>,
    interval_ms: i64,
    offset_ms: i64,
    known: Option<Arc<Known>>,
    /// The group as rendered and filtered by the peer that evaluates it.
    elsewhere: Option<Value>,
}

/// The groups for a response, with a warning for each peer that could not be queried.
pub(super) struct Found {
    pub(super) groups: Vec<Shown>,
    pub(super) warnings: Vec<String>,
}

/// Returns the groups of `tenants`, sorted by file and name. The state of groups that peers evaluate is
/// fetched from them, using the same filters but no pagination.
pub(super) async fn groups(
    context: &RulerContext,
    tenants: &BTreeSet<Tenant>,
    parameters: &[(String, String)],
    headers: &HeaderMap,
) -> Result<Found, Refused> {
    let all = context.groups.all().await;
    let all = all.map_err(|error| Refused(StatusCode::SERVICE_UNAVAILABLE, error.to_string()))?;
    let settings = context.settings();
    let (mut groups, mut owners) = (Vec::new(), BTreeSet::new());
    for (key, group) in all.groups.iter().filter(|(key, _)| tenants.contains(&key.tenant)) {
        let (key, group) = (key.clone(), Arc::clone(group));
        let interval_ms = group.interval_ms.unwrap_or(settings.interval_ms);
        let offset_ms = group.query_offset_ms.unwrap_or(settings.query_offset_ms);
        let known = context.known(&key).filter(|known| **known.state.group() == *group);
        if known.is_none() && context.groups.lease(&key).is_none() {
            owners.extend(context.groups.owner(&key));
        }
        groups.push(Shown { key, group, interval_ms, offset_ms, known, elsewhere: None });
    }
    let mut warnings = Vec::new();
    if !owners.is_empty() && !elsewhere::is_passed_on(headers) {
        let is_filter = |(name, _): &&(String, String)| !name.starts_with("group_");
        let filters: Vec<_> = parameters.iter().filter(is_filter).cloned().collect();
        let mut found = elsewhere::ask(&owners, &filters, headers).await;
        for of in groups.iter_mut().filter(|of| of.known.is_none()) {
            of.elsewhere = found.groups.remove(&(of.key.namespace.clone(), of.key.name.clone()));
        }
        warnings = found.warnings;
    }
    groups.sort_by(|a, b| (&a.key.namespace, &a.key.name).cmp(&(&b.key.namespace, &b.key.name)));
    Ok(Found { groups, warnings })
}

/// The filter and pagination parameters of a rules request.
#[derive(Debug, Default)]
pub(super) struct Asked {
    /// `Some(true)` selects only alerting rules, and `Some(false)` only recording rules.
    is_alerting: Option<bool>,
    rules: BTreeSet<String>,
    groups: BTreeSet<String>,
    files: BTreeSet<String>,
    /// If not empty, a rule's labels must match at least one selector.
    selectors: Vec<Vec<Matcher>>,
    excludes_alerts: bool,
    /// Whether to add each group's `phase` and `queryOffset`. This is a Tricord extension.
    has_schedule: bool,
    limit: usize,
    next: String,
}

impl Asked {
    /// Parses query parameters. Repeatable parameters are accepted with or without the `[]` suffix.
    pub(super) fn read(parameters: &[(String, String)]) -> Result<Self, String> {
        with_regex_budget(|| Self::parse(parameters)).map_err(|error| format!("match[]: {error}"))?
    }

    fn parse(parameters: &[(String, String)]) -> Result<Self, String> {
        let mut asked = Self::default();
        for (name, value) in parameters {
            let set = match name.strip_suffix("[]").unwrap_or(name) {
                "type" => {
                    asked.is_alerting = match value.as_str() {
                        "" => None,
                        "alert" => Some(true),
                        "record" => Some(false),
                        _ => return Err(format!("type is {value:?}: use alert or record")),
                    };
                    continue;
                }
                "rule_name" => &mut asked.rules,
                "rule_group" => &mut asked.groups,
                "file" => &mut asked.files,
                "match" => {
                    let matchers = parse_selector(value).map_err(|error| format!("match[]: {error}"))?;
                    asked.selectors.push(matchers);
                    continue;
                }
                "exclude_alerts" => {
                    asked.excludes_alerts = switch(name, value)?;
                    continue;
                }
                "schedule" => {
                    asked.has_schedule = switch(name, value)?;
                    continue;
                }
                "group_limit" => {
                    let limit = value.parse().ok().filter(|limit| *limit > 0);
                    asked.limit = limit.ok_or("group_limit must be a number above 0")?;
                    continue;
                }
                "group_next_token" => {
                    asked.next.clone_from(value);
                    continue;
                }
                _ => continue,
            };
            if !value.is_empty() {
                set.insert(value.clone());
            }
        }
        match !asked.next.is_empty() && asked.limit == 0 {
            true => Err("group_next_token needs a group_limit beside it".to_owned()),
            false => Ok(asked),
        }
    }

    /// Renders one page of the matching groups, in the given order.
    pub(super) fn answer(&self, groups: &[Shown]) -> Result<Value, String> {
        let has = |set: &BTreeSet<String>, name: &str| set.is_empty() || set.contains(name);
        let mut fitting =
            groups.iter().filter(|of| has(&self.groups, &of.key.name) && has(&self.files, &of.key.namespace));
        let mut shown = Vec::new();
        if !self.next.is_empty() {
            let first = fitting.find(|of| token(&of.key) == self.next);
            let first = first.ok_or("group_next_token names no group: they have changed, so begin anew")?;
            shown.extend(self.group(first));
        }
        for of in fitting {
            let Some(group) = self.group(of) else { continue };
            if self.limit > 0 && shown.len() == self.limit {
                return Ok(json!({ "groups": shown, "groupNextToken": token(&of.key) }));
            }
            shown.push(group);
        }
        Ok(json!({ "groups": shown }))
    }

    /// Renders a group with its matching rules. Returns `None` if no rule matches.
    fn group(&self, of: &Shown) -> Option<Value> {
        if of.elsewhere.is_some() {
            return of.elsewhere.clone();
        }
        let rules: Vec<Value> = (0..of.group.rules.len()).filter_map(|at| self.rule(of, at)).collect();
        // Prometheus omits groups without rules, even if the request has no filter.
        if rules.is_empty() {
            return None;
        }
        let never = Ran::default();
        let round = of.known.as_ref().map_or(&never, |known| &known.round);
        let mut shown = json!({
            "name": of.key.name,
            "file": of.key.namespace,
            "interval": seconds(of.interval_ms),
            "limit": of.group.limit,
            "evaluationTime": round.took.as_secs_f64(),
            "lastEvaluation": time(round),
            "rules": rules,
        });
        if self.has_schedule {
            let key = &of.key;
            let schedule = Schedule::new(key.tenant.as_str(), &key.namespace, &of.group, of.interval_ms);
            shown["phase"] = seconds(schedule.at_or_after(0));
            shown["queryOffset"] = seconds(of.offset_ms);
        }
        Some(shown)
    }

    fn rule(&self, of: &Shown, at: usize) -> Option<Value> {
        let rule = of.group.rules.get(at)?;
        let label =
            |matcher: &Matcher| matcher.matches(rule.labels.get(&matcher.name).map_or("", String::as_str));
        let fits = self.is_alerting.is_none_or(|is_alerting| is_alerting == rule.alerting().is_some())
            && (self.rules.is_empty() || self.rules.contains(&rule.name))
            && (self.selectors.is_empty() || self.selectors.iter().any(|set| set.iter().all(label)));
        fits.then(|| self.show(rule, of.known.as_deref(), at))
    }

    fn show(&self, rule: &Rule, known: Option<&Known>, at: usize) -> Value {
        let state = known.and_then(|known| known.state.rules().nth(at)).map(|(_, state)| state);
        let ran = ran(known, state, at);
        let refused = ran.refused.as_deref();
        let (health, error) = match state.map(RuleState::health) {
            None | Some(Health::Unknown) => ("unknown", None),
            Some(Health::Good) => (if refused.is_some() { "err" } else { "ok" }, refused),
            Some(Health::Failing(why)) => ("err", Some(why.as_str())),
        };
        let mut shown = json!({
            "name": rule.name,
            "query": rule.expression.to_string(),
            "labels": rule.labels,
            "health": health,
            "evaluationTime": ran.took.as_secs_f64(),
            "lastEvaluation": time(&ran),
            "type": if rule.alerting().is_some() { "alerting" } else { "recording" },
        });
        if let Some(error) = error {
            shown["lastError"] = json!(error);
        }
        if let Some(alerting) = rule.alerting() {
            let alerts: Vec<(&Labels, &Alert)> =
                state.into_iter().flat_map(RuleState::active_alerts).collect();
            let worst = alerts.iter().map(|(_, alert)| alert.state).max().unwrap_or(AlertState::Inactive);
            shown["state"] = json!(if health == "unknown" { "unknown" } else { worst.as_str() });
            shown["duration"] = seconds(alerting.for_ms);
            shown["keepFiringFor"] = seconds(alerting.keep_firing_for_ms);
            shown["annotations"] = json!(alerting.annotations);
            shown["alerts"] = match self.excludes_alerts {
                true => Value::Null,
                false => alerts.into_iter().map(alert).collect(),
            };
        }
        shown
    }
}

/// Returns the timing of a rule's last evaluation. Falls back to the group's timing if the rule was evaluated
/// only by range queries, which are not timed per rule.
fn ran(known: Option<&Known>, state: Option<&RuleState>, at: usize) -> Ran {
    let own = known.and_then(|known| known.rules.get(at)).filter(|ran| ran.began_ms > 0);
    let of_round = || known.filter(|_| state.is_some_and(|state| state.last_round_ms().is_some()));
    own.or_else(|| of_round().map(|known| &known.round)).cloned().unwrap_or_default()
}

/// Renders all pending and firing alerts.
pub(super) fn alerts(groups: &[Shown]) -> Vec<Value> {
    let known = groups.iter().filter_map(|of| of.known.as_ref());
    let rules = known.flat_map(|known| known.state.rules());
    let here = rules.flat_map(|(_, state)| state.active_alerts()).map(alert);
    let others = groups.iter().filter_map(|of| of.elsewhere.as_ref()?["rules"].as_array()).flatten();
    here.chain(others.filter_map(|rule| rule["alerts"].as_array()).flatten().cloned()).collect()
}

fn alert((labels, alert): (&Labels, &Alert)) -> Value {
    let labels: serde_json::Map<String, Value> =
        labels.iter().map(|(name, value)| (name.to_owned(), json!(value))).collect();
    let mut shown = json!({
        "labels": labels,
        "annotations": alert.annotations,
        "state": alert.state.as_str(),
        "activeAt": moment(alert.active_since_ms),
        "value": number(alert.value),
    });
    if let Some(since_ms) = alert.keep_firing_since_ms {
        shown["keepFiringSince"] = json!(moment(since_ms));
    }
    shown
}

fn switch(name: &str, value: &str) -> Result<bool, String> {
    match value {
        "true" | "1" | "t" => Ok(true),
        "false" | "0" | "f" | "" => Ok(false),
        _ => Err(format!("{name} is {value:?}: use true or false")),
    }
}

fn time(ran: &Ran) -> String {
    if ran.began_ms == 0 && ran.took == Duration::ZERO { NEVER.to_owned() } else { moment(ran.began_ms) }
}

/// Converts milliseconds to seconds. As in Go's JSON encoding, an integral value has no fraction.
fn seconds(ms: i64) -> Value {
    if ms % 1000 == 0 { json!(ms / 1000) } else { json!(ms as f64 / 1000.0) }
}

/// Returns the `group_next_token` that identifies a group.
fn token(key: &GroupKey) -> String {
    hex::encode(Sha256::digest(key.to_string()))
}

/// Formats a float in Go's exponent notation, such as `1e+00`.
fn number(value: f64) -> String {
    if !value.is_finite() {
        let sign = if value.is_nan() {
            ""
        } else if value > 0.0 {
            "+"
        } else {
            "-"
        };
        return format!("{sign}{}", if value.is_nan() { "NaN" } else { "Inf" });
    }
    let text = format!("{value:e}");
    let Some((digits, exponent)) = text.split_once('e') else { return text };
    let (sign, exponent) = exponent.strip_prefix('-').map_or(('+', exponent), |exponent| ('-', exponent));
    format!("{digits}e{sign}{exponent:0>2}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(name: &str) -> Shown {
        let text = format!(
            "name: {name}\nrules:\n- {{record: a, expr: up, labels: {{team: x}}}}\n- {{alert: B, expr: up == 0, for: 5m}}\n"
        );
        let group = Arc::new(RuleGroup::read(&text).unwrap());
        let key = GroupKey { tenant: Tenant::default(), namespace: "f".to_owned(), name: name.to_owned() };
        Shown { key, group, interval_ms: 30_000, offset_ms: 5000, known: None, elsewhere: None }
    }

    fn ask(parameters: &str) -> Result<Value, String> {
        let pairs = parameters.split('&').filter_map(|pair| pair.split_once('='));
        let pairs: Vec<_> = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        Asked::read(&pairs)?.answer(&["g1", "g2", "g3"].map(shown))
    }

    /// Returns `group:rule+rule` for each group in a response.
    fn names(answer: &Value) -> Vec<String> {
        let groups = answer["groups"].as_array().unwrap().iter();
        let names = |group: &Value| {
            let rules = group["rules"].as_array().unwrap().iter();
            let rules: Vec<_> = rules.map(|rule| rule["name"].as_str().unwrap()).collect();
            format!("{}:{}", group["name"].as_str().unwrap(), rules.join("+"))
        };
        groups.map(names).collect()
    }

    #[test]
    fn parameters_choose_groups_and_rules() {
        assert_eq!(names(&ask("").unwrap()), ["g1:a+B", "g2:a+B", "g3:a+B"]);
        assert_eq!(names(&ask("type=alert&rule_group[]=g2").unwrap()), ["g2:B"]);
        assert_eq!(names(&ask("rule_name=a&rule_group=g2&rule_group[]=g3").unwrap()), ["g2:a", "g3:a"]);
        assert_eq!(names(&ask("file[]=other").unwrap()), Vec::<String>::new());
        let by_label = Asked::read(&[("match[]".to_owned(), "{team=\"x\"}".to_owned())]).unwrap();
        assert_eq!(names(&by_label.answer(&[shown("g1")]).unwrap()), ["g1:a"]);
        for wrong in ["type=both", "match[]={", "group_limit=0", "group_next_token=x", "exclude_alerts=no"] {
            assert!(ask(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn the_times_of_rounds_are_told_to_those_who_ask() {
        let answer = ask("schedule=true").unwrap();
        let group = &answer["groups"][0];
        let phase = group["phase"].as_f64().unwrap();
        assert!((0.0..30.0).contains(&phase) && group["queryOffset"] == 5, "{group}");
        assert!(ask("").unwrap()["groups"][0]["phase"].is_null());
    }

    #[test]
    fn pages_follow_each_other() {
        let first = ask("group_limit=2").unwrap();
        assert_eq!(names(&first), ["g1:a+B", "g2:a+B"]);
        let next = first["groupNextToken"].as_str().unwrap();
        let last = ask(&format!("group_limit=2&group_next_token={next}")).unwrap();
        assert_eq!((names(&last), last.get("groupNextToken")), (vec!["g3:a+B".to_owned()], None));
        assert!(ask("group_limit=2&group_next_token=x").is_err());
    }

    #[test]
    fn a_rule_that_never_ran_is_unknown() {
        let answer = ask("rule_group=g1").unwrap();
        let [recording, alerting] = [0, 1].map(|at| answer["groups"][0]["rules"][at].clone());
        assert_eq!(recording["health"], "unknown");
        assert_eq!((&alerting["state"], &alerting["duration"]), (&json!("unknown"), &json!(300)));
        assert_eq!((&alerting["lastEvaluation"], &alerting["alerts"]), (&json!(NEVER), &json!([])));
        assert_eq!(ask("exclude_alerts=true").unwrap()["groups"][0]["rules"][1]["alerts"], Value::Null);
    }

    #[test]
    fn numbers_are_those_of_go() {
        for (value, text) in [
            (1.0, "1e+00"),
            (0.0, "0e+00"),
            (-0.00125, "-1.25e-03"),
            (1.5e120, "1.5e+120"),
            (f64::INFINITY, "+Inf"),
            (f64::NEG_INFINITY, "-Inf"),
            (f64::NAN, "NaN"),
        ] {
            assert_eq!(number(value), text);
        }
    }
}
