//! Basic authentication. bcrypt is slow by design, so comparisons run one at a time and their results are
//! cached.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use axum::http::HeaderValue;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bcrypt::HashParts;
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use tokio::sync::{Mutex as AsyncMutex, OnceCell};
use tricord_runtime::blocking;

use crate::error::{WebConfigError, invalid_config};
use crate::session::hash_secret;

/// The maximum number of pending comparisons. A longer queue would exceed the timeouts of clients.
const MAX_PENDING_COMPARISONS: usize = 100;
/// The cache size at which the results for incorrect passwords are evicted.
const MAX_CACHED_PASSWORDS: usize = 1000;

/// The basic authentication users. If there are none, every request is accepted.
#[derive(Default)]
pub(crate) struct BasicAuthUsers {
    pub(crate) hashes: BTreeMap<String, String>,
    cache: Arc<PasswordCache>,
}

/// Cache of finished and pending password comparisons. The key is a digest of all inputs, so entries stay
/// valid after the configuration is reloaded.
#[derive(Default)]
struct PasswordCache {
    entries: Mutex<HashMap<[u8; 32], Arc<OnceCell<bool>>>>,
    bcrypt_lock: Arc<AsyncMutex<()>>,
}

/// The result of basic authentication.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum AuthResult {
    /// Contains the user name, or `None` if no users are configured.
    Authenticated(Option<String>),
    Unauthenticated,
    /// Too many comparisons are pending to check the password.
    Busy,
}

impl fmt::Debug for BasicAuthUsers {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_set().entries(self.hashes.keys()).finish()
    }
}

impl BasicAuthUsers {
    /// Validates a map from user names to bcrypt hashes.
    pub(crate) fn new(hashes: BTreeMap<String, String>) -> Result<Self, WebConfigError> {
        for (name, hash) in &hashes {
            if name.is_empty() || name.contains(':') {
                let prefix = name.split(':').next().unwrap_or_default();
                return invalid_config(format!(
                    "basic_auth_users: the user name starting with {prefix:?} is invalid; names must \
                     not be empty or contain a colon"
                ));
            }
            if !hash.is_ascii() || HashParts::from_str(hash).is_err() {
                return invalid_config(format!(
                    "basic_auth_users: the password of {name:?} is not a bcrypt hash; generate one with \
                     `htpasswd -nB {name}`"
                ));
            }
        }
        Ok(Self { hashes, ..Self::default() })
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &String> {
        self.hashes.keys()
    }

    /// Returns a value that changes with the user's password, or `None` if the user does not exist.
    pub(crate) fn fingerprint(&self, name: &str) -> Option<String> {
        self.hashes.get(name).map(|hash| hash_secret(hash))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.hashes.is_empty()
    }

    /// Verifies the credentials in an `Authorization` header.
    pub(crate) async fn authenticate(&self, header: Option<&HeaderValue>) -> AuthResult {
        if self.is_empty() {
            return AuthResult::Authenticated(None);
        }
        let Some((name, password)) = header.and_then(parse_basic_auth) else {
            return AuthResult::Unauthenticated;
        };
        // An unknown user is checked against another user's hash, so that timing does not reveal which users
        // exist.
        let hash = self.hashes.get(&name).or_else(|| self.hashes.values().next());
        let (is_known, Some(hash)) = (self.hashes.contains_key(&name), hash.cloned()) else {
            return AuthResult::Unauthenticated;
        };
        // Each unknown user name gets a separate cache entry, so that cache hits do not reveal which users
        // exist.
        let cache_name = if is_known { "" } else { &name };
        let Some(entry) = self.cache.get_or_insert(cache_key(cache_name, &hash, &password)) else {
            return AuthResult::Busy;
        };
        let bcrypt_lock = Arc::clone(&self.cache.bcrypt_lock);
        let compare = async move || {
            let guard = bcrypt_lock.lock_owned().await;
            // The lock is held until the comparison finishes, even if the request is canceled.
            let compare = move || {
                let _guard = guard;
                bcrypt::verify(&password, &hash).unwrap_or(false)
            };
            blocking(compare).await
        };
        let is_match = *entry.get_or_init(compare).await;
        if is_match && is_known { AuthResult::Authenticated(Some(name)) } else { AuthResult::Unauthenticated }
    }

    /// Returns other users, which share the password cache.
    pub(crate) fn with_hashes(&self, hashes: BTreeMap<String, String>) -> Self {
        Self { hashes, cache: Arc::clone(&self.cache) }
    }
}

impl PasswordCache {
    /// Returns the cache entry for a digest and creates it if necessary. Returns `None` if too many
    /// comparisons are pending.
    fn get_or_insert(&self, key: [u8; 32]) -> Option<Arc<OnceCell<bool>>> {
        let mut entries = self.entries.lock();
        if let Some(entry) = entries.get(&key) {
            return Some(Arc::clone(entry));
        }
        if entries.len() >= MAX_CACHED_PASSWORDS {
            entries.retain(|_, entry| entry.get() == Some(&true) || Arc::strong_count(entry) > 1);
        }
        let is_pending = |entry: &&Arc<OnceCell<bool>>| !entry.initialized() && Arc::strong_count(entry) > 1;
        if entries.len() >= MAX_PENDING_COMPARISONS
            && entries.values().filter(is_pending).count() >= MAX_PENDING_COMPARISONS
        {
            return None;
        }
        Some(Arc::clone(entries.entry(key).or_default()))
    }
}

/// Parses the user name and password in a basic `Authorization` header.
fn parse_basic_auth(header: &HeaderValue) -> Option<(String, Vec<u8>)> {
    let (scheme, encoded) = header.to_str().ok()?.split_once(' ')?;
    if !scheme.eq_ignore_ascii_case("basic") {
        return None;
    }
    let decoded = STANDARD.decode(encoded.trim()).ok()?;
    let colon = decoded.iter().position(|byte| *byte == b':')?;
    Some((String::from_utf8(decoded[..colon].to_vec()).ok()?, decoded[colon + 1..].to_vec()))
}

/// Returns the cache key. It is a digest, so that the cache stores no passwords.
fn cache_key(name: &str, hash: &str, password: &[u8]) -> [u8; 32] {
    let mut hasher = Sha256::new();
    for part in [name, hash] {
        hasher.update((part.len() as u64).to_le_bytes());
        hasher.update(part);
    }
    hasher.update(password);
    hasher.finalize().into()
}
