//! `tricord on-call`: responds to pages, and manages schedules, silences and feedback.

pub mod check_config;
mod history;
mod overrides;
mod pages;
pub(crate) mod request;
mod schedules;
mod silences;
mod test_notification;
mod times;

use anyhow::Result;
use clap::{Args, Subcommand};
use tricord_api::routes::on_call;

use crate::ServerConfig;

const EXAMPLES: &str = "\
Examples:
  tricord on-call pages
  tricord on-call ack ID
  tricord on-call silence add --page ID --for 2h --comment 'database migration'
  tricord on-call who
  tricord on-call override add primary substitute --for 8h
  tricord on-call test --person first-responder
  tricord on-call check-config alertmanager.yaml on-call.yaml";

/// Lists and acknowledges pages, shows who is on call, and manages overrides and silences
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct OnCallArguments {
    #[command(subcommand)]
    command: OnCallCommand,
}

#[derive(Debug, Subcommand)]
enum OnCallCommand {
    /// Lists pages, active ones first
    Pages(pages::ListArguments),
    /// Shows a page and its alerts
    Show(pages::ShowArguments),
    /// Acknowledges a page, which stops its escalation
    #[command(visible_alias = "ack")]
    Acknowledge(pages::AcknowledgeArguments),
    /// Reopens an acknowledged page, which resumes its escalation
    Unacknowledge(pages::ChangeArguments),
    /// Resolves a page from an external Alertmanager. Other pages resolve with their alerts
    Resolve(pages::ChangeArguments),
    /// Shows who is on call now, and who is next
    Who(schedules::WhoArguments),
    /// Lists the shifts and gaps of schedules, clipped to a period (by default the next two weeks)
    Schedule(schedules::ScheduleArguments),
    /// Adds, lists and deletes schedule overrides
    #[command(subcommand)]
    Override(overrides::OverrideCommand),
    /// Adds, lists and expires silences
    #[command(subcommand)]
    Silence(silences::SilenceCommand),
    /// Sends a test notification, and fails if an integration cannot deliver it
    Test(test_notification::TestArguments),
    /// Lists notifications and state changes, newest first
    History(history::HistoryArguments),
    /// Marks an alert as false, not actionable or badly described
    Feedback(history::FeedbackArguments),
    /// Ranks alerting rules by their noise, and proposes changes
    Noise(history::NoiseArguments),
    /// Validates an Alertmanager file and an on-call file, without a server
    CheckConfig(check_config::CheckConfigArguments),
}

/// Runs the subcommand.
pub async fn run(arguments: &OnCallArguments, settings: &dyn ServerConfig) -> Result<()> {
    match &arguments.command {
        OnCallCommand::Pages(arguments) => pages::list(arguments, settings).await,
        OnCallCommand::Show(arguments) => pages::show(arguments, settings).await,
        OnCallCommand::Acknowledge(arguments) => pages::acknowledge(arguments, settings).await,
        OnCallCommand::Unacknowledge(arguments) => {
            pages::change(arguments, &on_call::UNACKNOWLEDGE, settings).await
        }
        OnCallCommand::Resolve(arguments) => pages::change(arguments, &on_call::RESOLVE, settings).await,
        OnCallCommand::Who(arguments) => schedules::who(arguments, settings).await,
        OnCallCommand::Schedule(arguments) => schedules::list_shifts(arguments, settings).await,
        OnCallCommand::Override(command) => overrides::run(command, settings).await,
        OnCallCommand::Silence(command) => silences::run(command, settings).await,
        OnCallCommand::Test(arguments) => test_notification::run(arguments, settings).await,
        OnCallCommand::History(arguments) => history::list_events(arguments, settings).await,
        OnCallCommand::Feedback(arguments) => history::give_feedback(arguments, settings).await,
        OnCallCommand::Noise(arguments) => history::rank_rules(arguments, settings).await,
        OnCallCommand::CheckConfig(arguments) => check_config::run(arguments, settings),
    }
}
