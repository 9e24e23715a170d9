//! `tricord on-call silence`: manages silences through the Alertmanager API.

use anyhow::{Result, ensure};
use clap::{Args, Subcommand};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use tricord_alert_routing::LabelMatcher;
use tricord_api::client::decode;
use tricord_api::routes::{alertmanager, on_call};
use tricord_api::types::alertmanager::{
    AlertmanagerTime, PostedSilence, SilenceReceipt, SilenceState, SilenceView,
};
use tricord_api::types::on_call::PageSource;
use tricord_model::{HumanDuration, MatchOp};

use super::request::{ActorOption, RequestOptions, call, call_alertmanager, parse_id, render_table};
use super::times::{Period, PeriodOptions, now_in};
use crate::ServerConfig;
use crate::client::ApiClient;
use crate::table::{escape_control_chars, variant_name};

const ADD_EXAMPLES: &str = "\
The silence lasts one hour unless --for or --end is set. Times without an offset are in UTC.

Examples:
  tricord on-call silence add DiskFull instance=db-1 --for 2h --comment 'resizing the volume'
  tricord on-call silence add 'service=~\"cart|checkout\"' --start 22:00 --end 02:00
  tricord on-call silence add --page ID";

const HEADERS: [&str; 7] = ["id", "state", "start", "end", "created by", "matchers", "comment"];
const DEFAULT_DURATION: HumanDuration = HumanDuration::from_secs(3_600);

#[derive(Debug, Subcommand)]
pub(super) enum SilenceCommand {
    /// Mutes the alerts that satisfy all matchers
    #[command(after_help = ADD_EXAMPLES)]
    Add(Box<AddArguments>),
    /// Lists the active and pending silences
    List {
        /// Also list expired silences
        #[arg(long)]
        all: bool,
        #[command(flatten)]
        options: RequestOptions,
    },
    /// Ends a silence now
    Expire {
        /// ID of the silence, from `tricord on-call silence list`
        #[arg(value_parser = parse_id)]
        id: String,
        #[command(flatten)]
        actor: ActorOption,
        #[command(flatten)]
        options: RequestOptions,
    },
}

#[derive(Debug, Args)]
pub(super) struct AddArguments {
    /// Label matchers with =, !=, =~ or !~. A single word is an alert name
    #[arg(value_name = "MATCHER", required_unless_present = "page")]
    matchers: Vec<String>,
    /// Match the labels that all alerts of this page share
    #[arg(long, value_name = "ID", value_parser = parse_id)]
    page: Option<String>,
    #[command(flatten)]
    period: PeriodOptions,
    /// Reason for the silence
    #[arg(long, value_name = "TEXT")]
    comment: Option<String>,
    #[command(flatten)]
    actor: ActorOption,
    #[command(flatten)]
    options: RequestOptions,
}

pub(super) async fn run(command: &SilenceCommand, settings: &dyn ServerConfig) -> Result<()> {
    match command {
        SilenceCommand::Add(arguments) => add(arguments, settings).await,
        SilenceCommand::List { all, options } => list(*all, options, settings).await,
        SilenceCommand::Expire { id, actor, options } => {
            let request = alertmanager::EXPIRE_SILENCE.request(&()).with_segment(id)?;
            let request = request.param("by", actor.name().unwrap_or_default());
            let response = call_alertmanager(&options.connect(settings)?, request).await?;
            options.print(&response.to_json()?, || format!("Expired silence {id}.\n"))
        }
    }
}

async fn list(all: bool, options: &RequestOptions, settings: &dyn ServerConfig) -> Result<()> {
    let request = alertmanager::LIST_SILENCES.request(&());
    let response = call_alertmanager(&options.connect(settings)?, request).await?;

    let mut silences: Vec<SilenceView<LabelMatcher>> = decode(response.body.as_bytes())?;
    silences.retain(|silence| all || silence.status.state != SilenceState::Expired);

    let json = serde_json::to_value(&silences)?;
    options.print(&json, || render_table("silences", &HEADERS, silences.iter().map(render_row)))
}

async fn add(arguments: &AddArguments, settings: &dyn ServerConfig) -> Result<()> {
    let AddArguments { matchers, page, period, comment, actor, options } = arguments;
    let mut matchers = parse_matchers(matchers)?;
    let Period { start, end } = period.resolve(&now_in(TimeZone::UTC), Some(DEFAULT_DURATION))?;
    let client = options.connect(settings)?;
    if let Some(id) = page {
        matchers.extend(fetch_page_matchers(&client, id).await?);
    }

    let silence = PostedSilence {
        id: None,
        matchers: Some(matchers.clone()),
        starts_at: Some(AlertmanagerTime(start.as_millisecond())),
        ends_at: Some(AlertmanagerTime(end.as_millisecond())),
        created_by: Some(actor.name().unwrap_or_default()),
        comment: Some(comment.clone().unwrap_or_default()),
    };
    let body = serde_json::to_vec(&silence)?;
    let request = alertmanager::POST_SILENCE.request(&()).with_body("application/json", body);
    let response = call_alertmanager(&client, request).await?;
    let receipt: SilenceReceipt = decode(response.body.as_bytes())?;

    options.print(&response.to_json()?, || {
        let id = escape_control_chars(&receipt.id);
        let matchers = format_matchers(&matchers);
        format!("Added silence {id} for {matchers} from {start:.0} until {end:.0}.\n")
    })
}

fn parse_matchers(arguments: &[String]) -> Result<Vec<LabelMatcher>> {
    let mut matchers = Vec::new();
    for argument in arguments {
        let parsed = if argument.contains(['=', '~', '!', '{']) {
            LabelMatcher::parse_list(argument)
        } else {
            LabelMatcher::new("alertname", MatchOp::Equal, argument).map(|matcher| vec![matcher])
        };
        matchers.extend(parsed?);
    }
    let names =
        matchers.iter().filter(|matcher| matcher.name() == "alertname" && matcher.op() == MatchOp::Equal);
    ensure!(names.count() <= 1, "no alert has several names; use a matcher such as 'alertname=~\"A|B\"'");
    Ok(matchers)
}

async fn fetch_page_matchers(client: &ApiClient, id: &str) -> Result<Vec<LabelMatcher>> {
    let (page, _) = call(client, on_call::GET_PAGE.request(&()).with_segment(id)?).await?;
    let labels = &page.common_labels;
    ensure!(!labels.is_empty(), "the alerts of page {id} share no label; use matchers instead of --page");
    ensure!(
        page.source != PageSource::Webhook,
        "page {id} comes from an external Alertmanager; add the silence there, or acknowledge or resolve the page"
    );
    let matchers = labels.iter().map(|(name, value)| LabelMatcher::new(name, MatchOp::Equal, value));
    Ok(matchers.collect::<Result<_, _>>()?)
}

fn format_matchers(matchers: &[LabelMatcher]) -> String {
    let matchers: Vec<String> = matchers.iter().map(ToString::to_string).collect();
    escape_control_chars(&format!("{{{}}}", matchers.join(", ")))
}

fn render_row(silence: &SilenceView<LabelMatcher>) -> Vec<String> {
    let format_time =
        |time: AlertmanagerTime| format!("{:.0}", Timestamp::from_millisecond(time.0).unwrap_or_default());
    vec![
        escape_control_chars(&silence.id),
        variant_name(&silence.status.state),
        format_time(silence.starts_at),
        format_time(silence.ends_at),
        escape_control_chars(&silence.created_by),
        format_matchers(&silence.matchers),
        escape_control_chars(&silence.comment),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(arguments: &[&str]) -> Result<String> {
        let arguments: Vec<String> = arguments.iter().map(ToString::to_string).collect();
        Ok(format_matchers(&parse_matchers(&arguments)?))
    }

    #[test]
    fn parses_alert_names_and_matchers() {
        let matchers = parse(&["DiskFull", "job=db", r#"{zone=~"a|b", env!="dev"}"#]).unwrap();
        assert_eq!(matchers, r#"{alertname="DiskFull", job="db", zone=~"a|b", env!="dev"}"#);
        assert!(parse(&["job=~("]).unwrap_err().to_string().contains("invalid matcher"));
        assert!(parse(&["DiskFull", "Down"]).unwrap_err().to_string().contains("several names"));
    }
}
