//! Checks the links in all Markdown files, and the references to the manual in all other files.
//!
//! Links to other sites are not checked, because tests must work offline.

mod markdown;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use markdown::MarkdownPage;

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
const TABLE_OF_CONTENTS: &str = "docs/README.md";

const IGNORED_DIRECTORIES: [&str; 5] = ["target", "dist", "tricord-data", "node_modules", "__pycache__"];

/// Returns the files below `directory`. All paths are relative to the repository's root.
fn list_files(directory: &Path) -> Vec<String> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(Path::new(ROOT).join(directory)).unwrap() {
        let entry = entry.unwrap();
        let name = entry.file_name().to_string_lossy().into_owned();
        let path = directory.join(&name);
        let file_type = entry.file_type().unwrap();

        let is_hidden = name.starts_with('.') && name != ".github";
        if file_type.is_file() {
            files.push(path.to_string_lossy().into_owned());
        } else if file_type.is_dir() && !is_hidden && !IGNORED_DIRECTORIES.contains(&name.as_str()) {
            files.extend(list_files(&path));
        }
    }
    files
}

fn is_markdown(path: &str) -> bool {
    Path::new(path).extension().is_some_and(|extension| extension == "md")
}

fn read_page(path: &str) -> MarkdownPage {
    MarkdownPage::parse(path, &std::fs::read_to_string(Path::new(ROOT).join(path)).unwrap())
}

/// Returns all Markdown files by path.
fn read_pages() -> BTreeMap<String, MarkdownPage> {
    let files = list_files(Path::new(""));
    files.iter().filter(|path| is_markdown(path)).map(|path| (path.clone(), read_page(path))).collect()
}

/// Splits a link into its path and its anchor, which may be empty.
fn split_anchor(link: &str) -> (&str, &str) {
    link.split_once('#').unwrap_or((link, ""))
}

/// Returns whether the file and the heading that `link` names exist.
fn is_valid_link(pages: &BTreeMap<String, MarkdownPage>, link: &str) -> bool {
    let (path, anchor) = split_anchor(link);
    match pages.get(path) {
        Some(page) => anchor.is_empty() || page.anchors.contains(anchor),
        None => anchor.is_empty() && !path.starts_with("..") && Path::new(ROOT).join(path).exists(),
    }
}

/// Returns the paths of pages that `text` mentions: pages of the manual, and top-level pages such as
/// README.md.
fn find_references(text: &str) -> Vec<&str> {
    text.split(|character: char| !character.is_ascii_alphanumeric() && !"/.#_-".contains(character))
        .map(|word| word.trim_start_matches("../").trim_end_matches('.'))
        .filter(|word| word.starts_with("docs/") || word.starts_with(char::is_uppercase))
        .filter(|word| is_markdown(split_anchor(word).0))
        .collect()
}

/// Returns the pages of the manual in the order of the table of contents.
pub(crate) fn manual_pages() -> Vec<String> {
    let contents = read_page(TABLE_OF_CONTENTS);
    let mut seen = BTreeSet::new();

    let paths = contents.links.iter().map(|link| split_anchor(link).0.to_owned());
    paths.filter(|path| path.starts_with("docs/") && is_markdown(path) && seen.insert(path.clone())).collect()
}

#[test]
fn markdown_links_and_anchors_exist() {
    let pages = read_pages();
    let mut broken = Vec::new();
    for (path, page) in &pages {
        let links = page.links.iter().filter(|link| !is_valid_link(&pages, link));
        broken.extend(links.map(|link| format!("{path}: {link}")));
    }

    assert!(pages.contains_key(TABLE_OF_CONTENTS));
    assert!(broken.is_empty(), "broken links:\n{}", broken.join("\n"));
}

/// Covers comments, error messages, the web UI, deployment files and the shipped alerts.
#[test]
fn references_in_other_files_exist() {
    let pages = read_pages();
    let mut broken = Vec::new();
    let mut checked = 0;
    for path in list_files(Path::new("")).iter().filter(|path| !is_markdown(path)) {
        let bytes = std::fs::read(Path::new(ROOT).join(path)).unwrap();
        let Ok(text) = String::from_utf8(bytes) else { continue };

        for reference in text.lines().filter(|line| line.contains(".md")).flat_map(find_references) {
            checked += 1;
            if !is_valid_link(&pages, reference) {
                broken.push(format!("{path}: {reference}"));
            }
        }
    }

    assert!(checked > 100, "found only {checked} references");
    assert!(broken.is_empty(), "broken references:\n{}", broken.join("\n"));
}

#[test]
fn table_of_contents_lists_every_page() {
    let listed = manual_pages();
    let mut missing = list_files(Path::new("docs"));
    missing.retain(|path| is_markdown(path) && path != TABLE_OF_CONTENTS && !listed.contains(path));

    assert!(missing.is_empty(), "add these pages to {TABLE_OF_CONTENTS}: {missing:?}");
}

#[test]
fn missing_files_and_anchors_are_detected() {
    let pages = BTreeMap::from([("page.md".to_owned(), MarkdownPage::parse("page.md", "# Title"))]);
    for link in ["page.md", "page.md#title", "Cargo.toml"] {
        assert!(is_valid_link(&pages, link), "{link}");
    }
    for link in ["missing.md", "page.md#missing", "Cargo.toml#title", ".."] {
        assert!(!is_valid_link(&pages, link), "{link}");
    }
}

#[test]
fn references_are_found_in_source_text() {
    let text = "See `../../docs/README.md`, https://example.com/docs/other.md and README.md#quick-start.";
    assert_eq!(find_references(text), ["docs/README.md", "README.md#quick-start"]);
}
