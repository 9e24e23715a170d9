//! The objects that a session can see, and the conversions between their names and OIDs.

use std::collections::BTreeSet;
use std::sync::{Arc, LazyLock};

use datafusion::common::TableReference;
use datafusion::common::utils::quote_identifier;

use super::schema::{INFORMATION_SCHEMA, PG_CATALOG, SystemTable, TYPES};
use crate::query::PostgresSession;

pub(super) const USER_SCHEMAS: [&str; 3] = ["public", "tables", "scheduled"];
pub(super) const SCHEMAS: [(u32, &str); 5] = [
    (11, PG_CATALOG),
    (13_000, INFORMATION_SCHEMA),
    (2_200, "public"),
    (16_384, "tables"),
    (16_385, "scheduled"),
];
/// The suffixes of the functions that read and write a type's text and binary formats.
pub(super) const IO_FUNCTIONS: [&str; 4] = ["in", "out", "recv", "send"];

const OWNER: (u32, &str) = (10, "tricord");
const USER_OID: u32 = 16_386;
const FIRST_FUNCTION_OID: u32 = 5_000;
const VIEW_OIDS: std::ops::Range<u32> = 12_000..16_384;
const FIRST_TABLE_OID: u32 = 20_000;

/// The names of the types' I/O functions, by which drivers recognize the types.
static FUNCTION_NAMES: LazyLock<BTreeSet<String>> = LazyLock::new(|| {
    let names =
        TYPES.iter().flat_map(|info| IO_FUNCTIONS.map(|suffix| [info.function_prefix, suffix].concat()));
    names.collect()
});

/// Returns the OID of a tenant's table. It is a hash, so that all queries and proxies agree on it.
pub(super) fn table_oid(schema: &str, name: &str) -> u32 {
    let bytes = schema.bytes().chain(name.bytes());
    let hash = bytes.fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
    // Some drivers read an OID as a signed integer.
    FIRST_TABLE_OID + (hash >> 2)
}

/// A table or view.
pub(super) struct Relation {
    pub(super) oid: u32,
    pub(super) schema: &'static str,
    pub(super) name: String,
    /// The name and the type OID of each column.
    pub(super) columns: Vec<(String, u32)>,
}

impl Relation {
    pub(super) fn from_system_table(table: &SystemTable) -> Self {
        let type_oid = |name: &str| TYPES.iter().find(|info| info.name == name).map_or(0, |info| info.oid);
        let columns = table.columns.iter().map(|column| (column.name.to_owned(), type_oid(column.type_name)));
        Self { oid: table.oid, schema: table.schema, name: table.name.to_owned(), columns: columns.collect() }
    }

    pub(super) fn is_view(&self) -> bool {
        VIEW_OIDS.contains(&self.oid)
    }

    /// Returns whether the schema is in the search path.
    pub(super) fn is_visible(&self) -> bool {
        matches!(self.schema, PG_CATALOG | "public")
    }
}

/// The objects that one query can see.
pub(super) struct Catalog {
    pub(super) session: Arc<PostgresSession>,
    /// Empty if the query does not need them.
    pub(super) relations: Vec<Relation>,
}

impl Catalog {
    pub(super) fn user_oid(&self) -> u32 {
        if self.session.user == OWNER.1 { OWNER.0 } else { USER_OID }
    }

    /// Returns the OIDs and names of the schemas, roles or functions, for the type that refers to them.
    pub(super) fn objects(&self, kind: &str) -> Vec<(u32, &str)> {
        match kind {
            "regnamespace" => SCHEMAS.to_vec(),
            "regrole" => {
                BTreeSet::from([OWNER, (self.user_oid(), self.session.user.as_str())]).into_iter().collect()
            }
            _ => (FIRST_FUNCTION_OID..).zip(FUNCTION_NAMES.iter().map(String::as_str)).collect(),
        }
    }

    pub(super) fn relation(&self, oid: u32) -> Option<&Relation> {
        self.relations.iter().find(|relation| relation.oid == oid)
    }

    /// Returns the OID for the text of a value of the type `kind`, such as `regclass`.
    pub(super) fn find_oid(&self, kind: &str, text: &str) -> Option<u32> {
        if let Some(oid) = text.parse().ok().or((text == "-").then_some(0)) {
            return Some(oid);
        }
        if kind == "regtype" {
            return find_type(text);
        }

        let name = TableReference::parse_str(text);
        if kind != "regclass" {
            return self.objects(kind).iter().find(|object| object.1 == name.table()).map(|object| object.0);
        }
        let is_in_schema = |relation: &Relation| {
            name.schema().map_or(relation.is_visible(), |schema| schema == relation.schema)
        };
        let found =
            self.relations.iter().find(|relation| relation.name == name.table() && is_in_schema(relation));
        found.map(|relation| relation.oid)
    }

    /// Returns the name of an object as a value of the type `kind`, or `None` if the object does not exist.
    pub(super) fn find_name(&self, kind: &str, oid: u32) -> Option<String> {
        match kind {
            _ if oid == 0 => Some("-".to_owned()),
            "regtype" => TYPES.iter().find(|info| info.oid == oid).map(|info| info.sql_name.clone()),
            "regclass" => self.relation(oid).map(|relation| {
                if relation.is_visible() {
                    quote_identifier(&relation.name).into_owned()
                } else {
                    format!("{}.{}", relation.schema, quote_identifier(&relation.name))
                }
            }),
            _ => {
                let found = self.objects(kind).into_iter().find(|object| object.0 == oid);
                found.map(|object| quote_identifier(object.1).into_owned())
            }
        }
    }
}

/// Returns the OID of a type such as `int8`, `character varying(10)` or `pg_catalog.text[]`.
fn find_type(text: &str) -> Option<u32> {
    let text = text.trim().to_ascii_lowercase();
    let element = text.trim_start_matches("pg_catalog.").trim_end_matches("[]");
    let name = match element.split_once('(').zip(element.split_once(')')) {
        Some(((before, _), (_, after))) => [before.trim_end(), after].concat(),
        None => element.to_owned(),
    };
    let name = match name.as_str() {
        "int" => "int4",
        "float" => "float8",
        "decimal" => "numeric",
        "char" => "bpchar",
        other => other,
    };

    let found = TYPES.iter().find(|info| info.name == name || info.sql_name == name)?;
    Some(if text.ends_with("[]") { found.array_oid } else { found.oid })
}
