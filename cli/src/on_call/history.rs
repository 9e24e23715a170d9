//! The commands that list the history, record feedback in it, and rank noisy rules from it.

use anyhow::Result;
use clap::{ArgGroup, Args};
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};
use serde_json::Value;
use tricord_api::routes::on_call;
use tricord_api::types::on_call::{
    AlertFeedbackRequest, HistoryEvent, HistoryEventKind, OnCallHistory, OnCallHistoryParams,
    OnCallRangeParams, OnCallTime, RuleNoise, RuleProposal,
};
use tricord_model::HumanDuration;

use super::pages::render_labels;
use super::request::{ActorOption, RequestOptions, call, parse_id, render_table};
use super::times::{format_seconds, now_in, parse_time};
use crate::ServerConfig;
use crate::table::{escape_control_chars, variant_name};

const DEFAULT_HISTORY_RANGE: HumanDuration = HumanDuration::from_days(1);
const DEFAULT_NOISE_RANGE: HumanDuration = HumanDuration::from_days(7);
const EVENT_HEADERS: [&str; 5] = ["time", "event", "page", "alerts", "details"];
const NOISE_HEADERS: [&str; 8] =
    ["alert", "score", "firings", "notifications", "pages", "acknowledged", "median duration", "feedback"];
const VERDICTS: [&str; 3] = ["false", "not_actionable", "badly_described"];

// Not a doc comment: that would become the help of the commands.
#[derive(Debug, Args)]
struct RangeOptions {
    /// Length of the time range [default: 24h for history, 7d for noise]
    #[arg(long, value_name = "DURATION", conflicts_with = "start")]
    since: Option<HumanDuration>,
    /// Start of the time range, as RFC 3339, Unix seconds or a UTC time such as '2026-05-01 09:00'
    #[arg(long, value_name = "TIME")]
    start: Option<String>,
    /// End of the time range [default: now]
    #[arg(long, value_name = "TIME")]
    end: Option<String>,
}

#[derive(Debug, Args)]
pub(super) struct HistoryArguments {
    /// List only events of these kinds, such as notification_failed or page_acknowledged
    #[arg(long, value_name = "KIND", value_delimiter = ',')]
    event: Vec<String>,
    /// List only the events of this page
    #[arg(long, value_name = "ID")]
    page: Option<String>,
    /// List only the events of alerts with this name
    #[arg(long, value_name = "NAME")]
    alertname: Option<String>,
    /// List only the events of this receiver
    #[arg(long, value_name = "NAME")]
    receiver: Option<String>,
    #[command(flatten)]
    range: RangeOptions,
    /// Maximum number of events, up to 5000
    #[arg(long, value_name = "COUNT", default_value_t = 200)]
    limit: usize,
    #[command(flatten)]
    options: RequestOptions,
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("subject").args(["page", "alertname"]).required(true).multiple(true))]
pub(super) struct FeedbackArguments {
    /// The problem with the alert
    #[arg(value_parser = VERDICTS)]
    verdict: String,
    /// Give feedback on the alerts of this page
    #[arg(long, value_name = "ID", value_parser = parse_id)]
    page: Option<String>,
    /// Give feedback on the alert with this name. With --page, selects one of the page's alerts
    #[arg(long, value_name = "NAME")]
    alertname: Option<String>,
    /// Explanation for the owner of the rule
    #[arg(long, value_name = "TEXT")]
    comment: Option<String>,
    #[command(flatten)]
    actor: ActorOption,
    #[command(flatten)]
    options: RequestOptions,
}

#[derive(Debug, Args)]
pub(super) struct NoiseArguments {
    #[command(flatten)]
    range: RangeOptions,
    #[command(flatten)]
    options: RequestOptions,
}

impl RangeOptions {
    /// Returns the parameters `start` and `end`. Without `--end`, the server's clock decides the end.
    fn to_parameters(&self, default_length: HumanDuration) -> Result<OnCallRangeParams> {
        let now = now_in(TimeZone::UTC);
        let end = self.end.as_deref().map(|end| parse_time("--end", end, &now)).transpose()?;
        let start = match &self.start {
            Some(start) => parse_time("--start", start, &now)?,
            None => {
                let length = SignedDuration::from_millis(
                    self.since.unwrap_or(default_length).as_millis().cast_signed(),
                );
                end.unwrap_or(now.timestamp()).saturating_sub(length)?.max(Timestamp::UNIX_EPOCH)
            }
        };

        let end = end.map(|end| OnCallTime(end.as_millisecond()));
        Ok(OnCallRangeParams { start: Some(OnCallTime(start.as_millisecond())), end })
    }
}

pub(super) async fn list_events(arguments: &HistoryArguments, settings: &dyn ServerConfig) -> Result<()> {
    let HistoryArguments { event, page, alertname, receiver, range, limit, options } = arguments;
    let parameters = OnCallHistoryParams {
        range: range.to_parameters(DEFAULT_HISTORY_RANGE)?,
        event: event.clone(),
        page: page.clone().unwrap_or_default(),
        alertname: alertname.clone().unwrap_or_default(),
        receiver: receiver.clone().unwrap_or_default(),
        limit: Some(*limit as u64),
    };
    let request = on_call::HISTORY.request(&parameters);
    let (OnCallHistory { events }, json) = call(&options.connect(settings)?, request).await?;

    options.print(&json, || {
        render_table("events in the time range", &EVENT_HEADERS, events.iter().map(render_event))
    })?;
    if events.len() >= *limit {
        tracing::warn!("older events may be missing; raise --limit or set --end");
    }
    Ok(())
}

pub(super) async fn give_feedback(arguments: &FeedbackArguments, settings: &dyn ServerConfig) -> Result<()> {
    let FeedbackArguments { verdict, page, alertname, comment, actor, options } = arguments;
    let body = AlertFeedbackRequest {
        verdict: serde_json::from_value(Value::from(verdict.as_str()))?,
        page: page.clone(),
        alertname: alertname.clone(),
        comment: comment.clone(),
        by: actor.name(),
    };
    let (_, json) = call(&options.connect(settings)?, on_call::FEEDBACK.json_request(&body)?).await?;

    options.print(&json, || {
        "Recorded the feedback. See `tricord on-call noise` for proposed changes.\n".to_owned()
    })
}

pub(super) async fn rank_rules(arguments: &NoiseArguments, settings: &dyn ServerConfig) -> Result<()> {
    let NoiseArguments { range, options } = arguments;
    let parameters = range.to_parameters(DEFAULT_NOISE_RANGE)?;
    let (ranking, json) = call(&options.connect(settings)?, on_call::NOISE.request(&parameters)).await?;
    options.print(&json, || render_noise(&ranking.rules))
}

fn render_event(event: &HistoryEvent) -> Vec<String> {
    let verdict = event.verdict.as_ref().map(variant_name).unwrap_or_default();
    let fields = [
        ("person", &event.person),
        ("receiver", &event.receiver),
        ("integration", &event.integration),
        ("schedule", &event.schedule),
        ("hook", &event.hook),
        ("silence", &event.silence),
        ("verdict", &verdict),
        ("actor", &event.actor),
    ];
    let fields = fields.into_iter().filter(|(_, value)| !value.is_empty());
    let mut details: Vec<String> = fields.map(|(name, value)| format!("{name}={value}")).collect();

    // The labels tell apart the alerts of one rule. Other events have the labels of their group.
    if matches!(event.event, HistoryEventKind::AlertFiring | HistoryEventKind::AlertResolved) {
        details.push(render_labels(&event.labels));
    }
    if let Some(seconds) = event.duration_seconds {
        details.push(format!("duration={}", format_seconds(seconds as i64)));
    }
    if !event.message.is_empty() {
        details.push(format!("({})", event.message));
    }

    vec![
        format!("{:.0}", event.time),
        event.event.name(),
        escape_control_chars(&event.page),
        escape_control_chars(&event.alertnames.join(",")),
        escape_control_chars(&details.join(" ")),
    ]
}

fn render_noise(rules: &[RuleNoise]) -> String {
    let mut out =
        render_table("noisy alerts in the time range", &NOISE_HEADERS, rules.iter().map(render_rule));
    for rule in rules {
        let Some(proposal) = &rule.proposal else { continue };
        let (RuleProposal::For { text, .. }
        | RuleProposal::Silence { text, .. }
        | RuleProposal::Describe { text }) = proposal;
        out.push_str(&format!(
            "\n{}: {}\n",
            escape_control_chars(&rule.alertname),
            escape_control_chars(text)
        ));
    }
    out
}

fn render_rule(rule: &RuleNoise) -> Vec<String> {
    let counts = [
        (rule.feedback.false_alarm, "false"),
        (rule.feedback.not_actionable, "not actionable"),
        (rule.feedback.badly_described, "badly described"),
    ];
    let counts = counts.into_iter().filter(|(count, _)| *count > 0);
    let feedback: Vec<String> = counts.map(|(count, verdict)| format!("{count} {verdict}")).collect();

    vec![
        escape_control_chars(&rule.alertname),
        rule.score.to_string(),
        rule.firings.to_string(),
        rule.notifications.to_string(),
        rule.pages.to_string(),
        rule.acknowledged.to_string(),
        rule.median_duration_seconds.map(|seconds| format_seconds(seconds as i64)).unwrap_or_default(),
        feedback.join(", "),
    ]
}
