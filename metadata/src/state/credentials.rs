//! Authentication tokens that all processes accept in addition to the credentials in their configuration
//! files.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use tricord_model::{Credential, Right};
use tricord_wire::ErrorKind;

use super::{Reply, State, refused};

/// Maximum number of tokens. Every shard map contains all of them.
const MAX_NAMES: usize = 4096;
/// A token has several secrets so that they can be rotated. The old secret is revoked after all clients use
/// the new one.
const MAX_SECRETS: usize = 8;

/// A change to one token.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CredentialChange {
    /// The token's name.
    pub name: String,
    /// The tenants that the token may access. Unchanged if empty.
    pub tenants: BTreeSet<String>,
    /// The token's permissions. Unchanged if empty.
    pub rights: BTreeSet<Right>,
    /// A secret to add: its SHA-256 hash and creation time in Unix seconds.
    pub add: Option<(String, i64)>,
    /// A prefix of the hash of a secret to revoke.
    pub withdraw: Option<String>,
    /// Whether to revoke the token with all its secrets.
    pub remove: bool,
}

impl State {
    pub(super) fn change_credential(&mut self, change: CredentialChange) -> Reply {
        let name = change.name.clone();
        let known = self.credentials.get(&name);
        let changed = match (known, change.remove) {
            (None, true) => Err((ErrorKind::NotFound, format!("there is no token {name}"))),
            (Some(_), true) => Ok(None),
            (None, false) if self.credentials.len() >= MAX_NAMES => {
                Err((ErrorKind::Limit, format!("there are {MAX_NAMES} tokens already")))
            }
            (known, false) => self.changed(known.cloned().unwrap_or_default(), change).map(Some),
        };
        match changed {
            Ok(Some(credential)) if self.credentials.get(&name) == Some(&credential) => return Reply::Done,
            Ok(Some(credential)) => drop(self.credentials.insert(name, credential)),
            Ok(None) => drop(self.credentials.remove(&name)),
            Err((kind, text)) => return refused(kind, text),
        }
        self.version += 1;
        Reply::Done
    }

    fn changed(
        &self,
        mut of: Credential,
        change: CredentialChange,
    ) -> Result<Credential, (ErrorKind, String)> {
        let CredentialChange { name, tenants, rights, add, withdraw, .. } = change;
        if !tenants.is_empty() {
            of.tenants = tenants;
        }
        if !rights.is_empty() {
            of.rights = rights;
        }
        if let Some(digits) = withdraw {
            let meant: Vec<String> =
                of.secrets.keys().filter(|secret| secret.starts_with(&digits)).cloned().collect();
            match meant.as_slice() {
                [secret] if of.secrets.len() > 1 => drop(of.secrets.remove(secret)),
                [_] => {
                    let text =
                        format!("{digits} is the only secret of token {name}: withdraw the token itself");
                    return Err((ErrorKind::Conflict, text));
                }
                _ => {
                    let text =
                        format!("token {name} has no secret, or several, whose hash begins with {digits}");
                    return Err((ErrorKind::NotFound, text));
                }
            }
        }
        if let Some((sha256, made_s)) = add {
            let is_known = |other: &Credential| other.secrets.contains_key(&sha256);
            if self.credentials.values().any(is_known) {
                return Err((ErrorKind::Conflict, "this secret is known already".to_owned()));
            }
            if of.secrets.len() >= MAX_SECRETS {
                let text = format!(
                    "token {name} has {MAX_SECRETS} secrets already: withdraw those that nobody uses"
                );
                return Err((ErrorKind::Limit, text));
            }
            of.secrets.insert(sha256, made_s);
        }
        if of.tenants.is_empty() || of.rights.is_empty() || of.secrets.is_empty() {
            let text =
                format!("token {name} is new: say for which tenants it is, and what may be done with it");
            return Err((ErrorKind::Invalid, text));
        }
        Ok(of)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::Command;

    fn change(state: &mut State, change: CredentialChange) -> Result<(), String> {
        match state.apply(Command::Credential(CredentialChange { name: "ci".to_owned(), ..change })) {
            Reply::Refused { message, .. } => Err(message),
            _ => Ok(()),
        }
    }

    fn secret(hash: &str) -> CredentialChange {
        CredentialChange { add: Some((hash.to_owned(), 5)), ..CredentialChange::default() }
    }

    #[test]
    fn secrets_are_changed_one_after_another() {
        let mut state = State::default();
        assert!(change(&mut state, secret("aa1")).unwrap_err().contains("is new"));
        let rights = CredentialChange {
            tenants: ["shop".to_owned()].into(),
            rights: [Right::Write].into(),
            ..secret("aa1")
        };
        change(&mut state, rights.clone()).unwrap();
        change(&mut state, secret("aa2")).unwrap();
        assert!(change(&mut state, secret("aa2")).unwrap_err().contains("known already"));
        let withdraw =
            |digits: &str| CredentialChange { withdraw: Some(digits.to_owned()), ..Default::default() };
        assert!(change(&mut state, withdraw("aa")).unwrap_err().contains("several"));
        change(&mut state, withdraw("aa1")).unwrap();
        assert!(change(&mut state, withdraw("aa2")).unwrap_err().contains("only secret"));
        let now = &state.map().credentials["ci"];
        assert_eq!((&now.secrets, &now.rights), (&[("aa2".to_owned(), 5)].into(), &[Right::Write].into()));
        let version = state.version;
        change(&mut state, CredentialChange { remove: true, ..Default::default() }).unwrap();
        assert!(state.credentials.is_empty() && state.version > version);
        assert!(change(&mut state, CredentialChange { remove: true, ..Default::default() }).is_err());
    }
}
