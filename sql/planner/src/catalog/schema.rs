//! The definitions of the system tables and types, which are read from `tables.txt` and `types.txt`.

use std::sync::LazyLock;

use datafusion::common::TableReference;

pub(super) const PG_CATALOG: &str = "pg_catalog";
pub(super) const INFORMATION_SCHEMA: &str = "information_schema";

pub(super) static SYSTEM_TABLES: LazyLock<Vec<SystemTable>> = LazyLock::new(|| {
    let mut tables: Vec<SystemTable> = Vec::new();
    for line in definition_lines(include_str!("tables.txt")) {
        match tables.last_mut().filter(|_| line.starts_with(' ')) {
            Some(table) => table.columns.extend(line.split_whitespace().map(SystemColumn::parse)),
            None => tables.extend(SystemTable::parse(line)),
        }
    }
    tables
});

/// Each type and its array type.
pub(super) static TYPES: LazyLock<Vec<CatalogType>> = LazyLock::new(|| {
    definition_lines(include_str!("types.txt")).filter_map(CatalogType::parse).flatten().collect()
});

fn definition_lines(text: &str) -> impl Iterator<Item = &str> {
    text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'))
}

/// A table of `pg_catalog` or `information_schema`.
pub(super) struct SystemTable {
    pub(super) schema: &'static str,
    pub(super) name: &'static str,
    pub(super) oid: u32,
    /// The kind of objects that the table has one row for.
    pub(super) source: &'static str,
    pub(super) columns: Vec<SystemColumn>,
}

impl SystemTable {
    fn parse(line: &'static str) -> Option<Self> {
        let [name, oid, source] = line.split(' ').collect::<Vec<_>>()[..] else { return None };
        let (schema, name) = name.split_once('.').unwrap_or((PG_CATALOG, name));
        Some(Self { schema, name, oid: oid.parse().ok()?, source, columns: Vec::new() })
    }

    /// Returns the table with this name. A name without a schema refers to `pg_catalog`.
    pub(super) fn find(name: &TableReference) -> Option<&'static Self> {
        let schema = name.schema().unwrap_or(PG_CATALOG);
        SYSTEM_TABLES.iter().find(|table| table.name == name.table() && table.schema == schema)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.source == "none"
    }
}

/// A column of a [`SystemTable`].
pub(super) struct SystemColumn {
    pub(super) name: &'static str,
    pub(super) type_name: &'static str,
    /// A constant, a variable or a list of constants. `None` is NULL.
    pub(super) value: Option<&'static str>,
}

impl SystemColumn {
    fn parse(text: &'static str) -> Self {
        let (declaration, value) =
            text.split_once('=').map_or((text, None), |(left, right)| (left, Some(right)));
        let (name, type_name) = declaration.split_once(':').unwrap_or((declaration, "text"));
        Self { name, type_name, value }
    }

    /// Returns the value if it is the same in all rows, and not NULL.
    pub(super) fn constant(&self) -> Option<&'static str> {
        self.value.filter(|value| !value.contains(['$', '|']))
    }
}

/// A row of `pg_type`.
pub(super) struct CatalogType {
    pub(super) oid: u32,
    pub(super) name: String,
    pub(super) sql_name: String,
    /// The size of a value in bytes, or -1 if it varies.
    pub(super) size: i16,
    pub(super) category: &'static str,
    /// The start of the names of the functions that read and write values.
    pub(super) function_prefix: &'static str,
    /// 0 if the type is not an array.
    pub(super) element_oid: u32,
    /// 0 if the type is an array.
    pub(super) array_oid: u32,
}

impl CatalogType {
    fn parse(line: &'static str) -> Option<[Self; 2]> {
        let fields: Vec<&str> = line.splitn(7, ' ').collect();
        let [oid, array_oid, name, size, category, function_prefix, sql_name] = fields[..] else {
            return None;
        };
        let element = Self {
            oid: oid.parse().ok()?,
            name: name.to_owned(),
            sql_name: sql_name.to_owned(),
            size: size.parse().ok()?,
            category,
            function_prefix,
            element_oid: 0,
            array_oid: array_oid.parse().ok()?,
        };
        let array = Self {
            oid: element.array_oid,
            name: format!("_{name}"),
            sql_name: format!("{sql_name}[]"),
            size: -1,
            category: "A",
            function_prefix: "array_",
            element_oid: element.oid,
            array_oid: 0,
        };
        Some([element, array])
    }
}
