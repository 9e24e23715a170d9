//! Expands environment variables in external label values, such as `replica: ${HOSTNAME}`.

/// Replaces `$NAME` and `${NAME}` with the result of `lookup`, and `$$` with `$`.
pub(crate) fn expand_variables(text: &str, lookup: impl Fn(&str) -> String) -> String {
    let (mut out, mut rest) = (String::new(), text);
    while let Some((before, after)) = rest.split_once('$') {
        out.push_str(before);
        let (value, tail) = match split_variable_name(after) {
            Some(("$", tail)) => ("$".to_owned(), tail),
            Some((name, tail)) => (lookup(name), tail),
            None => ("$".to_owned(), after),
        };
        out.push_str(&value);
        rest = tail;
    }
    out + rest
}

/// Splits the text after a `$` into the variable name and the remainder.
fn split_variable_name(text: &str) -> Option<(&str, &str)> {
    if let Some(tail) = text.strip_prefix('$') {
        return Some(("$", tail));
    }
    if let Some(inner) = text.strip_prefix('{') {
        return inner.split_once('}').filter(|(name, _)| !name.is_empty());
    }
    let end = text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(text.len());
    (end > 0).then(|| text.split_at(end))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expands_plain_and_braced_variables() {
        let expand = |text: &str| expand_variables(text, |name| format!("<{name}>"));
        assert_eq!(expand("a-$HOST-${ZONE}b$$c"), "a-<HOST>-<ZONE>b$c");
        assert_eq!(expand("5 $ and ${"), "5 $ and ${");
    }
}
