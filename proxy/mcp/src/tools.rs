//! The list of tools, and the steps that all calls share: validation, execution and rendering.

mod compare;
mod correlate;
mod discover;
mod explain;
mod find_root_cause;
mod get_profile;
mod get_trace;
mod incidents;
mod overview;
mod query;
mod sql;

use std::sync::Arc;

use futures::future::BoxFuture;
use rmcp::model::{JsonObject, Tool, ToolAnnotations};
use serde_json::{Value, json};
use tricord_api::client::RequestTarget;

use crate::api::ApiSession;
use crate::arguments::{Arguments, Parameter, ParameterType, input_schema};
use crate::backend::ApiBackend;
use crate::error::Error;
use crate::json::without;
use crate::link::UiAddress;
use crate::output::{DEFAULT_RESULT_BYTES, MAX_RESULT_BYTES, MIN_RESULT_BYTES, ToolOutput};
use crate::shrink::clip;
use crate::time::now_ms;

pub(crate) static TOOLS: [&ToolDefinition; 10] = [
    &overview::TOOL,
    &incidents::TOOL,
    &discover::TOOL,
    &query::TOOL,
    &get_trace::TOOL,
    &get_profile::TOOL,
    &correlate::TOOL,
    &compare::TOOL,
    &find_root_cause::TOOL,
    &explain::TOOL,
];

const MAX_ERROR_BYTES: usize = 1000;

const MAX_BYTES: Parameter = Parameter::new(
    "max_bytes",
    ParameterType::Count(MIN_RESULT_BYTES, MAX_RESULT_BYTES),
    "Result size limit. Default 8192",
);
const ALLOW_PARTIAL: Parameter = Parameter::new("allow_partial", ParameterType::Flag, "");
const START: Parameter = Parameter::text("start", "now-1h (default), RFC 3339 or Unix time");
const END: Parameter = Parameter::text("end", "Default now");
const ENVIRONMENT: Parameter = Parameter::text("environment", "Deployment environment, if there are several");
const BASELINE_START: Parameter = Parameter::text("baseline_start", "Start of a period without the problem");
const BASELINE_END: Parameter = Parameter::text("baseline_end", "End of that period");

type ToolFn = for<'a> fn(&'a Arguments, &'a ApiSession) -> BoxFuture<'a, Result<ToolOutput, Error>>;

/// A tool's description and implementation.
pub(crate) struct ToolDefinition {
    name: &'static str,
    description: &'static str,
    /// The parameters other than `max_bytes` and `allow_partial`, which every tool has.
    parameters: &'static [Parameter],
    /// Valid arguments as JSON, for error results. A tool with a `language` has one example per language.
    examples: &'static [&'static str],
    run: ToolFn,
}

impl ToolDefinition {
    pub(crate) fn find(name: &str) -> Option<&'static Self> {
        TOOLS.iter().copied().find(|tool| tool.name == name)
    }

    /// Returns the tool's entry in the response to `tools/list`.
    pub(crate) fn describe(&self) -> Tool {
        Tool::new(self.name, self.description, Arc::new(input_schema(&self.all_parameters())))
            .with_annotations(ToolAnnotations::new().read_only(true).open_world(false))
    }

    /// Runs the tool and returns its result as JSON.
    pub(crate) async fn call(
        &self,
        given: &JsonObject,
        backend: Arc<dyn ApiBackend>,
        ui: &UiAddress,
    ) -> Result<String, Error> {
        let arguments = Arguments::parse(&self.all_parameters(), given, now_ms())?;
        let api = ApiSession::new(backend, arguments.flag("allow_partial"));
        let output = (self.run)(&arguments, &api).await?;
        Ok(output.render(
            api.into_warnings(),
            ui,
            arguments.count("max_bytes").unwrap_or(DEFAULT_RESULT_BYTES),
        ))
    }

    /// Renders an error as JSON, with an example of valid arguments if the arguments caused it.
    pub(crate) fn render_error(&self, error: &Error, given: &JsonObject) -> String {
        let mut message = error.to_string();
        clip(&mut message, MAX_ERROR_BYTES);
        let mut result = json!({"error": message});
        if error.is_caused_by_arguments() {
            let examples = self.parsed_examples();
            let same_language =
                examples.iter().find(|example| example.get("language") == given.get("language"));
            result["example"] = same_language.or(examples.first()).cloned().unwrap_or_default();
        }
        result.to_string()
    }

    fn all_parameters(&self) -> Vec<Parameter> {
        self.parameters.iter().copied().chain([MAX_BYTES, ALLOW_PARTIAL]).collect()
    }

    fn parsed_examples(&self) -> Vec<Value> {
        self.examples.iter().filter_map(|example| serde_json::from_str(example).ok()).collect()
    }
}

/// Returns the screen of the web UI that runs `query`.
fn query_screen(language: &str, query: &str) -> RequestTarget {
    let path = match language {
        "promql" => "/ui/metrics",
        "logql" => "/ui/logs",
        "sql" => "/ui/sql",
        _ => "/ui/traces",
    };
    RequestTarget::new(path).param("q", query)
}

/// Removes the fields of a change that only explain how it was detected.
fn summarize_change(change: &Value) -> Value {
    without(change, &["evidence", "sources"])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn definitions_are_read_only_and_stay_under_3000_tokens() {
        let definitions: Vec<Tool> = TOOLS.iter().map(|tool| tool.describe()).collect();
        let json = serde_json::to_string(&definitions).unwrap();
        assert_eq!(json.matches("\"readOnlyHint\":true").count(), TOOLS.len());
        // JSON of this kind has more than 3.3 bytes per token.
        assert!(json.len() < 10_000, "{} bytes", json.len());
    }

    #[test]
    fn examples_are_valid_arguments() {
        for tool in TOOLS {
            assert!(!tool.examples.is_empty(), "{}", tool.name);
            for example in tool.examples {
                let given: JsonObject = serde_json::from_str(example).unwrap();
                Arguments::parse(tool.parameters, &given, now_ms()).unwrap();
            }
        }
    }
}
