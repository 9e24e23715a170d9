//! PostgreSQL's functions that describe the server and the session.

use std::sync::Arc;

use tricord_proxy_sql::SessionExtension;
use tricord_proxy_sql::datafusion::arrow::array::{AsArray, StringArray};
use tricord_proxy_sql::datafusion::arrow::datatypes::DataType;
use tricord_proxy_sql::datafusion::error::{DataFusionError, Result};
use tricord_proxy_sql::datafusion::logical_expr::{
    ColumnarValue, ScalarFunctionImplementation, Volatility, create_udf,
};
use tricord_proxy_sql::datafusion::prelude::SessionContext;
use tricord_proxy_sql::datafusion::scalar::ScalarValue;

use crate::settings::SessionSettings;
use crate::types::PgType;

/// Clients parse the PostgreSQL version from this text. It matches the parameter `server_version`.
const VERSION: &str = concat!("PostgreSQL 16.0 (Tricord ", env!("CARGO_PKG_VERSION"), ")");

/// The session's state at the start of a query.
pub(crate) struct SessionFunctions {
    pub(crate) user: String,
    pub(crate) database: String,
    pub(crate) settings: SessionSettings,
}

impl SessionExtension for SessionFunctions {
    fn register(&self, session: &SessionContext) -> Result<()> {
        // Stable functions of constants are evaluated during planning, so data nodes do not need them.
        let register = |name: &str, arguments: &[DataType], function: ScalarFunctionImplementation| {
            for name in [name.to_owned(), format!("pg_catalog.{name}")] {
                let (arguments, function) = (arguments.to_vec(), Arc::clone(&function));
                session.register_udf(create_udf(
                    &name,
                    arguments,
                    DataType::Utf8,
                    Volatility::Stable,
                    function,
                ));
            }
        };
        register("version", &[], constant(VERSION));
        register("current_schema", &[], constant("public"));
        for name in ["current_database", "current_catalog"] {
            register(name, &[], constant(&self.database));
        }
        for name in ["current_user", "session_user"] {
            register(name, &[], constant(&self.user));
        }
        let settings = self.settings.clone();
        let current_setting = text_function(move |name| match settings.get(name) {
            Ok(value) => Ok(value.to_owned()),
            Err(error) => Err(DataFusionError::Execution(error.message)),
        });
        register("current_setting", &[DataType::Utf8], current_setting);
        register("quote_ident", &[DataType::Utf8], text_function(|name| Ok(quote_identifier(name))));
        register("pg_type_name", &[DataType::Utf8], text_function(|name| Ok(pg_type_name(name))));
        Ok(())
    }
}

fn constant(value: &str) -> ScalarFunctionImplementation {
    let value = ScalarValue::Utf8(Some(value.to_owned()));
    Arc::new(move |_: &[ColumnarValue]| -> Result<ColumnarValue> { Ok(ColumnarValue::Scalar(value.clone())) })
}

fn text_function(
    function: impl Fn(&str) -> Result<String> + Send + Sync + 'static,
) -> ScalarFunctionImplementation {
    Arc::new(move |arguments: &[ColumnarValue]| -> Result<ColumnarValue> {
        let arrays = ColumnarValue::values_to_arrays(arguments)?;
        let Some(texts) = arrays.first().and_then(|array| array.as_string_opt::<i32>()) else {
            return Err(DataFusionError::Execution("expected a text argument".to_owned()));
        };
        let results =
            texts.iter().map(|text| text.map(&function).transpose()).collect::<Result<StringArray>>()?;
        Ok(match arguments {
            [ColumnarValue::Scalar(_)] => ColumnarValue::Scalar(ScalarValue::try_from_array(&results, 0)?),
            _ => ColumnarValue::Array(Arc::new(results)),
        })
    })
}

fn quote_identifier(name: &str) -> String {
    let is_plain = name.starts_with(|c: char| !c.is_ascii_digit())
        && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_'));
    if is_plain { name.to_owned() } else { format!("\"{}\"", name.replace('"', "\"\"")) }
}

/// Returns PostgreSQL's name for a type that `information_schema.columns` lists under its Arrow name.
fn pg_type_name(arrow_name: &str) -> String {
    /// Arrow's parser is recursive, so longer names are not parsed.
    const MAX_NAME_BYTES: usize = 256;
    let parsed = (arrow_name.len() <= MAX_NAME_BYTES).then(|| arrow_name.parse::<DataType>().ok()).flatten();
    parsed.map_or(PgType::TEXT, |data_type| PgType::from_arrow(&data_type)).name()
}
