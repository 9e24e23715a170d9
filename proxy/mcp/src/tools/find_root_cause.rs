//! The `find_root_cause` tool: the likely causes of a problem in a service, with evidence.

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
use crate::json::{humanize, items};
use crate::output::ToolOutput;
use crate::time::{MINUTE_MS, TimeRange};

pub(super) static TOOL: ToolDefinition = ToolDefinition {
    name: "find_root_cause",
    description: "Ranks the likely causes of errors or slowness in a service and everything that it calls, by \
                  comparing traces, logs, metrics and changes with an earlier baseline. Each cause has evidence \
                  with ready queries.",
    parameters: &[
        Parameter::text("service", "The service that shows the problem").required(),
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
        "Nothing differs clearly from the baseline. If the problem began before the baseline ended, set \
         baseline_start and baseline_end to an earlier period."
    } else {
        "Causes are ranked by score, which is not a probability. To verify one, pass the language, query, start \
         and end of its evidence to the query tool, or to get_profile for pyroscope. Use compare to see what the \
         failing requests share."
    };
    let data = json!({
        "verdict": report["verdict"], "causes": causes, "analyzed_traces": report["window"]["traces"],
        "baseline": report["baseline"],
    });
    Ok(ToolOutput::new(TimeRange::from_response(&report["window"]), humanize(data), screen, hint))
}

fn summarize_cause(cause: &Value) -> Value {
    let mut cause = cause.clone();
    if let Some(change) = cause.get_mut("change") {
        *change = summarize_change(change);
    }
    cause
}
