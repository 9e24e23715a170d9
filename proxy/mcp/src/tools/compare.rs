//! The `compare` tool: the attributes that distinguish a selection of spans or log lines.

use serde_json::Value;
use tricord_api::routes::correlation;
use tricord_api::types::compare::CompareParams;

use super::{BASELINE_END, BASELINE_START, END, START, ToolDefinition, query_screen};
use crate::api::ApiSession;
use crate::arguments::{Arguments, Parameter, ParameterType};
use crate::error::Error;
use crate::json::{humanize, items, text};
use crate::output::ToolOutput;
use crate::time::{HOUR_MS, TimeRange};

pub(super) static TOOL: ToolDefinition = ToolDefinition {
    name: "compare",
    description: "Finds the attribute values (pod, version, region, ...) that distinguish selected spans or log \
                  lines from the rest. Use it to learn what failing or slow requests have in common.",
    parameters: &[
        Parameter::new("language", ParameterType::Choice(&["traceql", "logql"]), "").required(),
        Parameter::text("selection", "Span or log query, such as { status = error }").required(),
        Parameter::text(
            "baseline",
            "Query that restricts both sides, such as { resource.service.name = \"a\" }",
        ),
        START,
        END,
        BASELINE_START,
        BASELINE_END,
    ],
    examples: &[
        r#"{"language": "traceql", "selection": "{ status = error }", "baseline": "{ resource.service.name = \"shop\" }"}"#,
        r#"{"language": "logql", "selection": "{service_name=\"shop\"} |= \"error\" | json"}"#,
    ],
    run: |arguments, api| Box::pin(run(arguments, api)),
};

async fn run(arguments: &Arguments, api: &ApiSession) -> Result<ToolOutput, Error> {
    let (language, range) = (arguments.text("language"), arguments.range(HOUR_MS)?);
    let baseline = arguments.baseline()?;
    let params = CompareParams {
        signal: if language == "logql" { "logs" } else { "traces" }.to_owned(),
        selection: arguments.text("selection").to_owned(),
        baseline: arguments.text("baseline").to_owned(),
        start: Some(range.start()),
        end: Some(range.end()),
        baseline_start: baseline.map(TimeRange::start),
        baseline_end: baseline.map(TimeRange::end),
        limit: None,
    };
    let report: Value = api.get(correlation::COMPARE.request(&params).returning()).await?;

    let screen = query_screen(language, text(&report["selection"]["query"]));
    let hint = if items(&report["findings"]).is_empty() {
        "No value is significantly more common in the selection. Check its total, or widen the time range."
    } else {
        "score is a value's share of the selection minus its share of the baseline. Pass a finding's query to \
         the query tool to see examples."
    };
    Ok(ToolOutput::new(range, humanize(report), screen, hint))
}
