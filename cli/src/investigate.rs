//! `tricord investigate`: prints the likely causes of a problem in one service or in the whole system.

pub(crate) mod report;

use anyhow::Result;
use clap::Args;
use futures::future::OptionFuture;
use serde_json::json;
use tricord_api::client::parse_parameter;
use tricord_api::routes::correlation;
use tricord_api::types::causes::CausesParams;
use tricord_api::types::impact::ImpactParams;

use crate::ServerConfig;
use crate::client::{ClientOptions, ServiceScope, log_annotations};
use crate::table;

const EXAMPLES: &str = "\
Examples:
  tricord investigate
  tricord investigate checkout
  tricord investigate checkout --namespace shop --environment production --window 15m
  tricord investigate checkout --time 2026-05-01T12:00:00Z --json";

/// Prints the likely causes of a problem, with the next step, the affected endpoints and queries as evidence
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct InvestigateArguments {
    /// The service in which the problem is observed (service.name) [default: every entry point]
    service: Option<String>,
    #[command(flatten)]
    scope: ServiceScope,
    #[command(flatten)]
    client: ClientOptions,
    /// End of the period with the problem, as RFC 3339 or Unix seconds [default: now]
    #[arg(long)]
    time: Option<String>,
    /// Length of the period with the problem [default: 5m]
    #[arg(long, value_name = "DURATION")]
    window: Option<String>,
    /// Start of a period without the problem, as RFC 3339 or Unix seconds [default: chosen by the server]
    #[arg(long, value_name = "TIME", requires = "baseline_end")]
    baseline_start: Option<String>,
    /// End of the period without the problem, as RFC 3339 or Unix seconds
    #[arg(long, value_name = "TIME", requires = "baseline_start")]
    baseline_end: Option<String>,
    /// Print the JSON responses as the fields `causes` and, with a service, `impact` of one object
    #[arg(long)]
    json: bool,
    /// Succeed even if shards are missing from the result or may be missing their newest writes
    #[arg(long)]
    allow_partial: bool,
}

impl InvestigateArguments {
    fn params(&self) -> Result<CausesParams> {
        Ok(CausesParams {
            service: self.scope.service(self.service.as_deref().unwrap_or_default()),
            time: parse_parameter("time", self.time.as_deref())?,
            window: parse_parameter("window", self.window.as_deref())?,
            baseline_start: parse_parameter("baseline_start", self.baseline_start.as_deref())?,
            baseline_end: parse_parameter("baseline_end", self.baseline_end.as_deref())?,
        })
    }
}

/// Requests the causes, and the impact if a service is given, and prints the report.
pub async fn run(arguments: &InvestigateArguments, overrides: &dyn ServerConfig) -> Result<()> {
    let server = arguments.client.api_client(overrides)?;
    let params = arguments.params()?;
    let causes_request = correlation::CAUSES.request(&params).into_form();
    let CausesParams { service, time, window, .. } = params;
    let has_service = !service.name.is_empty();
    let params = ImpactParams { service, time, window, ..ImpactParams::default() };
    let impact_request = has_service.then(|| correlation::IMPACT.request(&params).into_form());

    let impact_call = OptionFuture::from(impact_request.map(|request| server.call(request)));
    let (causes, impact) = futures::future::join(server.call(causes_request), impact_call).await;
    let (causes, causes_response) = causes?;
    let (impact, impact_response) = impact.transpose()?.unzip();

    let text = if arguments.json {
        let mut object = json!({ "causes": causes_response.to_json()? });
        if let Some(response) = &impact_response {
            object["impact"] = response.to_json()?;
        }
        format!("{object}\n")
    } else {
        let (flags, profiles_url) = (arguments.client.to_flags(&server), server.screen_url("profiles")?);
        report::render(&causes, impact.as_ref(), &flags, &profiles_url)
    };
    table::print(&text)?;

    let responses: Vec<_> = std::iter::once(&causes_response).chain(&impact_response).collect();
    log_annotations(&responses);
    responses.iter().try_for_each(|response| response.ensure_complete(arguments.allow_partial))
}
