//! The error for invalid web configuration and access files.

use thiserror::Error;

/// An invalid web configuration or access file.
#[derive(Debug, PartialEq, Eq, Error)]
#[error("{0}")]
pub struct WebConfigError(pub(crate) String);

/// Returns an error with the given message.
pub(crate) fn invalid_config<T>(message: impl Into<String>) -> Result<T, WebConfigError> {
    Err(WebConfigError(message.into()))
}

/// Converts a YAML error, omitting the offending value because it may be a secret.
pub(crate) fn redact_yaml_error(error: &tricord_yaml::Error) -> WebConfigError {
    let message = error.to_string();
    let value_start = ["invalid type: ", "invalid value: "]
        .iter()
        .find_map(|prefix| message.find(prefix).map(|offset| offset + prefix.len()));
    WebConfigError(match (value_start, message.rfind(", expected")) {
        (Some(value_start), Some(end)) if value_start < end => {
            format!("{}…{}", &message[..value_start], &message[end..])
        }
        _ => message,
    })
}
