//! Call trees: the sum of the values of each stack, in a canonical order.

use std::cmp::Reverse;
use std::sync::Arc;

use foldhash::HashMap;
use tricord_model::codec::{CodecError, Reader, Writer};

use crate::interner::{FrameDetail, SymbolInterner, SymbolRemap};
use crate::symbols::{Frame, ROOT_STACK, StackId, StackNode, StoredFrame, Symbols};

/// A tree with one node per stack. Node IDs are the stack IDs of [`CallTree::symbols`].
///
/// Nodes are numbered in preorder from [`ROOT_STACK`], siblings are sorted by [`Frame`], and only the root can
/// have a total of 0. Trees with the same values are therefore equal and have the same encoding.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CallTree {
    symbols: Symbols,
    self_values: Vec<u64>,
    totals: Vec<u64>,
    /// The number of nodes in each node's subtree, including itself.
    sizes: Vec<u32>,
}

/// The values of one function, summed over all of its nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FunctionTotals<'a> {
    /// The function name.
    pub function: &'a str,
    /// The source file; empty if unknown.
    pub file: &'a str,
    /// The line of the function's node with the largest total; 0 if unknown.
    pub line: u32,
    /// The value of the stacks that end in the function.
    pub self_value: u64,
    /// The value of the stacks that contain the function. A recursive stack counts once.
    pub total: u64,
}

impl Default for CallTree {
    fn default() -> Self {
        Self::from_preorder(Symbols::default(), vec![0])
    }
}

impl CallTree {
    fn from_preorder(symbols: Symbols, self_values: Vec<u64>) -> Self {
        let (mut totals, mut sizes) = (self_values.clone(), vec![1u32; self_values.len()]);
        for node in (1..self_values.len()).rev() {
            let parent = symbols.stacks[node].parent as usize;
            totals[parent] = totals[parent].saturating_add(totals[node]);
            sizes[parent] += sizes[node];
        }
        Self { symbols, self_values, totals, sizes }
    }

    /// Returns the stacks of the nodes.
    #[must_use]
    pub fn symbols(&self) -> &Symbols {
        &self.symbols
    }

    /// Returns all nodes in preorder, starting with the root.
    #[must_use]
    pub fn nodes(&self) -> std::ops::Range<StackId> {
        0..self.self_values.len() as StackId
    }

    /// Returns the frame of a node. The root's frame is empty.
    #[must_use]
    pub fn frame(&self, node: StackId) -> Frame<'_> {
        self.symbols.frame(self.symbols.leaf(node))
    }

    /// Returns the value of the samples whose stack ends at `node`.
    #[must_use]
    pub fn self_value(&self, node: StackId) -> u64 {
        self.self_values[node as usize]
    }

    /// Returns the value of `node` and its descendants.
    #[must_use]
    pub fn node_total(&self, node: StackId) -> u64 {
        self.totals[node as usize]
    }

    /// Returns the value of the whole tree.
    #[must_use]
    pub fn total(&self) -> u64 {
        self.node_total(ROOT_STACK)
    }

    /// Iterates over the children of `node` in the order of their frames.
    pub fn children(&self, node: StackId) -> impl Iterator<Item = StackId> + '_ {
        let end = node + self.sizes[node as usize];
        let within = move |child: StackId| (child < end).then_some(child);
        std::iter::successors(within(node + 1), move |child| within(*child + self.sizes[*child as usize]))
    }

    /// Returns the tree with its frames reduced to `detail`.
    #[must_use]
    pub fn with_detail(&self, detail: FrameDetail) -> Self {
        let mut builder = CallTreeBuilder::new(detail);
        builder.add_tree(self);
        builder.finish()
    }

    /// Returns the tree with `convert` applied to each self value.
    pub(crate) fn map_values(&self, convert: impl Fn(u64) -> u64) -> Self {
        let values: Vec<u64> = self.self_values.iter().copied().map(convert).collect();
        let mut builder = CallTreeBuilder::new(FrameDetail::Line);
        builder.add_values(&self.symbols, &values);
        builder.finish()
    }

    /// Returns the values of each pair of function name and file, by descending self value and then by name.
    #[must_use]
    pub fn functions(&self) -> Vec<FunctionTotals<'_>> {
        #[derive(Default)]
        struct FunctionState<'a> {
            totals: FunctionTotals<'a>,
            /// The end of the subtree of the function's last outermost node.
            subtree_end: StackId,
            largest_total: u64,
        }
        let mut states: HashMap<(u32, u32), FunctionState<'_>> = HashMap::default();
        for node in self.nodes().skip(1) {
            let stored = self.symbols.frames[self.symbols.leaf(node) as usize];
            let state = states.entry((stored.function, stored.file)).or_default();
            let total = self.node_total(node);
            if total > state.largest_total {
                let Frame { function, file, line, .. } = self.frame(node);
                state.totals = FunctionTotals { function, file, line, ..state.totals };
                state.largest_total = total;
            }
            state.totals.self_value = state.totals.self_value.saturating_add(self.self_value(node));
            if node >= state.subtree_end {
                state.totals.total = state.totals.total.saturating_add(total);
                state.subtree_end = node + self.sizes[node as usize];
            }
        }
        let mut functions: Vec<_> = states.into_values().map(|state| state.totals).collect();
        functions.sort_unstable_by_key(|totals| (Reverse(totals.self_value), totals.function, totals.file));
        functions
    }

    /// Returns the estimated memory usage in bytes.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        self.symbols.memory_bytes() + self.self_values.len() * (2 * size_of::<u64>() + size_of::<u32>())
    }

    /// Appends the symbols and the self value of each node.
    pub fn encode(&self, out: &mut Writer<'_>) {
        self.symbols.encode(out);
        self.self_values.iter().for_each(|value| out.u64(*value));
    }

    /// Decodes the output of [`CallTree::encode`].
    ///
    /// # Errors
    /// [`CodecError`] if the input is malformed.
    pub fn decode(input: &mut Reader<'_>) -> Result<Self, CodecError> {
        let symbols = Symbols::decode(input)?;
        let mut path = vec![ROOT_STACK];
        for node in 1..symbols.stack_count() as StackId {
            let depth = path.iter().rposition(|ancestor| *ancestor == symbols.parent(node));
            path.truncate(depth.ok_or(CodecError::Invalid("call tree is not in preorder"))? + 1);
            path.push(node);
        }
        let values = (0..symbols.stack_count()).map(|_| input.u64()).collect::<Result<Vec<_>, _>>()?;
        Ok(Self::from_preorder(symbols, values))
    }
}

/// Adds up the values of stacks from several symbol tables.
#[derive(Clone, Debug)]
pub struct CallTreeBuilder {
    detail: FrameDetail,
    /// Has only stacks with a nonzero value, and their ancestors.
    interner: SymbolInterner,
    values: Vec<u64>,
}

impl CallTreeBuilder {
    /// Creates a builder that reduces frames to `detail`.
    #[must_use]
    pub fn new(detail: FrameDetail) -> Self {
        Self { detail, interner: SymbolInterner::default(), values: vec![0] }
    }

    /// Adds `values`, which are indexed by the stack IDs of `symbols` and may omit trailing zeros.
    pub fn add_values(&mut self, symbols: &Symbols, values: &[u64]) {
        let mut remap = SymbolRemap::with_detail(symbols, self.detail);
        for (stack, value) in values.iter().enumerate().filter(|(_, value)| **value > 0) {
            let node = remap.copy_stack(stack as StackId, &mut self.interner) as usize;
            self.values.resize(self.interner.symbols().stack_count(), 0);
            self.values[node] = self.values[node].saturating_add(*value);
        }
    }

    /// Adds the values of a tree.
    pub fn add_tree(&mut self, tree: &CallTree) {
        self.add_values(&tree.symbols, &tree.self_values);
    }

    /// Returns the estimated memory usage in bytes.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        self.interner.memory_bytes() + self.values.len() * size_of::<u64>()
    }

    /// Sorts the strings, frames and nodes, and returns the tree.
    #[must_use]
    pub fn finish(self) -> CallTree {
        let Symbols { strings, frames, stacks, string_bytes } = self.interner.into_symbols();
        let (strings, string_ranks) = sort_with_ranks::<Arc<str>>(strings);
        let rename = |frame: StoredFrame| StoredFrame {
            function: string_ranks[frame.function as usize],
            file: string_ranks[frame.file as usize],
            ..frame
        };
        let (frames, frame_ranks) = sort_with_ranks::<StoredFrame>(frames.into_iter().map(rename).collect());
        let edge = |id: usize| (stacks[id].parent, frame_ranks[stacks[id].frame as usize], id as StackId);
        let mut edges: Vec<(StackId, u32, StackId)> = (1..stacks.len()).map(edge).collect();
        edges.sort_unstable();
        let mut first_edges = vec![edges.len(); stacks.len()];
        for (index, (parent, ..)) in edges.iter().enumerate().rev() {
            first_edges[*parent as usize] = index;
        }
        let (mut nodes, mut values) = (Vec::with_capacity(stacks.len()), Vec::with_capacity(stacks.len()));
        let mut pending = vec![(ROOT_STACK, StackNode::default())];
        while let Some((old_id, node)) = pending.pop() {
            let (parent, first_child) = (nodes.len() as StackId, pending.len());
            nodes.push(node);
            values.push(self.values[old_id as usize]);
            let children = edges[first_edges[old_id as usize]..].iter().take_while(|edge| edge.0 == old_id);
            pending.extend(children.map(|&(_, frame, child)| (child, StackNode { parent, frame })));
            pending[first_child..].reverse();
        }
        CallTree::from_preorder(Symbols { strings, frames, stacks: nodes, string_bytes }, values)
    }
}

/// Returns the sorted items, and the new index of each item by its old index.
fn sort_with_ranks<T: Ord>(items: Vec<T>) -> (Vec<T>, Vec<u32>) {
    let mut indexed: Vec<(T, usize)> = items.into_iter().zip(0usize..).collect();
    indexed.sort_unstable();
    let mut ranks = vec![0; indexed.len()];
    for (rank, (_, index)) in indexed.iter().enumerate() {
        ranks[*index] = rank as u32;
    }
    (indexed.into_iter().map(|(item, _)| item).collect(), ranks)
}
