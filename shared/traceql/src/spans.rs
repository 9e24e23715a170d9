//! The evaluator's view of a trace: access to span values and the parent-child tree.

use std::cell::OnceCell;

use foldhash::{HashMap, HashMapExt};
use smallvec::SmallVec;

use crate::ast::{Attribute, Intrinsic, Relation, Scope};
use crate::value::Value;

/// Indexed access to some or all spans of a trace.
pub trait SpanSource {
    /// Returns the number of spans.
    fn span_count(&self) -> usize;

    /// Returns the IDs and timestamps of a span.
    fn header(&self, span: usize) -> SpanHeader;

    /// Returns the number of events or links of a span, depending on `scope`.
    fn member_count(&self, span: usize, scope: Scope) -> usize;

    /// Returns the values of a span-local attribute. For event and link attributes, `member` is the index of
    /// the event or link.
    fn values(&self, span: usize, attribute: &Attribute, member: usize) -> AttributeValues<'_>;

    /// Returns the keys of a span's attributes in a scope.
    fn attribute_names(&self, span: usize, scope: Scope) -> Vec<&str>;

    /// Returns the sampling weight of a span, which is the number of original spans that it represents.
    fn weight(&self, _span: usize) -> u64 {
        1
    }
}

/// The span fields needed to build the trace tree.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SpanHeader {
    /// The span ID.
    pub id: [u8; 8],
    /// The parent span ID, or all zeros for a root span.
    pub parent_id: [u8; 8],
    /// Whether the span kind is `server`. A client span and a server span may share an ID.
    pub is_server: bool,
    /// Whether the span kind is `client`.
    pub is_client: bool,
    /// The start time in Unix nanoseconds.
    pub start_ns: u64,
    /// The end time in Unix nanoseconds.
    pub end_ns: u64,
}

impl SpanHeader {
    /// Returns the sort key for choosing among several root spans. The span with the greatest key is the root
    /// of the trace.
    #[must_use]
    pub fn root_rank(&self) -> (u64, u64, [u8; 8]) {
        (self.end_ns.saturating_sub(self.start_ns), self.start_ns, self.id)
    }
}

/// Returns the index of the span that names a trace: its longest root or, if it has none, the longest span that
/// is its own parent.
#[must_use]
pub fn find_root(headers: &[SpanHeader]) -> Option<usize> {
    let longest = |is_candidate: fn(&SpanHeader) -> bool| {
        let candidates = (0..headers.len()).filter(|index| is_candidate(&headers[*index]));
        candidates.max_by_key(|index| headers[*index].root_rank())
    };
    longest(|header| header.parent_id == [0; 8]).or_else(|| {
        let index = longest(|header| header.parent_id == header.id)?;
        // A server span may share the ID of the client span that is its parent.
        let id = headers[index].id;
        headers.iter().all(|other| other.id != id || other.parent_id == id).then_some(index)
    })
}

/// Returns the index of each span's parent, if it is in the trace.
///
/// In Zipkin's model, both spans of a call have the same ID and parent ID. The client span is then the parent of the
/// server span, and the server span is the parent of the spans that refer to the ID.
#[must_use]
pub fn find_parents(headers: &[SpanHeader]) -> Vec<Option<u32>> {
    // For each ID, the first server span, the first client span and the first other span.
    let mut by_id: HashMap<[u8; 8], [Option<u32>; 3]> = HashMap::with_capacity(headers.len());
    for (index, header) in headers.iter().enumerate() {
        let slot = if header.is_server { 0 } else { 2 - usize::from(header.is_client) };
        by_id.entry(header.id).or_default()[slot].get_or_insert(index as u32);
    }

    let has_shared_ids = by_id.len() < headers.len();
    let find_parent = |(index, header): (usize, &SpanHeader)| {
        if has_shared_ids
            && header.is_server
            && let Some([_, Some(client), _]) = by_id.get(&header.id)
        {
            return Some(*client);
        }

        let candidates = by_id.get(&header.parent_id).filter(|_| header.parent_id != [0; 8])?;
        // A server span that refers to its own ID means the other span with that ID.
        let skipped = usize::from(header.is_server && header.parent_id == header.id);
        let parent = candidates.iter().skip(skipped).find_map(|candidate| *candidate);
        parent.filter(|parent| *parent as usize != index)
    };
    headers.iter().enumerate().map(find_parent).collect()
}

/// The value of an attribute on one span: absent, a single value or a list.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AttributeValues<'a> {
    /// The single value or the list elements. Empty if the attribute is absent.
    pub items: SmallVec<[Value<'a>; 1]>,
    /// Whether the attribute is a list. Distinguishes a one-element list from a single value.
    pub is_list: bool,
}

impl<'a> From<Value<'a>> for AttributeValues<'a> {
    #[inline]
    fn from(value: Value<'a>) -> Self {
        let items = if matches!(value, Value::Nil) { SmallVec::new() } else { SmallVec::from_buf([value]) };
        Self { items, is_list: false }
    }
}

impl AttributeValues<'_> {
    /// Returns a copy that borrows the strings.
    #[must_use]
    pub fn borrowed(&self) -> AttributeValues<'_> {
        if let [value] = self.items.as_slice() {
            return AttributeValues { is_list: self.is_list, ..value.borrowed().into() };
        }
        AttributeValues { items: self.items.iter().map(Value::borrowed).collect(), is_list: self.is_list }
    }

    /// Converts borrowed strings into owned strings.
    #[must_use]
    pub fn into_owned(self) -> AttributeValues<'static> {
        AttributeValues {
            items: self.items.into_iter().map(Value::into_owned).collect(),
            is_list: self.is_list,
        }
    }
}

/// The properties of a trace that depend on several spans. Each is computed on first use, because most queries need
/// none of them. For structural operators, a span that is not connected to a root is not related to any other span.
pub struct TraceTree<'a> {
    spans: &'a dyn SpanSource,
    headers: OnceCell<Vec<SpanHeader>>,
    structure: OnceCell<TreeStructure>,
    root: OnceCell<Option<usize>>,
    duration_ns: OnceCell<i64>,
}

impl<'t> TraceTree<'t> {
    /// Creates the tree of a trace.
    #[must_use]
    pub fn new(spans: &'t dyn SpanSource) -> Self {
        Self {
            spans,
            headers: OnceCell::new(),
            structure: OnceCell::new(),
            root: OnceCell::new(),
            duration_ns: OnceCell::new(),
        }
    }

    fn headers(&self) -> &[SpanHeader] {
        self.headers
            .get_or_init(|| (0..self.spans.span_count()).map(|span| self.spans.header(span)).collect())
    }

    pub(crate) fn structure(&self) -> &TreeStructure {
        self.structure.get_or_init(|| TreeStructure::new(self.headers()))
    }

    /// Returns the parent of a span if it is in the trace. A chain of parents does not always reach a root:
    /// it can end early or form a cycle.
    #[must_use]
    pub fn parent(&self, span: usize) -> Option<usize> {
        self.structure().parents[span].map(|parent| parent as usize)
    }

    fn duration_ns(&self) -> i64 {
        *self.duration_ns.get_or_init(|| {
            let start = self.headers().iter().map(|header| header.start_ns).min().unwrap_or(0);
            let end = self.headers().iter().map(|header| header.end_ns).max().unwrap_or(0);
            i64::try_from(end.saturating_sub(start)).unwrap_or(i64::MAX)
        })
    }

    /// Returns the value of an attribute that depends on other spans of the trace.
    pub(crate) fn attribute_values(&self, span: usize, attribute: &Attribute) -> AttributeValues<'t> {
        let spans = self.spans;
        let field = match attribute {
            Attribute::Intrinsic(field) => *field,
            Attribute::OfParent(inner) => {
                let parent = self.parent(span);
                return parent.map_or_else(AttributeValues::default, |parent| spans.values(parent, inner, 0));
            }
            Attribute::Named(..) | Attribute::Tag(_) => return AttributeValues::default(),
        };
        let root_value = |attribute: &Attribute| match *self.root.get_or_init(|| find_root(self.headers())) {
            Some(root) => spans.values(root, attribute, 0),
            None => Value::text("").into(),
        };
        let nested_set_value =
            |field_index: usize| Value::Int(self.structure().nested_set[span][field_index]).into();
        match field {
            Intrinsic::ChildCount => Value::Int(i64::from(self.structure().child_counts[span])).into(),
            Intrinsic::TraceDuration => Value::Duration(self.duration_ns()).into(),
            Intrinsic::RootName => root_value(&Attribute::Intrinsic(Intrinsic::Name)),
            Intrinsic::RootService => root_value(&service_name()),
            Intrinsic::NestedSetLeft => nested_set_value(0),
            Intrinsic::NestedSetRight => nested_set_value(1),
            Intrinsic::NestedSetParent => nested_set_value(2),
            _ => AttributeValues::default(),
        }
    }
}

/// The parent-child structure of a trace.
pub(crate) struct TreeStructure {
    /// The index of each span's parent.
    parents: Vec<Option<u32>>,
    /// The number of each span's children.
    child_counts: Vec<u32>,
    /// The spans that are connected to a root, in depth-first preorder.
    preorder: Vec<u32>,
    /// The nested set numbers of each span: left, right and the parent's left.
    nested_set: Vec<[i64; 3]>,
}

impl TreeStructure {
    fn new(headers: &[SpanHeader]) -> Self {
        let parents = find_parents(headers);

        let mut children: Vec<SmallVec<[u32; 4]>> = vec![SmallVec::new(); headers.len()];
        for (index, parent) in parents.iter().enumerate() {
            if let Some(parent) = parent {
                children[*parent as usize].push(index as u32);
            }
        }

        let preorder = Vec::with_capacity(headers.len());
        let child_counts = children.iter().map(|list| list.len() as u32).collect();
        let mut tree = Self { parents, child_counts, preorder, nested_set: vec![[0; 3]; headers.len()] };
        let mut counter = 0;
        for (index, header) in headers.iter().enumerate() {
            if header.parent_id == [0; 8] && tree.parents[index].is_none() {
                tree.assign_nested_set(index, &children, &mut counter);
            }
        }
        tree
    }

    /// Assigns nested set numbers to a root and its descendants, and appends them to `preorder`.
    fn assign_nested_set(&mut self, root: usize, children: &[SmallVec<[u32; 4]>], counter: &mut i64) {
        let mut next = || {
            *counter += 1;
            *counter
        };
        self.nested_set[root] = [next(), 0, -1];
        self.preorder.push(root as u32);
        let mut path = vec![(root, 0)];
        while let Some((span, next_child)) = path.last_mut() {
            if let Some(child_index) = children[*span].get(*next_child).map(|index| *index as usize) {
                *next_child += 1;
                self.nested_set[child_index] = [next(), 0, self.nested_set[*span][0]];
                self.preorder.push(child_index as u32);
                path.push((child_index, 0));
            } else {
                self.nested_set[*span][1] = next();
                path.pop();
            }
        }
    }

    /// Returns whether a span is connected to a root.
    fn is_attached(&self, span: u32) -> bool {
        self.nested_set[span as usize][0] > 0
    }

    /// Returns the `candidates` that have the given relation to at least one of `targets`.
    pub(crate) fn filter_related(&self, candidates: &[u32], relation: Relation, targets: &[u32]) -> Vec<u32> {
        let mut marks = vec![0u32; self.parents.len()];
        let marked = targets.iter().filter(|span| self.is_attached(**span));
        match relation {
            Relation::Child | Relation::Descendant => marked.for_each(|span| marks[*span as usize] = 1),
            Relation::Parent | Relation::Ancestor | Relation::Sibling => {
                // Add a slot for a virtual parent of all roots, which makes them siblings.
                marks.push(0);
                let virtual_parent = self.parents.len();
                marked.for_each(|span| {
                    marks[self.parents[*span as usize].map_or(virtual_parent, |parent| parent as usize)] += 1;
                });
            }
        }
        match relation {
            Relation::Descendant => {
                for span in &self.preorder {
                    if let Some(parent) = self.parents[*span as usize] {
                        let parent_mark = marks[parent as usize];
                        marks[*span as usize] |= (parent_mark & 1) << 1 | parent_mark & 2;
                    }
                }
            }
            Relation::Ancestor => {
                for span in self.preorder.iter().rev() {
                    if let Some(parent) = self.parents[*span as usize] {
                        marks[parent as usize] |= u32::from(marks[*span as usize] > 0);
                    }
                }
            }
            _ => {}
        }
        let is_related = |span: &u32| {
            let (index, parent) = (*span as usize, self.parents[*span as usize]);
            match relation {
                Relation::Child => parent.is_some_and(|parent| marks[parent as usize] > 0),
                Relation::Descendant => marks[index] & 2 > 0,
                Relation::Parent | Relation::Ancestor => marks[index] > 0,
                Relation::Sibling => {
                    let self_count = u32::from(targets.binary_search(span).is_ok());
                    marks[parent.map_or(self.parents.len(), |parent| parent as usize)] > self_count
                }
            }
        };
        candidates.iter().filter(|span| self.is_attached(**span) && is_related(span)).copied().collect()
    }
}

/// The resource attribute that names a span's service.
pub const SERVICE_NAME: &str = "service.name";

/// Returns the [`SERVICE_NAME`] resource attribute.
#[must_use]
pub fn service_name() -> Attribute {
    Attribute::Named(Scope::Resource, SERVICE_NAME.to_owned())
}

impl Attribute {
    /// Returns the value that responses show for this attribute if a span has no events or links.
    pub(crate) fn missing_value(&self) -> Value<'static> {
        match self {
            Self::Intrinsic(Intrinsic::EventName | Intrinsic::LinkState) => Value::text(""),
            Self::Intrinsic(Intrinsic::EventTimeSinceStart) => Value::Duration(0),
            Self::Intrinsic(Intrinsic::LinkSpanId) => Value::text("0000000000000000"),
            Self::Intrinsic(Intrinsic::LinkTraceId) => Value::text(""),
            _ => Value::Nil,
        }
    }

    /// Returns the group value for spans without this attribute. Like `missing_value`, but `Nil` becomes the
    /// string `nil`.
    pub(crate) fn missing_group_value(&self) -> Value<'static> {
        match self.missing_value() {
            Value::Nil => Value::text("nil"),
            value => value,
        }
    }
}
