//! The `incidents` tool: incidents with SLO budgets, one incident, or the findings of an inspection.

use serde_json::{Value, json};
use tricord_api::client::RequestTarget;
use tricord_api::routes::incidents;
use tricord_api::time::TimeParam;
use tricord_api::types::incidents::{Incident, IncidentParams, IncidentsParams};
use tricord_api::types::inspection::{Finding, InspectParams};
use tricord_api::types::slos::{Slo, SloParams};

use super::find_root_cause::summarize_cause;
use super::{ToolDefinition, summarize_change};
use crate::api::ApiSession;
use crate::arguments::{Arguments, Parameter};
use crate::error::Error;
use crate::json::{humanize, pick, without};
use crate::output::ToolOutput;
use crate::time::{HOUR_MS, TimeRange};

pub(super) static TOOL: ToolDefinition = ToolDefinition {
    name: "incidents",
    description: "Lists the incidents that Tricord found without rules, and SLO budgets.",
    parameters: &[
        Parameter::text("start", "Default now-24h"),
        Parameter::text("id", "Instead: this incident's evidence and timeline"),
        Parameter::text("time", "Instead: find the problems at this time"),
    ],
    examples: &[r#"{"start": "now-7d"}"#],
    run: |arguments, api| Box::pin(run(arguments, api)),
};

async fn run(arguments: &Arguments, api: &ApiSession) -> Result<ToolOutput, Error> {
    let range = arguments.range(24 * HOUR_MS)?;
    match (arguments.text("id"), arguments.time("time")?) {
        ("", None) => list(api, range).await,
        ("", Some(time_ms)) => inspect(api, TimeParam(time_ms)).await,
        (id, None) => show(api, id, range.end_ms).await,
        _ => Err(Error::InvalidArgument("set either id or time, not both".to_owned())),
    }
}

async fn list(api: &ApiSession, range: TimeRange) -> Result<ToolOutput, Error> {
    let params = IncidentsParams { start: Some(range.start()), ..IncidentsParams::default() };
    let list = api.get(incidents::LIST.request(&params)).await?;
    let summaries: Vec<Value> = list.incidents.iter().map(summarize_incident).collect();

    let slos: Vec<Value> = match api.get(incidents::LIST_SLOS.request(&SloParams::default())).await {
        Ok(list) => list.slos.iter().map(summarize_slo).collect(),
        Err(error) => {
            api.warn(format!("cannot list the SLOs: {error}"));
            Vec::new()
        }
    };

    let data = json!({"incidents": summaries, "inspection_enabled": list.inspection_enabled, "slos": slos});
    let hint = "Open incidents are first. Pass an id for its evidence. Unless inspection_enabled is true, no incidents \
                are opened; pass a time to inspect it. An SLO with a negative budget_remaining misses its objective.";
    Ok(ToolOutput::new(range, humanize(data), RequestTarget::new("/ui/incidents"), hint))
}

async fn show(api: &ApiSession, id: &str, now_ms: i64) -> Result<ToolOutput, Error> {
    let request = incidents::GET_INCIDENT.request(&IncidentParams::default()).with_segment(id)?;
    let incident = api.get(request).await?;

    let mut data = json!(incident);
    data["cause"] = without(&summarize_finding(&incident.cause), &["summary", "affected"]);
    data["related"] = incident.related.iter().map(summarize_finding).collect();
    data["changes"] = incident.changes.iter().map(|change| summarize_change(&json!(change))).collect();

    let end_ms = incident.resolved_s.map_or(now_ms, |resolved_s| resolved_s * 1000);
    let range = TimeRange { start_ms: incident.onset_s * 1000, end_ms };
    let hint = "To verify the cause, pass the language, query, start and end of its evidence to the query tool, or to \
                get_profile for pyroscope.";
    Ok(ToolOutput::new(range, humanize(data), RequestTarget::new("/ui/incident").param("id", id), hint))
}

async fn inspect(api: &ApiSession, time: TimeParam) -> Result<ToolOutput, Error> {
    let report = api.get(incidents::INSPECT.request(&InspectParams { time: Some(time) })).await?;
    let findings: Vec<Value> = report.findings.iter().map(summarize_finding).collect();

    let hint = if findings.is_empty() && report.checked.is_empty() {
        "There is no data to inspect at this time. That does not mean that the system was healthy."
    } else {
        "The most severe finding is first, and `checked` lists the inspected data. To verify a finding, pass the \
         language, query, start and end of its evidence to the query tool, or to get_profile for pyroscope."
    };

    let data = json!({"findings": findings, "baseline": report.baseline, "checked": report.checked});
    let range = TimeRange { start_ms: report.window.start_ms, end_ms: report.window.end_ms };
    Ok(ToolOutput::new(range, humanize(data), RequestTarget::new("/ui/incidents").param("time", time), hint))
}

/// Returns an incident as an item of a list.
pub(super) fn summarize_incident(incident: &Incident) -> Value {
    let fields = ["id", "status", "severity", "summary", "onset", "recovered", "expected_until"];
    let mut summary = pick(&json!(incident), &fields);
    summary["entity"] = json!(incident.cause.entity);
    summary
}

fn summarize_finding(finding: &Finding) -> Value {
    summarize_cause(&json!(finding))
}

/// Omits the figures of an SLO without events, whose full budget would wrongly suggest that the objective is met.
fn summarize_slo(slo: &Slo) -> Value {
    let mut summary = pick(&json!(slo.definition), &["objective", "period", "service", "endpoint"]);
    summary["name"] = json!(slo.name);

    if let Some(status) = slo.status.as_ref().filter(|status| status.compliance.is_some()) {
        summary["compliance"] = json!(status.compliance);
        summary["budget_remaining"] = json!(status.budget_remaining);
        summary["is_burning"] = json!(status.burn_rates.iter().any(|rate| rate.is_exceeded));
    }
    summary
}
