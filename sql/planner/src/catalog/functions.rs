//! PostgreSQL's functions that describe the server, the session and the catalog's objects.
//!
//! They depend on the session, so only the proxy has them. Calls with constant arguments are evaluated during
//! planning, and do not reach the data nodes.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use datafusion::arrow::array::{Array, AsArray};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::DataType;
use datafusion::common::{DataFusionError, Result, ScalarValue, TableReference, exec_datafusion_err};
use datafusion::logical_expr::{
    ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, TypeSignature, Volatility,
};

use super::objects::Catalog;
use super::rows::{ELEMENT_SEPARATOR, arrow_type, typed_array};

/// Clients parse the PostgreSQL version from this text. It matches the parameter `server_version`.
const VERSION: &str = concat!("PostgreSQL 16.0 (Tricord ", env!("CARGO_PKG_VERSION"), ")");

/// Computes the text of one result.
type Kernel = fn(&Call<'_>) -> Result<Option<String>>;

/// The names of functions, the type of their result, and their implementation.
const FUNCTIONS: &[(&str, &str, Kernel)] = &[
    ("version", "text", |_| text(VERSION)),
    ("current_database current_catalog", "text", |call| text(&call.catalog.session.database)),
    ("current_user session_user current_role user", "text", |call| text(&call.catalog.session.user)),
    ("current_schema", "text", |_| text("public")),
    ("current_schemas", "_text", |call| text(if call.is_true(0) { "pg_catalog\0public" } else { "public" })),
    ("current_setting", "text", |call| current_setting(call, call.is_true(1))),
    ("set_config", "text", set_config),
    ("pg_backend_pid", "int4", |call| text(call.catalog.session.process_id)),
    ("pg_client_encoding getdatabaseencoding pg_encoding_to_char", "text", |_| text("UTF8")),
    ("pg_my_temp_schema", "oid", |_| text(0)),
    ("pg_advisory_unlock_all", "text", |_| text("")),
    ("pg_is_in_recovery pg_is_other_temp_schema pg_relation_is_publishable", "bool", |_| text(false)),
    ("pg_type_is_visible pg_function_is_visible pg_collation_is_visible pg_has_role", "bool", |_| text(true)),
    ("pg_table_is_visible", "bool", |call| {
        let relation = call.oid("regclass").and_then(|oid| call.catalog.relation(oid));
        Ok(relation.map(|relation| relation.is_visible().to_string()))
    }),
    (
        "has_table_privilege has_column_privilege has_any_column_privilege has_schema_privilege \
         has_database_privilege has_function_privilege has_type_privilege",
        "bool",
        has_privilege,
    ),
    ("pg_get_userbyid", "text", |call| {
        let roles = call.catalog.objects("regrole");
        let role = roles.iter().find(|role| Some(role.0) == call.oid("regrole"));
        text(role.map_or("unknown", |role| role.1))
    }),
    ("format_type pg_typeof", "text", |call| {
        let name = call.oid("regtype").and_then(|oid| call.catalog.find_name("regtype", oid));
        text(name.as_deref().unwrap_or("???"))
    }),
    ("regclass regtype regnamespace regrole regproc", "text", |call| match object_name(call, call.name) {
        None => {
            Err(exec_datafusion_err!("{} \"{}\" does not exist", object_kind(call.name), call.argument(0)))
        }
        name => Ok(name),
    }),
    ("to_regclass to_regtype to_regnamespace to_regrole to_regproc", "text", |call| {
        Ok(object_name(call, call.name.trim_start_matches("to_")))
    }),
    ("regclass_oid regtype_oid regnamespace_oid regrole_oid regproc_oid", "oid", |call| {
        Ok(call.oid(call.name.trim_end_matches("_oid")).map(|oid| oid.to_string()))
    }),
    ("parse_ident", "_text", |call| {
        text(TableReference::parse_str(call.argument(0)).to_vec().join(ELEMENT_SEPARATOR))
    }),
    ("pg_size_pretty", "text", |call| format_size(call.argument(0))),
    // Tricord has no comments, defaults, indexes or other such objects, and does not know the size of a table.
    (
        "obj_description col_description shobj_description pg_get_expr pg_get_constraintdef pg_get_indexdef \
         pg_get_viewdef pg_get_triggerdef pg_get_partkeydef pg_get_serial_sequence pg_get_functiondef \
         pg_get_function_result pg_get_function_arguments pg_get_function_identity_arguments \
         pg_tablespace_location",
        "text",
        |_| Ok(None),
    ),
    (
        "pg_table_size pg_relation_size pg_total_relation_size pg_indexes_size pg_database_size",
        "int8",
        |_| Ok(None),
    ),
];

/// One row of a call. The result is NULL if the first argument is, and other NULLs are empty text.
struct Call<'a> {
    name: &'static str,
    catalog: &'a Catalog,
    arguments: Vec<&'a str>,
}

impl Call<'_> {
    fn argument(&self, index: usize) -> &str {
        self.arguments.get(index).copied().unwrap_or_default()
    }

    fn is_true(&self, index: usize) -> bool {
        matches!(self.argument(index), "true" | "t" | "on" | "1")
    }

    /// Returns the OID of the object in the first argument.
    fn oid(&self, kind: &str) -> Option<u32> {
        self.catalog.find_oid(kind, self.argument(0))
    }
}

fn text(value: impl ToString) -> Result<Option<String>> {
    Ok(Some(value.to_string()))
}

fn current_setting(call: &Call<'_>, may_be_missing: bool) -> Result<Option<String>> {
    let name = call.argument(0);
    match call.catalog.session.settings.list().into_iter().find(|(known, _)| known.eq_ignore_ascii_case(name))
    {
        None if !may_be_missing => Err(exec_datafusion_err!("unrecognized configuration parameter {name:?}")),
        setting => Ok(setting.map(|(_, value)| value)),
    }
}

fn set_config(call: &Call<'_>) -> Result<Option<String>> {
    let settings = &call.catalog.session.settings;
    settings
        .change(call.argument(0), call.argument(1), call.is_true(2))
        .map_err(DataFusionError::Execution)?;
    current_setting(call, false)
}

/// Returns whether the last argument lists a privilege that only reads.
fn has_privilege(call: &Call<'_>) -> Result<Option<String>> {
    let privileges = call.arguments.last().copied().unwrap_or_default().to_ascii_lowercase();
    text(privileges.split(',').any(|name| matches!(name.trim(), "select" | "usage" | "connect" | "execute")))
}

/// Returns the usual name of the object in the first argument. An unknown OID stays a number.
fn object_name(call: &Call<'_>, kind: &str) -> Option<String> {
    let oid = call.oid(kind)?;
    Some(call.catalog.find_name(kind, oid).unwrap_or_else(|| oid.to_string()))
}

fn object_kind(type_name: &str) -> &str {
    match type_name {
        "regclass" => "relation",
        "regnamespace" => "schema",
        "regproc" => "function",
        other => other.trim_start_matches("reg"),
    }
}

/// Formats a number of bytes in the first unit in which it is below 10,240.
fn format_size(bytes: &str) -> Result<Option<String>> {
    let mut size: f64 = bytes.parse().map_err(|_| exec_datafusion_err!("invalid size {bytes:?}"))?;
    for unit in ["bytes", "kB", "MB", "GB", "TB"] {
        if size.abs().round() < 10_240.0 {
            return text(format!("{} {unit}", size.round()));
        }
        size /= 1024.0;
    }
    text(format!("{} PB", size.round()))
}

/// Returns the catalog's function with this name, with its result type and implementation.
fn definition(name: &str) -> Option<(&'static str, &'static str, Kernel)> {
    FUNCTIONS.iter().filter(|(names, ..)| names.contains(name)).find_map(|(names, type_name, kernel)| {
        Some((names.split(' ').find(|known| *known == name)?, *type_name, *kernel))
    })
}

/// Returns `name` if it is one of the catalog's functions.
pub(super) fn find(name: &str) -> Option<&'static str> {
    definition(name).map(|(name, ..)| name)
}

/// Creates one of the catalog's functions.
pub(super) fn create(name: &str, catalog: &Arc<Catalog>) -> Option<ScalarUDF> {
    let (name, type_name, kernel) = definition(name)?;
    let signature =
        Signature::one_of(vec![TypeSignature::Nullary, TypeSignature::VariadicAny], Volatility::Stable);
    Some(ScalarUDF::new_from_impl(CatalogFunction {
        name,
        type_name,
        kernel,
        catalog: Arc::clone(catalog),
        signature,
    }))
}

/// A function that converts its arguments to text, and its result from text.
struct CatalogFunction {
    name: &'static str,
    type_name: &'static str,
    kernel: Kernel,
    catalog: Arc<Catalog>,
    signature: Signature,
}

impl fmt::Debug for CatalogFunction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

impl PartialEq for CatalogFunction {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

impl Eq for CatalogFunction {}

impl Hash for CatalogFunction {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.name.hash(state);
    }
}

impl ScalarUDFImpl for CatalogFunction {
    fn name(&self) -> &str {
        self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(arrow_type(self.type_name))
    }

    fn invoke_with_args(&self, mut args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        if let ("pg_typeof", [value]) = (self.name, &mut args.args[..]) {
            *value = ColumnarValue::Scalar((self.catalog.session.type_oid)(&value.data_type()).into());
        }

        let is_constant = args.args.iter().all(|argument| matches!(argument, ColumnarValue::Scalar(_)));
        let row_count = if is_constant { 1 } else { args.number_rows };
        let mut columns = Vec::new();
        for argument in &args.args {
            columns.push(cast(&argument.to_array(row_count)?, &DataType::Utf8View)?.as_string_view().clone());
        }

        let evaluate = |row: usize| {
            if columns.first().is_some_and(|column| column.is_null(row)) {
                return Ok(None);
            }
            let arguments =
                columns.iter().map(|column| if column.is_null(row) { "" } else { column.value(row) });
            (self.kernel)(&Call { name: self.name, catalog: &self.catalog, arguments: arguments.collect() })
        };
        let results = typed_array((0..row_count).map(evaluate).collect::<Result<_>>()?, self.type_name)?;
        if is_constant {
            ScalarValue::try_from_array(&results, 0).map(ColumnarValue::Scalar)
        } else {
            Ok(ColumnarValue::Array(results))
        }
    }
}
