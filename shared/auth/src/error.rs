//! The error for invalid web configuration and access files.

use thiserror::Error;

/// An invalid web configuration or access file.
#[derive(Debug, Error)]
#[error("{0}")]
pub struct WebConfigError(pub(crate) String);

/// Returns an error with the given message.
pub(crate) fn wrong<T>(text: impl Into<String>) -> Result<T, WebConfigError> {
    Err(WebConfigError(text.into()))
}

/// Converts a YAML error, omitting the offending value because it may be a secret.
pub(crate) fn malformed(error: &tricord_yaml::Error) -> WebConfigError {
    let text = error.to_string();
    let value = ["invalid type: ", "invalid value: "]
        .iter()
        .find_map(|before| text.find(before).map(|at| at + before.len()));
    WebConfigError(match (value, text.rfind(", expected")) {
        (Some(value), Some(end)) if value < end => format!("{}…{}", &text[..value], &text[end..]),
        _ => text,
    })
}
