//! API tokens and their permissions, as stored by the metadata group.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// A permission that a token or user can have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Permission {
    /// Query data.
    Read,
    /// Ingest data.
    Write,
    /// Delete data and pin traces. With access to all tenants, also inspect the cluster.
    Admin,
}

impl Permission {
    /// Returns the name used in files and on the command line.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::Admin => "admin",
        }
    }

    /// Parses a permission name.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        [Self::Read, Self::Write, Self::Admin].into_iter().find(|permission| permission.as_str() == name)
    }
}

/// A named API token. It can have several secrets, so that clients can rotate secrets without downtime.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenCredential {
    /// The tenants that the token can access; `*` matches all tenants.
    pub tenants: BTreeSet<String>,
    /// The permissions that the token has for those tenants.
    pub rights: BTreeSet<Permission>,
    /// Maps the hex SHA-256 of each secret to its creation time in Unix seconds.
    pub secrets: BTreeMap<String, i64>,
}

impl TokenCredential {
    /// Number of leading hash digits that identify a secret to users.
    pub const SECRET_ID_DIGITS: usize = 8;
}

/// All tokens, by name.
pub type TokenCredentials = BTreeMap<String, TokenCredential>;
