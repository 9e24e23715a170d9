//! Access control for everything outside a monitor that it can refer to: Secrets, ConfigMaps, files and the
//! environment. A monitor chooses its targets, so its author can extract whatever it may read.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;

use crate::config::{Config, is_granted};
use crate::error::{Result, check_limit, reject};
use crate::watches::{DataKind, Watches};

/// Maximum size of the Secrets and ConfigMaps that one monitor refers to. Each reference counts.
const MAX_REFERENCED_BYTES: usize = 8 << 20;

/// A key of a Secret or ConfigMap. Without a name it is unset, as in the defaults that some charts render.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct KeySelector {
    name: String,
    key: String,
    /// The operator also rejects a monitor whose optional key is missing.
    #[serde(rename = "optional")]
    _optional: Option<bool>,
}

/// A value from either a Secret or a ConfigMap.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct SecretOrConfigMap {
    secret: KeySelector,
    config_map: KeySelector,
}

/// Resolves the references of one monitor. Each method takes the name of the field for its errors, and returns
/// the empty string for an unset reference.
pub(crate) struct ReferenceResolver<'a> {
    pub(crate) config: &'a Config,
    namespace: &'a str,
    watches: &'a mut Watches,
    referenced_bytes: usize,
    /// Whether the translation depends on a Secret or ConfigMap.
    pub(crate) has_used_data: bool,
    /// The unknown fields of the object.
    pub(crate) ignored_fields: BTreeSet<String>,
}

impl<'a> ReferenceResolver<'a> {
    pub(crate) fn new(config: &'a Config, namespace: &'a str, watches: &'a mut Watches) -> Self {
        Self {
            config,
            namespace,
            watches,
            referenced_bytes: 0,
            has_used_data: false,
            ignored_fields: BTreeSet::new(),
        }
    }

    pub(crate) fn secret(&mut self, field: &str, selector: &KeySelector) -> Result<String> {
        self.read(DataKind::Secret, selector).map_err(|error| error.in_field(field))
    }

    pub(crate) fn secret_or_config_map(&mut self, field: &str, source: &SecretOrConfigMap) -> Result<String> {
        if source.config_map.name.is_empty() {
            return self.secret(field, &source.secret);
        }
        if !source.secret.name.is_empty() {
            return reject(format!("{field}: set only one of secret and configMap"));
        }
        self.read(DataKind::ConfigMap, &source.config_map).map_err(|error| error.in_field(field))
    }

    /// Returns `path` if the monitor may read it. Only listed paths are allowed, and no directories, so neither
    /// `..` nor a symbolic link can lead to another file.
    pub(crate) fn file<'p>(&self, field: &str, path: &'p str) -> Result<&'p str> {
        if path.is_empty() {
            return Ok(path);
        }

        self.check_local_access(field)?;
        if !self.config.files.iter().any(|allowed| allowed == path) {
            return reject(format!(
                "{field}: access to {path:?} is denied; use a Secret, or add the path to operator.files"
            ));
        }
        Ok(path)
    }

    /// Checks that the monitor's namespace may use the files and the environment of this process.
    pub(crate) fn check_local_access(&self, field: &str) -> Result<()> {
        if is_granted(&self.config.file_namespaces, self.namespace) {
            return Ok(());
        }
        reject(format!(
            "{field}: access to Tricord's files and environment is denied; remove the field, or add {} to \
             operator.file_namespaces",
            self.namespace
        ))
    }

    fn read(&mut self, kind: DataKind, selector: &KeySelector) -> Result<String> {
        let KeySelector { name, key, .. } = selector;
        if name.is_empty() {
            return Ok(String::new());
        }
        if !is_granted(&self.config.secret_namespaces, self.namespace) {
            return reject(format!(
                "access to Secrets and ConfigMaps is denied; add {} to operator.secret_namespaces",
                self.namespace
            ));
        }

        self.has_used_data = true;
        let object = self.watches.find_data(kind, self.namespace, name)?;
        self.referenced_bytes += object.data.len();
        check_limit(self.referenced_bytes, MAX_REFERENCED_BYTES, "bytes of Secrets and ConfigMaps")?;

        let mut data: BTreeMap<String, String> = serde_json::from_str(&object.data).unwrap_or_default();
        let Some(value) = data.remove(key) else {
            return reject(format!("{} {name:?} has no key {key:?}", kind.name()));
        };
        if kind == DataKind::ConfigMap {
            return Ok(value);
        }

        let text = STANDARD.decode(value).ok().and_then(|bytes| String::from_utf8(bytes).ok());
        text.map_or_else(|| reject(format!("key {key:?} of Secret {name:?} is not valid UTF-8")), Ok)
    }
}
