//! `pagerduty_configs`: triggers and resolves incidents with the Events API v2, or v1 for a `service_key`.

mod config;
#[cfg(test)]
mod tests;

use std::slice;
use std::sync::Arc;

use reqwest::StatusCode;
use serde_json::{Value, json};
use tricord_http_client::{InlineOrFile, Secret};

pub(crate) use self::config::PagerDutyConfig;
use self::config::{ImageConfig, LinkConfig};
use crate::endpoint::{API_TIMEOUT, JsonRequest, WebhookEndpoint};
use crate::error::{DeliveryError, ReplyScrubber};
use crate::global::{ConfigScope, validate_timeout};
use crate::notification::Notification;
use crate::rate_limit::{RateLimiter, RateWindow};
use crate::render::{NotificationRenderer, built_in_title};
use crate::template::{Escaping, Templates};
use crate::text::{largest_fitting, link_target, map_strings, truncate, without_empty_fields};

const DEFAULT_ORIGIN: &str = "https://events.pagerduty.com";
const V1_PATH: &str = "/generic/2010-04-15/create_event.json";
const V2_PATH: &str = "/v2/enqueue";
const RATE_WINDOWS: &[RateWindow] = &[RateWindow::new(120, 60)];
const MAX_EVENT_BYTES: usize = 512_000;
/// The limit of the summary, which is applied to the other short fields too.
const MAX_FIELD_BYTES: usize = 1_024;
const MAX_CONTEXT_BYTES: usize = 8_000;
const SEVERITIES: [&str; 4] = ["critical", "error", "warning", "info"];
const DEFAULT_DETAILS: [(&str, &str); 4] = [
    ("firing", r#"{{ template "pagerduty.default.instances" .Alerts.Firing }}"#),
    ("resolved", r#"{{ template "pagerduty.default.instances" .Alerts.Resolved }}"#),
    ("num_firing", "{{ len .Alerts.Firing }}"),
    ("num_resolved", "{{ len .Alerts.Resolved }}"),
];

/// Sends notifications to PagerDuty.
pub(crate) struct PagerDutySender {
    config: PagerDutyConfig,
    /// The template of `routing_key` or `service_key`.
    key: InlineOrFile,
    uses_v1: bool,
    endpoint: WebhookEndpoint,
    templates: Arc<Templates>,
}

impl PagerDutySender {
    pub(crate) fn new(mut config: PagerDutyConfig, scope: &ConfigScope<'_>) -> Result<Self, String> {
        let service_key = scope.secret("service_key", &config.service_key, &config.service_key_file)?;
        let routing_key = scope.secret("routing_key", &config.routing_key, &config.routing_key_file)?;
        let uses_v1 = service_key.is_some();
        let key = service_key.or(routing_key).ok_or("routing_key or service_key is required")?;
        if let InlineOrFile::Inline(Secret(key)) = &key {
            // The error could quote the key.
            scope.templates.check(key).map_err(|_| "routing_key or service_key is not a valid template")?;
        }
        let details = config.details.get_or_insert_default();
        for (name, template) in DEFAULT_DETAILS {
            details.entry(name).or_insert_with(|| template.into());
        }
        if config.source.is_empty() {
            config.source.clone_from(&config.client);
        }
        scope.check_templates(config.templates())?;
        let url = config.url.take().or_else(|| scope.global.pagerduty_url.clone());
        let mut url = url.unwrap_or_else(|| Secret(format!("{DEFAULT_ORIGIN}{V2_PATH}")));
        if uses_v1 && let Some(origin) = url.0.strip_suffix(V2_PATH) {
            url = Secret(format!("{origin}{V1_PATH}"));
        }
        let timeout = validate_timeout(config.timeout, API_TIMEOUT)?;
        let endpoint = scope.endpoint(Some(url), None, config.http_config.take(), timeout)?;
        Ok(Self { config, key, uses_v1, endpoint, templates: Arc::clone(scope.templates) })
    }

    pub(crate) fn rate_limiter(&self) -> Arc<RateLimiter> {
        RateLimiter::shared("pagerduty", &[self.endpoint.url(), &self.key], RATE_WINDOWS)
    }

    pub(crate) async fn send(&self, notification: &Notification) -> Result<(), DeliveryError> {
        let template = self.key.load().await.map_err(DeliveryError::transient)?;
        let key =
            NotificationRenderer::new(&self.templates, notification).try_render(&template, Escaping::None);
        let key =
            key.map_err(|_| DeliveryError::permanent("the template of routing_key or service_key failed"))?;
        if key.trim().is_empty() {
            let error = DeliveryError::permanent("routing_key or service_key is empty");
            return Err(DeliveryError { is_retryable: template.is_empty(), ..error });
        }
        let mut scrubber = ReplyScrubber::new(slice::from_ref(notification));
        scrubber.add(key.trim());
        let event = self.event(notification, key.trim());
        let request = JsonRequest::new(&notification.key, &event, scrubber);
        let rate_limit_status = self.uses_v1.then_some(StatusCode::FORBIDDEN);
        self.endpoint.post(JsonRequest { rate_limit_status, ..request }).await
    }

    fn event(&self, notification: &Notification, routing_key: &str) -> Value {
        let config = &self.config;
        let mut renderer = NotificationRenderer::new(&self.templates, notification);
        let payload = self.payload(&mut renderer, notification);
        let details = Value::Object(config.details.clone().unwrap_or_default());
        let details = map_strings(&details, &mut |template| renderer.body(template, Escaping::None));
        let mut field = |template: &str| renderer.field(template, Escaping::None, MAX_CONTEXT_BYTES);
        let image = |image: &ImageConfig| {
            let src = link_target(&field(&image.src))?;
            let href = link_target(&field(&image.href));
            Some(without_empty_fields(json!({"src": src, "alt": field(&image.alt), "href": href})))
        };
        let images: Vec<Value> = config.images.iter().filter_map(image).collect();
        let link = |link: &LinkConfig| {
            Some(json!({"href": link_target(&field(&link.href))?, "text": field(&link.text)}))
        };
        let mut links: Vec<Value> = config.links.iter().filter_map(link).collect();
        let (client, client_url) = (field(&config.client), link_target(&field(&config.client_url)));
        let context = renderer.finish().shortened(MAX_CONTEXT_BYTES);
        links.extend(context.links.iter().map(|link| json!({"href": link.url, "text": link.label})));
        let event = without_empty_fields(json!({
            "routing_key": routing_key,
            "dedup_key": notification.incident_key(),
            "event_action": if notification.is_firing() { "trigger" } else { "resolve" },
            "payload": without_empty_fields(payload),
            "client": client,
            "client_url": client_url,
            "images": images,
            "links": links,
        }));
        let with_details = |max_bytes: usize| {
            let mut details = map_strings(&details, &mut |text| truncate(text, max_bytes));
            for (label, value) in &context.fields {
                details[*label] = value.as_str().into();
            }
            let mut event = event.clone();
            event["payload"]["custom_details"] = details;
            if self.uses_v1 { to_v1_event(&event) } else { event }
        };
        let fits = |max_bytes| with_details(max_bytes).to_string().len() <= MAX_EVENT_BYTES;
        with_details(largest_fitting(MAX_EVENT_BYTES, fits))
    }

    /// Returns the payload without its details. PagerDuty rejects an event with an empty summary or source or
    /// an unknown severity, so these are replaced.
    fn payload(&self, renderer: &mut NotificationRenderer<'_>, notification: &Notification) -> Value {
        let config = &self.config;
        let mut summary = renderer.title(&config.description, Escaping::None, MAX_FIELD_BYTES);
        if summary.is_empty() {
            summary = truncate(&built_in_title(notification), MAX_FIELD_BYTES);
        }
        let mut field = |template: &str| renderer.field(template, Escaping::None, MAX_FIELD_BYTES);
        let (source, severity) = (field(&config.source), field(&config.severity));
        let severity = SEVERITIES.into_iter().find(|known| known.eq_ignore_ascii_case(severity.trim()));
        json!({
            "summary": summary,
            "source": if source.trim().is_empty() { "Tricord" } else { &source },
            "severity": severity.unwrap_or("error"),
            "class": field(&config.class),
            "component": field(&config.component),
            "group": field(&config.group),
        })
    }
}

/// Converts an event to the Events API v1, which has no severity, source, class, component or group.
fn to_v1_event(event: &Value) -> Value {
    let mut contexts = Vec::new();
    for (kind, list) in [("link", "links"), ("image", "images")] {
        for mut context in event[list].as_array().cloned().unwrap_or_default() {
            context["type"] = kind.into();
            contexts.push(context);
        }
    }
    without_empty_fields(json!({
        "service_key": event["routing_key"],
        "incident_key": event["dedup_key"],
        "event_type": event["event_action"],
        "description": event["payload"]["summary"],
        "details": event["payload"]["custom_details"],
        "client": event["client"],
        "client_url": event["client_url"],
        "contexts": contexts,
    }))
}
