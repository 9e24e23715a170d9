//! A client for the metadata group that finds the leader, follows leader hints and retries with backoff.

use std::collections::HashMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};
use tricord_wire::{Error, ErrorKind, Metadata};

use crate::backoff::retry_delays;
use crate::dial::Dial;
use crate::metrics::Metrics;

/// Default timeout for a call to one member.
pub(crate) const TRY_TIMEOUT: Duration = Duration::from_secs(3);
const FIRST_BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_secs(1);

/// Client for the members of the metadata group. A connection is driven by the runtime that opened it, so
/// each runtime, such as the heartbeat thread's, needs a separate client.
pub(crate) struct Members {
    dial: Arc<dyn Dial>,
    addresses: Vec<String>,
    try_timeout: Duration,
    metrics: Metrics,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The member that responded last, or the leader that another member named.
    preferred: Option<String>,
    /// Round-robin position in the address list, used if no member is preferred.
    next: usize,
    clients: HashMap<String, Arc<dyn Metadata>>,
}

impl Members {
    pub(crate) fn new(dial: Arc<dyn Dial>, addresses: Vec<String>, metrics: Metrics) -> Self {
        Self { dial, addresses, try_timeout: TRY_TIMEOUT, metrics, state: Mutex::default() }
    }

    /// Returns a client for the first address only, so that two members cannot each create a cluster.
    pub(crate) fn first(&self) -> Self {
        let first = self.addresses.first().cloned().into_iter().collect();
        Self::new(self.dial.clone(), first, self.metrics.clone())
    }

    /// Returns a client for the same members with separate connections, for use by another task or runtime.
    pub(crate) fn separate(&self, try_timeout: Duration) -> Self {
        Self { try_timeout, ..Self::new(self.dial.clone(), self.addresses.clone(), self.metrics.clone()) }
    }

    /// Returns the address and client of the member to call next.
    pub(crate) fn pick(&self) -> Result<(String, Arc<dyn Metadata>), Error> {
        let mut state = self.state.lock();
        let address = match &state.preferred {
            Some(address) => address.clone(),
            None => {
                let address = self.addresses.get(state.next % self.addresses.len().max(1));
                address
                    .cloned()
                    .ok_or_else(|| Error::new(ErrorKind::Invalid, "no metadata address is known"))?
            }
        };
        if let Some(client) = state.clients.get(&address) {
            return Ok((address, client.clone()));
        }
        let client = self.dial.metadata(&address)?;
        state.clients.insert(address.clone(), client.clone());
        Ok((address, client))
    }

    /// Makes a member that responded the preferred member.
    pub(crate) fn answered(&self, address: &str) {
        self.state.lock().preferred = Some(address.to_owned());
    }

    /// Records a failed call. Returns whether the error names another member as the leader, which is then
    /// tried next.
    pub(crate) fn failed(&self, address: &str, error: &Error) -> bool {
        let mut state = self.state.lock();
        let hint = leader_hint(error).filter(|hint| *hint != address);
        state.preferred = hint.map(str::to_owned);
        state.next = state.next.wrapping_add(1);
        hint.is_some()
    }

    /// Skips a member that rejected this process, because its address may belong to another cluster.
    fn refused(&self, address: &str) {
        let mut state = self.state.lock();
        if state.preferred.as_deref().is_none_or(|preferred| preferred == address) {
            state.preferred = None;
            state.next = state.next.wrapping_add(1);
        }
    }

    /// Like [`MemberClient::call`], but returns an `Invalid` error only after every address has been tried.
    pub(crate) async fn call_any<T, F, Answer>(&self, limit: Duration, ask: F) -> Result<T, Error>
    where
        F: Fn(Arc<dyn Metadata>) -> Answer,
        Answer: Future<Output = Result<T, Error>>,
    {
        let mut left = self.addresses.len();
        loop {
            left = left.saturating_sub(1);
            match self.call(limit, &ask).await {
                Err(error) if error.kind == ErrorKind::Invalid && left > 0 => {}
                answer => return answer,
            }
        }
    }

    /// Calls members until a call succeeds, fails with a non-retryable error, or `total_timeout` elapses.
    pub(crate) async fn call<T, F, Answer>(&self, limit: Duration, ask: F) -> Result<T, Error>
    where
        F: Fn(Arc<dyn Metadata>) -> Answer,
        Answer: Future<Output = Result<T, Error>>,
    {
        self.call_patiently(limit, self.try_timeout, ask).await
    }

    /// Like [`MemberClient::call`], but with a custom timeout per attempt, for slow operations.
    pub(crate) async fn call_patiently<T, F, Answer>(
        &self,
        limit: Duration,
        try_timeout: Duration,
        ask: F,
    ) -> Result<T, Error>
    where
        F: Fn(Arc<dyn Metadata>) -> Answer,
        Answer: Future<Output = Result<T, Error>>,
    {
        let deadline = Instant::now() + limit;
        let mut delays = retry_delays(FIRST_BACKOFF, MAX_BACKOFF);
        let (mut hints, mut cause) = (0, None);
        loop {
            let (address, member) = self.pick()?;
            let left = deadline.saturating_duration_since(Instant::now()).min(try_timeout);
            let error = match timeout(left, ask(member)).await {
                Ok(Ok(answer)) => {
                    self.answered(&address);
                    return Ok(answer);
                }
                Ok(Err(error)) if !tries_again(error.kind) => {
                    if error.kind == ErrorKind::Invalid {
                        self.refused(&address);
                    }
                    return Err(error);
                }
                Ok(Err(error)) => error,
                Err(_) => Error::new(
                    ErrorKind::Timeout,
                    format!("metadata member {address} did not answer in time"),
                ),
            };
            self.metrics.retries.inc();
            // During an election, two members may name each other as leader, so only a few hints skip the
            // backoff.
            let hinted = self.failed(&address, &error) && hints < self.addresses.len();
            hints += usize::from(hinted);
            let wait = if hinted { Duration::ZERO } else { delays.next().unwrap_or(MAX_BACKOFF) };
            // Prefer the previous error to a leader hint, because it explains why the leader is unreachable.
            let error = cause.take().filter(|_| leader_hint(&error).is_some()).unwrap_or(error);
            if Instant::now() + wait >= deadline {
                return Err(error);
            }
            cause = Some(error);
            sleep(wait).await;
        }
    }
}

fn tries_again(kind: ErrorKind) -> bool {
    matches!(
        kind,
        ErrorKind::NotServing | ErrorKind::Unavailable | ErrorKind::Timeout | ErrorKind::Overloaded
    )
}

/// Extracts the leader's address from a follower's error. The address is the last word of the message in all
/// versions.
fn leader_hint(error: &Error) -> Option<&str> {
    let last = error.message.rsplit(' ').next()?;
    let (host, port) = last.rsplit_once(':')?;
    (error.kind == ErrorKind::NotServing && !host.is_empty() && port.parse::<u16>().is_ok()).then_some(last)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hints_are_read_from_the_last_word() {
        let hint = |kind, text: &str| leader_hint(&Error::new(kind, text)).map(str::to_owned);
        assert_eq!(hint(ErrorKind::NotServing, "not the leader, ask m1:7301"), Some("m1:7301".into()));
        assert_eq!(hint(ErrorKind::NotServing, "not the leader, ask [::1]:7301"), Some("[::1]:7301".into()));
        assert_eq!(hint(ErrorKind::NotServing, "not the leader, which is unknown"), None);
        assert_eq!(hint(ErrorKind::Unavailable, "cannot connect to m1:7301"), None);
    }
}
