//! `tricord inspect`: prints the problems that the built-in checks find at one time.

use anyhow::Result;
use clap::Args;
use reqwest::Url;
use tricord_api::client::parse_parameter;
use tricord_api::routes::incidents;
use tricord_api::types::inspection::{InspectParams, InspectionReport};

use crate::ServerConfig;
use crate::client::ReportOptions;
use crate::investigate::report::{format_entity, format_period, render_checked, render_evidence};
use crate::table::escape_control_chars;

const EXAMPLES: &str = "\
Examples:
  tricord inspect
  tricord inspect --time 2026-05-01T12:00:00Z --json";

/// Finds problems without rules, now or at a past time, and prints them with queries as evidence
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct InspectArguments {
    /// Time to inspect, as RFC 3339 or Unix seconds [default: now]
    #[arg(long)]
    time: Option<String>,
    #[command(flatten)]
    options: ReportOptions,
}

/// Requests an inspection and prints its findings.
pub async fn run(arguments: &InspectArguments, overrides: &dyn ServerConfig) -> Result<()> {
    let InspectArguments { time, options } = arguments;
    let params = InspectParams { time: parse_parameter("time", time.as_deref())? };

    let server = options.client.api_client(overrides)?;
    let (report, response) = server.call(incidents::INSPECT.request(&params)).await?;

    let text = render(&report, &options.client.to_flags(&server), &server.screen_url("profiles")?);
    options.print(&response, text)
}

fn render(report: &InspectionReport, client_flags: &[String], profiles_url: &Url) -> String {
    let window = format_period(report.window);
    if report.findings.is_empty() && report.checked.is_empty() {
        return format!("No data to inspect from {window}.\n");
    }

    let mut out = format!("Window:   {window}\nBaseline: {}\n", format_period(report.baseline));
    if report.findings.is_empty() {
        out.push_str("\nNo problems found.\n");
    }

    for (index, finding) in report.findings.iter().enumerate() {
        let entity = format_entity(&finding.entity);
        out.push_str(&format!("\n{}. {}: {entity}\n", index + 1, finding.severity.as_str()));
        out.push_str(&format!("   {}\n", escape_control_chars(&finding.summary)));
        out.push_str(&render_evidence(&finding.evidence, report.baseline, client_flags, profiles_url));
    }

    out.push_str(&render_checked(&report.checked));
    out
}

#[cfg(test)]
mod tests {
    use tricord_api::types::entities::EntityId;
    use tricord_api::types::inspection::Finding;
    use tricord_model::period::Period;

    use super::*;

    fn check(findings: Vec<Finding>, checked: &[&str], expected_end: &str) {
        let period = Period { start_ms: 0, end_ms: 60_000 };
        let checked = checked.iter().map(ToString::to_string).collect();
        let report = InspectionReport { window: period, baseline: period, findings, checked };

        let text = render(&report, &[], &Url::parse("http://localhost/ui/profiles").unwrap());
        assert!(text.ends_with(expected_end), "{text}");
    }

    #[test]
    fn reports_no_problems_only_if_data_was_checked() {
        check(vec![], &[], "No data to inspect from 1970-01-01T00:00:00Z to 1970-01-01T00:01:00Z.\n");
        check(vec![], &["error logs"], "\nNo problems found.\n\nChecked:\n  error logs\n");
    }

    #[test]
    fn escapes_control_characters() {
        let entity = EntityId { name: "a\u{1b}".to_owned(), ..EntityId::default() };
        let finding = Finding { entity, summary: "b\r".to_owned(), ..Finding::default() };
        check(vec![finding], &[], "\n1. info: service a\\u001b\n   b\\u000d\n");
    }
}
