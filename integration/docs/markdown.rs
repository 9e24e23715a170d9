//! Extracts the links and heading anchors of a Markdown page.

use std::collections::BTreeSet;

use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};

#[derive(Default)]
pub(super) struct MarkdownPage {
    /// The targets of local links and images, in page order and relative to the repository's root.
    pub(super) links: Vec<String>,
    pub(super) anchors: BTreeSet<String>,
}

impl MarkdownPage {
    /// Parses the page at `path`, which is relative to the repository's root.
    pub(super) fn parse(path: &str, markdown: &str) -> Self {
        let mut page = Self::default();
        let mut heading = String::new();
        for event in Parser::new_ext(markdown, Options::ENABLE_TABLES) {
            match event {
                Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => {
                    page.add_link(path, &dest_url)
                }
                Event::Html(html) | Event::InlineHtml(html) => page.add_html_links(path, &html),
                Event::Start(Tag::Heading { .. }) => heading.clear(),
                Event::Text(text) | Event::Code(text) => heading.push_str(&text),
                Event::End(TagEnd::Heading(_)) => page.add_anchor(&heading),
                _ => {}
            }
        }
        page
    }

    fn add_link(&mut self, path: &str, target: &str) {
        let is_external = target.contains("://") || target.starts_with("mailto:");
        if !is_external {
            self.links.push(resolve_link(path, target));
        }
    }

    fn add_html_links(&mut self, path: &str, html: &str) {
        for attribute in ["href=\"", "src=\"", "srcset=\""] {
            for target in html.split(attribute).skip(1).filter_map(|rest| rest.split('"').next()) {
                self.add_link(path, target);
            }
        }
    }

    /// Adds the anchor that GitHub generates for `heading`. Repeated headings get a numeric suffix.
    fn add_anchor(&mut self, heading: &str) {
        let mut slug = heading.to_lowercase().replace(' ', "-");
        slug.retain(|character| character.is_alphanumeric() || matches!(character, '-' | '_'));

        let mut anchor = slug.clone();
        let mut repeats = 0;
        while self.anchors.contains(&anchor) {
            repeats += 1;
            anchor = format!("{slug}-{repeats}");
        }
        self.anchors.insert(anchor);
    }
}

/// Converts a link on the page at `path` into a link relative to the repository's root.
fn resolve_link(path: &str, target: &str) -> String {
    if target.starts_with('#') {
        return format!("{path}{target}");
    }

    let mut segments: Vec<&str> = path.split('/').collect();
    segments.pop();
    for segment in target.split('/').filter(|segment| *segment != ".") {
        if segment == ".." && segments.last().is_some_and(|last| *last != "..") {
            segments.pop();
        } else {
            segments.push(segment);
        }
    }
    segments.join("/")
}

#[test]
fn links_are_relative_to_the_root() {
    let markdown = "[a](../b.md#c) [d](#e) [f](https://example.com) `[g](h)` <img src=\"i.png\">";
    assert_eq!(MarkdownPage::parse("x/y.md", markdown).links, ["b.md#c", "x/y.md#e", "x/i.png"]);
}

#[test]
fn anchors_follow_github() {
    let page = MarkdownPage::parse("x.md", "# A `b_c` (d)\ntext\n## E\n## E\n```\n# F\n```\n");
    let anchors: Vec<String> = page.anchors.into_iter().collect();
    assert_eq!(anchors, ["a-b_c-d", "e", "e-1"]);
}
