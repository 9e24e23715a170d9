//! The set of tenants that a query reads.

use std::fmt;
use std::sync::Arc;

use tricord_model::Tenant;

use crate::error::Error;

/// Maximum number of tenants in one query.
const MAX_TENANTS: usize = 16;
/// Separates tenant names in the `X-Scope-OrgID` header.
const SEPARATOR: char = '|';

/// The tenants of a query, sorted and deduplicated. Most queries have one tenant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TenantSet(Arc<[Tenant]>);

impl TenantSet {
    /// Creates a set from `tenants`.
    ///
    /// # Errors
    /// [`Error::BadData`] if `tenants` is empty or has too many entries.
    pub(crate) fn from_slice(tenants: &[Tenant]) -> Result<Self, Error> {
        let names: Vec<&str> = tenants.iter().map(Tenant::as_str).collect();
        Self::parse(&names.join("|"))
    }

    /// Parses tenant names separated by `|`.
    ///
    /// # Errors
    /// [`Error::BadData`] if a name is invalid or there are too many names.
    pub fn parse(names: &str) -> Result<Self, Error> {
        let tenants = names.split(SEPARATOR).map(Tenant::new).collect::<Result<Vec<_>, _>>();
        let mut tenants = tenants.map_err(|error| Error::BadData(error.to_string()))?;
        tenants.sort_unstable();
        tenants.dedup();
        match tenants.len() {
            ..=MAX_TENANTS => Ok(Self(tenants.into())),
            count => Err(Error::BadData(format!(
                "X-Scope-OrgID contains {count} tenants, which exceeds the limit of {MAX_TENANTS}"
            ))),
        }
    }

    /// Returns the tenants in sorted order.
    #[must_use]
    pub fn all(&self) -> &[Tenant] {
        &self.0
    }

    /// Returns whether there is more than one tenant.
    #[must_use]
    pub fn is_multi_tenant(&self) -> bool {
        self.0.len() > 1
    }

    /// Returns the single tenant, for operations that modify data.
    ///
    /// # Errors
    /// [`Error::BadData`] if there is more than one tenant.
    pub fn single(&self) -> Result<&Tenant, Error> {
        match &*self.0 {
            [tenant] => Ok(tenant),
            _ => Err(Error::BadData(format!(
                "X-Scope-OrgID contains several tenants ({self}), but this request requires a single tenant"
            ))),
        }
    }
}

impl Default for TenantSet {
    fn default() -> Self {
        Tenant::default().into()
    }
}

impl From<Tenant> for TenantSet {
    fn from(tenant: Tenant) -> Self {
        Self(Arc::new([tenant]))
    }
}

impl fmt::Display for TenantSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, tenant) in self.0.iter().enumerate() {
            write!(f, "{}{tenant}", if index == 0 { "" } else { "|" })?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parse_sorts_deduplicates_and_validates_names() {
        for (names, expected) in [("b|a|b", Some("a|b")), ("a", Some("a")), ("tricord|a", Some("a|tricord"))]
        {
            assert_eq!(TenantSet::parse(names).ok().map(|tenants| tenants.to_string()).as_deref(), expected);
        }
        for invalid in ["", "|", "a|", "|a", "a||b", "a|b/c", "a |b", "a|.."] {
            let error = TenantSet::parse(invalid).unwrap_err();
            assert!(error.to_string().contains("is not valid"), "{invalid}: {error}");
        }
        let numbered_names =
            |count: usize| (0..count).map(|name| name.to_string()).collect::<Vec<_>>().join("|");
        assert_eq!(TenantSet::parse(&numbered_names(MAX_TENANTS)).unwrap().all().len(), MAX_TENANTS);
        assert_eq!(
            TenantSet::parse(&format!("{}|0|1", numbered_names(MAX_TENANTS))).unwrap().all().len(),
            MAX_TENANTS
        );
        assert!(
            TenantSet::parse(&numbered_names(MAX_TENANTS + 1))
                .unwrap_err()
                .to_string()
                .contains("17 tenants")
        );
    }

    #[test]
    fn single_rejects_several_tenants() {
        assert_eq!(TenantSet::default().single().unwrap(), &Tenant::default());
        let error = TenantSet::parse("shop|pay").unwrap().single().unwrap_err();
        assert!(error.to_string().contains("(pay|shop)"), "{error}");
    }
}
