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

/// They say no more than that the process is there and ready, and those who ask for them have no password at hand.
const OPEN_PATHS: [&str; 2] = ["/health/live", "/health/ready"];

/// Has [`Authenticator::set_tokens`] called with the newest tokens; answers whether that was possible.
pub type RefreshTokensFn = Box<dyn Fn() -> RefreshFuture<bool> + Send + Sync>;

/// What is asked for elsewhere before somebody is refused.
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
    /// Makes a path the one that its sender meant.
    tidy: Option<fn(&mut Uri)>,
    /// For the port of other processes: which roles may call what.
    peers: Option<AuthorizeFn>,
    refused: RejectionMetrics,
}

/// Whether those with some roles may call a method.
type AuthorizeFn = fn(&[String], &str) -> bool;

#[derive(Clone, Debug, Default)]
struct ActiveConfig {
    rules: Arc<WebRules>,
    /// Where nothing is said of it, all may do all.
    access: Option<Arc<Access>>,
    /// Tokens that the metadata group keeps, and the version of the map that had them.
    tokens: Arc<Tokens>,
    version: u64,
}

impl Authenticator {
    /// Creates an authenticator that normalizes each path with `tidy` before authorizing it. No later layer
    /// may rewrite the path.
    #[must_use]
    pub fn with_path_normalizer(tidy: fn(&mut Uri)) -> Self {
        Self { tidy: Some(tidy), ..Self::default() }
    }

    /// For the port by which Tricord's processes call each other. While certificates are verified where they are given, those
    /// may come without TLS that do not know of it yet. `may_call` judges those whose certificates name roles.
    #[must_use]
    pub fn for_peers(may_call: AuthorizeFn) -> Self {
        Self { peers: Some(may_call), ..Self::default() }
    }

    /// Returns whether plaintext connections are accepted although TLS is configured.
    #[must_use]
    pub fn takes_plain(&self) -> bool {
        self.peers.is_some() && self.active.read().rules.tls.as_ref().is_none_or(Tls::is_optional)
    }

    /// Counts who is refused among the metrics of a process. Copies that are made later do the same.
    #[must_use]
    pub fn counted(self, metrics: &Metrics) -> Self {
        Self { refused: RejectionMetrics::new(metrics), ..self }
    }

    /// The same for a port that takes paths as they are.
    #[must_use]
    pub fn plain(&self) -> Self {
        Self { tidy: None, ..self.clone() }
    }

    /// Puts other rules in force. Connections that are open stay so, and their next requests are judged by these.
    pub fn set(&self, mut rules: WebRules) {
        let mut active = self.active.write();
        rules.users.after(&active.rules.users);
        active.rules = Arc::new(rules);
    }

    /// Says what each of those may do who come in.
    pub fn set_access(&self, mut access: Access) {
        let mut active = self.active.write();
        active.access.iter().for_each(|former| access.after(former));
        active.access = Some(Arc::new(access));
    }

    /// Whether something is said of what they may do.
    #[must_use]
    pub fn has_access(&self) -> bool {
        self.active.read().access.is_some()
    }

    /// Adds the tokens that the metadata group keeps, as they are in a version of its map. They count where something is said of
    /// access.
    pub fn set_tokens(&self, version: u64, credentials: &Credentials) {
        let mut active = self.active.write();
        if version > active.version {
            let tokens = Tokens::of(credentials);
            tokens.after(&active.tokens);
            (active.tokens, active.version) = (Arc::new(tokens), version);
        }
    }

    /// Says how tokens are renewed before one that is not known is refused, and who gets the keys of identity providers. Only the
    /// first call counts.
    pub fn ask_elsewhere(&self, renew: RefreshTokensFn, fetch: FetchKeysFn) {
        let _ = (self.sources.renew.set(renew), self.sources.fetch.set(fetch));
    }

    /// When those last came in who may, as far as they did since this process began.
    #[must_use]
    pub fn used(&self) -> Vec<LastUse> {
        let ActiveConfig { access, tokens, .. } = self.now();
        let of_file = access.iter().flat_map(|access| access.known());
        of_file.chain(tokens.known()).filter_map(|known| known.used()).collect()
    }

    fn now(&self) -> ActiveConfig {
        self.active.read().clone()
    }

    /// Whether clients reach the ports by TLS.
    #[must_use]
    pub fn has_tls(&self) -> bool {
        self.active.read().rules.has_tls()
    }

    /// Whether there are names with passwords.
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

    /// Lets a request go on whose sender may do what it asks.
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
                // Boxed, as the next one: their size would be copied with every request.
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

    /// Who has a token that nobody knew: it may have been made a moment ago.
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

/// The token of a header.
fn bearer(login: &HeaderValue) -> Option<&str> {
    let (scheme, token) = login.to_str().ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}
