//! The `explain` tool: the plan and estimated cost of a query.

use serde_json::json;
use tricord_api::client::prometheus::QueryExplanation;
use tricord_api::routes::{loki, prometheus, tempo};

use super::query::{EXAMPLES, QUERY, STEP, range_request};
use super::{END, START, ToolDefinition, query_screen};
use crate::api::ApiSession;
use crate::arguments::{Arguments, Parameter, ParameterType};
use crate::error::Error;
use crate::output::ToolOutput;
use crate::time::HOUR_MS;

pub(super) static TOOL: ToolDefinition = ToolDefinition {
    name: "explain",
    description: "Shows the plan and estimated cost of a query without running it. Use it for slow queries and \
                  before queries over long ranges.",
    parameters: &[
        Parameter::new("language", ParameterType::Choice(&["promql", "logql", "traceql"]), "").required(),
        QUERY,
        START,
        END,
        STEP,
        Parameter::new("analyze", ParameterType::Flag, "Also run the query and report what it read"),
    ],
    examples: EXAMPLES,
    run: |arguments, api| Box::pin(run(arguments, api)),
};

async fn run(arguments: &Arguments, api: &ApiSession) -> Result<ToolOutput, Error> {
    let (language, range) = (arguments.text("language"), arguments.range(HOUR_MS)?);
    let endpoint = match language {
        "promql" => &prometheus::EXPLAIN,
        "logql" => &loki::EXPLAIN,
        _ => &tempo::EXPLAIN,
    };
    let request = range_request(endpoint, arguments, range)?.param("analyze", arguments.flag("analyze"));
    let report: QueryExplanation = api.get(request.returning()).await?;

    let plan: Vec<&str> = report.text.lines().filter(|line| !line.is_empty()).collect();
    let data = json!({"analyzed": report.analyzed, "plan": plan});
    let hint = "To reduce the cost, narrow the selectors or the time range.";
    Ok(ToolOutput::new(range, data, query_screen(language, arguments.text("query")), hint))
}
