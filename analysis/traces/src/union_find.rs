//! Groups related spans, and detects the edges that would create a cycle in a span tree.

/// Union-find structure that tracks which spans are in the same tree.
pub(crate) struct UnionFind(Vec<u32>);

impl UnionFind {
    pub(crate) fn new(count: usize) -> Self {
        Self((0..count as u32).collect())
    }

    /// Returns the representative of the set that contains `span`.
    pub(crate) fn find(&mut self, span: u32) -> u32 {
        let mut index = span as usize;
        while self.0[index] as usize != index {
            let parent = self.0[index] as usize;
            self.0[index] = self.0[parent];
            index = parent;
        }
        index as u32
    }

    /// Merges the sets of `a` and `b`. Returns `false` if they were already one set.
    pub(crate) fn union(&mut self, a: u32, b: u32) -> bool {
        let (a, b) = (self.find(a), self.find(b));
        self.0[a as usize] = b;
        a != b
    }
}
