//! A small HTTP client that writes and queries as curl and Grafana do.

use std::io::{Read, Write};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use flate2::read::MultiGzDecoder;
use flate2::write::GzEncoder;
use reqwest::header::{ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_TYPE};
use serde_json::Value;
use tricord_model::{Labels, SeriesPoints};

use crate::remote_write::{RemoteSeries, remote_write_body};
use crate::remote_write_v2::remote_write_v2_body;

#[expect(deprecated, reason = "no server in the tests needs the algorithms that ring omits")]
pub(crate) fn crypto_provider() -> rustls::crypto::CryptoProvider {
    rustls::crypto::ring::default_provider()
}

/// Returns a reqwest client builder, after installing the TLS provider that reqwest requires.
pub fn http_client_builder() -> reqwest::ClientBuilder {
    // reqwest cannot build a client without a process-wide crypto provider.
    let _ = crypto_provider().install_default();

    // No test server has a public certificate, and parsing the system's roots for each client is slow.
    reqwest::Client::builder().tls_certs_only([])
}

/// An HTTP client for one `host:port` and one tenant.
///
/// Like browsers and Grafana, it accepts gzip. It decompresses responses itself, because Cargo would apply
/// reqwest's `gzip` feature to the server's own HTTP clients too.
#[derive(Clone, Debug)]
pub struct TestClient {
    base_url: String,
    tenant: Option<String>,
    /// The user name and password.
    basic_auth: Option<(String, String)>,
    bearer_token: Option<String>,
    accepts_gzip: bool,
    uses_result_cache: bool,
    http: reqwest::Client,
}

/// A fully buffered HTTP response.
#[derive(Clone, Debug)]
pub struct HttpResponse {
    /// The status code.
    pub status: u16,
    /// The headers.
    pub headers: reqwest::header::HeaderMap,
    /// The body, decompressed if it was sent with gzip.
    pub body: Vec<u8>,
}

impl HttpResponse {
    /// Returns the body as a string, replacing invalid UTF-8.
    #[must_use]
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// Parses the body as JSON.
    ///
    /// # Errors
    /// Fails if the body is not valid JSON.
    pub fn json(&self) -> Result<Value> {
        serde_json::from_slice(&self.body).with_context(|| format!("not JSON: {}", self.text()))
    }

    /// Returns the response if its status is 2xx.
    ///
    /// # Errors
    /// An error with the status and body for any other status.
    pub fn success(self) -> Result<Self> {
        if !(200..300).contains(&self.status) {
            bail!("status {}: {}", self.status, self.text());
        }
        Ok(self)
    }
}

impl TestClient {
    /// Creates a client that sends no tenant header.
    #[must_use]
    pub fn new(address: &str) -> Self {
        let client = http_client_builder().timeout(Duration::from_secs(60)).build().unwrap_or_default();
        let base_url = format!("http://{address}");
        Self {
            base_url,
            tenant: None,
            basic_auth: None,
            bearer_token: None,
            accepts_gzip: true,
            uses_result_cache: false,
            http: client,
        }
    }

    /// Sets the tenant for all requests.
    #[must_use]
    pub fn with_tenant(mut self, name: &str) -> Self {
        self.tenant = Some(name.to_owned());
        self
    }

    /// Sets the credentials for all requests.
    #[must_use]
    pub fn with_basic_auth(mut self, user: &str, password: &str) -> Self {
        self.basic_auth = Some((user.to_owned(), password.to_owned()));
        self
    }

    /// Sets the bearer token for all requests.
    #[must_use]
    pub fn with_bearer_token(mut self, token: &str) -> Self {
        self.bearer_token = Some(token.to_owned());
        self
    }

    /// Sets the request timeout. The default is 60 seconds.
    #[must_use]
    pub fn with_timeout(mut self, timeout: Duration) -> Self {
        self.http = http_client_builder().timeout(timeout).build().unwrap_or_default();
        self
    }

    /// Returns a client that does not send `Accept-Encoding`.
    #[must_use]
    pub fn without_compression(mut self) -> Self {
        self.accepts_gzip = false;
        self
    }

    /// Returns a client that does not bypass the result cache. By default, every query reads storage, so that tests
    /// and benchmarks can repeat a query.
    #[must_use]
    pub fn with_result_cache(mut self) -> Self {
        self.uses_result_cache = true;
        self
    }

    /// Returns the full URL for `path`.
    #[must_use]
    pub fn url(&self, path: &str) -> String {
        format!("{}{path}", self.base_url)
    }

    async fn send(&self, mut request: reqwest::RequestBuilder) -> Result<HttpResponse> {
        if let Some(tenant) = &self.tenant {
            request = request.header("X-Scope-OrgID", tenant);
        }
        if let Some((user, password)) = &self.basic_auth {
            request = request.basic_auth(user, Some(password));
        }
        if let Some(token) = &self.bearer_token {
            request = request.bearer_auth(token);
        }
        if self.accepts_gzip {
            request = request.header(ACCEPT_ENCODING, "gzip");
        }
        if !self.uses_result_cache {
            request = request.header("Cache-Control", "no-store");
        }

        let response = request.send().await.context("request failed")?;
        let (status, headers) = (response.status().as_u16(), response.headers().clone());
        let mut body = response.bytes().await.context("cannot read the response body")?.to_vec();
        if headers.get(CONTENT_ENCODING).is_some_and(|encoding| encoding == "gzip") {
            let compressed = std::mem::take(&mut body);
            MultiGzDecoder::new(compressed.as_slice())
                .read_to_end(&mut body)
                .context("invalid gzip response")?;
        }
        Ok(HttpResponse { status, headers, body })
    }

    /// Sends a GET request with query parameters.
    ///
    /// # Errors
    /// Fails on a transport error. An HTTP error status is returned as `Ok`.
    pub async fn get(&self, path: &str, parameters: &[(&str, &str)]) -> Result<HttpResponse> {
        self.send(self.http.get(self.url(path)).query(parameters)).await
    }

    /// Sends a GET request that must succeed, and parses the body as JSON.
    ///
    /// # Errors
    /// Fails on a transport error, an HTTP error status or invalid JSON.
    pub async fn get_json(&self, path: &str, parameters: &[(&str, &str)]) -> Result<Value> {
        self.get(path, parameters).await?.success()?.json()
    }

    /// Like [`TestClient::get_json`], but returns the `data` field of the response.
    ///
    /// # Errors
    /// Same as [`TestClient::get_json`].
    pub async fn get_data(&self, path: &str, parameters: &[(&str, &str)]) -> Result<Value> {
        Ok(self.get_json(path, parameters).await?["data"].take())
    }

    /// Sends a form-encoded POST request, as Grafana does for queries.
    ///
    /// # Errors
    /// Fails on a transport error.
    pub async fn post_form(&self, path: &str, parameters: &[(&str, &str)]) -> Result<HttpResponse> {
        self.send(self.http.post(self.url(path)).form(parameters)).await
    }

    /// Sends a POST request with the given headers and body.
    ///
    /// # Errors
    /// Fails on a transport error.
    pub async fn post(
        &self,
        path: &str,
        headers: &[(&str, &str)],
        body: impl Into<Vec<u8>>,
    ) -> Result<HttpResponse> {
        let request = self.http.post(self.url(path)).body(body.into());
        self.send(headers.iter().fold(request, |request, (name, value)| request.header(*name, *value))).await
    }

    /// Sends a POST request with a JSON body.
    ///
    /// # Errors
    /// Fails on a transport error.
    pub async fn post_json(&self, path: &str, body: &Value) -> Result<HttpResponse> {
        self.send(self.http.post(self.url(path)).json(body)).await
    }

    /// Sends a PUT request with a JSON body.
    ///
    /// # Errors
    /// Fails on a transport error.
    pub async fn put_json(&self, path: &str, body: &Value) -> Result<HttpResponse> {
        self.send(self.http.put(self.url(path)).json(body)).await
    }

    /// Sends a request with any method, such as PUT or DELETE.
    ///
    /// # Errors
    /// Fails on an invalid method or a transport error.
    pub async fn request(&self, method: &str, path: &str, body: impl Into<Vec<u8>>) -> Result<HttpResponse> {
        self.send(self.http.request(method.parse()?, self.url(path)).body(body.into())).await
    }

    /// Checks that `/health/ready` succeeds.
    ///
    /// # Errors
    /// Fails if the server is unreachable or not ready. The error includes what the server is waiting for.
    pub async fn ready(&self) -> Result<()> {
        self.get("/health/ready", &[]).await?.success().map(|_| ())
    }

    /// Runs an action of the admin API that has no parameters, such as `merge` or `tsdb/clean_tombstones`.
    ///
    /// # Errors
    /// Fails on a transport error or an HTTP error status.
    pub async fn admin(&self, action: &str) -> Result<()> {
        self.post(&format!("/api/v1/admin/{action}"), &[], "").await?.success().map(|_| ())
    }

    /// Flushes the data in memory to disk.
    ///
    /// # Errors
    /// Fails on a transport error or an HTTP error status.
    pub async fn flush(&self) -> Result<()> {
        self.admin("flush").await
    }

    /// Posts a JSON write request and waits for the acknowledgement.
    pub(crate) async fn write_json(&self, path: &str, body: String) -> Result<()> {
        let headers = [(CONTENT_TYPE.as_str(), "application/json")];
        self.post(path, &headers, body).await?.success().map(|_| ())
    }

    /// Writes samples in the Prometheus text format and waits for the acknowledgement.
    ///
    /// # Errors
    /// Fails if the write is not acknowledged.
    pub async fn import(&self, text: &str) -> Result<()> {
        let headers = [(CONTENT_TYPE.as_str(), "text/plain")];
        self.post("/api/v1/import/prometheus", &headers, text).await?.success().map(|_| ())
    }

    /// Writes series with remote write 1.0 and waits for the acknowledgement.
    ///
    /// # Errors
    /// Fails if the write is not acknowledged.
    pub async fn remote_write(&self, series: &[RemoteSeries]) -> Result<()> {
        let headers = [
            (CONTENT_TYPE.as_str(), "application/x-protobuf"),
            ("Content-Encoding", "snappy"),
            ("X-Prometheus-Remote-Write-Version", "0.1.0"),
        ];
        self.post("/api/v1/write", &headers, remote_write_body(series)?).await?.success().map(|_| ())
    }

    /// Writes series with remote write 2.0, including native histograms and start timestamps, and waits for
    /// the acknowledgement.
    ///
    /// # Errors
    /// Fails if the write is not acknowledged, or the response headers do not report every sample as written.
    pub async fn remote_write_v2(&self, series: &[(Labels, SeriesPoints)]) -> Result<()> {
        let headers = [
            (CONTENT_TYPE.as_str(), "application/x-protobuf;proto=io.prometheus.write.v2.Request"),
            ("Content-Encoding", "snappy"),
            ("X-Prometheus-Remote-Write-Version", "2.0.0"),
        ];
        let response =
            self.post("/api/v1/write", &headers, remote_write_v2_body(series)?).await?.success()?;
        let total: usize = series.iter().map(|(_, points)| points.len()).sum();
        let histograms: usize = series.iter().map(|(_, points)| points.histograms.len()).sum();
        for (kind, sent) in [("Samples", total - histograms), ("Histograms", histograms)] {
            let name = format!("X-Prometheus-Remote-Write-{kind}-Written");
            let written = response.headers.get(&name).and_then(|value| value.to_str().ok());
            if written != Some(&sent.to_string()) {
                bail!("sent {sent}, but {name} is {written:?}");
            }
        }
        Ok(())
    }

    /// Calls a Prometheus API endpoint and returns the `data` field of the response.
    ///
    /// # Errors
    /// Fails if the HTTP status or the `status` field reports an error.
    pub async fn api(&self, path: &str, parameters: &[(&str, &str)]) -> Result<Value> {
        let response = self.post_form(path, parameters).await?.success()?.json()?;
        if response["status"] != "success" {
            bail!("{response}");
        }
        Ok(response["data"].clone())
    }

    /// Runs an instant query at `time_s`, or at the current time if it is `None`. Returns each result as its
    /// labels, formatted as `name{a="b"}` and sorted by label name, and its value as a string.
    ///
    /// # Errors
    /// Same as [`TestClient::api`]. Also fails if the result is not a vector, scalar or string.
    pub async fn query(&self, expression: &str, time_s: Option<f64>) -> Result<Vec<(String, String)>> {
        let time = time_s.map(|time| time.to_string());
        let mut parameters = vec![("query", expression)];
        parameters.extend(time.as_deref().map(|time| ("time", time)));
        let data = self.api("/api/v1/query", &parameters).await?;
        let text = |value: &Value| value[1].as_str().unwrap_or_default().to_owned();
        match data["resultType"].as_str() {
            Some("scalar" | "string") => Ok(vec![(String::new(), text(&data["result"]))]),
            Some("vector") => {
                let samples = data["result"].as_array().into_iter().flatten();
                Ok(samples.map(|sample| (format_labels(&sample["metric"]), text(&sample["value"]))).collect())
            }
            _ => bail!("expected a vector, scalar or string result: {data}"),
        }
    }

    /// Runs an instant query that has a single result, and returns its value.
    ///
    /// # Errors
    /// Same as [`TestClient::query`]. Also fails unless there is exactly one result.
    pub async fn value(&self, expression: &str, time_s: Option<f64>) -> Result<f64> {
        let results = self.query(expression, time_s).await?;
        let [(_, value)] = results.as_slice() else {
            bail!("{expression}: expected one result, got {}", results.len())
        };
        value.parse().with_context(|| format!("{expression}: {value}"))
    }
}

/// Compresses a request body or a file with gzip.
///
/// # Errors
/// Fails if the encoder does.
pub fn gzip(bytes: &[u8]) -> Result<Vec<u8>> {
    let mut encoder = GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(bytes)?;
    Ok(encoder.finish()?)
}

/// Returns the elements of a JSON array, or nothing for any other value.
#[must_use]
pub fn items(list: &Value) -> &[Value] {
    list.as_array().map(Vec::as_slice).unwrap_or_default()
}

/// Formats labels as `name{a="b"}`.
fn format_labels(metric: &Value) -> String {
    let mut pairs = metric.as_object().into_iter().flatten().collect::<Vec<_>>();
    pairs.sort_by_key(|(name, _)| *name);
    let name = metric["__name__"].as_str().unwrap_or_default();
    let others =
        pairs.iter().filter(|(name, _)| *name != "__name__").map(|(name, value)| format!("{name}={value}"));
    format!("{name}{{{}}}", others.collect::<Vec<_>>().join(","))
}
