//! Authenticates and authorizes each request against a listener's current configuration.

mod active_config;
mod credential_check;
mod revocation;
mod sessions;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::body::Body;
use axum::extract::{OriginalUri, Request};
use axum::http::{Method, Uri, header};
use axum::response::Response;
use parking_lot::RwLock;
use tokio::sync::SetOnce;
use tricord_model::{SignInRequirement, Tenant, TokenCredentials};
use tricord_runtime::Metrics;

use self::active_config::ActiveConfig;
pub use self::revocation::RevocationWatcher;
use crate::access::AccessPolicy;
use crate::agent_listener::AgentListener;
use crate::audit::{self, AuditRecord};
use crate::browser::{self, BrowserPolicy, UI_HEADER};
use crate::browser_token;
use crate::credentials::{CredentialLastUse, TokenTable};
use crate::login::{Login, LoginError, request_tenant};
use crate::oidc::FetchKeysFn;
use crate::peer_secret::{PeerSecret, RPC_SECRET_FILE_HEADER, check_peer};
use crate::refresh::{RefreshCoalescer, RefreshFuture};
use crate::rejection::{AuthRejection, RejectionMetrics};
use crate::route::{Route, RouteAccess, RouteLookup, RouteOption, has_option, required_access};
use crate::rules::WebRules;
use crate::session::SessionSource;
use crate::setup_guard::SetupRestriction;
use crate::tls::{PeerRoles, ServerTls};
use crate::user_table::StoredUser;

/// The user name under which protocols other than HTTP send a token as the password.
const TOKEN_USER: &str = "token";
const KEY_REFRESH_INTERVAL: Duration = Duration::from_secs(60);
/// The longest time for which a request waits for [`Authenticator::finish_startup`].
const STARTUP_TIMEOUT: Duration = Duration::from_secs(1);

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
    started: SetOnce<()>,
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
    /// Without a policy, no other origin is allowed, and hosts are not checked.
    browser_policy: Option<Arc<dyn BrowserPolicy>>,
    agent_listener: Option<AgentListener>,
    is_loopback_listener: bool,
    /// On the internal RPC port, authorizes calls by the roles in the peer's certificate.
    authorize_peer: Option<AuthorizeFn>,
    peer_secret: Option<Arc<PeerSecret>>,
    rejections: RejectionMetrics,
}

/// Returns whether a peer with the given roles may call a method.
type AuthorizeFn = fn(&[String], &str) -> bool;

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

    /// Returns a clone for an RPC port that has a secret.
    #[must_use]
    pub fn with_peer_secret(&self, secret: PeerSecret) -> Self {
        Self { peer_secret: Some(Arc::new(secret)), ..self.clone() }
    }

    /// Returns whether plaintext connections are accepted although TLS is configured.
    #[must_use]
    pub fn accepts_plaintext(&self) -> bool {
        self.authorize_peer.is_some()
            && self.active.read().rules.tls.as_ref().is_none_or(ServerTls::is_client_cert_optional)
    }

    /// Returns whether an RPC port currently accepts callers that have neither a secret nor a certificate.
    #[must_use]
    pub fn accepts_any_peer(&self) -> bool {
        self.accepts_plaintext() && !self.peer_secret.as_ref().is_some_and(|secret| (secret.is_required)())
    }

    /// Registers the counter of rejected requests in `metrics`. Later clones share the counter.
    #[must_use]
    pub fn with_metrics(self, metrics: &Metrics) -> Self {
        Self { rejections: RejectionMetrics::new(metrics), ..self }
    }

    /// Returns a clone that checks the origins and hosts of requests with `policy`, and sends its redirects.
    #[must_use]
    pub fn with_browser_policy(&self, policy: Arc<dyn BrowserPolicy>) -> Self {
        Self { browser_policy: Some(policy), ..self.clone() }
    }

    /// Returns a clone for a listener that only this machine can reach, or for another one.
    #[must_use]
    pub fn with_loopback_listener(&self, is_loopback_listener: bool) -> Self {
        Self { is_loopback_listener, ..self.clone() }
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
        static WRITE: Route = Route::without_path(RouteAccess::Write, &[RouteOption::Ingestion]);
        self.with_routes(|_, _| Some(&WRITE))
    }

    /// Returns a clone that does not normalize paths.
    #[must_use]
    pub fn without_path_normalizer(&self) -> Self {
        Self { normalize_path: None, ..self.clone() }
    }

    /// Returns an authenticator for a protocol without credentials, which keeps only the browser policy.
    #[must_use]
    pub fn without_credentials(&self) -> Self {
        Self { browser_policy: self.browser_policy.clone(), ..Self::default() }
    }

    /// Returns a clone for a Jaeger or SkyWalking listener. Every request requires the write permission, and
    /// the `authentication` header counts as a bearer token. If `tenant` is set, it replaces the tenant header
    /// of every request, even if authentication is off.
    #[must_use]
    pub fn for_agent_listener(&self, tenant: Option<Tenant>) -> Self {
        Self { agent_listener: Some(AgentListener { tenant }), ..self.without_path_normalizer().for_writes() }
    }

    /// Replaces the rules. Open connections stay open, and the new rules apply to their requests.
    pub fn set_rules(&self, rules: WebRules) {
        let mut active = self.active.write();
        active.users = Arc::new(active.users.with_users(&rules.users, active.users.stored.clone()));
        active.rules = Arc::new(rules);
        active.has_rules_file = true;
    }

    /// Replaces the access file.
    pub fn set_access(&self, mut access: AccessPolicy) {
        let mut active = self.active.write();
        active.access.iter().for_each(|previous| access.inherit_state(previous));
        active.access = Some(Arc::new(access));
    }

    /// Replaces the users from the configuration store. They take effect only if clients need credentials.
    pub fn set_stored_users(&self, users: BTreeMap<String, StoredUser>) {
        let mut active = self.active.write();
        active.users = Arc::new(active.users.with_users(&active.rules.users, users));
    }

    /// Returns the names of the users in the web configuration.
    #[must_use]
    pub fn file_user_names(&self) -> BTreeSet<String> {
        self.active.read().rules.user_names()
    }

    /// Returns whether the web configuration has users, or there is an access file.
    #[must_use]
    pub fn files_require_credentials(&self) -> bool {
        self.active.read().files_require_credentials()
    }

    /// Returns the requirement to sign in that the metadata group stores.
    #[must_use]
    pub fn sign_in_requirement(&self) -> Option<SignInRequirement> {
        self.active.read().sign_in
    }

    /// Returns whether there is an access file or a stored requirement to sign in.
    #[must_use]
    pub fn accepts_tokens(&self) -> bool {
        self.active.read().accepts_tokens()
    }

    /// Delays requests until [`Self::finish_startup`], unless files require credentials. The tokens decide whether
    /// clients must sign in.
    pub fn begin_startup(&self) {
        let mut active = self.active.write();
        active.is_starting = true;
        active.may_enable_sign_in = true;
    }

    /// Returns whether it is still unknown if clients need credentials.
    #[must_use]
    pub fn is_undecided(&self) -> bool {
        self.active.read().is_undecided()
    }

    /// Declares that the tokens are up to date.
    pub fn finish_startup(&self) {
        self.active.write().is_starting = false;
        let _ = self.sources.started.set(());
    }

    /// Replaces the tokens from the metadata group, if they come from a newer shard map than the current
    /// tokens. They take effect only if the listener [accepts tokens](Self::accepts_tokens).
    pub fn set_tokens(&self, map_version: u64, credentials: &TokenCredentials) {
        let mut active = self.active.write();
        if map_version > active.map_version {
            let tokens = TokenTable::from_credentials(credentials);
            tokens.inherit_state(&active.tokens);
            (active.tokens, active.map_version) = (Arc::new(tokens), map_version);
            active.sign_in =
                credentials.get(SignInRequirement::TOKEN_NAME).and_then(SignInRequirement::from_token);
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
        self.active.read().requires_authentication()
    }

    /// Returns whether basic authentication is configured.
    #[must_use]
    pub fn has_basic_auth(&self) -> bool {
        let active = self.active.read();
        active.sign_in.is_some() || (active.files_require_credentials() && !active.users.passwords.is_empty())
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
        let mut config = self.snapshot();
        if config.is_undecided() && required_access(&request) != RouteAccess::Probe {
            let _ = Box::pin(tokio::time::timeout(STARTUP_TIMEOUT, self.sources.started.wait())).await;
            config = self.snapshot();
        }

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
        if !is_grpc
            && let Some(file) = self.peer_secret.as_ref().and_then(|secret| secret.file_header.clone())
        {
            response.headers_mut().insert(RPC_SECRET_FILE_HEADER, file);
        }
        for (name, value) in &config.rules.headers {
            response.headers_mut().insert(name.clone(), value.clone());
        }
        response
    }

    /// Returns the credentials of a client that is not an HTTP client. The password of the user `token` is a
    /// bearer token, unless a user has that name.
    #[must_use]
    pub fn login(&self, user: &str, password: &str) -> Login {
        if user == TOKEN_USER && !self.active.read().users.passwords.names().any(|name| name == TOKEN_USER) {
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

    /// Rejects a request that another website could have sent through a user's browser.
    fn check_browser(&self, config: &ActiveConfig, request: &Request) -> Result<(), AuthRejection> {
        let policy = self.browser_policy.as_deref();
        if config.browser_token_origin(request).is_none() {
            browser::check_origin(request, policy)?;
        }

        // DNS rebinding gives a website no credentials. A listener on another address has names that this process
        // does not know, such as those of a Kubernetes Service.
        let is_anonymous = !(config.requires_authentication() || config.is_undecided())
            || (config.allows_anonymous_writes() && has_option(request, RouteOption::Ingestion));
        match policy {
            Some(policy) if self.is_loopback_listener && is_anonymous => browser::check_host(request, policy),
            _ => Ok(()),
        }
    }

    /// Rejects a restricted change of the setup, or passes the restriction to the handler of a GET request.
    fn check_setup(&self, config: &ActiveConfig, request: &mut Request) -> Result<(), AuthRejection> {
        if has_option(request, RouteOption::Setup)
            && !config.requires_authentication()
            && let Some(restriction) = SetupRestriction::from_request(request, self.is_loopback_listener)
        {
            if !request.method().is_safe() {
                return Err(AuthRejection::Forbidden(restriction.0));
            }
            request.extensions_mut().insert(restriction);
        }
        Ok(())
    }

    /// Authenticates and authorizes a request, and returns it if it may proceed.
    async fn authorize(&self, config: &ActiveConfig, mut request: Request) -> Result<Request, AuthRejection> {
        let required = required_access(&request);
        if required == RouteAccess::Probe {
            return Ok(request);
        }
        if self.authorize_peer.is_some() {
            check_peer(&request, self.peer_secret.as_deref())?;
        }
        if let (Some(may_call), Some(PeerRoles(roles))) = (self.authorize_peer, request.extensions().get()) {
            let method = request.uri().path();
            return if may_call(roles, method) {
                Ok(request)
            } else {
                Err(AuthRejection::Forbidden(format!(
                    "a certificate for role {} is not authorized to call {method}",
                    roles.join(" and ")
                )))
            };
        }

        config.rules.check_rate_limit()?;
        if let Some(listener) = &self.agent_listener {
            listener.prepare(&mut request)?;
        }
        self.check_browser(config, &request)?;
        if required == RouteAccess::Public {
            return Ok(request);
        }

        if config.is_undecided() {
            return Err(AuthRejection::Starting);
        }
        self.check_setup(config, &mut request)?;

        if config.requires_credentials() {
            // This future is boxed, because otherwise every request would copy its state.
            Box::pin(self.check_credentials(config, &mut request)).await?;
        } else {
            config.authorize_user(None, &mut request)?;
            if !(config.has_rules_file || config.may_enable_sign_in) || self.authorize_peer.is_some() {
                return Ok(request);
            }
        }

        let watcher = RevocationWatcher::new(self, &request);
        request.extensions_mut().insert(watcher.clone());
        Ok(request.map(|body| watcher.guard_body(body)))
    }
}
