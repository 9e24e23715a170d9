//! Renders SQL rules and roll-ups for `GET /api/v1/rules`.

use serde_json::{Value, json};
use tricord_model::format_timestamp;
use tricord_rules::{RuleHealth, ScheduledRule, ScheduledTask};

use crate::group_status::ScheduledRuleStatus;

/// Renders a scheduled rule. Its `type` is `recording`, because Prometheus clients reject other types.
pub(super) fn render_scheduled_rule(
    rule: &ScheduledRule,
    status: &ScheduledRuleStatus,
    last_evaluation: &str,
) -> Value {
    let mut rendered = json!({
        "name": rule.name,
        "query": rule.query,
        "labels": rule.labels,
        "health": "unknown",
        "evaluationTime": status.stats.duration.as_secs_f64(),
        "lastEvaluation": last_evaluation,
        "type": "recording",
    });

    match &rule.task {
        ScheduledTask::Sql(sink) => {
            rendered["language"] = json!("sql");
            rendered["sink"] = json!(sink.as_str());
        }
        ScheduledTask::Rollup(rollup) => {
            rendered["language"] = json!("promql");
            rendered["rollup"] = json!(rollup.kind.type_name());
        }
    }

    if !status.warnings.is_empty() {
        rendered["warnings"] = json!(status.warnings);
    }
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
