//! The steps of a write after routing: rate limiting, forwarding and accounting.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::extract::MatchedPath;
use tokio::time::Instant;
use tricord_model::{ShardId, Tenant};
use tricord_wire::{Error as WireError, ErrorKind};

use super::{Ingester, unavailable};
use crate::TenantLimits;
use crate::error::Error;
use crate::forward::ForwardResult;
use crate::limits;
use crate::outcome::{Rejections, WriteOutcome, WrittenCounts};
use crate::request_route::current_route;
use crate::route::{BatchRounds, RoutedRequest};
use crate::usage::SignalCounts;
use crate::write_rules::RelabelCounts;

impl Ingester {
    /// Applies the tenant's rate limits and forwards a request to its shards. See [`Ingester::write`].
    pub(crate) async fn send(
        &self,
        tenant: &Tenant,
        routed: RoutedRequest,
        deadline: Instant,
    ) -> Result<ForwardedRequest, Error> {
        let RoutedRequest {
            rounds,
            items,
            spans,
            records,
            profiles,
            invalid: mut rejected,
            over_limit,
            limits,
            relabeled,
            rules_revision,
        } = routed;

        self.metrics.record_rejected("invalid", &rejected);
        self.metrics.record_rejected("limit", &over_limit);
        self.usage.record_rejections(tenant, "invalid", &rejected);
        self.usage.record_rejections(tenant, "labels", &over_limit);
        rejected.add(over_limit);
        if rounds.is_empty() {
            return Ok(ForwardedRequest { rejected, relabeled, ..ForwardedRequest::new(tenant) });
        }

        let counts = limits::RequestCounts { items, spans, records, profiles };
        let charged = self.charge_rate_limits(tenant, &limits, &counts).await;
        charged.inspect_err(|error| {
            let samples = items.saturating_sub(spans + records + profiles);
            let counts = SignalCounts { samples, spans, records, profiles, requests: 0 };
            self.usage.record_rejected(tenant, "rate", counts, Some(&error.to_string()));
        })?;

        let span = forward_span(tenant, &rounds, items);
        let writing = self.forwarder.write(tenant, limits.max_series, rounds, deadline);
        let forwarded = tracing::Instrument::instrument(writing, span.clone()).await;
        if !forwarded.failed.is_empty() {
            span.record("otel.status", "error");
        }

        Ok(ForwardedRequest {
            rejected,
            forwarded,
            relabeled,
            rules_revision,
            ..ForwardedRequest::new(tenant)
        })
    }

    /// Charges a request to the tenant's token buckets, which all ingesters share.
    async fn charge_rate_limits(
        &self,
        tenant: &Tenant,
        limits: &TenantLimits,
        counts: &limits::RequestCounts,
    ) -> Result<(), Error> {
        for charge in limits::rate_charges(tenant, limits, counts) {
            match self.forwarder.charge_cluster_bucket(tenant, &charge).await {
                Ok(None) => {}
                Ok(Some(wait)) => {
                    self.limiter.throttle(tenant, &charge, wait, self.started.elapsed());
                    return Err(charge.rate_limit_error(tenant, wait));
                }
                Err(error) => {
                    // The data node has just failed. Enforce the limit locally instead.
                    let route = current_route();
                    let route = route.as_ref().map(MatchedPath::as_str);
                    tracing::debug!(%error, %tenant, route, "cannot check the cluster-wide rate limit; enforcing it on this ingester only");
                    self.limiter.charge_locally(tenant, &charge, self.started.elapsed())?;
                }
            }
        }
        Ok(())
    }

    /// Resends a request, routed with full label sets, to the shards that did not know some of its series.
    pub(crate) async fn resend_with_labels(
        &self,
        tenant: &Tenant,
        routed: RoutedRequest,
        deadline: Instant,
        request: &mut ForwardedRequest,
    ) {
        // Other rules may route a series to a shard that is not part of the resend, which would lose it.
        if routed.rules_revision != request.rules_revision {
            let message = "the write relabeling rules changed during the request; retry it";
            request.fail_resend(&unavailable(message.to_owned()));
            return;
        }

        let span = forward_span(tenant, &routed.rounds, routed.items);
        let max_series = routed.limits.max_series;
        let writing = self.forwarder.write_with_labels(
            tenant,
            max_series,
            routed.rounds,
            deadline,
            &mut request.forwarded,
        );
        tracing::Instrument::instrument(writing, span).await;
    }

    /// Records the metrics and usage of a forwarded request and returns its outcome.
    pub(crate) fn finish(
        &self,
        request: ForwardedRequest,
        protocol: &'static str,
    ) -> Result<WriteOutcome, Error> {
        let ForwardedRequest { tenant, mut rejected, mut forwarded, relabeled, .. } = request;
        let failed = std::mem::take(&mut forwarded.failed);
        let over_series_limit = forwarded.over_series_limit();
        let (written, shard_rejected) = forwarded.into_totals();

        self.metrics.record_written(protocol, &written);
        self.metrics.relabel_dropped.inc_by(relabeled.dropped);
        self.metrics.relabel_collisions.inc_by(relabeled.collisions);
        self.metrics.record_rejected("refused", &shard_rejected);
        self.usage.record_accepted(&tenant, written);
        self.usage.record_shard_rejections(&tenant, &shard_rejected, over_series_limit);
        rejected.add(shard_rejected);

        let representative = failed.iter().find(|(_, error)| error.retryable()).or(failed.iter().next());
        let Some((shard, shard_error)) = representative else {
            return Ok(WriteOutcome { written: relabeled.add_to(written), rejected });
        };

        let error = shard_failure_error(&failed, *shard, shard_error, written, rejected);
        if let Some(suppressed) = self.failure_log_limiter.should_log() {
            let route = current_route();
            let route = route.as_ref().map(MatchedPath::as_str);
            tracing::warn!(%error, %tenant, route, protocol, suppressed, "shards did not acknowledge a write");
        }
        Err(error)
    }
}

/// A request that has been forwarded to its shards.
#[derive(Debug, Default)]
pub(crate) struct ForwardedRequest {
    tenant: Tenant,
    /// Data that was rejected before forwarding.
    rejected: Rejections,
    forwarded: ForwardResult,
    relabeled: RelabelCounts,
    /// The revision of the write relabeling rules with which the request was routed.
    rules_revision: u64,
}

impl ForwardedRequest {
    fn new(tenant: &Tenant) -> Self {
        Self { tenant: tenant.clone(), ..Self::default() }
    }

    /// Returns whether any shard needs the request again with full label sets.
    pub(crate) fn needs_labels(&self) -> bool {
        !self.forwarded.needs_labels.is_empty()
    }

    /// Marks the shards that need full label sets as failed, because the request cannot be resent.
    pub(crate) fn fail_resend(&mut self, cause: &Error) {
        let kind = if cause.retryable() { ErrorKind::Overloaded } else { ErrorKind::Invalid };
        let error = WireError { kind, message: cause.to_string(), retry_after: cause.retry_after() };
        for shard in std::mem::take(&mut self.forwarded.needs_labels) {
            self.forwarded.failed.insert(shard, error.clone());
        }
    }
}

/// Returns the span for forwarding a request. A write without a route, such as a scrape, is sampled here.
fn forward_span(tenant: &Tenant, rounds: &BatchRounds, items: u64) -> tracing::Span {
    // The self-monitoring tenant always needs its span, which excludes the write's log lines from collection.
    let is_optional = tracing::Span::current().is_none() && tenant.as_str() != Tenant::SELF_MONITORING;
    let should_start_trace =
        || current_route().is_none() && tricord_http_server::should_trace_write("forward");
    if is_optional && !should_start_trace() {
        return tracing::Span::none();
    }

    tracing::info_span!(
        target: "tricord::request",
        "write",
        otel.name = "write to shards",
        otel.kind = "client",
        tenant = tenant.as_str(),
        items,
        shards = rounds.first().map_or(0, Vec::len),
        otel.status = tracing::field::Empty,
    )
}

/// Builds the error for a request with failed shards. `shard` and `shard_error` determine the kind and
/// message.
fn shard_failure_error(
    failed: &BTreeMap<ShardId, WireError>,
    shard: ShardId,
    shard_error: &WireError,
    written: WrittenCounts,
    rejected: Rejections,
) -> Error {
    let message = match failed.len() {
        1 => format!("shard {shard} did not acknowledge: {}", shard_error.message),
        count => {
            format!("{count} shards did not acknowledge, including shard {shard}: {}", shard_error.message)
        }
    };

    let retry_after = failed.values().filter_map(|error| error.retry_after).max();
    let retry_after = retry_after.unwrap_or(Duration::from_secs(1));
    match shard_error.kind {
        ErrorKind::Invalid | ErrorKind::TenantDeleted => Error::Invalid(message),
        // The message itself exceeds a limit, so a retry would fail too.
        ErrorKind::Limit => Error::TooLarge(message),
        ErrorKind::Overloaded if written == WrittenCounts::default() => {
            Error::Overloaded { message, retry_after }
        }
        // Any other failure of a data node may be transient, and retrying is safe.
        _ => Error::Unavailable {
            message,
            retry_after,
            written: Box::new(written),
            rejected: Box::new(rejected),
        },
    }
}
