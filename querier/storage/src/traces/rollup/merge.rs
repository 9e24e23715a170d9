//! Merges and subtracts roll-ups, and reduces their resolution.

use std::borrow::Cow;
use std::collections::HashMap;

use foldhash::quality::RandomState;
use tricord_model::codec::non_dangling;

use super::{RollupGroup, RollupKey, SpanRollup};

impl SpanRollup {
    /// Sums roll-ups into cells of `cell_s` seconds, with or without span names.
    /// No input may have cells longer than `cell_s`.
    pub(crate) fn merge<'r>(
        rollups: impl IntoIterator<Item = &'r Self>,
        (cell_s, has_names): (u64, bool),
    ) -> Self {
        let mut group_indexes: HashMap<(RollupKey<'r>, u8), usize, RandomState> = HashMap::default();
        let mut groups: Vec<RollupGroup> = Vec::new();
        for group in rollups.into_iter().flat_map(|rollup| &rollup.groups) {
            let name = non_dangling(if has_names { &group.key.name } else { "" });
            let key = RollupKey {
                service: Cow::Borrowed(&*group.key.service),
                name: Cow::Borrowed(name),
                kind: group.key.kind,
                status: group.key.status,
                is_root: group.key.is_root,
            };
            let index = *group_indexes.entry((key, group.duration_log2)).or_insert_with_key(
                |(key, duration_log2)| {
                    groups.push(RollupGroup {
                        key: key.clone().into_owned(),
                        duration_log2: *duration_log2,
                        cells: Vec::new(),
                    });
                    groups.len() - 1
                },
            );

            let cells = &mut groups[index].cells;
            for (end_s, spans) in &group.cells {
                let end_s = end_s.div_ceil(cell_s).saturating_mul(cell_s);
                match cells.last_mut() {
                    Some(last) if last.0 == end_s => last.1 = last.1.saturating_add(*spans),
                    _ => cells.push((end_s, *spans)),
                }
            }
        }

        for RollupGroup { cells, .. } in &mut groups {
            if !cells.is_sorted_by(|a, b| a.0 < b.0) {
                cells.sort_unstable_by_key(|(end_s, _)| *end_s);
                cells.dedup_by(|later, sum| {
                    let is_same = later.0 == sum.0;
                    if is_same {
                        sum.1 = sum.1.saturating_add(later.1);
                    }
                    is_same
                });
            }
        }
        Self { cell_s, has_names, groups }
    }

    /// Subtracts a roll-up that has at least the same resolution, and removes the cells and groups that become
    /// empty.
    pub(super) fn subtract(&mut self, other: &Self) {
        let other = Self::merge([other], (self.cell_s, self.has_names));
        let cells_by_group: HashMap<_, _, RandomState> =
            other.groups.into_iter().map(|group| ((group.key, group.duration_log2), group.cells)).collect();

        for group in &mut self.groups {
            let Some(subtracted) = cells_by_group.get(&(group.key.clone(), group.duration_log2)) else {
                continue;
            };

            for (end_s, spans) in &mut group.cells {
                if let Ok(index) = subtracted.binary_search_by_key(end_s, |cell| cell.0) {
                    *spans = spans.saturating_sub(subtracted[index].1);
                }
            }
            group.cells.retain(|(_, spans)| *spans > 0);
        }
        self.groups.retain(|group| !group.cells.is_empty());
    }
}
