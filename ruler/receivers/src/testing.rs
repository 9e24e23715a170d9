//! Fixtures and a mock HTTP server for the tests of the integrations.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use axum::Router;
use axum::extract::Query;
use axum::http::{HeaderMap, Method, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::net::TcpListener;
use tricord_alert_routing::LabelSet;
use tricord_http_client::redact_value;

use crate::{IncidentContext, Integration, Notification, NotifiedAlert, PageDetails, Receiver, Templates};

pub(crate) const ACKNOWLEDGE_URL: &str = "https://tricord.example.com/on-call/acknowledge?token=signed";
/// A template that passes validation and fails when it runs.
pub(crate) const FAILING_TEMPLATE: &str = "{{ index .Alerts 99 }}";
/// Alert text with the mentions and links of every destination.
pub(crate) const MARKUP: &str = "<!channel> <@all> <at user_id=\"all\">x</at> \
    [a](http://example.net) <a href=\"http://example.net\">a</a>";

pub(crate) fn labels(pairs: &[(&str, &str)]) -> LabelSet {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

/// Returns a notification with one firing alert, whose annotation `summary` is `summary`.
pub(crate) fn notification(summary: &str) -> Notification {
    Notification {
        key: "0123abcd".to_owned(),
        receiver: "team".to_owned(),
        group_key: r#"{}:{alertname="Down"}"#.to_owned(),
        group_labels: labels(&[("alertname", "Down")]),
        alerts: vec![NotifiedAlert {
            labels: labels(&[("alertname", "Down"), ("instance", "db-1")]),
            annotations: labels(&[("summary", summary)]),
            ..NotifiedAlert::default()
        }],
        external_url: "https://tricord.example.com/alertmanager".to_owned(),
        ..Notification::default()
    }
}

/// Like [`notification`], with a page and every field of the context.
pub(crate) fn page(summary: &str) -> Notification {
    Notification {
        context: IncidentContext {
            service: "checkout".to_owned(),
            cause: "payments".to_owned(),
            evidence: "errors began there".to_owned(),
            recent_changes: "deployed v2\nscaled down".to_owned(),
            owner: "team-pay".to_owned(),
            runbook_url: "https://example.com/runbook".to_owned(),
            investigate_url: "https://tricord.example.com/ui/investigate".to_owned(),
        },
        page: Some(PageDetails {
            id: "p1".to_owned(),
            chain: "default".to_owned(),
            step: 1,
            person: None,
            url: "https://tricord.example.com/ui/on-call?page=p1".to_owned(),
            acknowledge_url: ACKNOWLEDGE_URL.to_owned(),
            incident_key: None,
        }),
        ..notification(summary)
    }
}

/// Asserts that `text` has the context and the acknowledgement link of [`page`].
#[track_caller]
pub(crate) fn assert_has_context(text: &str) {
    let fields = ["checkout", "payments", "errors began there", "deployed v2", "scaled down", "team-pay"];
    for expected in fields.into_iter().chain(["example.com/runbook", "/ui/investigate", ACKNOWLEDGE_URL]) {
        assert!(text.contains(expected), "no {expected:?} in {text}");
    }
}

/// Returns `count` pages whose acknowledgement links end with their index and a period.
pub(crate) fn numbered_pages(count: usize) -> Vec<Notification> {
    let numbered = |index| {
        let mut notification = page("down");
        notification.key = format!("{index:x}");
        notification.group_labels = labels(&[("alertname", &format!("磁盘{index}"))]);
        notification.page.as_mut().unwrap().acknowledge_url = format!("{ACKNOWLEDGE_URL}{:0200}-{index}.", 0);
        notification
    };
    (0..count).map(numbered).collect()
}

/// Builds a receiver from the YAML of `global` and of an element of `receivers`.
pub(crate) fn load_receiver(global: &str, receiver: &str, dir: &Path) -> Result<Receiver, String> {
    let describe = |error: tricord_yaml::Error| redact_value(&error.to_string());
    let global = tricord_yaml::from_str(global).map_err(describe)?;
    let config = tricord_yaml::from_str(receiver).map_err(describe)?;
    Receiver::new(config, &global, &Arc::new(Templates::new(&[]).map_err(|error| error.0)?), dir)
        .map_err(|error| format!("{}: {}", error.path.join("."), error.message))
}

/// Builds an integration of `kind` from the entries of a YAML flow map.
pub(crate) fn integration(kind: &str, settings: &str) -> Arc<Integration> {
    let receiver = format!("{{name: team, {kind}_configs: [{{{settings}}}]}}");
    load_receiver("", &receiver, Path::new("")).unwrap().integrations.remove(0)
}

#[derive(Clone)]
pub(crate) struct RecordedRequest {
    pub(crate) method: Method,
    pub(crate) uri: Uri,
    pub(crate) query: BTreeMap<String, String>,
    pub(crate) headers: HeaderMap,
    pub(crate) text: String,
    pub(crate) json: Value,
}

/// An HTTP server on the loopback interface that records its requests.
pub(crate) struct MockServer {
    pub(crate) url: String,
    requests: Arc<Mutex<Vec<RecordedRequest>>>,
}

impl MockServer {
    pub(crate) async fn start<R: IntoResponse>(
        respond: impl Fn(&RecordedRequest) -> R + Clone + Send + Sync + 'static,
    ) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server =
            Self { url: format!("http://{}", listener.local_addr().unwrap()), requests: Arc::default() };
        let requests = Arc::clone(&server.requests);
        let handler = move |method: Method, uri: Uri, Query(query), headers: HeaderMap, text: String| async move {
            let json = if method == Method::GET { Value::Null } else { serde_json::from_str(&text).unwrap() };
            let request = RecordedRequest { method, uri, query, headers, json, text };
            let response: Response = respond(&request).into_response();
            requests.lock().push(request);
            response
        };
        tokio::spawn(async move { axum::serve(listener, Router::new().fallback(handler)).await });
        server
    }

    /// Starts a server that always responds with `status` and `body`.
    pub(crate) async fn fixed(status: u16, body: &'static str) -> Self {
        Self::start(move |_| (StatusCode::from_u16(status).unwrap(), body)).await
    }

    pub(crate) fn requests(&self) -> Vec<RecordedRequest> {
        self.requests.lock().clone()
    }

    pub(crate) fn last(&self) -> RecordedRequest {
        self.requests().pop().unwrap()
    }
}
