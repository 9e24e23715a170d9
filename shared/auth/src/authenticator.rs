//! Who may come in at the ports of users, and how: TLS, client certificates, names with passwords, a rate, and headers of
//! answers. The file that says it has the format of Prometheus' web configuration, so that people can use those they have.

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
use crate::credentials::{Known, Tokens, Used};
use crate::oidc::{self, Fetch};
use crate::refresh::{Later, Renewal};
use crate::rejection::{Refusal, Refusals};
use crate::rules::WebRules;
use crate::tls::{Roles, Tls};
use crate::users::Login;

/// They say no more than that the process is there and ready, and those who ask for them have no password at hand.
const OPEN_PATHS: [&str; 2] = ["/health/live", "/health/ready"];

/// Has [`Web::set_tokens`] called with the newest tokens; answers whether that was possible.
pub type Renew = Box<dyn Fn() -> Later<bool> + Send + Sync>;

/// What is asked for elsewhere before somebody is refused.
#[derive(Default)]
struct Elsewhere {
    fetch: OnceLock<Fetch>,
    renew: OnceLock<Renew>,
    renewal: Renewal,
}

impl fmt::Debug for Elsewhere {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Elsewhere").finish_non_exhaustive()
    }
}

/// What holds at the ports of users now. Without anything they are open to everybody.
#[derive(Clone, Debug, Default)]
pub struct Web {
    in_force: Arc<RwLock<InForce>>,
    elsewhere: Arc<Elsewhere>,
    /// Makes a path the one that its sender meant.
    tidy: Option<fn(&mut Uri)>,
    /// For the port of other processes: which roles may call what.
    peers: Option<MayCall>,
    refused: Refusals,
}

/// Whether those with some roles may call a method.
type MayCall = fn(&[String], &str) -> bool;

#[derive(Clone, Debug, Default)]
struct InForce {
    rules: Arc<WebRules>,
    /// Where nothing is said of it, all may do all.
    access: Option<Arc<Access>>,
    /// Tokens that the metadata group keeps, and the version of the map that had them.
    tokens: Arc<Tokens>,
    version: u64,
}

impl Web {
    /// For ports that take paths as they were meant. Requests are judged by those, and nobody else may change them.
    #[must_use]
    pub fn tidying(tidy: fn(&mut Uri)) -> Self {
        Self { tidy: Some(tidy), ..Self::default() }
    }

    /// For the port by which Tricord's processes call each other. While certificates are verified where they are given, those
    /// may come without TLS that do not know of it yet. `may_call` judges those whose certificates name roles.
    #[must_use]
    pub fn for_peers(may_call: MayCall) -> Self {
        Self { peers: Some(may_call), ..Self::default() }
    }

    /// Returns whether plaintext connections are accepted although TLS is configured.
    #[must_use]
    pub fn takes_plain(&self) -> bool {
        self.peers.is_some() && self.in_force.read().rules.tls.as_ref().is_none_or(Tls::is_optional)
    }

    /// Counts who is refused among the metrics of a process. Copies that are made later do the same.
    #[must_use]
    pub fn counted(self, metrics: &Metrics) -> Self {
        Self { refused: Refusals::new(metrics), ..self }
    }

    /// The same for a port that takes paths as they are.
    #[must_use]
    pub fn plain(&self) -> Self {
        Self { tidy: None, ..self.clone() }
    }

    /// Puts other rules in force. Connections that are open stay so, and their next requests are judged by these.
    pub fn set(&self, mut rules: WebRules) {
        let mut in_force = self.in_force.write();
        rules.users.after(&in_force.rules.users);
        in_force.rules = Arc::new(rules);
    }

    /// Says what each of those may do who come in.
    pub fn set_access(&self, mut access: Access) {
        let mut in_force = self.in_force.write();
        in_force.access.iter().for_each(|former| access.after(former));
        in_force.access = Some(Arc::new(access));
    }

    /// Whether something is said of what they may do.
    #[must_use]
    pub fn has_access(&self) -> bool {
        self.in_force.read().access.is_some()
    }

    /// Adds the tokens that the metadata group keeps, as they are in a version of its map. They count where something is said of
    /// access.
    pub fn set_tokens(&self, version: u64, credentials: &Credentials) {
        let mut in_force = self.in_force.write();
        if version > in_force.version {
            let tokens = Tokens::of(credentials);
            tokens.after(&in_force.tokens);
            (in_force.tokens, in_force.version) = (Arc::new(tokens), version);
        }
    }

    /// Says how tokens are renewed before one that is not known is refused, and who gets the keys of identity providers. Only the
    /// first call counts.
    pub fn ask_elsewhere(&self, renew: Renew, fetch: Fetch) {
        let _ = (self.elsewhere.renew.set(renew), self.elsewhere.fetch.set(fetch));
    }

    /// When those last came in who may, as far as they did since this process began.
    #[must_use]
    pub fn used(&self) -> Vec<Used> {
        let InForce { access, tokens, .. } = self.now();
        let of_file = access.iter().flat_map(|access| access.known());
        of_file.chain(tokens.known()).filter_map(|known| known.used()).collect()
    }

    fn now(&self) -> InForce {
        self.in_force.read().clone()
    }

    /// Whether clients reach the ports by TLS.
    #[must_use]
    pub fn has_tls(&self) -> bool {
        self.in_force.read().rules.has_tls()
    }

    /// Whether there are names with passwords.
    #[must_use]
    pub fn has_passwords(&self) -> bool {
        !self.in_force.read().rules.users.is_empty()
    }

    /// Returns the TLS configuration for new connections, or `None` if TLS is off.
    #[must_use]
    pub fn tls(&self) -> Option<Tls> {
        self.in_force.read().rules.tls.clone()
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
    async fn admit(&self, now: &InForce, mut request: Request) -> Result<Request, Refusal> {
        if OPEN_PATHS.contains(&request.uri().path()) {
            return Ok(request);
        }
        if let (Some(may_call), Some(Roles(roles))) = (self.peers, request.extensions().get()) {
            let method = request.uri().path();
            return match may_call(roles, method) {
                true => Ok(request),
                false => Err(Refusal::Forbidden(format!(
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
                Box::pin(oidc.admit(token, self.elsewhere.fetch.get(), &mut request)).await?;
                return Ok(request);
            }
            return Box::pin(self.with_new_token(token)).await?.admit(request);
        }
        let name = match now.rules.users.judge(login.as_ref()).await {
            Login::Known(name) => name,
            Login::Unknown => return Err(Refusal::Unknown),
            Login::Busy => return Err(Refusal::Busy),
        };
        let Some(access) = access else { return Ok(request) };
        match access.user(&name.ok_or(Refusal::Unknown)?) {
            Some(known) => known.admit(request),
            None => Err(Refusal::Forbidden("you have no tenant and no right".to_owned())),
        }
    }

    /// Who has a token that nobody knew: it may have been made a moment ago.
    async fn with_new_token(&self, token: &str) -> Result<Arc<Known>, Refusal> {
        let known = || self.now().tokens.get(token).map(Arc::clone);
        if let Some(renew) = self.elsewhere.renew.get() {
            let (renewal, now) = (&self.elsewhere.renewal, tokio::time::Instant::now());
            if !renewal.since(now, || known().is_some(), async || renew().await).await {
                return Err(Refusal::Unjudged);
            }
        }
        known().ok_or(Refusal::Unknown)
    }
}

/// The token of a header.
fn bearer(login: &HeaderValue) -> Option<&str> {
    let (scheme, token) = login.to_str().ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}
