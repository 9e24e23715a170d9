//! Removes passwords from URLs before they are printed or logged.

/// Replaces a password, as in Go's `URL.Redacted`.
const PLACEHOLDER: &str = "xxxxx";

/// Returns `url` with its password replaced by a placeholder. A user name without a password is replaced too,
/// because it is usually a token.
///
/// The text is not parsed as a URL: error messages show invalid URLs, and an unescaped `/` or `#` in a
/// password would make a parser take the rest of the password for the path. The credentials therefore extend
/// to the last `@`.
#[must_use]
pub fn redact_url(url: &str) -> String {
    let Some((prefix, host)) = url.rsplit_once('@') else { return url.to_owned() };
    let user_start =
        prefix.find(':').filter(|&offset| prefix[offset..].starts_with("://")).map_or(0, |offset| offset + 3);
    let secret_start = prefix[user_start..].find(':').map_or(user_start, |offset| user_start + offset + 1);
    format!("{}{PLACEHOLDER}@{host}", &prefix[..secret_start])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_and_tokens_are_replaced() {
        for (url, expected) in [
            ("http://am:9093/prefix", "http://am:9093/prefix"),
            ("https://ops:secret@am:9093/prefix", "https://ops:xxxxx@am:9093/prefix"),
            ("https://ops:s/e:c#r@et@am", "https://ops:xxxxx@am"),
            ("https://token@am", "https://xxxxx@am"),
            ("ops:sec://ret@am:9093", "ops:xxxxx@am:9093"),
            ("", ""),
        ] {
            assert_eq!(redact_url(url), expected);
        }
    }
}
