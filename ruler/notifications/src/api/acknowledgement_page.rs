//! The HTML page behind the acknowledgement link of a notification. Its signed token replaces credentials.
//!
//! Mail scanners and chat previews open links, so GET only shows a button, and POST acknowledges.

use std::sync::{Arc, LazyLock};

use axum::extract::OriginalUri;
use axum::http::{StatusCode, Uri, header};
use axum::response::{Html, IntoResponse, Response};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use sha2::{Digest as _, Sha256};
use tricord_api::ApiError;
use tricord_api::routes::on_call::SHOW_LINK;
use tricord_auth::audit_detail;
use tricord_template::escape::escape_html;

use super::context::RequestContext;
use super::response::screen_url;
use crate::acknowledgement_link::{AcknowledgementLink, LinkRejection};
use crate::error::Error;
use crate::operations::pages;
use crate::state::{EscalationStage, Page, TenantState};
use crate::tenant::TenantHandle;

const STYLE: &str = include_str!("acknowledgement_page/style.css");

static CONTENT_SECURITY_POLICY: LazyLock<String> = LazyLock::new(|| {
    format!(
        "default-src 'none'; style-src 'sha256-{}'; form-action 'self'; \
         base-uri 'none'; frame-ancestors 'none'",
        STANDARD.encode(Sha256::digest(STYLE))
    )
});

/// What a valid link found or did.
enum LinkOutcome {
    Open,
    /// With a description of the acknowledgement.
    Acknowledged(String),
    AlreadyAcknowledged(String),
    /// The page is active, but only with alerts that the link's notification did not list.
    Outdated,
    Resolved,
    Failed(Error),
}

pub(super) async fn show(context: RequestContext, OriginalUri(uri): OriginalUri) -> Response {
    let (link, handle) = match verify(&context) {
        Ok(verified) => verified,
        Err(rejection) => return render_rejection(rejection, &uri),
    };
    let found = handle.read().await.map(|snapshot| find_page(&snapshot.state, &link, snapshot.now_ms));
    render_outcome(&link, found, &uri)
}

pub(super) async fn acknowledge(context: RequestContext, OriginalUri(uri): OriginalUri) -> Response {
    let (link, handle) = match verify(&context) {
        Ok(verified) => verified,
        Err(rejection) => return render_rejection(rejection, &uri),
    };
    audit_detail("tenant", link.tenant.as_str());
    audit_detail("page", &link.page);
    audit_detail("person", &link.person);

    let used = link.clone();
    let result =
        handle.update(move |transaction| match find_page(&transaction.state, &used, transaction.now_ms) {
            (title, LinkOutcome::Open) => {
                let page = pages::acknowledge(transaction, &used.page, &used.person, used.revision, None)?;
                Ok((title, describe(&page, &used).map_or(LinkOutcome::Outdated, LinkOutcome::Acknowledged)))
            }
            unchanged => Ok(unchanged),
        });
    render_outcome(&link, result.await, &uri)
}

/// Checks the token. The tenant comes only from the token, never from the request's headers.
fn verify(context: &RequestContext) -> Result<(AcknowledgementLink, Arc<TenantHandle>), LinkRejection> {
    let (params, _) = context.parse_params(&SHOW_LINK).map_err(|_| LinkRejection::Invalid)?;
    let notifier = &context.state.notifier;
    let link = AcknowledgementLink::verify(
        &params.token,
        |tenant| notifier.tenant(tenant)?.config().on_call.link_secret.clone(),
        tricord_runtime::now_ms(),
    )?;
    let handle = notifier.tenant(&link.tenant).ok_or(LinkRejection::Invalid)?;
    Ok((link, handle))
}

/// Returns the title of a link's page, and the state of the link's alerts. Only resolved pages are ever deleted.
fn find_page(state: &TenantState, link: &AcknowledgementLink, now_ms: i64) -> (String, LinkOutcome) {
    let Some(page) = state.page(&link.page) else { return (String::new(), LinkOutcome::Resolved) };
    let title = page.summary.title.clone();
    if page.resolution.is_some() {
        return (title, LinkOutcome::Resolved);
    }

    let page = page.to_tracked();
    let revision = page.progress.seen_revision(&link.person, link.revision);
    if page.progress.escalations_up_to(revision).any(|escalation| !escalation.is_acknowledged_at(now_ms)) {
        return (title, LinkOutcome::Open);
    }
    (title, describe(&page, link).map_or(LinkOutcome::Outdated, LinkOutcome::AlreadyAcknowledged))
}

fn render_rejection(rejection: LinkRejection, uri: &Uri) -> Response {
    let (status, heading, reason) = match rejection {
        LinkRejection::Invalid => {
            (StatusCode::FORBIDDEN, "Invalid link", "This link is incomplete or no longer valid.")
        }
        LinkRejection::Expired => (StatusCode::GONE, "Link expired", "This link has expired."),
    };
    let message =
        format!("{reason} Use the link in a newer notification, or acknowledge the page in Tricord.");
    PageView { status, heading, title: "", message: &message, has_button: false, url: &screen_url(uri, None) }
        .render()
}

fn render_outcome(
    link: &AcknowledgementLink,
    result: Result<(String, LinkOutcome), Error>,
    uri: &Uri,
) -> Response {
    let (title, outcome) = result.unwrap_or_else(|error| (String::new(), LinkOutcome::Failed(error)));
    let (heading, message) = match &outcome {
        LinkOutcome::Open => {
            ("Acknowledge page", format!("Acknowledge this page as {} to stop its escalation.", link.person))
        }
        LinkOutcome::Acknowledged(description) => ("Page acknowledged", description.clone()),
        LinkOutcome::AlreadyAcknowledged(description) => ("Page already acknowledged", description.clone()),
        LinkOutcome::Outdated => (
            "Not acknowledged",
            "This page now has other alerts. Use the link in a newer notification, or acknowledge the page in Tricord."
                .to_owned(),
        ),
        LinkOutcome::Resolved => {
            ("Page resolved", "This page is resolved and needs no acknowledgement.".to_owned())
        }
        LinkOutcome::Failed(error) if error.retryable() => {
            // The error may name internal addresses, and the client is not authenticated.
            (
                "Not acknowledged",
                "Tricord is temporarily unavailable, so this page may still escalate. Try again.".to_owned(),
            )
        }
        LinkOutcome::Failed(error) => {
            ("Not acknowledged", format!("This page cannot be acknowledged: {error}."))
        }
    };
    let status = match &outcome {
        LinkOutcome::Failed(error) => ApiError::from(error.clone()).status,
        _ => StatusCode::OK,
    };
    let has_button = matches!(outcome, LinkOutcome::Open | LinkOutcome::Failed(_));
    // Page IDs and tenant names have no characters that are special in a query.
    let url = screen_url(uri, Some(&format!("page={}&tenant={}", link.page, link.tenant)));
    PageView { status, heading, title: &title, message: &message, has_button, url: &url }.render()
}

/// Describes the acknowledgement of a link's alerts that expires first.
fn describe(page: &Page, link: &AcknowledgementLink) -> Option<String> {
    let revision = page.progress.seen_revision(&link.person, link.revision);
    let escalation = page.progress.escalations_up_to(revision).min_by_key(|escalation| escalation.due_ms)?;
    let EscalationStage::Acknowledged(name) = &escalation.stage else { return None };

    let until = Timestamp::from_millisecond(escalation.due_ms).unwrap_or(Timestamp::MAX);
    let by = if name.is_empty() { String::new() } else { format!(" by {name}") };
    let others = match page.acknowledgement {
        Some(_) => "",
        None => " The page also has alerts that this notification did not list, which keep escalating.",
    };
    Some(format!(
        "Acknowledged{by}. Escalation resumes at {} unless the page is resolved.{others}",
        until.strftime("%Y-%m-%d %H:%M UTC")
    ))
}

/// The content of a response, as plain text.
struct PageView<'a> {
    status: StatusCode,
    heading: &'a str,
    /// The title of the page, or an empty string.
    title: &'a str,
    message: &'a str,
    has_button: bool,
    /// The link to the web UI.
    url: &'a str,
}

impl PageView<'_> {
    fn render(&self) -> Response {
        let [heading, title, message, url] = [self.heading, self.title, self.message, self.url]
            .map(|text| String::from_utf8_lossy(&escape_html(text.as_bytes())).into_owned());
        let quote = if title.is_empty() { title } else { format!("<blockquote>{title}</blockquote>") };
        // A form without an action posts to the page's own URL, including the token and any path prefix.
        let form =
            if self.has_button { r#"<form method="post"><button>Acknowledge</button></form>"# } else { "" };
        let html = format!(
            r#"<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta name="robots" content="noindex">
<title>{heading} · Tricord</title>
<style>{STYLE}</style>
</head>
<body>
<main>
<h1>{heading}</h1>
{quote}
<p>{message}</p>
{form}
<p><a href="{url}">Open in Tricord</a></p>
</main>
</body>
</html>
"#
        );
        let headers = [
            (header::CONTENT_SECURITY_POLICY, CONTENT_SECURITY_POLICY.as_str()),
            (header::REFERRER_POLICY, "no-referrer"),
        ];
        (self.status, headers, Html(html)).into_response()
    }
}
