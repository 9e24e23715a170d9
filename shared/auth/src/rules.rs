//! A validated web configuration.

use std::collections::BTreeSet;
use std::sync::LazyLock;
use std::time::Instant;

use axum::http::{HeaderName, HeaderValue};
use tricord_runtime::{Rate, TokenBuckets};

use crate::error::{WebConfigError, wrong};
use crate::rejection::AuthRejection;
use crate::tls::{PeerTls, Tls};
use crate::users::Users;

/// The TLS setup, users, response headers and rate limit of a listener.
#[derive(Debug, Default)]
pub struct WebRules {
    pub(crate) tls: Option<Tls>,
    pub(crate) users: Users,
    pub(crate) headers: Vec<(HeaderName, HeaderValue)>,
    pub(crate) rate: Option<Rate>,
    pub(crate) taken: TokenBuckets,
}

impl WebRules {
    /// Returns whether TLS is configured.
    #[must_use]
    pub fn has_tls(&self) -> bool {
        self.tls.is_some()
    }

    /// Returns whether clients must authenticate with a password or a certificate.
    #[must_use]
    pub fn asks_who(&self) -> bool {
        !self.users.is_empty() || self.tls.as_ref().is_some_and(Tls::verifies_clients)
    }

    /// Returns the names of the basic authentication users.
    #[must_use]
    pub fn user_names(&self) -> BTreeSet<String> {
        self.users.names().cloned().collect()
    }

    /// Returns the TLS client configuration for calls to peers whose certificates are signed by the client
    /// CA.
    #[must_use]
    pub fn peer(&self) -> Option<PeerTls> {
        self.tls.as_ref()?.peer().cloned()
    }

    /// Validates the rules for the internal RPC port, on which every process needs a certificate that its
    /// peers accept.
    ///
    /// # Errors
    /// [`WebConfigError`] if users or a rate limit are configured, client certificates are not verified, or
    /// peers would reject this process's certificate.
    pub fn for_peers(self) -> Result<Self, WebConfigError> {
        if !self.users.is_empty() || self.rate.is_some() {
            return wrong(
                "basic_auth_users and rate_limit are for the ports of users: processes have certificates",
            );
        }
        match self.tls.as_ref().and_then(Tls::peer) {
            Some(peer) => peer.check()?,
            None => {
                return wrong(
                    "tls_server_config: client_ca_file is needed, and client_auth_type RequireAndVerifyClientCert",
                );
            }
        }
        Ok(self)
    }

    /// Returns the expiry of the server certificate, in seconds since the Unix epoch.
    #[must_use]
    pub fn certificate_end_s(&self) -> Option<i64> {
        self.tls.as_ref().and_then(Tls::end_s)
    }

    pub(crate) fn count(&self) -> Result<(), AuthRejection> {
        static BEGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
        let Some(rate) = self.rate else { return Ok(()) };
        self.taken.take("", 1, rate, BEGIN.elapsed()).map_err(AuthRejection::TooMany)
    }
}
