//! Translates groups, repetitions and literals from Go's syntax to the syntax of `regex-syntax`.

use super::MatcherError;
use super::class::translate_class;
use super::escape::{parse_escape, parse_perl_class, parse_unicode_property};

/// The largest count in `x{n}`.
const MAX_REPEAT: u32 = 1000;

pub(super) type TranslateResult<T> = Result<T, MatcherError>;

/// Returns an error in Go's format: the reason, followed by the offending part of the pattern.
pub(super) fn syntax_error<T>(reason: &str, excerpt: &str) -> TranslateResult<T> {
    Err(MatcherError { message: format!("{reason}: `{excerpt}`") })
}

/// Translates a Go pattern to an equivalent `regex-syntax` pattern.
pub(super) fn translate(pattern: &str) -> TranslateResult<String> {
    let mut translator = PatternTranslator {
        pattern,
        rest: pattern,
        out: String::with_capacity(pattern.len() + 8),
        open_groups: 0,
    };
    translator.run()?;
    Ok(translator.out)
}

/// Appends a literal character, escaping it if necessary.
pub(super) fn push_literal(out: &mut String, c: char) {
    if regex_syntax::is_meta_character(c) {
        out.push('\\');
    }
    out.push(c);
}

struct PatternTranslator<'a> {
    pattern: &'a str,
    rest: &'a str,
    out: String,
    open_groups: usize,
}

/// The kind of the previous token, which determines whether a repetition operator may follow.
#[derive(Clone, Copy, PartialEq)]
enum PreviousToken<'a> {
    /// The start of the pattern, a group or an alternative.
    Start,
    /// An expression that can be repeated.
    Atom,
    /// A repetition operator. Holds the rest of the pattern from that operator on, for error messages.
    Repetition(&'a str),
}

impl<'a> PatternTranslator<'a> {
    fn run(&mut self) -> TranslateResult<()> {
        let mut previous = PreviousToken::Start;
        while let Some(c) = self.rest.chars().next() {
            let current = self.rest;
            let next = &current[c.len_utf8()..];
            previous = match c {
                '(' => self.translate_group(previous)?,
                ')' => {
                    if self.open_groups == 0 {
                        return syntax_error("unexpected )", self.pattern);
                    }
                    self.open_groups -= 1;
                    self.emit(')', next);
                    PreviousToken::Atom
                }
                '|' => {
                    self.emit('|', next);
                    PreviousToken::Start
                }
                '[' => {
                    self.rest = translate_class(current, &mut self.out)?;
                    PreviousToken::Atom
                }
                '*' | '+' | '?' => self.translate_repetition(&current[..1], next, previous)?,
                '{' => match parse_repeat_range(current) {
                    Some((low, high, after)) => {
                        let text = &current[..current.len() - after.len()];
                        let is_invalid_count =
                            low > MAX_REPEAT || high.is_some_and(|high| high > MAX_REPEAT || high < low);
                        let token = self.translate_repetition(text, after, previous)?;
                        if is_invalid_count {
                            return syntax_error("invalid repeat count", text);
                        }
                        token
                    }
                    None => self.emit_literal('{', next),
                },
                '\\' => self.translate_escape(previous)?,
                '^' | '$' | '.' => {
                    self.emit(c, next);
                    PreviousToken::Atom
                }
                _ => self.emit_literal(c, next),
            };
        }
        if self.open_groups > 0 {
            return syntax_error("missing closing )", self.pattern);
        }
        Ok(())
    }

    fn emit(&mut self, c: char, next: &'a str) {
        self.out.push(c);
        self.rest = next;
    }

    fn emit_literal(&mut self, c: char, next: &'a str) -> PreviousToken<'a> {
        push_literal(&mut self.out, c);
        self.rest = next;
        PreviousToken::Atom
    }

    fn translate_repetition(
        &mut self,
        text: &str,
        after: &'a str,
        previous: PreviousToken<'a>,
    ) -> TranslateResult<PreviousToken<'a>> {
        let current = self.rest;
        let lazy = after.strip_prefix('?');
        let after = lazy.unwrap_or(after);
        match previous {
            PreviousToken::Repetition(first) => {
                return syntax_error(
                    "invalid nested repetition operator",
                    &first[..first.len() - after.len()],
                );
            }
            PreviousToken::Start => {
                return syntax_error(
                    "missing argument to repetition operator",
                    &current[..current.len() - after.len()],
                );
            }
            PreviousToken::Atom => {}
        }
        self.out.push_str(text);
        if lazy.is_some() {
            self.out.push('?');
        }
        self.rest = after;
        Ok(PreviousToken::Repetition(current))
    }

    fn translate_escape(&mut self, previous: PreviousToken<'a>) -> TranslateResult<PreviousToken<'a>> {
        let current = self.rest;
        match current.as_bytes().get(1) {
            Some(b'A' | b'z') => {
                self.out.push_str(&current[..2]);
                self.rest = &current[2..];
            }
            Some(b'b' | b'B') => {
                self.out.push_str("(?-u:");
                self.out.push_str(&current[..2]);
                self.out.push(')');
                self.rest = &current[2..];
            }
            Some(b'C') => return syntax_error("invalid escape sequence", "\\C"),
            Some(b'Q') => {
                let (text, after) = current[2..].split_once("\\E").unwrap_or((&current[2..], ""));
                text.chars().for_each(|c| push_literal(&mut self.out, c));
                self.rest = after;
                // After an empty `\Q\E`, a repetition applies to the preceding token.
                return Ok(if text.is_empty() { previous } else { PreviousToken::Atom });
            }
            _ => {
                if let Some((text, after)) =
                    parse_unicode_property(current)?.or_else(|| parse_perl_class(current))
                {
                    self.out.push_str(&text);
                    self.rest = after;
                } else {
                    let (c, after) = parse_escape(current)?;
                    push_literal(&mut self.out, c);
                    self.rest = after;
                }
            }
        }
        Ok(PreviousToken::Atom)
    }

    /// Translates `(`, `(?P<name>`, `(?flags:` or `(?flags)`.
    fn translate_group(&mut self, previous: PreviousToken<'a>) -> TranslateResult<PreviousToken<'a>> {
        let current = self.rest;
        let Some(inner) = current.strip_prefix("(?") else {
            self.open_groups += 1;
            self.emit('(', &current[1..]);
            return Ok(PreviousToken::Start);
        };
        if let Some(named) = inner.strip_prefix("P<").or_else(|| inner.strip_prefix('<')) {
            let Some((name, after)) = named.split_once('>') else {
                return syntax_error("invalid named capture", current);
            };
            if name.is_empty() || !name.chars().all(|c| c == '_' || c.is_ascii_alphanumeric()) {
                return syntax_error("invalid named capture", &current[..current.len() - after.len()]);
            }
            self.open_groups += 1;
            self.out.push_str(&format!("(?P<{name}>"));
            self.rest = after;
            return Ok(PreviousToken::Start);
        }
        self.translate_flags(current, inner, previous)
    }

    fn translate_flags(
        &mut self,
        current: &'a str,
        inner: &'a str,
        previous: PreviousToken<'a>,
    ) -> TranslateResult<PreviousToken<'a>> {
        // The last occurrence of each flag wins.
        let mut flags: Vec<(char, bool)> = Vec::new();
        let (mut enabled, mut has_flag) = (true, false);
        for (offset, c) in inner.char_indices() {
            match c {
                'i' | 'm' | 's' | 'U' => {
                    flags.retain(|(flag, _)| *flag != c);
                    flags.push((c, enabled));
                    has_flag = true;
                }
                '-' if enabled => (enabled, has_flag) = (false, false),
                ':' | ')' if enabled || has_flag => {
                    let names =
                        |wanted| flags.iter().filter(move |(_, enabled)| *enabled == wanted).map(|(c, _)| *c);
                    let (set, cleared): (String, String) = (names(true).collect(), names(false).collect());
                    let minus = if cleared.is_empty() { "" } else { "-" };
                    if c == ':' || !flags.is_empty() {
                        self.out.push_str(&format!("(?{set}{minus}{cleared}{c}"));
                    }
                    self.rest = &inner[offset + 1..];
                    self.open_groups += usize::from(c == ':');
                    return Ok(if c == ':' { PreviousToken::Start } else { previous });
                }
                _ => {
                    let end = current.len() - inner.len() + offset + c.len_utf8();
                    return syntax_error("invalid or unsupported Perl syntax", &current[..end]);
                }
            }
        }
        syntax_error("missing closing )", self.pattern)
    }
}

/// Parses `{n}`, `{n,}` or `{n,m}` and returns the bounds and the remaining text. `None` means that the brace
/// is a literal.
fn parse_repeat_range(text: &str) -> Option<(u32, Option<u32>, &str)> {
    let (low, rest) = parse_repeat_count(text.strip_prefix('{')?)?;
    if let Some(after) = rest.strip_prefix('}') {
        return Some((low, None, after));
    }
    let rest = rest.strip_prefix(',')?;
    if let Some(after) = rest.strip_prefix('}') {
        return Some((low, None, after));
    }
    let (high, rest) = parse_repeat_count(rest)?;
    Some((low, Some(high), rest.strip_prefix('}')?))
}

/// Parses a decimal number without leading zeros. Overflow saturates, so that the caller rejects the count as
/// too large.
fn parse_repeat_count(text: &str) -> Option<(u32, &str)> {
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    if digits == 0 || (digits > 1 && text.starts_with('0')) {
        return None;
    }
    Some((text[..digits].parse().unwrap_or(u32::MAX), &text[digits..]))
}
