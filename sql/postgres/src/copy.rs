//! `COPY … TO STDOUT`: its options, and the text, CSV and binary formats of its rows.

use bytes::{BufMut, BytesMut};
use pgwire::messages::copy::{CopyData, CopyDone, CopyOutResponse};
use pgwire::messages::data::DataRow;

use crate::cancel::CancelReceiver;
use crate::cursor::{Cursor, row_fields};
use crate::error::{Error, Result, sqlstate};
use crate::lexer::{Tokens, unquote};
use crate::transport::Transport;

/// The signature of the binary format, no flags and no header extension.
const BINARY_HEADER: &[u8] = b"PGCOPY\n\xff\r\n\0\0\0\0\0\0\0\0\0";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum CopyFormat {
    #[default]
    Text,
    Csv,
    Binary,
}

/// A `COPY` statement. An option that is `None` has the default of the format.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct CopyOut {
    pub(crate) query: String,
    format: CopyFormat,
    has_header: bool,
    delimiter: Option<u8>,
    null: Option<String>,
    quote: Option<u8>,
    escape: Option<u8>,
    /// The columns of `FORCE_QUOTE`, or `*`.
    quoted_columns: Vec<String>,
}

impl CopyOut {
    /// Parses the rest of a statement after `COPY`.
    pub(crate) fn parse(mut tokens: Tokens<'_>) -> Result<Self> {
        let query = match tokens.parenthesized() {
            Some(query) => query.to_owned(),
            None => {
                let mut table = tokens.next().unwrap_or_default().to_owned();
                while tokens.accept(".") {
                    table.extend([".", tokens.next().unwrap_or_default()]);
                }
                format!("SELECT {}\nFROM {table}", tokens.parenthesized().unwrap_or("*"))
            }
        };
        if !(tokens.accept("to") && tokens.accept("stdout")) {
            let message = "SQL is read-only and cannot access files: only COPY … TO STDOUT is supported";
            return Err(Error::new(sqlstate::READ_ONLY_SQL_TRANSACTION, message));
        }

        let mut copy = Self { query, ..Self::default() };
        while let Some(token) = tokens.next() {
            copy.parse_option(&unquote(token), &mut tokens)?;
        }
        copy.check_options()?;
        Ok(copy)
    }

    /// Parses one option. The old syntax differs from the new one mostly in its punctuation, which is skipped.
    fn parse_option(&mut self, name: &str, tokens: &mut Tokens<'_>) -> Result<()> {
        let mut value = || {
            tokens.accept("as");
            tokens.next().map(unquote).ok_or_else(|| invalid(format!("the COPY option {name} needs a value")))
        };
        let character = |text: String| match text.as_bytes() {
            [byte] if !b"\r\n".contains(byte) => Ok(Some(*byte)),
            _ => Err(invalid(format!(
                "the COPY {name} must be a single one-byte character, and not a newline"
            ))),
        };
        match name {
            "with" | "(" | ")" | "," => {}
            "format" => self.format = parse_format(&value()?)?,
            "csv" | "binary" => self.format = parse_format(name)?,
            "delimiter" => self.delimiter = character(value()?)?,
            "quote" => self.quote = character(value()?)?,
            "escape" => self.escape = character(value()?)?,
            "null" => self.null = Some(value()?),
            "encoding" => {
                if !value()?.replace('-', "").eq_ignore_ascii_case("utf8") {
                    return Err(invalid("the only COPY encoding is UTF8"));
                }
            }
            "header" => {
                let word = tokens.clone().next().map(unquote).unwrap_or_default().to_ascii_lowercase();
                self.has_header = !matches!(word.as_str(), "false" | "off" | "0");
                if !self.has_header || matches!(word.as_str(), "true" | "on" | "1") {
                    tokens.next();
                }
            }
            "force" | "force_quote" => {
                tokens.accept("quote");
                tokens.accept("(");
                self.quoted_columns.extend(tokens.next().map(unquote));
                while self.quoted_columns != ["*"] && tokens.accept(",") {
                    self.quoted_columns.extend(tokens.next().map(unquote));
                }
            }
            _ => return Err(Error::new(sqlstate::SYNTAX_ERROR, format!("unknown COPY option {name:?}"))),
        }
        Ok(())
    }

    fn check_options(&self) -> Result<()> {
        let has_csv_options =
            self.quote.is_some() || self.escape.is_some() || !self.quoted_columns.is_empty();
        let has_text_options = self.has_header || self.delimiter.is_some() || self.null.is_some();
        let is_escape_letter = matches!(self.delimiter(), b'\\' | b'.' | b'a'..=b'z' | b'0'..=b'9');
        let reason = match self.format {
            CopyFormat::Text | CopyFormat::Binary if has_csv_options => {
                "QUOTE, ESCAPE and FORCE_QUOTE require CSV"
            }
            CopyFormat::Binary if has_text_options => "HEADER, DELIMITER and NULL require text or CSV",
            CopyFormat::Text if is_escape_letter => {
                "the delimiter cannot be a character of an escape sequence"
            }
            CopyFormat::Csv if self.delimiter() == self.quote() => "the delimiter and the quote must differ",
            _ if self.null().contains(&self.delimiter()) => "the text for NULL cannot contain the delimiter",
            _ => return Ok(()),
        };
        Err(invalid(format!("invalid COPY options: {reason}")))
    }

    pub(crate) fn is_binary(&self) -> bool {
        self.format == CopyFormat::Binary
    }

    fn delimiter(&self) -> u8 {
        self.delimiter.unwrap_or(if self.format == CopyFormat::Csv { b',' } else { b'\t' })
    }

    fn quote(&self) -> u8 {
        self.quote.unwrap_or(b'"')
    }

    fn null(&self) -> &[u8] {
        self.null.as_deref().unwrap_or(if self.format == CopyFormat::Csv { "" } else { "\\N" }).as_bytes()
    }

    /// Sends all rows of a cursor, and returns their number.
    pub(crate) async fn send(
        &self,
        mut cursor: Cursor,
        transport: &mut Transport,
        cancel: &mut CancelReceiver,
    ) -> Result<usize> {
        let names: Vec<String> = cursor.columns().iter().map(|column| column.name.clone()).collect();
        if let Some(unknown) = self.quoted_columns.iter().find(|name| *name != "*" && !names.contains(name)) {
            return Err(invalid(format!("the FORCE_QUOTE column {unknown:?} is not in the result")));
        }
        let is_quoted =
            |name: &String| self.quoted_columns.iter().any(|quoted| quoted == "*" || quoted == name);
        let quoted: Vec<bool> = names.iter().map(is_quoted).collect();
        let formats = vec![i16::from(self.is_binary()); names.len()];
        transport.send(CopyOutResponse::new(i8::from(self.is_binary()), names.len() as i16, formats))?;

        // Clients expect the binary header in the same message as the first row.
        let mut pending = BytesMut::new();
        if self.is_binary() {
            pending.put_slice(BINARY_HEADER);
        } else if self.has_header {
            self.write_line(names.iter().map(|name| Some(name.as_bytes())), &[], &mut pending);
            transport.send(CopyData::new(pending.split().freeze()))?;
        }

        let send_row = |row: DataRow, transport: &mut Transport| {
            if self.is_binary() {
                pending.put_i16(row.field_count);
                pending.put_slice(&row.data);
            } else {
                self.write_line(row_fields(&row), &quoted, &mut pending);
            }
            transport.send(CopyData::new(pending.split().freeze()))
        };
        let count = cursor.fetch(usize::MAX, transport, cancel, send_row).await?;

        if self.is_binary() {
            pending.put_i16(-1);
            transport.send(CopyData::new(pending.freeze()))?;
        }
        transport.send(CopyDone::new())?;
        Ok(count)
    }

    fn write_line<'a>(
        &self,
        fields: impl Iterator<Item = Option<&'a [u8]>>,
        quoted: &[bool],
        out: &mut BytesMut,
    ) {
        for (index, field) in fields.enumerate() {
            if index > 0 {
                out.put_u8(self.delimiter());
            }
            match field {
                None => out.put_slice(self.null()),
                Some(text) if self.format == CopyFormat::Text => self.write_escaped(text, out),
                Some(text) => self.write_csv(text, quoted.get(index) == Some(&true), out),
            }
        }
        out.put_u8(b'\n');
    }

    fn write_escaped(&self, text: &[u8], out: &mut BytesMut) {
        let delimiter = self.delimiter();
        for &byte in text {
            match byte {
                8..=13 => out.put_slice(&[b'\\', b"btnvfr"[usize::from(byte - 8)]]),
                _ if byte == b'\\' || byte == delimiter => out.put_slice(&[b'\\', byte]),
                _ => out.put_u8(byte),
            }
        }
    }

    fn write_csv(&self, text: &[u8], is_always_quoted: bool, out: &mut BytesMut) {
        let quote = self.quote();
        let special = [quote, self.delimiter(), b'\n', b'\r'];
        // A line with only `\.` would end the data.
        let is_ambiguous =
            text == self.null() || text == b"\\." || text.iter().any(|byte| special.contains(byte));
        if !is_always_quoted && !is_ambiguous {
            return out.put_slice(text);
        }

        let escape = self.escape.unwrap_or(quote);
        out.put_u8(quote);
        for &byte in text {
            if byte == quote || byte == escape {
                out.put_u8(escape);
            }
            out.put_u8(byte);
        }
        out.put_u8(quote);
    }
}

fn parse_format(name: &str) -> Result<CopyFormat> {
    match name {
        "text" => Ok(CopyFormat::Text),
        "csv" => Ok(CopyFormat::Csv),
        "binary" => Ok(CopyFormat::Binary),
        _ => Err(invalid(format!("unknown COPY format {name:?}; use text, csv or binary"))),
    }
}

fn invalid(message: impl Into<String>) -> Error {
    Error::new(sqlstate::INVALID_PARAMETER_VALUE, message)
}
