//! Describes a tenant's receivers, people, hooks and chains, and sends test notifications.

use std::collections::{BTreeSet, HashMap};

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use tricord_alert_routing::LabelSet;
use tricord_api::types::on_call::{
    AlertRecipient, AlertRecipientList, AlertRecipientParams, EscalationChainStatus, EscalationChainStep,
    HookStatus, IntegrationStatus, OnCallPerson, OnCallStatus, ReceiverStatus, ReceiverTestReport,
    ReceiverTestRequest,
};
use tricord_api::{ApiError, Envelope};
use tricord_auth::audit_detail;
use tricord_model::HumanDuration;
use tricord_runtime::TokenRate;

use super::params::LOOKAHEAD_MS;
use super::schedules::render_gap;
use super::typed_handler::{ApiCall, ApiResult, render_state, success};
use crate::config::EscalationStep;
use crate::dispatch::send_test;
use crate::error::Error;
use crate::state::Destination;
use crate::tenant::TenantSnapshot;

/// The rate limit of test notifications, per tenant and process.
const MAX_TESTS_PER_MINUTE: f64 = 20.0;

/// A rejected test request. Its response has a `Retry-After` header if the rate limit is reached.
pub(super) struct ReceiverTestError {
    error: ApiError,
    retry_after_seconds: Option<u64>,
}

impl<E: Into<ApiError>> From<E> for ReceiverTestError {
    fn from(error: E) -> Self {
        Self { error: error.into(), retry_after_seconds: None }
    }
}

impl IntoResponse for ReceiverTestError {
    fn into_response(self) -> Response {
        let headers = self.retry_after_seconds.map(|seconds| [(header::RETRY_AFTER, seconds)]);
        (headers, self.error).into_response()
    }
}

/// Also succeeds for a tenant without a configuration, so that clients can detect the feature.
pub(super) async fn get(call: ApiCall) -> ApiResult<OnCallStatus> {
    let Some(handle) = call.context.state.notifier.tenant(&call.context.tenant()?) else {
        return success(OnCallStatus::default());
    };
    render_state(&handle, |snapshot| {
        let people = snapshot.config.on_call.people.iter();
        let people = people
            .map(|(name, person)| OnCallPerson { name: name.clone(), receivers: person.receivers.clone() });
        Ok(OnCallStatus {
            enabled: true,
            receivers: render_receivers(snapshot),
            people: people.collect(),
            hooks: render_hooks(snapshot),
            chains: render_chains(snapshot),
        })
    })
    .await
}

/// Returns the receivers that the routes select for an alert, except those that notify nobody.
pub(super) async fn find_recipients(call: ApiCall<AlertRecipientParams>) -> ApiResult<AlertRecipientList> {
    let labels: LabelSet = serde_json::from_str(&call.params.labels).map_err(|error| {
        ApiError::bad_request(format!("labels: expected a JSON object of strings: {error}"))
    })?;
    let Some(handle) = call.context.state.notifier.tenant(&call.context.tenant()?) else {
        return success(AlertRecipientList { recipients: Vec::new() });
    };

    let config = handle.config();
    let routes = config.alertmanager.routes.matching(&labels);
    let receivers: BTreeSet<&str> = routes.iter().map(|route| route.receiver.as_str()).collect();

    let recipients = receivers.into_iter().map(|receiver| AlertRecipient {
        receiver: receiver.to_owned(),
        integrations: config.integrations(receiver).iter().map(|one| one.kind().to_owned()).collect(),
        is_unavailable: config.integrations(receiver).iter().any(|one| one.is_unavailable()),
        chain: config.on_call.chain_for_receiver(receiver).map(str::to_owned),
    });
    let recipients = recipients.filter(|one| !one.integrations.is_empty() || one.chain.is_some());
    success(AlertRecipientList { recipients: recipients.collect() })
}

/// Sends a test notification to a receiver or to the receivers of a person, and responds with the results.
pub(super) async fn test_receivers(
    call: ApiCall<(), ReceiverTestRequest>,
) -> Result<Envelope<ReceiverTestReport>, ReceiverTestError> {
    let handle = call.context.tenant_handle()?;
    let request = call.body.read().await?;
    let receivers = match (request.receiver, request.person) {
        (Some(receiver), None) => vec![receiver],
        (None, Some(name)) => match handle.config().on_call.people.get(&name) {
            Some(person) => person.receivers.clone(),
            None => {
                return Err(
                    Error::NotFound(format!("person {name:?} is not in the on-call configuration")).into()
                );
            }
        },
        _ => return Err(ApiError::bad_request("set either receiver or person").into()),
    };
    audit_detail("receivers", &receivers.join(","));

    let state = &call.context.state;
    let rate = TokenRate { rate: MAX_TESTS_PER_MINUTE / 60.0, burst: MAX_TESTS_PER_MINUTE };
    if let Err(wait) = state.test_buckets.take(handle.tenant.as_str(), 1, rate, state.started.elapsed()) {
        let seconds = wait.as_secs() + 1;
        let message = format!(
            "the rate limit of {MAX_TESTS_PER_MINUTE} test notifications per minute is reached; \
             retry in {seconds} seconds"
        );
        let error = ApiError::new(StatusCode::TOO_MANY_REQUESTS, message);
        return Err(ReceiverTestError { error, retry_after_seconds: Some(seconds) });
    }

    let results = send_test(&handle, &receivers, &call.context.actor(request.by.as_deref())).await?;
    success(ReceiverTestReport { results })
}

/// Returns each integration with the number of its deliveries in the outbox, and the error of the newest one
/// that has failed.
fn render_receivers(snapshot: &TenantSnapshot) -> Vec<ReceiverStatus> {
    let mut queues: HashMap<(&str, &str), (usize, Option<&str>)> = HashMap::new();
    for delivery in snapshot.state.deliveries.values() {
        if let Destination::Integration { receiver, name } = &delivery.destination {
            let (pending, last_error) = queues.entry((receiver, name)).or_default();
            *pending += 1;
            *last_error = delivery.failure.as_ref().map(|failure| failure.message.as_str()).or(*last_error);
        }
    }
    let receivers = snapshot.config.alertmanager.receivers.iter().map(|(name, receiver)| {
        let integrations = receiver.integrations.iter().map(|integration| {
            let (pending, last_error) =
                queues.get(&(name.as_str(), integration.name())).copied().unwrap_or_default();
            IntegrationStatus {
                name: integration.name().to_owned(),
                pending,
                last_error: last_error.map(str::to_owned),
            }
        });
        ReceiverStatus { name: name.clone(), integrations: integrations.collect() }
    });
    receivers.collect()
}

fn render_hooks(snapshot: &TenantSnapshot) -> Vec<HookStatus> {
    let hooks = snapshot.config.on_call.hooks.iter().map(|(name, hook)| {
        let runs = snapshot.state.hook_runs.get(name).into_iter().flat_map(|runs| runs.iter());
        let since_ms = snapshot.now_ms - hook.max_runs_period_ms;
        let count = runs.filter(|run| run.is_dry_run == hook.dry_run && run.time_ms > since_ms).count();
        HookStatus { name: name.clone(), dry_run: hook.dry_run, max_runs: hook.max_runs, recent_runs: count }
    });
    hooks.collect()
}

fn render_chains(snapshot: &TenantSnapshot) -> Vec<EscalationChainStatus> {
    let (config, overrides) = (&snapshot.config.on_call, snapshot.state.all_overrides());
    let chains = config.chains.iter().map(|(name, chain)| {
        let gaps = config.chain_gaps(chain, &overrides, snapshot.now_ms..snapshot.now_ms + LOOKAHEAD_MS);
        EscalationChainStatus {
            name: name.clone(),
            receivers: chain.receivers.clone(),
            repeat: chain.repeat,
            fallback_receiver: chain.fallback_receiver.clone(),
            steps: chain.steps.iter().map(render_step).collect(),
            gaps: gaps.into_iter().map(render_gap).collect(),
        }
    });
    chains.collect()
}

fn render_step(step: &EscalationStep) -> EscalationChainStep {
    EscalationChainStep {
        hook: step.hook.clone(),
        schedules: step.schedules.clone(),
        people: step.people.clone(),
        receivers: step.receivers.clone(),
        wait: HumanDuration::from_millis(step.wait_ms.unsigned_abs()),
    }
}
