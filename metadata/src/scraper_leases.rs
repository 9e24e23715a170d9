//! The leader's list of live scrapers, from which each scraper computes its share of the targets.
//!
//! The leases are neither replicated nor exclusive, because two scrapers of one target write the same
//! timestamps. If renewals stop arriving altogether, this member may have been paused, without a quorum, or
//! not the leader. It then reports its list as incomplete for one lease duration, and scrapers keep their
//! previous list.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use tricord_model::Tenant;
use tricord_wire::proto::metadata as pb;
use tricord_wire::{Error, ErrorKind};

const LEASE_TTL: Duration = Duration::from_secs(4);
const RENEW_INTERVAL: Duration = Duration::from_secs(1);
/// After a longer time without any renewal, the lease of a live scraper may have expired.
const MAX_RENEWAL_GAP: Duration = Duration::from_millis(2_500);
const MAX_SCRAPERS: usize = 1024;

/// The leases of all scrapers. It does no I/O and takes the time as an argument.
#[derive(Debug, Default)]
pub(crate) struct ScraperLeases {
    /// Each scraper and the expiry time of its lease, by scraper ID.
    leases: BTreeMap<u64, (pb::ScraperLease, Instant)>,
    last_renewal: Option<Instant>,
    incomplete_until: Option<Instant>,
}

impl ScraperLeases {
    /// Renews or releases the lease of the request's scraper, if it has one, and lists the live scrapers.
    pub(crate) fn handle(
        &mut self,
        request: pb::LeaseScraperRequest,
        now: Instant,
    ) -> Result<pb::LeaseScraperResponse, Error> {
        self.leases.retain(|_, (_, expiry)| *expiry > now);

        if let Some(scraper) = request.scraper {
            if self.last_renewal.is_none_or(|last| now.duration_since(last) > MAX_RENEWAL_GAP) {
                self.incomplete_until = Some(now + LEASE_TTL);
            }
            self.last_renewal = Some(now);

            if request.leaving {
                self.leases.remove(&scraper.id);
            } else if self.leases.len() < MAX_SCRAPERS || self.leases.contains_key(&scraper.id) {
                self.leases.insert(scraper.id, (scraper, now + LEASE_TTL));
            } else {
                let message = format!("the limit of {MAX_SCRAPERS} scrapers has been reached");
                return Err(Error::new(ErrorKind::Limit, message));
            }
        }

        // Scrapers renew early if a lease is about to expire, so that they take over its targets at once.
        let expiries = self.leases.values().map(|(_, expiry)| *expiry);
        let next_renewal = expiries.fold(now + RENEW_INTERVAL, Instant::min);
        let ms_until = |time: Instant| time.duration_since(now).as_micros().div_ceil(1_000) as u64;
        Ok(pb::LeaseScraperResponse {
            scrapers: self.live(now).cloned().collect(),
            incomplete_ms: self.incomplete_until.map_or(0, ms_until),
            next_ms: ms_until(next_renewal),
        })
    }

    /// Counts the live leases, without those for publishing pushed groups, which name an archive as their tenant.
    pub(crate) fn count_scrapers(&self, now: Instant) -> usize {
        self.live(now).filter(|scraper| Tenant::owner_in(&scraper.tenant) == scraper.tenant).count()
    }

    /// Returns the scrapers whose leases have not expired.
    fn live(&self, now: Instant) -> impl Iterator<Item = &pb::ScraperLease> {
        self.leases.values().filter(move |(_, expiry)| *expiry > now).map(|(scraper, _)| scraper)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(id: Option<u64>, leaving: bool) -> pb::LeaseScraperRequest {
        let scraper = id.map(|id| pb::ScraperLease { id, ..Default::default() });
        pb::LeaseScraperRequest { scraper, leaving, ..Default::default() }
    }

    #[test]
    fn lists_live_scrapers_and_reports_when_some_may_be_missing() {
        let (mut leases, start) = (ScraperLeases::default(), Instant::now());
        let mut check = |at_ms: u64, request: pb::LeaseScraperRequest, ids: &[u64], delays_ms: (u64, u64)| {
            let response = leases.handle(request, start + Duration::from_millis(at_ms)).unwrap();
            let listed: Vec<u64> = response.scrapers.iter().map(|scraper| scraper.id).collect();
            assert_eq!(listed, ids, "at {at_ms}");
            assert_eq!((response.incomplete_ms, response.next_ms), delays_ms, "at {at_ms}");
        };
        let renew = |id: u64| request(Some(id), false);
        check(0, renew(1), &[1], (4_000, 1_000));
        check(500, renew(2), &[1, 2], (3_500, 1_000));
        check(2_000, renew(1), &[1, 2], (2_000, 1_000));
        // Scraper 2 has stopped renewing.
        check(4_000, renew(1), &[1, 2], (0, 500));
        check(4_500, renew(1), &[1], (0, 1_000));
        check(5_000, renew(3), &[1, 3], (0, 1_000));
        check(5_100, request(Some(1), true), &[3], (0, 1_000));
        check(5_200, request(None, false), &[3], (0, 1_000));
        // The leader was paused. Listing does not hide the pause.
        check(20_000, request(None, false), &[], (0, 1_000));
        check(20_100, renew(4), &[4], (4_000, 1_000));
    }

    #[test]
    fn rejects_only_new_scrapers_at_the_limit() {
        let (mut leases, now) = (ScraperLeases::default(), Instant::now());
        for id in 0..MAX_SCRAPERS as u64 {
            leases.handle(request(Some(id), false), now).unwrap();
        }
        assert_eq!(leases.handle(request(Some(u64::MAX), false), now).unwrap_err().kind, ErrorKind::Limit);
        assert!(leases.handle(request(Some(0), false), now).is_ok());
        assert!(leases.handle(request(Some(u64::MAX), false), now + LEASE_TTL).is_ok());
    }
}
