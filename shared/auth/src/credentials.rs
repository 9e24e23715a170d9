//! Principals and their tokens. Tracks when each credential was last used, so that an operator who rotates
//! one can see whether the old one is still in use.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use axum::extract::Request;
use sha2::{Digest, Sha256};
use tricord_model::{Credential, Credentials};
use tricord_runtime::now_ms;

use crate::permissions::Permissions;
use crate::rejection::AuthRejection;

/// A user, or one secret of a token, with its permissions.
#[derive(Debug)]
pub(crate) struct Principal {
    name: String,
    /// The first hex digits of the secret's hash. Empty for a password.
    secret: String,
    pub(crate) allowed: Permissions,
    /// The last use in seconds since the Unix epoch, or 0 if there was none since the process started.
    used_s: AtomicI64,
}

/// The last use of a credential.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LastUse {
    /// The name of the user or token.
    pub name: String,
    /// The first hex digits of the token's SHA-256 hash. Empty for a password.
    pub secret: String,
    /// The time of the last use, in seconds since the Unix epoch.
    pub last_s: i64,
}

impl Principal {
    pub(crate) fn new(name: &str, secret: String, allowed: Permissions) -> Self {
        Self { name: name.to_owned(), secret, allowed, used_s: AtomicI64::new(0) }
    }

    /// Records the use of this credential and checks that it permits the request.
    pub(crate) fn admit(&self, mut request: Request) -> Result<Request, AuthRejection> {
        self.used_s.store(now_ms() / 1000, Ordering::Relaxed);
        self.allowed.admit(&mut request).map_err(AuthRejection::Forbidden)?;
        Ok(request)
    }

    pub(crate) fn used(&self) -> Option<LastUse> {
        let last_s = self.used_s.load(Ordering::Relaxed);
        (last_s > 0).then(|| LastUse { name: self.name.clone(), secret: self.secret.clone(), last_s })
    }

    pub(crate) fn after(&self, former: &Self) {
        self.used_s.fetch_max(former.used_s.load(Ordering::Relaxed), Ordering::Relaxed);
    }
}

/// Principals by the SHA-256 hash of their token.
#[derive(Debug, Default)]
pub(crate) struct Tokens(HashMap<[u8; 32], Arc<Principal>>);

impl Tokens {
    /// Builds the table from the credentials that the metadata group stores.
    pub(crate) fn of(credentials: &Credentials) -> Self {
        let mut tokens = Self::default();
        for (name, of) in credentials {
            let allowed = Permissions::new(of.tenants.clone(), of.rights.clone());
            for hash in of.secrets.keys() {
                tokens.add(name, hash, &allowed);
            }
        }
        tokens
    }

    /// Adds a token. Returns `false` if `hash` is malformed or already present.
    pub(crate) fn add(&mut self, name: &str, hash: &str, allowed: &Permissions) -> bool {
        let mut digest = [0; 32];
        if hex::decode_to_slice(hash, &mut digest).is_err() || self.0.contains_key(&digest) {
            return false;
        }
        let secret = hex::encode(digest)[..Credential::ID_DIGITS].to_owned();
        self.0.insert(digest, Arc::new(Principal::new(name, secret, allowed.clone())));
        true
    }

    pub(crate) fn get(&self, token: &str) -> Option<&Arc<Principal>> {
        self.0.get(&<[u8; 32]>::from(Sha256::digest(token)))
    }

    pub(crate) fn known(&self) -> impl Iterator<Item = &Arc<Principal>> {
        self.0.values()
    }

    pub(crate) fn allowed(&self) -> impl Iterator<Item = &Permissions> {
        self.0.values().map(|known| &known.allowed)
    }

    /// Carries over the last-use times from the previous table.
    pub(crate) fn after(&self, former: &Self) {
        for (hash, known) in &self.0 {
            former.0.get(hash).into_iter().for_each(|former| known.after(former));
        }
    }
}
