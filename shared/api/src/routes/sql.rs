//! SQL over HTTP.

use crate::types::sql::{SqlParams, SqlResult};

crate::endpoint::endpoints! {
    group "sql";

    under ["/api/v1"] {
        /// Run a [SQL query](../query/sql.md)
        QUERY(SqlParams) -> SqlResult = GET|POST ["/sql"], Read;
    }
}
