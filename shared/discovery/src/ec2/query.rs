//! A client for the AWS Query protocol: a signed form is posted, and the response is XML.
//!
//! It uses the SigV4 signer of `object_store`, so that three calls do not need the AWS SDK.

use std::sync::Arc;

use object_store::aws::{AwsAuthorizer, AwsCredential};
use object_store::client::{HttpRequest, HttpRequestBody};
use reqwest::header::{CONTENT_TYPE, HeaderMap, HeaderValue};
use reqwest::{Method, Url};
use serde::de::DeserializeOwned;
use tricord_http_client::{HttpClient, read_body};
use tricord_runtime::blocking;

use crate::request::{MAX_ERROR_BYTES, MAX_RESPONSE_BYTES, parse_base_url};

/// The name of a service in host names and signatures, and the version of its API.
#[derive(Clone, Copy)]
pub(super) struct AwsService {
    pub(super) name: &'static str,
    pub(super) version: &'static str,
}

/// Calls one service in one region with one credential.
pub(super) struct QueryClient {
    http: HttpClient,
    service: AwsService,
    url: Url,
    region: String,
    credential: Arc<AwsCredential>,
}

impl QueryClient {
    /// Without an `endpoint`, the client uses the public endpoint of the region.
    pub(super) fn new(
        http: &HttpClient,
        service: AwsService,
        endpoint: Option<Url>,
        region: &str,
        credential: Arc<AwsCredential>,
    ) -> Result<Self, String> {
        // The signer panics if it cannot put these values into a header.
        let token = credential.token.as_deref().unwrap_or_default();
        if HeaderValue::from_str(&credential.key_id).is_err() || HeaderValue::from_str(token).is_err() {
            return Err("the access key or session token contains a line break or another invalid character"
                .to_owned());
        }

        let domain = if region.starts_with("cn-") { "amazonaws.com.cn" } else { "amazonaws.com" };
        let url = match endpoint {
            Some(url) => url,
            None => parse_base_url(&format!("{}.{region}.{domain}", service.name), "https")?,
        };
        Ok(Self { http: http.clone(), service, url, region: region.to_owned(), credential })
    }

    /// Calls an action, and parses the response on the blocking pool.
    pub(super) async fn call<T: DeserializeOwned + Send + 'static>(
        &self,
        action: &str,
        parameters: &[(String, String)],
    ) -> Result<T, String> {
        let form = self.encode_form(action, parameters);
        let headers = self.sign(&form)?;
        let response = self.http.post(&self.url, headers, form.into()).await?;

        let status = response.status();
        if !status.is_success() {
            let body = read_body(response, MAX_ERROR_BYTES).await.unwrap_or_default();
            let code = error_code(&body).map(|code| format!(": {code}")).unwrap_or_default();
            return Err(format!("{action}: server responded with {status}{code}"));
        }

        let body = read_body(response, MAX_RESPONSE_BYTES).await?;
        let parse =
            move || quick_xml::de::from_reader::<_, T>(body.as_slice()).map_err(|error| error.to_string());
        blocking(parse).await.map_err(|error| format!("{action}: invalid response: {error}"))
    }

    fn encode_form(&self, action: &str, parameters: &[(String, String)]) -> String {
        // A form is encoded like the query of a URL.
        let mut url = self.url.clone();
        url.query_pairs_mut()
            .clear()
            .append_pair("Action", action)
            .append_pair("Version", self.service.version)
            .extend_pairs(parameters);
        url.query().unwrap_or_default().to_owned()
    }

    /// Returns the headers of a request that posts `form`.
    fn sign(&self, form: &str) -> Result<HeaderMap, String> {
        let mut request = HttpRequest::new(HttpRequestBody::from(form.to_owned()));
        let Ok(uri) = self.url.as_str().parse() else { return Err("invalid endpoint".to_owned()) };
        *request.uri_mut() = uri;
        *request.method_mut() = Method::POST;
        request
            .headers_mut()
            .insert(CONTENT_TYPE, HeaderValue::from_static("application/x-www-form-urlencoded"));

        let authorizer = AwsAuthorizer::new(&self.credential, self.service.name, &self.region);
        authorizer
            .try_authorize(&mut request, None)
            .map_err(|error| format!("cannot sign the request: {error}"))?;
        Ok(request.headers().clone())
    }
}

/// Returns the code of an error response. Its message is not used, because it may quote the session token.
fn error_code(body: &[u8]) -> Option<&str> {
    let (_, rest) = std::str::from_utf8(body).ok()?.split_once("<Code>")?;
    rest.split_once("</Code>").map(|(code, _)| code)
}
