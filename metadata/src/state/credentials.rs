//! Authentication tokens that all processes accept in addition to the credentials in their configuration
//! files.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use tricord_model::{Permission, TokenCredential};
use tricord_wire::ErrorKind;

use super::{ClusterState, CommandReply, rejected};

/// Maximum number of tokens. Every shard map contains all of them.
const MAX_TOKENS: usize = 4096;
/// Maximum number of secrets per token. Several secrets allow rotation: the old secret is revoked after all
/// clients use the new one.
const MAX_SECRETS_PER_TOKEN: usize = 8;

/// A change to one token.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CredentialChange {
    /// The token's name.
    pub name: String,
    /// The tenants that the token may access. Unchanged if empty.
    pub tenants: BTreeSet<String>,
    /// The token's permissions. Unchanged if empty.
    #[serde(rename = "rights")]
    pub permissions: BTreeSet<Permission>,
    /// The origins of a browser token. Unchanged if empty.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub origins: BTreeSet<String>,
    /// A secret to add: its SHA-256 hash and creation time in Unix seconds.
    #[serde(rename = "add")]
    pub add_secret: Option<(String, i64)>,
    /// A prefix of the hash of a secret to revoke.
    #[serde(rename = "withdraw")]
    pub revoke_secret: Option<String>,
    /// Whether to revoke the token with all its secrets.
    pub remove: bool,
}

impl ClusterState {
    pub(super) fn change_credential(&mut self, change: CredentialChange) -> CommandReply {
        let name = change.name.clone();
        let existing = self.credentials.get(&name);
        let updated = match (existing, change.remove) {
            (None, true) => Err((ErrorKind::NotFound, format!("token {name} not found"))),
            (Some(_), true) => Ok(None),
            (None, false) if self.credentials.len() >= MAX_TOKENS => {
                Err((ErrorKind::Limit, format!("the limit of {MAX_TOKENS} tokens has been reached")))
            }
            (existing, false) => {
                self.updated_credential(existing.cloned().unwrap_or_default(), change).map(Some)
            }
        };

        match updated {
            Ok(Some(credential)) if self.credentials.get(&name) == Some(&credential) => {
                return CommandReply::Done;
            }
            Ok(Some(credential)) => drop(self.credentials.insert(name, credential)),
            Ok(None) => drop(self.credentials.remove(&name)),
            Err((kind, message)) => return rejected(kind, message),
        }

        self.version += 1;
        CommandReply::Done
    }

    fn updated_credential(
        &self,
        mut credential: TokenCredential,
        change: CredentialChange,
    ) -> Result<TokenCredential, (ErrorKind, String)> {
        let CredentialChange { name, tenants, permissions, origins, add_secret, revoke_secret, .. } = change;

        // The secrets of a browser token are public, so a token never changes its type.
        let is_browser_token =
            self.credentials.get(&name).map_or(!origins.is_empty(), TokenCredential::is_browser_token);
        if is_browser_token && !permissions.is_empty() {
            let message = format!("token {name} is a browser token and cannot have permissions");
            return Err((ErrorKind::Conflict, message));
        }

        if !origins.is_empty() {
            if !is_browser_token {
                let message = format!("token {name} exists and is not a browser token; use another name");
                return Err((ErrorKind::Conflict, message));
            }
            credential.origins = origins;
        }
        if !tenants.is_empty() {
            credential.tenants = tenants;
        }
        if !permissions.is_empty() {
            credential.rights = permissions;
        }

        if let Some(prefix) = revoke_secret {
            let matches: Vec<String> =
                credential.secrets.keys().filter(|secret| secret.starts_with(&prefix)).cloned().collect();
            match matches.as_slice() {
                [secret] if credential.secrets.len() > 1 => drop(credential.secrets.remove(secret)),
                [_] => {
                    let message =
                        format!("{prefix} is the only secret of token {name}; revoke the token instead");
                    return Err((ErrorKind::Conflict, message));
                }
                _ => {
                    let message =
                        format!("hash prefix {prefix} matches no secret or several secrets of token {name}");
                    return Err((ErrorKind::NotFound, message));
                }
            }
        }

        if let Some((sha256, created_s)) = add_secret {
            let has_secret = |other: &TokenCredential| other.secrets.contains_key(&sha256);
            if self.credentials.values().any(has_secret) {
                return Err((ErrorKind::Conflict, "this secret is already in use".to_owned()));
            }
            if credential.secrets.len() >= MAX_SECRETS_PER_TOKEN {
                let message = format!(
                    "token {name} has reached the limit of {MAX_SECRETS_PER_TOKEN} secrets; revoke \
                     unused secrets first"
                );
                return Err((ErrorKind::Limit, message));
            }
            credential.secrets.insert(sha256, created_s);
        }

        if is_browser_token {
            TokenCredential::validate_browser_token(&credential.tenants, &credential.origins)
                .map_err(|error| (ErrorKind::Invalid, error.0))?;
        }
        let lacks_permissions = !is_browser_token && credential.rights.is_empty();
        if credential.tenants.is_empty() || lacks_permissions || credential.secrets.is_empty() {
            let message =
                format!("token {name} is new, so its tenants, permissions and a secret must be specified");
            return Err((ErrorKind::Invalid, message));
        }
        Ok(credential)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::MetadataCommand;

    fn change(state: &mut ClusterState, change: CredentialChange) -> Result<(), String> {
        match state.apply(MetadataCommand::Credential(CredentialChange { name: "ci".to_owned(), ..change })) {
            CommandReply::Rejected { message, .. } => Err(message),
            _ => Ok(()),
        }
    }

    fn secret(hash: &str) -> CredentialChange {
        CredentialChange { add_secret: Some((hash.to_owned(), 5)), ..CredentialChange::default() }
    }

    #[test]
    fn token_never_changes_its_type() {
        let for_shop = |hash: &str| CredentialChange { tenants: ["shop".to_owned()].into(), ..secret(hash) };
        let browser =
            CredentialChange { origins: ["https://shop.example".to_owned()].into(), ..for_shop("b") };
        let writer = CredentialChange { permissions: [Permission::Write].into(), ..for_shop("w") };
        let mut state = ClusterState::default();
        change(&mut state, writer.clone()).unwrap();
        assert!(change(&mut state, browser.clone()).unwrap_err().contains("is not a browser token"));

        let mut state = ClusterState::default();
        change(&mut state, browser.clone()).unwrap();
        change(&mut state, secret("rotated")).unwrap();
        assert_eq!(state.credentials["ci"].origins, browser.origins);
        let all_tenants = CredentialChange { tenants: ["*".to_owned()].into(), ..Default::default() };
        assert!(change(&mut state, all_tenants).unwrap_err().contains("one tenant"));
        assert!(change(&mut state, writer.clone()).unwrap_err().contains("cannot have permissions"));
        // Stored metadata can have a browser token that lost its origins in a recovery.
        state.credentials.get_mut("ci").unwrap().origins.clear();
        assert!(change(&mut state, writer).unwrap_err().contains("cannot have permissions"));
    }

    #[test]
    fn rotates_token_secrets() {
        let mut state = ClusterState::default();
        assert!(change(&mut state, secret("aa1")).unwrap_err().contains("is new"));
        let new_token = CredentialChange {
            tenants: ["shop".to_owned()].into(),
            permissions: [Permission::Write].into(),
            ..secret("aa1")
        };
        change(&mut state, new_token.clone()).unwrap();
        change(&mut state, secret("aa2")).unwrap();
        assert!(change(&mut state, secret("aa2")).unwrap_err().contains("already in use"));
        let revoke_secret =
            |prefix: &str| CredentialChange { revoke_secret: Some(prefix.to_owned()), ..Default::default() };
        assert!(change(&mut state, revoke_secret("aa")).unwrap_err().contains("several"));
        change(&mut state, revoke_secret("aa1")).unwrap();
        assert!(change(&mut state, revoke_secret("aa2")).unwrap_err().contains("only secret"));
        let credential = &state.map().credentials["ci"];
        assert_eq!(
            (&credential.secrets, &credential.rights),
            (&[("aa2".to_owned(), 5)].into(), &[Permission::Write].into())
        );
        let version = state.version;
        change(&mut state, CredentialChange { remove: true, ..Default::default() }).unwrap();
        assert!(state.credentials.is_empty() && state.version > version);
        assert!(change(&mut state, CredentialChange { remove: true, ..Default::default() }).is_err());
    }
}
