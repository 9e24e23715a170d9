//! A validated web configuration.

use std::collections::BTreeSet;
use std::sync::LazyLock;
use std::time::Instant;

use axum::http::{HeaderName, HeaderValue};
use tricord_runtime::{TokenBuckets, TokenRate};

use crate::error::{WebConfigError, invalid_config};
use crate::rejection::AuthRejection;
use crate::tls::{PeerTls, ServerTls};
use crate::users::BasicAuthUsers;

/// The TLS setup, users, response headers and rate limit of a listener.
#[derive(Debug, Default)]
pub struct WebRules {
    pub(crate) tls: Option<ServerTls>,
    pub(crate) users: BasicAuthUsers,
    pub(crate) headers: Vec<(HeaderName, HeaderValue)>,
    pub(crate) rate: Option<TokenRate>,
    pub(crate) rate_limiter: TokenBuckets,
}

impl WebRules {
    /// Returns whether TLS is configured.
    #[must_use]
    pub fn has_tls(&self) -> bool {
        self.tls.is_some()
    }

    /// Returns whether clients must authenticate with a password or a certificate.
    #[must_use]
    pub fn requires_authentication(&self) -> bool {
        !self.users.is_empty() || self.tls.as_ref().is_some_and(ServerTls::verifies_clients)
    }

    /// Returns the names of the basic authentication users.
    #[must_use]
    pub fn user_names(&self) -> BTreeSet<String> {
        self.users.names().cloned().collect()
    }

    /// Returns the TLS client configuration for calls to peers whose certificates are signed by the client
    /// CA.
    #[must_use]
    pub fn peer_tls(&self) -> Option<PeerTls> {
        self.tls.as_ref()?.peer().cloned()
    }

    /// Validates the rules for the internal RPC port, on which every process needs a certificate that its
    /// peers accept.
    ///
    /// # Errors
    /// [`WebConfigError`] if users or a rate limit are configured, client certificates are not verified, or
    /// peers would reject this process's certificate.
    pub fn validate_for_peers(self) -> Result<Self, WebConfigError> {
        if !self.users.is_empty() || self.rate.is_some() {
            return invalid_config(
                "basic_auth_users and rate_limit are not supported for internal RPC, where processes \
                 authenticate with certificates",
            );
        }
        match self.tls.as_ref().and_then(ServerTls::peer) {
            Some(peer) => peer.check_own_certificate()?,
            None => {
                return invalid_config(
                    "tls_server_config: internal RPC requires client_ca_file and client_auth_type \
                     RequireAndVerifyClientCert",
                );
            }
        }
        Ok(self)
    }

    /// Returns the expiry of the server certificate, in seconds since the Unix epoch.
    #[must_use]
    pub fn certificate_expiry_s(&self) -> Option<i64> {
        self.tls.as_ref().and_then(ServerTls::expiry_s)
    }

    pub(crate) fn check_rate_limit(&self) -> Result<(), AuthRejection> {
        static START: LazyLock<Instant> = LazyLock::new(Instant::now);
        let Some(rate) = self.rate else { return Ok(()) };
        self.rate_limiter.take("", 1, rate, START.elapsed()).map_err(AuthRejection::RateLimited)
    }
}
