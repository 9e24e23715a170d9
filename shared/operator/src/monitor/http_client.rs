//! Translates the authentication, TLS and proxy fields of an endpoint. The values of Secrets and ConfigMaps
//! become part of the job, so they are never written to disk, and a rotation changes the job.

use std::collections::BTreeMap;

use serde_json::json;

use super::section::{Section, section};
use super::spec::{Endpoint, OAuth2, TlsConfig};
use crate::error::Result;
use crate::references::{KeySelector, ReferenceResolver};

pub(super) fn translate(endpoint: &Endpoint, resolver: &mut ReferenceResolver<'_>) -> Result<Section> {
    // A token that was stored with `kubectl create secret --from-file` usually ends with a line break.
    let token = resolver.secret("bearerTokenSecret", &endpoint.bearer_token_secret)?;
    let mut client = section(json!({
        "bearer_token": token.trim(),
        "bearer_token_file": resolver.file("bearerTokenFile", &endpoint.bearer_token_file)?,
        "tls_config": translate_tls(&endpoint.tls_config, resolver)?,
        "follow_redirects": endpoint.follow_redirects,
        "enable_http2": endpoint.enable_http2,
        "proxy_url": endpoint.proxy_url,
        "no_proxy": endpoint.no_proxy,
    }));
    client.extend(resolve_proxy(endpoint.proxy_from_environment, &endpoint.proxy_connect_header, resolver)?);

    if let Some(auth) = &endpoint.basic_auth {
        let username = resolver.secret("basicAuth.username", &auth.username)?;
        let password = resolver.secret("basicAuth.password", &auth.password)?;
        client.insert("basic_auth".to_owned(), json!({"username": username, "password": password}));
    }
    if let Some(auth) = &endpoint.authorization {
        let credentials = resolver.secret("authorization.credentials", &auth.credentials)?;
        client.insert(
            "authorization".to_owned(),
            json!({"type": auth.r#type, "credentials": credentials.trim()}),
        );
    }
    if let Some(oauth2) = &endpoint.oauth2 {
        let translated = translate_oauth2(oauth2, resolver).map_err(|error| error.in_field("oauth2"))?;
        client.insert("oauth2".to_owned(), translated.into());
    }
    Ok(client)
}

fn translate_oauth2(oauth2: &OAuth2, resolver: &mut ReferenceResolver<'_>) -> Result<Section> {
    let mut client = section(json!({
        "client_id": resolver.secret_or_config_map("clientId", &oauth2.client_id)?,
        "client_secret": resolver.secret("clientSecret", &oauth2.client_secret)?,
        "token_url": oauth2.token_url,
        "scopes": oauth2.scopes,
        "endpoint_params": oauth2.endpoint_params,
        "tls_config": translate_tls(&oauth2.tls_config, resolver)?,
        "proxy_url": oauth2.proxy_url,
        "no_proxy": oauth2.no_proxy,
    }));
    client.extend(resolve_proxy(oauth2.proxy_from_environment, &oauth2.proxy_connect_header, resolver)?);
    Ok(client)
}

fn translate_tls(tls: &TlsConfig, resolver: &mut ReferenceResolver<'_>) -> Result<Section> {
    Ok(section(json!({
        "ca": resolver.secret_or_config_map("tlsConfig.ca", &tls.ca)?,
        "cert": resolver.secret_or_config_map("tlsConfig.cert", &tls.cert)?,
        "key": resolver.secret("tlsConfig.keySecret", &tls.key_secret)?,
        "ca_file": resolver.file("tlsConfig.caFile", &tls.ca_file)?,
        "cert_file": resolver.file("tlsConfig.certFile", &tls.cert_file)?,
        "key_file": resolver.file("tlsConfig.keyFile", &tls.key_file)?,
        "server_name": tls.server_name,
        "insecure_skip_verify": tls.insecure_skip_verify,
        "min_version": tls.min_version,
        "max_version": tls.max_version,
    })))
}

/// Translates the proxy fields that refer to the environment or to Secrets.
fn resolve_proxy(
    uses_environment: bool,
    connect_headers: &BTreeMap<String, Vec<KeySelector>>,
    resolver: &mut ReferenceResolver<'_>,
) -> Result<Section> {
    if uses_environment {
        resolver.check_local_access("proxyFromEnvironment")?;
    }

    let mut headers = BTreeMap::new();
    for (name, selectors) in connect_headers {
        let values = selectors.iter().map(|selector| resolver.secret("proxyConnectHeader", selector));
        headers.insert(name, values.collect::<Result<Vec<String>>>()?);
    }
    Ok(section(json!({"proxy_from_environment": uses_environment, "proxy_connect_header": headers})))
}
