//! Parses YAML text into a node tree. Aliases are expanded into copies of the anchored node. Depth and size
//! are limited, because the input is untrusted.

use std::borrow::Cow;
use std::collections::BTreeMap;

use saphyr_parser::{Event, Parser, ScalarStyle, ScanError, Span, Tag};

use super::{Place, YamlError};

const MAX_BYTES: usize = 16 << 20;
/// The maximum nesting depth of lists and maps.
const MAX_DEPTH: usize = 64;
/// The maximum number of nodes, including the copies that anchors and aliases create.
const MAX_NODES: usize = 1 << 20;
/// A scalar counts as one additional node toward [`MAX_NODES`] for each multiple of this length.
const NODE_BYTES: usize = 32;
const NULL_SPELLINGS: [&str; 5] = ["", "~", "null", "Null", "NULL"];

/// A node of the YAML tree, with its source position.
#[derive(Clone, Debug, PartialEq)]
pub struct Node {
    /// The position of the start of the node.
    pub place: Place,
    /// The type and content of the node.
    pub kind: Kind,
}

/// The type and content of a node.
#[derive(Clone, Debug, PartialEq)]
pub enum Kind {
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
    List(Vec<Node>),
    /// Key-value pairs in source order, which may include duplicate keys.
    Map(Vec<(Node, Node)>),
}

impl Node {
    /// Returns the root of a file that has no document.
    #[must_use]
    pub fn empty() -> Self {
        Self { place: Place::START, kind: Kind::Null("") }
    }

    pub(crate) fn is_null(&self) -> bool {
        matches!(self.kind, Kind::Null(_))
    }

    /// Returns the number of nested lists and maps.
    fn depth(&self) -> usize {
        match &self.kind {
            Kind::Null(_) | Kind::Scalar { .. } => 0,
            Kind::List(items) => 1 + items.iter().map(Self::depth).max().unwrap_or(0),
            Kind::Map(entries) => {
                1 + entries.iter().map(|(key, value)| key.depth().max(value.depth())).max().unwrap_or(0)
            }
        }
    }

    /// Returns the size that counts toward [`MAX_NODES`], excluding children.
    fn own_size(&self) -> usize {
        match &self.kind {
            Kind::Scalar { text, .. } => 1 + text.len() / NODE_BYTES,
            _ => 1,
        }
    }

    /// Returns the size that counts toward [`MAX_NODES`], including children.
    fn size(&self) -> usize {
        match &self.kind {
            Kind::Null(_) | Kind::Scalar { .. } => self.own_size(),
            Kind::List(items) => 1 + items.iter().map(Self::size).sum::<usize>(),
            Kind::Map(entries) => {
                1 + entries.iter().map(|(key, value)| key.size() + value.size()).sum::<usize>()
            }
        }
    }

    /// Returns the node's type for error messages.
    pub(super) fn describe(&self) -> &'static str {
        match self.kind {
            Kind::Null(_) => "nothing",
            Kind::Scalar { .. } => "a single value",
            Kind::List(_) => "a list",
            Kind::Map(_) => "a map",
        }
    }
}

/// The first non-empty document of a file.
#[derive(Clone, Debug, PartialEq)]
pub struct Document {
    /// The root node, or `None` if the file has no non-empty document.
    pub root: Option<Node>,
    /// Whether another document follows. Its content is ignored.
    pub more: bool,
}

/// Parses the first non-empty document. Errors in later documents are ignored.
///
/// # Errors
/// [`YamlError`] if the syntax is invalid or a size limit is exceeded.
pub fn read(text: &str) -> Result<Document, YamlError> {
    let mut roots = Vec::new();
    let more = match parse(text, &mut roots) {
        Ok(()) => roots.len() > 1,
        Err(error) if roots.is_empty() => return Err(error),
        Err(_) => true,
    };
    Ok(Document { root: roots.into_iter().next(), more })
}

/// Parses all non-empty documents.
///
/// # Errors
/// [`YamlError`] if the syntax is invalid or a size limit is exceeded.
pub fn read_all(text: &str) -> Result<Vec<Node>, YamlError> {
    let mut roots = Vec::new();
    parse(text, &mut roots)?;
    Ok(roots)
}

/// Appends the root of each non-empty document to `roots`, up to the first error.
fn parse(text: &str, roots: &mut Vec<Node>) -> Result<(), YamlError> {
    if text.len() > MAX_BYTES {
        let message = format!("the text has {} bytes, at most {MAX_BYTES} are read: split it", text.len());
        return Err(YamlError { place: Place::START, message });
    }
    let text = strip_byte_order_marks(text);
    // YAML allows a tab between a colon and a plain value, but the parser does not. Positions stay the same.
    if text.contains(":\t") && has_syntax_error(&text) {
        return parse(&text.replace(":\t", ": "), roots);
    }
    // The parser would treat NUL as the end of the file and silently drop the rest.
    if let Some((before, _)) = text.split_once('\0') {
        return Err(YamlError {
            place: Place::after(before),
            message: "unexpected NUL character".to_owned(),
        });
    }
    let lines: Vec<&str> = text.lines().collect();
    let mut tree = Tree::default();
    for event in Parser::new_from_str(&text) {
        let (event, span) = event.map_err(|error| scan_error(&error))?;
        if event == Event::DocumentEnd {
            roots.extend(tree.root.take().filter(|root| !root.is_null()));
            continue;
        }
        let mut place = place(span);
        if let Event::Scalar(_, ScalarStyle::Literal | ScalarStyle::Folded, ..) = event {
            place = sign_of_block(&lines, place);
        }
        tree.take(event, place)?;
    }
    Ok(())
}

/// Returns whether `text` has a syntax error. Size limits are not checked.
pub(crate) fn has_syntax_error(text: &str) -> bool {
    Parser::new_from_str(text).any(|event| event.is_err())
}

/// Removes byte order marks at the start of lines. Concatenated files have one per document.
pub(crate) fn strip_byte_order_marks(text: &str) -> String {
    text.trim_start_matches('\u{feff}').replace("\n\u{feff}", "\n")
}

/// Classifies a scalar event.
fn scalar(text: Cow<'_, str>, style: ScalarStyle, tag: Option<&Tag>) -> Kind {
    let is_typed = |tag: &Tag| {
        tag.is_yaml_core_schema() && matches!(tag.suffix.as_str(), "null" | "bool" | "int" | "float")
    };
    let plain = tag.map_or(style == ScalarStyle::Plain, is_typed);
    // The parser reports an omitted value as a borrowed `~`, and a written `~` as an owned string.
    let written: &str = if matches!(text, Cow::Borrowed("~")) { "" } else { &text };
    let null = NULL_SPELLINGS.into_iter().find(|null| plain && *null == written);
    match null {
        Some(null) => Kind::Null(null),
        None => {
            let has_custom_tag = tag.is_some_and(|tag| !tag.is_yaml_core_schema());
            Kind::Scalar { text: text.into_owned(), plain, has_custom_tag }
        }
    }
}

/// Returns the position of the `|` or `>` indicator of the block scalar whose content starts at
/// `content_start`. Other YAML parsers report the value at that position.
fn sign_of_block(lines: &[&str], text: Place) -> Place {
    let before = lines.iter().take(text.line.saturating_sub(1) as usize).enumerate();
    let Some((line, header)) = before.rev().find(|(_, line)| !line.trim().is_empty()) else { return text };
    let is_sign = |rest: &str| {
        let behind = rest
            .strip_prefix(['|', '>'])
            .map(|rest| rest.trim_start_matches(['+', '-', '1', '2', '3', '4', '5', '6', '7', '8', '9']));
        behind.is_some_and(|rest| {
            rest.trim().is_empty() || rest.trim_start().starts_with('#') && rest.starts_with([' ', '\t'])
        })
    };
    let column = header.char_indices().position(|(at, _)| is_sign(&header[at..]));
    column.map_or(text, |column| Place { line: number(line + 1), column: number(column + 1) })
}

fn scan_error(error: &ScanError) -> YamlError {
    let mark = error.marker();
    let place = Place { line: number(mark.line()), column: number(mark.col() + 1) };
    YamlError { place, message: error.info().to_owned() }
}

fn place(span: Span) -> Place {
    Place { line: number(span.start.line()), column: number(span.start.col() + 1) }
}

fn number(value: usize) -> u32 {
    u32::try_from(value).unwrap_or(u32::MAX)
}

/// A list or map whose end event has not arrived yet.
struct Open {
    place: Place,
    anchor: usize,
    content: Content,
}

enum Content {
    List(Vec<Node>),
    /// The complete entries, and a key whose value has not been parsed yet.
    Map(Vec<(Node, Node)>, Option<Node>),
}

/// Builds a tree from parser events.
#[derive(Default)]
struct Tree {
    root: Option<Node>,
    open: Vec<Open>,
    anchors: BTreeMap<usize, Node>,
    nodes: usize,
}

impl Tree {
    fn take(&mut self, event: Event<'_>, place: Place) -> Result<(), YamlError> {
        match event {
            Event::Scalar(text, style, anchor, tag) => {
                let kind = scalar(text, style, tag.as_deref());
                self.put(Node { place, kind }, anchor)
            }
            Event::SequenceStart(anchor, _) => self.begin(place, anchor, Content::List(Vec::new())),
            Event::MappingStart(anchor, _) => self.begin(place, anchor, Content::Map(Vec::new(), None)),
            Event::SequenceEnd | Event::MappingEnd => {
                let Some(Open { place, anchor, content }) = self.open.pop() else { return Ok(()) };
                let kind = match content {
                    Content::List(items) => Kind::List(items),
                    Content::Map(entries, _) => Kind::Map(entries),
                };
                self.put(Node { place, kind }, anchor)
            }
            Event::Alias(anchor) => {
                let Some(node) = self.anchors.get(&anchor) else {
                    let message = "an alias cannot stand within what it names".to_owned();
                    return Err(YamlError { place, message });
                };
                self.check_depth(node.depth(), place)?;
                let size = node.size();
                self.count(size, place)?;
                let Some(node) = self.anchors.get(&anchor) else { return Ok(()) };
                // Report errors at the alias, because the anchored node may be valid where it is defined.
                let node = Node { place, kind: node.kind.clone() };
                self.put(node, 0)
            }
            _ => Ok(()),
        }
    }

    /// Checks that a node with `depth` levels fits at the current nesting level.
    fn check_depth(&self, depth: usize, place: Place) -> Result<(), YamlError> {
        if self.open.len() + depth > MAX_DEPTH {
            let message = format!("more than {MAX_DEPTH} lists and maps stand in one another");
            return Err(YamlError { place, message });
        }
        Ok(())
    }

    fn begin(&mut self, place: Place, anchor: usize, content: Content) -> Result<(), YamlError> {
        self.check_depth(1, place)?;
        self.open.push(Open { place, anchor, content });
        Ok(())
    }

    /// Counts `nodes` toward [`MAX_NODES`]. Call this before copying nodes, so that the limit bounds memory.
    fn count(&mut self, nodes: usize, place: Place) -> Result<(), YamlError> {
        self.nodes += nodes;
        match self.nodes > MAX_NODES {
            true => Err(YamlError {
                place,
                message: format!("there are more than {MAX_NODES} values: split the file"),
            }),
            false => Ok(()),
        }
    }

    fn put(&mut self, node: Node, anchor: usize) -> Result<(), YamlError> {
        self.count(node.own_size(), node.place)?;
        if anchor > 0 {
            self.count(node.size(), node.place)?;
            self.anchors.insert(anchor, node.clone());
        }
        match self.open.last_mut().map(|open| &mut open.content) {
            None => self.root = Some(node),
            Some(Content::List(items)) => items.push(node),
            Some(Content::Map(entries, key)) => match key.take() {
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

    fn root(text: &str) -> Node {
        read(text).unwrap().root.unwrap()
    }

    fn value<'a>(node: &'a Node, key: &str) -> &'a Node {
        let Kind::Map(entries) = &node.kind else { panic!("{node:?} is no map") };
        let is_key = |node: &Node| matches!(&node.kind, Kind::Scalar { text, .. } if text == key);
        &entries.iter().find(|(node, _)| is_key(node)).unwrap().1
    }

    #[test]
    fn nodes_know_their_places() {
        let tree = root("a: 1\nb:\n  - c: 'x'\n    d: |\n      text\n");
        let at = |node: &Node| node.place.to_string();
        assert_eq!((at(&tree), at(value(&tree, "a"))), ("1:1".to_owned(), "1:4".to_owned()));
        let Kind::List(items) = &value(&tree, "b").kind else { panic!("no list") };
        assert_eq!((at(&items[0]), at(value(&items[0], "c"))), ("3:5".to_owned(), "3:8".to_owned()));
        let block = value(&items[0], "d");
        assert_eq!(at(block), "4:8");
        assert_eq!(
            block.kind,
            Kind::Scalar { text: "text\n".to_owned(), plain: false, has_custom_tag: false }
        );
    }

    #[test]
    fn aliases_are_copies_at_their_own_place() {
        let tree = root("a: &x [1]\nb: *x\n");
        assert_eq!(value(&tree, "a").kind, value(&tree, "b").kind);
        assert_eq!(value(&tree, "b").place, Place { line: 2, column: 4 });
    }

    #[test]
    fn aliases_cannot_fill_the_memory() {
        let mut text = "a0: &a0 [x, x, x, x, x, x, x, x, x, x]\n".to_owned();
        for level in 1..9 {
            let below = format!("*a{}", level - 1);
            text += &format!("a{level}: &a{level} [{}]\n", vec![below; 10].join(", "));
        }
        assert!(read(&text).unwrap_err().message.contains("more than"));
        assert!(read(&"[".repeat(1000)).is_err());
        let (open, close) = ("[".repeat(40), "]".repeat(40));
        assert!(read(&format!("a: &a {open}{close}\nb: {open}*a{close}\n")).is_err());
        let long = format!("a: &a {}\nb: [{}]\n", "x".repeat(100_000), vec!["*a"; 1_000].join(", "));
        assert!(read(&long).unwrap_err().message.contains("more than"));
    }

    #[test]
    fn only_the_first_document_counts() {
        assert_eq!(read(""), Ok(Document { root: None, more: false }));
        assert!(!read("a: 1\n").unwrap().more);
        assert!(!read("---\na: 1\n---\n").unwrap().more);
        assert!(read("a: 1\n---\nb: 1\n").unwrap().more);
        assert!(read("a: [1\n").is_err());
    }
}
