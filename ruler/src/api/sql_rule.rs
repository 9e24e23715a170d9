//! Renders scheduled SQL rules for `GET /api/v1/rules`.

use serde_json::{Value, json};
use tricord_model::format_timestamp;
use tricord_rules::{RuleHealth, SqlRule};

use crate::group_status::SqlRuleStatus;

/// Renders a SQL rule. Its `type` is `recording`, because Prometheus clients reject other types.
pub(super) fn render_sql_rule(rule: &SqlRule, status: &SqlRuleStatus, last_evaluation: &str) -> Value {
    let mut rendered = json!({
        "name": rule.name,
        "query": rule.query,
        "labels": rule.labels,
        "health": "unknown",
        "evaluationTime": status.stats.duration.as_secs_f64(),
        "lastEvaluation": last_evaluation,
        "type": "recording",
        "language": "sql",
        "sink": rule.sink.as_str(),
    });
    match &status.health {
        RuleHealth::Unknown => {}
        RuleHealth::Good => rendered["health"] = json!("ok"),
        RuleHealth::Failing(reason) => {
            rendered["health"] = json!("err");
            rendered["lastError"] = json!(reason);
        }
    }
    if let Some(progress_ms) = status.progress_ms {
        rendered["completedUntil"] = json!(format_timestamp(progress_ms));
    }
    if let Some(range_ms) = &status.last_skipped_ms {
        rendered["lastSkipped"] =
            json!({ "start": format_timestamp(range_ms.start), "end": format_timestamp(range_ms.end) });
    }
    rendered
}
