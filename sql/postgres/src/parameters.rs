//! Determines the parameter types that are known before a statement is planned.

use crate::error::{Error, Result, sqlstate};
use crate::lexer::tokens;
use crate::types::{BaseType, PgType, is_unspecified};

/// Enough tokens for `::pg_catalog.timestamp(6) with time zone[]`.
const MAX_CAST_TOKENS: usize = 13;

/// Returns the type OID of each parameter, or 0 if only the planner can infer it. A type that the client has
/// not declared is taken from a cast such as `$1::bigint`, which DataFusion does not consider.
pub(crate) fn declared_oids(text: &str, declared: &[u32]) -> Result<Vec<u32>> {
    let (mut oids, mut cursor, mut previous) = (declared.to_vec(), tokens(text), ["", ""]);
    while let Some(token) = cursor.next() {
        let is_in_cast = previous[0].eq_ignore_ascii_case("cast") && previous[1] == "(";
        previous = [previous[1], token];
        let Some(Ok(number @ 1..)) = token.strip_prefix('$').map(str::parse::<usize>) else { continue };
        if number > usize::from(u16::MAX) {
            let message = format!("a statement can have at most {} parameters", u16::MAX);
            return Err(Error::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message));
        }
        oids.resize(oids.len().max(number), 0);
        if is_unspecified(oids[number - 1]) {
            let following: Vec<String> =
                cursor.clone().take(MAX_CAST_TOKENS).map(str::to_ascii_lowercase).collect();
            let following: Vec<&str> = following.iter().map(String::as_str).collect();
            let cast_type = match following.as_slice() {
                [":", ":", name @ ..] => parse_type(name),
                ["as", name @ ..] if is_in_cast => parse_type(name),
                _ => None,
            };
            oids[number - 1] = cast_type.map_or(0, PgType::oid);
        }
    }
    Ok(oids)
}

/// Returns the OIDs of a list of types such as `int, numeric(9, 2)`, with 0 for an unknown type.
pub(crate) fn parse_type_list(text: &str) -> Vec<u32> {
    let words: Vec<String> = tokens(text).map(str::to_ascii_lowercase).collect();
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let mut is_nested = false;
    let types = words.split(|word| {
        is_nested = *word == "(" || (is_nested && *word != ")");
        *word == "," && !is_nested
    });
    types.map(|name| parse_type(name).map_or(0, PgType::oid)).collect()
}

/// Parses the type name at the start of `words`.
fn parse_type(words: &[&str]) -> Option<PgType> {
    let words = words.strip_prefix(&["pg_catalog", "."]).unwrap_or(words);
    let rest = match words.get(1..)? {
        ["precision", rest @ ..] | ["(", _, ")", rest @ ..] | ["(", _, ",", _, ")", rest @ ..] => rest,
        rest => rest,
    };
    let (has_time_zone, rest) = match rest {
        [with @ ("with" | "without"), "time", "zone", rest @ ..] => (*with == "with", rest),
        _ => (false, rest),
    };
    let base = match words[0] {
        "bool" | "boolean" => BaseType::Bool,
        "bytea" => BaseType::Bytea,
        "int2" | "smallint" => BaseType::Int2,
        "int4" | "int" | "integer" => BaseType::Int4,
        "int8" | "bigint" => BaseType::Int8,
        "oid" => BaseType::Oid,
        "float4" | "real" => BaseType::Float4,
        "float8" | "float" | "double" => BaseType::Float8,
        "numeric" | "decimal" => BaseType::Numeric,
        "text" | "varchar" => BaseType::Text,
        "date" => BaseType::Date,
        "time" => BaseType::Time,
        "timestamp" if !has_time_zone => BaseType::Timestamp,
        "timestamp" | "timestamptz" => BaseType::TimestampTz,
        "interval" => BaseType::Interval,
        _ => return None,
    };
    Some(PgType { base, is_array: rest.starts_with(&["[", "]"]) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn casts_provide_undeclared_types() {
        let text =
            "SELECT $1::int, $2::numeric(9, 2)[], CAST($3 AS TIMESTAMP WITH TIME ZONE), '$9', $5 AS date";
        assert_eq!(declared_oids(text, &[20]).unwrap(), [20, 1231, 1184, 0, 0]);
        assert!(declared_oids("SELECT $65536", &[]).is_err());
    }
}
