//! Principals and their tokens. Tracks when each credential was last used, so that an operator who rotates
//! one can see whether the old one is still in use.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use axum::extract::Request;
use tricord_model::{Permission, TokenCredential, TokenCredentials};
use tricord_runtime::now_ms;

use crate::browser_token::OriginSet;
use crate::identity::{ClientIdentity, ClientName, needs_identity};
use crate::permissions::Permissions;
use crate::rejection::AuthRejection;

/// A user, or one secret of a token, with its permissions.
#[derive(Debug)]
pub(crate) struct Principal {
    name: String,
    /// The first hex digits of the secret's hash. Empty for a password.
    secret_id: String,
    pub(crate) permissions: Permissions,
    /// Set for a browser token.
    origins: Option<OriginSet>,
    /// The last use in seconds since the Unix epoch, or 0 if there was none since the process started.
    last_used_s: AtomicI64,
}

/// The last use of a credential.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CredentialLastUse {
    /// The name of the user or token.
    pub name: String,
    /// The first hex digits of the token's SHA-256 hash. Empty for a password.
    pub secret_id: String,
    /// The time of the last use, in seconds since the Unix epoch.
    pub last_used_s: i64,
}

impl Principal {
    pub(crate) fn new(name: &str, secret_id: String, permissions: Permissions) -> Self {
        Self { name: name.to_owned(), secret_id, permissions, origins: None, last_used_s: AtomicI64::new(0) }
    }

    /// Records the use of this credential and checks that it permits the request.
    pub(crate) fn authorize(&self, request: &mut Request) -> Result<(), AuthRejection> {
        self.last_used_s.store(now_ms() / 1000, Ordering::Relaxed);
        if let Some(origins) = &self.origins {
            origins.authorize(request).map_err(AuthRejection::Forbidden)?;
        }

        ClientName::attach(request, Some(&self.name));
        if needs_identity(request) {
            let identity = ClientIdentity::from_grants(Some(self.name.as_str()), [&self.permissions]);
            request.extensions_mut().insert(identity);
        } else {
            self.permissions.authorize(request).map_err(AuthRejection::Forbidden)?;
        }
        Ok(())
    }

    pub(crate) fn last_use(&self) -> Option<CredentialLastUse> {
        let last_used_s = self.last_used_s.load(Ordering::Relaxed);
        (last_used_s > 0).then(|| CredentialLastUse {
            name: self.name.clone(),
            secret_id: self.secret_id.clone(),
            last_used_s,
        })
    }

    pub(crate) fn inherit_state(&self, previous: &Self) {
        self.last_used_s.fetch_max(previous.last_used_s.load(Ordering::Relaxed), Ordering::Relaxed);
    }
}

/// The access that each secret of a token grants.
pub(crate) struct TokenGrant {
    permissions: Permissions,
    origins: Option<OriginSet>,
}

impl TokenGrant {
    pub(crate) fn new(tenants: BTreeSet<String>, rights: BTreeSet<Permission>) -> Self {
        Self { permissions: Permissions::new(tenants, rights), origins: None }
    }

    pub(crate) fn for_browsers(tenants: BTreeSet<String>, origins: BTreeSet<String>) -> Self {
        Self { origins: Some(OriginSet(origins)), ..Self::new(tenants, [Permission::Write].into()) }
    }
}

/// Principals by the SHA-256 hash of their token.
#[derive(Debug, Default)]
pub(crate) struct TokenTable {
    principals: HashMap<[u8; 32], Arc<Principal>>,
    /// The origins of all browser tokens.
    browser_origins: OriginSet,
}

impl TokenTable {
    /// Builds the table from the credentials that the metadata group stores.
    pub(crate) fn from_credentials(credentials: &TokenCredentials) -> Self {
        let mut tokens = Self::default();
        for (name, credential) in credentials {
            let grant = if credential.is_browser_token() {
                TokenGrant::for_browsers(credential.tenants.clone(), credential.origins.clone())
            } else {
                TokenGrant::new(credential.tenants.clone(), credential.rights.clone())
            };
            for hash in credential.secrets.keys() {
                tokens.add(name, hash, &grant);
            }
        }
        tokens
    }

    /// Adds a token. Returns `false` if `hash` is malformed or already present.
    pub(crate) fn add(&mut self, name: &str, hash: &str, grant: &TokenGrant) -> bool {
        let mut digest = [0; 32];
        if hex::decode_to_slice(hash, &mut digest).is_err() || self.principals.contains_key(&digest) {
            return false;
        }
        let secret_id = hex::encode(digest)[..TokenCredential::SECRET_ID_DIGITS].to_owned();
        let principal = Principal::new(name, secret_id, grant.permissions.clone());
        self.principals.insert(digest, Arc::new(Principal { origins: grant.origins.clone(), ..principal }));
        if let Some(origins) = &grant.origins {
            self.browser_origins.0.extend(origins.0.iter().cloned());
        }
        true
    }

    pub(crate) fn browser_origins(&self) -> &OriginSet {
        &self.browser_origins
    }

    /// Returns the principal of the token with the given SHA-256 hash.
    pub(crate) fn get(&self, digest: &[u8; 32]) -> Option<&Arc<Principal>> {
        self.principals.get(digest)
    }

    pub(crate) fn principals(&self) -> impl Iterator<Item = &Arc<Principal>> {
        self.principals.values()
    }

    pub(crate) fn permissions(&self) -> impl Iterator<Item = &Permissions> {
        self.principals.values().map(|principal| &principal.permissions)
    }

    /// Carries over the last-use times from the previous table.
    pub(crate) fn inherit_state(&self, previous: &Self) {
        for (hash, principal) in &self.principals {
            previous.principals.get(hash).into_iter().for_each(|previous| principal.inherit_state(previous));
        }
    }
}
