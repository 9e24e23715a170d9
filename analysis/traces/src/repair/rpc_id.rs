//! Reconnects spans by RpcID, a path such as `0.2.1` that numbers the calls from the root to a span. The client
//! and server spans of a call have the same path.

use foldhash::HashMap;
use tricord_model::protobuf::{self, put};
use tricord_model::{SpanRecord, agent_ids};
use tricord_traceql::value::Kind;

use super::{NO_PARENT, SCOPE_NAME, SPAN_ATTRIBUTES, SPAN_KIND, parent_id, set_inferred_parent};
use crate::analysis::PLACEHOLDER;
use crate::union_find::UnionFind;

/// Longer paths are ignored, which bounds the search for a prefix.
const MAX_PATH_PARTS: usize = 64;

/// Returns the parts of a span's RpcID, or `None` if it is missing or invalid.
pub(super) fn read_path(span: &SpanRecord, attribute: &str) -> Option<Vec<u32>> {
    if attribute.is_empty() {
        return None;
    }
    let text = protobuf::attribute_text(&span.span, SPAN_ATTRIBUTES, attribute)?;
    text.splitn(MAX_PATH_PARTS, '.').map(|part| part.parse().ok()).collect()
}

/// A span, or a placeholder if its index is beyond the spans.
struct TreeNode {
    id: [u8; 8],
    parent: Option<usize>,
    is_inferred: bool,
}

struct CallTree<'a> {
    nodes: Vec<TreeNode>,
    by_id: HashMap<[u8; 8], usize>,
    /// For each path, the first node that did not receive the call, and the first node that did.
    by_path: HashMap<&'a [u32], [Option<usize>; 2]>,
    subtrees: UnionFind,
}

fn is_callee(span: &SpanRecord) -> bool {
    matches!(Kind::of_number(protobuf::number(&span.span, SPAN_KIND)), Kind::Server | Kind::Consumer)
}

impl<'a> CallTree<'a> {
    fn new(spans: &[SpanRecord], paths: &'a [(Vec<u32>, usize)]) -> Self {
        let mut tree = Self {
            nodes: spans
                .iter()
                .map(|span| TreeNode { id: span.span_id, parent: None, is_inferred: false })
                .collect(),
            by_id: spans.iter().enumerate().map(|(index, span)| (span.span_id, index)).collect(),
            by_path: HashMap::default(),
            // Each span with a path adds at most one placeholder.
            subtrees: UnionFind::new(spans.len() + paths.len()),
        };
        for (path, index) in paths {
            let sides = tree.by_path.entry(path.as_slice()).or_default();
            sides[usize::from(is_callee(&spans[*index]))].get_or_insert(*index);
        }
        tree
    }

    /// Adds a placeholder if the parent of `span` is lost. Returns the node that needs a parent, and that parent.
    fn infer_edge(&mut self, span: &SpanRecord, index: usize, path: &'a [u32]) -> Option<(usize, usize)> {
        let (stored_parent, parent_path) = (parent_id(span), path.split_last()?.1);
        if self.by_id.contains_key(&stored_parent) {
            return None;
        }
        let caller = self.by_path.get(path).and_then(|sides| sides[0]).filter(|_| is_callee(span));
        let parent = caller.or_else(|| self.find(parent_path));
        if parent_path.is_empty() || (stored_parent == NO_PARENT && parent.is_some()) {
            return Some((index, parent?));
        }
        let ancestor =
            parent.or_else(|| (1..parent_path.len()).rev().find_map(|len| self.find(&path[..len])));
        // With the lost span's ID, the placeholder also becomes the parent of the siblings that have no path.
        let (mut id, placeholder) = (stored_parent, self.nodes.len());
        if stored_parent == NO_PARENT {
            id = agent_ids::span_id(&[PLACEHOLDER.as_bytes(), &span.span_id]);
            self.attach(index, placeholder, true);
        }
        self.nodes.push(TreeNode { id, parent: None, is_inferred: false });
        self.by_id.insert(id, placeholder);
        if parent.is_none() {
            self.by_path.insert(parent_path, [None, Some(placeholder)]);
        }
        Some((placeholder, ancestor?))
    }

    /// Returns the node that makes the calls below `path`.
    fn find(&self, path: &[u32]) -> Option<usize> {
        self.by_path.get(path).and_then(|[caller, callee]| callee.or(*caller))
    }

    /// Sets a parent, unless that would create a cycle.
    fn attach(&mut self, child: usize, parent: usize, is_inferred: bool) {
        if self.subtrees.union(child as u32, parent as u32) {
            (self.nodes[child].parent, self.nodes[child].is_inferred) = (Some(parent), is_inferred);
        }
    }
}

/// Attaches each span whose parent is missing to the longest prefix of its path that exists, under a placeholder
/// if a span between them is lost. Sorts spans with equal start times by path.
pub(super) fn attach_orphans(spans: &mut Vec<SpanRecord>, attribute: &str) {
    let with_path = |(index, span): (usize, &SpanRecord)| Some((read_path(span, attribute)?, index));
    let mut paths: Vec<(Vec<u32>, usize)> = spans.iter().enumerate().filter_map(with_path).collect();
    if paths.is_empty() {
        return;
    }
    // Short paths come first, so that a placeholder is added before the placeholders below it.
    paths.sort_by_key(|(path, _)| path.len());
    let mut tree = CallTree::new(spans, &paths);
    let mut inferred = Vec::new();
    for (path, index) in &paths {
        inferred.extend(tree.infer_edge(&spans[*index], *index, path));
    }
    // The stored edges take precedence if the paths contradict them.
    for (index, span) in spans.iter().enumerate() {
        if let Some(parent) = tree.by_id.get(&parent_id(span)).copied() {
            tree.attach(index, parent, false);
        }
    }
    for (child, parent) in inferred {
        tree.attach(child, parent, true);
    }
    add_placeholders(spans, &tree.nodes);
    for (span, node) in spans.iter_mut().zip(&tree.nodes).filter(|(_, node)| node.is_inferred) {
        set_inferred_parent(span, node.parent.map_or(NO_PARENT, |parent| tree.nodes[parent].id), "rpc_id");
    }
    spans.sort_by_cached_key(|span| (span.start_ns, read_path(span, attribute)));
}

/// Appends a span for each placeholder. It covers the time of its children, and has the first child's resource.
fn add_placeholders(spans: &mut Vec<SpanRecord>, nodes: &[TreeNode]) {
    let stored_count = spans.len();
    let mut extents: Vec<Option<SpanRecord>> = vec![None; nodes.len() - stored_count];
    for index in (0..stored_count).chain((stored_count..nodes.len()).rev()) {
        let Some(parent) = nodes[index].parent.and_then(|parent| parent.checked_sub(stored_count)) else {
            continue;
        };
        if let Some(child) = spans.get(index).or_else(|| extents[index - stored_count].as_ref()).cloned() {
            let (start_ns, end_ns) = (child.start_ns, child.end_ns);
            let extent = extents[parent].get_or_insert(child);
            (extent.start_ns, extent.end_ns) = (extent.start_ns.min(start_ns), extent.end_ns.max(end_ns));
        }
    }
    // No extent is missing, because each placeholder was added for a child.
    let placeholders = extents.into_iter().flatten().zip(&nodes[stored_count..]);
    spans.extend(placeholders.map(|(extent, node)| encode_placeholder(node.id, extent)));
}

fn encode_placeholder(span_id: [u8; 8], extent: SpanRecord) -> SpanRecord {
    let [mut scope, mut bool_value, mut attribute, mut span]: [Vec<u8>; 4] = Default::default();
    put::bytes(SCOPE_NAME, PLACEHOLDER.as_bytes(), &mut scope);
    put::varint(2, 1, &mut bool_value);
    put::bytes(1, PLACEHOLDER.as_bytes(), &mut attribute);
    put::bytes(2, &bool_value, &mut attribute);
    put::bytes(1, &extent.trace_id.0, &mut span);
    put::bytes(2, &span_id, &mut span);
    put::bytes(5, b"lost span", &mut span);
    put::fixed64(7, extent.start_ns, &mut span);
    put::fixed64(8, extent.end_ns, &mut span);
    put::bytes(SPAN_ATTRIBUTES, &attribute, &mut span);
    SpanRecord { span_id, scope: scope.into(), scope_schema_url: String::new(), span: span.into(), ..extent }
}
