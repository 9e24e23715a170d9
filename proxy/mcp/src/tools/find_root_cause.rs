//! The `find_root_cause` tool: the likely causes of a problem in a service or the whole system, with evidence.

use serde_json::{Value, json};
use tricord_api::client::RequestTarget;
use tricord_api::routes::correlation;
use tricord_api::time::DurationParam;
use tricord_api::types::causes::CausesParams;
use tricord_api::types::correlation::ServiceParams;

use super::{BASELINE_END, BASELINE_START, END, ENVIRONMENT, ToolDefinition, summarize_change};
use crate::api::ApiSession;
use crate::arguments::{Arguments, Parameter};
use crate::error::Error;
use crate::json::{humanize, items, pick};
use crate::output::ToolOutput;
use crate::time::{MINUTE_MS, TimeRange};

/// Maximum number of affected endpoints of one cause. The hint and the manual state this number.
const MAX_AFFECTED_ENDPOINTS: usize = 3;

pub(super) static TOOL: ToolDefinition = ToolDefinition {
    name: "find_root_cause",
    description: "Ranks the likely causes of errors or slowness by harm to requests, comparing any traces, \
                  metrics, logs and changes with a baseline. Each has a summary, onset, next step and evidence \
                  with ready queries.",
    parameters: &[
        Parameter::text("service", "The service that shows the problem. Default all"),
        Parameter::text("namespace", "Service namespace, if there are several"),
        ENVIRONMENT,
        Parameter::text("start", "Start of the problem period. Default now-5m"),
        END,
        BASELINE_START,
        BASELINE_END,
    ],
    examples: &[r#"{"service": "shop", "start": "now-10m"}"#],
    run: |arguments, api| Box::pin(run(arguments, api)),
};

async fn run(arguments: &Arguments, api: &ApiSession) -> Result<ToolOutput, Error> {
    let range = arguments.range(5 * MINUTE_MS)?;
    let baseline = arguments.baseline()?;
    let service = ServiceParams {
        name: arguments.text("service").to_owned(),
        namespace: arguments.text("namespace").to_owned(),
        environment: arguments.text("environment").to_owned(),
    };
    let screen = RequestTarget::new("/ui/investigate")
        .param("service", &service.name)
        .param("namespace", &service.namespace)
        .param("env", &service.environment);

    let params = CausesParams {
        service,
        time: Some(range.end()),
        window: Some(DurationParam(range.duration_ms())),
        baseline_start: baseline.map(TimeRange::start),
        baseline_end: baseline.map(TimeRange::end),
    };
    let report: Value = api.get(correlation::CAUSES.request(&params).returning()).await?;

    let causes: Vec<Value> = items(&report["causes"]).iter().map(summarize_cause).collect();
    let hint = if causes.is_empty() {
        "No cause was found. `checked` lists what was compared and ruled out. If the problem began before the \
         baseline ended, set baseline_start and baseline_end to an earlier period."
    } else {
        "The most likely cause is first; score is not a probability. `path` leads from an entry service to the \
         blamed `entity`, and `affected` has the 3 most harmed endpoints. To verify a cause, pass the language, \
         query, start and end of its evidence to the query tool, or to get_profile for pyroscope."
    };
    let data = json!({
        "verdict": report["verdict"], "causes": causes, "analyzed_traces": report["window"]["traces"],
        "baseline": report["baseline"], "checked": report["checked"],
    });
    Ok(ToolOutput::new(TimeRange::from_response(&report["window"]), humanize(data), screen, hint))
}

/// Shortens the entities and endpoints of a cause or finding to their names.
pub(super) fn summarize_cause(cause: &Value) -> Value {
    let mut cause = cause.clone();
    if let Some(change) = cause.get_mut("change") {
        *change = summarize_change(change);
    }
    if let Some(entity) = cause.get_mut("entity") {
        *entity = pick(entity, &["kind", "name", "parent"]);
    }

    if let Some(Value::Array(path)) = cause.get_mut("path") {
        for entity in path {
            *entity = entity["name"].clone();
        }
    }
    if let Some(Value::Array(affected)) = cause.get_mut("affected") {
        affected.truncate(MAX_AFFECTED_ENDPOINTS);
        for endpoint in affected {
            *endpoint =
                pick(endpoint, &["service", "endpoint", "failed_share", "missing_share", "added_seconds"]);
        }
    }
    cause
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shortens_entities_and_formats_the_onset() {
        let database = json!({"kind": "database", "environment": "live", "name": "orders"});
        let endpoint = json!({"service": "web", "environment": "live", "failed_share": 0.5});
        let cause = json!({
            "service": "pay", "peer": "orders", "entity": database, "onset": 1_700_000_000.0,
            "path": [{"kind": "service", "name": "web"}, database], "affected": vec![endpoint; 4],
        });

        let endpoint = json!({"service": "web", "failed_share": 0.5});
        let expected = json!({
            "service": "pay", "peer": "orders", "entity": {"kind": "database", "name": "orders"},
            "onset": "2023-11-14T22:13:20Z", "path": ["web", "orders"], "affected": vec![endpoint; 3],
        });
        assert_eq!(humanize(summarize_cause(&cause)), expected);
    }
}
