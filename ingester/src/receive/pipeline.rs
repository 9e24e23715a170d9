//! Decodes, routes and forwards a fully received request. The request is decoded again if a shard needs the
//! labels of a series, or if an HA claim changes which samples are kept.

use std::sync::Arc;

use tokio::time::Instant;
use tricord_model::Tenant;

use super::RequestMetricsGuard;
use crate::error::Error;
use crate::ha::HaRequest;
use crate::in_flight::InFlightReservation;
use crate::label_cache::{CachingRouter, LabelCache, SeriesKeyMode};
use crate::outcome::WriteOutcome;
use crate::route::{RoutedRequest, ShardRouter};
use crate::translate::TranslationConfig;

/// The router and label cache that a decoder writes a tenant's request to.
pub(super) struct RoutingContext<'a> {
    label_cache: &'a LabelCache,
    tenant: &'a Tenant,
    key_mode: SeriesKeyMode,
    pub(super) translation: &'a TranslationConfig,
    /// The maximum size of the request after decoding, in bytes.
    pub(super) decoded_limit: usize,
    /// Used directly for spans and logs, which do not use the label cache.
    pub(super) router: &'a mut ShardRouter,
}

impl RoutingContext<'_> {
    /// Calls `work` with a sink that looks up series in the label cache before routing them.
    pub(super) fn with_label_cache<R>(&mut self, work: impl FnOnce(&mut CachingRouter<'_>) -> R) -> R {
        self.label_cache.with_sink(self.tenant, self.key_mode, self.router, work)
    }
}

/// Decodes, routes and forwards a request.
///
/// `decode` writes the request to the routing context and returns its decompressed size. It may be called
/// twice. `estimated_bytes` is an estimate of that size.
pub(super) async fn write<D>(
    metrics_guard: &RequestMetricsGuard<'_>,
    tenant: &Tenant,
    estimated_bytes: usize,
    reservation: InFlightReservation,
    decode: D,
) -> Result<WriteOutcome, Error>
where
    D: Fn(&mut InFlightReservation, RoutingContext<'_>) -> Result<usize, Error> + Send + Sync + 'static,
{
    write_deduplicated(metrics_guard, tenant, estimated_bytes, reservation, None, decode).await
}

/// Like [`write()`]. If `ha` is set, `decode` must filter through it, and may be called three times.
pub(super) async fn write_deduplicated<D>(
    metrics_guard: &RequestMetricsGuard<'_>,
    tenant: &Tenant,
    estimated_bytes: usize,
    reservation: InFlightReservation,
    ha: Option<&HaRequest>,
    decode: D,
) -> Result<WriteOutcome, Error>
where
    D: Fn(&mut InFlightReservation, RoutingContext<'_>) -> Result<usize, Error> + Send + Sync + 'static,
{
    let ingester = metrics_guard.ingester;
    let deadline = ingester.deadline();
    let permit = ingester.admit(tenant, estimated_bytes).await?;

    let mut request =
        BufferedRequest { metrics_guard, tenant, estimated_bytes, deadline, decode: Arc::new(decode) };
    let (mut routed, size, mut reservation) =
        request.route(reservation, SeriesKeyMode::ByFingerprint).await?;
    metrics_guard.record_body_size(size);

    if let Some(ha) = ha {
        let started = Instant::now();
        let claimed = ha.claim(&ingester.forwarder.cluster, ingester.config.request_timeout.into()).await;
        let claim_time = started.elapsed();
        *metrics_guard.claim_time.lock() = claim_time;
        request.deadline += claim_time;
        if claimed? {
            drop(routed);
            (routed, _, reservation) = request.route(reservation, SeriesKeyMode::ByFingerprint).await?;
        }
    }

    let deadline = request.deadline;
    let mut forwarded = ingester.send(tenant, routed, deadline).await?;
    if forwarded.needs_labels() {
        match request.route(reservation, SeriesKeyMode::ByLabels).await {
            Ok((routed, _, _reservation)) => {
                ingester.resend_with_labels(tenant, routed, deadline, &mut forwarded).await
            }
            // Other shards may already have written their batches, which the response must report.
            Err(error) => forwarded.fail_resend(&error),
        }
    }

    let mut outcome = permit.finish(ingester.finish(forwarded, metrics_guard.protocol))?;
    if let Some(ha) = ha {
        ha.acknowledge_discarded(&mut outcome.written);
    }
    Ok(outcome)
}

struct BufferedRequest<'a, D> {
    metrics_guard: &'a RequestMetricsGuard<'a>,
    tenant: &'a Tenant,
    estimated_bytes: usize,
    deadline: Instant,
    decode: Arc<D>,
}

impl<D> BufferedRequest<'_, D>
where
    D: Fn(&mut InFlightReservation, RoutingContext<'_>) -> Result<usize, Error> + Send + Sync + 'static,
{
    /// Decodes the request into shard batches. Returns the batches, the decompressed size and the memory
    /// reservation.
    async fn route(
        &self,
        mut reservation: InFlightReservation,
        key_mode: SeriesKeyMode,
    ) -> Result<(RoutedRequest, usize, InFlightReservation), Error> {
        let ingester = self.metrics_guard.ingester;
        let mut router = ingester.new_router(self.tenant, self.estimated_bytes, self.deadline).await?;
        let label_cache = ingester.label_cache.clone();
        let translation = ingester.translation();
        let decoded_limit = ingester.config.max_decoded_bytes.as_usize();
        let tenant = self.tenant.clone();
        let decode = self.decode.clone();
        let work = move || {
            let routing = RoutingContext {
                label_cache: &label_cache,
                tenant: &tenant,
                key_mode,
                translation: &translation,
                decoded_limit,
                router: &mut router,
            };
            let size = decode(&mut reservation, routing)?;
            Ok((router.finish(), size, reservation))
        };
        ingester.run_cpu_work(self.tenant, self.estimated_bytes, work).await
    }
}
