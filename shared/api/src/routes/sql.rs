//! SQL over HTTP.

crate::endpoint::endpoints! {
    group "sql";

    under ["/api/v1"] {
        /// Run a [SQL query](../query/sql.md)
        QUERY = GET|POST ["/sql"], Read;
    }
}
