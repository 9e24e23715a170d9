//! Expands file name patterns with `*`, `?` and `[…]`, each matching within one path component.
//!
//! The `glob` crate is incompatible with released behavior. It drops a leading `./` from results, which would
//! rename rule group namespaces. It negates with `[!…]` instead of Prometheus' `[^…]`, and treats `**` as
//! recursive or invalid.

use std::path::{Component, Path, PathBuf};

use anyhow::{Context, Result};

/// The characters that make a path a pattern.
pub const WILDCARDS: [char; 3] = ['*', '?', '['];

/// Returns the paths that match `pattern`, sorted. A pattern without wildcards matches itself if the path
/// exists.
pub fn expand(pattern: &Path) -> Result<Vec<PathBuf>> {
    let mut paths = vec![PathBuf::new()];
    for component in pattern.components() {
        let name = component.as_os_str().to_string_lossy();
        if !matches!(component, Component::Normal(_)) || !name.contains(WILDCARDS) {
            paths.iter_mut().for_each(|path| path.push(component));
            continue;
        }
        let regex = tricord_model::compile_anchored(&to_regex(&name)).context("invalid glob pattern")?;
        let mut next = Vec::new();
        for dir in paths {
            let search_dir = if dir.as_os_str().is_empty() { Path::new(".") } else { &dir };
            // As in shells, an unreadable directory has no matches.
            let Ok(entries) = std::fs::read_dir(search_dir) else { continue };
            for entry in entries.flatten() {
                let name = entry.file_name();
                if name.to_str().is_some_and(|name| regex.is_match(name)) {
                    next.push(dir.join(name));
                }
            }
        }
        next.sort();
        paths = next;
    }
    paths.retain(|path| path.exists());
    Ok(paths)
}

fn to_regex(name: &str) -> String {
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
    fn wildcards_match_within_path_components() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("sub")).unwrap();
        for name in ["a1.yaml", "a2.yaml", "b.yml", "sub/c.yaml"] {
            std::fs::write(dir.path().join(name), "").unwrap();
        }
        let matches = |pattern: &str| -> Vec<String> {
            let paths = expand(&dir.path().join(pattern)).unwrap();
            paths.iter().map(|path| path.strip_prefix(dir.path()).unwrap().display().to_string()).collect()
        };
        assert_eq!(matches("*.yaml"), ["a1.yaml", "a2.yaml"]);
        assert_eq!(matches("a[2-3].yaml"), ["a2.yaml"]);
        assert_eq!(matches("*/?.yaml"), ["sub/c.yaml"]);
        assert_eq!(matches("a[^1].yaml"), ["a2.yaml"]);
        assert_eq!(matches("**.yml"), ["b.yml"]);
        assert_eq!(matches("b.yml"), ["b.yml"]);
        assert_eq!(matches("b_yml"), Vec::<String>::new());
    }
}
