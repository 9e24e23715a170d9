//! Encrypts the secrets in the configuration store with ChaCha20-Poly1305.

use std::collections::BTreeSet;
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use parking_lot::Mutex;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use sha2::{Digest, Sha256};
use tricord_auth::generate_secret;

const MIN_KEY_CHARS: usize = 32;
const MAX_FILE_BYTES: u64 = 64 << 10;
const FILE_MODE: u32 = 0o600;
const STATUS_WARNING: &str = "some stored receivers or scrape jobs do not work, and their list in the web UI has the reason; \
    if the secret key is missing, restore secret_key_file or enter the secrets again";

/// A file with one key per line. The first key encrypts, and all of them decrypt. It is read on each use, with blocking I/O.
pub struct SecretKeyFile {
    path: PathBuf,
    may_create: bool,
    creation_lock: Mutex<()>,
    /// The collections with entries that this process cannot use.
    failing_collections: Mutex<BTreeSet<String>>,
}

/// The keys in the file, or the reason why there are none.
pub(crate) struct SecretKeys(Result<Vec<LessSafeKey>, String>);

impl SecretKeyFile {
    /// If `may_create` is set, a missing file is created for the first secret. Only a single process may do that, because
    /// all processes of a cluster need the same key.
    #[must_use]
    pub fn new(path: PathBuf, may_create: bool) -> Self {
        Self { path, may_create, creation_lock: Mutex::default(), failing_collections: Mutex::default() }
    }

    /// Returns the warning for the cluster status.
    #[must_use]
    pub fn warning(&self) -> Option<&'static str> {
        (!self.failing_collections.lock().is_empty()).then_some(STATUS_WARNING)
    }

    pub(crate) fn record_outcome(&self, collection: String, has_failed: bool) {
        let mut failing = self.failing_collections.lock();
        if !has_failed {
            failing.remove(&collection);
        } else if failing.insert(collection.clone()) {
            tracing::error!(collection, path = %self.path.display(), "{STATUS_WARNING}");
        }
    }

    pub(crate) fn read(&self) -> SecretKeys {
        SecretKeys(self.read_keys().map_err(|reason| {
            format!(
                "the secret key is unavailable: {reason}; give all processes the same --secret-key-file, which \
                 `openssl rand -hex 32` can generate"
            )
        }))
    }

    /// Like [`Self::read`], but first creates a missing file if that is allowed.
    pub(crate) fn read_or_create(&self) -> SecretKeys {
        let _guard = self.creation_lock.lock();
        if self.may_create && !self.path.exists() {
            let created = tricord_file_io::replace(&self.path, format!("{}\n", generate_secret()).as_bytes());
            if let Err(error) =
                created.and_then(|()| std::fs::set_permissions(&self.path, Permissions::from_mode(FILE_MODE)))
            {
                return SecretKeys(Err(format!("cannot create {}: {error}", self.path.display())));
            }
            tracing::info!(path = %self.path.display(), "created the secret key; keep a copy, because backups omit it");
        }
        self.read()
    }

    fn read_keys(&self) -> Result<Vec<LessSafeKey>, String> {
        let bytes =
            tricord_file_io::read_limited(&self.path, MAX_FILE_BYTES).map_err(|error| error.to_string())?;
        let text = String::from_utf8_lossy(&bytes);
        let lines: Vec<&str> = text.trim_start_matches('\u{feff}').split_whitespace().collect();
        if lines.is_empty() || lines.iter().any(|line| line.len() < MIN_KEY_CHARS) {
            return Err(format!(
                "each line of {} needs at least {MIN_KEY_CHARS} characters",
                self.path.display()
            ));
        }

        let derive =
            |line: &str| UnboundKey::new(&CHACHA20_POLY1305, &Sha256::digest(line)).map(LessSafeKey::new);
        lines.into_iter().map(derive).collect::<Result<_, _>>().map_err(|error| error.to_string())
    }
}

impl SecretKeys {
    /// Returns the nonce, the ciphertext and the tag in Base64. Decryption requires the same `context`.
    pub(crate) fn encrypt(&self, mut plaintext: Vec<u8>, context: &[u8]) -> Result<String, String> {
        let key = &self.0.as_ref()?[0];
        let nonce: [u8; NONCE_LEN] = rand::random();

        let sealed = key.seal_in_place_append_tag(
            Nonce::assume_unique_for_key(nonce),
            Aad::from(context),
            &mut plaintext,
        );
        sealed.map_err(|error| format!("cannot encrypt the secrets: {error}"))?;
        Ok(STANDARD.encode([&nonce[..], &plaintext].concat()))
    }

    pub(crate) fn decrypt(&self, encrypted: &str, context: &[u8]) -> Result<Vec<u8>, String> {
        let bytes = STANDARD.decode(encrypted).unwrap_or_default();
        let open = |key: &LessSafeKey| {
            let (nonce, ciphertext) = bytes.split_first_chunk()?;
            let mut buffer = ciphertext.to_vec();
            let opened =
                key.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::from(context), &mut buffer);
            opened.ok().map(|plaintext| plaintext.to_vec())
        };

        self.0.as_ref()?.iter().find_map(open).ok_or_else(|| {
            "the secrets were encrypted with another key; add it to secret_key_file, or enter them again"
                .to_owned()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decryption_requires_the_context_and_any_listed_key() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("key");
        assert!(SecretKeyFile::new(path.clone(), false).read_or_create().encrypt(Vec::new(), b"").is_err());

        let file = SecretKeyFile::new(path.clone(), true);
        let encrypted = file.read_or_create().encrypt(b"secret".to_vec(), b"address").unwrap();
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, FILE_MODE);
        assert!(file.read().decrypt(&encrypted, b"other address").is_err());

        let old_key = std::fs::read_to_string(&path).unwrap();
        std::fs::write(&path, generate_secret()).unwrap();
        assert!(file.read().decrypt(&encrypted, b"address").unwrap_err().contains("another key"));

        std::fs::write(&path, format!("{}\r\n{old_key}", generate_secret())).unwrap();
        assert_eq!(file.read().decrypt(&encrypted, b"address").unwrap(), b"secret");
    }
}
