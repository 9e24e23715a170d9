//! The `fromJson` template function. Objects become maps, numbers become floats, and invalid JSON becomes
//! nil.

use tricord_template::budget::{Budget, STEP_COST};
use tricord_template::text::characters;
use tricord_template::value::{MapEntries, Value};

/// More deeply nested documents are treated as invalid, because parsing, printing and dropping them is
/// recursive.
const MAX_DEPTH: usize = 100;

pub(super) fn parse(text: &[u8], budget: &Budget) -> Result<Value<'static>, String> {
    let text = characters(text);
    let mut reader = Reader { text: &text, at: 0, budget, exhausted: None };
    let value = reader.value(0);
    reader.space();
    match reader.exhausted {
        Some(message) => Err(message),
        None if reader.at < text.len() => Ok(Value::Nil),
        None => Ok(value.unwrap_or(Value::Nil)),
    }
}

struct Reader<'t> {
    text: &'t str,
    at: usize,
    budget: &'t Budget,
    exhausted: Option<String>,
}

/// The `parse_*` methods return `None` on invalid JSON or when the budget is exhausted.
impl Reader<'_> {
    fn rest(&self) -> &[u8] {
        &self.text.as_bytes()[self.at..]
    }

    fn space(&mut self) {
        self.at += self.rest().iter().take_while(|byte| matches!(byte, b' ' | b'\t' | b'\r' | b'\n')).count();
    }

    fn eat(&mut self, text: &str) -> bool {
        let found = self.rest().starts_with(text.as_bytes());
        self.at += if found { text.len() } else { 0 };
        found
    }

    fn value(&mut self, depth: usize) -> Option<Value<'static>> {
        if let Err(message) = self.budget.spend(STEP_COST) {
            self.exhausted = Some(message);
            return None;
        }
        if depth > MAX_DEPTH {
            return None;
        }
        self.space();
        match self.rest().first()? {
            b'{' => self.object(depth),
            b'[' => self.list(depth),
            b'"' => self.string().map(|text| Value::Text(text.into_bytes().into())),
            b't' => self.eat("true").then_some(Value::Bool(true)),
            b'f' => self.eat("false").then_some(Value::Bool(false)),
            b'n' => self.eat("null").then_some(Value::Nil),
            _ => self.number(),
        }
    }

    fn list(&mut self, depth: usize) -> Option<Value<'static>> {
        let mut items = Vec::new();
        self.at += 1;
        self.space();
        if !self.eat("]") {
            loop {
                items.push(self.value(depth + 1)?);
                self.space();
                if self.eat("]") {
                    break;
                }
                self.eat(",").then_some(())?;
            }
        }
        Some(Value::list("[]interface {}", items))
    }

    fn object(&mut self, depth: usize) -> Option<Value<'static>> {
        let mut entries = MapEntries::new();
        self.at += 1;
        self.space();
        if !self.eat("}") {
            loop {
                self.space();
                let name = self.rest().starts_with(b"\"").then(|| self.string())??;
                self.space();
                self.eat(":").then_some(())?;
                entries.insert(name.into_bytes().into(), self.value(depth + 1)?);
                self.space();
                if self.eat("}") {
                    break;
                }
                self.eat(",").then_some(())?;
            }
        }
        Some(Value::map(entries))
    }

    fn number(&mut self) -> Option<Value<'static>> {
        let digits = |reader: &mut Self| {
            let count = reader.rest().iter().take_while(|byte| byte.is_ascii_digit()).count();
            reader.at += count;
            (count > 0).then_some(())
        };
        let start = self.at;
        self.eat("-");
        if !self.eat("0") {
            digits(self)?;
        }
        if self.eat(".") {
            digits(self)?;
        }
        if self.eat("e") || self.eat("E") {
            let _ = self.eat("+") || self.eat("-");
            digits(self)?;
        }
        let number: f64 = self.text[start..self.at].parse().ok()?;
        // A number that overflows becomes nil instead of invalidating the document.
        Some(if number.is_finite() { Value::Float(number) } else { Value::Nil })
    }

    fn string(&mut self) -> Option<String> {
        let mut out = String::new();
        self.at += 1;
        loop {
            let plain = self.rest().iter().position(|&byte| byte < b' ' || matches!(byte, b'"' | b'\\'))?;
            out.push_str(&self.text[self.at..self.at + plain]);
            self.at += plain;
            if self.eat("\"") {
                return Some(out);
            }
            self.eat("\\").then_some(())?;
            let escape = *self.rest().first()?;
            self.at += 1;
            out.push(match escape {
                b'"' | b'\\' | b'/' => char::from(escape),
                b'b' => '\u{8}',
                b'f' => '\u{c}',
                b'n' => '\n',
                b'r' => '\r',
                b't' => '\t',
                b'u' => self.unicode()?,
                _ => return None,
            });
        }
    }

    fn hex(&mut self) -> Option<u32> {
        let digits = self.text.get(self.at..self.at + 4)?;
        let value = digits.bytes().all(|byte| byte.is_ascii_hexdigit()).then_some(digits)?;
        self.at += 4;
        u32::from_str_radix(value, 16).ok()
    }

    /// Parses the rest of a `\u` escape. An unpaired surrogate becomes U+FFFD, because clients may truncate
    /// strings anywhere.
    fn unicode(&mut self) -> Option<char> {
        let first = self.hex()?;
        if (0xd800..0xdc00).contains(&first) && self.rest().starts_with(b"\\u") {
            let back = self.at;
            self.at += 2;
            let second = self.hex()?;
            if (0xdc00..0xe000).contains(&second) {
                return char::from_u32(0x1_0000 + ((first - 0xd800) << 10) + (second - 0xdc00));
            }
            self.at = back;
        }
        Some(char::from_u32(first).unwrap_or(char::REPLACEMENT_CHARACTER))
    }
}
