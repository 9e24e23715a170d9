//! A stored receiver or scrape job: its validation, and the encryption of its secrets.

use std::collections::BTreeMap;

use reqwest::Url;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tricord_api::types::setup::SetupDefinition;
use tricord_http_client::link_local;

use crate::kind::{EntryField, EntryKind};
use crate::secret_key::SecretKeys;

const MAX_VALUE_BYTES: usize = 16 << 10;

type FieldValues = BTreeMap<String, String>;

/// An entry in the configuration store. Its JSON form is a storage format.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct StoredEntry {
    pub(crate) kind: String,
    settings: FieldValues,
    /// The settings with [`EntryField::is_extension`].
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    extensions: FieldValues,
    pub(crate) secret_names: Vec<String>,
    /// A JSON object with all secrets, encrypted. It is empty if there are none.
    encrypted_secrets: String,
}

/// An entry with the values of its secrets.
pub(crate) struct DecryptedEntry {
    pub(crate) name: String,
    pub(crate) kind: &'static EntryKind,
    pub(crate) values: FieldValues,
    /// The reason why the entry cannot be used.
    pub(crate) error: Option<String>,
}

/// The location of an entry in the configuration store.
#[derive(Clone, Copy)]
pub(crate) struct EntryKey<'a> {
    pub(crate) collection: &'a str,
    pub(crate) name: &'a str,
}

impl StoredEntry {
    /// Checks the fields of a definition, and encrypts its secrets or keeps those of `previous`.
    pub(crate) fn new(
        key: EntryKey<'_>,
        kind: &EntryKind,
        definition: SetupDefinition,
        previous: Option<&Self>,
        keys: &SecretKeys,
    ) -> Result<Self, String> {
        let is_extension =
            |name: &str| kind.fields.iter().any(|field| field.is_extension && field.name == name);
        let (extensions, settings): (FieldValues, FieldValues) =
            check_fields(kind, definition.settings, false)?
                .into_iter()
                .partition(|(name, _)| is_extension(name));
        let mut entry = Self {
            kind: kind.name.to_owned(),
            settings,
            extensions,
            secret_names: Vec::new(),
            encrypted_secrets: String::new(),
        };
        let context = entry.encryption_context(key, kind);

        let previous = previous.filter(|previous| !previous.secret_names.is_empty());
        match (definition.secrets, previous) {
            (None, Some(previous)) if previous.encryption_context(key, kind) != context => {
                return Err(
                    "the kind or an address has changed, so the secrets must be entered again".to_owned()
                );
            }
            (None, Some(previous)) => {
                entry.secret_names.clone_from(&previous.secret_names);
                entry.encrypted_secrets.clone_from(&previous.encrypted_secrets);
            }
            (secrets, _) => {
                let secrets = check_fields(kind, secrets.unwrap_or_default(), true)?;
                entry.secret_names = secrets.keys().cloned().collect();
                if !secrets.is_empty() {
                    entry.encrypted_secrets =
                        keys.encrypt(json!(secrets).to_string().into_bytes(), &context)?;
                }
            }
        }
        Ok(entry)
    }

    /// Returns the values that are not secret.
    pub(crate) fn all_settings(&self) -> FieldValues {
        self.settings.clone().into_iter().chain(self.extensions.clone()).collect()
    }

    /// Returns the data that is authenticated with the secrets. Even a client that can write to the store directly therefore
    /// cannot have them sent to another address.
    fn encryption_context(&self, key: EntryKey<'_>, kind: &EntryKind) -> Vec<u8> {
        let binding = kind.fields.iter().filter(|field| field.binds_secrets);
        let addresses: BTreeMap<_, _> =
            binding.filter_map(|field| self.settings.get_key_value(field.name)).collect();
        json!([key.collection, key.name, self.kind, Vec::from_iter(addresses)]).to_string().into_bytes()
    }

    pub(crate) fn decrypt(
        &self,
        key: EntryKey<'_>,
        kind: &'static EntryKind,
        keys: &SecretKeys,
    ) -> DecryptedEntry {
        let mut entry =
            DecryptedEntry { name: key.name.to_owned(), kind, values: FieldValues::new(), error: None };

        // The record may come from a newer release, or from a client that has written to the store directly.
        let checked = if self.kind == kind.name {
            check_fields(kind, self.all_settings(), false)
        } else {
            Err("its kind is unknown; upgrade this process".to_owned())
        };
        match checked {
            Ok(settings) => entry.values = settings,
            Err(error) => {
                return DecryptedEntry {
                    error: Some(format!("the stored entry is invalid: {error}")),
                    ..entry
                };
            }
        }

        if !self.secret_names.is_empty() {
            match keys.decrypt(&self.encrypted_secrets, &self.encryption_context(key, kind)) {
                Ok(json) => {
                    entry.values.extend(serde_json::from_slice::<FieldValues>(&json).unwrap_or_default())
                }
                Err(error) => entry.error = Some(error),
            }
        }
        entry
    }

    /// Returns the entry with a reference to a file in place of each secret.
    pub(crate) fn for_export(&self, name: &str, kind: &'static EntryKind) -> DecryptedEntry {
        let reference = |secret: &String| (format!("{secret}_file"), format!("secrets/{name}.{secret}"));
        let values = self.all_settings().into_iter().chain(self.secret_names.iter().map(reference)).collect();
        DecryptedEntry { name: name.to_owned(), kind, values, error: None }
    }
}

impl DecryptedEntry {
    pub(crate) fn value(&self, name: &str) -> &str {
        self.values.get(name).map_or("", String::as_str)
    }

    /// Returns the values as the nested keys of a configuration file, except for the `omitted` fields.
    pub(crate) fn to_config(&self, omitted: &[EntryField]) -> Value {
        let mut config = json!({});
        for (name, value) in
            self.values.iter().filter(|(name, _)| omitted.iter().all(|field| field.name != *name))
        {
            let is_flag =
                self.kind.fields.iter().any(|field| field.name == name && field.choices.contains(&"yes"));
            let slot = name.split('.').fold(&mut config, |parent, key| &mut parent[key]);
            *slot = if is_flag { json!(value == "yes") } else { json!(value) };
        }
        config
    }
}

/// Splits a list of addresses.
pub(crate) fn split_addresses(text: &str) -> impl Iterator<Item = &str> {
    text.split(|character: char| character == ',' || character.is_whitespace())
        .filter(|address| !address.is_empty())
}

/// Checks the secrets or the other settings, and returns them with their defaults and without empty values. No error
/// quotes a value, except for a refused IP address.
fn check_fields(kind: &EntryKind, values: FieldValues, are_secrets: bool) -> Result<FieldValues, String> {
    let fields = || kind.fields.iter().filter(|field| field.is_secret == are_secrets);
    if let Some(name) = values.keys().find(|name| fields().all(|field| field.name != *name)) {
        let group = if are_secrets { "secrets" } else { "settings" };
        let names: Vec<&str> = fields().map(|field| field.name).collect();
        return Err(if name.ends_with("_file") {
            format!("{name:.64}: only a configuration file may refer to files")
        } else {
            format!("{name:.64} is not one of the {group} of this kind: {}", names.join(", "))
        });
    }

    let mut checked = FieldValues::new();
    for field in fields() {
        let given = values.get(field.name).map(|value| value.trim()).filter(|value| !value.is_empty());
        match given.or(field.choices.first().copied()) {
            Some(value) => {
                check_value(field, value).map_err(|problem| format!("{}: {problem}", field.label))?;
                checked.insert(field.name.to_owned(), value.to_owned());
            }
            None if field.is_required => return Err(format!("{} ({}) is required", field.label, field.name)),
            None => {}
        }
    }
    Ok(checked)
}

fn check_value(field: &EntryField, value: &str) -> Result<(), String> {
    if value.len() > MAX_VALUE_BYTES {
        return Err(format!("the value may have up to {MAX_VALUE_BYTES} bytes"));
    }
    if !field.choices.is_empty() && !field.choices.contains(&value) {
        return Err(format!("expected one of {}", field.choices.join(", ")));
    }
    if !field.is_address {
        return Ok(());
    }

    // The parser of the file reports malformed addresses, and host names are checked when they are resolved.
    let parse = |address: &str| {
        if address.contains("://") {
            Url::parse(address).ok()
        } else {
            Url::parse(&format!("http://{address}")).ok()
        }
    };
    split_addresses(value)
        .filter_map(parse)
        .try_for_each(|url| link_local::check_url(&url).map_err(|error| error.0))
}
