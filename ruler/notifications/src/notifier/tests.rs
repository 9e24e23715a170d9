//! Tests of the background tasks, with an in-memory store and a real HTTP receiver.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU16, Ordering};

use axum::http::{HeaderMap, StatusCode};
use axum::routing::post;
use axum::{Json, Router};
use serde_json::Value;

use super::*;
use crate::testing::{SharedData, TestProcess, parse_config};

/// Records the idempotency key, the body and the status of each request.
#[derive(Default)]
struct MockReceiver {
    status: AtomicU16,
    requests: Mutex<Vec<(String, Value, u16)>>,
}

impl MockReceiver {
    /// Returns the receiver, and a function that returns a configuration for it.
    async fn start(status: u16) -> (Arc<Self>, impl Fn() -> TenantConfig) {
        let receiver = Arc::new(Self { status: status.into(), ..Self::default() });
        let shared = Arc::clone(&receiver);
        let handler = move |headers: HeaderMap, Json(body): Json<Value>| async move {
            let (key, status) =
                (headers["idempotency-key"].to_str().unwrap(), shared.status.load(Ordering::SeqCst));
            shared.requests.lock().push((key.to_owned(), body, status));
            StatusCode::from_u16(status).unwrap()
        };
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let config = format!(
            "route: {{receiver: team, group_by: [alertname], group_wait: 0s, group_interval: 100ms}}\n\
             receivers: [{{name: team, webhook_configs: [{{url: 'http://{}/'}}]}}]",
            listener.local_addr().unwrap()
        );
        tokio::spawn(async move { axum::serve(listener, Router::new().route("/", post(handler))).await });
        (receiver, move || parse_config(&config, ""))
    }

    /// Returns the alert name and the status of each accepted notification.
    fn accepted(&self) -> Vec<String> {
        let requests = self.requests.lock();
        let bodies = requests.iter().filter(|(.., status)| *status == 200).map(|(_, body, _)| body);
        bodies
            .map(|body| format!("{} {}", body["groupLabels"]["alertname"], body["status"]).replace('"', ""))
            .collect()
    }
}

async fn wait_until(mut condition: impl FnMut() -> bool) {
    let poll = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), poll).await.unwrap();
}

fn alert(name: &str, ends_at_ms: Option<i64>) -> IncomingAlert {
    IncomingAlert {
        labels: [("alertname".to_owned(), name.to_owned())].into(),
        ends_at_ms,
        ..IncomingAlert::default()
    }
}

fn handle(notifier: &Notifier) -> Arc<TenantHandle> {
    notifier.tenant(&Tenant::default()).unwrap()
}

#[tokio::test]
async fn successor_sends_the_outbox_in_order_with_the_same_keys() {
    let ((receiver, config), data) = (MockReceiver::start(500).await, Arc::new(SharedData::default()));
    let (first, first_process) = TestProcess::start(&data, true, config());
    let (second, second_process) = TestProcess::start(&data, false, config());
    second.enqueue_alerts(&Tenant::default(), vec![alert("Down", None)]);
    wait_until(|| !receiver.requests.lock().is_empty()).await;
    second.enqueue_alerts(&Tenant::default(), vec![alert("Down", Some(tricord_runtime::now_ms()))]);
    let view = handle(&first).subscribe();
    wait_until(|| view.borrow().0.deliveries.count() == 2).await;
    first_process.has_lease.store(false, Ordering::SeqCst);
    second_process.has_lease.store(true, Ordering::SeqCst);
    receiver.status.store(200, Ordering::SeqCst);
    wait_until(|| receiver.accepted().len() == 2).await;
    assert_eq!(receiver.accepted(), ["Down firing", "Down resolved"]);
    assert_eq!(receiver.requests.lock().iter().map(|(key, ..)| key).collect::<BTreeSet<_>>().len(), 2);
    let view = handle(&second).subscribe();
    wait_until(|| view.borrow().0.deliveries.count() + view.borrow().0.history.count() == 0).await;
}

#[tokio::test]
async fn late_retry_has_no_quotes() {
    let ((receiver, config), data) = (MockReceiver::start(500).await, Arc::new(SharedData::default()));
    let (notifier, _process) = TestProcess::start(&data, true, config());
    let annotations = [("log_lines".to_owned(), "secret".to_owned())].into();
    notifier.enqueue_alerts(&Tenant::default(), vec![IncomingAlert { annotations, ..alert("Down", None) }]);
    let has_request = |has_quote: bool| {
        receiver.requests.lock().iter().any(|(_, body, _)| body.to_string().contains("secret") == has_quote)
    };
    wait_until(|| has_request(true)).await;
    assert!(!has_request(false));

    let tenant = handle(&notifier);
    let backdate = tenant.update(|transaction| {
        let mut delivery =
            crate::state::Delivery::clone(transaction.state.deliveries.values().next().unwrap());
        delivery.created_ms -= 91_000;
        transaction.state.deliveries.put(&delivery.id(), delivery);
        Ok(())
    });
    backdate.await.unwrap();
    wait_until(|| has_request(false)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_changes_of_one_record_are_not_lost() {
    let ((_receiver, config), data) = (MockReceiver::start(200).await, Arc::new(SharedData::default()));
    let notifiers = [0, 1].map(|_| TestProcess::start(&data, false, config()).0);
    let append = |index: i64| {
        let handle = handle(&notifiers[index as usize % 2]);
        tokio::spawn(async move {
            let run = crate::state::HookRun { time_ms: index, group_id: String::new(), is_dry_run: false };
            let update = handle.update(move |transaction| {
                let runs = transaction
                    .state
                    .hook_runs
                    .get("shared")
                    .map(|runs| Vec::clone(runs))
                    .unwrap_or_default();
                transaction.state.hook_runs.put("shared", [runs, vec![run.clone()]].concat());
                Ok(())
            });
            update.await.unwrap();
        })
    };
    futures::future::try_join_all((0..100).map(append)).await.unwrap();
    assert_eq!(handle(&notifiers[0]).read().await.unwrap().state.hook_runs.get("shared").unwrap().len(), 100);
}

#[tokio::test]
async fn last_holder_notifies_from_memory_and_commits_after_the_outage() {
    let ((receiver, config), data) = (MockReceiver::start(200).await, Arc::new(SharedData::default()));
    let (notifier, process) = TestProcess::start(&data, true, config());
    wait_until(|| handle(&notifier).may_send()).await;
    data.is_unavailable.store(true, Ordering::SeqCst);
    process.has_lease.store(false, Ordering::SeqCst);
    notifier.enqueue_alerts(&Tenant::default(), vec![alert("Down", None)]);
    wait_until(|| receiver.accepted() == ["Down firing"]).await;
    let error = handle(&notifier).put_alerts([alert("Other", None)].into()).await.unwrap_err();
    assert!(error.to_string().contains("not durable"), "{error}");
    data.is_unavailable.store(false, Ordering::SeqCst);
    let (successor, _process) = TestProcess::start(&data, true, config());
    let view = handle(&successor).subscribe();
    wait_until(|| view.borrow().0.alerts.count() == 1).await;
    assert!(!handle(&notifier).may_send());
}

#[tokio::test]
async fn each_step_opens_an_incident_in_every_paging_service_and_the_end_closes_all() {
    // The number of opened incidents, and the keys of the open ones. Like the services, the mock ignores known keys.
    let incidents = Arc::new(Mutex::new((0, BTreeSet::new())));
    let shared = Arc::clone(&incidents);
    let handler = move |uri: axum::http::Uri, Json(body): Json<Value>| async move {
        let path: Vec<&str> = uri.path().split('/').collect();
        let in_body = ["dedup_key", "entity_id", "alias"].into_iter().find_map(|name| body[name].as_str());
        let key = format!("{} {}", path[1], in_body.unwrap_or_else(|| path[4]));
        let is_closed =
            in_body.is_none() || body["event_action"] == "resolve" || body["message_type"] == "RECOVERY";

        let mut incidents = shared.lock();
        if is_closed {
            incidents.1.remove(&key);
        } else if incidents.1.insert(key) {
            incidents.0 += 1;
        }
        StatusCode::ACCEPTED
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move { axum::serve(listener, Router::new().fallback(handler)).await });

    let alertmanager = format!(
        "
route: {{receiver: pager, group_wait: 0s}}
receivers:
  - name: pager
  - name: account
    pagerduty_configs: [{{url: '{url}/pagerduty', routing_key: key}}]
    opsgenie_configs: [{{api_url: '{url}/opsgenie/', api_key: key}}]
    victorops_configs: [{{api_url: '{url}/victorops/', api_key: key, routing_key: team}}]
"
    );
    let on_call = "
people: {first: {receivers: [account]}, second: {receivers: [account]}}
escalation_chains:
  default:
    receivers: [pager]
    steps: [{people: [first, second], wait: 100ms}, {people: [first], wait: 1h}]
    fallback_receiver: account
";
    let (notifier, _process) =
        TestProcess::start(&Arc::default(), true, parse_config(&alertmanager, on_call));
    let labels = [("alertname".to_owned(), "Down".to_owned())].into();
    let firing = IncomingAlert { labels, starts_at_ms: Some(now_ms() - 1000), ..IncomingAlert::default() };
    let has_counts = |opened: usize, open: usize| {
        let incidents = incidents.lock();
        incidents.0 == opened && incidents.1.len() == open
    };

    notifier.enqueue_alerts(&Tenant::default(), vec![firing.clone()]);
    wait_until(|| has_counts(9, 6)).await;

    notifier.enqueue_alerts(&Tenant::default(), vec![IncomingAlert { ends_at_ms: Some(now_ms()), ..firing }]);
    wait_until(|| has_counts(9, 0)).await;

    // The incidents of the page in the new group replace those of the old one.
    notifier.enqueue_alerts(&Tenant::default(), vec![alert("Down", None)]);
    wait_until(|| has_counts(18, 6)).await;
    let regrouped = alertmanager.replace("0s}", "0s, group_by: [alertname]}");
    notifier.set_config(&Tenant::default(), parse_config(&regrouped, on_call));
    wait_until(|| has_counts(27, 6)).await;
}
