//! Scalars that Prometheus parses differently from Tricord's own settings.

use serde::Deserialize;
use tricord_model::ByteSize;

/// A boolean of YAML 1.1, which can also be written as `yes`, `no`, `on` or `off`.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(try_from = "String")]
pub(super) struct YamlBool(pub(super) bool);

impl TryFrom<String> for YamlBool {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        match text.to_ascii_lowercase().as_str() {
            "true" | "yes" | "y" | "on" => Ok(Self(true)),
            "false" | "no" | "n" | "off" => Ok(Self(false)),
            _ => Err("expected true or false"),
        }
    }
}

/// A size in bytes whose units are all powers of 1024, so that `1MB` equals `1MiB`.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(try_from = "String")]
pub(super) struct BinarySize(pub(super) usize);

impl TryFrom<String> for BinarySize {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        // `ByteSize` reads a unit without the `B` as a power of 1024.
        let size = text.strip_suffix("iB").or_else(|| text.strip_suffix('B')).unwrap_or(&text);
        let size = size.parse::<ByteSize>().map_err(|_| "expected a size such as 512KB or 10MB")?;
        Ok(Self(size.as_usize()))
    }
}
