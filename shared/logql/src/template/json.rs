//! The `fromJson` template function. Objects become maps, numbers become floats, and invalid JSON becomes
//! nil.

use tricord_template::budget::{STEP_COST, WorkBudget};
use tricord_template::text::to_str_lossy;
use tricord_template::value::{MapEntries, Value};

/// More deeply nested documents are treated as invalid, because parsing, printing and dropping them is
/// recursive.
const MAX_DEPTH: usize = 100;

pub(super) fn parse(text: &[u8], budget: &WorkBudget) -> Result<Value<'static>, String> {
    let text = to_str_lossy(text);
    let mut parser = JsonParser { text: &text, offset: 0, budget, budget_error: None };
    let value = parser.parse_value(0);
    parser.skip_whitespace();
    match parser.budget_error {
        Some(message) => Err(message),
        None if parser.offset < text.len() => Ok(Value::Nil),
        None => Ok(value.unwrap_or(Value::Nil)),
    }
}

struct JsonParser<'t> {
    text: &'t str,
    offset: usize,
    budget: &'t WorkBudget,
    budget_error: Option<String>,
}

/// The `parse_*` methods return `None` on invalid JSON or when the budget is exhausted.
impl JsonParser<'_> {
    fn rest(&self) -> &[u8] {
        &self.text.as_bytes()[self.offset..]
    }

    fn skip_whitespace(&mut self) {
        self.offset +=
            self.rest().iter().take_while(|byte| matches!(byte, b' ' | b'\t' | b'\r' | b'\n')).count();
    }

    fn eat(&mut self, text: &str) -> bool {
        let found = self.rest().starts_with(text.as_bytes());
        self.offset += if found { text.len() } else { 0 };
        found
    }

    fn parse_value(&mut self, depth: usize) -> Option<Value<'static>> {
        if let Err(message) = self.budget.spend(STEP_COST) {
            self.budget_error = Some(message);
            return None;
        }
        if depth > MAX_DEPTH {
            return None;
        }
        self.skip_whitespace();
        match self.rest().first()? {
            b'{' => self.parse_object(depth),
            b'[' => self.parse_array(depth),
            b'"' => self.parse_string().map(|text| Value::Text(text.into_bytes().into())),
            b't' => self.eat("true").then_some(Value::Bool(true)),
            b'f' => self.eat("false").then_some(Value::Bool(false)),
            b'n' => self.eat("null").then_some(Value::Nil),
            _ => self.parse_number(),
        }
    }

    fn parse_array(&mut self, depth: usize) -> Option<Value<'static>> {
        let mut items = Vec::new();
        self.offset += 1;
        self.skip_whitespace();
        if !self.eat("]") {
            loop {
                items.push(self.parse_value(depth + 1)?);
                self.skip_whitespace();
                if self.eat("]") {
                    break;
                }
                self.eat(",").then_some(())?;
            }
        }
        Some(Value::list("[]interface {}", items))
    }

    fn parse_object(&mut self, depth: usize) -> Option<Value<'static>> {
        let mut entries = MapEntries::new();
        self.offset += 1;
        self.skip_whitespace();
        if !self.eat("}") {
            loop {
                self.skip_whitespace();
                let name = self.rest().starts_with(b"\"").then(|| self.parse_string())??;
                self.skip_whitespace();
                self.eat(":").then_some(())?;
                entries.insert(name.into_bytes().into(), self.parse_value(depth + 1)?);
                self.skip_whitespace();
                if self.eat("}") {
                    break;
                }
                self.eat(",").then_some(())?;
            }
        }
        Some(Value::map(entries))
    }

    fn parse_number(&mut self) -> Option<Value<'static>> {
        let skip_digits = |parser: &mut Self| {
            let count = parser.rest().iter().take_while(|byte| byte.is_ascii_digit()).count();
            parser.offset += count;
            (count > 0).then_some(())
        };
        let start = self.offset;
        self.eat("-");
        if !self.eat("0") {
            skip_digits(self)?;
        }
        if self.eat(".") {
            skip_digits(self)?;
        }
        if self.eat("e") || self.eat("E") {
            let _ = self.eat("+") || self.eat("-");
            skip_digits(self)?;
        }
        let number: f64 = self.text[start..self.offset].parse().ok()?;
        // A number that overflows becomes nil instead of invalidating the document.
        Some(if number.is_finite() { Value::Float(number) } else { Value::Nil })
    }

    fn parse_string(&mut self) -> Option<String> {
        let mut out = String::new();
        self.offset += 1;
        loop {
            let literal_len =
                self.rest().iter().position(|&byte| byte < b' ' || matches!(byte, b'"' | b'\\'))?;
            out.push_str(&self.text[self.offset..self.offset + literal_len]);
            self.offset += literal_len;
            if self.eat("\"") {
                return Some(out);
            }
            self.eat("\\").then_some(())?;
            let escape = *self.rest().first()?;
            self.offset += 1;
            out.push(match escape {
                b'"' | b'\\' | b'/' => char::from(escape),
                b'b' => '\u{8}',
                b'f' => '\u{c}',
                b'n' => '\n',
                b'r' => '\r',
                b't' => '\t',
                b'u' => self.parse_unicode_escape()?,
                _ => return None,
            });
        }
    }

    fn parse_hex4(&mut self) -> Option<u32> {
        let digits = self.text.get(self.offset..self.offset + 4)?;
        let value = digits.bytes().all(|byte| byte.is_ascii_hexdigit()).then_some(digits)?;
        self.offset += 4;
        u32::from_str_radix(value, 16).ok()
    }

    /// Parses the rest of a `\u` escape. An unpaired surrogate becomes U+FFFD, because clients may truncate
    /// strings anywhere.
    fn parse_unicode_escape(&mut self) -> Option<char> {
        let first = self.parse_hex4()?;
        if (0xd800..0xdc00).contains(&first) && self.rest().starts_with(b"\\u") {
            let saved_offset = self.offset;
            self.offset += 2;
            let second = self.parse_hex4()?;
            if (0xdc00..0xe000).contains(&second) {
                return char::from_u32(0x1_0000 + ((first - 0xd800) << 10) + (second - 0xdc00));
            }
            self.offset = saved_offset;
        }
        Some(char::from_u32(first).unwrap_or(char::REPLACEMENT_CHARACTER))
    }
}
