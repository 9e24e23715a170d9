//! A client for the metadata group that finds the leader, follows leader hints and retries with backoff.

use std::collections::HashMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};
use tricord_runtime::Backoff;
use tricord_wire::{Error, ErrorKind, Metadata};

use crate::dialer::Dialer;
use crate::metrics::ClientMetrics;

/// Default timeout for a call to one member.
pub(crate) const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3);
const MIN_BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_secs(1);
/// Maximum backoff while no leader is found. A failover waits for the first calls to the new leader.
const MAX_ELECTION_BACKOFF: Duration = Duration::from_millis(200);

/// Client for the members of the metadata group. A connection is driven by the runtime that opened it, so
/// each runtime, such as the heartbeat thread's, needs a separate client.
pub(crate) struct MemberClient {
    dialer: Arc<dyn Dialer>,
    addresses: Vec<String>,
    /// Members that are not in `addresses`, as last reported by the group. They keep a running process
    /// connected after its configured members have been replaced. Forks share the list.
    discovered: Arc<Mutex<Vec<String>>>,
    attempt_timeout: Duration,
    metrics: ClientMetrics,
    state: Mutex<MemberSelection>,
}

#[derive(Default)]
struct MemberSelection {
    /// The member that responded last, or the leader that another member named.
    preferred: Option<String>,
    /// Round-robin position in the address list, used if no member is preferred.
    next_index: usize,
    clients: HashMap<String, Arc<dyn Metadata>>,
}

impl MemberClient {
    pub(crate) fn new(dialer: Arc<dyn Dialer>, addresses: Vec<String>, metrics: ClientMetrics) -> Self {
        Self {
            dialer,
            addresses,
            discovered: Arc::default(),
            attempt_timeout: ATTEMPT_TIMEOUT,
            metrics,
            state: Mutex::default(),
        }
    }

    /// Replaces the members that are tried in addition to the configured addresses.
    pub(crate) fn set_discovered(&self, mut members: Vec<String>) {
        members.retain(|address| !self.addresses.contains(address));
        members.sort();
        *self.discovered.lock() = members;
    }

    fn address_count(&self) -> usize {
        self.addresses.len() + self.discovered.lock().len()
    }

    /// Returns the address at a round-robin position among the configured and discovered members.
    fn address_at(&self, position: usize) -> Option<String> {
        let discovered = self.discovered.lock();
        let index = position.checked_rem(self.addresses.len() + discovered.len())?;
        self.addresses.iter().chain(discovered.iter()).nth(index).cloned()
    }

    /// Returns a client for the first address only, so that two members cannot each create a cluster.
    pub(crate) fn first_member_only(&self) -> Self {
        let first = self.addresses.first().cloned().into_iter().collect();
        Self::new(self.dialer.clone(), first, self.metrics.clone())
    }

    /// Returns a client for the same members with separate connections, for use by another task or runtime.
    pub(crate) fn fork(&self, attempt_timeout: Duration) -> Self {
        Self {
            attempt_timeout,
            discovered: self.discovered.clone(),
            ..Self::new(self.dialer.clone(), self.addresses.clone(), self.metrics.clone())
        }
    }

    /// Returns the address and client of the member to call next.
    pub(crate) fn pick_member(&self) -> Result<(String, Arc<dyn Metadata>), Error> {
        let mut state = self.state.lock();
        let address = match &state.preferred {
            Some(address) => address.clone(),
            None => self
                .address_at(state.next_index)
                .ok_or_else(|| Error::new(ErrorKind::Invalid, "no metadata address is configured"))?,
        };
        if let Some(client) = state.clients.get(&address) {
            return Ok((address, client.clone()));
        }
        let client = self.dialer.metadata(&address)?;
        state.clients.insert(address.clone(), client.clone());
        Ok((address, client))
    }

    /// Makes a member that responded the preferred member.
    pub(crate) fn record_success(&self, address: &str) {
        self.state.lock().preferred = Some(address.to_owned());
    }

    /// Records a failed call. Returns whether the error names another member as the leader, which is then
    /// tried next.
    pub(crate) fn record_failure(&self, address: &str, error: &Error) -> bool {
        let mut state = self.state.lock();
        let hint = leader_hint(error).filter(|hint| *hint != address);
        state.preferred = hint.map(str::to_owned);
        state.next_index = state.next_index.wrapping_add(1);
        hint.is_some()
    }

    /// Skips a member that rejected this process, because its address may belong to another cluster.
    fn record_rejection(&self, address: &str) {
        let mut state = self.state.lock();
        if state.preferred.as_deref().is_none_or(|preferred| preferred == address) {
            state.preferred = None;
            state.next_index = state.next_index.wrapping_add(1);
        }
    }

    /// Like [`MemberClient::call`], but returns an `Invalid` error only after every address has been tried.
    pub(crate) async fn call_any<T, F, Fut>(&self, total_timeout: Duration, rpc: F) -> Result<T, Error>
    where
        F: Fn(Arc<dyn Metadata>) -> Fut,
        Fut: Future<Output = Result<T, Error>>,
    {
        let mut remaining = self.address_count();
        loop {
            remaining = remaining.saturating_sub(1);
            match self.call(total_timeout, &rpc).await {
                Err(error) if error.kind == ErrorKind::Invalid && remaining > 0 => {}
                result => return result,
            }
        }
    }

    /// Calls members until a call succeeds, fails with a non-retryable error, or `total_timeout` elapses.
    pub(crate) async fn call<T, F, Fut>(&self, total_timeout: Duration, rpc: F) -> Result<T, Error>
    where
        F: Fn(Arc<dyn Metadata>) -> Fut,
        Fut: Future<Output = Result<T, Error>>,
    {
        self.call_with_attempt_timeout(total_timeout, self.attempt_timeout, rpc).await
    }

    /// Like [`MemberClient::call`], but with a custom timeout per attempt, for slow operations.
    pub(crate) async fn call_with_attempt_timeout<T, F, Fut>(
        &self,
        total_timeout: Duration,
        attempt_timeout: Duration,
        rpc: F,
    ) -> Result<T, Error>
    where
        F: Fn(Arc<dyn Metadata>) -> Fut,
        Fut: Future<Output = Result<T, Error>>,
    {
        let deadline = Instant::now() + total_timeout;
        let mut backoff = Backoff::with_jitter(MIN_BACKOFF, MAX_BACKOFF);
        let (mut hints_followed, mut previous_error) = (0, None);
        loop {
            let (address, member) = self.pick_member()?;
            let remaining = deadline.saturating_duration_since(Instant::now()).min(attempt_timeout);
            let error = match timeout(remaining, rpc(member)).await {
                Ok(Ok(response)) => {
                    self.record_success(&address);
                    return Ok(response);
                }
                Ok(Err(error)) if !is_retryable(error.kind) => {
                    if error.kind == ErrorKind::Invalid {
                        self.record_rejection(&address);
                    }
                    return Err(error);
                }
                Ok(Err(error)) => error,
                Err(_) => {
                    Error::new(ErrorKind::Timeout, format!("request to metadata member {address} timed out"))
                }
            };
            self.metrics.retries.inc();
            // During an election, two members may name each other as leader, so only a few hints in a row skip
            // the backoff.
            let follows_hint = self.record_failure(&address, &error) && hints_followed < self.address_count();
            hints_followed = if follows_hint { hints_followed + 1 } else { 0 };
            let delay = if follows_hint { Duration::ZERO } else { retry_delay(&mut backoff, error.kind) };
            // If this error is only a leader hint, report the previous error instead, which explains why the
            // leader is unreachable.
            let error = previous_error.take().filter(|_| leader_hint(&error).is_some()).unwrap_or(error);
            if Instant::now() + delay >= deadline {
                return Err(error);
            }
            previous_error = Some(error);
            sleep(delay).await;
        }
    }
}

/// Returns the delay after a failed call to a member. It stays short if the cause may be an election.
pub(crate) fn retry_delay(backoff: &mut Backoff, kind: ErrorKind) -> Duration {
    match kind {
        ErrorKind::NotServing | ErrorKind::Unavailable => backoff.next_delay().min(MAX_ELECTION_BACKOFF),
        _ => backoff.next_delay(),
    }
}

fn is_retryable(kind: ErrorKind) -> bool {
    matches!(
        kind,
        ErrorKind::NotServing | ErrorKind::Unavailable | ErrorKind::Timeout | ErrorKind::Overloaded
    )
}

/// Extracts the leader's address from a follower's error. The address is the last word of the message.
fn leader_hint(error: &Error) -> Option<&str> {
    let last = error.message.rsplit(' ').next()?;
    let (host, port) = last.rsplit_once(':')?;
    (error.kind == ErrorKind::NotServing && !host.is_empty() && port.parse::<u16>().is_ok()).then_some(last)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_leader_hint_from_last_word() {
        let hint = |kind, text: &str| leader_hint(&Error::new(kind, text)).map(str::to_owned);
        assert_eq!(hint(ErrorKind::NotServing, "not the leader, ask m1:7301"), Some("m1:7301".into()));
        assert_eq!(hint(ErrorKind::NotServing, "not the leader, ask [::1]:7301"), Some("[::1]:7301".into()));
        assert_eq!(hint(ErrorKind::NotServing, "not the leader, which is unknown"), None);
        assert_eq!(hint(ErrorKind::Unavailable, "cannot connect to m1:7301"), None);
    }
}
