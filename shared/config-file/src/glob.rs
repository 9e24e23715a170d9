//! Expands file name patterns with `*`, `?` and `[…]`, each matching within one path component.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

/// The characters that make a path a pattern.
pub const WILDCARDS: [char; 3] = ['*', '?', '['];

/// Returns the paths that match `pattern`, sorted. A pattern without wildcards matches itself if the path
/// exists.
pub fn expand(pattern: &Path) -> Result<Vec<PathBuf>> {
    let pattern: PathBuf = pattern.components().collect();

    // Prometheus negates a class with `^` instead of `!`, and has no recursive `**`.
    let mut text = pattern.to_str().context("the path is not valid UTF-8")?.replace("[^", "[!");
    while text.contains("**") {
        text = text.replace("**", "*");
    }
    let matches = ::glob::glob(&text).context("invalid glob pattern")?;

    // The library drops a leading `./`, which is part of the namespace of a rule file.
    let prefix = Path::new(if pattern.starts_with(".") { "." } else { "" });
    // As in shells, an unreadable directory has no matches.
    Ok(matches.flatten().map(|path| prefix.join(path)).filter(|path| path.exists()).collect())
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
        assert_eq!(matches("**/*.yaml"), ["sub/c.yaml"]);
        assert_eq!(matches("sub/../b.*"), ["sub/../b.yml"]);
        assert_eq!(matches("b_yml"), Vec::<String>::new());
        assert!(expand(&dir.path().join("a[1.yaml")).is_err());
    }

    #[test]
    fn relative_paths_keep_their_prefix() {
        // Cargo runs tests in the directory of the crate.
        for (pattern, expected) in [
            ("./*.toml", "./Cargo.toml"),
            ("*.toml", "Cargo.toml"),
            (".//src/./gl?b.rs", "./src/glob.rs"),
            ("./Cargo.toml", "./Cargo.toml"),
        ] {
            let paths = expand(Path::new(pattern)).unwrap();
            assert_eq!(paths.iter().map(|path| path.to_str().unwrap()).collect::<Vec<_>>(), [expected]);
        }
    }
}
