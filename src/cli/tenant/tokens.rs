//! Manages the API tokens in the metadata group. A token is printed once; only its hash is stored.

use std::collections::BTreeMap;

use anyhow::{Result, bail};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use clap::Args;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use tricord_metadata_client::{Cluster, convert};
use tricord_model::{Credential, Right};
use tricord_wire::proto::metadata as pb;

use crate::cli::TimeoutArguments;
use crate::cli::{stderr, table};

/// The prefix of all tokens, which lets secret scanners recognize them.
const BEGIN: &str = "tricord_";

const HELP: &str = "\
The token is printed once, and nothing can show it again. Run it again with the same name for a further secret: both count until \
one is withdrawn, so that senders can change one after another. Processes take tokens where --access names a file, which may be empty.

Examples:
  tricord tenant token collector --tenants shop --rights write
  tricord tenant token grafana --tenants shop,pay --rights read
  tricord tenant token ops --tenants '*' --rights read,admin
  tricord tenant token collector                  (a further secret)";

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
    #[arg(long, value_name = "RIGHT,…", value_delimiter = ',', value_parser = right)]
    rights: Vec<Right>,
    #[command(flatten)]
    patience: TimeoutArguments,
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
    patience: TimeoutArguments,
}

/// Lists tokens and when each was last used
#[derive(Debug, Args)]
pub(crate) struct ListArguments {
    #[command(flatten)]
    patience: TimeoutArguments,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

fn right(name: &str) -> Result<Right, String> {
    Right::from_name(name).ok_or_else(|| "give read, write or admin".to_owned())
}

/// Creates a token or adds a secret to it, and prints the secret.
pub(super) async fn make(cluster: &Cluster, arguments: &CreateTokenArguments) -> Result<()> {
    let token = format!("{BEGIN}{}", URL_SAFE_NO_PAD.encode(rand::random::<[u8; 32]>()));
    let request = pb::SetCredentialRequest {
        name: arguments.name.clone(),
        tenants: arguments.tenants.clone(),
        rights: arguments.rights.iter().map(|right| right.as_str().to_owned()).collect(),
        add_sha256: hex::encode(Sha256::digest(&token)),
        ..Default::default()
    };
    let now = cluster.set_credential(request, arguments.patience.timeout).await?.unwrap_or_default();
    let (name, of) = convert::credential_from_proto(now);
    if arguments.json {
        let value = json!({
            "name": name, "token": token, "tenants": of.tenants, "rights": of.rights, "secrets": of.secrets.len(),
        });
        return table::print(&format!("{value:#}\n"));
    }
    let others = match of.secrets.len() {
        1 => String::new(),
        count => format!("; it has {count} secrets now, see `tricord tenant tokens`"),
    };
    stderr::print(&format!("token {name} may {} for {}{others}:\n", rights(&of), tenants(&of)));
    table::print(&format!("{token}\n"))
}

/// Revokes a token or one of its secrets.
pub(super) async fn revoke(cluster: &Cluster, arguments: &RevokeArguments) -> Result<()> {
    let RevokeArguments { name, secret, patience } = arguments;
    if secret.as_ref().is_some_and(String::is_empty) {
        bail!(
            "--secret is empty: give the digits that `tricord tenant tokens` shows, or leave it out to withdraw the whole token"
        );
    }
    let request = pb::SetCredentialRequest {
        name: name.clone(),
        withdraw: secret.clone().unwrap_or_default(),
        remove: secret.is_none(),
        ..Default::default()
    };
    cluster.set_credential(request, patience.timeout).await?;
    table::print(&match secret {
        Some(secret) => format!("secret {secret} of token {name} counts no more\n"),
        None => format!("token {name} counts no more\n"),
    })
}

/// Lists all tokens and their secrets.
pub(super) async fn list(cluster: &Cluster, arguments: &ListArguments) -> Result<()> {
    let status = cluster.status(arguments.patience.timeout).await?;
    let credentials = status.map.unwrap_or_default().credentials;
    let used: BTreeMap<(String, String), i64> =
        status.credentials.into_iter().map(|used| ((used.name, used.secret), used.last_used_s)).collect();
    let all: Vec<(String, Credential)> =
        credentials.into_iter().map(convert::credential_from_proto).collect();
    let last = |name: &str, secret: &str| used.get(&(name.to_owned(), secret.to_owned())).copied();
    if arguments.json {
        let value = |(name, of): &(String, Credential)| {
            let secret = |(hash, made_s): (&String, &i64)| {
                let id = id(hash);
                json!({"id": id, "made": time(*made_s), "last_used": last(name, id).map(time)})
            };
            let secrets: Vec<Value> = of.secrets.iter().map(secret).collect();
            json!({"name": name, "tenants": of.tenants, "rights": of.rights, "secrets": secrets})
        };
        let tokens: Vec<Value> = all.iter().map(value).collect();
        return table::print(&format!("{:#}\n", json!({ "tokens": tokens })));
    }
    if all.is_empty() {
        return table::print("there are no tokens: `tricord tenant token NAME` makes one\n");
    }
    let mut rows = Vec::new();
    for (name, of) in &all {
        for (hash, made_s) in &of.secrets {
            let used = last(name, id(hash)).map_or_else(|| "not known".to_owned(), time);
            rows.push(vec![name.clone(), tenants(of), rights(of), id(hash).to_owned(), time(*made_s), used]);
        }
    }
    table::print(&table::render(&["token", "tenants", "rights", "secret", "made", "last used"], &rows))
}

fn id(hash: &str) -> &str {
    hash.get(..Credential::ID_DIGITS).unwrap_or(hash)
}

fn tenants(of: &Credential) -> String {
    of.tenants.iter().cloned().collect::<Vec<_>>().join(",")
}

fn rights(of: &Credential) -> String {
    of.rights.iter().map(|right| right.as_str()).collect::<Vec<_>>().join(",")
}

fn time(seconds: i64) -> String {
    jiff::Timestamp::from_second(seconds).map_or_else(|_| seconds.to_string(), |time| time.to_string())
}
