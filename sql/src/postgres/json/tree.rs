//! JSON values with the semantics and the text form of `jsonb`.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;

use super::{quote, scan};

pub(super) const MAX_DEPTH: usize = 100;
/// A number with a larger exponent keeps it, because writing out the zeros would amplify the input.
const MAX_EXPONENT: u32 = 40;

#[derive(Debug)]
pub(super) enum Json<'a> {
    Null,
    String(Cow<'a, str>),
    Number(Cow<'a, str>),
    Bool(bool),
    Array(Vec<Json<'a>>),
    /// The keys start with their length, by which `jsonb` sorts them first.
    Object(BTreeMap<(usize, Cow<'a, str>), Json<'a>>),
}

impl<'a> Json<'a> {
    /// Returns `None` if the text is invalid or nested too deeply. The last of duplicate keys wins.
    pub(super) fn parse(text: &'a str) -> Option<Self> {
        Self::from_value(scan::value(text)?, MAX_DEPTH)
    }

    fn from_value(value: &'a str, max_depth: usize) -> Option<Self> {
        let child = |value| Self::from_value(value, max_depth.checked_sub(1)?);
        Some(match value.bytes().next()? {
            b'n' => Self::Null,
            b't' | b'f' => Self::Bool(value == "true"),
            b'"' => Self::String(scan::unquote(value)?),
            b'[' => Self::Array(scan::elements(value)?.into_iter().map(child).collect::<Option<_>>()?),
            b'{' => {
                let mut members = BTreeMap::new();
                for (key, value) in scan::members(value)? {
                    members.insert((key.len(), key), child(value)?);
                }
                Self::Object(members)
            }
            _ => Self::Number(without_exponent(value).map_or(Cow::Borrowed(value), Cow::Owned)),
        })
    }

    /// Evaluates `@>`.
    pub(super) fn contains(&self, part: &Self) -> bool {
        match (self, part) {
            (Self::Array(elements), Self::Null | Self::String(_) | Self::Number(_) | Self::Bool(_)) => {
                elements.iter().any(|element| element.contains_nested(part))
            }
            _ => self.contains_nested(part),
        }
    }

    fn contains_nested(&self, part: &Self) -> bool {
        match (self, part) {
            (Self::Null, Self::Null) => true,
            (Self::String(left), Self::String(right)) => left == right,
            (Self::Number(left), Self::Number(right)) => trim_zeros(left) == trim_zeros(right),
            (Self::Bool(left), Self::Bool(right)) => left == right,
            (Self::Array(elements), Self::Array(parts)) => {
                parts.iter().all(|part| elements.iter().any(|element| element.contains_nested(part)))
            }
            (Self::Object(members), Self::Object(parts)) => parts
                .iter()
                .all(|(key, part)| members.get(key).is_some_and(|value| value.contains_nested(part))),
            _ => false,
        }
    }

    /// Evaluates `||`.
    pub(super) fn concat(self, other: Self) -> Self {
        let elements = |json: Self| if let Self::Array(elements) = json { elements } else { vec![json] };
        match (self, other) {
            (Self::Object(mut members), Self::Object(others)) => {
                members.extend(others);
                Self::Object(members)
            }
            (left, right) => Self::Array([left, right].into_iter().flat_map(elements).collect()),
        }
    }

    /// Removes a key from an object, or a string from an array.
    pub(super) fn without_key(mut self, key: &'a str) -> Option<Self> {
        match &mut self {
            Self::Object(members) => drop(members.remove(&(key.len(), key.into()))),
            Self::Array(elements) => {
                elements.retain(|element| !matches!(element, Self::String(text) if text == key))
            }
            _ => return None,
        }
        Some(self)
    }

    /// Removes an element from an array. Index 0 is the first element and -1 the last.
    pub(super) fn without_element(self, index: i64) -> Option<Self> {
        let Self::Array(elements) = self else { return None };
        let index = if index < 0 { index + elements.len() as i64 } else { index };
        let others = elements.into_iter().zip(0_i64..).filter(|(_, position)| *position != index);
        Some(Self::Array(others.map(|(element, _)| element).collect()))
    }

    /// Evaluates `jsonb_strip_nulls`.
    pub(super) fn without_nulls(self) -> Self {
        match self {
            Self::Array(elements) => Self::Array(elements.into_iter().map(Self::without_nulls).collect()),
            Self::Object(members) => {
                let members = members.into_iter().filter(|(_, value)| !matches!(value, Self::Null));
                Self::Object(members.map(|(key, value)| (key, value.without_nulls())).collect())
            }
            scalar => scalar,
        }
    }

    /// Evaluates `jsonb_set`. Returns `None` if a step into an array is not an integer.
    pub(super) fn set(&mut self, path: &[&'a str], value: Self, creates: bool) -> Option<()> {
        let Some((&step, rest)) = path.split_first() else { return Some(()) };
        let inserts = creates && rest.is_empty();
        let child = match self {
            Self::Object(members) if inserts => {
                Some(members.entry((step.len(), step.into())).or_insert(Self::Null))
            }
            Self::Object(members) => members.get_mut(&(step.len(), step.into())),
            Self::Array(elements) => {
                let length = elements.len() as i64;
                let index = i64::from(step.parse::<i32>().ok()?);
                let mut index = if index < 0 { index + length } else { index };
                if inserts && !(0..length).contains(&index) {
                    index = index.clamp(0, length);
                    elements.insert(index as usize, Self::Null);
                }
                elements.get_mut(usize::try_from(index).unwrap_or(usize::MAX))
            }
            _ => None,
        };

        match child {
            Some(child) if rest.is_empty() => *child = value,
            Some(child) => child.set(rest, value, creates)?,
            None => {}
        }
        Some(())
    }

    /// Returns bytes that compare like the value.
    pub(super) fn sort_key(&self) -> Vec<u8> {
        let mut key = Vec::new();
        if !matches!(self, Self::Array(elements) if elements.is_empty()) {
            self.write_sort_key(&mut key);
        }
        key
    }

    fn write_sort_key(&self, key: &mut Vec<u8>) {
        match self {
            Self::Null => key.push(0),
            Self::String(text) => key.extend([1].into_iter().chain(text.bytes()).chain([0])),
            Self::Number(text) => {
                let bits = text.parse::<f64>().unwrap_or_default().to_bits();
                let ordered = if bits >> 63 == 0 { bits | (1 << 63) } else { !bits };
                // The text distinguishes numbers that round to the same float.
                key.extend(
                    [2].into_iter().chain(ordered.to_be_bytes()).chain(trim_zeros(text).bytes()).chain([0]),
                );
            }
            Self::Bool(value) => key.extend([3, u8::from(*value)]),
            Self::Array(elements) => {
                key.extend([4].into_iter().chain((elements.len() as u32).to_be_bytes()));
                elements.iter().for_each(|element| element.write_sort_key(key));
            }
            Self::Object(members) => {
                key.extend([5].into_iter().chain((members.len() as u32).to_be_bytes()));
                for ((_, name), value) in members {
                    key.extend(name.bytes().chain([0]));
                    value.write_sort_key(key);
                }
            }
        }
    }

    fn write(&self, f: &mut fmt::Formatter<'_>, depth: usize) -> fmt::Result {
        let (brackets, items): (_, Vec<(Option<&str>, &Self)>) = match self {
            Self::Null => return f.write_str("null"),
            Self::String(text) => return f.write_str(&quote(text)),
            Self::Number(text) => return f.write_str(text),
            Self::Bool(value) => return write!(f, "{value}"),
            Self::Array(elements) => (["[", "]"], elements.iter().map(|element| (None, element)).collect()),
            Self::Object(members) => {
                (["{", "}"], members.iter().map(|((_, key), value)| (Some(&**key), value)).collect())
            }
        };
        let is_indented = f.alternate();
        let line_break =
            |depth: usize| if is_indented { format!("\n{}", "    ".repeat(depth)) } else { String::new() };
        let separator = if is_indented { "," } else { ", " };

        f.write_str(brackets[0])?;
        for (index, (key, value)) in items.into_iter().enumerate() {
            write!(f, "{}{}", if index > 0 { separator } else { "" }, line_break(depth + 1))?;
            if let Some(key) = key {
                write!(f, "{}: ", quote(key))?;
            }
            value.write(f, depth + 1)?;
        }
        write!(f, "{}{}", line_break(depth), brackets[1])
    }
}

/// The alternate form is indented.
impl fmt::Display for Json<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write(f, 0)
    }
}

/// Writes out a number that has an exponent.
fn without_exponent(number: &str) -> Option<String> {
    let (mantissa, exponent) = number.split_once(['e', 'E'])?;
    let exponent = exponent.parse::<i32>().ok().filter(|exponent| exponent.unsigned_abs() <= MAX_EXPONENT)?;
    let (sign, mantissa) = mantissa.split_at(usize::from(mantissa.starts_with('-')));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));

    let shift = exponent.unsigned_abs() as usize;
    let (digits, point) = if exponent < 0 {
        (format!("{}{whole}{fraction}", "0".repeat(shift)), whole.len())
    } else {
        (format!("{whole}{fraction:0<shift$}"), whole.len() + shift)
    };

    let (whole, fraction) = digits.split_at_checked(point)?;
    let separator = if fraction.is_empty() { "" } else { "." };
    Some(format!("{sign}{:0>1}{separator}{fraction}", whole.trim_start_matches('0')))
}

fn trim_zeros(number: &str) -> &str {
    let is_fraction = number.contains('.') && !number.contains(['e', 'E']);
    if is_fraction { number.trim_end_matches('0').trim_end_matches('.') } else { number }
}
