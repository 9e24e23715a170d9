//! The `correlate` tool: the data that is related to an alert, series, log line, trace or ID.

use serde_json::{Value, json};
use tricord_api::client::{RequestTarget, parse_parameter};
use tricord_api::routes::correlation;
use tricord_api::time::TimeParam;
use tricord_api::types::correlate::CorrelateParams;

use super::{ENVIRONMENT, ToolDefinition, summarize_change};
use crate::api::ApiSession;
use crate::arguments::{Arguments, Parameter, ParameterType};
use crate::error::Error;
use crate::json::{humanize, items, text, without};
use crate::output::ToolOutput;
use crate::time::TimeRange;

pub(super) static TOOL: ToolDefinition = ToolDefinition {
    name: "correlate",
    description: "Finds the metrics, logs, traces, profiles, alerts and changes related to a starting point. \
                  Returns ready queries with counts and examples. Set exactly one of labels, trace_id and id.",
    parameters: &[
        Parameter::new("labels", ParameterType::Labels, "Labels of an alert, series or log line"),
        Parameter::text("trace_id", ""),
        Parameter::text("span_id", "A span of that trace"),
        Parameter::text("id", "NAME=VALUE, such as order.id=A-17"),
        Parameter::text("time", "Default: the span's time, or now"),
        Parameter::text("window", "Duration to cover before and after that time. Default 2m"),
        Parameter::text("lookback", "How far back to search for id. Default 1h"),
        Parameter::text("signals", "Comma-separated subset of metrics,logs,traces,profiles"),
        ENVIRONMENT,
    ],
    examples: &[r#"{"labels": {"service_name": "shop"}, "time": "now-10m"}"#],
    run: |arguments, api| Box::pin(run(arguments, api)),
};

const HINT: &str = "Pass a neighbor's language and query to the query tool, with the start and end of this \
                    result unless the neighbor has its own. Pass a pyroscope query and its span_id to \
                    get_profile.";

async fn run(arguments: &Arguments, api: &ApiSession) -> Result<ToolOutput, Error> {
    if ["labels", "trace_id", "id"].iter().filter(|name| !arguments.text(name).is_empty()).count() != 1 {
        return Err(Error::InvalidArgument("set exactly one of labels, trace_id and id".to_owned()));
    }

    let params = CorrelateParams {
        // The API treats the labels of alerts, series and log lines alike.
        series: arguments.text("labels").to_owned(),
        trace_id: arguments.text("trace_id").to_owned(),
        span_id: arguments.text("span_id").to_owned(),
        id: arguments.text("id").to_owned(),
        signals: arguments.text("signals").to_owned(),
        environment: arguments.text("environment").to_owned(),
        time: arguments.time("time")?.map(TimeParam),
        window: parse_parameter("window", Some(arguments.text("window")))?,
        lookback: parse_parameter("lookback", Some(arguments.text("lookback")))?,
        ..CorrelateParams::default()
    };
    let report: Value = api.get(correlation::CORRELATE.request(&params).returning()).await?;

    let range = TimeRange::from_response(&report["window"]);
    let neighbors: Vec<Value> =
        items(&report["neighbors"]).iter().map(|neighbor| summarize_neighbor(neighbor, range)).collect();
    let changes: Vec<Value> = items(&report["changes"]).iter().map(summarize_change).collect();
    let data = json!({
        "resources": report["resources"], "neighbors": neighbors, "alerts": report["alerts"], "changes": changes,
    });
    Ok(ToolOutput::new(range, humanize(data), screen(arguments, &report["resources"][0]), HINT))
}

/// Removes the fields of a neighbor that its language and the result's time range imply.
fn summarize_neighbor(neighbor: &Value, range: TimeRange) -> Value {
    if TimeRange::from_response(neighbor) == range {
        without(neighbor, &["signal", "start", "end"])
    } else {
        without(neighbor, &["signal"])
    }
}

fn screen(arguments: &Arguments, resource: &Value) -> RequestTarget {
    match (arguments.text("trace_id"), text(&resource["service"])) {
        ("", "") => RequestTarget::new("/ui/overview"),
        ("", service) => RequestTarget::new("/ui/investigate")
            .param("service", service)
            .param("namespace", text(&resource["namespace"]))
            .param("env", text(&resource["environment"])),
        (trace_id, _) => {
            RequestTarget::new("/ui/trace").param("id", trace_id).param("span", arguments.text("span_id"))
        }
    }
}
