//! Expands file name patterns with `*`, `?` and `[…]`, each matching within one path component.
//!
//! The `glob` crate is incompatible with released behavior. It drops a leading `./` from results, which would
//! rename rule group namespaces. It negates with `[!…]` instead of Prometheus' `[^…]`, and treats `**` as
//! recursive or invalid.

use std::path::{Component, Path, PathBuf};

use anyhow::{Context, Result};

const SIGNS: [char; 3] = ['*', '?', '['];

/// Returns the paths that match `pattern`, sorted. A pattern without wildcards matches itself if the path
/// exists.
pub(crate) fn find(pattern: &Path) -> Result<Vec<PathBuf>> {
    let mut found = vec![PathBuf::new()];
    for part in pattern.components() {
        let name = part.as_os_str().to_string_lossy();
        if !matches!(part, Component::Normal(_)) || !name.contains(SIGNS) {
            found.iter_mut().for_each(|path| path.push(part));
            continue;
        }
        let regex = tricord_model::compile_anchored(&as_regex(&name)).context("wrong pattern")?;
        let mut next = Vec::new();
        for dir in found {
            let looked_at = if dir.as_os_str().is_empty() { Path::new(".") } else { &dir };
            // As in shells, an unreadable directory has no matches.
            let Ok(entries) = std::fs::read_dir(looked_at) else { continue };
            for entry in entries.flatten() {
                let name = entry.file_name();
                if name.to_str().is_some_and(|name| regex.is_match(name)) {
                    next.push(dir.join(name));
                }
            }
        }
        next.sort();
        found = next;
    }
    found.retain(|path| path.exists());
    Ok(found)
}

fn as_regex(name: &str) -> String {
    let mut regex = String::new();
    let mut is_in_class = false;
    for c in name.chars() {
        match c {
            '[' if !is_in_class => is_in_class = true,
            ']' if is_in_class => is_in_class = false,
            '*' if !is_in_class => regex.push('.'),
            '?' if !is_in_class => {
                regex.push('.');
                continue;
            }
            '-' | '^' if is_in_class => {}
            c if c.is_ascii_punctuation() && c != '_' => regex.push('\\'),
            _ => {}
        }
        regex.push(c);
    }
    regex
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signs_stand_for_parts_of_names() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("sub")).unwrap();
        for name in ["a1.yaml", "a2.yaml", "b.yml", "sub/c.yaml"] {
            std::fs::write(dir.path().join(name), "").unwrap();
        }
        let find = |pattern: &str| -> Vec<String> {
            let found = find(&dir.path().join(pattern)).unwrap();
            found.iter().map(|path| path.strip_prefix(dir.path()).unwrap().display().to_string()).collect()
        };
        assert_eq!(find("*.yaml"), ["a1.yaml", "a2.yaml"]);
        assert_eq!(find("a[2-3].yaml"), ["a2.yaml"]);
        assert_eq!(find("*/?.yaml"), ["sub/c.yaml"]);
        assert_eq!(find("a[^1].yaml"), ["a2.yaml"]);
        assert_eq!(find("**.yml"), ["b.yml"]);
        assert_eq!(find("b.yml"), ["b.yml"]);
        assert_eq!(find("b_yml"), Vec::<String>::new());
    }
}
