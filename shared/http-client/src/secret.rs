//! Passwords and keys, and how they are kept out of messages.

use std::fmt::{self, Debug, Formatter};
use std::path::{Path, PathBuf};

use reqwest::header::HeaderValue;
use serde::{Deserialize, Deserializer, de};
use tricord_runtime::blocking;

use crate::error::HttpError;

const MAX_FILE_BYTES: u64 = 1 << 20;

/// Returns a header value that is hidden from debug output.
pub(crate) fn sensitive_header(name: &str, text: &str) -> Result<HeaderValue, String> {
    let mut value = HeaderValue::from_str(text)
        .map_err(|_| format!("the {name} header contains a line break or another invalid character"))?;
    value.set_sensitive(true);
    Ok(value)
}

/// A password or key that is redacted in `Debug` output.
#[derive(Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(transparent)]
pub struct Secret(pub String);

impl Debug for Secret {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        out.write_str("…")
    }
}

impl From<String> for Secret {
    fn from(text: String) -> Self {
        Self(text)
    }
}

/// A setting such as `password_ref`, which names a secret in a secret manager. Only an empty value is accepted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SecretRef;

impl<'de> Deserialize<'de> for SecretRef {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if Option::<String>::deserialize(deserializer)?.is_some_and(|name| !name.is_empty()) {
            return Err(de::Error::custom(
                "secret managers are not supported; put the secret in a file, and replace _ref with _file",
            ));
        }
        Ok(Self)
    }
}

/// A value that is set inline in the configuration, or read from a file that may change at runtime.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InlineOrFile {
    /// The value itself.
    Inline(Secret),
    /// The file that contains the value. Surrounding whitespace is ignored.
    File(PathBuf),
}

impl Default for InlineOrFile {
    fn default() -> Self {
        Self::Inline(Secret::default())
    }
}

impl InlineOrFile {
    /// Returns the value of the setting `name` or `name_file`. An empty setting counts as unset, and
    /// a relative path is resolved against `dir`.
    ///
    /// # Errors
    /// If both are set.
    pub fn from_config(
        name: &str,
        inline: Option<Secret>,
        file: Option<PathBuf>,
        dir: &Path,
    ) -> Result<Option<Self>, HttpError> {
        match (inline.filter(|text| !text.0.is_empty()), file.filter(|path| !path.as_os_str().is_empty())) {
            (Some(_), Some(_)) => Err(HttpError(format!("{name} and {name}_file are mutually exclusive"))),
            (Some(text), None) => Ok(Some(Self::Inline(text))),
            (None, file) => Ok(file.map(|file| Self::File(dir.join(file)))),
        }
    }

    pub(crate) fn is_file(&self) -> bool {
        matches!(self, Self::File(_))
    }

    /// Returns the current value. A file is read on the blocking pool.
    ///
    /// # Errors
    /// Same as [`InlineOrFile::read`].
    pub async fn load(&self) -> Result<String, HttpError> {
        let source = self.clone();
        if self.is_file() { blocking(move || source.read()).await } else { source.read() }
    }

    /// Returns the current value, using blocking I/O for a file.
    ///
    /// # Errors
    /// If the file is unreadable, too large or not UTF-8.
    pub fn read(&self) -> Result<String, HttpError> {
        match self {
            Self::Inline(text) => Ok(text.0.clone()),
            Self::File(path) => {
                let bytes = tricord_file_io::read_limited(path, MAX_FILE_BYTES);
                let text = String::from_utf8(bytes.map_err(|error| error.to_string())?);
                Ok(text.map_err(|_| format!("{} is not valid UTF-8", path.display()))?.trim().to_owned())
            }
        }
    }
}

/// Removes the offending value from a serde error message, because it may be a misplaced password.
#[must_use]
pub fn redact_value(text: &str) -> String {
    let value =
        ["invalid type: ", "invalid value: "].iter().find_map(|kind| Some(text.find(kind)? + kind.len()));
    match (value, text.rfind(", expected")) {
        (Some(start), Some(end)) if start < end => format!("{}…{}", &text[..start], &text[end..]),
        _ => text.to_owned(),
    }
}
