//! Finds AWS credentials, and the region of the instance that runs this process.

use std::sync::Arc;
use std::time::{Duration, Instant};

use object_store::RetryConfig;
use object_store::aws::{AmazonS3Builder, AwsCredential, AwsCredentialProvider};
use reqwest::{RequestBuilder, Url};
use serde::Deserialize;
use tricord_http_client::{HttpClient, Secret, error_message, read_body};
use tricord_runtime::blocking;

use super::query::{AwsService, QueryClient};
use crate::request::build_url;

const STS: AwsService = AwsService { name: "sts", version: "2011-06-15" };
/// How long the credential of an assumed role is reused. STS issues it for an hour.
const ROLE_CREDENTIAL_TTL: Duration = Duration::from_secs(30 * 60);
const METADATA_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_METADATA_BYTES: usize = 4096;

/// The identity that lists instances.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct CredentialSettings {
    /// `None` means the default chain: the environment, a web identity, the container or the instance.
    pub(super) keys: Option<StaticKeys>,
    pub(super) role: Option<AssumedRole>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct StaticKeys {
    pub(super) id: String,
    pub(super) secret: Secret,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct AssumedRole {
    pub(super) arn: String,
    pub(super) external_id: Option<String>,
    /// The URL of STS. `None` means the public endpoint of the region.
    pub(super) endpoint: Option<Url>,
}

#[derive(Default)]
pub(super) struct CredentialCache {
    /// The default chain, which renews its own credentials.
    provider: Option<AwsCredentialProvider>,
    /// The credential of the assumed role, and when it was issued.
    role: Option<(Arc<AwsCredential>, Instant)>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct AssumeRoleResponse {
    assume_role_result: AssumeRoleResult,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct AssumeRoleResult {
    credentials: SessionCredentials,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct SessionCredentials {
    access_key_id: String,
    secret_access_key: String,
    session_token: String,
}

impl CredentialSettings {
    /// Returns the current credential, which is that of the role if there is one.
    pub(super) async fn resolve(
        &self,
        client: &HttpClient,
        region: &str,
        cache: &mut CredentialCache,
    ) -> Result<Arc<AwsCredential>, String> {
        if let Some((credential, issued_at)) = &cache.role
            && issued_at.elapsed() < ROLE_CREDENTIAL_TTL
        {
            return Ok(Arc::clone(credential));
        }

        let base = match &self.keys {
            Some(keys) => Arc::new(AwsCredential {
                key_id: keys.id.clone(),
                secret_key: keys.secret.0.clone(),
                token: None,
            }),
            None => {
                let credential = default_credential(region, cache).await;
                credential.map_err(|error| format!("cannot get AWS credentials: {error}"))?
            }
        };
        let Some(role) = &self.role else { return Ok(base) };

        let sts = QueryClient::new(client, STS, role.endpoint.clone(), region, base)?;
        let credential = Arc::new(role.assume(&sts).await?);
        cache.role = Some((Arc::clone(&credential), Instant::now()));
        Ok(credential)
    }
}

impl AssumedRole {
    async fn assume(&self, sts: &QueryClient) -> Result<AwsCredential, String> {
        let mut parameters = vec![
            ("RoleArn".to_owned(), self.arn.clone()),
            ("RoleSessionName".to_owned(), "tricord".to_owned()),
        ];
        if let Some(id) = &self.external_id {
            parameters.push(("ExternalId".to_owned(), id.clone()));
        }

        let response: AssumeRoleResponse = sts.call("AssumeRole", &parameters).await?;
        let session = response.assume_role_result.credentials;
        Ok(AwsCredential {
            key_id: session.access_key_id,
            secret_key: session.secret_access_key,
            token: Some(session.session_token),
        })
    }
}

async fn default_credential(
    region: &str,
    cache: &mut CredentialCache,
) -> object_store::Result<Arc<AwsCredential>> {
    let provider = match cache.provider.clone() {
        Some(provider) => provider,
        None => {
            // `object_store` exposes its chain only through a bucket, which is never accessed.
            let builder = AmazonS3Builder::from_env()
                .with_bucket_name("unused")
                .with_s3_express(false)
                .with_region(region)
                .with_retry(RetryConfig { max_retries: 1, ..RetryConfig::default() });
            let bucket = blocking(move || builder.build()).await?;
            Arc::clone(bucket.credentials())
        }
    };
    cache.provider = Some(Arc::clone(&provider));
    provider.get_credential().await
}

/// Reads the region from the instance metadata service (IMDSv2) at `url`.
pub(super) async fn read_instance_region(url: &Url) -> Result<String, String> {
    // The service is local and has no TLS, so neither the entry's proxy nor its credentials apply.
    let builder = reqwest::Client::builder().no_proxy().tls_certs_only(Vec::new()).timeout(METADATA_TIMEOUT);
    let client = builder.build().map_err(error_message)?;

    let request = client.put(build_url(url, &["latest", "api", "token"], &[]));
    let token = read_metadata(request.header("x-aws-ec2-metadata-token-ttl-seconds", "60")).await?;

    let request = client.get(build_url(url, &["latest", "meta-data", "placement", "region"], &[]));
    read_metadata(request.header("x-aws-ec2-metadata-token", token)).await
}

async fn read_metadata(request: RequestBuilder) -> Result<String, String> {
    let response =
        request.send().await.and_then(reqwest::Response::error_for_status).map_err(error_message)?;
    let body = read_body(response, MAX_METADATA_BYTES).await?;
    Ok(String::from_utf8_lossy(&body).trim().to_owned())
}
