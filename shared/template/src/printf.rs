//! The format string interpreter of `printf`. As in Go, format errors appear in the output.

use crate::budget::TextBuilder;
use crate::print;
use crate::scalar::Flags;
use crate::text::characters;
use crate::value::Value;

/// The largest width or precision that Go accepts.
const MAX_WIDTH: usize = 1_000_000;

pub(crate) fn printf(out: TextBuilder, format: &[u8], args: &[Value<'_>]) -> Result<Vec<u8>, String> {
    let format = characters(format);
    let mut printer = Printer { out, args, next: 0, rest: &format, is_reordered: false, is_good_index: true };
    printer.run()?;
    Ok(printer.out.into_bytes())
}

struct Printer<'p> {
    out: TextBuilder,
    args: &'p [Value<'p>],
    next: usize,
    rest: &'p str,
    /// Whether the format has an explicit argument index, such as `%[2]d`. If so, unused arguments are not
    /// reported.
    is_reordered: bool,
    is_good_index: bool,
}

impl Printer<'_> {
    fn run(&mut self) -> Result<(), String> {
        while let Some(at) = self.rest.find('%') {
            self.out.push(&self.rest.as_bytes()[..at])?;
            self.rest = &self.rest[at + 1..];
            self.is_good_index = true;
            let flags = self.flags()?;
            let Some(verb) = self.rest.chars().next() else {
                self.out.push(b"%!(NOVERB)")?;
                break;
            };
            self.rest = &self.rest[verb.len_utf8()..];
            self.verb(verb, flags)?;
        }
        self.out.push(self.rest.as_bytes())?;
        if self.is_reordered || self.next >= self.args.len() {
            return Ok(());
        }
        self.out.push(b"%!(EXTRA ")?;
        for (index, value) in self.args[self.next..].iter().enumerate() {
            if index > 0 {
                self.out.push(b", ")?;
            }
            if !value.is_nil() {
                self.out.push(value.type_name().as_bytes())?;
                self.out.push(b"=")?;
            }
            print::value(&mut self.out, value)?;
        }
        self.out.push(b")")
    }

    fn verb(&mut self, verb: char, mut flags: Flags) -> Result<(), String> {
        if verb == '%' {
            return self.out.push(b"%");
        }
        if !self.is_good_index {
            return self.out.push(format!("%!{verb}(BADINDEX)").as_bytes());
        }
        let Some(value) = self.args.get(self.next) else {
            return self.out.push(format!("%!{verb}(MISSING)").as_bytes());
        };
        self.next += 1;
        if verb == 'v' {
            // With `%v`, `#` and `+` select a more detailed format instead of a prefix or sign.
            flags.source = std::mem::take(&mut flags.sharp);
            flags.names = std::mem::take(&mut flags.plus);
        }
        print::verb(&mut self.out, value, verb, flags)
    }

    fn eat(&mut self, sign: char) -> bool {
        let rest = self.rest.strip_prefix(sign);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    fn flags(&mut self) -> Result<Flags, String> {
        let mut flags = Flags::default();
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
        let mut after_index = self.index();
        if self.eat('*') {
            match self.number_argument() {
                Some(width) => {
                    flags.minus |= width < 0;
                    flags.width = usize::try_from(width.unsigned_abs()).ok();
                }
                None => self.out.push(b"%!(BADWIDTH)")?,
            }
            after_index = false;
        } else {
            flags.width = self.number();
            self.is_good_index &= !(after_index && flags.width.is_some());
        }
        if self.eat('.') {
            self.is_good_index &= !after_index;
            after_index = self.index();
            if self.eat('*') {
                flags.precision = self.number_argument().and_then(|precision| precision.try_into().ok());
                if flags.precision.is_none() {
                    self.out.push(b"%!(BADPREC)")?;
                }
                after_index = false;
            } else {
                flags.precision = Some(self.number().unwrap_or_default());
            }
        }
        if !after_index {
            self.index();
        }
        flags.zero &= !flags.minus;
        Ok(flags)
    }

    /// Parses a width or precision. If it is too large, the rest of the format is discarded, as in Go.
    fn number(&mut self) -> Option<usize> {
        let length = self.rest.bytes().take_while(u8::is_ascii_digit).count();
        let (digits, rest) = self.rest.split_at(length);
        if digits.is_empty() {
            return None;
        }
        let number = digits.parse().ok().filter(|&number| number <= MAX_WIDTH);
        self.rest = if number.is_some() { rest } else { "" };
        number
    }

    fn number_argument(&mut self) -> Option<i64> {
        let number = self.args.get(self.next)?.as_int();
        self.next += 1;
        number.filter(|number| number.unsigned_abs() <= MAX_WIDTH as u64)
    }

    /// Parses an explicit argument index such as `[2]`. Returns whether a valid index was present.
    fn index(&mut self) -> bool {
        let Some(inner) = self.rest.strip_prefix('[') else { return false };
        self.is_reordered = true;
        let Some((digits, rest)) = inner.split_once(']') else {
            self.is_good_index = false;
            self.rest = inner;
            return false;
        };
        self.rest = rest;
        match digits.parse::<usize>() {
            Ok(index) if (1..=self.args.len()).contains(&index) => {
                self.next = index - 1;
                true
            }
            _ => {
                self.is_good_index = false;
                false
            }
        }
    }
}
