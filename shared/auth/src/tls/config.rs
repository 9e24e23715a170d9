//! The `tls_server_config` section of the web configuration file.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::Deserialize;

use crate::error::{WebConfigError, invalid_config};

/// A setting whose value is PEM data.
#[derive(Clone, Copy, Debug)]
pub(super) enum PemSetting {
    Certificate,
    Key,
    ClientCa,
}

#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct TlsConfig {
    pub(super) cert: Option<String>,
    pub(super) key: Option<String>,
    pub(super) client_ca: Option<String>,
    pub(crate) cert_file: Option<PathBuf>,
    pub(crate) key_file: Option<PathBuf>,
    pub(crate) client_ca_file: Option<PathBuf>,
    pub(super) client_auth_type: Option<String>,
    pub(super) client_allowed_sans: Option<Vec<String>>,
    pub(super) cipher_suites: Option<Vec<String>>,
    pub(super) curve_preferences: Option<Vec<String>>,
    pub(super) min_version: Option<String>,
    pub(super) max_version: Option<String>,
    pub(super) prefer_server_cipher_suites: Option<bool>,
}

impl TlsConfig {
    /// Returns the PEM data of a setting, which is either inline or in the file that the setting names.
    pub(super) fn pem<'a>(
        &'a self,
        setting: PemSetting,
        files: &'a BTreeMap<PathBuf, Vec<u8>>,
    ) -> Result<Option<&'a [u8]>, WebConfigError> {
        let (key, inline, path) = match setting {
            PemSetting::Certificate => ("cert", &self.cert, &self.cert_file),
            PemSetting::Key => ("key", &self.key, &self.key_file),
            PemSetting::ClientCa => ("client_ca", &self.client_ca, &self.client_ca_file),
        };
        let inline = inline.as_deref().filter(|text| !text.is_empty());
        match (inline, path.as_ref().filter(|path| !path.as_os_str().is_empty())) {
            (Some(_), Some(_)) => {
                invalid_config(format!("{key} and {key}_file are mutually exclusive; set only one of them"))
            }
            (Some(text), None) => Ok(Some(text.as_bytes())),
            (None, Some(path)) => match files.get(path) {
                Some(content) => Ok(Some(content)),
                None => invalid_config(format!("{key}_file: {} was not loaded", path.display())),
            },
            (None, None) => Ok(None),
        }
    }
}
