//! Parses YAML text into a node tree. Aliases are expanded into copies of the anchored node. Depth and size
//! are limited, because the input is untrusted.

use std::collections::BTreeMap;

use granit_parser::{Event, Marker, ScalarStyle, ScanError, Span, Tag};

use crate::syntax::{new_parser, standardize};
use crate::{SourcePosition, YamlError};

const MAX_INPUT_BYTES: usize = 16 << 20;
/// The maximum nesting depth of lists and maps.
const MAX_DEPTH: usize = 64;
/// The maximum number of nodes, including the copies that anchors and aliases create.
const MAX_NODES: usize = 1 << 20;
/// Bytes of scalar text that count as one additional node toward [`MAX_NODES`].
const SCALAR_BYTES_PER_NODE: usize = 32;
/// What `!!` stands for in a tag.
const STANDARD_TAG_PREFIX: &str = "tag:yaml.org,2002:";
pub(crate) const NULL_SPELLINGS: [&str; 5] = ["", "~", "null", "Null", "NULL"];

/// A node of the YAML tree, with its source position.
#[derive(Clone, Debug, PartialEq)]
pub struct YamlNode {
    /// The position of the start of the node.
    pub position: SourcePosition,
    /// The type and content of the node.
    pub kind: NodeKind,
}

/// The type and content of a node.
#[derive(Clone, Debug, PartialEq)]
pub enum NodeKind {
    /// A null value with its spelling: `~`, `null`, or the empty string.
    Null(&'static str),
    /// Any other scalar.
    Scalar {
        /// The text as written, without quotes.
        text: String,
        /// Whether the scalar can be a number or boolean, because it is unquoted or tagged with such a type.
        plain: bool,
        /// Whether it has an application-specific tag, such as `!env`.
        has_custom_tag: bool,
    },
    /// A list.
    List(Vec<YamlNode>),
    /// Key-value pairs in source order, which may include duplicate keys.
    Map(Vec<(YamlNode, YamlNode)>),
}

impl YamlNode {
    /// Returns the root of a file that has no document.
    #[must_use]
    pub fn empty() -> Self {
        Self { position: SourcePosition::START, kind: NodeKind::Null("") }
    }

    pub(crate) fn is_null(&self) -> bool {
        matches!(self.kind, NodeKind::Null(_))
    }

    /// Returns the number of nested lists and maps.
    fn depth(&self) -> usize {
        match &self.kind {
            NodeKind::Null(_) | NodeKind::Scalar { .. } => 0,
            NodeKind::List(items) => 1 + items.iter().map(Self::depth).max().unwrap_or(0),
            NodeKind::Map(entries) => {
                1 + entries.iter().map(|(key, value)| key.depth().max(value.depth())).max().unwrap_or(0)
            }
        }
    }

    /// Returns the size that counts toward [`MAX_NODES`], excluding children.
    fn shallow_size(&self) -> usize {
        match &self.kind {
            NodeKind::Scalar { text, .. } => 1 + text.len() / SCALAR_BYTES_PER_NODE,
            _ => 1,
        }
    }

    /// Returns the size that counts toward [`MAX_NODES`], including children.
    fn size(&self) -> usize {
        match &self.kind {
            NodeKind::Null(_) | NodeKind::Scalar { .. } => self.shallow_size(),
            NodeKind::List(items) => 1 + items.iter().map(Self::size).sum::<usize>(),
            NodeKind::Map(entries) => {
                1 + entries.iter().map(|(key, value)| key.size() + value.size()).sum::<usize>()
            }
        }
    }

    /// Returns the node's type for error messages.
    pub(super) fn describe(&self) -> &'static str {
        match self.kind {
            NodeKind::Null(_) => "null",
            NodeKind::Scalar { .. } => "a single value",
            NodeKind::List(_) => "a list",
            NodeKind::Map(_) => "a map",
        }
    }
}

/// The first non-empty document of a file.
#[derive(Clone, Debug, PartialEq)]
pub struct YamlDocument {
    /// The root node, or `None` if the file has no non-empty document.
    pub root: Option<YamlNode>,
    /// Whether another document follows. Its content is ignored.
    pub has_more_documents: bool,
}

/// Parses the first non-empty document. Errors in later documents are ignored.
///
/// # Errors
/// [`YamlError`] if the syntax is invalid or a size limit is exceeded.
pub fn parse_first_document(text: &str) -> Result<YamlDocument, YamlError> {
    let mut roots = Vec::new();
    let has_more_documents = match parse_into(text, &mut roots) {
        Ok(()) => roots.len() > 1,
        Err(error) if roots.is_empty() => return Err(error),
        Err(_) => true,
    };
    Ok(YamlDocument { root: roots.into_iter().next(), has_more_documents })
}

/// Parses all non-empty documents.
///
/// # Errors
/// [`YamlError`] if the syntax is invalid or a size limit is exceeded.
pub fn parse_documents(text: &str) -> Result<Vec<YamlNode>, YamlError> {
    let mut roots = Vec::new();
    parse_into(text, &mut roots)?;
    Ok(roots)
}

/// Appends the root of each non-empty document to `roots`, up to the first error.
fn parse_into(text: &str, roots: &mut Vec<YamlNode>) -> Result<(), YamlError> {
    if text.len() > MAX_INPUT_BYTES {
        let message = format!(
            "file has {} bytes, which exceeds the limit of {MAX_INPUT_BYTES}; split the file",
            text.len()
        );
        return Err(YamlError { position: SourcePosition::START, message });
    }
    let text = strip_byte_order_marks(text);
    // The parser would treat NUL as the end of the file and silently drop the rest.
    if let Some((preceding, _)) = text.split_once('\0') {
        return Err(YamlError {
            position: SourcePosition::after(preceding),
            message: "unexpected NUL character".to_owned(),
        });
    }

    build_trees(&text, roots).or_else(|error| {
        let standard = standardize(&text).ok_or(error)?;
        roots.clear();
        build_trees(&standard, roots)
    })
}

fn build_trees(text: &str, roots: &mut Vec<YamlNode>) -> Result<(), YamlError> {
    let mut builder = TreeBuilder::default();
    for event in new_parser(text) {
        let (event, span) = event.map_err(|error| scan_error(&error, text))?;
        if let Event::DocumentEnd { .. } = event {
            roots.extend(builder.root.take().filter(|root| !root.is_null()));
            continue;
        }
        let position = event_position(&event, span, text);
        builder.handle_event(event, position)?;
    }
    Ok(())
}

/// Removes byte order marks at the start of lines. Concatenated files have one per document.
fn strip_byte_order_marks(text: &str) -> String {
    text.trim_start_matches('\u{feff}').replace("\n\u{feff}", "\n")
}

/// Classifies a scalar event.
fn classify_scalar(text: &str, style: ScalarStyle, tag: Option<&Tag>) -> NodeKind {
    let tag_type = tag.map(|tag| tag.suffix_in_namespace(STANDARD_TAG_PREFIX));
    let plain = match &tag_type {
        Some(name) => matches!(name.as_deref(), Some("null" | "bool" | "int" | "float")),
        None => matches!(style, ScalarStyle::Plain { .. }),
    };

    // The parser reports an omitted value as `~`.
    let spelling = if matches!(style, ScalarStyle::Plain { implicit: true, .. }) { "" } else { text };
    match NULL_SPELLINGS.into_iter().find(|null| plain && *null == spelling) {
        Some(null) => NodeKind::Null(null),
        None => NodeKind::Scalar { text: spelling.to_owned(), plain, has_custom_tag: tag_type == Some(None) },
    }
}

/// Returns the start of an event. As in other YAML parsers, a block scalar starts at its `|` or `>`.
fn event_position(event: &Event<'_>, span: Span, text: &str) -> SourcePosition {
    let start = marker_position(&span.start);
    let Event::Scalar {
        style:
            ScalarStyle::Literal { syntax: Some(syntax), .. } | ScalarStyle::Folded { syntax: Some(syntax), .. },
        ..
    } = event
    else {
        return start;
    };

    let content_offset = span.start.byte_offset().unwrap_or_default();
    let header_offset = content_offset.saturating_sub(syntax.header_bytes_before_span as usize);
    let line_offset = text[..header_offset].rfind(['\n', '\r']).map_or(0, |offset| offset + 1);
    let header_lines = SourcePosition::after(&text[header_offset..content_offset]).line - 1;
    SourcePosition {
        line: start.line - header_lines,
        ..SourcePosition::after(&text[line_offset..header_offset])
    }
}

fn scan_error(error: &ScanError, text: &str) -> YamlError {
    let position = marker_position(error.marker());

    // A no-break space looks like a separator but is part of a scalar, so the error may be reported on a later line.
    let preceding: Vec<&str> = text.lines().take(error.marker().line()).collect();
    let message = match preceding.into_iter().rposition(has_no_break_separator) {
        Some(index) => {
            format!("line {} has a no-break space (U+00A0) instead of a space: {}", index + 1, error.info())
        }
        None => error.info(),
    };
    YamlError { position, message }
}

/// Returns whether a line has a no-break space in its indentation, or after its dash or its key.
fn has_no_break_separator(line: &str) -> bool {
    let content = line.trim_start_matches([' ', '-']);
    let value = content.split_once(':').map_or("", |(_, value)| value);
    !content.starts_with('#') && (content.starts_with('\u{a0}') || value.starts_with('\u{a0}'))
}

fn marker_position(marker: &Marker) -> SourcePosition {
    SourcePosition { line: saturate_u32(marker.line()), column: saturate_u32(marker.col() + 1) }
}

fn saturate_u32(value: usize) -> u32 {
    u32::try_from(value).unwrap_or(u32::MAX)
}

/// A list or map whose end event has not arrived yet.
struct OpenCollection {
    position: SourcePosition,
    anchor: usize,
    content: CollectionContent,
}

enum CollectionContent {
    List(Vec<YamlNode>),
    /// The complete entries, and a key whose value has not been parsed yet.
    Map(Vec<(YamlNode, YamlNode)>, Option<YamlNode>),
}

/// Builds a tree from parser events.
#[derive(Default)]
struct TreeBuilder {
    root: Option<YamlNode>,
    open: Vec<OpenCollection>,
    anchors: BTreeMap<usize, YamlNode>,
    node_count: usize,
}

impl TreeBuilder {
    fn handle_event(&mut self, event: Event<'_>, position: SourcePosition) -> Result<(), YamlError> {
        match event {
            Event::Scalar { value, style, anchor_id: anchor, tag, .. } => {
                let kind = classify_scalar(&value, style, tag.as_deref());
                self.add_node(YamlNode { position, kind }, anchor)
            }
            Event::SequenceStart { anchor_id: anchor, .. } => {
                self.open_collection(position, anchor, CollectionContent::List(Vec::new()))
            }
            Event::MappingStart { anchor_id: anchor, .. } => {
                self.open_collection(position, anchor, CollectionContent::Map(Vec::new(), None))
            }
            Event::SequenceEnd { .. } | Event::MappingEnd { .. } => {
                let Some(OpenCollection { position, anchor, content }) = self.open.pop() else {
                    return Ok(());
                };
                let kind = match content {
                    CollectionContent::List(items) => NodeKind::List(items),
                    CollectionContent::Map(entries, _) => NodeKind::Map(entries),
                };
                self.add_node(YamlNode { position, kind }, anchor)
            }
            Event::Alias { anchor_id: anchor, .. } => {
                let Some(node) = self.anchors.get(&anchor) else {
                    let message = "an alias cannot appear inside the node that it refers to".to_owned();
                    return Err(YamlError { position, message });
                };
                self.check_depth(node.depth(), position)?;
                let size = node.size();
                self.count_nodes(size, position)?;
                let Some(node) = self.anchors.get(&anchor) else { return Ok(()) };
                // Report errors at the alias, because the anchored node may be valid where it is defined.
                let node = YamlNode { position, kind: node.kind.clone() };
                self.add_node(node, 0)
            }
            _ => Ok(()),
        }
    }

    /// Checks that a node with `depth` levels fits at the current nesting level.
    fn check_depth(&self, depth: usize, position: SourcePosition) -> Result<(), YamlError> {
        if self.open.len() + depth > MAX_DEPTH {
            let message = format!("lists and maps are nested more than {MAX_DEPTH} levels deep");
            return Err(YamlError { position, message });
        }
        Ok(())
    }

    fn open_collection(
        &mut self,
        position: SourcePosition,
        anchor: usize,
        content: CollectionContent,
    ) -> Result<(), YamlError> {
        self.check_depth(1, position)?;
        self.open.push(OpenCollection { position, anchor, content });
        Ok(())
    }

    /// Counts `nodes` toward [`MAX_NODES`]. Call this before copying nodes, so that the limit bounds memory.
    fn count_nodes(&mut self, nodes: usize, position: SourcePosition) -> Result<(), YamlError> {
        self.node_count += nodes;
        if self.node_count > MAX_NODES {
            let message = format!("file has more than {MAX_NODES} values; split the file");
            return Err(YamlError { position, message });
        }
        Ok(())
    }

    fn add_node(&mut self, node: YamlNode, anchor: usize) -> Result<(), YamlError> {
        self.count_nodes(node.shallow_size(), node.position)?;
        if anchor > 0 {
            self.count_nodes(node.size(), node.position)?;
            self.anchors.insert(anchor, node.clone());
        }
        match self.open.last_mut().map(|open| &mut open.content) {
            None => self.root = Some(node),
            Some(CollectionContent::List(items)) => items.push(node),
            Some(CollectionContent::Map(entries, key)) => match key.take() {
                None => *key = Some(node),
                Some(key) => entries.push((key, node)),
            },
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn root(text: &str) -> YamlNode {
        parse_first_document(text).unwrap().root.unwrap()
    }

    fn value<'a>(node: &'a YamlNode, key: &str) -> &'a YamlNode {
        let NodeKind::Map(entries) = &node.kind else { panic!("{node:?} is not a map") };
        let is_key = |node: &YamlNode| matches!(&node.kind, NodeKind::Scalar { text, .. } if text == key);
        &entries.iter().find(|(node, _)| is_key(node)).unwrap().1
    }

    #[test]
    fn nodes_have_source_positions() {
        let tree = root("a: 1\nb:\n  - c: 'x'\n    d: |\n      text\n");
        let position_of = |node: &YamlNode| node.position.to_string();
        assert_eq!(
            (position_of(&tree), position_of(value(&tree, "a"))),
            ("1:1".to_owned(), "1:4".to_owned())
        );
        let NodeKind::List(items) = &value(&tree, "b").kind else { panic!("expected a list") };
        assert_eq!(
            (position_of(&items[0]), position_of(value(&items[0], "c"))),
            ("3:5".to_owned(), "3:8".to_owned())
        );
        let block = value(&items[0], "d");
        assert_eq!(position_of(block), "4:8");
        assert_eq!(
            block.kind,
            NodeKind::Scalar { text: "text\n".to_owned(), plain: false, has_custom_tag: false }
        );
    }

    #[test]
    fn alias_is_copy_with_position_of_alias() {
        let tree = root("a: &x [1]\nb: *x\n");
        assert_eq!(value(&tree, "a").kind, value(&tree, "b").kind);
        assert_eq!(value(&tree, "b").position, SourcePosition { line: 2, column: 4 });
    }

    #[test]
    fn limits_alias_expansion() {
        let mut text = "a0: &a0 [x, x, x, x, x, x, x, x, x, x]\n".to_owned();
        for level in 1..9 {
            let alias = format!("*a{}", level - 1);
            text += &format!("a{level}: &a{level} [{}]\n", vec![alias; 10].join(", "));
        }
        assert!(parse_first_document(&text).unwrap_err().message.contains("more than"));
        assert!(parse_first_document(&"[".repeat(1000)).is_err());
        let (open, close) = ("[".repeat(40), "]".repeat(40));
        assert!(parse_first_document(&format!("a: &a {open}{close}\nb: {open}*a{close}\n")).is_err());
        let long = format!("a: &a {}\nb: [{}]\n", "x".repeat(100_000), vec!["*a"; 1_000].join(", "));
        assert!(parse_first_document(&long).unwrap_err().message.contains("more than"));
    }

    #[test]
    fn parses_first_document_and_detects_more() {
        assert_eq!(parse_first_document(""), Ok(YamlDocument { root: None, has_more_documents: false }));
        assert!(!parse_first_document("a: 1\n").unwrap().has_more_documents);
        assert!(!parse_first_document("---\na: 1\n---\n").unwrap().has_more_documents);
        assert!(parse_first_document("a: 1\n---\nb: 1\n").unwrap().has_more_documents);
        assert!(parse_first_document("a: [1\n").is_err());
    }
}
