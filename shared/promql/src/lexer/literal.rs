//! Lexes string, number and duration literals, and validates escape sequences.

use tricord_model::text::quote;

use super::{LexResult, Lexer, TokenKind, is_alphanumeric};

impl Lexer<'_> {
    pub(super) fn lex_raw_string(&mut self) -> LexResult {
        match self.input[self.pos..].find('`') {
            Some(len) => {
                self.pos += len + 1;
                self.emit(TokenKind::String);
                Ok(())
            }
            None => Err("unterminated raw string".into()),
        }
    }

    pub(super) fn lex_string(&mut self, quote: char) -> LexResult {
        loop {
            match self.next() {
                None | Some('\n') => return Err("unterminated quoted string".into()),
                Some('\\') => self.scan_escape(quote)?,
                Some(c) if c == quote => break,
                Some(_) => {}
            }
        }
        self.emit(TokenKind::String);
        Ok(())
    }

    fn scan_escape(&mut self, quote: char) -> LexResult {
        let unterminated = || "escape sequence not terminated".to_owned();
        let first = self.next().ok_or_else(unterminated)?;
        let (digits, base, max, mut next) = match first {
            'a' | 'b' | 'f' | 'n' | 'r' | 't' | 'v' | '\\' => return Ok(()),
            c if c == quote => return Ok(()),
            '0'..='7' => (3, 8, 255, Some(first)),
            'x' => (2, 16, 255, self.next()),
            'u' => (4, 16, 0x10_ffff, self.next()),
            'U' => (8, 16, 0x10_ffff, self.next()),
            c => return Err(format!("unknown escape sequence {}", format_code_point(c))),
        };
        let mut value = 0u64;
        for remaining in (0..digits).rev() {
            let c = next.ok_or_else(unterminated)?;
            let digit = c
                .to_digit(base)
                .ok_or_else(|| format!("illegal character {} in escape sequence", format_code_point(c)))?;
            value = value * u64::from(base) + u64::from(digit);
            if remaining > 0 {
                next = self.next();
            }
        }
        if value > max || (0xd800..0xe000).contains(&value) {
            return Err("escape sequence is an invalid Unicode code point".into());
        }
        Ok(())
    }

    pub(super) fn lex_number_or_duration(&mut self) -> LexResult {
        self.pos = self.start;
        if self.scan_number() {
            self.emit(TokenKind::Number);
            return Ok(());
        }
        if self.accept_rest_of_duration() {
            self.emit(TokenKind::Duration);
            return Ok(());
        }
        Err(format!("bad number or duration syntax: {}", quote(&self.input[self.start..self.pos])))
    }

    /// Consumes the longest prefix that looks like a number and returns whether it is a complete token. The
    /// parser validates the number when it converts it.
    fn scan_number(&mut self) -> bool {
        let mut digits = "0123456789";
        if self.accept("0") && self.accept("xX") {
            self.accept("_");
            digits = "0123456789abcdefABCDEF";
        }
        let hex = digits.len() > 10;
        self.accept(".");
        self.accept(digits);
        let (mut seen_dot, mut seen_exponent) = (false, false);
        while self.peek_is(|c| digits.contains(c) || "._eE".contains(c)) {
            if (seen_dot && self.peek_is(|c| c == '.'))
                || (seen_exponent && self.peek_is(|c| c == 'e' || c == 'E'))
            {
                self.pos += 1;
                return false;
            }
            if self.accept(".") {
                seen_dot = true;
                if self.accept("_.") || hex {
                    return false;
                }
            } else if !hex && self.accept("eE") {
                seen_exponent = true;
                self.accept("+-");
                if self.accept("._eE") || self.peek().is_none() {
                    return false;
                }
            } else if self.accept("_") {
                if self.accept("._eE") || self.peek().is_none() {
                    return false;
                }
            } else {
                self.take_while(|c| digits.contains(c));
            }
        }
        self.pos > self.start && !self.peek_is(is_alphanumeric)
    }

    fn accept_rest_of_duration(&mut self) -> bool {
        if !self.accept("smhdwy") {
            return false;
        }
        self.accept("s");
        while self.peek_is(|c| c.is_ascii_digit()) {
            self.take_while(|c| c.is_ascii_digit());
            if !self.accept("smhdw") {
                return false;
            }
            self.accept("s");
        }
        if self.peek_is(is_alphanumeric) {
            self.pos += 1;
            return false;
        }
        true
    }
}

fn format_code_point(c: char) -> String {
    format!("U+{:04X} '{c}'", c as u32)
}
