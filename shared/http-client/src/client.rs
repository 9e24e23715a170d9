//! Sends requests with the current credentials, and follows redirects.

use std::fmt::{self, Debug, Formatter};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::RwLock;
use reqwest::header::{AUTHORIZATION, CONTENT_TYPE, HeaderMap, HeaderValue, LOCATION};
use reqwest::{Method, Response, Url};
use tokio::sync::Mutex;
use tricord_runtime::blocking;

use crate::error::HttpError;
use crate::oauth2::TokenSource;
use crate::response::describe_rejection;
use crate::settings::{Credentials, HttpAuth, HttpSettings};
use crate::trace::{self, RequestTrace};
use crate::transport::Transport;

const MAX_REDIRECTS: usize = 10;
/// How long [`HttpClient::get`] reuses the contents of credential and TLS files, or a failure to read them.
const FILE_TTL: Duration = Duration::from_secs(3);

/// An HTTP client. Clones share the connection pool and the credentials.
#[derive(Clone)]
pub struct HttpClient(Arc<ClientShared>);

struct ClientShared {
    settings: HttpSettings,
    has_files: bool,
    last_load: RwLock<Option<LoadResult>>,
    /// Held while the files are read.
    load_lock: Mutex<()>,
}

#[derive(Clone)]
struct LoadResult {
    session: Result<Arc<ClientSession>, String>,
    loaded_at: Instant,
}

/// The state that depends on the contents of credential and TLS files.
struct ClientSession {
    credentials: Credentials,
    tokens: Option<Arc<TokenSource>>,
    transport: Arc<Transport>,
}

impl Debug for HttpClient {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        out.debug_tuple("HttpClient").field(&self.0.settings).finish()
    }
}

impl HttpClient {
    /// Creates a client. Files are not read until the first request.
    #[must_use]
    pub fn new(settings: HttpSettings) -> Self {
        let has_files = settings.has_files();
        Self(Arc::new(ClientShared {
            settings,
            has_files,
            last_load: RwLock::new(None),
            load_lock: Mutex::new(()),
        }))
    }

    /// Returns the settings that the client was created with.
    #[must_use]
    pub fn settings(&self) -> &HttpSettings {
        &self.0.settings
    }

    /// Checks that the credentials and certificates can be loaded, using blocking I/O. The system's root
    /// certificates are checked only if `is_https` is set.
    ///
    /// # Errors
    /// If a file is unreadable or invalid.
    pub fn check_files(&self, is_https: bool) -> Result<(), HttpError> {
        let session = ClientSession::load(&self.0.settings, None)?;
        if is_https { session.transport.check_system_roots().map_err(HttpError) } else { Ok(()) }
    }

    /// Sends a GET request with `headers`, the credentials and the configured headers, and follows redirects
    /// if they are enabled. Returns the final response, whatever its status. The caller applies a timeout.
    ///
    /// # Errors
    /// If the credentials are unavailable, the connection fails, or there are too many redirects.
    pub async fn get(&self, url: &Url, headers: HeaderMap) -> Result<Response, HttpError> {
        self.request(url, headers, None).await
    }

    /// Like [`HttpClient::get`], for a POST request. It follows only the redirects that preserve the method.
    ///
    /// # Errors
    /// Same as [`HttpClient::get`].
    pub async fn post(&self, url: &Url, headers: HeaderMap, body: Bytes) -> Result<Response, HttpError> {
        self.request(url, headers, Some((Method::POST, body))).await
    }

    /// Like [`HttpClient::post`], for a PUT request.
    ///
    /// # Errors
    /// Same as [`HttpClient::get`].
    pub async fn put(&self, url: &Url, headers: HeaderMap, body: Bytes) -> Result<Response, HttpError> {
        self.request(url, headers, Some((Method::PUT, body))).await
    }

    /// Like [`HttpClient::get`], but returns only the status, and fills in `trace`. The client's settings must come
    /// from [`HttpSettings::for_probes`].
    ///
    /// # Errors
    /// Same as [`HttpClient::get`].
    #[tricord_runtime::boxed_future]
    pub async fn fetch_status(&self, url: &Url, trace: &RequestTrace) -> Result<u16, HttpError> {
        let session = self.cached_session().await?;
        let credentials = session.credential_headers().await?;

        let headers = HeaderMap::new();
        let response = trace.scope(self.send(&session.transport, url, &headers, &credentials, None)).await?;
        Ok(response.status().as_u16())
    }

    /// Opens and closes a connection to the host and port of `url`, and fills in `trace`. The caller applies a timeout.
    ///
    /// # Errors
    /// If the connection or the TLS handshake fails, or the settings have a proxy.
    #[tricord_runtime::boxed_future]
    pub async fn connect(&self, url: &Url, uses_tls: bool, trace: &RequestTrace) -> Result<(), HttpError> {
        let session = self.cached_session().await?;
        trace.scope(session.transport.connect(url, uses_tls)).await.map_err(HttpError)
    }

    /// Returns whether `text` contains a password or header value that the client sends, or, with OAuth 2.0,
    /// any bearer token.
    #[must_use]
    pub fn contains_secret(&self, text: &str) -> bool {
        let Some(session) = self.last_load().and_then(|load| load.session.ok()) else { return false };
        let is_contained = |secret: &String| !secret.is_empty() && text.contains(secret.as_str());
        session.credentials.sensitive_values.iter().any(is_contained)
            || (session.tokens.is_some() && text.contains("Bearer "))
    }

    /// Posts a JSON body, following only the redirects that preserve the method. Unlike [`HttpClient::get`],
    /// it rereads the files for every request. The caller applies a timeout.
    ///
    /// # Errors
    /// If the request fails or the response status is not 2xx.
    #[tricord_runtime::boxed_future]
    pub async fn post_json(&self, url: &Url, body: Bytes) -> Result<(), HttpError> {
        let session = {
            let _guard = self.0.load_lock.lock().await;
            self.load_session().await?
        };
        let credentials = session.credential_headers().await?;
        let mut headers = HeaderMap::new();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        let response =
            self.send(&session.transport, url, &headers, &credentials, Some((Method::POST, body))).await?;
        if response.status().is_success() {
            return Ok(());
        }
        let mut sensitive_values = session.credentials.sensitive_values.clone();
        // An OAuth 2.0 token is only known from its header.
        let token = credentials.get(AUTHORIZATION).and_then(|value| value.to_str().ok()?.split_once(' '));
        sensitive_values.extend(token.map(|(_, token)| token.to_owned()));
        Err(HttpError(describe_rejection(response, &sensitive_values).await))
    }

    /// Like [`HttpClient::send`], with the cached session and its credentials.
    #[tricord_runtime::boxed_future]
    async fn request(
        &self,
        url: &Url,
        headers: HeaderMap,
        body: Option<(Method, Bytes)>,
    ) -> Result<Response, HttpError> {
        let session = self.cached_session().await?;
        let credentials = session.credential_headers().await?;
        self.send(&session.transport, url, &headers, &credentials, body).await.map_err(HttpError)
    }

    /// Sends a request with the given method and body, or else a GET request.
    async fn send(
        &self,
        transport: &Arc<Transport>,
        url: &Url,
        headers: &HeaderMap,
        credentials: &HeaderMap,
        body: Option<(Method, Bytes)>,
    ) -> Result<Response, String> {
        let mut target = url.clone();
        for redirects in 0..=MAX_REDIRECTS {
            trace::record_request(redirects, target.scheme() == "https");
            let is_trusted = redirects == 0 || may_forward_credentials(url, &target);
            let mut request = match &body {
                Some((method, body)) => transport.request(method.clone(), &target).body(body.clone()),
                None => transport.request(Method::GET, &target),
            };
            request = request.headers(headers.clone());
            if is_trusted && !credentials.is_empty() {
                request = request.headers(credentials.clone());
            }
            let response = transport.send(request).await?;
            let location = redirect_target(&target, &response, body.is_some());
            match location.filter(|_| self.0.settings.follows_redirects) {
                Some(next) => target = next,
                None => return Ok(response),
            }
        }
        Err(format!("more than {MAX_REDIRECTS} redirects"))
    }

    /// Returns the current session. When it expires, one request rereads the files and the others keep using it.
    async fn cached_session(&self) -> Result<Arc<ClientSession>, String> {
        let is_fresh = |load: &LoadResult| {
            (!self.0.has_files && load.session.is_ok()) || load.loaded_at.elapsed() < FILE_TTL
        };
        let _guard = match self.last_load() {
            Some(load) if is_fresh(&load) => return load.session,
            Some(LoadResult { session: Ok(session), .. }) => match self.0.load_lock.try_lock() {
                Ok(guard) => guard,
                Err(_) => return Ok(session),
            },
            _ => self.0.load_lock.lock().await,
        };
        match self.last_load() {
            Some(load) if is_fresh(&load) => load.session,
            _ => self.load_session().await,
        }
    }

    fn last_load(&self) -> Option<LoadResult> {
        self.0.last_load.read().clone()
    }

    /// Reads the files and stores the result. The caller holds `load_lock`.
    async fn load_session(&self) -> Result<Arc<ClientSession>, String> {
        let previous = self.last_load().and_then(|load| load.session.ok());
        let shared = Arc::clone(&self.0);
        let session = blocking(move || ClientSession::load(&shared.settings, previous.as_deref())).await;
        let session = session.map(Arc::new);
        *self.0.last_load.write() = Some(LoadResult { session: session.clone(), loaded_at: Instant::now() });
        session
    }
}

impl ClientSession {
    /// Reads all files, using blocking I/O. Keeps the connections and the token of `previous` if possible.
    fn load(settings: &HttpSettings, previous: Option<&Self>) -> Result<Self, String> {
        let tokens = match &settings.auth {
            Some(HttpAuth::OAuth2(oauth2)) => {
                let tokens =
                    TokenSource::load(oauth2, previous.and_then(|previous| previous.tokens.as_ref()));
                Some(tokens.map_err(|error| format!("oauth2: {error}"))?)
            }
            _ => None,
        };
        Ok(Self {
            credentials: settings.read_credentials()?,
            tokens,
            transport: Transport::load(&settings.transport, previous.map(|previous| &previous.transport))?,
        })
    }

    /// Returns the headers that only the configured host may receive.
    async fn credential_headers(&self) -> Result<HeaderMap, String> {
        let mut headers = self.credentials.headers.clone();
        if let Some(tokens) = &self.tokens {
            let authorization = tokens.authorization().await?;
            headers.insert(AUTHORIZATION, authorization);
        }
        Ok(headers)
    }
}

/// Returns the URL to repeat the request at, if the response is a redirect that can be followed.
fn redirect_target(url: &Url, response: &Response, is_post: bool) -> Option<Url> {
    let can_follow = match response.status().as_u16() {
        // Only 307 and 308 preserve the request method.
        307 | 308 => true,
        301..=303 => !is_post,
        _ => false,
    };
    let location = response.headers().get(LOCATION).filter(|_| can_follow)?;
    url.join(location.to_str().ok()?).ok().filter(|next| matches!(next.scheme(), "http" | "https"))
}

/// Returns whether the credentials for `configured` may be sent to `target`: it must have the same origin, or
/// be an upgrade to HTTPS on the same host.
fn may_forward_credentials(configured: &Url, target: &Url) -> bool {
    let is_upgrade = configured.scheme() == "http" && target.scheme() == "https";
    configured.host() == target.host() && (is_upgrade || configured.origin() == target.origin())
}

#[cfg(test)]
mod tests;
