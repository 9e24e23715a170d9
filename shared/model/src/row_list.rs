//! Operations on ascending lists of row numbers, which select the rows of a columnar block.

/// Returns the values at `rows`.
#[must_use]
#[inline]
pub fn gather<T: Copy>(values: &[T], rows: &[u32]) -> Vec<T> {
    rows.iter().map(|row| values[*row as usize]).collect()
}

/// Keeps the rows whose value `keep` accepts. `values` has one element for each of `rows`.
#[inline]
pub fn retain_by<T: Copy>(rows: &mut Vec<u32>, values: &[T], mut keep: impl FnMut(T) -> bool) {
    // The CPU cannot predict which rows are kept, so this loop does not branch on it.
    let mut len = 0;
    let slots = &mut rows[..values.len()];
    for (index, value) in values.iter().enumerate() {
        slots[len] = slots[index];
        len += usize::from(keep(*value));
    }
    rows.truncate(len);
}

/// Returns the rows that are in either list.
#[must_use]
pub fn union(mut left: Vec<u32>, right: &[u32]) -> Vec<u32> {
    // The stable sort merges two sorted runs in linear time.
    left.extend_from_slice(right);
    left.sort();
    left.dedup();
    left
}

/// Returns the rows that are in both lists. The cost depends mostly on the length of the first.
#[must_use]
pub fn intersect(few: &[u32], many: &[u32]) -> Vec<u32> {
    // In a list without gaps from row 0, each row is at its own index.
    let contains = |row: &u32| many.get(*row as usize) == Some(row) || many.binary_search(row).is_ok();
    few.iter().copied().filter(contains).collect()
}

/// Removes the rows that are in `removed`, which must be a subset of `rows`.
pub fn subtract(rows: &mut Vec<u32>, removed: &[u32]) {
    let mut removed = removed.iter().peekable();
    rows.retain(|row| removed.next_if_eq(&row).is_none());
}
