//! Describes a tenant's receivers, people, hooks and chains, and sends test notifications.

use std::collections::BTreeSet;

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use tricord_alert_routing::LabelSet;
use tricord_api::types::on_call::{
    AlertRecipient, AlertRecipientList, AlertRecipientParams, EscalationChainStatus, EscalationChainStep,
    HookStatus, OnCallPerson, OnCallStatus, ReceiverTestReport, ReceiverTestRequest,
};
use tricord_api::{ApiError, Envelope};
use tricord_auth::audit_detail;
use tricord_model::HumanDuration;
use tricord_runtime::TokenRate;

use super::params::LOOKAHEAD_MS;
use super::schedules::render_gap;
use super::typed_handler::{ApiCall, ApiResult, render_state, render_with_overrides, success};
use crate::config::EscalationStep;
use crate::dispatch::send_test;
use crate::error::Error;
use crate::health::{first_error, receiver_statuses};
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
    render_with_overrides(&handle, |snapshot| {
        let people = snapshot.config.on_call.people.iter();
        let people = people
            .map(|(name, person)| OnCallPerson { name: name.clone(), receivers: person.receivers.clone() });
        Ok(OnCallStatus {
            enabled: true,
            receivers: receiver_statuses(&snapshot.state, &snapshot.config, snapshot.now_ms),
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

    render_state(&handle, move |snapshot| {
        let config = &snapshot.config;
        let routes = config.matching_routes(&labels);
        let selected: BTreeSet<&str> = routes.iter().map(|route| route.receiver.as_str()).collect();
        let statuses = receiver_statuses(&snapshot.state, config, snapshot.now_ms);

        let recipients =
            statuses.iter().filter(|status| selected.contains(status.name.as_str())).map(|status| {
                AlertRecipient {
                    receiver: status.name.clone(),
                    integrations: config
                        .integrations(&status.name)
                        .iter()
                        .map(|one| one.kind().to_owned())
                        .collect(),
                    is_unavailable: first_error(status).is_some(),
                    last_error: first_error(status).cloned(),
                    chain: config.on_call.chain_for_receiver(&status.name).map(str::to_owned),
                }
            });
        let recipients = recipients.filter(|one| !one.integrations.is_empty() || one.chain.is_some());
        Ok(AlertRecipientList { recipients: recipients.collect() })
    })
    .await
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
