//! Validates the label names and tenant names of writes.

use tricord_model::Tenant;

use crate::error::Error;

/// Returns whether `name` is a valid label name in LogQL.
#[inline]
#[must_use]
pub fn is_valid_label_name(name: &str) -> bool {
    !name.starts_with(|c: char| c.is_ascii_digit())
        && !name.is_empty()
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

/// Parses a tenant name and checks that clients may write to the tenant. `source` describes the name's origin
/// for the error message.
///
/// # Errors
/// [`Error::Invalid`] if the name is invalid or is that of the self-monitoring tenant.
pub fn writable_tenant(name: &str, source: &str) -> Result<Tenant, Error> {
    let tenant = Tenant::new(name).map_err(|error| Error::Invalid(error.to_string()))?;
    if tenant == Tenant::self_monitoring() {
        let message = format!(
            "tenant {tenant} is reserved for Tricord's self-monitoring data; use a different {source}"
        );
        return Err(Error::Invalid(message));
    }
    Ok(tenant)
}
