//! Authenticates and authorizes each request against a listener's current configuration.

mod credential_check;
mod revocation;
mod sessions;

use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::body::Body;
use axum::extract::{OriginalUri, Request};
use axum::http::{HeaderValue, Method, Uri, header};
use axum::response::Response;
use parking_lot::RwLock;
use tricord_model::{Tenant, TokenCredentials};
use tricord_runtime::Metrics;

pub use self::revocation::RevocationWatcher;
use crate::access::AccessPolicy;
use crate::agent_listener::AgentListener;
use crate::audit::{self, AuditRecord};
use crate::browser::{self, BrowserPolicy, UI_HEADER};
use crate::browser_token;
use crate::credentials::{CredentialLastUse, Principal, TokenTable};
use crate::identity::{ClientIdentity, ClientName, needs_identity};
use crate::login::{Login, LoginError, request_tenant};
use crate::oidc::FetchKeysFn;
use crate::refresh::{RefreshCoalescer, RefreshFuture};
use crate::rejection::{AuthRejection, RejectionMetrics};
use crate::route::{Route, RouteAccess, RouteLookup, required_access};
use crate::rules::WebRules;
use crate::session::{SessionSource, SessionTable};
use crate::tls::{PeerRoles, ServerTls};

/// The user name under which protocols other than HTTP send a token as the password.
const TOKEN_USER: &str = "token";
const KEY_REFRESH_INTERVAL: Duration = Duration::from_secs(60);

/// Fetches the latest tokens and passes them to [`Authenticator::set_tokens`]. Returns whether it succeeded.
pub type RefreshTokensFn = Box<dyn Fn() -> RefreshFuture<bool> + Send + Sync>;

/// The remote sources that are consulted before an unknown credential is rejected.
#[derive(Default)]
struct CredentialSources {
    fetch_keys: OnceLock<FetchKeysFn>,
    refresh_tokens: OnceLock<RefreshTokensFn>,
    token_refresher: RefreshCoalescer,
    sessions: OnceLock<Arc<dyn SessionSource>>,
    session_refresher: RefreshCoalescer,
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
    normalize_path: Option<fn(&mut Uri)>,
    find_route: Option<RouteLookup>,
    /// Set on a listener that serves the web UI.
    browser_policy: Option<Arc<dyn BrowserPolicy>>,
    agent_listener: Option<AgentListener>,
    /// On the internal RPC port, authorizes calls by the roles in the peer's certificate.
    authorize_peer: Option<AuthorizeFn>,
    rejections: RejectionMetrics,
}

/// Returns whether a peer with the given roles may call a method.
type AuthorizeFn = fn(&[String], &str) -> bool;

#[derive(Clone, Debug, Default)]
struct ActiveConfig {
    rules: Arc<WebRules>,
    /// Whether `rules` come from a file, whose next version may add the first user.
    has_rules_file: bool,
    /// Without an access file, every authenticated client has all permissions.
    access: Option<Arc<AccessPolicy>>,
    /// The tokens from the metadata group.
    tokens: Arc<TokenTable>,
    /// The version of the shard map that contained `tokens`.
    map_version: u64,
    sessions: Arc<SessionTable>,
    /// The revision of the stored sessions.
    session_revision: u64,
}

impl ActiveConfig {
    /// Returns the origin of an OTLP/HTTP request if any browser token lists it.
    fn browser_token_origin(&self, request: &Request) -> Option<HeaderValue> {
        let (access, origin) = (self.access.as_ref()?, request.headers().get(header::ORIGIN)?);
        let is_allowed = browser_token::accepts_browser_token(request)
            && (access.browser_origins().allows(origin) || self.tokens.browser_origins().allows(origin));
        is_allowed.then(|| origin.clone())
    }

    fn requires_credentials(&self) -> bool {
        self.access.is_some() || !self.rules.users.is_empty()
    }

    /// Authorizes the request of a user whose password was correct. `name` is `None` if no users are configured.
    fn authorize_user(&self, name: Option<String>, request: &mut Request) -> Result<(), AuthRejection> {
        ClientName::attach(request, name.as_deref());
        let Some(access) = &self.access else {
            if needs_identity(request) {
                request.extensions_mut().insert(ClientIdentity::unrestricted(name));
            }
            return Ok(());
        };

        let name = name.ok_or(AuthRejection::Unauthenticated)?;
        match access.user(&name) {
            Some(principal) => principal.authorize(request),
            None if needs_identity(request) => {
                request.extensions_mut().insert(ClientIdentity::from_grants(Some(name.as_str()), []));
                Ok(())
            }
            None => Err(AuthRejection::Forbidden(
                "the user has no tenants or permissions in the access file".to_owned(),
            )),
        }
    }

    /// Returns the principal of the token with the given SHA-256 hash. Tokens require an access file.
    fn token(&self, digest: &[u8; 32]) -> Option<&Arc<Principal>> {
        self.access.as_ref()?.token(digest).or_else(|| self.tokens.get(digest))
    }
}

impl Authenticator {
    /// Creates an authenticator that applies `normalize_path` to each request before authorizing it. No later
    /// layer may rewrite the path.
    #[must_use]
    pub fn with_path_normalizer(normalize_path: fn(&mut Uri)) -> Self {
        Self { normalize_path: Some(normalize_path), ..Self::default() }
    }

    /// Creates an authenticator for the internal RPC port. `may_call` authorizes peers whose certificates
    /// name roles. While client certificates are optional, plaintext connections are accepted from peers that
    /// do not use TLS yet.
    #[must_use]
    pub fn for_peers(may_call: AuthorizeFn) -> Self {
        Self { authorize_peer: Some(may_call), ..Self::default() }
    }

    /// Returns whether plaintext connections are accepted although TLS is configured.
    #[must_use]
    pub fn accepts_plaintext(&self) -> bool {
        self.authorize_peer.is_some()
            && self.active.read().rules.tls.as_ref().is_none_or(ServerTls::is_client_cert_optional)
    }

    /// Registers the counter of rejected requests in `metrics`. Later clones share the counter.
    #[must_use]
    pub fn with_metrics(self, metrics: &Metrics) -> Self {
        Self { rejections: RejectionMetrics::new(metrics), ..self }
    }

    /// Returns a clone for a listener that serves the web UI. It checks the origin of administrative
    /// requests and sends the redirects of `policy`.
    #[must_use]
    pub fn with_browser_policy(&self, policy: Arc<dyn BrowserPolicy>) -> Self {
        Self { browser_policy: Some(policy), ..self.clone() }
    }

    /// Returns a clone that authorizes each request by the route that `find_route` returns. The server must not
    /// pass a request without a route to a handler (see [`Route::from_request`]).
    #[must_use]
    pub fn with_routes(&self, find_route: RouteLookup) -> Self {
        Self { find_route: Some(find_route), ..self.clone() }
    }

    /// Returns a clone for a listener on which every request requires the write permission.
    #[must_use]
    pub fn for_writes(&self) -> Self {
        static WRITE: Route = Route::without_path(RouteAccess::Write, &[]);
        self.with_routes(|_, _| Some(&WRITE))
    }

    /// Returns a clone that does not normalize paths.
    #[must_use]
    pub fn without_path_normalizer(&self) -> Self {
        Self { normalize_path: None, ..self.clone() }
    }

    /// Returns a clone for a Jaeger or SkyWalking listener. Every request requires the write permission, and
    /// the `authentication` header counts as a bearer token. If `tenant` is set, it replaces the tenant header
    /// of every request, even if authentication is off.
    #[must_use]
    pub fn for_agent_listener(&self, tenant: Option<Tenant>) -> Self {
        Self {
            agent_listener: Some(AgentListener { tenant }),
            browser_policy: None,
            ..self.without_path_normalizer().for_writes()
        }
    }

    /// Replaces the rules. Open connections stay open, and the new rules apply to their requests.
    pub fn set_rules(&self, mut rules: WebRules) {
        let mut active = self.active.write();
        rules.users.inherit_state(&active.rules.users);
        active.rules = Arc::new(rules);
        active.has_rules_file = true;
    }

    /// Replaces the access file.
    pub fn set_access(&self, mut access: AccessPolicy) {
        let mut active = self.active.write();
        active.access.iter().for_each(|previous| access.inherit_state(previous));
        active.access = Some(Arc::new(access));
    }

    /// Returns whether an access file is configured.
    #[must_use]
    pub fn has_access_policy(&self) -> bool {
        self.active.read().access.is_some()
    }

    /// Replaces the tokens from the metadata group, if they come from a newer shard map than the current
    /// tokens. They take effect only if an access file is configured.
    pub fn set_tokens(&self, map_version: u64, credentials: &TokenCredentials) {
        let mut active = self.active.write();
        if map_version > active.map_version {
            let tokens = TokenTable::from_credentials(credentials);
            tokens.inherit_state(&active.tokens);
            (active.tokens, active.map_version) = (Arc::new(tokens), map_version);
        }
    }

    /// Sets the callbacks that refresh tokens before an unknown token is rejected and that fetch OIDC keys.
    /// Only the first call has an effect.
    pub fn set_credential_sources(&self, refresh_tokens: RefreshTokensFn, fetch_keys: FetchKeysFn) {
        let _ = (self.sources.refresh_tokens.set(refresh_tokens), self.sources.fetch_keys.set(fetch_keys));
    }

    /// Refreshes the OIDC provider's keys forever, so that an idle process also learns of a withdrawn key.
    pub async fn watch_oidc_keys(&self) {
        loop {
            tokio::time::sleep(KEY_REFRESH_INTERVAL).await;

            let access = self.snapshot().access;
            let oidc = access.as_ref().and_then(|access| access.oidc());
            if let Some((oidc, fetch)) = oidc.zip(self.sources.fetch_keys.get()) {
                oidc.refresh_keys(|| false, fetch).await;
            }
        }
    }

    /// Returns the last use of each credential that has been used since the process started.
    #[must_use]
    pub fn last_uses(&self) -> Vec<CredentialLastUse> {
        let ActiveConfig { access, tokens, .. } = self.snapshot();
        let file_principals = access.iter().flat_map(|access| access.principals());
        file_principals.chain(tokens.principals()).filter_map(|principal| principal.last_use()).collect()
    }

    fn snapshot(&self) -> ActiveConfig {
        self.active.read().clone()
    }

    /// Returns whether TLS is configured.
    #[must_use]
    pub fn has_tls(&self) -> bool {
        self.active.read().rules.has_tls()
    }

    /// Returns whether clients need a password, a token or a certificate.
    #[must_use]
    pub fn requires_authentication(&self) -> bool {
        let active = self.active.read();
        active.access.is_some() || active.rules.requires_authentication()
    }

    /// Returns whether basic authentication is configured.
    #[must_use]
    pub fn has_basic_auth(&self) -> bool {
        !self.active.read().rules.users.is_empty()
    }

    /// Returns the TLS configuration for new connections, or `None` if TLS is off.
    #[must_use]
    pub fn tls(&self) -> Option<ServerTls> {
        self.active.read().rules.tls.clone()
    }

    /// Passes the request to `next` if it is authorized, and rejects it otherwise. `is_grpc` selects the
    /// format of the rejection. Adds the configured headers to either response.
    pub async fn handle_request<F: Future<Output = Response>>(
        &self,
        mut request: Request,
        is_grpc: bool,
        next: impl FnOnce(Request) -> F,
    ) -> Response {
        if let Some(normalize_path) = self.normalize_path {
            let original = OriginalUri(request.uri().clone());
            request.extensions_mut().insert(original);
            normalize_path(request.uri_mut());
        }
        if let Some(route) = self.find_route.and_then(|find| find(request.method(), request.uri().path())) {
            request.extensions_mut().insert(route);
        }

        audit::with_record(AuditRecord::start(&request), self.respond(request, is_grpc, next)).await
    }

    async fn respond<F: Future<Output = Response>>(
        &self,
        request: Request,
        is_grpc: bool,
        next: impl FnOnce(Request) -> F,
    ) -> Response {
        let config = self.snapshot();
        let is_head = request.method() == Method::HEAD;
        let is_from_ui = request.headers().contains_key(UI_HEADER);
        let reject = |rejection: AuthRejection| {
            self.rejections.count(&rejection);
            let mut response =
                if is_grpc { rejection.into_grpc_response() } else { rejection.into_http_response() };
            // The UI has its own sign-in form, and a challenge would open the browser's password dialog.
            if is_from_ui {
                response.headers_mut().remove(header::WWW_AUTHENTICATE);
            }
            response.map(|body| if is_head { Body::empty() } else { body })
        };

        let redirect = self.browser_policy.as_ref().and_then(|policy| policy.redirect(&request));
        let cors_origin = config.browser_token_origin(&request);
        let mut response = match redirect {
            Some(redirect) => config.rules.check_rate_limit().map_or_else(reject, |()| redirect),
            // Not rate limited, because a failed preflight would hide the 429 and its delay from the page.
            None if cors_origin.is_some() && request.method() == Method::OPTIONS => {
                browser_token::preflight_response(&request)
            }
            None => match self.authorize(&config, request).await {
                Ok(request) => {
                    audit::record_tenant(request.headers());
                    let watcher = RevocationWatcher::from_extensions(request.extensions());
                    next(request).await.map(|body| watcher.guard_body(body))
                }
                Err(rejection) => reject(rejection),
            },
        };
        audit::record_response(&response);

        if let Some(origin) = cors_origin {
            browser_token::add_cors_headers(response.headers_mut(), origin);
        }
        for (name, value) in &config.rules.headers {
            response.headers_mut().insert(name.clone(), value.clone());
        }
        response
    }

    /// Returns the credentials of a client that is not an HTTP client. The password of the user `token` is a
    /// bearer token, unless the web configuration has a user of that name.
    #[must_use]
    pub fn login(&self, user: &str, password: &str) -> Login {
        if user == TOKEN_USER && !self.active.read().rules.users.names().any(|name| name == TOKEN_USER) {
            return Login::from_token(password);
        }
        Login::from_password(user, password)
    }

    /// Checks that `login` may read `tenant`, and returns the tenant. If `tenant` is `None`, the result is the
    /// tenant of an HTTP request without a tenant header.
    ///
    /// # Errors
    /// [`LoginError`] if an HTTP query with the same credentials would be rejected.
    pub async fn authorize_read(&self, login: &Login, tenant: Option<&Tenant>) -> Result<Tenant, LoginError> {
        let (config, request) = (self.snapshot(), login.read_request(tenant)?);
        match self.authorize(&config, request).await {
            Ok(request) => request_tenant(&request),
            Err(rejection) => {
                self.rejections.count(&rejection);
                Err(rejection.into())
            }
        }
    }

    /// Waits until `login` may no longer read `tenant`, and returns the reason.
    pub async fn wait_for_revocation(&self, login: &Login, tenant: &Tenant) -> LoginError {
        match login.read_request(Some(tenant)).map(|request| RevocationWatcher::new(self, &request)) {
            Ok(watcher) => watcher.revoked().await,
            Err(error) => error,
        }
    }

    /// Authenticates and authorizes a request, and returns it if it may proceed.
    async fn authorize(&self, config: &ActiveConfig, mut request: Request) -> Result<Request, AuthRejection> {
        let required = required_access(&request);
        if required == RouteAccess::Probe {
            return Ok(request);
        }
        if let (Some(may_call), Some(PeerRoles(roles))) = (self.authorize_peer, request.extensions().get()) {
            let method = request.uri().path();
            return match may_call(roles, method) {
                true => Ok(request),
                false => Err(AuthRejection::Forbidden(format!(
                    "a certificate for role {} is not authorized to call {method}",
                    roles.join(" and ")
                ))),
            };
        }

        config.rules.check_rate_limit()?;
        if let Some(listener) = &self.agent_listener {
            listener.prepare(&mut request)?;
        }
        if let Some(policy) = self.browser_policy.as_deref() {
            browser::check_origin(&request, policy)?;
        }
        if required == RouteAccess::Public {
            return Ok(request);
        }

        if config.requires_credentials() {
            // This future is boxed, because otherwise every request would copy its state.
            Box::pin(self.check_credentials(config, &mut request)).await?;
        } else {
            config.authorize_user(None, &mut request)?;
            if !config.has_rules_file || self.authorize_peer.is_some() {
                return Ok(request);
            }
        }

        let watcher = RevocationWatcher::new(self, &request);
        request.extensions_mut().insert(watcher.clone());
        Ok(request.map(|body| watcher.guard_body(body)))
    }
}
