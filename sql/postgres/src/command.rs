//! Classifies a statement as a query for the SQL engine or as a command that the session runs itself.

use crate::copy::CopyOut;
use crate::error::{Error, Result, sqlstate};
use crate::lexer::{Tokens, tokens, unquote};
use crate::parameters::parse_type_list;

/// A statement with more tokens is not a session command.
const MAX_COMMAND_TOKENS: usize = 64;
const ALL_SETTINGS: &str =
    "SELECT name, setting, short_desc AS description FROM pg_settings ORDER BY lower(name)";

/// A classified statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Command {
    Empty,
    Query(String),
    Copy(CopyOut),
    Declare(CursorDeclaration),
    /// `FETCH`, or `MOVE`, which skips the rows.
    Fetch {
        cursor: String,
        count: usize,
        is_move: bool,
    },
    Close(String),
    Prepare {
        name: String,
        parameter_oids: Vec<u32>,
        query: String,
    },
    Execute {
        name: String,
        /// The list of expressions for the parameters.
        arguments: Option<String>,
    },
    Show(String),
    /// `SET`, or `RESET` if there is no value.
    Set {
        name: String,
        value: Option<String>,
        is_local: bool,
        tag: &'static str,
    },
    ResetAll,
    Begin,
    Commit,
    Rollback,
    /// `SAVEPOINT` or `RELEASE`, with its command tag.
    Savepoint(&'static str),
    RollbackToSavepoint,
    /// Deallocates the named statement, or all statements.
    Deallocate(Option<String>),
    CloseAll,
    DiscardAll,
    /// A command that has no effect on a read-only server, with its command tag.
    Ignored(&'static str),
}

/// A `DECLARE` statement.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct CursorDeclaration {
    pub(crate) name: String,
    pub(crate) query: String,
    pub(crate) is_binary: bool,
    /// Whether the cursor outlives its transaction.
    pub(crate) is_held: bool,
}

impl Command {
    /// Classifies a single statement.
    pub(crate) fn parse(text: &str) -> Result<Self> {
        let original: Vec<&str> = tokens(text).take(MAX_COMMAND_TOKENS + 1).collect();
        let lowercase: Vec<String> = original.iter().map(|token| token.to_ascii_lowercase()).collect();
        let words: Vec<&str> = lowercase.iter().map(String::as_str).collect();
        let last = || original.last().map(|token| unquote(token));
        let mut rest = tokens(text);
        rest.next();
        Ok(match words.as_slice() {
            [] => Self::Empty,
            ["copy", ..] => Self::Copy(CopyOut::parse(rest)?),
            ["declare", ..] => Self::Declare(parse_declare(rest)?),
            ["prepare", ..] => parse_prepare(rest)?,
            ["execute", _, ..] => parse_execute(rest)?,
            _ if words.len() > MAX_COMMAND_TOKENS => Self::Query(text.to_owned()),
            [verb @ ("fetch" | "move"), direction @ .., _] => Self::Fetch {
                cursor: last().unwrap_or_default(),
                count: parse_direction(direction)?,
                is_move: *verb == "move",
            },
            ["begin", ..] | ["start", "transaction", ..] => Self::Begin,
            ["commit" | "end"] | ["commit" | "end", "work" | "transaction"] => Self::Commit,
            ["rollback" | "abort"] | ["rollback" | "abort", "work" | "transaction"] => Self::Rollback,
            ["rollback", "to", _, ..] | ["rollback", _, "to", _, ..] => Self::RollbackToSavepoint,
            ["savepoint", _] => Self::Savepoint("SAVEPOINT"),
            ["release", _] | ["release", "savepoint", _] => Self::Savepoint("RELEASE"),
            ["deallocate", "all"] | ["deallocate", "prepare", "all"] => Self::Deallocate(None),
            ["deallocate", _] | ["deallocate", "prepare", _] => Self::Deallocate(last()),
            ["close", "all"] => Self::CloseAll,
            ["close", _] => Self::Close(last().unwrap_or_default()),
            ["discard", "all"] => Self::DiscardAll,
            ["discard", "plans" | "sequences" | "temp" | "temporary"] => Self::Ignored("DISCARD"),
            ["unlisten", _] => Self::Ignored("UNLISTEN"),
            ["show", "all"] => Self::Query(ALL_SETTINGS.to_owned()),
            ["show", name @ ..] => Self::Show(setting_name(name)),
            ["reset", "all"] => Self::ResetAll,
            ["reset", name @ ..] => {
                Self::Set { name: setting_name(name), value: None, is_local: false, tag: "RESET" }
            }
            ["set", "transaction", ..] | ["set", "session", "characteristics", ..] => Self::Ignored("SET"),
            ["set", "session", rest @ ..] => parse_set(rest, &original[2..], false)?,
            ["set", "local", rest @ ..] => parse_set(rest, &original[2..], true)?,
            ["set", rest @ ..] => parse_set(rest, &original[1..], false)?,
            _ => Self::Query(text.to_owned()),
        })
    }

    pub(crate) fn is_allowed_in_failed_transaction(&self) -> bool {
        matches!(self, Self::Empty | Self::Commit | Self::Rollback | Self::RollbackToSavepoint)
    }
}

/// Parses `NAME [BINARY] [NO SCROLL] CURSOR [WITH HOLD] FOR QUERY`.
fn parse_declare(mut tokens: Tokens<'_>) -> Result<CursorDeclaration> {
    let name = tokens.next().map(unquote).unwrap_or_default();
    let mut cursor = CursorDeclaration { name, ..CursorDeclaration::default() };
    loop {
        match tokens.next().unwrap_or_default().to_ascii_lowercase().as_str() {
            "binary" => cursor.is_binary = true,
            "with" => cursor.is_held = true,
            "asensitive" | "insensitive" | "no" | "scroll" | "cursor" | "without" | "hold" => {}
            "for" => return Ok(CursorDeclaration { query: tokens.rest().to_owned(), ..cursor }),
            _ => return Err(Error::new(sqlstate::SYNTAX_ERROR, "expected DECLARE NAME CURSOR FOR QUERY")),
        }
    }
}

/// Returns the number of rows for the direction of `FETCH` or `MOVE`.
fn parse_direction(words: &[&str]) -> Result<usize> {
    let words = words.strip_suffix(&["from"]).or_else(|| words.strip_suffix(&["in"])).unwrap_or(words);
    let count = match words {
        [] | ["next" | "forward"] => Some(1),
        ["all"] | ["forward", "all"] => Some(usize::MAX),
        [count] | ["forward", count] => count.parse().ok().filter(|count| *count > 0),
        _ => None,
    };
    count.ok_or_else(|| {
        let message = "cursor can only scan forward; use NEXT, ALL or a positive number of rows";
        Error::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
    })
}

fn parse_prepare(mut tokens: Tokens<'_>) -> Result<Command> {
    let name = tokens.next().map(unquote).unwrap_or_default();
    let parameter_oids = tokens.parenthesized().map(parse_type_list).unwrap_or_default();
    if !tokens.accept("as") {
        return Err(Error::new(sqlstate::SYNTAX_ERROR, "expected PREPARE NAME [(TYPES)] AS QUERY"));
    }
    Ok(Command::Prepare { name, parameter_oids, query: tokens.rest().to_owned() })
}

fn parse_execute(mut tokens: Tokens<'_>) -> Result<Command> {
    let name = tokens.next().map(unquote).unwrap_or_default();
    let arguments = tokens.parenthesized().map(str::to_owned);
    if tokens.next().is_some() {
        return Err(Error::new(sqlstate::SYNTAX_ERROR, "expected EXECUTE NAME [(ARGUMENTS)]"));
    }
    Ok(Command::Execute { name, arguments })
}

fn setting_name(words: &[&str]) -> String {
    match words {
        ["transaction", "isolation", "level"] => "transaction_isolation".to_owned(),
        ["names"] => "client_encoding".to_owned(),
        ["schema"] => "search_path".to_owned(),
        _ => words.iter().map(|word| unquote(word)).collect(),
    }
}

/// Parses `NAME = VALUE`, `NAME TO VALUE` or `TIME ZONE VALUE`. `words` is `original` in lowercase.
fn parse_set(words: &[&str], original: &[&str], is_local: bool) -> Result<Command> {
    let (name_end, value_start) = match words.iter().position(|word| matches!(*word, "=" | "to")) {
        _ if words.starts_with(&["time", "zone"]) => (2, 2),
        Some(separator) => (separator, separator + 1),
        None if matches!(words, ["names" | "schema", _]) => (1, 1),
        None => (0, words.len()),
    };
    let value = match &words[value_start..] {
        [] => return Err(Error::new(sqlstate::SYNTAX_ERROR, "expected SET NAME = VALUE")),
        ["default" | "local"] => None,
        // An interval is east of UTC, and the offset in the name of a time zone is west.
        ["interval", offset, ..] => Some(match unquote(offset).trim_start_matches('+') {
            west if west.starts_with('-') => format!("UTC{}", west.replacen('-', "+", 1)),
            east => format!("UTC-{east}"),
        }),
        _ => Some(original[value_start..].iter().map(|token| unquote(token)).collect::<String>()),
    };
    Ok(Command::Set { name: setting_name(&words[..name_end]), value, is_local, tag: "SET" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classifies_statements() {
        let set = |name: &str, value: Option<&str>, is_local: bool| Command::Set {
            name: name.to_owned(),
            value: value.map(str::to_owned),
            is_local,
            tag: "SET",
        };
        for (text, expected) in [
            ("SET tricord.pushdown TO OFF", set("tricord.pushdown", Some("off"), false)),
            ("set local application_name = 'It''s'", set("application_name", Some("It's"), true)),
            ("SET SESSION TIME ZONE DEFAULT", set("timezone", None, false)),
            ("SHOW TRANSACTION ISOLATION LEVEL", Command::Show("transaction_isolation".to_owned())),
            ("DEALLOCATE \"S_1\"", Command::Deallocate(Some("S_1".to_owned()))),
            ("/* a */ BEGIN READ ONLY", Command::Begin),
            ("ROLLBACK TO SAVEPOINT a", Command::RollbackToSavepoint),
            ("SET TIME ZONE INTERVAL '+09:00' HOUR TO MINUTE", set("timezone", Some("UTC-09:00"), false)),
            ("MOVE FORWARD 5 IN \"C\"", Command::Fetch { cursor: "C".to_owned(), count: 5, is_move: true }),
        ] {
            assert_eq!(Command::parse(text).unwrap(), expected, "{text}");
        }
        assert_eq!(Command::parse("SET a").unwrap_err().code, sqlstate::SYNTAX_ERROR);
    }
}
