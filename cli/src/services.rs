//! `tricord services`: lists the services in the resource catalog.

use anyhow::Result;
use clap::Args;
use tricord_api::client::parse_parameter;
use tricord_api::routes::correlation;
use tricord_api::types::catalog::{CatalogParams, ServiceList, ServiceSummary};
use tricord_model::format_timestamp;

use crate::ServerConfig;
use crate::client::{ReportOptions, ServiceScope};
use crate::table::{self, escape_control_chars, variant_name};

const EXAMPLES: &str = "\
Examples:
  tricord services
  tricord services --environment production --window 15m
  tricord services --time 2026-05-01T12:00:00Z --json";

const HEADERS: [&str; 10] = [
    "service",
    "namespace",
    "environment",
    "signals",
    "instances",
    "versions",
    "requests/s",
    "errors",
    "p95",
    "last seen",
];
/// The table shows only the newest of the running versions.
const MAX_VERSIONS: usize = 3;

/// Lists the services that send telemetry, with their request rates, errors and latencies
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct ServicesArguments {
    /// List only the services with this name (service.name)
    service: Option<String>,
    #[command(flatten)]
    scope: ServiceScope,
    /// End of the period, as RFC 3339 or Unix seconds [default: now]
    #[arg(long)]
    time: Option<String>,
    /// Length of the period [default: 1h]
    #[arg(long, value_name = "DURATION")]
    window: Option<String>,
    /// Maximum number of services [default: 10000]
    #[arg(long, value_name = "COUNT")]
    limit: Option<String>,
    #[command(flatten)]
    report: ReportOptions,
}

/// Requests the services and prints them.
pub async fn run(arguments: &ServicesArguments, overrides: &dyn ServerConfig) -> Result<()> {
    let params = CatalogParams {
        service: arguments.scope.service(arguments.service.as_deref().unwrap_or_default()),
        time: parse_parameter("time", arguments.time.as_deref())?,
        window: parse_parameter("window", arguments.window.as_deref())?,
        limit: parse_parameter("limit", arguments.limit.as_deref())?,
        ..CatalogParams::default()
    };

    let server = arguments.report.client.api_client(overrides)?;
    let (list, response) = server.call(correlation::SERVICES.request(&params).into_form()).await?;
    arguments.report.print(&response, render(&list))
}

fn render(list: &ServiceList) -> String {
    let rows: Vec<Vec<String>> = list.services.iter().map(render_row).collect();
    if rows.is_empty() {
        let start = format_timestamp(list.window.start_ms);
        let end = format_timestamp(list.window.end_ms);
        return format!("No services found between {start} and {end}.\n");
    }
    table::render(&HEADERS, &rows)
}

fn render_row(ServiceSummary { service, details }: &ServiceSummary) -> Vec<String> {
    let signals: Vec<String> = details.activity.signals.iter().map(variant_name).collect();
    let versions = &details.current_versions;
    let (older, newest) = versions.split_at(versions.len().saturating_sub(MAX_VERSIONS));
    let down_note = if details.activity.is_down { " (down)" } else { "" };
    let stats = details.traffic.as_ref().map(|traffic| traffic.stats);
    let latency = details.traffic.as_ref().and_then(|traffic| traffic.latency_seconds.as_ref());

    let cells = [
        escape_control_chars(&service.name),
        escape_control_chars(&service.namespace),
        escape_control_chars(&service.environment),
        signals.join(","),
        details.instances.to_string(),
        format!("{}{}", if older.is_empty() { "" } else { "…," }, escape_control_chars(&newest.join(","))),
        stats.map(|stats| format!("{:.2}", stats.request_rate)).unwrap_or_default(),
        stats.map(|stats| format!("{:.1}%", stats.error_ratio * 100.0)).unwrap_or_default(),
        latency.map(|latency| format!("{:.1} ms", latency.p95 * 1000.0)).unwrap_or_default(),
        format!("{}{down_note}", format_timestamp(details.activity.last_seen_ms)),
    ];
    cells.into_iter().map(|cell| if cell.is_empty() { "-".to_owned() } else { cell }).collect()
}
