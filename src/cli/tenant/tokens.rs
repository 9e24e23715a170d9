//! Manages the API tokens in the metadata group. A token is printed once; only its hash is stored.

use std::collections::BTreeSet;

use anyhow::{Result, bail};
use clap::Args;
use serde_json::json;
use tricord_cli::{stderr, table};
use tricord_metadata_client::{ClusterHandle, convert};
use tricord_model::Permission;
use tricord_sessions::tokens::{generate_token, list_tokens};
use tricord_wire::proto::metadata as pb;

use crate::cli::flags::ConnectionOptions;

const HELP: &str = "\
The token is printed once and cannot be retrieved later. To rotate it, run the command again with the same name: both \
secrets are valid until one is revoked, so clients can switch gradually. \
A process accepts tokens only if --access is set; the file may be empty.

Examples:
  tricord tenant token collector --tenants shop --rights write
  tricord tenant token grafana --tenants shop,pay --rights read
  tricord tenant token ops --tenants '*' --rights read,admin
  tricord tenant token storefront --tenants shop --origins https://shop.example
  tricord tenant token collector                  (add a secret for rotation)";

/// Creates a token, or adds a secret to an existing token
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct CreateTokenArguments {
    /// Token name, such as the name of the client that uses it
    name: String,
    /// Tenants that the token can access; * matches all tenants
    #[arg(long, value_name = "TENANT,…", value_delimiter = ',')]
    tenants: Vec<String>,
    /// Permissions of the token: read, write, admin
    #[arg(long, value_name = "RIGHT,…", value_delimiter = ',', value_parser = parse_permission)]
    rights: Vec<Permission>,
    /// Create a browser token, which is public and can only send OTLP over HTTP from these origins
    #[arg(long, value_name = "ORIGIN,…", value_delimiter = ',', conflicts_with = "rights")]
    origins: Vec<String>,
    #[command(flatten)]
    connection: ConnectionOptions,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// Revokes a token or one of its secrets
#[derive(Debug, Args)]
pub(crate) struct RevokeArguments {
    /// Token name
    name: String,
    /// Revoke only the secret with this ID, as shown by `tricord tenant tokens`
    #[arg(long, value_name = "DIGITS")]
    secret: Option<String>,
    #[command(flatten)]
    connection: ConnectionOptions,
}

/// Lists tokens and when each was last used
#[derive(Debug, Args)]
pub(crate) struct ListArguments {
    #[command(flatten)]
    connection: ConnectionOptions,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

fn parse_permission(name: &str) -> Result<Permission, String> {
    Permission::from_name(name).ok_or_else(|| "expected read, write or admin".to_owned())
}

/// Creates a token or adds a secret to it, and prints the secret.
pub(super) async fn create(cluster: &ClusterHandle, arguments: &CreateTokenArguments) -> Result<()> {
    let token = generate_token();
    let request = pb::SetCredentialRequest {
        name: arguments.name.clone(),
        tenants: arguments.tenants.clone(),
        rights: arguments.rights.iter().map(|right| right.as_str().to_owned()).collect(),
        origins: arguments.origins.clone(),
        add_sha256: tricord_auth::hash_secret(&token),
        ..Default::default()
    };
    let stored = cluster.set_credential(request, arguments.connection.timeout).await?.unwrap_or_default();
    let (name, credential) = convert::credential_from_proto(stored);
    if arguments.json {
        let value = json!({
            "name": name, "token": token, "tenants": credential.tenants, "rights": credential.rights, "secrets": credential.secrets.len(),
            "origins": credential.origins,
        });
        return table::print(&format!("{value:#}\n"));
    }
    let secrets_hint = match credential.secrets.len() {
        1 => String::new(),
        count => format!("; it now has {count} secrets, see `tricord tenant tokens`"),
    };
    stderr::print(&format!(
        "token {name} grants {} on tenants {}{secrets_hint}:\n",
        join_permissions(&credential.rights, &credential.origins),
        join_names(&credential.tenants)
    ));
    table::print(&format!("{token}\n"))
}

/// Revokes a token or one of its secrets.
pub(super) async fn revoke(cluster: &ClusterHandle, arguments: &RevokeArguments) -> Result<()> {
    let RevokeArguments { name, secret, connection } = arguments;
    if secret.as_ref().is_some_and(String::is_empty) {
        bail!(
            "--secret is empty; pass a secret ID from `tricord tenant tokens`, or omit the flag to \
             revoke the entire token"
        );
    }
    let request = pb::SetCredentialRequest {
        name: name.clone(),
        withdraw: secret.clone().unwrap_or_default(),
        remove: secret.is_none(),
        ..Default::default()
    };
    cluster.set_credential(request, connection.timeout).await?;
    table::print(&match secret {
        Some(secret) => format!("revoked secret {secret} of token {name}\n"),
        None => format!("revoked token {name}\n"),
    })
}

/// Lists all tokens and their secrets.
pub(super) async fn list(cluster: &ClusterHandle, arguments: &ListArguments) -> Result<()> {
    let list = list_tokens(cluster.status(arguments.connection.timeout).await?);
    if arguments.json {
        return table::print(&format!("{:#}\n", serde_json::to_value(&list)?));
    }
    if list.tokens.is_empty() {
        return table::print("no tokens exist; create one with `tricord tenant token NAME`\n");
    }

    let mut rows = Vec::new();
    for token in list.tokens {
        for secret in token.secrets {
            rows.push(vec![
                token.name.clone(),
                join_names(&token.tenants),
                join_permissions(&token.rights, &token.origins),
                secret.id,
                secret.created,
                secret.last_used.unwrap_or_else(|| "unknown".to_owned()),
            ]);
        }
    }
    table::print(&table::render(&["token", "tenants", "rights", "secret", "created", "last used"], &rows))
}

fn join_names(names: &BTreeSet<String>) -> String {
    names.iter().cloned().collect::<Vec<_>>().join(",")
}

/// Describes a token's permissions. A browser token has none, and is described by its origins.
fn join_permissions(rights: &BTreeSet<Permission>, origins: &BTreeSet<String>) -> String {
    if rights.is_empty() {
        return format!("browser({})", join_names(origins));
    }
    rights.iter().map(|right| right.as_str()).collect::<Vec<_>>().join(",")
}
