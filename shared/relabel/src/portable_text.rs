//! The text in which write relabeling rules are stored until an upgrade is finalized.
//!
//! Release 0.3.0 reads only some nonstandard YAML, for example not in a file with merge keys. It rejects a tenant's
//! writes if it cannot read the rules. Rules with such syntax are therefore stored as serialized YAML, after a
//! comment that holds the original text.

use crate::WriteRules;
use crate::write_rules::WriteRuleConfig;

const HEADER: &str = "# The rules after this comment were converted to standard YAML from:\n";
const COMMENT_PREFIX: &str = "# ";
/// Each of these ends a comment.
const LINE_BREAKS: [char; 2] = ['\n', '\r'];

/// Returns valid write relabeling rules as YAML that the previous release reads. Standard YAML is unchanged.
///
/// Returns `None` if the result would exceed the size limit, or `text` has a character that a comment cannot hold.
#[must_use]
pub fn to_portable_text(text: &str) -> Option<String> {
    if tricord_yaml::has_standard_syntax(text) {
        return Some(text.to_owned());
    }
    serialize_with_original(text).filter(|portable| WriteRules::parse(portable).is_ok())
}

/// Reverses [`to_portable_text`]. Returns any other text unchanged, including a result that was edited since.
#[must_use]
pub fn to_original_text(stored: &str) -> String {
    let is_current = |original: &String| serialize_with_original(original).as_deref() == Some(stored);
    read_comment(stored).filter(is_current).unwrap_or_else(|| stored.to_owned())
}

fn serialize_with_original(text: &str) -> Option<String> {
    let rules: Vec<WriteRuleConfig> = tricord_yaml::from_str(text).ok()?;
    let serialized = tricord_yaml::to_string(&rules).ok()?;

    let terminated = format!("{text}\n");
    let comment: String =
        terminated.split_inclusive(LINE_BREAKS).flat_map(|line| [COMMENT_PREFIX, line]).collect();
    Some(format!("{HEADER}{comment}{serialized}"))
}

fn read_comment(stored: &str) -> Option<String> {
    let lines = stored.strip_prefix(HEADER)?.split_inclusive(LINE_BREAKS);
    let terminated: String = lines.map_while(|line| line.strip_prefix(COMMENT_PREFIX)).collect();
    terminated.strip_suffix('\n').map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NONSTANDARD: &str = "- {source_labels: [a, b], separator: -, target_label: c}";

    #[test]
    fn nonstandard_syntax_is_stored_as_standard_yaml_and_shown_as_written() {
        let series = [("__name__", "m"), ("a", "1"), ("b", "2")];
        let apply = |text: &str| WriteRules::parse(text).unwrap().apply(&series);

        for text in [
            NONSTANDARD,
            "# Copy.\n- &copy\n  source_labels: [\n    'a',\n  ]\n  target_label: c\n- <<: *copy\n  target_label: d\n",
            "- source_labels: [\r\n\t'a',\r\n]\r\n  target_label: c\r\n---\r\n",
            "- target_label: c\n  replacement: '010'# Not a number.\n",
        ] {
            let stored = to_portable_text(text).unwrap();
            assert!(stored.starts_with(HEADER), "{stored}");
            assert!(tricord_yaml::has_standard_syntax(&stored), "{stored}");
            assert_eq!(apply(&stored), apply(text), "{stored}");
            assert_eq!(to_original_text(&stored), text);
        }
    }

    #[test]
    fn standard_syntax_is_stored_as_written() {
        let text = "# Drop.\n- &drop {action: labeldrop, regex: a}\n- {<<: *drop, regex: b}\n";
        assert_eq!(to_portable_text(text).unwrap(), text);
        assert_eq!(to_original_text(text), text);
    }

    #[test]
    fn edit_through_the_previous_release_is_not_hidden() {
        let mut edited = to_portable_text(NONSTANDARD).unwrap();
        edited.push_str("- {action: labeldrop, regex: a}\n");
        assert_eq!(to_original_text(&edited), edited);
    }

    #[test]
    fn stored_text_keeps_the_size_limit() {
        let padding = "x".repeat(WriteRules::MAX_TEXT_BYTES - 100);
        assert_eq!(to_portable_text(&format!("{NONSTANDARD} # {padding}")), None);
    }
}
