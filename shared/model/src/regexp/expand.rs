//! Expands references to capture groups in replacement templates.

use regex_automata::meta::Regex;
use regex_automata::util::captures::Captures;

use crate::allocation;

/// Expands the capture group references `$1`, `$name` and `${name}` in `template`. `$$` is a literal dollar
/// sign.
#[must_use]
pub fn expand_template(template: &str, regex: &Regex, captures: &Captures, text: &str) -> String {
    let mut out = String::with_capacity(template.len());
    let mut rest = template;
    while let Some(offset) = rest.find('$') {
        out.push_str(&rest[..offset]);
        rest = &rest[offset + 1..];
        if let Some(tail) = rest.strip_prefix('$') {
            out.push('$');
            rest = tail;
            continue;
        }
        let Some((name, tail)) = parse_group_reference(rest) else {
            out.push('$');
            continue;
        };
        rest = tail;
        let index = match name.parse::<usize>() {
            Ok(index) => Some(index),
            Err(_) => regex.group_info().to_index(regex_automata::PatternID::ZERO, name),
        };
        let captured =
            index.and_then(|index| captures.get_group(index)).and_then(|span| text.get(span.range()));
        allocation::charge(captured.map_or(0, str::len));
        out.push_str(captured.unwrap_or(""));
    }
    out.push_str(rest);
    out
}

/// Parses the group name that follows a `$`. Returns the name and the remaining text.
fn parse_group_reference(text: &str) -> Option<(&str, &str)> {
    let is_word = |c: char| c.is_alphanumeric() || c == '_';
    if let Some(inner) = text.strip_prefix('{') {
        let (name, tail) = inner.split_once('}')?;
        return (!name.is_empty() && name.chars().all(is_word)).then_some((name, tail));
    }
    let end = text.find(|c: char| !is_word(c)).unwrap_or(text.len());
    (end > 0).then(|| text.split_at(end))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expands_numbered_and_named_groups() {
        let regex = crate::compile_anchored("(?P<first>[a-z]+)-(\\d+)").unwrap();
        let mut captures = regex.create_captures();
        regex.captures("ab-12", &mut captures);
        let expand = |template: &str| expand_template(template, &regex, &captures, "ab-12");
        assert_eq!(expand("$2:${first}$first"), "12:abab");
        assert_eq!(expand("$$1 $9 $1x ${2}x $"), "$1   12x $");
    }
}
