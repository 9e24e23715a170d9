//! Authenticates and authorizes each request against a listener's current configuration.

use std::fmt;
use std::sync::{Arc, OnceLock};

use axum::body::Body;
use axum::extract::{OriginalUri, Request};
use axum::http::{HeaderValue, Method, Uri, header};
use axum::response::Response;
use parking_lot::RwLock;
use tricord_model::Credentials;
use tricord_runtime::Metrics;

use crate::access::Access;
use crate::credentials::{LastUse, Principal, Tokens};
use crate::oidc::{self, FetchKeysFn};
use crate::refresh::{RefreshFuture, Refresher};
use crate::rejection::{AuthRejection, RejectionMetrics};
use crate::rules::WebRules;
use crate::tls::{Roles, Tls};
use crate::users::AuthResult;

/// Paths that need no authentication. They reveal only liveness and readiness, and probes have no
/// credentials.
const OPEN_PATHS: [&str; 2] = ["/health/live", "/health/ready"];

/// Fetches the latest tokens and passes them to [`Authenticator::set_tokens`]. Returns whether it succeeded.
pub type RefreshTokensFn = Box<dyn Fn() -> RefreshFuture<bool> + Send + Sync>;

/// The remote sources that are consulted before an unknown credential is rejected.
#[derive(Default)]
struct CredentialSources {
    fetch: OnceLock<FetchKeysFn>,
    renew: OnceLock<RefreshTokensFn>,
    renewal: Refresher,
}

impl fmt::Debug for CredentialSources {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("CredentialSources").finish_non_exhaustive()
    }
}

/// A listener's current security configuration, shared by clones. The default allows every request.
#[derive(Clone, Debug, Default)]
pub struct Authenticator {
    active: Arc<RwLock<ActiveConfig>>,
    sources: Arc<CredentialSources>,
    /// Normalizes the request path.
    tidy: Option<fn(&mut Uri)>,
    /// On the internal RPC port, authorizes calls by the roles in the peer's certificate.
    peers: Option<AuthorizeFn>,
    refused: RejectionMetrics,
}

/// Returns whether a peer with the given roles may call a method.
type AuthorizeFn = fn(&[String], &str) -> bool;

#[derive(Clone, Debug, Default)]
struct ActiveConfig {
    rules: Arc<WebRules>,
    /// Without an access file, every authenticated client has all permissions.
    access: Option<Arc<Access>>,
    /// The tokens from the metadata group. `version` is the version of the map that contained them.
    tokens: Arc<Tokens>,
    version: u64,
}

impl Authenticator {
    /// Creates an authenticator that applies `normalize_path` to each request before authorizing it. No later
    /// layer may rewrite the path.
    #[must_use]
    pub fn with_path_normalizer(tidy: fn(&mut Uri)) -> Self {
        Self { tidy: Some(tidy), ..Self::default() }
    }

    /// Creates an authenticator for the internal RPC port. `may_call` authorizes peers whose certificates
    /// name roles. While client certificates are optional, plaintext connections are accepted from peers that
    /// do not use TLS yet.
    #[must_use]
    pub fn for_peers(may_call: AuthorizeFn) -> Self {
        Self { peers: Some(may_call), ..Self::default() }
    }

    /// Returns whether plaintext connections are accepted although TLS is configured.
    #[must_use]
    pub fn takes_plain(&self) -> bool {
        self.peers.is_some() && self.active.read().rules.tls.as_ref().is_none_or(Tls::is_optional)
    }

    /// Registers the counter of rejected requests in `metrics`. Later clones share the counter.
    #[must_use]
    pub fn counted(self, metrics: &Metrics) -> Self {
        Self { refused: RejectionMetrics::new(metrics), ..self }
    }

    /// Returns a clone that does not normalize paths.
    #[must_use]
    pub fn plain(&self) -> Self {
        Self { tidy: None, ..self.clone() }
    }

    /// Replaces the rules. Open connections stay open, and the new rules apply to their next requests.
    pub fn set(&self, mut rules: WebRules) {
        let mut active = self.active.write();
        rules.users.after(&active.rules.users);
        active.rules = Arc::new(rules);
    }

    /// Replaces the access file.
    pub fn set_access(&self, mut access: Access) {
        let mut active = self.active.write();
        active.access.iter().for_each(|former| access.after(former));
        active.access = Some(Arc::new(access));
    }

    /// Returns whether an access file is configured.
    #[must_use]
    pub fn has_access(&self) -> bool {
        self.active.read().access.is_some()
    }

    /// Replaces the tokens from the metadata group if the map `version` is newer. They take effect only if an
    /// access file is configured.
    pub fn set_tokens(&self, version: u64, credentials: &Credentials) {
        let mut active = self.active.write();
        if version > active.version {
            let tokens = Tokens::of(credentials);
            tokens.after(&active.tokens);
            (active.tokens, active.version) = (Arc::new(tokens), version);
        }
    }

    /// Sets the callbacks that refresh tokens before an unknown token is rejected and that fetch OIDC keys.
    /// Only the first call has an effect.
    pub fn ask_elsewhere(&self, renew: RefreshTokensFn, fetch: FetchKeysFn) {
        let _ = (self.sources.renew.set(renew), self.sources.fetch.set(fetch));
    }

    /// Returns the last use of each credential that has been used since the process started.
    #[must_use]
    pub fn used(&self) -> Vec<LastUse> {
        let ActiveConfig { access, tokens, .. } = self.now();
        let of_file = access.iter().flat_map(|access| access.known());
        of_file.chain(tokens.known()).filter_map(|known| known.used()).collect()
    }

    fn now(&self) -> ActiveConfig {
        self.active.read().clone()
    }

    /// Returns whether TLS is configured.
    #[must_use]
    pub fn has_tls(&self) -> bool {
        self.active.read().rules.has_tls()
    }

    /// Returns whether basic authentication is configured.
    #[must_use]
    pub fn has_passwords(&self) -> bool {
        !self.active.read().rules.users.is_empty()
    }

    /// Returns the TLS configuration for new connections, or `None` if TLS is off.
    #[must_use]
    pub fn tls(&self) -> Option<Tls> {
        self.active.read().rules.tls.clone()
    }

    /// Passes the request to `next` if it is authorized, and rejects it otherwise. `is_grpc` selects the
    /// format of the rejection. Adds the configured headers to either response.
    pub async fn guarded<F: Future<Output = Response>>(
        &self,
        mut request: Request,
        is_grpc: bool,
        next: impl FnOnce(Request) -> F,
    ) -> Response {
        if let Some(tidy) = self.tidy {
            let given = OriginalUri(request.uri().clone());
            request.extensions_mut().insert(given);
            tidy(request.uri_mut());
        }
        let now = self.now();
        let is_head = request.method() == Method::HEAD;
        let mut answer = match self.admit(&now, request).await {
            Ok(request) => next(request).await,
            Err(refusal) => {
                self.refused.count(&refusal);
                let answer = if is_grpc { refusal.grpc() } else { refusal.http() };
                answer.map(|body| if is_head { Body::empty() } else { body })
            }
        };
        for (name, value) in &now.rules.headers {
            answer.headers_mut().insert(name.clone(), value.clone());
        }
        answer
    }

    /// Authenticates and authorizes a request, and returns it if it may proceed.
    async fn admit(&self, now: &ActiveConfig, mut request: Request) -> Result<Request, AuthRejection> {
        if OPEN_PATHS.contains(&request.uri().path()) {
            return Ok(request);
        }
        if let (Some(may_call), Some(Roles(roles))) = (self.peers, request.extensions().get()) {
            let method = request.uri().path();
            return match may_call(roles, method) {
                true => Ok(request),
                false => Err(AuthRejection::Forbidden(format!(
                    "a certificate for {} does not allow {method}",
                    roles.join(" and ")
                ))),
            };
        }
        now.rules.count()?;
        let login = request.headers().get(header::AUTHORIZATION).cloned();
        let access = now.access.as_deref();
        if let Some((access, token)) = access.zip(login.as_ref().and_then(bearer)) {
            if let Some(known) = access.token(token).or_else(|| now.tokens.get(token)) {
                return known.admit(request);
            }
            if let Some(oidc) = access.oidc().filter(|_| oidc::is_signed(token)) {
                // This future and the next are boxed, because otherwise every request would copy their state.
                Box::pin(oidc.admit(token, self.sources.fetch.get(), &mut request)).await?;
                return Ok(request);
            }
            return Box::pin(self.with_new_token(token)).await?.admit(request);
        }
        let name = match now.rules.users.judge(login.as_ref()).await {
            AuthResult::Authenticated(name) => name,
            AuthResult::Unknown => return Err(AuthRejection::Unknown),
            AuthResult::Busy => return Err(AuthRejection::Busy),
        };
        let Some(access) = access else { return Ok(request) };
        match access.user(&name.ok_or(AuthRejection::Unknown)?) {
            Some(known) => known.admit(request),
            None => Err(AuthRejection::Forbidden("you have no tenant and no right".to_owned())),
        }
    }

    /// Looks up an unknown token again after a refresh, because it may have just been created.
    async fn with_new_token(&self, token: &str) -> Result<Arc<Principal>, AuthRejection> {
        let known = || self.now().tokens.get(token).map(Arc::clone);
        if let Some(renew) = self.sources.renew.get() {
            let (renewal, now) = (&self.sources.renewal, tokio::time::Instant::now());
            if !renewal.since(now, || known().is_some(), async || renew().await).await {
                return Err(AuthRejection::Unverifiable);
            }
        }
        known().ok_or(AuthRejection::Unknown)
    }
}

/// Returns the bearer token in an `Authorization` header.
fn bearer(login: &HeaderValue) -> Option<&str> {
    let (scheme, token) = login.to_str().ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}
