//! Records the connections and redirects of one request, also if it fails.
//!
//! reqwest exposes only the leaf certificate, and only after a successful handshake. The certificate verifier therefore
//! reports to a task-local trace. Without connection reuse, the handshake runs in the task of its request.

use std::sync::Arc;

use parking_lot::Mutex;
use rustls::pki_types::CertificateDer;
use x509_parser::prelude::{FromDer, X509Certificate};

tokio::task_local! {
    static CURRENT_TRACE: RequestTrace;
}

/// What a request has observed so far.
#[derive(Clone, Copy, Debug, Default)]
pub struct TraceSummary {
    /// The number of redirects that were followed.
    pub redirects: usize,
    /// Whether the last URL has the scheme `https`.
    pub is_https: bool,
    /// The earliest expiry of the certificates that servers have presented, valid or not, in Unix seconds.
    pub earliest_expiry_s: Option<i64>,
}

/// Collects a [`TraceSummary`]. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct RequestTrace(Arc<Mutex<TraceSummary>>);

impl RequestTrace {
    /// Returns the observations so far.
    #[must_use]
    pub fn summary(&self) -> TraceSummary {
        *self.0.lock()
    }

    /// Makes this the current trace while `request` runs.
    pub(crate) fn scope<F: Future>(&self, request: F) -> impl Future<Output = F::Output> + use<F> {
        CURRENT_TRACE.scope(self.clone(), request)
    }
}

pub(crate) fn is_active() -> bool {
    CURRENT_TRACE.try_with(|_| ()).is_ok()
}

/// Calls `change` if there is a current trace.
fn update(change: impl FnOnce(&mut TraceSummary)) {
    let _ = CURRENT_TRACE.try_with(|trace| change(&mut trace.0.lock()));
}

pub(crate) fn record_request(redirects: usize, is_https: bool) {
    update(|summary| *summary = TraceSummary { redirects, is_https, ..*summary });
}

pub(crate) fn record_certificates(end_entity: &CertificateDer<'_>, intermediates: &[CertificateDer<'_>]) {
    update(|summary| {
        let expiries = intermediates.iter().filter_map(|der| parse_expiry_s(der));
        summary.earliest_expiry_s =
            expiries.chain(parse_expiry_s(end_entity)).chain(summary.earliest_expiry_s).min();
    });
}

fn parse_expiry_s(der: &[u8]) -> Option<i64> {
    let (_, certificate) = X509Certificate::from_der(der).ok()?;
    Some(certificate.validity().not_after.timestamp())
}
