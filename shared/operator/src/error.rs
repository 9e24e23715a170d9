//! The reasons why an object has no translation.

/// A failure to translate an object.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum TranslationError {
    /// The object needs Secrets or ConfigMaps that are still being listed.
    Pending,
    /// The object is rejected. The reason contains no secrets.
    Invalid(String),
}

impl TranslationError {
    /// Prefixes the reason with the field that it is about.
    pub(crate) fn in_field(self, field: &str) -> Self {
        match self {
            Self::Pending => Self::Pending,
            Self::Invalid(reason) => Self::Invalid(format!("{field}: {reason}")),
        }
    }
}

pub(crate) type Result<T> = std::result::Result<T, TranslationError>;

/// Rejects the object.
pub(crate) fn reject<T>(reason: impl Into<String>) -> Result<T> {
    Err(TranslationError::Invalid(reason.into()))
}

/// Rejects the object if it has more than `limit` of the things that `unit` names.
pub(crate) fn check_limit(count: usize, limit: usize, unit: &str) -> Result<()> {
    if count > limit { reject(format!("{count} {unit} exceed the limit of {limit}")) } else { Ok(()) }
}
