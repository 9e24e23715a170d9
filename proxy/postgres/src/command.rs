//! Classifies a statement as a query for the SQL engine or as a command that the session runs itself.

use crate::catalog;
use crate::error::{Error, Result, sqlstate};
use crate::lexer::{tokens, unquote};

/// A statement with more tokens is not a session command.
const MAX_COMMAND_TOKENS: usize = 64;

/// A classified statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Command {
    Empty,
    Query(String),
    /// The replacement for a client's catalog query. It ignores the original's parameters.
    Catalog(String),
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

impl Command {
    /// Classifies a single statement.
    pub(crate) fn parse(text: &str) -> Result<Self> {
        let original: Vec<&str> = tokens(text).take(MAX_COMMAND_TOKENS + 1).collect();
        let lowercase: Vec<String> = original.iter().map(|token| token.to_ascii_lowercase()).collect();
        let words: Vec<&str> = lowercase.iter().map(String::as_str).collect();
        let last = || original.last().map(|token| unquote(token));
        Ok(match words.as_slice() {
            [] => Self::Empty,
            _ if words.len() > MAX_COMMAND_TOKENS => Self::query(text),
            ["begin", ..] | ["start", "transaction", ..] => Self::Begin,
            ["commit" | "end"] | ["commit" | "end", "work" | "transaction"] => Self::Commit,
            ["rollback" | "abort"] | ["rollback" | "abort", "work" | "transaction"] => Self::Rollback,
            ["rollback", "to", _, ..] | ["rollback", _, "to", _, ..] => Self::RollbackToSavepoint,
            ["savepoint", _] => Self::Savepoint("SAVEPOINT"),
            ["release", _] | ["release", "savepoint", _] => Self::Savepoint("RELEASE"),
            ["deallocate", "all"] | ["deallocate", "prepare", "all"] => Self::Deallocate(None),
            ["deallocate", _] | ["deallocate", "prepare", _] => Self::Deallocate(last()),
            ["close", "all"] => Self::CloseAll,
            ["discard", "all"] => Self::DiscardAll,
            ["discard", "plans" | "sequences" | "temp" | "temporary"] => Self::Ignored("DISCARD"),
            ["unlisten", _] => Self::Ignored("UNLISTEN"),
            ["show", name @ ..] => Self::Show(setting_name(name)),
            ["reset", "all"] => Self::ResetAll,
            ["reset", name @ ..] => {
                Self::Set { name: setting_name(name), value: None, is_local: false, tag: "RESET" }
            }
            ["set", "transaction", ..] | ["set", "session", "characteristics", ..] => Self::Ignored("SET"),
            ["set", "session", rest @ ..] => parse_set(rest, &original[2..], false)?,
            ["set", "local", rest @ ..] => parse_set(rest, &original[2..], true)?,
            ["set", rest @ ..] => parse_set(rest, &original[1..], false)?,
            _ => Self::query(text),
        })
    }

    fn query(text: &str) -> Self {
        catalog::replacement(text).map_or_else(|| Self::Query(text.to_owned()), Self::Catalog)
    }

    pub(crate) fn is_allowed_in_failed_transaction(&self) -> bool {
        matches!(self, Self::Empty | Self::Commit | Self::Rollback | Self::RollbackToSavepoint)
    }
}

fn setting_name(words: &[&str]) -> String {
    match words {
        ["transaction", "isolation", "level"] => "transaction_isolation".to_owned(),
        _ => words.iter().map(|word| unquote(word)).collect(),
    }
}

/// Parses `NAME = VALUE`, `NAME TO VALUE` or `TIME ZONE VALUE`. `words` is `original` in lowercase.
fn parse_set(words: &[&str], original: &[&str], is_local: bool) -> Result<Command> {
    let (name_end, value_start) = match words.iter().position(|word| matches!(*word, "=" | "to")) {
        Some(separator) => (separator, separator + 1),
        None if words.starts_with(&["time", "zone"]) => (2, 2),
        None => (0, words.len()),
    };
    let value = match &words[value_start..] {
        [] => return Err(Error::new(sqlstate::SYNTAX_ERROR, "expected SET NAME = VALUE")),
        ["default"] => None,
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
        let mentions_catalog = "SELECT line FROM logs WHERE line = 'FROM pg_extension'";
        for (text, expected) in [
            ("SET tricord.pushdown TO OFF", set("tricord.pushdown", Some("off"), false)),
            ("set local application_name = 'It''s'", set("application_name", Some("It's"), true)),
            ("SET SESSION TIME ZONE DEFAULT", set("timezone", None, false)),
            ("SHOW TRANSACTION ISOLATION LEVEL", Command::Show("transaction_isolation".to_owned())),
            ("DEALLOCATE \"S_1\"", Command::Deallocate(Some("S_1".to_owned()))),
            ("/* a */ BEGIN READ ONLY", Command::Begin),
            ("ROLLBACK TO SAVEPOINT a", Command::RollbackToSavepoint),
            (mentions_catalog, Command::Query(mentions_catalog.to_owned())),
        ] {
            assert_eq!(Command::parse(text).unwrap(), expected, "{text}");
        }
        assert_eq!(Command::parse("SET a").unwrap_err().code, sqlstate::SYNTAX_ERROR);
    }
}
