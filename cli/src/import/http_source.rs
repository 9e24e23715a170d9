//! An HTTP client for the server that an import reads from, with response bodies as blocking readers.

use std::io::{self, BufReader, Cursor, Read};
use std::path::PathBuf;

use anyhow::{Context, Result, bail, ensure};
use axum::body::Bytes;
use clap::Args;
use reqwest::{Method, RequestBuilder, Response, Url};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tricord_api::client::prometheus::ConfigText;
use tricord_api::client::{ApiRequest, decode_data};
use tricord_api::routes::prometheus;

use crate::client::{build_http_client, read_token, strip_credentials};
use crate::retry::{self, REQUEST_TIMEOUT};

const MAX_QUEUED_CHUNKS: usize = 16;
const BUFFER_BYTES: usize = 256 << 10;
const READ_PATH: &str = "/api/v1/read";

// Not a doc comment: that would become the help of the commands.
#[derive(Debug, Args)]
pub(super) struct HttpSourceOptions {
    /// Tenant ID to send to the source in the X-Scope-OrgID header
    #[arg(long, value_name = "TENANT")]
    source_tenant: Option<String>,
    /// File with a bearer token for the source
    #[arg(long, value_name = "FILE")]
    source_token_file: Option<PathBuf>,
    /// PEM file with the CA certificate that signed the source's certificate
    #[arg(long, value_name = "FILE")]
    source_ca_file: Option<PathBuf>,
    /// Skip verification of the source's TLS certificate
    #[arg(long)]
    source_insecure: bool,
}

/// One endpoint of the source server.
pub(super) struct HttpSource {
    http: reqwest::Client,
    url: Url,
    tenant: Option<String>,
    token: Option<String>,
    runtime: Handle,
}

impl HttpSource {
    /// Appends `path` to `url` unless the URL already names an endpoint below `/api/`.
    pub(super) fn new(url: &str, path: &str, options: &HttpSourceOptions) -> Result<Self> {
        let mut url: Url = url.parse().context("the source URL is invalid; use http://HOST:PORT")?;
        ensure!(
            matches!(url.scheme(), "http" | "https"),
            "the source URL must start with http:// or https://"
        );
        if !url.path().contains("/api/") {
            let path = format!("{}{path}", url.path().trim_end_matches('/'));
            url.set_path(&path);
        }
        let ca_file = options.source_ca_file.as_deref();
        Ok(Self {
            http: build_http_client(url.as_str(), options.source_insecure, "--source-ca-file", ca_file)?,
            url,
            tenant: options.source_tenant.clone(),
            token: read_token("--source-token-file", options.source_token_file.as_deref())?,
            runtime: Handle::current(),
        })
    }

    /// Returns a client for a remote read endpoint.
    pub(super) fn for_remote_read(url: &str, options: &HttpSourceOptions) -> Result<Self> {
        Self::new(url, READ_PATH, options)
    }

    /// Identifies the source in a checkpoint, without its credentials.
    pub(super) fn identity(&self) -> String {
        format!("{} {:?}", strip_credentials(self.url.as_str()), self.tenant)
    }

    /// Starts a POST request to the endpoint.
    pub(super) fn post(&self) -> RequestBuilder {
        self.request(Method::POST, self.url.clone())
    }

    fn request(&self, method: Method, url: Url) -> RequestBuilder {
        let mut request = self.http.request(method, url);
        if let Some(tenant) = &self.tenant {
            request = request.header("X-Scope-OrgID", tenant);
        }
        match &self.token {
            Some(token) => request.bearer_auth(token),
            None => request,
        }
    }

    /// Fails if the server is unreachable, so that an incorrect URL is not retried. Any status is accepted.
    pub(super) async fn check_connection(&self) -> Result<()> {
        send_once(Some(self.request(Method::OPTIONS, self.url.clone()).timeout(REQUEST_TIMEOUT)))
            .await
            .map(drop)
    }

    /// Fetches `global.external_labels` from Prometheus' configuration API.
    pub(super) async fn fetch_external_labels(&self) -> Result<Vec<(String, String)>> {
        #[derive(Default, Deserialize)]
        #[serde(default)]
        struct GlobalConfig {
            external_labels: std::collections::BTreeMap<String, String>,
        }
        #[derive(Deserialize)]
        struct PrometheusConfig {
            global: GlobalConfig,
        }
        let ConfigText { yaml } = self.fetch_data(prometheus::CONFIG.request(&())).await?;
        let config: PrometheusConfig = tricord_yaml::from_str(&yaml)?;
        Ok(config.global.external_labels.into_iter().collect())
    }

    /// Fetches the values of a label in Prometheus' storage, which has no external labels.
    pub(super) async fn fetch_label_values(&self, name: &str) -> Result<Vec<String>> {
        self.fetch_data(prometheus::LABEL_VALUES.request(&()).with_segment(name)?).await
    }

    /// Calls an API next to the remote read endpoint. It does not retry, because the source may not have the API.
    async fn fetch_data<T: DeserializeOwned>(&self, request: ApiRequest) -> Result<T> {
        let prefix =
            self.url.path().strip_suffix(READ_PATH).context("the URL does not end with /api/v1/read")?;
        let mut url = self.url.clone();
        url.set_path(&format!("{prefix}{}", request.target.path()));

        let response = send_once(Some(self.request(Method::GET, url).timeout(REQUEST_TIMEOUT))).await?;
        let body = check_status(response).await?.bytes().await.map_err(reqwest::Error::without_url)?;
        Ok(decode_data(&body)?)
    }

    /// Sends a request with retries, and returns the content type and body of the response. It blocks, so it
    /// must not be called on the async runtime.
    pub(super) fn fetch_blocking(&self, request: RequestBuilder) -> Result<(String, BufReader<BodyReader>)> {
        let response = futures::executor::block_on(self.runtime.spawn(send(request)))??;
        let content_type = response.headers().get("content-type").and_then(|value| value.to_str().ok());
        let content_type = content_type.unwrap_or_default().to_owned();
        let (sender, chunks) = mpsc::channel(MAX_QUEUED_CHUNKS);
        self.runtime.spawn(forward_body(response, sender));
        let reader = BodyReader { chunks, current: Cursor::default(), is_complete: false };
        Ok((content_type, BufReader::with_capacity(BUFFER_BYTES, reader)))
    }
}

async fn send_once(request: Option<RequestBuilder>) -> Result<Response> {
    let response = request.context("invalid request to the source")?.send().await;
    response.map_err(reqwest::Error::without_url).context("cannot connect to the source")
}

async fn send(request: RequestBuilder) -> Result<Response> {
    // An invalid header would otherwise be retried.
    ensure!(
        request.try_clone().is_some(),
        "--source-tenant or the source's token is not a valid header value"
    );
    check_status(retry::send(move || send_once(request.try_clone())).await?).await
}

async fn check_status(response: Response) -> Result<Response> {
    if !response.status().is_success() {
        bail!("the source rejected the request: {}", retry::read_error(response).await);
    }
    Ok(response)
}

/// A part of a response body, or `None` at its end.
type BodyChunk = io::Result<Option<Bytes>>;

async fn forward_body(mut response: Response, sender: mpsc::Sender<BodyChunk>) {
    loop {
        let chunk = match tokio::time::timeout(REQUEST_TIMEOUT, response.chunk()).await {
            Ok(chunk) => chunk
                .map_err(|error| io::Error::other(format!("{:#}", anyhow::Error::new(error.without_url())))),
            Err(_) => Err(io::Error::other("timeout while reading the source's response")),
        };
        let is_last = !matches!(chunk, Ok(Some(_)));
        if sender.send(chunk).await.is_err() || is_last {
            return;
        }
    }
}

/// A response body that a task on the async runtime receives.
pub(super) struct BodyReader {
    chunks: mpsc::Receiver<BodyChunk>,
    current: Cursor<Bytes>,
    is_complete: bool,
}

impl Read for BodyReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let len = self.current.read(buffer)?;
            if len > 0 || buffer.is_empty() || self.is_complete {
                return Ok(len);
            }
            match self.chunks.blocking_recv().ok_or_else(|| io::Error::other("the import was canceled"))?? {
                Some(chunk) => self.current = Cursor::new(chunk),
                None => self.is_complete = true,
            }
        }
    }
}
