//! The kinds of entries, and the fields that the API accepts for each.

use tricord_api::types::setup::{SetupField, SetupKind};

/// A kind of receiver or scrape job.
pub(crate) struct EntryKind {
    pub(crate) name: &'static str,
    pub(crate) label: &'static str,
    pub(crate) fields: &'static [EntryField],
}

/// A setting or secret of an entry.
#[derive(Clone, Copy)]
pub(crate) struct EntryField {
    /// The key in the generated file. Dots separate nested keys.
    pub(crate) name: &'static str,
    pub(crate) label: &'static str,
    example: &'static str,
    pub(crate) choices: &'static [&'static str],
    pub(crate) is_required: bool,
    pub(crate) is_secret: bool,
    is_multiline: bool,
    /// Whether the value has URLs or `host:port` pairs that the server calls.
    pub(crate) is_address: bool,
    /// Whether the value affects where or how the secrets are sent.
    pub(crate) binds_secrets: bool,
    /// Whether the setting is stored apart from the others, because release 0.3.0 disables an entry with an unknown one.
    pub(crate) is_extension: bool,
}

impl EntryField {
    pub(crate) const fn new(name: &'static str, label: &'static str, example: &'static str) -> Self {
        Self {
            name,
            label,
            example,
            choices: &[],
            is_required: false,
            is_secret: false,
            is_multiline: false,
            is_address: false,
            binds_secrets: false,
            is_extension: false,
        }
    }

    /// Creates a field whose default is the first choice.
    pub(crate) const fn choice(
        name: &'static str,
        label: &'static str,
        choices: &'static [&'static str],
    ) -> Self {
        Self { choices, ..Self::new(name, label, "") }
    }

    pub(crate) const fn required(self) -> Self {
        Self { is_required: true, ..self }
    }

    pub(crate) const fn secret(self) -> Self {
        Self { is_secret: true, ..self }
    }

    pub(crate) const fn multiline(self) -> Self {
        Self { is_multiline: true, ..self }
    }

    pub(crate) const fn address(self) -> Self {
        Self { is_address: true, ..self.binding_secrets() }
    }

    pub(crate) const fn extension(self) -> Self {
        Self { is_extension: true, ..self }
    }

    pub(crate) const fn binding_secrets(self) -> Self {
        Self { binds_secrets: true, ..self }
    }
}

impl EntryKind {
    pub(crate) fn describe(&self) -> SetupKind {
        let describe = |field: &EntryField| SetupField {
            name: field.name.to_owned(),
            label: field.label.to_owned(),
            example: field.example.to_owned(),
            required: field.is_required,
            secret: field.is_secret,
            multiline: field.is_multiline,
            choices: field.choices.iter().map(|choice| (*choice).to_owned()).collect(),
        };
        SetupKind {
            name: self.name.to_owned(),
            label: self.label.to_owned(),
            fields: self.fields.iter().map(describe).collect(),
        }
    }
}
