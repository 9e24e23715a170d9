//! The commands that list, show, acknowledge and resolve pages.

use anyhow::Result;
use clap::Args;
use jiff::Timestamp;
use tricord_alert_routing::{LabelSet, format_labels};
use tricord_api::Endpoint;
use tricord_api::client::ApiRequest;
use tricord_api::routes::on_call;
use tricord_api::types::on_call::{
    AcknowledgeRequest, OnCallPage, PageChangeRequest, PageList, PageListParams, PageRecipient, PageState,
};
use tricord_model::HumanDuration;

use super::request::{ActorOption, RequestOptions, call, parse_id, render_table};
use super::times::{format_relative, format_utc};
use crate::ServerConfig;
use crate::table::{escape_control_chars, escape_optional, variant_name};

const HEADERS: [&str; 8] =
    ["id", "state", "severity", "opened", "escalates", "acknowledged by", "alerts", "title"];

#[derive(Debug, Args)]
pub(super) struct ListArguments {
    /// List only the pages in this state. An active page is open or acknowledged
    #[arg(long, default_value = "active", value_parser = ["active", "open", "acknowledged", "resolved", "all"])]
    state: String,
    /// Maximum number of pages [default: 500]
    #[arg(long, value_name = "COUNT")]
    limit: Option<u64>,
    #[command(flatten)]
    options: RequestOptions,
}

#[derive(Debug, Args)]
pub(super) struct ShowArguments {
    /// ID of the page, from `tricord on-call pages`
    #[arg(value_parser = parse_id)]
    id: String,
    #[command(flatten)]
    options: RequestOptions,
}

#[derive(Debug, Args)]
pub(super) struct ChangeArguments {
    /// ID of the page, from `tricord on-call pages`
    #[arg(value_parser = parse_id)]
    id: String,
    #[command(flatten)]
    actor: ActorOption,
    #[command(flatten)]
    options: RequestOptions,
}

#[derive(Debug, Args)]
pub(super) struct AcknowledgeArguments {
    /// Time after which the page escalates again [default: the chain's acknowledgement_timeout]
    #[arg(long = "for", value_name = "DURATION")]
    duration: Option<HumanDuration>,
    /// Revision from `tricord on-call show`, to acknowledge the alerts that it listed [default: the alerts of your
    /// last notification]
    #[arg(long)]
    revision: Option<u64>,
    #[command(flatten)]
    change: ChangeArguments,
}

pub(super) async fn list(arguments: &ListArguments, settings: &dyn ServerConfig) -> Result<()> {
    let ListArguments { state, limit, options } = arguments;
    let state = Some(state.clone()).filter(|state| state != "all");
    let noun = state.as_ref().map_or_else(|| "pages".to_owned(), |state| format!("{state} pages"));

    let request =
        on_call::LIST_PAGES.request(&PageListParams { state: state.unwrap_or_default(), limit: *limit });
    let (PageList { pages, total }, json) = call(&options.connect(settings)?, request).await?;

    let now = Timestamp::now();
    options.print(&json, || render_table(&noun, &HEADERS, pages.iter().map(|page| render_row(page, now))))?;
    if total > pages.len() {
        tracing::warn!(total, "the list is incomplete; raise --limit to see all pages");
    }
    Ok(())
}

pub(super) async fn show(arguments: &ShowArguments, settings: &dyn ServerConfig) -> Result<()> {
    let ShowArguments { id, options } = arguments;
    let client = options.connect(settings)?;
    let (page, json) = call(&client, on_call::GET_PAGE.request(&()).with_segment(id)?).await?;

    let mut url = client.screen_url("on-call")?;
    url.query_pairs_mut().append_pair("page", id);
    options.print(&json, || render_details(&page, url.as_str(), Timestamp::now()))
}

pub(super) async fn acknowledge(arguments: &AcknowledgeArguments, settings: &dyn ServerConfig) -> Result<()> {
    let body = AcknowledgeRequest { by: arguments.change.actor.name(), duration: arguments.duration };
    let revision = arguments.revision.map(|revision| revision.to_string()).unwrap_or_default();
    let request = on_call::ACKNOWLEDGE.json_request(&body)?.param("revision", revision);

    if send_change(&arguments.change, request, settings).await? == PageState::Open {
        tracing::warn!(
            "the page has alerts that you were not notified of; list them with `tricord on-call show`, and pass its \
             revision in --revision"
        );
    }
    Ok(())
}

/// Reopens or resolves a page.
pub(super) async fn change(
    arguments: &ChangeArguments,
    endpoint: &'static Endpoint<(), OnCallPage, PageChangeRequest>,
    settings: &dyn ServerConfig,
) -> Result<()> {
    let body = PageChangeRequest { by: arguments.actor.name() };
    send_change(arguments, endpoint.json_request(&body)?, settings).await?;
    Ok(())
}

/// Applies `request` to a page, and prints and returns its new state.
async fn send_change(
    arguments: &ChangeArguments,
    request: ApiRequest<OnCallPage>,
    settings: &dyn ServerConfig,
) -> Result<PageState> {
    let ChangeArguments { id, options, .. } = arguments;
    let (page, json) = call(&options.connect(settings)?, request.with_segment(id)?).await?;

    let state = describe_state(&page, Timestamp::now());
    options.print(&json, || format!("Page {id} is {state}: {}\n", escape_control_chars(&page.title)))?;
    Ok(page.state)
}

/// Formats the labels of a response as one line that is safe to print.
pub(super) fn render_labels(labels: &LabelSet) -> String {
    escape_control_chars(&format_labels(labels))
}

fn render_row(page: &OnCallPage, now: Timestamp) -> Vec<String> {
    vec![
        escape_control_chars(&page.id),
        variant_name(&page.state) + if page.is_muted { " (muted)" } else { "" },
        escape_optional(&page.severity),
        format_relative(&page.opened_at, now),
        format_relative(page.next_escalation_at.as_deref().unwrap_or_default(), now),
        escape_optional(&page.acknowledged_by),
        page.alert_count.to_string(),
        escape_control_chars(&page.title),
    ]
}

/// Formats a time as `2026-01-05T08:00:00Z (5m ago)`. An empty time stays empty.
fn describe_time(time: &str, now: Timestamp) -> String {
    if time.is_empty() {
        String::new()
    } else {
        format!("{} ({})", format_utc(time), format_relative(time, now))
    }
}

fn describe_state(page: &OnCallPage, now: Timestamp) -> String {
    let (actor, preposition, time) = match page.state {
        PageState::Acknowledged => (&page.acknowledged_by, "until", &page.acknowledged_until),
        PageState::Resolved => (&page.resolved_by, "since", &page.resolved_at),
        PageState::Open => return variant_name(&page.state),
    };

    let actor = actor.as_ref().map(|name| format!(" by {}", escape_control_chars(name))).unwrap_or_default();
    let time = describe_time(time.as_deref().unwrap_or_default(), now);
    format!("{}{actor} {preposition} {time}", page.state.as_str())
}

fn render_details(page: &OnCallPage, url: &str, now: Timestamp) -> String {
    let describe_target = |target: &PageRecipient| match &target.person {
        Some(person) => {
            format!("{} ({})", escape_control_chars(person), escape_control_chars(&target.receiver))
        }
        None => escape_control_chars(&target.receiver),
    };
    let notified: Vec<String> = page.notified.iter().map(describe_target).collect();
    let muted = if page.is_muted { ", muted" } else { "" };
    let fields = [
        ("Title:", escape_control_chars(&page.title)),
        ("State:", describe_state(page, now) + muted),
        ("Severity:", escape_optional(&page.severity)),
        ("Opened:", describe_time(&page.opened_at, now)),
        ("Revision:", page.revision.map(|revision| revision.to_string()).unwrap_or_default()),
        ("Source:", variant_name(&page.source)),
        ("Receiver:", escape_control_chars(&page.receiver)),
        ("Chain:", escape_control_chars(&page.chain)),
        ("Steps run:", page.step.to_string()),
        ("Escalates:", describe_time(page.next_escalation_at.as_deref().unwrap_or_default(), now)),
        ("Notified:", notified.join(", ")),
        ("Group:", render_labels(&page.labels)),
        ("URL:", url.to_owned()),
    ];
    let mut out = String::new();
    for (name, value) in fields.iter().filter(|(_, value)| !value.is_empty()) {
        out.push_str(&format!("{name:11}{value}\n"));
    }
    for alert in page.alerts.iter().flatten() {
        out.push_str(&format!("\n{} {}\n", variant_name(&alert.status), render_labels(&alert.labels)));
        out.push_str(&format!("  started: {}\n", describe_time(&alert.starts_at, now)));
        for (name, value) in &alert.annotations {
            let lines: Vec<String> = value.lines().map(escape_control_chars).collect();
            out.push_str(&format!("  {}: {}\n", escape_control_chars(name), lines.join("\n    ")));
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn alert_text_cannot_control_the_terminal() {
        let unsafe_text = "a\u{1b}[2J\u{9b}\r\u{7}";
        let map = json!({ unsafe_text: unsafe_text });
        let page = json!({
            "id": unsafe_text, "state": "acknowledged", "title": unsafe_text, "severity": unsafe_text,
            "acknowledged_by": unsafe_text, "acknowledged_until": "2026-01-05T12:00:00Z", "labels": map,
            "notified": [{"receiver": unsafe_text, "person": unsafe_text}], "alert_count": 1,
            "source": "group", "chain": unsafe_text, "receiver": unsafe_text, "common_labels": map,
            "alertnames": [], "opened_at": unsafe_text, "step": 0, "is_muted": false,
            "alerts": [{
                "status": "firing", "labels": map, "annotations": map, "starts_at": unsafe_text,
                "generator_url": unsafe_text,
            }],
        });
        let page: OnCallPage = serde_json::from_slice(page.to_string().as_bytes()).unwrap();
        let now: Timestamp = "2026-01-05T08:00:00Z".parse().unwrap();
        let out = render_details(&page, "", now) + render_row(&page, now).concat().as_str();
        assert!(
            out.contains("Title:     a\\u001b[2J") && out.contains("until 2026-01-05T12:00:00Z (in 4h)"),
            "{out}"
        );
        assert!(!out.contains(|character: char| character.is_control() && character != '\n'), "{out:?}");
    }
}
