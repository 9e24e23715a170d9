//! The users who sign in with a password: those of the web configuration, and those in the configuration store.

use std::collections::{BTreeMap, BTreeSet};

use tricord_model::Permission;
use tricord_runtime::blocking;

use crate::credentials::Principal;
use crate::permissions::Permissions;
use crate::users::BasicAuthUsers;

const BCRYPT_COST: u32 = 10;
const MIN_PASSWORD_CHARS: usize = 8;
/// bcrypt ignores further bytes.
const MAX_PASSWORD_BYTES: usize = 71;

/// A user in the configuration store who has chosen a password.
#[derive(Clone, Debug)]
pub struct StoredUser {
    /// The result of [`hash_password`].
    pub password_hash: String,
    /// The tenants that the user can access; `*` matches all tenants.
    pub tenants: BTreeSet<String>,
    /// The permissions for those tenants.
    pub rights: BTreeSet<Permission>,
}

/// Returns the bcrypt hash of a new password.
///
/// # Errors
/// A message if the password is too short or too long.
pub async fn hash_password(password: String) -> Result<String, String> {
    if password.chars().count() < MIN_PASSWORD_CHARS || password.len() > MAX_PASSWORD_BYTES {
        return Err(format!(
            "the password must have at least {MIN_PASSWORD_CHARS} characters and at most {MAX_PASSWORD_BYTES} bytes"
        ));
    }
    blocking(move || bcrypt::hash(password, BCRYPT_COST).map_err(|error| error.to_string())).await
}

/// All users of a listener. A user of the file hides a stored user with the same name.
#[derive(Debug, Default)]
pub(crate) struct UserTable {
    pub(crate) passwords: BasicAuthUsers,
    /// The permissions of the stored users. The access file has those of the others.
    pub(crate) principals: BTreeMap<String, Principal>,
    pub(crate) stored: BTreeMap<String, StoredUser>,
}

impl UserTable {
    /// Returns a table with other users, which keeps the password cache.
    pub(crate) fn with_users(&self, file: &BasicAuthUsers, stored: BTreeMap<String, StoredUser>) -> Self {
        let mut hashes = file.hashes.clone();
        let mut principals = BTreeMap::new();
        for (name, user) in stored.iter().filter(|(name, _)| !file.hashes.contains_key(*name)) {
            let permissions = Permissions::new(user.tenants.clone(), user.rights.clone());
            principals.insert(name.clone(), Principal::new(name, String::new(), permissions));
            hashes.insert(name.clone(), user.password_hash.clone());
        }

        Self { passwords: self.passwords.with_hashes(hashes), principals, stored }
    }
}
