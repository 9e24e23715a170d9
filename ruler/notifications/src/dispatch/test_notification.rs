//! Sends a test notification. It bypasses the routes and the outbox, so that the caller sees the result.

use std::time::Duration;

use futures::future::join_all;
use tricord_alert_routing::{LabelSet, format_labels};
use tricord_api::types::on_call::ReceiverTestResult;
use tricord_receivers::{Integration, Notification, NotifiedAlert};

use super::notification::alertmanager_url;
use crate::error::Error;
use crate::history::{EventKind, HistoryEvent};
use crate::operations::outbox::record_health;
use crate::state::Destination;
use crate::tenant::TenantHandle;

/// The caller waits for a test, so it ends sooner than the timeout of a webhook or mail server.
const TEST_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Clone)]
struct TestOutcome {
    result: ReceiverTestResult,
    /// False if the rate limit prevented the test, which is no evidence of the integration's health.
    was_attempted: bool,
}

/// Sends a test to each integration of `receivers`, and records the results in the history and as their health.
pub(crate) async fn send_test(
    handle: &TenantHandle,
    receivers: &[String],
    actor: &str,
) -> Result<Vec<ReceiverTestResult>, Error> {
    crate::operations::check_author(actor, "")?;
    let (config, mut sends) = (handle.config(), Vec::new());
    for name in receivers {
        let receiver = config.alertmanager.receivers.get(name);
        let receiver = receiver
            .ok_or_else(|| Error::NotFound(format!("receiver {name:?} is not in the configuration")))?;
        sends.extend(
            receiver
                .integrations
                .iter()
                .map(|integration| send_to_integration(handle, name, integration, actor)),
        );
    }
    if sends.is_empty() {
        return Err(Error::Invalid(
            "the receiver has no integrations, so there is nothing to test".to_owned(),
        ));
    }
    let outcomes = join_all(sends).await;
    let (recorded, actor) = (outcomes.clone(), actor.to_owned());
    let record = handle.update(move |transaction| {
        for TestOutcome { result, was_attempted } in recorded.iter().cloned() {
            let ReceiverTestResult { receiver, integration, error } = result;
            if was_attempted {
                let destination =
                    Destination::Integration { receiver: receiver.clone(), name: integration.clone() };
                record_health(transaction, destination, error.clone());
            }

            let (actor, message) = (actor.clone(), error.unwrap_or_default());
            transaction.record(HistoryEvent {
                receiver,
                integration,
                actor,
                message,
                ..HistoryEvent::new(EventKind::TestSent)
            });
        }
        Ok(())
    });
    // The results matter more than their history, and the replicator has logged the failure.
    let _ = record.await;
    Ok(outcomes.into_iter().map(|outcome| outcome.result).collect())
}

async fn send_to_integration(
    handle: &TenantHandle,
    receiver: &str,
    integration: &Integration,
    actor: &str,
) -> TestOutcome {
    let labels = LabelSet::from([("alertname".to_owned(), "TricordTest".to_owned())]);
    let sender = if actor.is_empty() { String::new() } else { format!(" from {actor}") };
    let alert = NotifiedAlert {
        labels: labels.clone(),
        annotations: LabelSet::from([(
            "summary".to_owned(),
            format!("This is a test notification{sender}. No action is needed."),
        )]),
        starts_at_ms: tricord_runtime::now_ms(),
        ..NotifiedAlert::default()
    };
    let key = uuid::Uuid::new_v4().simple().to_string();
    let notification = Notification {
        // Each test is its own group, because PagerDuty would otherwise add it to an earlier incident.
        group_key: format!("{{}}/{{test=\"{key}\"}}:{}", format_labels(&labels)),
        key,
        receiver: receiver.to_owned(),
        group_labels: labels,
        alerts: vec![alert],
        external_url: alertmanager_url(handle),
        ..Notification::default()
    };
    let permit = integration.try_acquire();
    let error = match permit {
        Ok(_) => match tokio::time::timeout(TEST_TIMEOUT, integration.send(&notification)).await {
            Ok(result) => result.err().map(|error| error.message),
            Err(_) => Some(format!("timeout after {TEST_TIMEOUT:?}, which is the limit for a test")),
        },
        Err(wait) => {
            Some(format!("the destination's rate limit is reached; retry in {} seconds", wait.as_secs() + 1))
        }
    };
    let result = ReceiverTestResult {
        receiver: receiver.to_owned(),
        integration: integration.name().to_owned(),
        error,
    };
    TestOutcome { result, was_attempted: permit.is_ok() }
}
