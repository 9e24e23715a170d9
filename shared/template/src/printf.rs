//! The format string interpreter of `printf`. As in Go, format errors appear in the output.

use crate::budget::TextBuilder;
use crate::print;
use crate::scalar::FormatFlags;
use crate::text::to_str_lossy;
use crate::value::Value;

/// The largest width or precision that Go accepts.
const MAX_WIDTH: usize = 1_000_000;

pub(crate) fn printf(out: TextBuilder, format: &[u8], args: &[Value<'_>]) -> Result<Vec<u8>, String> {
    let format = to_str_lossy(format);
    let mut printer =
        PrintfState { out, args, next_arg: 0, rest: &format, is_reordered: false, is_index_valid: true };
    printer.run()?;
    Ok(printer.out.into_bytes())
}

struct PrintfState<'p> {
    out: TextBuilder,
    args: &'p [Value<'p>],
    next_arg: usize,
    rest: &'p str,
    /// Whether the format has an explicit argument index, such as `%[2]d`. If so, unused arguments are not
    /// reported.
    is_reordered: bool,
    is_index_valid: bool,
}

impl PrintfState<'_> {
    fn run(&mut self) -> Result<(), String> {
        while let Some(offset) = self.rest.find('%') {
            self.out.push(&self.rest.as_bytes()[..offset])?;
            self.rest = &self.rest[offset + 1..];
            self.is_index_valid = true;
            let flags = self.parse_flags()?;
            let Some(verb) = self.rest.chars().next() else {
                self.out.push(b"%!(NOVERB)")?;
                break;
            };
            self.rest = &self.rest[verb.len_utf8()..];
            self.write_verb(verb, flags)?;
        }
        self.out.push(self.rest.as_bytes())?;
        if self.is_reordered || self.next_arg >= self.args.len() {
            return Ok(());
        }
        self.out.push(b"%!(EXTRA ")?;
        for (index, value) in self.args[self.next_arg..].iter().enumerate() {
            if index > 0 {
                self.out.push(b", ")?;
            }
            if !value.is_nil() {
                self.out.push(value.type_name().as_bytes())?;
                self.out.push(b"=")?;
            }
            print::write_default(&mut self.out, value)?;
        }
        self.out.push(b")")
    }

    fn write_verb(&mut self, verb: char, mut flags: FormatFlags) -> Result<(), String> {
        if verb == '%' {
            return self.out.push(b"%");
        }
        if !self.is_index_valid {
            return self.out.push(format!("%!{verb}(BADINDEX)").as_bytes());
        }
        let Some(value) = self.args.get(self.next_arg) else {
            return self.out.push(format!("%!{verb}(MISSING)").as_bytes());
        };
        self.next_arg += 1;
        if verb == 'v' {
            // With `%v`, `#` and `+` select a more detailed format instead of a prefix or sign.
            flags.go_syntax = std::mem::take(&mut flags.sharp);
            flags.field_names = std::mem::take(&mut flags.plus);
        }
        print::write_with_verb(&mut self.out, value, verb, flags)
    }

    fn eat(&mut self, expected: char) -> bool {
        let rest = self.rest.strip_prefix(expected);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    fn parse_flags(&mut self) -> Result<FormatFlags, String> {
        let mut flags = FormatFlags::default();
        while let Some(flag) = self.rest.chars().next() {
            match flag {
                '#' => flags.sharp = true,
                '0' => flags.zero = true,
                '+' => flags.plus = true,
                '-' => flags.minus = true,
                ' ' => flags.space = true,
                _ => break,
            }
            self.rest = &self.rest[1..];
        }
        let mut after_index = self.parse_arg_index();
        if self.eat('*') {
            match self.take_int_argument() {
                Some(width) => {
                    flags.minus |= width < 0;
                    flags.width = usize::try_from(width.unsigned_abs()).ok();
                }
                None => self.out.push(b"%!(BADWIDTH)")?,
            }
            after_index = false;
        } else {
            flags.width = self.parse_number();
            self.is_index_valid &= !(after_index && flags.width.is_some());
        }
        if self.eat('.') {
            self.is_index_valid &= !after_index;
            after_index = self.parse_arg_index();
            if self.eat('*') {
                flags.precision = self.take_int_argument().and_then(|precision| precision.try_into().ok());
                if flags.precision.is_none() {
                    self.out.push(b"%!(BADPREC)")?;
                }
                after_index = false;
            } else {
                flags.precision = Some(self.parse_number().unwrap_or_default());
            }
        }
        if !after_index {
            self.parse_arg_index();
        }
        flags.zero &= !flags.minus;
        Ok(flags)
    }

    /// Parses a width or precision. If it is too large, the rest of the format is discarded, as in Go.
    fn parse_number(&mut self) -> Option<usize> {
        let length = self.rest.bytes().take_while(u8::is_ascii_digit).count();
        let (digits, rest) = self.rest.split_at(length);
        if digits.is_empty() {
            return None;
        }
        let number = digits.parse().ok().filter(|&number| number <= MAX_WIDTH);
        self.rest = if number.is_some() { rest } else { "" };
        number
    }

    fn take_int_argument(&mut self) -> Option<i64> {
        let number = self.args.get(self.next_arg)?.as_int();
        self.next_arg += 1;
        number.filter(|number| number.unsigned_abs() <= MAX_WIDTH as u64)
    }

    /// Parses an explicit argument index such as `[2]`. Returns whether a valid index was present.
    fn parse_arg_index(&mut self) -> bool {
        let Some(inner) = self.rest.strip_prefix('[') else { return false };
        self.is_reordered = true;
        let Some((digits, rest)) = inner.split_once(']') else {
            self.is_index_valid = false;
            self.rest = inner;
            return false;
        };
        self.rest = rest;
        match digits.parse::<usize>() {
            Ok(index) if (1..=self.args.len()).contains(&index) => {
                self.next_arg = index - 1;
                true
            }
            _ => {
                self.is_index_valid = false;
                false
            }
        }
    }
}
