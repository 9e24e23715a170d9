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
use tokio::sync::{Mutex as Turn, OnceCell};
use tricord_runtime::blocking;

use crate::error::{WebConfigError, wrong};

/// The maximum number of pending comparisons. A longer queue would exceed the timeouts of clients.
const MAX_WAITING: usize = 100;
/// The cache size at which the results for incorrect passwords are evicted.
const MAX_CACHED_PASSWORDS: usize = 1000;

/// The basic authentication users. If there are none, every request is accepted.
#[derive(Default)]
pub(crate) struct Users {
    hashes: BTreeMap<String, String>,
    answers: Arc<PasswordCache>,
}

/// Cache of finished and pending password comparisons. The key is a digest of all inputs, so entries stay
/// valid after the configuration is reloaded.
#[derive(Default)]
struct PasswordCache {
    known: Mutex<HashMap<[u8; 32], Arc<OnceCell<bool>>>>,
    turn: Arc<Turn<()>>,
}

/// The result of basic authentication.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum AuthResult {
    /// Contains the user name, or `None` if no users are configured.
    Authenticated(Option<String>),
    Unknown,
    /// Too many comparisons are pending to check the password.
    Busy,
}

impl fmt::Debug for Users {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_set().entries(self.hashes.keys()).finish()
    }
}

impl Users {
    /// Validates a map from user names to bcrypt hashes.
    pub(crate) fn new(hashes: BTreeMap<String, String>) -> Result<Self, WebConfigError> {
        for (name, hash) in &hashes {
            if name.is_empty() || name.contains(':') {
                let begin = name.split(':').next().unwrap_or_default();
                return wrong(format!(
                    "basic_auth_users: a name cannot be empty or have a colon, as behind {begin:?}"
                ));
            }
            if !hash.is_ascii() || HashParts::from_str(hash).is_err() {
                return wrong(format!(
                    "basic_auth_users: what {name:?} has is no hash by bcrypt: make one with `htpasswd -nB {name}`"
                ));
            }
        }
        Ok(Self { hashes, ..Self::default() })
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &String> {
        self.hashes.keys()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.hashes.is_empty()
    }

    /// Verifies the credentials in an `Authorization` header.
    pub(crate) async fn judge(&self, said: Option<&HeaderValue>) -> AuthResult {
        if self.is_empty() {
            return AuthResult::Authenticated(None);
        }
        let Some((name, password)) = said.and_then(read) else { return AuthResult::Unknown };
        // An unknown user is checked against another user's hash, so that timing does not reveal which users
        // exist.
        let hash = self.hashes.get(&name).or_else(|| self.hashes.values().next());
        let (is_known, Some(hash)) = (self.hashes.contains_key(&name), hash.cloned()) else {
            return AuthResult::Unknown;
        };
        // Each unknown name has its own cache entry, so that it takes as long as a known name.
        let whose = if is_known { "" } else { &name };
        let Some(answer) = self.answers.place(digest(whose, &hash, &password)) else {
            return AuthResult::Busy;
        };
        let turn = Arc::clone(&self.answers.turn);
        let compare = async move || {
            let turn = turn.lock_owned().await;
            // The lock is held until the comparison finishes, even if the request is canceled.
            let compare = move || {
                let _turn = turn;
                bcrypt::verify(&password, &hash).unwrap_or(false)
            };
            blocking(compare).await
        };
        let is_right = *answer.get_or_init(compare).await;
        if is_right && is_known { AuthResult::Authenticated(Some(name)) } else { AuthResult::Unknown }
    }

    /// Carries over the password cache from the previous configuration.
    pub(crate) fn after(&mut self, former: &Self) {
        self.answers = Arc::clone(&former.answers);
    }
}

impl PasswordCache {
    /// Returns the cache entry for a digest and creates it if necessary. Returns `None` if too many
    /// comparisons are pending.
    fn place(&self, said: [u8; 32]) -> Option<Arc<OnceCell<bool>>> {
        let mut known = self.known.lock();
        if let Some(answer) = known.get(&said) {
            return Some(Arc::clone(answer));
        }
        if known.len() >= MAX_CACHED_PASSWORDS {
            known.retain(|_, answer| answer.get() == Some(&true) || Arc::strong_count(answer) > 1);
        }
        let is_waiting =
            |answer: &&Arc<OnceCell<bool>>| !answer.initialized() && Arc::strong_count(answer) > 1;
        if known.len() >= MAX_WAITING && known.values().filter(is_waiting).count() >= MAX_WAITING {
            return None;
        }
        Some(Arc::clone(known.entry(said).or_default()))
    }
}

/// Parses the user name and password in a basic `Authorization` header.
fn read(header: &HeaderValue) -> Option<(String, Vec<u8>)> {
    let (scheme, encoded) = header.to_str().ok()?.split_once(' ')?;
    if !scheme.eq_ignore_ascii_case("basic") {
        return None;
    }
    let decoded = STANDARD.decode(encoded.trim()).ok()?;
    let colon = decoded.iter().position(|byte| *byte == b':')?;
    Some((String::from_utf8(decoded[..colon].to_vec()).ok()?, decoded[colon + 1..].to_vec()))
}

/// Returns the cache key. It is a digest, so that the cache stores no passwords.
fn digest(name: &str, hash: &str, password: &[u8]) -> [u8; 32] {
    let mut hasher = Sha256::new();
    for part in [name, hash] {
        hasher.update((part.len() as u64).to_le_bytes());
        hasher.update(part);
    }
    hasher.update(password);
    hasher.finalize().into()
}
