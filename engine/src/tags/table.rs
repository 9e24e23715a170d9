//! Tag tables, which assign tags to resources for intervals of time, and their storage as documents.

use std::sync::Arc;

use tricord_metadata_client::ETag;
use tricord_model::codec::{CodecError, Reader, Writer};
use tricord_model::named_enum;

use crate::catalog::{CatalogQuery, ResourceIdentity};
use crate::context::QueryContext;
use crate::documents::{self, Document};
use crate::engine::Engine;
use crate::error::Error;

/// The kind of the documents that store tables.
pub const DOCUMENT_KIND: &str = "tags";
/// The first byte of an encoded table.
const ENCODING_VERSION: u8 = 1;
/// Estimated memory size of a cell without its text, and of a row without its cells.
const CELL_BYTES: usize = 32;
const ROW_BYTES: usize = 80;

named_enum! {
    /// A field of a resource that a table can use in its key.
    ///
    /// The names are those of the fields' columns. Stored tables contain them.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
    pub enum KeyField {
        /// The deployment environment.
        Environment = "environment",
        /// The service namespace.
        Namespace = "namespace",
        /// The service name.
        Service = "service",
        /// The service instance.
        Instance = "instance",
        /// The Kubernetes pod.
        Pod = "pod",
        /// The Kubernetes node or the host.
        Node = "node",
        /// The service version.
        Version = "version",
    }
}

impl KeyField {
    /// Returns the value of this field in `resource`.
    #[must_use]
    pub fn value(self, resource: &ResourceIdentity) -> &str {
        match self {
            Self::Environment => &resource.environment,
            Self::Namespace => &resource.namespace,
            Self::Service => &resource.service,
            Self::Instance => &resource.instance,
            Self::Pod => &resource.pod,
            Self::Node => &resource.node,
            Self::Version => &resource.version,
        }
    }
}

/// The tags of one key during `[valid_from_ms, valid_to_ms)`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TagRow {
    /// One value per key field. An empty value matches only resources that lack the field.
    pub key: Vec<String>,
    /// One value per tag.
    pub values: Vec<String>,
    /// The start of the interval, or `i64::MIN` if it is open.
    pub valid_from_ms: i64,
    /// The end of the interval, or `i64::MAX` if it is open.
    pub valid_to_ms: i64,
}

/// A named table of tags.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TagTable {
    /// The name, which is unique within the tenant.
    pub name: String,
    /// The fields that identify the resources of a row.
    pub key_fields: Vec<KeyField>,
    /// The tag names, without the prefix `tag_`.
    pub tags: Vec<String>,
    /// The rows, sorted by key and then by `valid_from_ms`. The intervals of one key do not overlap.
    pub rows: Vec<TagRow>,
}

impl TagTable {
    /// Returns the row that applies to `resource` at `time_ms`, by binary search.
    #[must_use]
    pub fn find_row(&self, resource: &ResourceIdentity, time_ms: i64) -> Option<&TagRow> {
        self.find_rows(resource, CatalogQuery { start_ms: time_ms, end_ms: time_ms }).first()
    }

    /// Returns the rows that apply to `resource` at any time in `range`, in time order.
    pub(super) fn find_rows(&self, resource: &ResourceIdentity, range: CatalogQuery) -> &[TagRow] {
        let compare_key = |row: &TagRow| {
            let key = self.key_fields.iter().map(|field| field.value(resource));
            row.key.iter().map(String::as_str).cmp(key)
        };
        let CatalogQuery { start_ms, end_ms } = range;
        let is_before = |row: &TagRow| compare_key(row).then(row.valid_to_ms.cmp(&start_ms)).is_le();
        let has_started = |row: &TagRow| compare_key(row).then(row.valid_from_ms.cmp(&end_ms)).is_le();
        let rows = &self.rows[self.rows.partition_point(is_before)..];
        &rows[..rows.partition_point(has_started)]
    }

    /// Returns the estimated memory size in bytes.
    #[must_use]
    pub fn memory_bytes(&self) -> u64 {
        let cells = self.rows.iter().flat_map(|row| row.key.iter().chain(&row.values));
        (cells.map(|cell| CELL_BYTES + cell.len()).sum::<usize>() + self.rows.len() * ROW_BYTES) as u64
    }

    /// Returns the entity tag, which takes a pass over all rows.
    #[must_use]
    pub fn etag(&self) -> ETag {
        ETag::from_content(&self.encode())
    }

    fn encode(&self) -> Vec<u8> {
        let mut bytes = vec![ENCODING_VERSION];
        let out = &mut Writer::new(&mut bytes);
        out.u64(self.key_fields.len() as u64);
        self.key_fields.iter().for_each(|field| out.str(field.as_str()));
        out.u64(self.tags.len() as u64);
        self.tags.iter().for_each(|tag| out.str(tag));
        out.u64(self.rows.len() as u64);
        for row in &self.rows {
            row.key.iter().chain(&row.values).for_each(|cell| out.str(cell));
            // The distances from the open bounds take one byte each for a row without an interval.
            out.u64(row.valid_from_ms.abs_diff(i64::MIN));
            out.u64(row.valid_to_ms.abs_diff(i64::MAX));
        }
        bytes
    }

    fn decode(name: &str, bytes: &[u8]) -> Result<Self, CodecError> {
        let input = &mut Reader::new(bytes);
        if input.u8()? != ENCODING_VERSION {
            return Err(CodecError::Invalid("unsupported version; a newer release may have written it"));
        }

        let mut key_fields = Vec::new();
        for _ in 0..input.count(1)? {
            let field = KeyField::from_name(input.str()?);
            key_fields.push(field.ok_or(CodecError::Invalid("unknown key field"))?);
        }

        let tag_count = input.count(1)?;
        let tags = decode_strings(input, tag_count)?;

        let mut rows = Vec::new();
        for _ in 0..input.count(2)? {
            rows.push(TagRow {
                key: decode_strings(input, key_fields.len())?,
                values: decode_strings(input, tags.len())?,
                valid_from_ms: i64::MIN.saturating_add_unsigned(input.u64()?),
                valid_to_ms: i64::MAX.saturating_sub_unsigned(input.u64()?),
            });
        }
        Ok(Self { name: name.to_owned(), key_fields, tags, rows })
    }
}

fn decode_strings(input: &mut Reader<'_>, count: usize) -> Result<Vec<String>, CodecError> {
    let mut strings = Vec::with_capacity(count);
    for _ in 0..count {
        strings.push(input.str()?.to_owned());
    }
    Ok(strings)
}

/// Returns the tenant's tables, sorted by name. Parsed tables are cached, and no permit is taken. A query of
/// several tenants has no tables.
///
/// # Errors
/// [`Error::Unavailable`] if the shard with the tables is missing.
#[tricord_runtime::boxed_future]
pub async fn load_tables(engine: &Engine, context: &QueryContext) -> Result<Vec<Arc<TagTable>>, Error> {
    fn parse(Document { name, body, .. }: Document) -> Result<(TagTable, u64), Error> {
        let table = TagTable::decode(&name, &body)
            .map_err(|error| Error::Internal(format!("cannot decode tag table {name:?}: {error}")))?;
        let bytes = table.memory_bytes();
        Ok((table, bytes))
    }
    if context.tenants.is_multi_tenant() {
        return Ok(Vec::new());
    }
    documents::list_parsed(engine, context, DOCUMENT_KIND, parse).await
}

/// Creates or replaces a table, which the caller has validated.
///
/// # Errors
/// Same as [`documents::put`].
#[tricord_runtime::boxed_future]
pub async fn store_table(engine: &Engine, context: &QueryContext, table: &TagTable) -> Result<(), Error> {
    documents::put(engine, context, DOCUMENT_KIND, &table.name, table.encode().into()).await
}

/// Deletes a table. Returns whether it existed.
///
/// # Errors
/// Same as [`documents::remove`].
#[tricord_runtime::boxed_future]
pub async fn remove_table(engine: &Engine, context: &QueryContext, name: &str) -> Result<bool, Error> {
    documents::remove(engine, context, DOCUMENT_KIND, name).await
}

#[cfg(test)]
mod tests {
    use super::*;

    fn example() -> TagTable {
        let row = |(service, team, valid_from_ms, valid_to_ms): (&str, &str, i64, i64)| TagRow {
            key: vec![service.to_owned()],
            values: vec![team.to_owned()],
            valid_from_ms,
            valid_to_ms,
        };
        let rows = [("cart", "shop", i64::MIN, 10), ("cart", "pay", 20, i64::MAX), ("web", "front", -5, 6)];
        let (key_fields, tags) = (vec![KeyField::Service], vec!["team".to_owned()]);
        TagTable { name: "owners".to_owned(), key_fields, tags, rows: rows.map(row).into() }
    }

    #[test]
    fn finds_row_by_key_and_half_open_interval() {
        let table = example();
        for (service, time_ms, expected) in [
            ("cart", 9, Some("shop")),
            ("cart", 10, None),
            ("cart", 20, Some("pay")),
            ("db", 30, None),
            ("api", 0, None),
            ("web", -6, None),
            ("web", 5, Some("front")),
        ] {
            let resource = ResourceIdentity { service: service.to_owned(), ..ResourceIdentity::default() };
            let team = table.find_row(&resource, time_ms).map(|row| row.values[0].as_str());
            assert_eq!(team, expected, "{service} at {time_ms}");
        }
    }

    #[test]
    fn encoding_round_trips_and_rejects_truncation() {
        let bytes = example().encode();
        assert_eq!(TagTable::decode("owners", &bytes).unwrap(), example());
        assert!((0..bytes.len()).all(|len| TagTable::decode("owners", &bytes[..len]).is_err()));
    }
}
