//! The file with rules for traces. Data nodes sample by it, and it tells OpenTelemetry's SDKs how much to send.

use std::path::Path;
use std::sync::Arc;

use anyhow::{Result, anyhow};
use axum::extract::Query;
use axum::http::{HeaderMap, StatusCode};
use axum::routing::get;
use axum::{Json, Router};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::watch;
use tricord_model::Tenant;
use tricord_querier::{TraceRule, TraceRules};

use crate::process::Process;
use crate::rules_file::{self, RulesFile};

/// The rules in force, for whoever needs them.
pub(crate) type Current = watch::Receiver<Arc<TraceRules>>;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    rules: Vec<serde_yaml_ng::Value>,
    #[serde(default)]
    dry_run: bool,
    #[serde(default)]
    sampled_by_senders: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Rule {
    name: String,
    #[serde(default)]
    tenants: Vec<String>,
    /// Where it is there, it says something.
    #[serde(default, rename = "match", deserialize_with = "text")]
    matching: Option<String>,
    keep: f64,
}

/// A key without a value would read as if it were not there.
fn text<'de, D: serde::Deserializer<'de>>(value: D) -> Result<Option<String>, D::Error> {
    Ok(Some(Option::<String>::deserialize(value)?.unwrap_or_default()))
}

/// Reads rules as people write them.
fn parse(text: &str) -> Result<TraceRules> {
    let File { rules, dry_run, sampled_by_senders } = tricord_yaml::from_str(text)?;
    let rule = |(at, rule): (usize, serde_yaml_ng::Value)| {
        let name = match rule.get("name").and_then(|name| name.as_str()) {
            Some(name) => format!("rule {name:?}"),
            None => format!("rule {}", at + 1),
        };
        let read = || -> Result<TraceRule> {
            let Rule { name, tenants, matching, keep } = serde_yaml_ng::from_value(rule)?;
            Ok(TraceRule { name, tenants, matching, keep })
        };
        read().map_err(|error| {
            tricord_yaml::Error::at_path(text, ["rules", at.to_string().as_str()], format!("{name}: {error}"))
        })
    };
    let rules = rules.into_iter().enumerate().map(rule).collect::<Result<_, _>>()?;
    let rules = TraceRules::new(rules).map_err(|why| anyhow!(why))?;
    Ok(TraceRules { dry_run, sampled_by_senders, ..rules })
}

/// The text of the file.
#[derive(Clone, PartialEq)]
pub(crate) struct Content(String);

/// A file whose rules are in force.
pub(crate) type TraceRulesFile = RulesFile<Content>;

impl rules_file::Content for Content {
    type Rules = TraceRules;
    const NAME: &'static str = "trace rules";

    fn read(path: &Path) -> Result<Self> {
        rules_file::read_text(path).map(Self)
    }

    fn rules(&self) -> Result<TraceRules> {
        parse(&self.0)
    }
}

/// Follows the file until shutdown.
pub(crate) fn follow(file: TraceRulesFile, process: &mut Process) -> Current {
    let (current, receiver) = watch::channel(Arc::new(TraceRules::default()));
    let put_in_force = move |rules| drop(current.send_replace(Arc::new(rules)));
    file.follow(process, "tricord_trace_rules_last_reload_successful", put_in_force);
    receiver
}

#[derive(Deserialize)]
struct Asked {
    #[serde(default)]
    service: String,
}

/// Tells SDKs which share of traces to send, as Jaeger's agents do (`GET /sampling?service=NAME`).
pub(crate) fn routes(rules: Option<Current>) -> Router {
    let answer = |Query(Asked { service }): Query<Asked>, headers: HeaderMap| async move {
        let wrong = |why: String| (StatusCode::BAD_REQUEST, Json(json!({ "error": why })));
        if service.is_empty() {
            return wrong("say for which service: /sampling?service=NAME".to_owned());
        }
        let name = headers.get(Tenant::HEADER).map_or(Ok(Tenant::DEFAULT), |name| name.to_str());
        let tenant = match name.map_err(|error| error.to_string()).map(Tenant::new) {
            Ok(Ok(tenant)) => tenant,
            Ok(Err(error)) => return wrong(error.to_string()),
            Err(error) => return wrong(error),
        };
        let share = rules.map_or(1.0, |rules| rules.borrow().at_head(&tenant, &service));
        (StatusCode::OK, Json(strategy(share)))
    };
    Router::new().route("/sampling", get(answer))
}

fn strategy(share: f64) -> Value {
    json!({ "strategyType": "PROBABILISTIC", "probabilisticSampling": { "samplingRate": share } })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_rule_is_named() {
        let rules = parse(
            "rules:\n  - { name: errors, match: '{status = error}', keep: 1 }\n  - { name: rest, keep: 0.05 }\n",
        );
        assert_eq!(rules.unwrap().rules.len(), 2);
        for (text, why) in [
            ("rules:\n  - { name: a, keep: 0.1 }\n  - { name: b }", "rule \"b\": missing field `keep`"),
            ("rules:\n  - { name: a, match: '{', keep: 0.1 }", "rule \"a\": match: "),
            ("rules:\n  - { name: a, match: , keep: 0.1 }", "rule \"a\": match is empty"),
            ("rules:\n  - { name: a, keep: 2 }", "rule \"a\": keep is 2"),
            ("rules:\n  - { keep: 0.5 }", "rule 1: missing field `name`"),
            ("rules:\n  - keep: 0.5", "at line 2 column 5"),
            ("rules: []\nmore: 1", "unknown field `more`"),
            ("", "rules"),
        ] {
            let error = format!("{:#}", parse(text).unwrap_err());
            assert!(error.contains(why), "{text}: {error}");
        }
    }
}
