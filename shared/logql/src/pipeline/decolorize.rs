//! The `decolorize` stage, which removes ANSI escape sequences from a line.

const ESCAPE: char = '\u{1b}';
/// The control sequence introducer, a single character that is equivalent to `ESC [`.
const CSI: char = '\u{9b}';

/// Appends `line` to `out` without its escape sequences. Returns `false` and appends nothing if the line
/// contains neither `ESC` nor `CSI`.
pub(super) fn strip_escape_sequences(line: &str, out: &mut String) -> bool {
    let is_introducer = |c: char| c == ESCAPE || c == CSI;
    if !line.contains(is_introducer) {
        return false;
    }
    let mut rest = line;
    while let Some(offset) = rest.find(is_introducer) {
        out.push_str(&rest[..offset]);
        rest = &rest[offset..];
        match skip_sequence(rest) {
            Some(after) => rest = after,
            None => {
                let first = rest.chars().next().map_or(0, char::len_utf8);
                out.push_str(&rest[..first]);
                rest = &rest[first..];
            }
        }
    }
    out.push_str(rest);
    true
}

/// Returns the input after the escape sequence at the start of `text`, or `None` if the sequence is invalid.
fn skip_sequence(text: &str) -> Option<&str> {
    if let Some(os_command) = text.strip_prefix("\u{1b}]") {
        // An operating system command, such as a title or a link. It ends with `BEL` or `ESC \`.
        let end = os_command.find(['\u{7}', ESCAPE])?;
        let after = &os_command[end..];
        return after.strip_prefix('\u{7}').or_else(|| after.strip_prefix("\u{1b}\\"));
    }
    if let Some(command) = text.strip_prefix("\u{1b}[").or_else(|| text.strip_prefix(CSI)) {
        let command = command.trim_start_matches(|c| ('0'..='?').contains(&c));
        let command = command.trim_start_matches(|c| (' '..='/').contains(&c));
        return command.strip_prefix(|c| ('@'..='~').contains(&c));
    }
    // A two-character sequence, or a three-character sequence that selects a character set.
    let short = text.strip_prefix(ESCAPE)?.trim_start_matches(['(', ')', '#']);
    short.strip_prefix(|c| ('0'..='~').contains(&c))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(line: &str, expected: Option<&str>) {
        let mut out = String::new();
        let changed = strip_escape_sequences(line, &mut out);
        assert_eq!(changed.then_some(out.as_str()), expected);
    }

    #[test]
    fn strips_escape_sequences() {
        check("plain", None);
        check("\x1b[1;31mERROR\x1b[0m lost \x1b[4mdisk\x1b[24m", Some("ERROR lost disk"));
        check("\x1b]0;title\x07after \u{9b}2Kx\x1b(By", Some("after xy"));
        check("broken \x1b[ 31m escape \x1b", Some("broken \x1b[ 31m escape \x1b"));
    }
}
