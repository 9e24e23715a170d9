//! HTTP client for commands that query a running server.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use clap::Args;
use reqwest::redirect::{Action, Attempt, Policy};
use reqwest::{Method, StatusCode};
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::Value;
use tricord_api::client::{
    ApiRequest, MissingData, PARTIAL_RESPONSE_HEADER, ResponseOutcome, decode, decode_data,
};
use tricord_api::routes::ingestion;
use tricord_api::types::correlation::ServiceParams;

use crate::table::{self, escape_control_chars};
use crate::{ServerConfig, config_flag};

/// The server URL if neither `--url` nor `--config` is set.
const DEFAULT_URL: &str = "http://127.0.0.1:7300";
const MAX_REDIRECTS: usize = 5;

#[expect(missing_docs, reason = "a doc comment would become the help of the commands")]
#[derive(Debug, Args)]
#[command(arg = config_flag().help("Settings file of the server, used to find its address if --url is not set"))]
pub struct ClientOptions {
    /// Server address: HOST:PORT or a URL [default: http://127.0.0.1:7300]
    #[arg(long, env = "TRICORD_URL", hide_env_values = true)]
    url: Option<String>,
    /// Tenant ID, sent in the X-Scope-OrgID header
    #[arg(long)]
    tenant: Option<String>,
    /// File with a bearer token, as an alternative to NAME:PASSWORD@ in --url
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// PEM file with the CA certificate that signed the server's certificate
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,
    /// Skip verification of the server's TLS certificate
    #[arg(long)]
    insecure: bool,
}

impl ClientOptions {
    /// Returns a client for the server at `--url`, the address in the `--config` file, or the default URL.
    pub(crate) fn api_client(&self, overrides: &dyn ServerConfig) -> Result<ApiClient> {
        let base = match &self.url {
            Some(url) => parse_base_url(url)?,
            None => match overrides.server_url()? {
                Some(url) => parse_base_url(&url)?,
                None => DEFAULT_URL.to_owned(),
            },
        };
        self.build_api_client(base)
    }

    /// Returns a client for `url` with the same tenant, token and TLS options.
    pub fn api_client_for_url(&self, url: &str) -> Result<ApiClient> {
        self.build_api_client(parse_base_url(url)?)
    }

    /// Returns the value of `--url`.
    pub fn url(&self) -> Option<&str> {
        self.url.as_deref()
    }

    /// Returns the value of `--tenant`.
    pub fn tenant(&self) -> Option<&str> {
        self.tenant.as_deref()
    }

    /// Returns the flags that connect another command in the same shell to `server`. They contain no password.
    pub(crate) fn to_flags(&self, server: &ApiClient) -> Vec<String> {
        let is_url_implied = match std::env::var("TRICORD_URL") {
            Ok(url) => self.url == Some(url),
            Err(_) => server.base_url == DEFAULT_URL,
        };
        let options = [
            ("--url", (!is_url_implied).then(|| strip_credentials(&server.base_url))),
            ("--tenant", self.tenant.clone()),
            ("--token-file", self.token_file.as_ref().map(|path| path.display().to_string())),
            ("--ca-file", self.ca_file.as_ref().map(|path| path.display().to_string())),
        ];
        let flags = options.into_iter().filter_map(|(flag, value)| Some([flag.to_owned(), value?]));
        flags.flatten().chain(self.insecure.then(|| "--insecure".to_owned())).collect()
    }

    fn build_api_client(&self, base: String) -> Result<ApiClient> {
        Ok(ApiClient {
            http: build_http_client(&base, self.insecure, "--ca-file", self.ca_file.as_deref())?,
            base_url: base,
            tenant: self.tenant.clone(),
            token: read_token("--token-file", self.token_file.as_deref())?,
        })
    }
}

// Not a doc comment: that would become the help of the commands.
#[derive(Debug, Args)]
pub(crate) struct ReportOptions {
    #[command(flatten)]
    pub(crate) client: ClientOptions,
    /// Print the JSON response
    #[arg(long)]
    pub(crate) json: bool,
    /// Succeed even if shards are missing from the result or may be missing their newest writes
    #[arg(long)]
    allow_partial: bool,
}

impl ReportOptions {
    /// Prints a response or its `text`, and logs its warnings. Then fails if it is partial, unless that is allowed.
    pub(crate) fn print(&self, response: &HttpResponse, text: String) -> Result<()> {
        response.print(self.json, text)?;
        response.ensure_complete(self.allow_partial)
    }
}

// Not a doc comment: that would become the help of the commands.
#[derive(Debug, Args)]
pub(crate) struct ServiceScope {
    /// Namespace of the service (service.namespace)
    #[arg(long)]
    namespace: Option<String>,
    /// Environment of the service (deployment.environment.name)
    #[arg(long)]
    environment: Option<String>,
}

impl ServiceScope {
    /// Returns the parameters that select the service `name` in this scope.
    pub(crate) fn service(&self, name: &str) -> ServiceParams {
        ServiceParams {
            name: name.to_owned(),
            namespace: self.namespace.clone().unwrap_or_default(),
            environment: self.environment.clone().unwrap_or_default(),
        }
    }
}

/// Reads a bearer token from the file that `flag` names.
pub(crate) fn read_token(flag: &str, path: Option<&Path>) -> Result<Option<String>> {
    let Some(path) = path else { return Ok(None) };
    let contents = std::fs::read_to_string(path).with_context(|| format!("{flag} {}", path.display()))?;
    match contents.trim() {
        "" => bail!("{flag} {} is empty", path.display()),
        token => Ok(Some(token.to_owned())),
    }
}

/// Creates an HTTP client for the server at `base`. `ca_flag` names the flag of `ca_file` in errors.
pub(crate) fn build_http_client(
    base: &str,
    insecure: bool,
    ca_flag: &str,
    ca_file: Option<&Path>,
) -> Result<reqwest::Client> {
    let mut client = reqwest::Client::builder()
        .tls_danger_accept_invalid_certs(insecure)
        .redirect(Policy::custom(same_host_redirect_policy));
    if base.starts_with("http:") {
        // Plain HTTP needs no root certificates, and the system may have none installed.
        client = client.tls_certs_only([]);
    }
    if let Some(path) = ca_file {
        let read_certificates = || anyhow::Ok(reqwest::Certificate::from_pem_bundle(&std::fs::read(path)?)?);
        let certificates = read_certificates().with_context(|| format!("{ca_flag} {}", path.display()))?;
        if certificates.is_empty() {
            bail!("{ca_flag} {} contains no certificate", path.display());
        }
        client = client.tls_certs_merge(certificates);
    }
    client.build().context("cannot create the HTTP client")
}

/// Follows a redirect only if it stays on the same host and does not downgrade from HTTPS, so that
/// credentials and data never reach another server.
fn same_host_redirect_policy(attempt: Attempt<'_>) -> Action {
    let target = attempt.url();
    let is_same_host = |previous: &reqwest::Url| {
        previous.host_str() == target.host_str()
            && (previous.scheme() == target.scheme() || target.scheme() == "https")
    };
    if attempt.previous().len() <= MAX_REDIRECTS && attempt.previous().iter().all(is_same_host) {
        attempt.follow()
    } else {
        attempt.stop()
    }
}

/// An HTTP client for the APIs of one server, acting as one tenant.
#[derive(Clone, Debug)]
pub struct ApiClient {
    http: reqwest::Client,
    base_url: String,
    tenant: Option<String>,
    token: Option<String>,
}

/// A fully read HTTP response, successful or not.
#[derive(Debug)]
pub struct HttpResponse {
    /// The request URL, without credentials.
    pub(crate) url: String,
    /// The HTTP status code.
    pub(crate) status: StatusCode,
    /// The response body.
    pub(crate) body: String,
    /// Describes the data that a partial response is missing, for use in messages. Empty if the response is
    /// complete.
    pub(crate) missing_data: String,
}

impl HttpResponse {
    /// Fails unless the body is JSON.
    pub(crate) fn ensure_json(&self) -> Result<()> {
        if decode::<IgnoredAny>(self.body.as_bytes()).is_err() {
            bail!("{} responded with {} and a body that is not JSON", self.url, self.status);
        }
        Ok(())
    }

    /// Fails with the server's error unless the body is an envelope that reports success.
    pub(crate) fn ensure_success(&self) -> Result<()> {
        let outcome = self.outcome();
        if !outcome.is_success() {
            self.ensure_json()?;
            bail!("{}", escape_control_chars(outcome.error.as_deref().unwrap_or(self.status.as_str())));
        }
        Ok(())
    }

    pub(crate) fn outcome(&self) -> ResponseOutcome {
        ResponseOutcome::from_body(self.body.as_bytes())
    }

    /// Returns the body for `--json`, including the fields that this version does not know.
    pub(crate) fn to_json(&self) -> Result<Value> {
        Ok(decode(self.body.as_bytes())?)
    }

    /// Prints the body if `as_json` is set, and otherwise `text`. Then logs the warnings.
    pub(crate) fn print(&self, as_json: bool, text: String) -> Result<()> {
        table::print(&if as_json { format!("{}\n", self.to_json()?) } else { text })?;
        log_annotations(&[self]);
        Ok(())
    }

    /// Fails if the response is partial, unless `allow_partial` is set.
    pub(crate) fn ensure_complete(&self, allow_partial: bool) -> Result<()> {
        if !self.missing_data.is_empty() && !allow_partial {
            bail!(
                "the response is missing {}; use --allow-partial to accept partial results",
                self.missing_data
            );
        }
        Ok(())
    }
}

/// Logs the warnings and infos of responses. Several responses may report the same missing shards.
pub(crate) fn log_annotations(responses: &[&HttpResponse]) {
    let annotations = responses.iter().flat_map(|response| response.outcome().into_annotations());
    for annotation in annotations.collect::<BTreeSet<String>>() {
        tracing::warn!("{}", escape_control_chars(&annotation));
    }
}

impl ApiClient {
    /// Returns the data of a successful response together with the response, or else the server's error.
    pub async fn call<R: DeserializeOwned>(&self, request: ApiRequest<R>) -> Result<(R, HttpResponse)> {
        let response = self.fetch(request.returning()).await?;
        response.ensure_success()?;
        Ok((decode_data(response.body.as_bytes())?, response))
    }

    /// Reads the whole response. The caller handles error statuses other than 401 and 403, and calls
    /// [`HttpResponse::ensure_complete`] after it has printed a query's result.
    pub(crate) async fn fetch(&self, request: ApiRequest) -> Result<HttpResponse> {
        let url = strip_credentials(&format!("{}{}", self.base_url_for(&request), request.target.path()));
        let response = self.send(request.with_headers(&[(PARTIAL_RESPONSE_HEADER, "allow")])).await?;

        let status = response.status();
        let missing_data = MissingData::from_headers(response.headers()).describe();

        let body = response.text().await.context("cannot read the response body")?;
        if matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) {
            bail!("{url} responded with {status}: {}", body.trim());
        }
        Ok(HttpResponse { url, status, body, missing_data })
    }

    /// Sends a request. The caller reads the body and handles error statuses.
    pub async fn send(&self, request: ApiRequest) -> Result<reqwest::Response> {
        let base = self.base_url_for(&request);
        let ApiRequest { method, target, headers, body, .. } = request;

        let mut builder = self.http.request(method.clone(), format!("{base}{}", target.as_str()));
        for (name, value) in headers {
            builder = builder.header(name, value);
        }
        if method != Method::GET {
            builder = builder.body(body);
        }

        self.send_as_tenant(&format!("{base}{}", target.path()), builder).await
    }

    /// Sends a remote write request.
    pub async fn remote_write(&self, body: Vec<u8>) -> Result<reqwest::Response> {
        self.send(remote_write_request(body)).await
    }

    /// Returns the URL of a screen of the web UI for this client's tenant, without credentials.
    pub fn screen_url(&self, screen: &str) -> Result<reqwest::Url> {
        let url = strip_credentials(&format!("{}/ui/{screen}", self.root_url()));
        let mut url: reqwest::Url = url.parse().context("invalid server URL")?;
        if let Some(tenant) = &self.tenant {
            url.query_pairs_mut().append_pair("tenant", tenant);
        }
        Ok(url)
    }

    /// Returns a client for another tenant, or for several tenants separated by `|`.
    pub(crate) fn with_tenant(&self, tenant: String) -> Self {
        Self { tenant: Some(tenant), ..self.clone() }
    }

    /// Sends a GET request for a percent-encoded path and query. The caller reads the body and handles error
    /// statuses.
    pub(crate) async fn get_raw(&self, path_and_query: &str) -> Result<reqwest::Response> {
        let request = self.http.get(format!("{}{path_and_query}", self.root_url()));
        self.send_as_tenant(self.root_url(), request).await
    }

    /// Returns the URL of the server without credentials.
    pub(crate) fn display_url(&self) -> String {
        strip_credentials(self.root_url())
    }

    /// Returns the base URL without the API prefix that the user may have included.
    fn root_url(&self) -> &str {
        let apis = ["/loki", "/prometheus", "/tempo"];
        apis.iter().find_map(|api| self.base_url.strip_suffix(api)).unwrap_or(&self.base_url)
    }

    /// Keeps the user's prefix for the Prometheus API, because Mimir serves that API only below `/prometheus`.
    fn base_url_for(&self, request: &ApiRequest) -> &str {
        if request.route.prefixes.contains(&"/prometheus/api/v1") { &self.base_url } else { self.root_url() }
    }

    /// Adds the tenant and the token. `url` names the request in errors.
    async fn send_as_tenant(
        &self,
        url: &str,
        mut request: reqwest::RequestBuilder,
    ) -> Result<reqwest::Response> {
        if let Some(tenant) = &self.tenant {
            request = request.header("X-Scope-OrgID", tenant);
        }
        if let Some(token) = &self.token {
            request = request.bearer_auth(token);
        }

        request.send().await.map_err(|error| {
            explain_connection_error(reqwest::Error::without_url(error).into(), &strip_credentials(url))
        })
    }
}

/// Returns a remote write 1.0 request with a compressed body.
pub(crate) fn remote_write_request(body: Vec<u8>) -> ApiRequest {
    let request = ingestion::REMOTE_WRITE.request(&()).with_body("application/x-protobuf", body);
    request.with_headers(&[("Content-Encoding", "snappy"), ("X-Prometheus-Remote-Write-Version", "0.1.0")])
}

/// Adds a hint to a connection error. A certificate error means that the server is running, so it gets a
/// different hint.
fn explain_connection_error(error: anyhow::Error, url: &str) -> anyhow::Error {
    let message = format!("{error:#}");
    if message.contains("UnknownIssuer") {
        return error.context(format!(
            "the certificate of {url} is signed by an unknown CA; pass the CA certificate with --ca-file"
        ));
    }
    if message.contains("invalid peer certificate") {
        return error.context(format!("the certificate of {url} is invalid"));
    }
    error.context(format!("cannot connect to {url}; is tricord running?"))
}

/// Removes the user name and password from a URL.
pub(crate) fn strip_credentials(url: &str) -> String {
    let Ok(mut url) = url.parse::<reqwest::Url>() else { return url.to_owned() };
    // These fail only for URLs without a host, which cannot have credentials.
    let _ = (url.set_username(""), url.set_password(None));
    url.into()
}

/// Returns the address for connecting to a local listener: a wildcard host is replaced with the loopback
/// address.
pub fn connect_address(listen: &str) -> String {
    match listen.rsplit_once(':') {
        // `[::]` accepts IPv4 too, and many containers have no `::1`.
        Some(("0.0.0.0" | "[::]", port)) => format!("127.0.0.1:{port}"),
        _ => listen.to_owned(),
    }
}

/// Derives the API base URL from user input: `HOST:PORT`, or a URL that may include the path of the API or of
/// an endpoint.
fn parse_base_url(text: &str) -> Result<String> {
    let text = text.trim();
    let with_scheme = if text.contains("://") { text.to_owned() } else { format!("http://{text}") };
    // Keep credentials out of error messages.
    let text = text.rsplit('@').next().unwrap_or_default();
    let url: reqwest::Url = with_scheme
        .parse()
        .with_context(|| format!("--url {text:?} is not a valid URL; use http://HOST:PORT"))?;
    if !matches!(url.scheme(), "http" | "https") {
        bail!("--url {text:?} has the unsupported scheme {}; use http or https", url.scheme());
    }
    let path = url.path().split("/api/v1").next().unwrap_or_default();
    let path: Vec<&str> = path.split('/').filter(|part| !part.is_empty()).collect();
    let mut base = url.clone();
    base.set_query(None);
    base.set_fragment(None);
    base.set_path(&path.join("/"));
    Ok(base.as_str().trim_end_matches('/').to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn normalizes_server_urls() {
        for (input, expected) in [
            ("http://127.0.0.1:7300", "http://127.0.0.1:7300"),
            ("127.0.0.1:7300", "http://127.0.0.1:7300"),
            (" localhost:7300/ ", "http://localhost:7300"),
            ("[::1]:7300", "http://[::1]:7300"),
            ("http://h:7300//", "http://h:7300"),
            ("http://h:7300/api/v1/", "http://h:7300"),
            ("h:7300/api/v1/query?query=up#top", "http://h:7300"),
            ("http://u:p@h/a//prometheus/", "http://u:p@h/a/prometheus"),
            ("http://h/prometheus/api/v1", "http://h/prometheus"),
            ("https://u:p@h", "https://u:p@h"),
        ] {
            assert_eq!(parse_base_url(input).unwrap(), expected, "{input}");
        }
        for (input, expected) in
            [("", "HOST:PORT"), ("http://", "HOST:PORT"), ("ftp://h", "https"), ("a b:1", "not a valid URL")]
        {
            let error = format!("{:#}", parse_base_url(input).unwrap_err());
            assert!(error.contains(expected), "{input}: {error}");
        }
    }

    #[test]
    fn distinguishes_certificate_errors_from_connection_errors() {
        for (error, expected) in [
            ("invalid peer certificate: UnknownIssuer", "--ca-file"),
            ("invalid peer certificate: Expired", "is invalid"),
            ("connection refused", "is tricord running?"),
        ] {
            let message =
                explain_connection_error(anyhow::anyhow!(error).context("client error"), "https://h/")
                    .to_string();
            assert!(message.contains("https://h/") && message.contains(expected), "{error}: {message}");
        }
    }
}
