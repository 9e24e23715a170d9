//! `tricord on-call test`: sends a test notification through every integration of a receiver or person.

use anyhow::{Result, ensure};
use clap::{ArgGroup, Args};
use tricord_api::routes::on_call;
use tricord_api::types::on_call::{ReceiverTestReport, ReceiverTestRequest, ReceiverTestResult};

use super::request::{ActorOption, RequestOptions, call, render_table};
use crate::ServerConfig;
use crate::table::{escape_control_chars, format_count};

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("target").args(["receiver", "person"]).required(true))]
pub(super) struct TestArguments {
    /// Notify this receiver of the Alertmanager file
    #[arg(long, value_name = "NAME")]
    receiver: Option<String>,
    /// Notify all receivers of this person of the on-call file
    #[arg(long, value_name = "NAME")]
    person: Option<String>,
    #[command(flatten)]
    actor: ActorOption,
    #[command(flatten)]
    options: RequestOptions,
}

/// Prints the result of each integration, and fails unless all of them delivered the notification.
pub(super) async fn run(arguments: &TestArguments, settings: &dyn ServerConfig) -> Result<()> {
    let TestArguments { receiver, person, actor, options } = arguments;
    let body = ReceiverTestRequest { receiver: receiver.clone(), person: person.clone(), by: actor.name() };
    let request = on_call::TEST.json_request(&body)?;
    let (ReceiverTestReport { results }, json) = call(&options.connect(settings)?, request).await?;

    let rows = results.iter().map(render_row);
    options.print(&json, || render_table("integrations", &["receiver", "integration", "result"], rows))?;
    let failed = results.iter().filter(|result| result.error.is_some()).count();
    ensure!(failed == 0, "{failed} of {} failed", format_count(results.len() as u64, "integration"));
    Ok(())
}

fn render_row(result: &ReceiverTestResult) -> Vec<String> {
    let outcome = match &result.error {
        None => "sent".to_owned(),
        Some(error) => format!("failed: {}", escape_control_chars(error)),
    };
    vec![escape_control_chars(&result.receiver), escape_control_chars(&result.integration), outcome]
}
