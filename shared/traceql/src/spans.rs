//! The evaluator's view of a trace: access to span values and the parent-child tree.

use std::collections::HashMap;

use smallvec::SmallVec;

use crate::ast::{Attribute, Intrinsic, Relation, Scope};
use crate::value::Value;

/// Indexed access to some or all spans of a trace.
pub trait Spans {
    /// Returns the number of spans.
    fn count(&self) -> usize;

    /// Returns the IDs and timestamps of a span.
    fn head(&self, span: usize) -> Head;

    /// Returns the number of events or links of a span, depending on `scope`.
    fn members(&self, span: usize, scope: Scope) -> usize;

    /// Returns the values of a span-local attribute. For event and link attributes, `member` is the index of
    /// the event or link.
    fn values(&self, span: usize, attribute: &Attribute, member: usize) -> Values<'_>;

    /// Returns the keys of a span's attributes in a scope.
    fn names(&self, span: usize, scope: Scope) -> Vec<&str>;

    /// Returns the sampling weight of a span, which is the number of original spans that it represents.
    fn weight(&self, _span: usize) -> u64 {
        1
    }
}

/// The span fields needed to build the trace tree.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Head {
    /// The span ID.
    pub id: [u8; 8],
    /// The parent span ID, or all zeros for a root span.
    pub parent: [u8; 8],
    /// Whether the span kind is `server`. A client span and a server span may share an ID.
    pub is_server: bool,
    /// The start time in Unix nanoseconds.
    pub start_ns: u64,
    /// The end time in Unix nanoseconds.
    pub end_ns: u64,
}

impl Head {
    /// Returns the sort key for choosing among several root spans. The span with the greatest key is the root
    /// of the trace.
    #[must_use]
    pub fn as_root(&self) -> (u64, u64, [u8; 8]) {
        (self.end_ns.saturating_sub(self.start_ns), self.start_ns, self.id)
    }
}

/// The value of an attribute on one span: absent, a single value or a list.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Values<'a> {
    /// The single value or the list elements. Empty if the attribute is absent.
    pub items: SmallVec<[Value<'a>; 1]>,
    /// Whether the attribute is a list. Distinguishes a one-element list from a single value.
    pub is_list: bool,
}

impl<'a> From<Value<'a>> for Values<'a> {
    fn from(value: Value<'a>) -> Self {
        let mut items = SmallVec::new();
        if !matches!(value, Value::Nil) {
            items.push(value);
        }
        Self { items, is_list: false }
    }
}

impl Values<'_> {
    /// Returns a copy that borrows the strings.
    #[must_use]
    pub fn borrowed(&self) -> Values<'_> {
        Values { items: self.items.iter().map(Value::borrowed).collect(), is_list: self.is_list }
    }

    /// Converts borrowed strings into owned strings.
    #[must_use]
    pub fn into_owned(self) -> Values<'static> {
        Values { items: self.items.into_iter().map(Value::into_owned).collect(), is_list: self.is_list }
    }
}

/// The parent-child structure of a trace. Spans that are not connected to a root never match a structural
/// operator.
#[derive(Clone, Debug, Default)]
pub struct Tree {
    /// The index of each span's parent.
    parents: Vec<Option<u32>>,
    /// For each span, the number of spans that have its ID as their parent ID.
    children: Vec<u32>,
    /// The spans that are connected to a root, in depth-first preorder.
    order: Vec<u32>,
    /// The nested set numbers of each span: left, right and the parent's left.
    nested: Vec<[i64; 3]>,
    /// The root span with the longest duration.
    root: Option<usize>,
    duration_ns: i64,
}

impl Tree {
    /// Builds the tree of a trace.
    #[must_use]
    pub fn new(spans: &dyn Spans) -> Self {
        let heads: Vec<Head> = (0..spans.count()).map(|span| spans.head(span)).collect();
        // For each ID, the first non-server span and the first server span.
        let mut by_id: HashMap<[u8; 8], [Option<u32>; 2], foldhash::fast::RandomState> = HashMap::default();
        let mut named: HashMap<[u8; 8], u32, foldhash::fast::RandomState> = HashMap::default();
        for (at, head) in heads.iter().enumerate() {
            by_id.entry(head.id).or_default()[usize::from(head.is_server)].get_or_insert(at as u32);
            *named.entry(head.parent).or_default() += 1;
        }
        let is_root = |head: &Head| head.parent == [0; 8];
        let parent = |at: usize, head: &Head| {
            let [other, server] = by_id.get(&head.parent).filter(|_| !is_root(head))?;
            // If a client and a server span share an ID, the client is the parent of server spans and the
            // server is the parent of all others.
            let parent = if head.is_server { other.or(*server) } else { server.or(*other) };
            parent.filter(|parent| *parent as usize != at)
        };
        let parents: Vec<Option<u32>> = heads.iter().enumerate().map(|(at, head)| parent(at, head)).collect();
        let mut below: Vec<SmallVec<[u32; 2]>> = vec![SmallVec::new(); heads.len()];
        for (at, parent) in parents.iter().enumerate() {
            if let Some(parent) = parent {
                below[*parent as usize].push(at as u32);
            }
        }
        let mut tree = Self {
            children: heads.iter().map(|head| named.get(&head.id).copied().unwrap_or(0)).collect(),
            order: Vec::with_capacity(heads.len()),
            nested: vec![[0; 3]; heads.len()],
            root: None,
            duration_ns: 0,
            parents,
        };
        let mut number = 0;
        for root in (0..heads.len()).filter(|at| is_root(&heads[*at])) {
            tree.number(root, &below, &mut number);
        }
        let roots = (0..heads.len()).filter(|at| is_root(&heads[*at]));
        tree.root = roots.max_by_key(|at| heads[*at].as_root());
        let start = heads.iter().map(|head| head.start_ns).min().unwrap_or(0);
        let end = heads.iter().map(|head| head.end_ns).max().unwrap_or(0);
        tree.duration_ns = i64::try_from(end.saturating_sub(start)).unwrap_or(i64::MAX);
        tree
    }

    /// Assigns nested set numbers to a root and its descendants, and appends them to `preorder`.
    fn number(&mut self, root: usize, below: &[SmallVec<[u32; 2]>], number: &mut i64) {
        let mut next = || {
            *number += 1;
            *number
        };
        self.nested[root] = [next(), 0, -1];
        self.order.push(root as u32);
        let mut path = vec![(root, 0)];
        while let Some((span, child)) = path.last_mut() {
            if let Some(child_at) = below[*span].get(*child).map(|at| *at as usize) {
                *child += 1;
                self.nested[child_at] = [next(), 0, self.nested[*span][0]];
                self.order.push(child_at as u32);
                path.push((child_at, 0));
            } else {
                self.nested[*span][1] = next();
                path.pop();
            }
        }
    }

    /// Returns the root span. If there are several, returns the one with the longest duration.
    #[must_use]
    pub fn root(&self) -> Option<usize> {
        self.root
    }

    /// Returns the parent of a span if it is in the trace. A chain of parents does not always reach a root:
    /// it can end early or form a cycle.
    #[must_use]
    pub fn parent(&self, span: usize) -> Option<usize> {
        self.parents[span].map(|parent| parent as usize)
    }

    /// Returns the value of an attribute that depends on other spans of the trace.
    pub(crate) fn value<'a>(&self, spans: &'a dyn Spans, span: usize, attribute: &Attribute) -> Values<'a> {
        let field = match attribute {
            Attribute::Intrinsic(field) => *field,
            Attribute::OfParent(of) => {
                let parent = self.parent(span);
                return parent.map_or_else(Values::default, |parent| spans.values(parent, of, 0));
            }
            Attribute::Named(..) => return Values::default(),
        };
        let of_root = |attribute: &Attribute| match self.root {
            Some(root) => spans.values(root, attribute, 0),
            None => Value::text("").into(),
        };
        let nested = |number: usize| Value::Int(self.nested[span][number]).into();
        match field {
            Intrinsic::ChildCount => Value::Int(i64::from(self.children[span])).into(),
            Intrinsic::TraceDuration => Value::Duration(self.duration_ns).into(),
            Intrinsic::RootName => of_root(&Attribute::Intrinsic(Intrinsic::Name)),
            Intrinsic::RootService => of_root(&service_name()),
            Intrinsic::NestedSetLeft => nested(0),
            Intrinsic::NestedSetRight => nested(1),
            Intrinsic::NestedSetParent => nested(2),
            _ => Values::default(),
        }
    }

    /// Returns whether a span is connected to a root.
    fn hangs(&self, span: u32) -> bool {
        self.nested[span as usize][0] > 0
    }

    /// Returns the `candidates` that have the given relation to at least one of `targets`.
    pub(crate) fn related(&self, of: &[u32], relation: Relation, to: &[u32]) -> Vec<u32> {
        let mut marks = vec![0u32; self.parents.len()];
        let marked = to.iter().filter(|span| self.hangs(**span));
        match relation {
            Relation::Child | Relation::Descendant => marked.for_each(|span| marks[*span as usize] = 1),
            Relation::Parent | Relation::Ancestor | Relation::Sibling => {
                // Add a slot for a virtual parent of all roots, which makes them siblings.
                marks.push(0);
                let roots = self.parents.len();
                marked.for_each(|span| {
                    marks[self.parents[*span as usize].map_or(roots, |parent| parent as usize)] += 1;
                });
            }
        }
        match relation {
            Relation::Descendant => {
                for span in &self.order {
                    if let Some(parent) = self.parents[*span as usize] {
                        let above = marks[parent as usize];
                        marks[*span as usize] |= (above & 1) << 1 | above & 2;
                    }
                }
            }
            Relation::Ancestor => {
                for span in self.order.iter().rev() {
                    if let Some(parent) = self.parents[*span as usize] {
                        marks[parent as usize] |= u32::from(marks[*span as usize] > 0);
                    }
                }
            }
            _ => {}
        }
        let stands = |span: &u32| {
            let (at, parent) = (*span as usize, self.parents[*span as usize]);
            match relation {
                Relation::Child => parent.is_some_and(|parent| marks[parent as usize] > 0),
                Relation::Descendant => marks[at] & 2 > 0,
                Relation::Parent | Relation::Ancestor => marks[at] > 0,
                Relation::Sibling => {
                    let own = u32::from(to.binary_search(span).is_ok());
                    marks[parent.map_or(self.parents.len(), |parent| parent as usize)] > own
                }
            }
        };
        of.iter().filter(|span| self.hangs(**span) && stands(span)).copied().collect()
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
    pub(crate) fn of_none(&self) -> Value<'static> {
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
    pub(crate) fn of_none_as_text(&self) -> Value<'static> {
        match self.of_none() {
            Value::Nil => Value::text("nil"),
            value => value,
        }
    }
}
