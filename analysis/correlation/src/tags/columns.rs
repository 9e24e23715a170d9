//! Maps the header cells of a table to key fields, validity bounds and tags.

use tricord_engine::tags::table::{KeyField, TagRow, TagTable};
use tricord_model::{TAG_PREFIX, format_timestamp};

/// The key columns, for error messages.
pub(super) const KEY_COLUMNS: &str = "service, namespace, environment, instance, pod, node or version";

/// The meaning of a column. The order is that of the columns of a stored table.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ColumnRole {
    Key(KeyField),
    /// A tag, named without its prefix.
    Tag(String),
    ValidFrom,
    ValidTo,
}

impl ColumnRole {
    /// Returns the role of a column, or `None` if its header has no ASCII letter or digit. The tag prefix
    /// makes a column a tag even if its name is reserved.
    pub(super) fn from_header(header: &str) -> Option<Self> {
        let words: Vec<&str> =
            header.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty()).collect();
        let name = words.join("_").to_ascii_lowercase();
        // Without separators, "Service Name", "service.name" and "serviceName" are equal.
        Some(match name.replace('_', "").as_str() {
            "" => return None,
            "environment" | "env" | "deploymentenvironment" | "deploymentenvironmentname" => {
                Self::Key(KeyField::Environment)
            }
            "namespace" | "servicenamespace" => Self::Key(KeyField::Namespace),
            "service" | "servicename" => Self::Key(KeyField::Service),
            "instance" | "serviceinstanceid" => Self::Key(KeyField::Instance),
            "pod" | "podname" | "k8spodname" => Self::Key(KeyField::Pod),
            "node" | "nodename" | "k8snodename" | "host" | "hostname" => Self::Key(KeyField::Node),
            "version" | "serviceversion" => Self::Key(KeyField::Version),
            "validfrom" => Self::ValidFrom,
            "validto" | "validuntil" => Self::ValidTo,
            _ => Self::Tag(name.strip_prefix(TAG_PREFIX).unwrap_or(&name).to_owned()),
        })
    }

    /// Returns the header that [`ColumnRole::from_header`] maps to this role.
    pub(super) fn header(&self) -> String {
        match self {
            Self::Key(field) => field.as_str().to_owned(),
            Self::Tag(tag) if Self::from_header(tag).as_ref() == Some(self) => tag.clone(),
            Self::Tag(tag) => format!("{TAG_PREFIX}{tag}"),
            Self::ValidFrom => "valid_from".to_owned(),
            Self::ValidTo => "valid_to".to_owned(),
        }
    }
}

pub(super) fn is_key_header(header: &str) -> bool {
    matches!(ColumnRole::from_header(header), Some(ColumnRole::Key(_)))
}

/// Returns the header of an exported table: the key fields, the tags, `valid_from` and `valid_to`.
#[must_use]
pub fn export_header(table: &TagTable) -> Vec<String> {
    let keys = table.key_fields.iter().copied().map(ColumnRole::Key);
    let tags = table.tags.iter().cloned().map(ColumnRole::Tag);
    keys.chain(tags).chain([ColumnRole::ValidFrom, ColumnRole::ValidTo]).map(|role| role.header()).collect()
}

/// Returns the cells of an exported row, in the order of [`export_header`].
pub(super) fn export_cells(row: &TagRow) -> Vec<String> {
    let bounds = [row.valid_from_ms, row.valid_to_ms].map(|time_ms| match time_ms {
        i64::MIN | i64::MAX => String::new(),
        _ => format_timestamp(time_ms),
    });
    row.key.iter().chain(&row.values).cloned().chain(bounds).collect()
}
