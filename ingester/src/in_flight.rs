//! Limits the memory of in-flight writes, against both the ingester's limit and the process' memory budget.

use std::time::Duration;

use prometheus_client::metrics::gauge::Gauge;
use tricord_runtime::{MemoryBudget, MemoryReservation};

use crate::error::Error;

/// Retry delay after a rejection. In-flight requests usually complete within seconds.
const RETRY_AFTER: Duration = Duration::from_secs(2);
/// A request cannot reserve more memory while other requests hold more than the process' memory limit divided
/// by this value. Its own size does not count, so that a large request can succeed under a small limit.
const MEMORY_DIVISOR: u64 = 4;

/// Reserves memory from the ingester's budget and the process' budget together.
#[derive(Clone)]
pub(crate) struct InFlightLimiter {
    ingester: MemoryBudget,
    process: MemoryBudget,
    gauge: Gauge,
}

impl InFlightLimiter {
    pub(crate) fn new(limit_bytes: u64, process: MemoryBudget, gauge: Gauge) -> Self {
        Self { ingester: MemoryBudget::new(limit_bytes), process, gauge }
    }

    /// Returns the memory limit of the process in bytes.
    pub(crate) fn process_limit(&self) -> u64 {
        self.process.limit()
    }

    /// Returns an empty reservation for a new request.
    pub(crate) fn begin(&self) -> InFlightReservation {
        let max_other_bytes = self.process.limit() / MEMORY_DIVISOR;
        InFlightReservation { limiter: self.clone(), reservations: None, bytes: 0, max_other_bytes }
    }

    /// Returns an empty reservation for input that is held while its write is retried. It stops growing at half
    /// of the usual limits, which leaves memory for the writes that release it.
    pub(crate) fn begin_buffering(&self) -> InFlightReservation {
        let mut reservation = self.begin();
        reservation.max_other_bytes = self.max_waiting_bytes();
        reservation
    }

    /// Returns whether more waiting requests would take the memory of those in progress.
    pub(crate) fn is_low(&self) -> bool {
        self.ingester.usage() > self.max_waiting_bytes()
    }

    fn max_waiting_bytes(&self) -> u64 {
        (self.process.limit() / MEMORY_DIVISOR).min(self.ingester.limit()) / 2
    }
}

/// The memory reserved by one request. It is released on drop.
pub(crate) struct InFlightReservation {
    limiter: InFlightLimiter,
    reservations: Option<(MemoryReservation, MemoryReservation)>,
    bytes: u64,
    /// The reservation cannot grow while other requests hold more than this.
    max_other_bytes: u64,
}

impl InFlightReservation {
    /// Reserves `bytes` more, or fails with [`Error::Overloaded`].
    pub(crate) fn grow(&mut self, bytes: usize) -> Result<(), Error> {
        let bytes = bytes as u64;
        let other_bytes = self.limiter.ingester.usage().saturating_sub(self.bytes);
        let is_crowded = other_bytes > self.max_other_bytes;
        let is_reserved = match &mut self.reservations {
            _ if is_crowded && bytes > 0 => {
                self.limiter.process.record_rejection();
                false
            }
            Some((ingester, process)) => ingester.try_grow(bytes) && process.try_grow(bytes),
            None => {
                let reservations =
                    self.limiter.ingester.try_reserve(bytes).zip(self.limiter.process.try_reserve(bytes));
                self.reservations = reservations;
                self.reservations.is_some()
            }
        };

        if !is_reserved {
            let message = "in-flight writes exceed the memory limit; retry later, or raise \
                 ingester.max_in_flight_bytes or the process memory limit"
                .to_owned();
            return Err(Error::Overloaded { message, retry_after: RETRY_AFTER });
        }

        self.bytes += bytes;
        self.limiter.gauge.inc_by(bytes as i64);
        Ok(())
    }
}

impl Drop for InFlightReservation {
    fn drop(&mut self) {
        self.limiter.gauge.dec_by(self.bytes as i64);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn concurrent_requests_share_a_quarter_of_the_process_limit() {
        let limiter = InFlightLimiter::new(1000, MemoryBudget::new(400), Gauge::default());
        let (mut first, mut second) = (limiter.begin(), limiter.begin());
        assert!(first.grow(100).is_ok() && second.grow(1).is_ok());
        assert!(matches!(limiter.begin().grow(1), Err(Error::Overloaded { .. })));
        assert!(first.grow(200).is_ok(), "a single request may exceed the share");
    }

    #[test]
    fn enforces_both_limits_and_releases_on_drop() {
        for (ingester, process) in [(100, 1000), (1000, 100)] {
            let process = MemoryBudget::new(process);
            let limiter = InFlightLimiter::new(ingester, process.clone(), Gauge::default());
            let mut reservation = limiter.begin();
            assert!(reservation.grow(60).is_ok());
            assert!(matches!(reservation.grow(60), Err(Error::Overloaded { .. })));
            assert!(matches!(limiter.begin().grow(60), Err(Error::Overloaded { .. })));
            drop(reservation);
            assert_eq!((process.usage(), limiter.gauge.get()), (0, 0));
            assert!(limiter.begin().grow(100).is_ok());
        }
    }

    #[test]
    fn buffered_input_leaves_memory_for_writes() {
        for (ingester, process) in [(100, 4000), (1000, 400)] {
            let limiter = InFlightLimiter::new(ingester, MemoryBudget::new(process), Gauge::default());
            let mut buffers: Vec<_> = (0..20).map(|_| limiter.begin_buffering()).collect();
            buffers.retain_mut(|buffer| buffer.grow(10).is_ok());
            assert_eq!(buffers.len(), 6);
            assert!(limiter.begin().grow(30).is_ok());
        }
    }
}
