//! Translates the current context of a kubeconfig file to Prometheus' HTTP client settings.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Map, Value, json};
use tricord_http_client::redact_value;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
struct Kubeconfig {
    current_context: String,
    contexts: Vec<NamedEntry>,
    clusters: Vec<NamedEntry>,
    users: Vec<NamedEntry>,
}

/// An entry of `contexts`, `clusters` or `users`.
#[derive(Default, Deserialize)]
#[serde(default)]
struct NamedEntry {
    name: String,
    context: ContextEntry,
    cluster: ClusterEntry,
    user: UserEntry,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ContextEntry {
    cluster: String,
    user: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
struct ClusterEntry {
    server: Option<String>,
    certificate_authority: Option<String>,
    certificate_authority_data: Option<String>,
    insecure_skip_tls_verify: bool,
    tls_server_name: Option<String>,
    proxy_url: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
struct UserEntry {
    token: Option<String>,
    #[serde(rename = "tokenFile")]
    token_file: Option<String>,
    username: Option<String>,
    password: Option<String>,
    client_certificate: Option<String>,
    client_certificate_data: Option<String>,
    client_key: Option<String>,
    client_key_data: Option<String>,
    exec: Option<IgnoredAny>,
    auth_provider: Option<IgnoredAny>,
    #[serde(rename = "as")]
    impersonate: Option<String>,
}

/// Returns `server` and the HTTP client settings. Paths stay relative to the kubeconfig's directory.
pub(super) fn translate(text: &str) -> Result<Value, String> {
    let file =
        tricord_yaml::from_str::<Kubeconfig>(text).map_err(|error| redact_value(&error.to_string()))?;
    if file.current_context.is_empty() {
        return Err("current-context is not set".to_owned());
    }
    let context = &find(&file.contexts, "context", &file.current_context)?.context;
    let cluster = &find(&file.clusters, "cluster", &context.cluster)?.cluster;
    let anonymous = UserEntry::default();
    let user =
        if context.user.is_empty() { &anonymous } else { &find(&file.users, "user", &context.user)?.user };
    for (field, is_set) in [
        ("exec", user.exec.is_some()),
        ("auth-provider", user.auth_provider.is_some()),
        ("as", non_empty(&user.impersonate).is_some()),
    ] {
        if is_set {
            let name = &context.user;
            return Err(format!(
                "user {name:?}: {field} is not supported; use a token or a client certificate"
            ));
        }
    }

    let mut tls = Map::new();
    tls.insert("insecure_skip_verify".to_owned(), json!(cluster.insecure_skip_tls_verify));
    if let Some(name) = non_empty(&cluster.tls_server_name) {
        tls.insert("server_name".to_owned(), json!(name));
    }
    for (setting, field, data, path) in [
        ("ca", "certificate-authority", &cluster.certificate_authority_data, &cluster.certificate_authority),
        ("cert", "client-certificate", &user.client_certificate_data, &user.client_certificate),
        ("key", "client-key", &user.client_key_data, &user.client_key),
    ] {
        if let Some(data) = non_empty(data) {
            let pem = decode_pem(data).ok_or_else(|| format!("{field}-data is not base64-encoded PEM"))?;
            tls.insert(setting.to_owned(), json!(pem));
        } else if let Some(path) = non_empty(path) {
            tls.insert(format!("{setting}_file"), json!(path));
        }
    }

    let server =
        non_empty(&cluster.server).ok_or_else(|| format!("cluster {:?} has no server", context.cluster))?;
    // Credentials must not be sent unencrypted only because the scheme was omitted.
    let scheme = if server.contains("://") { "" } else { "https://" };
    let server = format!("{scheme}{server}");
    let mut config = json!({"server": server, "tls_config": tls});
    if let Some(proxy) = non_empty(&cluster.proxy_url) {
        config["proxy_url"] = json!(proxy);
    }
    if let Some(path) = non_empty(&user.token_file) {
        config["bearer_token_file"] = json!(path);
    } else if let Some(token) = non_empty(&user.token) {
        config["bearer_token"] = json!(token);
    } else if let Some(username) = non_empty(&user.username) {
        let password = non_empty(&user.password).unwrap_or_default();
        config["basic_auth"] = json!({"username": username, "password": password});
    }
    Ok(config)
}

fn find<'a>(entries: &'a [NamedEntry], kind: &str, name: &str) -> Result<&'a NamedEntry, String> {
    entries.iter().find(|entry| entry.name == name).ok_or_else(|| format!("{kind} {name:?} does not exist"))
}

fn non_empty(value: &Option<String>) -> Option<&str> {
    value.as_deref().filter(|text| !text.is_empty())
}

fn decode_pem(data: &str) -> Option<String> {
    let data: String = data.split_whitespace().collect();
    String::from_utf8(STANDARD.decode(data).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kubeconfig(user: &str) -> String {
        let head = "current-context: b\n\
                    contexts: [{name: a, context: {cluster: x}}, {name: b, context: {cluster: c, user: u}}]\n\
                    clusters: [{name: c, cluster: {server: 'api:6443', certificate-authority: ca.pem}}]\n";
        format!("{head}users: [{{name: u, user: {user}}}]\n")
    }

    #[test]
    fn translates_the_current_context() {
        let user = "{token: t, client-certificate-data: Y2VydA==, client-key: key.pem}";
        let tls = json!({"ca_file": "ca.pem", "cert": "cert", "key_file": "key.pem", "insecure_skip_verify": false});
        let expected = json!({"server": "https://api:6443", "bearer_token": "t", "tls_config": tls});
        assert_eq!(translate(&kubeconfig(user)), Ok(expected));
    }

    #[test]
    fn rejects_plugins_and_incomplete_files() {
        for (text, expected) in [
            (kubeconfig("{exec: {command: login}}"), "exec is not supported"),
            (kubeconfig("{auth-provider: {name: oidc}}"), "auth-provider is not supported"),
            (kubeconfig("{client-key-data: '!'}"), "client-key-data is not base64"),
            (kubeconfig("{}").replace("server: 'api:6443', ", ""), "has no server"),
            (
                kubeconfig("{}").replace("current-context: b", "current-context: a"),
                "cluster \"x\" does not exist",
            ),
            (String::new(), "current-context is not set"),
        ] {
            let error = translate(&text).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
