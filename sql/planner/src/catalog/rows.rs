//! Builds the rows of a system table from the objects of its source.

use std::sync::Arc;

use datafusion::arrow::array::{
    ArrayRef, ListBuilder, RecordBatch, StringViewArray, StringViewBuilder, new_null_array,
};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DataType, Field, Schema};
use datafusion::common::Result;
use datafusion::datasource::MemTable;
use tricord_sql::schema::{TEXT, timestamp_type};

use super::objects::{Catalog, IO_FUNCTIONS, Relation, SCHEMAS, USER_SCHEMAS};
use super::schema::{CatalogType, SystemColumn, SystemTable, TYPES};

/// Separates the elements in the text of an array. PostgreSQL's text cannot contain it.
pub(super) const ELEMENT_SEPARATOR: &str = "\0";
const DEFAULT_COLLATION_OID: u32 = 100;

/// The object that a row describes.
enum RowObject<'a> {
    /// The session, or an inline row with its index.
    Index(usize),
    Named(u32, &'a str),
    Setting(&'a str, &'a str),
    Relation(&'a Relation),
    /// A column of a relation, with its index and type.
    Column(&'a Relation, usize, &'static CatalogType),
    Type(&'static CatalogType),
}

/// Returns the content of a system table.
pub(super) fn build_table(table: &SystemTable, catalog: &Catalog) -> Result<MemTable> {
    let settings = catalog.session.settings.list();
    let named =
        |kind| catalog.objects(kind).into_iter().map(|(oid, name)| RowObject::Named(oid, name)).collect();
    let relations = catalog.relations.iter();
    let rows: Vec<RowObject<'_>> = match table.source {
        "inline" | "session" => {
            let counts = table.columns.iter().filter_map(|column| Some(column.value?.split('|').count()));
            (0..counts.max().unwrap_or(1)).map(RowObject::Index).collect()
        }
        "schemas" => named("regnamespace"),
        "roles" => named("regrole"),
        "functions" => named("regproc"),
        "cursors" => catalog.session.cursors.iter().map(|name| RowObject::Named(0, name)).collect(),
        "settings" => settings.iter().map(|(name, value)| RowObject::Setting(name, value)).collect(),
        "types" => TYPES.iter().map(RowObject::Type).collect(),
        "relations" => relations.map(RowObject::Relation).collect(),
        "tables" => relations.filter(|relation| !relation.is_view()).map(RowObject::Relation).collect(),
        "user_tables" => relations
            .filter(|relation| USER_SCHEMAS.contains(&relation.schema))
            .map(RowObject::Relation)
            .collect(),
        "columns" => relations.flat_map(column_rows).collect(),
        _ => Vec::new(),
    };

    let mut fields = Vec::new();
    let mut arrays = Vec::new();
    for column in &table.columns {
        let array =
            typed_array(rows.iter().map(|row| cell(column, row, catalog)).collect(), column.type_name)?;
        fields.push(Field::new(column.name, array.data_type().clone(), true));
        arrays.push(array);
    }
    let batch = RecordBatch::try_new(Arc::new(Schema::new(fields)), arrays)?;
    MemTable::try_new(batch.schema(), vec![vec![batch]])
}

fn column_rows(relation: &Relation) -> impl Iterator<Item = RowObject<'_>> {
    relation.columns.iter().enumerate().filter_map(move |(index, (_, type_oid))| {
        Some(RowObject::Column(relation, index, TYPES.iter().find(|info| info.oid == *type_oid)?))
    })
}

fn cell(column: &SystemColumn, row: &RowObject<'_>, catalog: &Catalog) -> Option<String> {
    let value = column.value?;
    let Some(variable) = value.strip_prefix('$') else {
        let index = if let RowObject::Index(index) = row { *index } else { 0 };
        return Some(value.split('|').nth(index).unwrap_or(value).to_owned());
    };

    Some(match (variable, row) {
        ("database", _) => catalog.session.database.clone(),
        ("user", _) => catalog.session.user.clone(),
        ("user_oid", _) => catalog.user_oid().to_string(),
        ("oid", RowObject::Named(oid, _)) => oid.to_string(),
        ("is_user", RowObject::Named(oid, _)) => (*oid == catalog.user_oid()).to_string(),
        ("name", RowObject::Named(_, name) | RowObject::Setting(name, _)) => (*name).to_owned(),
        ("value", RowObject::Setting(_, value)) => (*value).to_owned(),
        ("column", RowObject::Column(relation, index, _)) => relation.columns.get(*index)?.0.clone(),
        ("position", RowObject::Column(_, index, _)) => (index + 1).to_string(),
        (_, RowObject::Column(relation, _, info)) => {
            relation_variable(variable, relation).or_else(|| type_variable(variable, info))?
        }
        (_, RowObject::Relation(relation)) => relation_variable(variable, relation)?,
        (_, RowObject::Type(info)) => type_variable(variable, info)?,
        _ => return None,
    })
}

fn relation_variable(variable: &str, relation: &Relation) -> Option<String> {
    Some(match variable {
        "oid" => relation.oid.to_string(),
        "name" => relation.name.clone(),
        "schema" => relation.schema.to_owned(),
        "schema_oid" => SCHEMAS.iter().find(|(_, name)| *name == relation.schema)?.0.to_string(),
        "kind" => if relation.is_view() { "v" } else { "r" }.to_owned(),
        "table_type" => if relation.is_view() { "VIEW" } else { "BASE TABLE" }.to_owned(),
        "column_count" => relation.columns.len().to_string(),
        _ => return None,
    })
}

fn type_variable(variable: &str, info: &CatalogType) -> Option<String> {
    let is_array = info.element_oid != 0;
    Some(match (variable, info.name.as_str()) {
        ("type_oid", _) => info.oid.to_string(),
        ("type", name) => name.to_owned(),
        ("data_type", _) => if is_array { "ARRAY" } else { info.sql_name.as_str() }.to_owned(),
        ("size", _) => info.size.to_string(),
        ("is_by_value", _) => (1..=8).contains(&info.size).to_string(),
        ("storage", _) => if info.size < 0 { "x" } else { "p" }.to_owned(),
        ("category", _) => info.category.to_owned(),
        ("dimensions", _) => u8::from(is_array).to_string(),
        ("element_oid", _) => info.element_oid.to_string(),
        ("array_oid", _) => info.array_oid.to_string(),
        ("collation", _) => if info.category == "S" { DEFAULT_COLLATION_OID } else { 0 }.to_string(),
        ("precision", "int2" | "int4" | "int8") => (info.size * 8).to_string(),
        ("precision", "float4") => "24".to_owned(),
        ("precision", "float8") => "53".to_owned(),
        ("radix", "int2" | "int4" | "int8" | "float4" | "float8") => "2".to_owned(),
        ("radix", "numeric") => "10".to_owned(),
        ("scale", "int2" | "int4" | "int8") | ("time_precision", "date") => "0".to_owned(),
        ("time_precision", "time" | "timestamp" | "timestamptz" | "interval") => "6".to_owned(),
        _ if IO_FUNCTIONS.contains(&variable) => [info.function_prefix, variable].concat(),
        _ => return None,
    })
}

/// Returns the Arrow type for the name of a type in `pg_type`.
pub(super) fn arrow_type(type_name: &str) -> DataType {
    match type_name {
        "bool" => DataType::Boolean,
        "int2" => DataType::Int16,
        "int4" => DataType::Int32,
        "int8" => DataType::Int64,
        "oid" => DataType::UInt32,
        "float4" => DataType::Float32,
        "timestamptz" => timestamp_type(),
        _ => {
            type_name.strip_prefix('_').map_or(TEXT, |element| DataType::new_list(arrow_type(element), true))
        }
    }
}

/// Parses the text of values of the named type.
pub(super) fn typed_array(texts: Vec<Option<String>>, type_name: &str) -> Result<ArrayRef> {
    let data_type = arrow_type(type_name);
    if texts.iter().all(Option::is_none) {
        return Ok(new_null_array(&data_type, texts.len()));
    }
    if !data_type.is_nested() {
        return Ok(cast(&StringViewArray::from_iter(texts), &data_type)?);
    }

    let mut lists = ListBuilder::new(StringViewBuilder::new());
    for text in &texts {
        lists.append_option(text.as_ref().map(|text| text.split(ELEMENT_SEPARATOR).map(Some)));
    }
    Ok(cast(&lists.finish(), &data_type)?)
}
